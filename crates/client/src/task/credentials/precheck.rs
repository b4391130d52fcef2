//! Reads a replacement's `secret` blocks while the previous allocation still runs. It keeps no value and writes no file.

use super::{renewer::sign, secret_blocks};
use crate::{
    events::{Event, send},
    host::Host,
    task::spec,
};
use floe_inputs::{
    values::{MissingReason, Reader, Values},
    vault::{Session, SessionState},
};
use floe_model::{Allocation, Task, identity::VAULT_NAME, task::LifecycleHook};
use floe_node::link::Link;
use floe_template::{Dependency, Found, Store};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// The delay before Vault is read again. It doubles up to [`MAX_DELAY`].
const INITIAL_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The handles needed to read secrets.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) host: &'a Host,
    pub(crate) link: &'a Link,
    pub(crate) values: &'a Values,
}

/// Waits until the task's secrets have all the keys that it uses. It never gives up, because that would stop the previous allocation.
pub(crate) async fn wait_for_secrets(sources: Sources<'_>, alloc: &Allocation, task: &Task, events: &mpsc::Sender<Event>) {
    let mut subscription = sources.values.subscribe(alloc, &task.name);
    let wanted = spec::resolve(sources.host, alloc, &task.name).and_then(|resolved| {
        let wanted = secret_blocks::dependencies(task, &resolved.env)?;
        subscription.set_dependencies(wanted.iter().filter(|dependency| dependency.store().is_none()).cloned().collect())?;
        Ok(wanted)
    });
    // Configuration errors are reported when the task starts.
    let Ok(wanted) = wanted else { return };
    let (mut delay, mut reported) = (INITIAL_DELAY, String::new());
    loop {
        let from_vault = read_vault(sources, alloc, task, &wanted).await;
        let mut found = subscription.current_values();
        found.extend(from_vault.clone().unwrap_or_default());
        let reason = |dependency: &Dependency| match dependency.store() {
            Some(_) => Some(from_vault.as_ref().err().cloned().unwrap_or(MissingReason::Absent)),
            None => subscription.missing_reason(dependency),
        };
        let error = match secret_blocks::evaluate(alloc, task, &wanted, &found, reason) {
            Ok(secret_blocks::Progress::Complete(_)) => return,
            Ok(_) if wanted.iter().all(|dependency| found.contains_key(dependency)) && may_be_written_first(alloc, task) => return,
            Ok(secret_blocks::Progress::Waiting(message)) | Err(message) => message,
        };
        if !error.is_empty() && error != reported {
            reported = error;
            let error = format!("{reported}. If the previous allocation still runs, it keeps running");
            send(events, Event::PrefetchFailed { task: task.name.clone(), error, is_artifact: false }).await;
        }
        if tokio::time::timeout(delay, subscription.changed()).await.is_err() {
            delay = (delay * 2).min(MAX_DELAY);
        }
    }
}

/// Whether an earlier task of the group has a token with which it could create the task's secret.
fn may_be_written_first(alloc: &Allocation, task: &Task) -> bool {
    let is_prestart = |task: &Task| task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Prestart);
    let starts_late = !task.after.is_empty() || (task.lifecycle.is_some() && !is_prestart(task));
    let mut tasks = floe_model::disconnect::group_of(alloc).into_iter().flat_map(|group| &group.tasks);
    tasks.any(|other| other.name != task.name && other.needs_signed_tokens() && (starts_late || is_prestart(other)))
}

/// Reads the Vault secrets with a token of their own. Revoking it afterwards also revokes the dynamic secrets.
async fn read_vault(
    sources: Sources<'_>,
    alloc: &Allocation,
    task: &Task,
    wanted: &[Dependency],
) -> Result<BTreeMap<Dependency, Found>, MissingReason> {
    let config = &sources.host.config;
    let Some(block) = task.vault_login().filter(|_| wanted.iter().any(|dependency| dependency.store().is_some())) else {
        return Ok(BTreeMap::new());
    };
    let settings = config.stores.get(&Store::Vault).ok_or_else(|| MissingReason::Failed("this agent has no vault block".to_owned()))?;
    let (mut session, mut state) = (Session::new(settings, &config.vault_login, block), SessionState::default());
    let read = async {
        session.log_in(&mut state, &sign(sources.link, &Reader::of(alloc, &task.name), VAULT_NAME).await?).await?;
        let mut found = BTreeMap::new();
        for dependency in wanted {
            let Dependency::Vault(request) = dependency else { continue };
            let response = session.refresh(&mut state, request).await?;
            found.insert(dependency.clone(), response.map_or(Found::Absent, |response| Found::Vault(Arc::new(response))));
        }
        Ok::<_, floe_inputs::values::stores::Failure>(found)
    };
    let found = read.await;
    if let Err(failure) = session.log_out(state).await {
        tracing::debug!(alloc = %alloc.id, reason = %failure.reason(), "failed to revoke a Vault token; it is left to expire");
    }
    found.map_err(|failure| MissingReason::Failed(failure.reason().to_string()))
}
