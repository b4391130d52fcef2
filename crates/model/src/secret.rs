//! A task's `${secret.NAME.KEY}` references, and the error that keeps a task from starting if one has no value.

use crate::{Allocation, Job, Task, TaskGroup, TaskState, Value, canonical::combined_meta};
use std::collections::BTreeSet;

/// The attribute of nodes that read a replacement's secrets before the previous allocation stops.
pub const CHECK_ATTRIBUTE: &str = "floe.checks_secrets";
/// The node attribute with the comma-separated `vault.paths`, where `/` allows everything.
pub const VAULT_PATHS_ATTRIBUTE: &str = "vault.paths";
/// The start of the driver error for a secret that lacks a key, or that the task may not read. Servers recognize the error by it.
pub const UNUSABLE: &str = "cannot use secret";

wire! {
    /// A `var set` that rolled a job.
    #[non_exhaustive]
    pub struct SecretChange {
        "Path" path: String,
        /// The changed keys that the job names.
        "Keys" keys: Vec<String>,
        "Time" time: crate::Timestamp,
    }
}

impl SecretChange {
    /// A change of these keys in the variable at `path`.
    pub fn new(path: String, keys: Vec<String>, time: crate::Timestamp) -> Self {
        Self { path, keys, time }
    }
}

/// One `${secret.NAME.KEY}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The name of the `secret` block.
    pub block: String,
    /// The key; empty in `${secret.NAME}`.
    pub key: String,
}

/// The references in one string.
pub fn references_in(text: &str) -> impl Iterator<Item = Reference> {
    text.split("${").skip(1).filter_map(|rest| {
        let (name, _) = rest.split_once('}').filter(|(name, _)| !name.contains('{'))?;
        let name = name.trim().replace("[\"", ".").replace("\"]", "");
        let name = name.strip_prefix("secret.")?;
        let (block, key) = name.split_once('.').unwrap_or((name, ""));
        Some(Reference { block: block.to_owned(), key: key.to_owned() })
    })
}

/// Collects the strings of a `config` value, split at each escaped `$${`.
fn config_texts<'v>(value: &'v Value, texts: &mut Vec<&'v str>) {
    match value {
        Value::String(text) => texts.extend(text.split("$${")),
        Value::Array(items) => items.iter().for_each(|item| config_texts(item, texts)),
        Value::Object(fields) => fields.values().for_each(|field| config_texts(field, texts)),
        _ => {}
    }
}

/// The references in all fields of a task in which secrets are interpolated.
#[derive(Clone, Debug)]
pub struct References(BTreeSet<Reference>);

impl References {
    /// The references of `task`.
    pub fn of(job: &Job, group: &TaskGroup, task: &Task) -> Self {
        let mut fields: Vec<&String> = task.env.values().chain(task.meta.values()).collect();
        for artifact in &task.artifacts {
            fields.extend([&artifact.getter_source, &artifact.relative_dest]);
            fields.extend(artifact.getter_options.values().chain(artifact.getter_headers.values()));
        }
        for template in &task.templates {
            fields.extend([&template.source_path, &template.dest_path]);
            fields.extend(template.change_script.iter().flat_map(|script| script.args.iter().chain([&script.command])));
        }
        fields.extend(task.volume_mounts.iter().map(|mount| &mount.destination));
        let mut texts: Vec<&str> = fields.into_iter().map(String::as_str).collect();
        task.config.values().for_each(|value| config_texts(value, &mut texts));
        let mut all: BTreeSet<Reference> = texts.into_iter().flat_map(references_in).collect();
        // The job's and the group's meta also reach the tasks that they are not meant for.
        for value in combined_meta(job, group, task).values() {
            all.extend(references_in(value).filter(|reference| declares(task, &reference.block)));
        }
        // An environment variable of the same name takes precedence.
        all.retain(|Reference { block, key }| !task.env.contains_key(format!("secret.{block}.{key}").trim_end_matches('.')));
        Self(all)
    }

