//! The two forms of a Nix job file: `{ job.NAME = JOB; }` and the short `{ NAME = JOB; }`.

use std::borrow::Cow;

use crate::{
    data::{Data, Entry, Node},
    diagnostic::Errors,
};

const JOB: &str = "job";
const GROUP: &str = "group";

/// Returns the file's top-level entries in the `job.NAME` form.
pub(crate) fn normalize<'a>(file: &Data, entries: &'a [Entry], errors: &mut Errors) -> Cow<'a, [Entry]> {
    if entries.iter().any(|entry| &*entry.key == JOB) {
        let (stray, rest): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(|entry| &*entry.key != JOB && is_job(&entry.value));
        for entry in stray {
            errors.add(&entry.key_at, format!("the other jobs of this file are under job: write job.{}", entry.key));
        }
        return Cow::Owned(rest);
    }
    if !entries.iter().any(|entry| is_job(&entry.value)) {
        if let Some(group) = entries.iter().find(|entry| &*entry.key == GROUP) {
            errors.add(&group.key_at, "the job has no name: write { job.NAME = { group... }; }");
            return Cow::Borrowed(&[]);
        }
        // Leave a misspelt `job` for the schema check, which suggests the right key.
        if entries.iter().any(|entry| floe_model::wire::nearest(&entry.key, &[JOB]).is_some() && holds_jobs(&entry.value)) {
            return Cow::Borrowed(entries);
        }
    }
    let (jobs, others): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(|entry| matches!(entry.value.node, Node::Map(_) | Node::Null));
    for entry in others {
        let found = entry.value.describe();
        errors.add(&entry.key_at, format!("expected a job, found {found}: a job file is {{ job.NAME = {{ ... }}; }}"));
    }
    let value = Data { at: file.at.clone(), node: Node::Map(jobs) };
    Cow::Owned(vec![Entry { key: JOB.into(), key_at: file.at.clone(), value }])
}

/// Reports sets without groups in the short form. Any set of sets has that form, so only a group shows that one is meant as a job.
pub(crate) fn require_groups(entries: &[Entry], errors: &mut Errors) {
    if entries.iter().any(|entry| &*entry.key == JOB) {
        return;
    }
    for entry in entries.iter().filter(|entry| matches!(entry.value.node, Node::Map(_)) && !is_job(&entry.value)) {
        errors.add(&entry.key_at, "this is read as a job, but it has no group");
    }
}

/// Whether `data` has a group, or a task that implies one.
fn is_job(data: &Data) -> bool {
    data.get(GROUP).or_else(|| data.get("task")).is_some()
}

fn holds_jobs(data: &Data) -> bool {
    matches!(&data.node, Node::Map(entries) if entries.iter().any(|entry| is_job(&entry.value)))
}
