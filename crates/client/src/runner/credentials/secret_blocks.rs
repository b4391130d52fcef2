//! `secret` blocks: read once before each start, for `${secret.NAME.KEY}`.

use crate::{
    runner::{Event, send},
    values::{Reading, Why},
};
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
            return VaultRequest::read(&path).map(Dependency::Vault).map_err(|why| format!("secret {:?}: {why}", secret.name));
        }
        let namespace = option(secret, "namespace").map(|namespace| format!("@{}", env.substitute(namespace))).unwrap_or_default();
        Ok(Dependency::Variable(format!("{}{namespace}", path.trim_matches('/'))))
    };
    task.secrets.iter().map(dependency).collect()
}

/// Stays subscribed to the Vault secrets, so that their leases are renewed while the task runs.
pub(super) fn keep_leases(task: &Task, env: &TaskEnv, reading: &mut Reading) -> Result<(), String> {
    reading.want(dependencies(task, env)?.into_iter().filter(|dependency| matches!(dependency, Dependency::Vault(_))).collect())
}

/// Waits until every secret exists, and reports what is missing.
pub(super) async fn resolve(task: &Task, env: &TaskEnv, reading: &mut Reading, events: &mpsc::Sender<Event>) -> Result<StringMap, String> {
    let (wanted, mut reported) = (dependencies(task, env)?, String::new());
    reading.want(wanted.iter().cloned().collect())?;
    loop {
        let (found, mut values, mut is_complete, mut missing) = (reading.found(), StringMap::new(), true, Vec::new());
        for (secret, dependency) in task.secrets.iter().zip(&wanted) {
            if let Some(found) = found.get(dependency).filter(|found| **found != Found::Absent) {
                values.extend(items(secret, found)?.into_iter().map(|(key, value)| (format!("secret.{}.{key}", secret.name), value)));
                continue;
            }
            is_complete = false;
            match reading.why_not(dependency) {
                Some(Why::Refused(why)) => return Err(format!("secret {:?}: {why}", secret.name)),
                why => missing.extend(why.map(|why| format!("{dependency} ({why})"))),
            }
        }
        if is_complete {
            return keep_leases(task, env, reading).map(|()| values);
        }
        if !missing.is_empty() && missing.join(", ") != reported {
            reported = missing.join(", ");
            send(events, Event::Told(task.name.clone(), format!("Missing: {reported}"))).await;
        }
        reading.heard().await;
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
