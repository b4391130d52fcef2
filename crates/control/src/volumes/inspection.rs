//! Decides how a live backup saves a database that the node finds in its volume: by a preset's dump, or else with its tasks stopped.

use super::presets;
use floe_model::{
    AllocClientStatus, AllocId, Allocation, DATA_SAFETY_SINCE,
    alloc::TaskPhase,
    app::mount_targets,
    backup_policy::{BackupPolicy, Consistency, Database, INSPECTION_ATTRIBUTE},
    data_directory::entry_for,
    data_volume::DataVolume,
    disconnect::group_of,
    scratch::check_task,
    single_writer::image_preset,
    volume_operation::{DataOperation, OperationKind, OperationPhase, VolumeKind},
};
use floe_state::State;

/// What a live backup of files may do about a database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inspection {
    /// Whether the node searches the volume first.
    pub is_due: bool,
    /// The dumps that could take the place of the files.
    pub dumps: Vec<PossibleDump>,
    /// Whether another volume of the set is saved with its tasks stopped. This one must match it, as a database's log on a second volume does.
    pub set_stops: bool,
    /// Whether a stop would reach another namespace's tasks, which only an operator may ask for.
    pub is_shared: bool,
    /// A batch job or migration that a stop would interrupt.
    pub batch: Option<String>,
}

/// A preset that a running task may be able to run.
#[derive(Clone, Debug, PartialEq)]
pub struct PossibleDump {
    /// The preset.
    pub preset: Database,
    /// The operation's policy, with that preset, its task and its volume.
    pub policy: BackupPolicy,
    /// The task's allocation.
    pub alloc: AllocId,
    /// The command that succeeds if the task has the tools and the login.
    pub probe: Vec<String>,
}

/// Whether the operation copies files that tasks may be writing.
pub(super) fn is_live_copy(operation: &DataOperation) -> bool {
    operation.kind == OperationKind::Backup && operation.consistency == Consistency::Live && operation.dump.is_empty()
}

/// Whether it is a live copy whose node searches the volume before and after it.
pub fn is_inspected(state: &State, operation: &DataOperation) -> bool {
    is_live_copy(operation)
        && state.cluster_version() >= DATA_SAFETY_SINCE
        && state.node(&operation.volume.node_id).is_some_and(|node| node.attributes.contains_key(INSPECTION_ATTRIBUTE))
}

impl Inspection {
    pub(super) fn of(state: &State, operation: &DataOperation) -> Self {
        if operation.kind != OperationKind::Backup {
            return Self::default();
        }
        let volume = &operation.volume;
        let is_due = is_inspected(state, operation);
        let is_inspecting = is_due && operation.phase == OperationPhase::Verify;
        let is_shared = || state.known_volume(&volume.key()).is_some_and(|known| known.is_shared_beyond(&volume.namespace));
        Self {
            is_due,
            dumps: if is_inspecting { possible_dumps(state, operation) } else { Vec::new() },
            set_stops: state.rest_of_set(operation).any(|other| other.stops_for_database),
            is_shared: is_inspecting && volume.kind == VolumeKind::Static && is_shared(),
            batch: (operation.phase == OperationPhase::Stop).then(|| interrupted_batch(state, operation)).flatten(),
        }
    }
}

/// A stop runs a batch job again from its start. Only a user who has asked for `"stop"` has accepted that.
fn interrupted_batch(state: &State, operation: &DataOperation) -> Option<String> {
    if !operation.stops_for_database {
        return None;
    }
    let key = operation.volume.key();
    let is_batch =
        |alloc: &Allocation| alloc.job.as_ref().is_some_and(|job| job.job_type.is_batch() && job.namespace == operation.volume.namespace);
    // A run that waits for the database's single writer has nothing to repeat, and would never end.
    let batch = state
        .running_users(&key)
        .find(|alloc| is_batch(alloc) && alloc.client_status == AllocClientStatus::Running)
        .map(|alloc| alloc.name.clone());
    batch.or_else(|| crate::apps::migrations::is_migrating(state, &operation.volume).then(|| "a migration".to_owned()))
}

/// A dump needs a job that can load it again. A server's load relies on the official image's first start, so only such an image gets one.
fn possible_dumps(state: &State, operation: &DataOperation) -> Vec<PossibleDump> {
    // A release has planned to restore files, and a restore loads one dump of a set.
    let is_planned = state
        .releases()
        .flat_map(|release| &release.steps)
        .any(|step| step.operation_id == operation.id || operation.set.as_ref().is_some_and(|set| set.id == step.operation_id));
    let has_other = state.rest_of_set(operation).any(|other| !other.dump.is_empty() || other.stops_for_database);
    let policy = operation.policy.as_ref().filter(|policy| !policy.has_commands() && !policy.uses_scratch());
    let Some(policy) = policy.filter(|_| !is_planned && !has_other) else { return Vec::new() };
    let key = operation.volume.key();
    let is_own = |alloc: &Allocation| {
        (&alloc.namespace, &alloc.job_id, &alloc.task_group) == (&operation.volume.namespace, &operation.job_id, &operation.task_group)
            && alloc.node_id == operation.volume.node_id
            && !alloc.is_server_terminal()
            && alloc.job.as_ref().is_some_and(|job| !job.job_type.is_batch())
    };
    state.running_users(&key).filter(|alloc| is_own(alloc)).find_map(|alloc| dumps_in(alloc, operation, policy)).unwrap_or_default()
}

fn dumps_in(alloc: &Allocation, operation: &DataOperation, policy: &BackupPolicy) -> Option<Vec<PossibleDump>> {
    let group = group_of(alloc)?;
    // Mounts are looked up by the names that the first instance has.
    let mut volumes = DataVolume::with_csi(group, "").into_iter().zip(DataVolume::with_csi(group, &alloc.name));
    let (data, _) = volumes.find(|(_, own)| operation.volume.is_named_by(own))?;
    let users = group.tasks.iter().filter(|task| task.hook().is_none() && !mount_targets(group, task, &data).is_empty());
    let [task] = users.collect::<Vec<_>>()[..] else { return None };
    let has_all = matches!(&mount_targets(group, task, &data)[..], [target] if !target.is_part && !target.has_files);
    let is_running = alloc.task_states.get(&task.name).is_some_and(|own| own.state == TaskPhase::Running);
    let describe = |preset| {
        let (task, dump_volume) = (task.name.clone(), entry_for(group, &data));
        let policy = BackupPolicy { database: Some(preset), task, dump_volume, ..policy.clone() };
        Some(PossibleDump { preset, probe: presets::probe(&policy, group)?, policy, alloc: alloc.id.clone() })
    };
    (has_all && is_running && check_task(task).is_ok())
        .then(|| image_preset(task).into_iter().chain([Database::Sqlite]).filter_map(describe).collect())
}
