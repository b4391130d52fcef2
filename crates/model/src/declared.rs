//! Declarative job management: reconciles the cluster with a directory of job files. The jobs in the directory are "declared", and belong
//! to a named owner.
//!
//! ```text
//! (owner, declared jobs, existing jobs)  -->  one step per affected job
//! ```
//!
//! A job's owner is recorded in its metadata under [`OWNER_KEY`]. An owner never changes or stops a job that it did not declare. Each step
//! carries the modify index that it was planned at, so it is rejected if the job has changed since.

use crate::{Job, JobId, StringMap};
use std::collections::BTreeMap;

/// The job metadata key that records the owner.
pub const OWNER_KEY: &str = "floe.declared-by";
/// Maximum length of an owner name, in bytes.
pub const MAX_OWNER_BYTES: usize = 64;

/// An invalid owner name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("owner {0:?}: write 1 to {MAX_OWNER_BYTES} letters, digits, '.', '_' or '-'")]
pub struct InvalidOwner(String);

/// A declared job sets the reserved [`OWNER_KEY`] itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it sets meta {OWNER_KEY:?}: remove that key, floe uses it to record the job's owner")]
pub struct ReservedMetaKey;

/// The named owner of a set of declared jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner(String);

impl Owner {
    /// Validates an owner name.
    ///
    /// # Errors
    /// If the name is empty, longer than [`MAX_OWNER_BYTES`], or has characters other than letters, digits, `.`, `_` and `-`.
    pub fn new(name: &str) -> Result<Self, InvalidOwner> {
        let valid_length = !name.is_empty() && name.len() <= MAX_OWNER_BYTES;
        let valid_chars = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        if valid_length && valid_chars {
            Ok(Owner(name.to_owned()))
        } else {
            Err(InvalidOwner(name.chars().take(MAX_OWNER_BYTES).collect()))
        }
    }
    /// The owner's name.
    pub fn name(&self) -> &str {
        &self.0
    }
    /// Records this owner in a declared job's metadata.
    ///
    /// # Errors
    /// If the job already sets [`OWNER_KEY`].
    pub fn mark(&self, job: &mut Job) -> Result<(), ReservedMetaKey> {
        if job.meta.contains_key(OWNER_KEY) {
            return Err(ReservedMetaKey);
        }
        job.meta.insert(OWNER_KEY.to_owned(), self.0.clone());
        Ok(())
    }
}

/// A job's owner, from its metadata; `None` if the job was not declared.
pub fn owner_of(meta: &StringMap) -> Option<&str> {
    meta.get(OWNER_KEY).map(String::as_str)
}

/// A job that is registered in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExistingJob {
    /// The job ID.
    pub id: JobId,
    /// The job's modify index.
    pub index: u64,
    /// The job's owner, if it was declared.
    pub owner: Option<String>,
    /// Whether the job is stopped.
    pub stop: bool,
}

/// What to do with an owner's jobs that are no longer declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrunePolicy {
    /// Stop them.
    Prune,
    /// Leave them running.
    Keep,
}

/// A reconciliation step for one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Diff the job and, if it changed, register it with a check-and-set on this index (zero: the job must not exist).
    Submit {
        /// The job.
        id: JobId,
        /// The job's current modify index.
        index: u64,
    },
    /// Leave the job untouched, because it does not belong to this owner or is declared more than once.
    Refuse {
        /// The job.
        id: JobId,
        /// The reason, and how to fix it.
        reason: String,
    },
    /// Stop a job that is no longer declared.
    Prune {
        /// The job.
        id: JobId,
        /// The job's current modify index.
        index: u64,
    },
    /// Leave a job running although it is no longer declared.
    Keep {
        /// The job.
        id: JobId,
    },
}

impl Step {
    /// The ID of the step's job.
    pub fn id(&self) -> &JobId {
        match self {
            Step::Submit { id, .. } | Step::Refuse { id, .. } | Step::Prune { id, .. } | Step::Keep { id } => id,
        }
    }
}

/// Plans the steps that reconcile the cluster with `owner`'s declarations: one per declared job, in order, then one per running job of the
/// owner that is no longer declared. A job that appears twice in `declared` is refused.
pub fn plan_steps(owner: &Owner, declared: &[JobId], existing: &[ExistingJob], prune_policy: PrunePolicy) -> Vec<Step> {
    let mut counts: BTreeMap<&JobId, usize> = BTreeMap::new();
    declared.iter().for_each(|id| *counts.entry(id).or_default() += 1);
    let by_id: BTreeMap<&JobId, &ExistingJob> = existing.iter().map(|job| (&job.id, job)).collect();
    let mut out: Vec<Step> = Vec::new();
    for id in declared {
        out.push(match by_id.get(id) {
            _ if counts.get(id).is_some_and(|n| *n > 1) => {
                Step::Refuse { id: id.clone(), reason: "several files declare it: keep one of them".to_owned() }
            }
            Some(job) => update_step(owner, job),
            None => Step::Submit { id: id.clone(), index: 0 },
        });
    }
    let undeclared = existing.iter().filter(|job| !job.stop && job.owner.as_deref() == Some(owner.name()) && !counts.contains_key(&job.id));
    out.extend(undeclared.map(|job| match prune_policy {
        PrunePolicy::Prune => Step::Prune { id: job.id.clone(), index: job.index },
        PrunePolicy::Keep => Step::Keep { id: job.id.clone() },
    }));
    out
}

fn update_step(owner: &Owner, job: &ExistingJob) -> Step {
    let id = job.id.clone();
    match &job.owner {
        Some(name) if name == owner.name() => Step::Submit { id, index: job.index },
        Some(name) => Step::Refuse { id, reason: format!("it is declared by {name:?}: remove it there first, or use another ID here") },
        None => Step::Refuse {
            id,
            reason: format!(
                "it was not declared but run by hand: stop and purge it (floe job stop -purge), or run it once with meta {OWNER_KEY:?} set to {:?}",
                owner.name()
            ),
        },
    }
}
