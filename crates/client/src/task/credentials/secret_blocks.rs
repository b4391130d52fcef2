//! Resolves a task's `secret` blocks before each start, providing the values for `${secret.NAME.KEY}`.

use crate::events::{Event, send};
use floe_inputs::{
    values::{MissingReason, Subscription},
    vault::SessionState,
};
use floe_model::{
    Allocation, StringMap, Task,
    phrase::Phrase,
    secret::{References, UNUSABLE},
    task::Secret,
};
use floe_tasks::env::TaskEnv;
use floe_template::{Dependency, Found, VaultRequest};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::mpsc;

fn option<'s>(secret: &'s Secret, key: &str) -> Option<&'s str> {
    secret.config.get(key).and_then(Value::as_str).filter(|value| !value.is_empty())
}

pub(super) fn dependencies(task: &Task, env: &TaskEnv) -> Result<Vec<Dependency>, String> {
    let dependency = |secret: &Secret| {
        let path = env.substitute(&secret.path);
        if secret.provider == "vault" {
            return VaultRequest::read(&path).map(Dependency::Vault).map_err(|reason| format!("secret {:?}: {reason}", secret.name));
        }
        let namespace = option(secret, "namespace").map(|namespace| format!("@{}", env.substitute(namespace))).unwrap_or_default();
        Ok(Dependency::Variable(format!("{}{namespace}", path.trim_matches('/'))))
    };
    task.secrets.iter().map(dependency).collect()
}

/// Stays subscribed to the Vault secrets, so that their leases are renewed while the task runs.
pub(super) fn keep_leases(task: &Task, env: &TaskEnv, subscription: &mut Subscription) -> Result<(), String> {
    subscription
        .set_dependencies(dependencies(task, env)?.into_iter().filter(|dependency| matches!(dependency, Dependency::Vault(_))).collect())
}

/// Waits until every secret exists, and reports what is missing.
pub(super) async fn resolve(
    alloc: &Allocation,
    task: &Task,
    env: &TaskEnv,
    subscription: &mut Subscription,
    events: &mpsc::Sender<Event>,
) -> Result<StringMap, String> {
    let (wanted, mut reported) = (dependencies(task, env)?, String::new());
    subscription.set_dependencies(wanted.iter().cloned().collect())?;
    loop {
        let found = subscription.current_values();
        let progress = evaluate(alloc, task, &wanted, &found, |dependency| subscription.missing_reason(dependency))?;
        match progress {
            Progress::Complete(values) => return keep_leases(task, env, subscription).map(|()| values),
            Progress::Waiting(message) if message.is_empty() || message == reported => {}
            Progress::Waiting(message) => {
                reported.clone_from(&message);
                send(events, Event::DriverMessage(task.name.clone(), message)).await;
            }
        }
        subscription.any_update().await;
    }
}

/// The secrets that a process was started with.
pub(super) struct InUse {
    /// The dependency of each block.
    wanted: Vec<Dependency>,
    values: StringMap,
}

impl InUse {
    pub(super) fn new(task: &Task, env: &TaskEnv, values: StringMap) -> Result<InUse, String> {
        Ok(InUse { wanted: dependencies(task, env)?, values })
    }

    /// The name of a block whose leased secret has been replaced since. Nothing renews the one that the process has.
    pub(super) fn replaced<'t>(&self, task: &'t Task, vault: &SessionState) -> Option<&'t str> {
        task.secrets.iter().zip(&self.wanted).find_map(|(secret, dependency)| {
            let Dependency::Vault(request) = dependency else { return None };
            let cached = vault.response(request).filter(|cached| cached.has_lease_id())?;
            let current = items(secret, &Found::Vault(Arc::new(cached.response.clone()))).ok()?;
            let differs =
                current.iter().any(|(key, new)| self.values.get(&format!("secret.{}.{key}", secret.name)).is_some_and(|old| old != new));
            differs.then_some(secret.name.as_str())
        })
    }
}

/// How far a task's secrets are known.
pub(super) enum Progress {
    /// The values, by the names of their references.
    Complete(StringMap),
    /// What is missing; empty if it was only just requested.
    Waiting(String),
}

/// Matches the secrets that were `found` with the task's references. `wanted` has the dependency of each block.
///
/// # Errors
/// If a secret lacks a key, or the task may not read it.
pub(super) fn evaluate(
    alloc: &Allocation,
    task: &Task,
    wanted: &[Dependency],
    found: &BTreeMap<Dependency, Found>,
    missing_reason: impl Fn(&Dependency) -> Option<MissingReason>,
) -> Result<Progress, String> {
    let job = alloc.job.as_deref().ok_or("the allocation came without its job")?;
    let references = References::of(job, job.group(&alloc.task_group).ok_or("the job has no such group any more")?, task);
    if let Some(error) = references.undeclared(task).filter(|_| !task.secrets.is_empty()) {
        return Err(error);
    }
    let (mut values, mut is_complete, mut missing) = (StringMap::new(), true, Vec::new());
    for (secret, dependency) in task.secrets.iter().zip(wanted) {
        if let Some(found) = found.get(dependency).filter(|found| **found != Found::Absent) {
            let items = items(secret, found)?;
            if let Some(error) = references.missing(&secret.name, &dependency.to_string(), |key| items.contains_key(key)) {
                let is_kv2 = secret.provider == "vault" && items.keys().eq(["data", "metadata"]);
                return Err(if is_kv2 { format!("{error}: a KV v2 secret needs config.engine = \"kv_v2\"") } else { error });
            }
            values.extend(items.into_iter().map(|(key, value)| (format!("secret.{}.{key}", secret.name), value)));
            continue;
        }
        is_complete = false;
        match missing_reason(dependency) {
            Some(MissingReason::Refused(reason)) => return Err(format!("{UNUSABLE} {:?}: {reason}", secret.name)),
            reason => missing.extend(reason.map(|reason| format!("{dependency} ({reason})"))),
        }
    }
    let message = if missing.is_empty() { String::new() } else { format!("{}{}", Phrase::MissingInput, missing.join(", ")) };
    Ok(if is_complete { Progress::Complete(values) } else { Progress::Waiting(message) })
}

fn items(secret: &Secret, found: &Found) -> Result<StringMap, String> {
    let pointer = if option(secret, "engine") == Some("kv_v2") { "/data/data" } else { "/data" };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let items = match found {
        Found::Variable(variable) => Some(variable.items.clone()),
        Found::Vault(response) => response
            .pointer(pointer)
            .and_then(Value::as_object)
            .map(|data| data.iter().map(|(key, value)| (key.clone(), text(value))).collect()),
        _ => None,
    };
    items.ok_or_else(|| format!("{UNUSABLE} {:?}: Vault's response has no {pointer}; check config.engine", secret.name))
}
