//! External drivers: health and attribute fingerprinting, and interpolation of a task's `config`.

use super::Seen;
use floe_model::{StringMap, Value};
use floe_runtime::{DriverState, ExternalDriver, chain};
use floe_tasks::env::TaskEnv;

/// Maximum number of attributes per driver, and maximum size of one (key and value) in bytes. Every copy of the node carries them.
const MAX_ATTRIBUTES: usize = 64;
const MAX_ATTRIBUTE_BYTES: usize = 512;

/// Queries all drivers concurrently, so that a hung driver does not delay the others.
pub(super) async fn look(drivers: &[ExternalDriver]) -> Vec<(String, Seen)> {
    let asked = drivers.iter().map(|driver| async {
        let (name, driver) = (driver.name.clone(), driver.clone());
        let state = tokio::task::spawn_blocking(move || driver.look().map_err(|error| chain(&error))).await;
        (name, seen(state.unwrap_or_else(|error| Err(error.to_string()))))
    });
    futures::future::join_all(asked).await
}

fn seen(state: Result<DriverState, String>) -> Seen {
    let DriverState { version, problem, attributes } = match state {
        Ok(state) => state,
        Err(why) => return Seen::without(why),
    };
    if !problem.is_empty() {
        return Seen::without(problem);
    }
    let is_long = |(key, value): (&String, &String)| key.len() + value.len() > MAX_ATTRIBUTE_BYTES;
    if attributes.len() > MAX_ATTRIBUTES || attributes.iter().any(is_long) || version.len() > MAX_ATTRIBUTE_BYTES {
        return Seen::without(format!("it has more than {MAX_ATTRIBUTES} attributes, or one of more than {MAX_ATTRIBUTE_BYTES} bytes"));
    }
    let version = Some(("version".to_owned(), version)).filter(|(_, version)| !version.is_empty());
    Seen { problem: None, attributes: attributes.into_iter().chain(version).collect::<StringMap>(), told_by: None }
}

/// Interpolates `${...}` in every string of the value, recursively.
pub(crate) fn interpolate(value: &Value, env: &TaskEnv) -> Value {
    match value {
        Value::String(text) => Value::String(env.interpolate(text)),
        Value::Array(items) => items.iter().map(|item| interpolate(item, env)).collect(),
        Value::Object(fields) => fields.iter().map(|(key, item)| (key.clone(), interpolate(item, env))).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_driver_that_says_too_much_is_not_taken() {
        let state = |n: usize| DriverState {
            version: "1".to_owned(),
            attributes: (0..n).map(|i| (i.to_string(), "x".to_owned())).collect(),
            ..DriverState::default()
        };
        let good = seen(Ok(state(MAX_ATTRIBUTES)));
        assert_eq!((good.problem, good.attributes["version"].as_str()), (None, "1"));
        assert!(seen(Ok(state(MAX_ATTRIBUTES + 1))).problem.unwrap().contains("more than 64 attributes"));
        let ill = DriverState { problem: "no disk".to_owned(), ..state(1) };
        assert_eq!(seen(Ok(ill)).problem.unwrap(), "no disk");
    }

    #[test]
    fn values_are_filled_in_at_every_depth() {
        let mut env = TaskEnv::default();
        env.extend([("A".to_owned(), "b".to_owned())]);
        let config = json!({ "x": [{ "y": "${A}", "n": 1 }], "${A}": true });
        assert_eq!(interpolate(&config, &env), json!({ "x": [{ "y": "b", "n": 1 }], "${A}": true }));
    }
}
