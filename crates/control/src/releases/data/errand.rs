//! The work of data steps that needs a node: creating a volume, and deleting one, also as an undo. Each errand is safe to repeat.

use super::{abandon, data_command, run, set};
use crate::{
    releases::change,
    volumes::{
        facts::{Presence, presence},
        select::is_incomplete,
    },
};
use floe_model::{
    HostVolume, Nanos, Timestamp, VolumeId,
    data_step::{DataAction, DataStatus, DataStep},
    host_volume::{AccessMode, Capability, VolumeOperation},
    release::Release,
    stage::written_volumes,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_state::{
    Command, State,
    host_volumes::HostVolumeChange,
    releases::{ReleaseChange, ReleaseStep},
    volume_operations::DataChange,
};

/// How long a deletion waits for a backup, or for a task to end.
const BUSY_TIMEOUT: Nanos = Nanos::from_mins(10);

/// What the leader does next for a step.
#[derive(Clone, Debug, PartialEq)]
pub enum Errand {
    /// Nothing, for now.
    Wait,
    /// Proposes this change.
    Propose(ReleaseChange),
    /// Has a node create this volume.
    Create(Box<HostVolume>),
    /// Has a node remove a dynamic volume; or with `true`, drops the record of one whose node will not return.
    Remove(VolumeId, bool),
    /// Has a node delete a named volume, or empty a static one.
    Erase(VolumeRef),
}

/// The position of a release's next step that is an errand.
pub fn due(release: &Release) -> Option<usize> {
    let is_errand = |step: &DataStep| {
        release.is_running() && step.status == DataStatus::Running && matches!(step.action, DataAction::Create | DataAction::Delete)
    };
    release.steps.iter().position(|step| step.status == DataStatus::Undoing || is_errand(step))
}

/// Decides the errand of the step at `position`.
pub fn next(state: &State, release: &Release, position: usize, now: Timestamp) -> Errand {
    let Some(step) = release.steps.get(position) else { return Errand::Wait };
    if release.modify_index < state.restored().index {
        return if release.is_running() {
            Errand::Wait
        } else {
            Errand::Propose(change(release, abandon(state, release, "a snapshot from before its undo was restored")))
        };
    }
    if step.action == DataAction::Create && step.status == DataStatus::Running {
        return Errand::Create(Box::new(empty_volume(state, &step.volume)));
    }
    let end = |result| Errand::Propose(finish(state, release, position, result));
    let volume = &step.volume;
    let busy = state.operation_on(&volume.key()).map(|operation| format!("a {} uses it", operation.kind));
    if let Some(reason) = busy.or_else(|| state.running_users(&volume.key()).next().map(|user| format!("{} uses it", user.name))) {
        return if now.since(step.modify_time) < BUSY_TIMEOUT { Errand::Wait } else { end(Err(reason)) };
    }
    if step.action == DataAction::Fill && !has_written(state, step) {
        return Errand::Propose(change(release, vec![set(position, step.with_status(DataStatus::Undone, &step.description))]));
    }
    let claims: Vec<_> =
        state.volume_claims().filter(|claim| !claim.released && state.claimed_volume(claim).key() == volume.key()).collect();
    let mut users = claims.iter().filter_map(|claim| state.job(&claim.job_key())).filter(|job| !job.stop);
    if let Some(job) = users.find(|job| written_volumes([&***job]).iter().any(|data| volume.is_named_by(data))) {
        return end(Err(format!("job {:?} uses it", job.id)));
    }
    if !claims.is_empty() {
        let release_claim = |id: String| run(position, Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id })));
        return Errand::Propose(change(release, claims.iter().map(|claim| release_claim(claim.id.clone())).collect()));
    }
    // A revoked node does not return.
    let is_lost = state.is_agent_revoked(volume.node_id.as_str());
    match (dynamic_id(state, volume), presence(state, &volume.node_id)) {
        (None, _) if volume.kind == VolumeKind::Dynamic => end(Ok(())),
        (Some(id), Presence::Ready) => Errand::Remove(id, false),
        (Some(id), _) if is_lost => Errand::Remove(id, true),
        (None, Presence::Ready) => Errand::Erase(volume.clone()),
        (None, _) if is_lost => end(Ok(())),
        (_, _) => end(Err(format!(
            "only node {} can delete the data: wait for it, or if it is gone for good, run floe node revoke {}",
            volume.node_name, volume.node_id
        ))),
    }
}

/// Whether a `fill` has left something. A restore that fails cleans up after itself, if its node lets it.
fn has_written(state: &State, step: &DataStep) -> bool {
    let operation = state.data_operation(&step.operation_id);
    !step.snapshot_id.is_empty()
        || is_incomplete(state, &step.volume)
        || operation.is_some_and(|op| op.is_committed || (op.creates_target && dynamic_id(state, &step.volume).is_some()))
}

fn dynamic_id(state: &State, volume: &VolumeRef) -> Option<VolumeId> {
    let mut rows = state.host_volumes().filter(|_| volume.kind == VolumeKind::Dynamic);
    rows.find(|row| (&row.node_id, &row.namespace, &row.name) == (&volume.node_id, &volume.namespace, &volume.name))
        .map(|row| row.id.clone())
}

/// A directory that any task can write. It has the ID that an earlier attempt gave it.
pub(super) fn empty_volume(state: &State, volume: &VolumeRef) -> HostVolume {
    let mut spec = HostVolume {
        id: dynamic_id(state, volume).unwrap_or_default(),
        namespace: volume.namespace.clone(),
        name: volume.name.clone(),
        node_id: volume.node_id.clone(),
        capabilities: [AccessMode::Writer, AccessMode::MultiWriter]
            .map(|access_mode| Capability { access_mode, ..Capability::default() })
            .into(),
        parameters: [("mode".to_owned(), "0777".to_owned())].into(),
        ..HostVolume::default()
    };
    spec.canonicalize(VolumeOperation::Create);
    spec
}

/// Whether `now` is a later state of the release `before`, in which the step at `position` still has the same errand.
pub fn is_same_step(before: &Release, now: &Release, position: usize) -> bool {
    before.create_index == now.create_index
        && before.is_running() == now.is_running()
        && before.steps.get(position) == now.steps.get(position)
}

/// Records the result of the errand of the step at `position`.
pub fn finish(state: &State, release: &Release, position: usize, result: Result<(), String>) -> ReleaseChange {
    let Some(step) = release.steps.get(position) else { return change(release, Vec::new()) };
    let is_undo = step.status == DataStatus::Undoing;
    let mut steps: Vec<ReleaseStep> = Vec::new();
    match result {
        Err(reason) if is_undo => {
            steps.push(set(position, step.with_status(DataStatus::Failed, format!("the undo has left the volume, because {reason}"))))
        }
        Err(reason) => steps.push(set(position, step.with_status(DataStatus::Failed, reason))),
        Ok(()) => {
            steps.push(set(position, step.with_status(if is_undo { DataStatus::Undone } else { DataStatus::Complete }, &step.description)));
            let has_records = step.action != DataAction::Create && state.known_volume(&step.volume.key()).is_some();
            steps.extend(has_records.then(|| run(position, data_command(DataChange::Deleted(step.volume.clone())))));
        }
    }
    change(release, steps)
}
