//! Generates `docs/reference/jobs.md`. Field types are discovered by decoding, defaults come from `canonical`, support status from
//! `support`, and descriptions from `reference.txt`.
//!
//! Each section of `reference.txt` has a `## BLOCK JSON-POINTER` heading, one line of introduction, and one `name | JSON name | meaning |
//! default` line per field. The default is given only where it cannot be computed, and unsupported and ignored fields omit the meaning.
//! A test in floe-jobspec checks the names against the parser.

use crate::generate::{self, canonical, set};
use floe_model::{
    Job, JobType, Nanos,
    canonical::canonicalize,
    change::clear_server_fields,
    support::{ignored, unsupported},
    wire,
};
use serde_json::{Value, json};
use std::{fmt::Write, path::PathBuf};

const SOURCE: &str = include_str!("reference.txt");

/// Objects with user-defined keys.
const MAPS: &[&str] = &[
    "GetterOptions",
    "GetterHeaders",
    "Config",
    "Header",
    "Meta",
    "Env",
    "CanaryMeta",
    "TaggedAddresses",
    "Target",
    "Policy",
    "Args",
    "BasicAuth",
    "RequestHeaders",
    "ResponseHeaders",
];

/// Values for probing whether a field is supported, where the full job's value or an empty block is unsuitable. `null` means the default.
const PROBES: &[(&str, &str)] = &[
    ("job.type", "null"),
    ("job.region", "null"),
    ("job.namespace", "null"),
    ("update.health_check", r#""task_states""#),
    ("group.consul", r#"{"Cluster": "second"}"#),
    ("group.volume", r#"{"data": {}}"#),
    ("network.cni", "null"),
    ("network.mode", r#""bridge""#),
    ("service.provider", "null"),
    ("service.on_update", "null"),
    ("service.check", r#"[{"Type": "tcp"}]"#),
    ("service.check_restart", "null"),
    ("upstreams.mesh_gateway", r#"{"Mode": "remote"}"#),
    ("check.type", r#""tcp""#),
    ("check.on_update", "null"),
    ("volume.type", r#""host""#),
    ("volume_mount.propagation_mode", r#""host-to-task""#),
    ("task.config", r#"{"command": "/bin/true"}"#),
    ("task.consul", r#"{"Cluster": "second"}"#),
    ("secret.provider", r#""nomad""#),
];

/// The basic test job with one field set. It is a service job, because that type allows the most fields.
fn job_with_field(pointer: &str, value: Value) -> Result<Job, String> {
    let mut json = generate::basic(JobType::Service);
    set(&mut json, pointer, value);
    if let Some((network, _)) = pointer.split_once("/CNI/") {
        set(&mut json, &format!("{network}/Mode"), json!("cni/test"));
    }
    if let Some((volume, _)) = pointer.split_once("/MountOptions") {
        set(&mut json, &format!("{volume}/Type"), json!("csi"));
    }
    let mut job = wire::from_value::<Job>(json).map_err(|e| e.to_string())?.value;
    canonicalize(&mut job);
    Ok(job)
}

fn field_type(pointer: &str, sample: &Value) -> String {
    match sample {
        Value::Bool(_) => "boolean".into(),
        Value::Number(_) if job_with_field(pointer, json!("1s")).is_ok() => "duration".into(),
        Value::Number(_) => "number".into(),
        Value::String(_) => match job_with_field(pointer, json!("?")) {
            Err(e) => {
                let variants = e.split("expected one of: ").nth(1).unwrap_or_else(|| panic!("{pointer}: {e}")).split(", ");
                let usable = variants.filter(|variant| is_usable(pointer, variant));
                usable.map(|variant| format!("`{variant}`")).collect::<Vec<_>>().join(", ")
            }
            Ok(_) => "string".into(),
        },
        Value::Array(items) if items[0].is_object() => "blocks".into(),
        Value::Array(_) => "list of strings".into(),
        Value::Object(_) if MAPS.iter().any(|m| pointer.rsplit('/').next() == Some(*m)) => "map".into(),
        Value::Object(_) => "block".into(),
        Value::Null => panic!("{pointer}: the full job has no value"),
    }
}

/// Whether a value of an enumeration is accepted in this field.
fn is_usable(pointer: &str, variant: &str) -> bool {
    let job = job_with_field(pointer, json!(variant)).unwrap();
    let is_invalid = pointer.ends_with("/HealthCheck") && floe_admission::rules::validate(&job).is_err();
    !is_invalid && unsupported_reason(&job).is_none()
}

fn format_default(kind: &str, value: &Value) -> String {
    match value {
        Value::Number(n) if kind == "duration" => format!("`{}`", Nanos(n.as_i64().unwrap())),
        Value::Null => String::new(),
        Value::String(s) if s.is_empty() => String::new(),
        Value::Array(items) if items.is_empty() => String::new(),
        Value::Object(map) if map.is_empty() || !kind.starts_with("map") => String::new(),
        Value::Array(items) if items[0].is_object() => String::new(),
        other => format!("`{}`", other.to_string().trim_matches('"')),
    }
}

/// The default of a field whose enclosing blocks are present but empty, by job type.
fn default(pointer: &str, kind: &str) -> String {
    let (block, field) = pointer.rsplit_once('/').unwrap();
    let default_for = |job_type: JobType| {
        let mut json = generate::basic(job_type);
        set(&mut json, &format!("{block}/{field}"), Value::Null);
        let job = serde_json::to_value(canonical(json)).unwrap();
        format_default(kind, job.pointer(pointer).unwrap_or(&Value::Null))
    };
    let all: Vec<(String, JobType)> = JobType::ALL.iter().map(|t| (default_for(*t), *t)).collect();
    if all.iter().all(|(d, _)| *d == all[0].0) {
        return all[0].0.clone();
    }
    let mut parts: Vec<(String, Vec<&str>)> = Vec::new();
    for (d, t) in &all {
        match parts.iter_mut().find(|(known, _)| known == d) {
            Some((_, types)) => types.push(t.as_str()),
            None => parts.push((d.clone(), vec![t.as_str()])),
        }
    }
    let with_default = parts.iter().filter(|(d, _)| !d.is_empty());
    with_default.map(|(d, types)| format!("{d} ({})", types.join(", "))).collect::<Vec<_>>().join("; ")
}

/// The job's first unsupported-field message, without the path.
fn unsupported_reason(job: &Job) -> Option<String> {
    let lines = unsupported(job);
    let line = lines.first()?;
    // Strip the path first, because block names may contain colons.
    let field = line.rsplit_once(" -> ").map_or(line.trim_start_matches("not supported yet: "), |(_, field)| field);
    Some(field.split_once(": ").map(|(_, reason)| reason.to_owned()).unwrap_or_default())
}

/// Why the job's first ignored field has no effect.
fn ignored_reason(job: &Job) -> Option<String> {
    Some(ignored(job).first()?.split_once(" has no effect: ")?.1.to_owned())
}

/// A job that sets the field; `None` if the field is known to be supported.
fn probe(name: &str, pointer: &str, kind: &str, sample: &Value) -> Option<Job> {
    let value = match (kind, PROBES.iter().find(|(n, _)| *n == name)) {
        (_, Some((_, json))) => serde_json::from_str(json).unwrap(),
        // Blocks in the basic test job are known to be supported.
        ("block" | "blocks", _) if generate::basic(JobType::Service).pointer(pointer).is_some() => return None,
        ("block", _) => json!({}),
        ("blocks", _) => json!([{}]),
        _ => sample.clone(),
    };
    Some(job_with_field(pointer, value).unwrap())
}

/// Renders one section of the source, and adds any mismatch with the code to `errors`.
fn section(source: &str, server_pointers: &[String], errors: &mut Vec<String>) -> String {
    let mut lines = source.lines();
    let (heading, introduction) = (lines.next().unwrap(), lines.next().unwrap());
    let (path, block) = heading.split_once(' ').unwrap_or((heading, ""));
    let mut fields = generate::full().pointer(block).unwrap().as_object().unwrap().clone();
    let mut text = format!("\n## `{path}`\n\n{introduction}\n\n| Field | JSON | Type | Default | Meaning |\n|---|---|---|---|---|\n");
    let (mut refused, mut without_effect) = (String::new(), String::new());
    for row in lines.map(|line| line.split(" | ").collect::<Vec<_>>()) {
        let (name, json) = (format!("{}.{}", path.rsplit('.').next().unwrap(), row[0]), row[1]);
        let pointer = format!("{block}/{json}");
        let sample = fields.remove(json).unwrap_or_else(|| panic!("{pointer} is not a field"));
        let kind = field_type(&pointer, &sample);
        let label = if row[0].starts_with('(') { row[0].to_owned() } else { format!("`{name}`") };
        let job = probe(&name, &pointer, &kind, &sample);
        match (row.get(2), job.as_ref().and_then(unsupported_reason)) {
            (Some(meaning), None) if kind.starts_with("block") && !links_to_section(meaning) => {
                errors.push(format!("{name} does not link to a section"));
            }
            (Some(meaning), None) => {
                let default = row.get(3).map_or_else(|| default(&pointer, &kind), |text| (*text).to_owned());
                _ = writeln!(text, "| {label} | `{json}` | {kind} | {default} | {meaning} |");
            }
            (None, Some(reason)) => {
                _ = writeln!(refused, "| {label} | `{json}` | {} |", if reason.is_empty() { "remove it" } else { &reason })
            }
            (Some(_), Some(reason)) => errors.push(format!("{name} is described but refused: {reason}")),
            (None, None) => match job.as_ref().and_then(ignored_reason) {
                Some(reason) => _ = writeln!(without_effect, "| {label} | `{json}` | {reason} |"),
                None => errors.push(format!("{name} is supported but not described")),
            },
        }
    }
    if !without_effect.is_empty() {
        _ = write!(text, "\n| Ignored, with a warning | JSON | Reason |\n|---|---|---|\n{without_effect}");
    }
    if !refused.is_empty() {
        _ = write!(text, "\n| Not supported yet | JSON | Advice |\n|---|---|---|\n{refused}");
    }
    let unlisted = fields.keys().map(|json| format!("{block}/{json}")).filter(|pointer| !server_pointers.contains(pointer));
    errors.extend(unlisted.map(|pointer| format!("{pointer} is missing")));
    if !fields.is_empty() {
        _ = writeln!(text, "\nSet by the server: {}.", fields.keys().map(|json| format!("`{json}`")).collect::<Vec<_>>().join(", "));
    }
    text
}

fn links_to_section(meaning: &str) -> bool {
    let mut paths = SOURCE.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next());
    paths.any(|path| meaning.contains(&format!("(#{})", path.replace('.', ""))))
}

fn server_fields() -> Vec<String> {
    let full = canonical(generate::full());
    let mut cleared = full.clone();
    clear_server_fields(&mut cleared);
    let (before, after) = (serde_json::to_value(full).unwrap(), serde_json::to_value(cleared).unwrap());
    let mut found = Vec::new();
    collect_differences("", &before, &after, &mut found);
    found
}

/// Collects the JSON pointers of the differing fields, descending as far as both sides have them.
fn collect_differences(name: &str, before: &Value, after: &Value, found: &mut Vec<String>) {
    match (before, after) {
        (Value::Object(a), Value::Object(b)) if !b.is_empty() => {
            let inside = |key: &str| format!("{name}/{key}");
            a.iter().for_each(|(key, value)| collect_differences(&inside(key), value, b.get(key).unwrap_or(&Value::Null), found));
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            a.iter().zip(b).for_each(|(a, b)| collect_differences(&format!("{name}/0"), a, b, found));
        }
        _ if before != after => found.push(name.to_owned()),
        _ => {}
    }
}

fn page() -> String {
    let (mut parts, server_pointers, mut errors) = (SOURCE.split("\n## "), server_fields(), Vec::new());
    let mut text = parts.next().unwrap().to_owned();
    text.extend(parts.map(|part| section(part, &server_pointers, &mut errors)));
    assert!(errors.is_empty(), "update reference.txt: {errors:#?}");
    text
}

#[test]
fn job_reference_is_current() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/jobs.md");
    let generated = page();
    if std::env::var_os("ACCEPT").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &generated).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == generated, "docs/reference/jobs.md is stale; run: ACCEPT=1 cargo test -p floe-model --test jobs reference");
}
