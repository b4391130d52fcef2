//! Removes potential secrets from a state, so that it can be shared for inspection. The result is not meant to be restored.
//!
//! Free text in jobs is replaced wherever it appears: environments, templates, metadata, driver configuration (except the command and the
//! image), volume parameters, arguments, artifact sources and headers, check bodies and headers, service tags, ingress headers and
//! passwords, payloads and the job's source. Variables lose their encrypted items and keep their names. The structure is preserved: keys, counts, names, resources, networks,
//! statuses, times and indexes. Tokens become unusable. Nodes are unchanged, since every client can read them.

use crate::{
    State,
    declare::{Keyed, Storage},
    tables::DECLARATIONS,
};
use floe_model::{Job, JobKey, StringMap, Value, acl::Token, job::JobSubmission, release::Release, scaling::JobScalingEvents, wire};
use std::{collections::BTreeMap, sync::Arc};

/// The placeholder for a redacted value.
pub const REDACTED: &str = "<redacted>";

/// Keys in a job's JSON form under which every string is replaced.
const SECRET_KEYS: &[&str] = &[
    "Args",
    "BasicAuth",
    "Body",
    "CanaryMeta",
    "CanaryTags",
    "Config",
    "EmbeddedTmpl",
    "Env",
    "GetterHeaders",
    "GetterOptions",
    "GetterSource",
    "Header",
    "Meta",
    "RequestHeaders",
    "ResponseHeaders",
    "Tags",
];
/// Driver configuration keys that identify the workload, and are kept.
const PUBLIC_KEYS: &[&str] = &["class", "command", "image", "image_path", "jar_path"];

/// A job that cannot be redacted.
#[derive(Debug, thiserror::Error)]
#[error("redact snapshot: job {job:?} cannot be read back: {reason}")]
pub struct RedactError {
    job: JobKey,
    reason: String,
}

impl State {
    /// A copy of the state without potential secrets.
    ///
    /// # Errors
    /// If a job cannot be round-tripped through JSON. No partial result is returned.
    pub fn redacted(&self) -> Result<State, RedactError> {
        let mut state = self.for_backup();
        DECLARATIONS.iter().for_each(|table| (table.redact)(&mut state));
        let mut jobs = JobCache::default();
        for (key, row) in self.jobs.iter() {
            state.jobs.insert(key.clone(), jobs.redact(row)?);
        }
        for (key, row) in self.job_versions.iter() {
            state.job_versions.insert(key.clone(), jobs.redact(row)?);
        }
        for (key, row) in self.allocs.iter() {
            let mut alloc = (**row).clone();
            alloc.job = row.job.as_ref().map(|job| jobs.redact(job)).transpose()?;
            alloc.checks.values_mut().for_each(|check| hide(&mut check.output));
            state.allocs.insert(key.clone(), Arc::new(alloc));
        }
        for (key, row) in self.submissions.iter() {
            state.submissions.insert(key.clone(), Arc::new(submission(row)));
        }
        for row in self.variables.values() {
            let mut variable = (**row).clone();
            (variable.items.nonce, variable.items.bytes) = (Vec::new(), Vec::new());
            state.set_variable(Arc::new(variable));
        }
        for (key, row) in self.services.iter() {
            let mut service = (**row).clone();
            service.tags.iter_mut().chain(service.meta.values_mut()).for_each(hide);
            if let Some(settings) = service.exposure.as_mut().map(|exposure| &mut exposure.settings) {
                let maps = [&mut settings.basic_auth, &mut settings.request_headers, &mut settings.response_headers];
                maps.into_iter().flat_map(|map| map.values_mut()).for_each(hide);
            }
            state.services.insert(key.clone(), Arc::new(service));
        }
        Ok(state)
    }
}

/// Leaves a table unchanged, because it holds no secrets.
pub(crate) fn keep<T>(_: &mut T) {}

