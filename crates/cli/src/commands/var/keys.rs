//! `floe var set` and `floe var unset`, and the keys that `floe var put` drops.

use super::{MAX_SPEC_BYTES, read_spec, read_value};
use crate::{
    commands::monitor::{Monitor, Outcome, exit_code},
    files::read_stdin,
    output::{self, Progress, View},
};
use anyhow::{Context, ensure};
use floe_api::{ApiClient, ApiError, route::endpoint, types::Variable, variable_keys::VariableEdit};
use floe_model::{deployment::DeploymentStatus, service::ingress::certificate_host};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{IsTerminal, stdin};

/// Reads the items of `var set`. Errors never quote one, because it may be a secret.
pub(super) fn to_set(path: &str, items: &[String]) -> anyhow::Result<VariableEdit> {
    let reads_stdin = |item: &&String| item.split_once('=').map_or(item.as_str(), |(_, value)| value) == "-";
    ensure!(items.iter().filter(reads_stdin).count() <= 1, "only one item can read standard input");
    let mut edit = VariableEdit::default();
    for (position, item) in items.iter().enumerate() {
        if item == "-" || item.starts_with('@') {
            let spec = read_spec(item)?;
            ensure!(spec.path.is_empty() || spec.path == path, "the specification is for {:?}, not for {path:?}", spec.path);
            ensure!(spec.namespace.is_empty() && spec.modify_index == 0, "{item} has a namespace or a modify index: use floe var put");
            ensure!(!spec.items.is_empty(), "{item} has no items");
            edit.set.extend(spec.items);
            continue;
        }
        let (key, value) = item.split_once('=').with_context(|| format!("item {}: write KEY=VALUE, KEY=@FILE or KEY=-", position + 1))?;
        edit.set.insert(key.to_owned(), if value == "-" { piped_value(key)? } else { read_value(key, value)? });
    }
    Ok(edit)
}

fn piped_value(key: &str) -> anyhow::Result<String> {
    let text = if stdin().is_terminal() { typed_value(key).context("read the terminal")? } else { read_stdin(MAX_SPEC_BYTES)? };
    let value = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text);
    // The command before the pipe has probably failed.
    ensure!(!value.is_empty(), "standard input is empty; to store an empty value, write {key}=");
    Ok(value.to_owned())
}

/// Reads one line without showing it.
fn typed_value(key: &str) -> std::io::Result<String> {
    let (shown, mut line) = (tcgetattr(stdin())?, String::new());
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(stdin(), OptionalActions::Now, &hidden)?;
    output::note(&format!("Type the value of {key}, and press Enter:"));
    let read = stdin().read_line(&mut line);
    // The rest of a pasted text must not reach the shell.
    tcsetattr(stdin(), OptionalActions::Flush, &shown)?;
    read.map(|_| line)
}

