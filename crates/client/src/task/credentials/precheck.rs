//! Reads `secret` blocks before a replacement or a restart stops a running task. It keeps no value and writes no file.

use super::{renewer::sign, secret_blocks};
use crate::{
    events::{Event, send},
    host::Host,
    registry::Entry,
    task::spec,
};
use floe_api::node::{ActError, ActRequest, TaskAction};
use floe_errors::Backoff;
use floe_inputs::{
    values::{MissingReason, Reader, Subscription, Values},
    vault::{Session, SessionState},
};
use floe_model::{Allocation, Task, identity::VAULT_NAME, task::LifecycleHook};
use floe_node::link::Link;
use floe_template::{Dependency, Found, Store};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// The delay before Vault is read again.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How long a restart waits for Vault, and then for the servers.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the timeout for connecting to Vault, so that an address that drops packets also counts as hanging.
const HANG_TIMEOUT: Duration = Duration::from_secs(3);

/// The handles needed to read secrets.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) host: &'a Host,
    pub(crate) link: &'a Link,
    pub(crate) values: &'a Values,
}

/// Waits until the task's secrets have all the keys that it uses. It never gives up, because that would stop the previous allocation.
pub(crate) async fn wait_for_secrets(sources: Sources<'_>, alloc: &Allocation, task: &Task, events: &mpsc::Sender<Event>) {
    let Some((mut subscription, wanted)) = subscribe(sources, alloc, task) else { return };
    let (mut backoff, mut reported) = (BACKOFF, String::new());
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
        if tokio::time::timeout(backoff.peek(), subscription.changed()).await.is_err() {
            backoff.advance();
        }
    }
}

/// Subscribes to the task's variables, and returns each block's dependency. `None` for a configuration error, which the start reports.
fn subscribe(sources: Sources<'_>, alloc: &Allocation, task: &Task) -> Option<(Subscription, Vec<Dependency>)> {
    let mut subscription = sources.values.subscribe(alloc, &task.name);
    let resolved = spec::resolve(sources.host, alloc, &task.name).ok()?;
    let wanted = secret_blocks::dependencies(task, &resolved.env).ok()?;
    subscription.set_dependencies(wanted.iter().filter(|dependency| dependency.store().is_none()).cloned().collect()).ok()?;
    Some((subscription, wanted))
}

/// Refuses a restart that would stop a process, if a secret is known to keep one of its tasks from starting again, or Vault hangs.
pub(crate) async fn check_restart(sources: Sources<'_>, entry: &Entry, request: &ActRequest) -> Result<(), ActError> {
    let Some(group) = floe_model::disconnect::group_of(&entry.alloc) else { return Ok(()) };
    for task in &group.tasks {
        if (task.secrets.is_empty() && task.vault_login().is_none()) || request.task.as_ref().is_some_and(|name| *name != task.name) {
            continue;
        }
        let runs_last = task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop);
        let running = entry.runner.processes().await;
        let (is_affected, may_be_absent) = match request.action {
            TaskAction::Restart => (running.contains_key(&task.name), false),
            TaskAction::RestartAll => (!running.is_empty() && !runs_last, may_be_written_first(&entry.alloc, task)),
            TaskAction::Signal(_) => return Ok(()),
        };
        if is_affected && Box::pin(vault_hangs(sources.host, task)).await {
            let (name, seconds) = (&task.name, HANG_TIMEOUT.as_secs());
            return Err(ActError::NotRunning(format!(
                "task {name:?} would be down while it waits for Vault (no response within {seconds} s)"
            )));
        }
        if is_affected
            && !task.secrets.is_empty()
            && let Some(error) = start_error(sources, &entry.alloc, task, may_be_absent).await
        {
            return Err(ActError::NotRunning(format!("task {:?} would not start again ({error})", task.name)));
        }
    }
    Ok(())
}

/// Whether the task's start would wait for timeouts. If Vault fails at once, the start uses the saved token and values without delay.
async fn vault_hangs(host: &Host, task: &Task) -> bool {
    let (Some(block), Some(settings)) = (task.vault_login(), host.config.stores.get(&Store::Vault)) else { return false };
    Session::new(settings, &host.config.vault_login, block).hangs(HANG_TIMEOUT).await
}

/// Why the task cannot start now. An unreachable source does not count, because the node may still hold the task's values.
async fn start_error(sources: Sources<'_>, alloc: &Allocation, task: &Task, may_be_absent: bool) -> Option<String> {
    let (mut subscription, wanted) = subscribe(sources, alloc, task)?;
    let from_vault = tokio::time::timeout(RESTART_TIMEOUT, Box::pin(read_vault(sources, alloc, task, &wanted))).await;
    let from_vault = from_vault.ok().and_then(Result::ok).unwrap_or_default();
    let deadline = tokio::time::Instant::now() + RESTART_TIMEOUT;
    loop {
        let mut found = subscription.current_values();
        found.extend(from_vault.clone());
        if let Err(error) = secret_blocks::evaluate(alloc, task, &wanted, &found, |dependency| subscription.missing_reason(dependency)) {
            return Some(error);
        }
        if let Some(absent) = wanted.iter().find(|dependency| !may_be_absent && found.get(*dependency) == Some(&Found::Absent)) {
            return Some(format!("{absent} does not exist"));
        }
        if wanted.iter().all(|dependency| dependency.store().is_some() || found.contains_key(dependency)) {
            return None;
        }
        tokio::time::timeout_at(deadline, subscription.any_update()).await.ok()?;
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
