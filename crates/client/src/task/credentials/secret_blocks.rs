//! Resolves a task's `secret` blocks before each start, providing the values for `${secret.NAME.KEY}`.

use crate::events::{Event, send};
use floe_inputs::values::{MissingReason, Subscription};
use floe_model::{StringMap, Task, task::Secret};
use floe_tasks::env::TaskEnv;
use floe_template::{Dependency, Found, VaultRequest};
use serde_json::Value;
use tokio::sync::mpsc;

fn option<'s>(secret: &'s Secret, key: &str) -> Option<&'s str> {
    secret.config.get(key).and_then(Value::as_str).filter(|value| !value.is_empty())
}

fn dependencies(task: &Task, env: &TaskEnv) -> Result<Vec<Dependency>, String> {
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
    task: &Task,
    env: &TaskEnv,
    subscription: &mut Subscription,
    events: &mpsc::Sender<Event>,
) -> Result<StringMap, String> {
    let (wanted, mut reported) = (dependencies(task, env)?, String::new());
    subscription.set_dependencies(wanted.iter().cloned().collect())?;
    loop {
        let (found, mut values, mut is_complete, mut missing) = (subscription.current_values(), StringMap::new(), true, Vec::new());
        for (secret, dependency) in task.secrets.iter().zip(&wanted) {
            if let Some(found) = found.get(dependency).filter(|found| **found != Found::Absent) {
                values.extend(items(secret, found)?.into_iter().map(|(key, value)| (format!("secret.{}.{key}", secret.name), value)));
                continue;
            }
            is_complete = false;
            match subscription.missing_reason(dependency) {
                Some(MissingReason::Refused(reason)) => return Err(format!("secret {:?}: {reason}", secret.name)),
                reason => missing.extend(reason.map(|reason| format!("{dependency} ({reason})"))),
            }
        }
        if is_complete {
            return keep_leases(task, env, subscription).map(|()| values);
        }
        if !missing.is_empty() && missing.join(", ") != reported {
            reported = missing.join(", ");
            send(events, Event::DriverMessage(task.name.clone(), format!("Missing: {reported}"))).await;
        }
        subscription.any_update().await;
    }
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
    items.ok_or_else(|| format!("secret {:?}: Vault's response has no {pointer}; check config.engine", secret.name))
}
