//! The small record that replaces a finished allocation until the servers purge it, so that it is never mistaken for a new one.
//!
//! In the database it is a *stub*: a terminal [`Allocation`] without a job, which older builds read too.

use floe_model::{AllocClientStatus, AllocId, Allocation, TaskState, alloc::AllocUpdate};
use floe_node::task_names;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The `client_description` of a stub whose directory is [`Dir::OverLimit`].
const OVER_LIMIT: &str = "gc_max_allocs";

/// What has become of an archived allocation's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dir {
    Present,
    /// It was never created, or was removed on request or for its space.
    Absent,
    /// It was removed because of `client.gc_max_allocs`.
    OverLimit,
}

/// A finished allocation whose final status is kept only in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Archived {
    pub(crate) alloc_modify_index: u64,
    pub(crate) create_time: i64,
    pub(crate) finish_time: i64,
    /// If it failed, a hash of its group. The runs of a periodic or parameterized job share their groups.
    pub(crate) failed_group: Option<u64>,
    pub(crate) previous: Option<Box<AllocId>>,
    pub(crate) tasks: Box<[Box<str>]>,
    pub(crate) dir: Dir,
}

impl Archived {
    /// Reads a stub. Returns `None` for a whole allocation.
    pub(crate) fn from_stub(stub: &Allocation, has_dir: impl FnOnce() -> bool) -> Option<Self> {
        if stub.job.is_some() || !stub.client_status.is_terminal() {
            return None;
        }
        let mut group = DefaultHasher::new();
        (stub.namespace.as_str(), stub.job_id.as_str(), &stub.task_group).hash(&mut group);
        Some(Archived {
            alloc_modify_index: stub.alloc_modify_index,
            create_time: stub.create_time,
            finish_time: stub.modify_time,
            failed_group: (stub.client_status == AllocClientStatus::Failed).then(|| group.finish()),
            previous: Some(&stub.previous_allocation).filter(|id| !id.is_empty()).map(|id| Box::new(id.clone())),
            tasks: task_names(stub).into_iter().map(Into::into).collect(),
            dir: match has_dir() {
                true => Dir::Present,
                false if is_over_limit(stub) => Dir::OverLimit,
                false => Dir::Absent,
            },
        })
    }

    /// Rebuilds the stub, without the names of its job and group.
    pub(crate) fn to_stub(&self, id: &AllocId) -> Allocation {
        Allocation {
            id: id.clone(),
            client_status: if self.failed_group.is_some() { AllocClientStatus::Failed } else { AllocClientStatus::Complete },
            client_description: if self.dir == Dir::OverLimit { OVER_LIMIT } else { "" }.to_owned(),
            task_states: self.tasks.iter().map(|task| (task.to_string(), TaskState::default())).collect(),
            previous_allocation: self.previous.as_deref().cloned().unwrap_or_default(),
            alloc_modify_index: self.alloc_modify_index,
            create_time: self.create_time,
            modify_time: self.finish_time,
            ..Allocation::default()
        }
    }
}

/// Reduces a finished allocation to a stub. It is `failed` if the servers may retain it as a failure.
pub(crate) fn stub(alloc: &Allocation, status: Option<&AllocUpdate>) -> Allocation {
    let mut ended = alloc.clone();
    if let Some(status) = status {
        ended.client_status = status.client_status;
        ended.client_description.clone_from(&status.client_description);
        ended.task_states.clone_from(&status.task_states);
        ended.deployment_status.clone_from(&status.deployment_status);
    }
    let has_failed = alloc.ended_in_failure() || alloc.is_unhealthy() || ended.ended_in_failure();
    Allocation {
        id: alloc.id.clone(),
        namespace: alloc.namespace.clone(),
        job_id: alloc.submitted_job_id(),
        task_group: alloc.task_group.clone(),
        client_status: if has_failed { AllocClientStatus::Failed } else { AllocClientStatus::Complete },
        task_states: task_names(alloc).into_iter().map(|task| (task, TaskState::default())).collect(),
        previous_allocation: alloc.previous_allocation.clone(),
        alloc_modify_index: alloc.alloc_modify_index,
        create_time: alloc.create_time,
        modify_time: ended.task_states.values().map(|task| task.finished_at.0).fold(alloc.create_time, i64::max),
        ..Allocation::default()
    }
}

/// Whether this is the stub of an allocation whose directory was removed because of `client.gc_max_allocs`.
pub(crate) fn is_over_limit(alloc: &Allocation) -> bool {
    alloc.job.is_none() && alloc.client_description == OVER_LIMIT
}