pub(super) async fn edit(client: &ApiClient, path: &str, edit: &VariableEdit, detach: bool) -> anyhow::Result<View> {
    ensure!(certificate_host(path).is_none(), "a certificate and its key are checked together: store both with floe var put");
    let edited = client.call(endpoint::EditVariable(path.to_owned()), &[], edit).await?.value;
    let (verb, unchanged) = if edit.set.is_empty() {
        ("Removed", "has no such key")
    } else {
        ("Set", "already has these values; after floe var put, floe job restart applies them")
    };
    if edited.keys.is_empty() {
        // Only warnings: a script that sets its variables first must reach the deploy that repairs the job.
        let warnings = unfinished_rollouts(client, path, edit).await;
        let warnings = warnings.unwrap_or_else(|error| vec![format!("cannot tell whether jobs have these values: {error}")]);
        if !warnings.is_empty() {
            return Ok(View::line(format!("Nothing changed: {path} already has these values")).warnings(&warnings));
        }
        return Ok(View::line(format!("Nothing changed: {path} {unchanged}")));
    }
    output::line(format!("{verb} {} in {path}", edited.keys.join(", ")));
    for reader in edited.readers.iter().filter(|reader| reader.has_template || reader.keys.iter().any(|key| edited.keys.contains(key))) {
        let effect = match (reader.eval_id.is_empty(), reader.has_template) {
            _ if reader.is_held => "keeps the old value, because its last deployment failed: deploy again, or roll back",
            (false, _) => "rolling out",
            (true, true) => "its template applies the change, by its change_mode",
            (true, false) if edit.set.is_empty() => "cannot start again without the key",
            (true, false) => "reads it at its next start",
        };
        output::line(format!("  {}: {effect}", reader.job_id));
    }
    let (mut progress, mut has_succeeded) = (Progress::new(), true);
    for reader in edited.readers.iter().filter(|reader| !detach && !reader.eval_id.is_empty()) {
        let (client, id) = (client.in_namespace(reader.namespace.as_str()), reader.job_id.as_str());
        let mut monitor = Monitor::new(&client, id, false, &mut progress).with_prefix(format!("{id}: "));
        monitor.is_brief = true;
        has_succeeded &= monitor.follow(reader.eval_id.as_str()).await? == Outcome::Success;
    }
    Ok(View::line("The new value is stored, and any task that starts gets it: set a working one.")
        .when(!has_succeeded)
        .exit(exit_code(has_succeeded && !edited.readers.iter().any(|reader| reader.is_held))))
}

/// Warnings about the jobs that use a key which `edit` sets, and whose last deployment has failed or is active.
async fn unfinished_rollouts(client: &ApiClient, path: &str, edit: &VariableEdit) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    if edit.set.is_empty() {
        return Ok(warnings);
    }
    let readers = client.call(endpoint::VariableKeys(path.to_owned()), &[], &()).await?.value.readers;
    for reader in readers.iter().filter(|reader| reader.keys.iter().any(|key| edit.set.contains_key(key))) {
        let deployment = client.in_namespace(reader.namespace.as_str()).job_deployment(reader.job_id.as_str()).await?;
        if let Some(last) = deployment.filter(|last| last.is_active() || last.status == DeploymentStatus::Failed) {
            warnings.push(format!("{} may still use an old value: the status of its last deployment is {}", reader.job_id, last.status));
        }
    }
    Ok(warnings)
}

/// Warnings about the keys that replacing a variable with `new` drops, and the tasks that it does not reach.
pub(super) async fn dropped_by(client: &ApiClient, new: &Variable) -> Vec<String> {
    let old = match client.in_namespace(new.namespace.as_str()).call(endpoint::VariableKeys(new.path.clone()), &[], &()).await {
        Ok(old) => old.value,
        // The token may only write, or the servers are older.
        Err(ApiError::Refused { status: 403 | 404, .. }) => return Vec::new(),
        Err(error) => return vec![format!("cannot tell which keys were dropped: {error}")],
    };
    let dropped = old.keys.iter().filter(|key| !new.items.contains_key(*key)).map(|key| {
        let users: Vec<_> = old.readers.iter().filter(|reader| reader.keys.contains(key)).map(|reader| reader.job_id.as_str()).collect();
        if users.is_empty() { key.clone() } else { format!("{key} (used by {})", users.join(", ")) }
    });
    let dropped = dropped.collect::<Vec<_>>().join(", ");
    let stale = old.readers.iter().filter(|reader| !reader.has_template && reader.keys.iter().any(|key| old.keys.contains(key)));
    let stale = stale.map(|reader| reader.job_id.as_str()).collect::<Vec<_>>().join(", ");
    let warnings = [
        (!dropped.is_empty()).then(|| format!("dropped {dropped}; floe var set changes single keys")),
        (!stale.is_empty()).then(|| format!("any running tasks of {stale} keep their old values until floe job restart")),
    ];
    warnings.into_iter().flatten().collect()
}
