//! Test jobs: a basic job, a job with every field set, and randomly generated jobs.

use floe_model::{Job, JobType, canonical::canonicalize, wire};
use proptest::{prelude::*, sample::Index};
use serde_json::{Value, json};

/// A job with every field set to a non-default value.
pub(crate) fn full() -> Value {
    serde_json::from_str(include_str!("fixtures/full.json")).unwrap()
}

/// A basic job that is valid and uses only supported fields.
pub(crate) fn basic(job_type: JobType) -> Value {
    json!({"ID": "web", "Type": job_type.as_str(), "TaskGroups": [{
        "Name": "front",
        "Networks": [{
            "Mode": "bridge",
            "DynamicPorts": [{"Label": "http", "To": 80}],
            "ReservedPorts": [{"Label": "admin", "Value": 9000}],
        }],
        "Services": [{"Name": "front", "PortLabel": "http"}],
        "Tasks": [{
            "Name": "server", "Driver": "exec", "Config": {"command": "/bin/sleep", "args": ["60"]},
            "Resources": {"MemoryMB": 64},
            "Templates": [{"DestPath": "local/a.conf", "EmbeddedTmpl": "x"}],
        }],
    }]})
}

/// Decodes and canonicalizes a job.
pub(crate) fn canonical(json: Value) -> Job {
    let decoded = wire::from_value::<Job>(json).unwrap();
    assert_eq!(decoded.unknown, Vec::<String>::new(), "the test job has an unknown key");
    let mut job = decoded.value;
    canonicalize(&mut job);
    job
}

/// Sets the value at a JSON pointer, creating missing parents.
pub(crate) fn set(job: &mut Value, pointer: &str, value: Value) {
    let mut current = job;
    for key in pointer.trim_start_matches('/').split('/') {
        let key = key.replace("~1", "/");
        current = match key.parse::<usize>() {
            Ok(i) => {
                if !current.is_array() {
                    *current = json!([]);
                }
                let items = current.as_array_mut().unwrap();
                while items.len() <= i {
                    items.push(json!({}));
                }
                &mut items[i]
            }
            Err(_) => {
                if !current.is_object() {
                    *current = json!({});
                }
                current.as_object_mut().unwrap().entry(key).or_insert(Value::Null)
            }
        };
    }
    *current = value;
}

/// The basic service job with these changes applied, canonicalized.
pub(crate) fn job_with(changes: &[(&str, Value)]) -> Job {
    let mut job = basic(JobType::Service);
    changes.iter().for_each(|(pointer, value)| set(&mut job, pointer, value.clone()));
    canonical(job)
}

/// One edit of a document. Scalars usually keep their type, so that most documents stay decodable.
#[derive(Clone, Debug)]
struct Edit {
    position: Index,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    /// Empty a list or an object, or set a scalar to `null`.
    Clear,
    /// Duplicate a list's items, or replace a scalar with the given value of the same type.
    Vary(bool, i64, String),
    /// Replace any value with this text.
    Text(String),
}

/// Strings that trigger specific validation or canonicalization rules.
const SPECIAL_STRINGS: &[&str] = &[
    "",
    "..",
    "/",
    "local/x",
    "${JOB}",
    "${BASE}-${TASK",
    "${NOMAD_TASK_DIR}/a",
    "exec",
    "raw_exec",
    "signal",
    "script",
    "sighup",
    "batch",
    "system",
    "sysbatch",
    "service",
    "bridge",
    "cni/",
    "version",
    "regexp",
    "distinct_property",
    "~> 1.2",
    "(",
    "0999",
    "nomad",
    "manual",
    "delay",
    "1h",
    "\u{0}",
    "é",
];

fn change() -> impl Strategy<Value = Change> {
    let text = || prop_oneof![proptest::sample::select(SPECIAL_STRINGS).prop_map(str::to_owned), "\\PC{0,8}"];
    let number = prop_oneof![any::<i64>(), -2i64..70_000];
    prop_oneof![
        2 => Just(Change::Clear),
        6 => (any::<bool>(), number, text()).prop_map(|(b, n, t)| Change::Vary(b, n, t)),
        1 => text().prop_map(Change::Text),
    ]
}

fn count_nodes(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count_nodes).sum(),
        Value::Object(map) => map.values().map(count_nodes).sum(),
        _ => 0,
    }
}

/// Applies `change` to the `n`th node in pre-order.
fn apply(value: &mut Value, n: &mut usize, change: &Change) {
    if *n == 0 {
        match (change, &mut *value) {
            (Change::Clear, Value::Array(items)) => items.clear(),
            (Change::Clear, Value::Object(map)) => map.clear(),
            (Change::Clear, v) => *v = Value::Null,
            (Change::Vary(..), Value::Array(items)) => items.extend(items.clone()),
            (Change::Vary(..), Value::Object(_)) => {}
            (Change::Vary(b, ..), v @ Value::Bool(_)) => *v = json!(b),
            (Change::Vary(_, n, _), v @ Value::Number(_)) => *v = json!(n),
            (Change::Vary(_, _, t) | Change::Text(t), v) => *v = json!(t),
        }
    }
    *n = n.wrapping_sub(1);
    match value {
        Value::Array(items) => items.iter_mut().for_each(|v| apply(v, n, change)),
        Value::Object(map) => map.values_mut().for_each(|v| apply(v, n, change)),
        _ => {}
    }
}

/// An arbitrary job: the full job or a basic one, with up to 24 edits.
pub(crate) fn job() -> impl Strategy<Value = Job> {
    let kind = proptest::sample::select(vec![
        None,
        None,
        Some(JobType::Service),
        Some(JobType::Batch),
        Some(JobType::System),
        Some(JobType::Sysbatch),
    ]);
    let edits = proptest::collection::vec((any::<Index>(), change()).prop_map(|(position, change)| Edit { position, change }), 0..24);
    (kind, edits).prop_map(|(kind, edits)| decode_edited(kind.map_or_else(full, basic), &edits))
}

/// Decodes the edited document, dropping edits from the end until it is decodable.
fn decode_edited(document: Value, edits: &[Edit]) -> Job {
    let mut edited = document.clone();
    for Edit { position, change } in edits {
        let n = count_nodes(&edited);
        apply(&mut edited, &mut position.index(n), change);
    }
    match (wire::from_value::<Job>(edited), edits) {
        (Ok(decoded), _) => decoded.value,
        (Err(_), [rest @ .., _]) => decode_edited(document, rest),
        (Err(e), []) => panic!("the document itself is undecodable: {e}"),
    }
}
