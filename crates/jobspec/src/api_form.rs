//! Jobs in API format, from JSON or Nix: `{"Job": {...}}` or the bare job object. Unknown keys are errors.

use floe_model::{Job, wire};

use crate::{
    data::{Data, Entry, Node},
    diagnostic::{Error, Errors, Fallible, Location},
};

/// Returns the job object if the file is in API format rather than the job language.
pub(crate) fn detect(data: &Data) -> Option<&Data> {
    let Node::Map(entries) = &data.node else { return None };
    let find = |name: &str| entries.iter().find(|e| &*e.key == name);
    // A lowercase `job` key is API format only if it has a string `ID`. In the job language, `job` holds labelled blocks, so none of its
    // values is a string.
    let has_id = |job: &Data| {
        job.to_json().as_object().is_some_and(|job| job.iter().any(|(key, value)| key.eq_ignore_ascii_case("ID") && value.is_string()))
    };
    if let Some(job) = find("Job").or_else(|| entries.iter().find(|e| e.key.eq_ignore_ascii_case("Job") && has_id(&e.value))) {
        return Some(&job.value);
    }
    let is_job_field = |e: &Entry| e.key.eq_ignore_ascii_case("TaskGroups") || &*e.key == "ID";
    (find("job").is_none() && entries.iter().any(is_job_field)).then_some(data)
}

/// Decodes `job`, which is either `root` or its `Job` entry.
pub(crate) fn decode(root: &Data, job: &Data, errors: &mut Errors) -> Option<Job> {
    if !std::ptr::eq(root, job)
        && let Node::Map(entries) = &root.node
    {
        for entry in entries.iter().filter(|e| !std::ptr::eq(&e.value, job)) {
            errors.add(&entry.key_at, format!("unknown key {}: Job must be the only top-level key", entry.key));
        }
    }
    let decoded = errors.take(decode_job(job))?;
    for unknown in decoded.unknown {
        let (path, hint) = unknown.split_once(" (").map_or((&*unknown, ""), |(path, hint)| (path, hint.trim_end_matches(')')));
        let key = path.rsplit_once('.').map_or(path, |(_, key)| key);
        let hint = if hint.is_empty() { String::new() } else { format!(": {hint}") };
        errors.add(&locate(job, path, true), format!("unknown key {key}{hint}"));
    }
    Some(decoded.value)
}

fn decode_job(job: &Data) -> Fallible<wire::Decoded<Job>> {
    wire::from_value(job.to_json()).map_err(|error| {
        let name = error.path.rsplit_once('.').map_or(error.path.as_str(), |(_, name)| name);
        let at = locate(job, &error.path, false);
        let message = simplify_message(&error.message);
        Error::new(&at, if name.is_empty() { message } else { format!("{name}: {message}") })
    })
}

/// Rewrites serde's type errors in user-facing terms.
fn simplify_message(message: &str) -> String {
    const REPLACEMENTS: &[(&str, &str)] = &[
        ("invalid type: string", "found"),
        ("invalid type: integer", "found the number"),
        ("invalid type: floating point", "found the number"),
        ("invalid type: boolean", "found"),
        ("expected i64", "expected a whole number"),
        ("expected u64", "expected a number that is not negative"),
        ("expected a boolean", "expected true or false"),
        ("expected a string", "expected text"),
    ];
    REPLACEMENTS.iter().fold(message.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Returns the source location of a path such as `TaskGroups[0].Tasks[1].Name`, or of its longest prefix that exists in `data`. With
/// `use_key`, the location is that of the key instead of the value.
fn locate(data: &Data, path: &str, use_key: bool) -> Location {
    let mut current = data;
    let mut at = data.at.clone();
    for part in path.split('.').filter(|p| !p.is_empty()) {
        let (name, indexes) = part.split_once('[').unwrap_or((part, ""));
        let Node::Map(entries) = &current.node else { return at };
        let Some(entry) = entries.iter().find(|e| e.key.eq_ignore_ascii_case(name)) else { return at };
        current = &entry.value;
        at = if use_key { entry.key_at.clone() } else { current.at.clone() };
        for index in indexes.split('[').filter_map(|i| i.trim_end_matches(']').parse::<usize>().ok()) {
            let Node::List(items) = &current.node else { return at };
            let Some(item) = items.get(index) else { return at };
            current = item;
            at = current.at.clone();
        }
    }
    at
}
