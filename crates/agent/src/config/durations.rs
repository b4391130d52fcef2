//! Durations that decode, but not to what was meant. They keep their value and get a warning, because an agent that started with them
//! must still start after an upgrade.

use super::document::{get, take};
use floe_model::Nanos;
use serde::Deserialize;
use serde_json::Value;

/// A smaller number, except zero, lacks its unit. A larger one may be meant as nanoseconds.
const MIN_NUMBER: Nanos = Nanos::from_millis(1);

/// A smaller number gets a warning, as do shorter [`HEARTBEAT_KEYS`].
const MIN_PLAUSIBLE: Nanos = Nanos::from_secs(1);

const HEARTBEAT_KEYS: [&str; 2] = ["server.heartbeat_grace", "server.min_heartbeat_ttl"];

/// No release accepted a negative duration or a small number for these keys, so they are refused.
const STRICT_KEYS: [&str; 2] = ["server.failed_alloc_gc_threshold", "server.upload_gc_threshold"];

/// The duration keys that have no minimum of their own.
const KEYS: [&str; 20] = [
    "autopilot.server_stabilization_time",
    "autopilot.dead_server_timeout",
    "server.heartbeat_grace",
    "server.restart_grace",
    "server.min_heartbeat_ttl",
    "server.eval_gc_threshold",
    "server.batch_eval_gc_threshold",
    "server.job_gc_threshold",
    "server.failed_alloc_gc_threshold",
    "server.node_gc_threshold",
    "server.deployment_gc_threshold",
    "server.upload_gc_threshold",
    "server.root_key_gc_threshold",
    "client.max_kill_timeout",
    "client.images.gc_delay",
    "client.artifact.http_read_timeout",
    "client.artifact.s3_timeout",
    "client.artifact.git_timeout",
    "client.drain_on_shutdown.deadline",
    "vault.default_identity.ttl",
];

fn keys(document: &mut Value) -> Vec<String> {
    let mut keys: Vec<String> = KEYS.map(str::to_owned).into();
    if let Some(Value::Object(forwarders)) = get(document, "client.log_forward") {
        keys.extend(forwarders.keys().map(|name| format!("client.log_forward.{name}.batch_wait")));
    }
    keys
}

/// Removes the invalid durations from the document, and describes each.
pub(super) fn take_invalid(document: &mut Value) -> Vec<String> {
    let describe = |key: &str| {
        let reason = problem(get(document, key)?)?;
        take(document, key).map(|value| format!("{key} {value} {reason}"))
    };
    STRICT_KEYS.into_iter().filter_map(describe).collect()
}

/// Describes the valid durations that are unlikely to be meant.
pub(super) fn warnings(document: &mut Value) -> Vec<String> {
    let keys = keys(document);
    let describe = |key: String| {
        let value = &*get(document, &key)?;
        let duration = Nanos::deserialize(value).ok().filter(|duration| *duration < MIN_PLAUSIBLE)?;
        if duration < Nanos::ZERO {
            Some(format!("{key} {value} is negative: write a duration such as \"30s\", or remove it"))
        } else if value == "" || value.is_number() && duration != Nanos::ZERO {
            Some(format!("{key} {value} counts as {duration}: write a string such as \"30s\" or \"4h\""))
        } else {
            HEARTBEAT_KEYS.contains(&key.as_str()).then(|| format!("{key} is below {MIN_PLAUSIBLE}, so healthy nodes may be marked down"))
        }
    };
    keys.into_iter().filter_map(describe).collect()
}

/// The decoder reports values that are no duration at all.
fn problem(value: &Value) -> Option<&'static str> {
    match Nanos::deserialize(value).ok()? {
        duration if duration < Nanos::ZERO => Some("is negative"),
        duration if value.is_number() && duration != Nanos::ZERO && duration < MIN_NUMBER => {
            Some("has no unit: write a string such as \"30s\" or \"4h\"")
        }
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::config::{document::set, tests::load};
    use serde_json::{Value, json};

    fn error(key: &str, value: Value) -> Option<String> {
        let mut document = json!({ "data_dir": "/a", "server": { "enabled": true }, "client": { "enabled": true } });
        set(&mut document, key, value);
        load(&[("a.json", &document.to_string())], |_| {}).err().map(|error| format!("{error:#}"))
    }

    #[test]
    fn negative_durations_and_small_numbers_are_refused_for_strict_keys() {
        for key in super::STRICT_KEYS {
            for (value, reason) in [(json!(30), "30 has no unit"), (json!("-1s"), "\"-1s\" is negative")] {
                let error = error(key, value).unwrap_or_default();
                assert!(error.contains(&format!("{key} {reason}")), "{key}: {error}");
            }
            let error = error(key, json!("30s")).unwrap_or_default();
            assert!(!error.contains("unknown key"), "{error}");
        }
    }

    #[test]
    fn other_keys_treat_a_small_number_as_nanoseconds() {
        for key in super::KEYS.into_iter().filter(|key| !super::STRICT_KEYS.contains(key)) {
            let refusal = error(key, json!(30));
            assert_eq!(refusal, error(key, json!("30ns")), "{key}");
            assert!(!refusal.unwrap_or_default().contains("unknown key"), "{key}");
        }
    }

    #[test]
    fn implausible_durations_get_a_warning() {
        let cases = [
            ("heartbeat_grace", json!(30), Some("30 counts as 30ns")),
            ("job_gc_threshold", json!("-1s"), Some("\"-1s\" is negative")),
            ("node_gc_threshold", json!(2_592_000), Some("2592000 counts as 2.592ms")),
            ("heartbeat_grace", json!(""), Some("\"\" counts as 0s")),
            ("heartbeat_grace", json!("100ms"), Some("is below 1s")),
            ("min_heartbeat_ttl", json!(0), Some("is below 1s")),
            ("min_heartbeat_ttl", json!("1s"), None),
            ("node_gc_threshold", json!(0), None),
            ("node_gc_threshold", json!("5ms"), None),
            ("node_gc_threshold", json!(5_000_000_000_u64), None),
        ];
        for (key, value, expected) in cases {
            let document = json!({ "data_dir": "/a", "server": { "enabled": true, key: value } });
            let warnings = load(&[("a.json", &document.to_string())], |_| {}).unwrap().warnings.join("\n");
            match expected {
                Some(text) => assert!(warnings.contains(&format!("server.{key} {text}")), "{key}: {warnings}"),
                None => assert!(!warnings.contains(key), "{warnings}"),
            }
        }
    }

    #[test]
    fn zero_nanoseconds_and_explicit_units_are_accepted() {
        for value in [json!(0), json!(5_000_000_000_u64), json!("1ns")] {
            assert_eq!(error("server.job_gc_threshold", value), None);
        }
    }
}