    /// The keys that are used of `block`.
    pub fn keys_of<'a>(&'a self, block: &'a str) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |reference| reference.block == block).map(|reference| &reference.key)
    }

    /// The error for the first reference to a block that the task lacks.
    pub fn undeclared(&self, task: &Task) -> Option<String> {
        let Reference { block, key } = self.0.iter().find(|reference| !declares(task, &reference.block))?;
        Some(format!("{UNUSABLE} {block:?} for the key {key:?}: the task has no secret block of that name"))
    }

    /// The error for the keys of `block` that are used but missing from `source`.
    pub fn missing(&self, block: &str, source: &str, has_key: impl Fn(&str) -> bool) -> Option<String> {
        let missing = self.0.iter().filter(|reference| reference.block == block && !has_key(&reference.key));
        let keys: Vec<String> = missing.map(|reference| format!("{:?}", reference.key)).collect();
        (!keys.is_empty()).then(|| format!("{UNUSABLE} {block:?}: {source} has no key {}; add it, or correct the job", keys.join(" or ")))
    }
}

fn declares(task: &Task, block: &str) -> bool {
    task.secrets.iter().any(|secret| secret.name == block)
}

impl Job {
    /// Whether a task refers to this key of any of its secrets.
    pub fn names_secret_key(&self, key: &str) -> bool {
        let mut all =
            self.task_groups.iter().flat_map(|group| group.tasks.iter().flat_map(move |task| References::of(self, group, task).0));
        all.any(|reference| reference.key == key)
    }
}

impl TaskState {
    /// The [`UNUSABLE`] error that keeps the task from starting.
    pub fn secret_error(&self) -> Option<&str> {
        use crate::alloc::event::{FETCHED, STARTED};
        let recent = self.events.iter().rev().take_while(|event| ![FETCHED, STARTED].contains(&event.event_type.as_str()));
        recent.map(|event| event.driver_error.as_str()).find(|error| error.starts_with(UNUSABLE))
    }
}

impl Allocation {
    /// Whether the node reads this allocation's secrets before the previous allocation stops.
    pub fn needs_secret_check(&self) -> bool {
        let group = self.job.as_deref().filter(|job| !job.job_type.is_batch()).and_then(|job| job.group(&self.task_group));
        self.may_have_running_predecessor() && group.is_some_and(|group| group.tasks.iter().any(|task| !task.secrets.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn references_are_found_in_every_interpolated_field() {
        let task = json!({
            "Secrets": [{ "Name": "s" }],
            "Env": { "A": "x${secret.s.a}${ secret.s[\"b.c\"] }", "secret.s.own": "1", "z": "${secret.s.own} ${secret.s.open" },
            "Config": { "auth": [{ "password": "${secret.s.d}" }], "args": ["$${secret.s.escaped}"] },
            "Artifacts": [{ "GetterSource": "${secret.s.e}", "GetterHeaders": { "h": "${secret.s.f}" } }],
            "Templates": [{ "DestPath": "${secret.s.g}", "EmbeddedTmpl": "${secret.s.text}", "ChangeScript": { "Args": ["${secret.s.h}"] } }],
            "VolumeMounts": [{ "Destination": "${secret.s.i}" }],
        });
        let task: Task = crate::wire::from_value(task).unwrap().value;
        let job = Job { meta: [("m".to_owned(), "${secret.s.j} ${secret.other.k}".to_owned())].into(), ..Job::default() };
        let found = References::of(&job, &TaskGroup::default(), &task);
        assert_eq!(found.0.iter().map(|r| r.key.as_str()).collect::<Vec<_>>(), ["a", "b.c", "d", "e", "f", "g", "h", "i", "j"]);
        assert!(found.missing("s", "variable v", |key| key < "i").unwrap().contains(r#"variable v has no key "i" or "j""#));
        assert_eq!((found.missing("s", "", |_| true), found.undeclared(&task)), (None, None));
        assert!(found.undeclared(&Task::default()).is_some());
    }
}
