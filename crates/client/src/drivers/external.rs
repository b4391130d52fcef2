//! External drivers: health and attribute fingerprinting, and interpolation of a task's `config`.

use super::DriverStatus;
use floe_model::{StringMap, Value};
use floe_runtime::{DriverState, ExternalDriver, chain};
use floe_tasks::env::TaskEnv;

/// Maximum number of attributes per driver, and maximum size of one (key and value) in bytes. Every copy of the node carries them.
const MAX_ATTRIBUTES: usize = 64;
const MAX_ATTRIBUTE_BYTES: usize = 512;

/// Queries all drivers concurrently, so that a hung driver does not delay the others.
pub(super) async fn scan(drivers: &[ExternalDriver]) -> Vec<(String, DriverStatus)> {
    let queries = drivers.iter().map(|driver| async {
        let (name, driver) = (driver.name.clone(), driver.clone());
        let state = floe_node::spawn_blocking(move || driver.fingerprint().map_err(|error| chain(&error))).await;
        (name, status(state.unwrap_or_else(|error| Err(error.to_string()))))
    });
    futures::future::join_all(queries).await
}

fn status(state: Result<DriverState, String>) -> DriverStatus {
    let DriverState { version, problem, attributes } = match state {
        Ok(state) => state,
        Err(reason) => return DriverStatus::unavailable(reason),
    };
    if !problem.is_empty() {
        return DriverStatus::unavailable(problem);
    }
    let is_long = |(key, value): (&String, &String)| key.len() + value.len() > MAX_ATTRIBUTE_BYTES;
    if attributes.len() > MAX_ATTRIBUTES || attributes.iter().any(is_long) || version.len() > MAX_ATTRIBUTE_BYTES {
        return DriverStatus::unavailable(format!(
            "it has more than {MAX_ATTRIBUTES} attributes, or one of more than {MAX_ATTRIBUTE_BYTES} bytes"
        ));
    }
    let version = Some(("version".to_owned(), version)).filter(|(_, version)| !version.is_empty());
    DriverStatus { problem: None, attributes: attributes.into_iter().chain(version).collect::<StringMap>(), executable: None }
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
    fn driver_with_too_many_attributes_is_unavailable() {
        let state = |n: usize| DriverState {
            version: "1".to_owned(),
            attributes: (0..n).map(|i| (i.to_string(), "x".to_owned())).collect(),
            ..DriverState::default()
        };
        let good = status(Ok(state(MAX_ATTRIBUTES)));
        assert_eq!((good.problem, good.attributes["version"].as_str()), (None, "1"));
        assert!(status(Ok(state(MAX_ATTRIBUTES + 1))).problem.unwrap().contains("more than 64 attributes"));
        let unhealthy = DriverState { problem: "no disk".to_owned(), ..state(1) };
        assert_eq!(status(Ok(unhealthy)).problem.unwrap(), "no disk");
    }

    #[test]
    fn values_are_interpolated_at_every_depth() {
        let mut env = TaskEnv::default();
        env.extend([("A".to_owned(), "b".to_owned())]);
        let config = json!({ "x": [{ "y": "${A}", "n": 1 }], "${A}": true });
        assert_eq!(interpolate(&config, &env), json!({ "x": [{ "y": "b", "n": 1 }], "${A}": true }));
    }
}