/// Does nothing. Marks a table with shared rows or derived indexes, which [`State::redacted`] rewrites itself.
pub(crate) fn separately<T>(_: &mut T) {}

/// Drops all rows.
pub(crate) fn clear<T: Default>(table: &mut T) {
    *table = T::default();
}

/// Rewrites each row.
pub(crate) fn edit<T: Storage<Row: Keyed<Table = T> + Clone>>(table: &mut T, redact: fn(&mut T::Row)) {
    for row in std::mem::take(table).all() {
        let mut row = (**row).clone();
        redact(&mut row);
        table.set(<T::Row as Keyed>::KEY(&row), Arc::new(row));
    }
}

pub(crate) fn token(token: &mut Token) {
    token.hash = format!("{REDACTED} {}", token.accessor);
}

pub(crate) fn release(release: &mut Release) {
    release.drop_specs();
    // Earlier releases of floe quoted the output of a failed backup command there.
    if release.backups.iter().any(|backup| backup.snapshot_id.is_empty()) {
        hide(&mut release.description);
    }
}

pub(crate) fn scaling_events(events: &mut JobScalingEvents) {
    for event in events.groups.values_mut().flatten() {
        hide(&mut event.message);
        event.meta.clear();
    }
}

/// Caches redacted jobs by address, because allocations share them.
#[derive(Default)]
struct JobCache(BTreeMap<*const Job, Arc<Job>>);

impl JobCache {
    fn redact(&mut self, job: &Arc<Job>) -> Result<Arc<Job>, RedactError> {
        if let Some(cached) = self.0.get(&Arc::as_ptr(job)) {
            return Ok(cached.clone());
        }
        let fail = |reason: String| RedactError { job: job.key(), reason };
        let mut value = serde_json::to_value(&**job).map_err(|e| fail(e.to_string()))?;
        redact_value(&mut value);
        let mut redacted = wire::from_value::<Job>(value).map_err(|e| fail(e.to_string()))?.value;
        redacted.payload = job.payload.as_ref().map(|_| REDACTED.to_owned());
        // These cannot go by their keys, because a task's `After` names other tasks.
        for block in redacted.task_groups.iter_mut().flat_map(|group| &mut group.backup) {
            let commands = [&mut block.before, &mut block.after, &mut block.dump, &mut block.load, &mut block.check];
            commands.into_iter().flat_map(|command| command.iter_mut().skip(1)).for_each(hide);
        }
        let redacted = Arc::new(redacted);
        self.0.insert(Arc::as_ptr(job), redacted.clone());
        Ok(redacted)
    }
}

fn redact_value(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                if SECRET_KEYS.contains(&key.as_str()) { hide_strings(value) } else { redact_value(value) }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(redact_value),
        _ => {}
    }
}

/// Replaces every string at any depth, except under [`PUBLIC_KEYS`].
fn hide_strings(value: &mut Value) {
    match value {
        Value::String(text) => hide(text),
        Value::Array(items) => items.iter_mut().for_each(hide_strings),
        Value::Object(map) => {
            map.iter_mut().filter(|(key, _)| !PUBLIC_KEYS.contains(&key.as_str())).for_each(|(_, value)| hide_strings(value))
        }
        _ => {}
    }
}

/// Replaces a string with the placeholder. An empty string reveals nothing and is kept.
pub(crate) fn hide(text: &mut String) {
    if !text.is_empty() {
        REDACTED.clone_into(text);
    }
}

fn submission(old: &JobSubmission) -> JobSubmission {
    let mut new = old.clone();
    hide(&mut new.source);
    hide(&mut new.variables);
    new.variable_flags = old.variable_flags.keys().map(|name| (name.clone(), REDACTED.to_owned())).collect::<StringMap>();
    new
}

/// Redacts the fields that may hold a storage provider's credentials.
pub(crate) fn csi_volume(volume: &mut floe_model::csi::CsiVolume) {
    volume.redact();
    volume.parameters.values_mut().chain(volume.context.values_mut()).for_each(hide);
}
