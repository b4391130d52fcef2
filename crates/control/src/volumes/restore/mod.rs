//! Plans restores: which backup is read, where it is written, and what that may overwrite. The caller checks permissions, and asks the
//! nodes whether volumes are empty.

mod choose;
mod load;
pub mod source;
mod target;
mod warnings;

pub use choose::{choose_backup, choose_parts, origin, unnamed_parts};
pub use load::loader;
pub use warnings::{partial_warning, unfenced, warnings};

use super::{
    facts::{Presence, presence, worked_on},
    select::{self, PlanError, Selector, is_in_use, job_of},
};
use crate::apps::migrations;
use floe_model::{
    Allocation, Namespace,
    backup_policy::Consistency,
    role::MemberRole,
    volume_backup::SavedVolume,
    volume_operation::{DataOperation, OperationKind, ReplacedData, VolumeRef},
};
use floe_state::State;

/// What a user asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Restores a backup of each of these volumes.
    Restore(Vec<Wish>),
    /// Brings back what the volume's last restore has replaced.
    Undo(Selector),
}

/// The restore of one volume. An empty field leaves the choice to the planner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wish {
    /// The volume whose backup is restored. It need not exist.
    pub volume: Selector,
    /// A snapshot's ID, or a prefix of it.
    pub snapshot_id: String,
    /// Whether the existing volume may be replaced: its content, or on another node its place.
    pub in_place: bool,
    /// The target's name.
    pub target_name: String,
    /// The target's node.
    pub target_node: String,
    /// Whether the rest of the backup's set is left out.
    pub only: bool,
}

/// One volume of a restore, and its backup.
pub type Part = (Wish, SavedVolume);

/// The plan for one [`Part`].
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    /// The operation, without the scratch task of a [`loader`].
    pub operation: DataOperation,
    /// Where it writes.
    pub target: VolumeRef,
    /// The volume that the backup belongs to, if that still exists.
    pub current: Option<VolumeRef>,
}

/// Plans the restore of one backup into `namespace`.
///
/// # Errors
/// If the target is ambiguous, missing or another namespace's.
pub fn plan(state: &State, namespace: &Namespace, (request, backup): &Part) -> Result<Planned, PlanError> {
    let (operation, target) = target::plan(state, namespace, request, backup)?;
    let current = target::current_volume(state, request, &origin(backup))?.map(|known| known.volume);
    check_members(state, &operation)?;
    let operation = DataOperation {
        replaced: replaced_by(state, &operation),
        bytes: backup.labels.bytes,
        migrations: migrations_of(namespace, backup),
        ..operation
    };
    Ok(Planned { operation, target, current })
}

/// The restore of one member replaces the whole database. A user who means to repair that member would lose all later commits.
fn check_members(state: &State, operation: &DataOperation) -> Result<(), PlanError> {
    let Some((key, index)) = state.database_on(&operation.volume).filter(|_| operation.stops_users()) else { return Ok(()) };
    match state.database(&key).and_then(|row| row.leader()) {
        Some(leader) if leader != index => Err(PlanError::Invalid(format!(
            "{} is a standby's copy of a database that runs. To go back to the backup on all members, name no node. To copy the primary \
             again, run floe failover rebuild, or floe node replace for a dead node",
            operation.volume
        ))),
        _ => Ok(()),
    }
}

/// The volume that a backup belongs to, if that still exists.
///
/// # Errors
/// If that cannot be told.
pub fn current(state: &State, backup: &SavedVolume) -> Result<Option<VolumeRef>, PlanError> {
    Ok(target::current_volume(state, &Wish::default(), &origin(backup))?.map(|known| known.volume))
}

impl Planned {
    /// Refuses to recover a lost node's volume onto another instance's copy, which has the same name and other data.
    ///
    /// # Errors
    /// If the plan would do that, and the request does not name its target.
    pub fn check_recovery(&self, state: &State, request: &Wish) -> Result<(), PlanError> {
        let target = &self.target;
        let is_lost = |volume: &&VolumeRef| volume.namespace == target.namespace && presence(state, &volume.node_id) != Presence::Ready;
        match self.current.as_ref().filter(is_lost) {
            Some(lost) if lost.node_name != target.node_name && request.target_name.is_empty() && is_in_use(state, target) => {
                Err(PlanError::Invalid(format!(
                    "{target} is in use by another allocation, so it cannot replace {lost}: choose another node, or name it with -to to \
                     overwrite its data"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// The migrations that a backup has, if it says so. Those of another namespace have other digests.
fn migrations_of(namespace: &Namespace, SavedVolume { labels, .. }: &SavedVolume) -> Option<Vec<String>> {
    (!labels.release.is_empty() && *namespace == *labels.namespace).then(|| labels.migrations.clone())
}

/// What the node is to keep.
fn replaced_by(state: &State, restore: &DataOperation) -> Option<ReplacedData> {
    (restore.is_in_place() && !restore.volume.is_csi() && state.knows_dumps(&restore.volume)).then(|| {
        let mut replaced = ReplacedData::default();
        replaced.migrations = migrations::of_backup(state, &restore.volume);
        replaced
    })
}

/// One operation for each volume of the last restore of the selected one.
///
/// # Errors
/// If no restore has kept its earlier data.
pub fn undo(state: &State, namespace: &Namespace, selector: &Selector) -> Result<Vec<DataOperation>, PlanError> {
    let named = select::volume(state, namespace, selector, false)?;
    // The restored member may have become a standby since, and the primary may still have what an earlier restore has replaced.
    let copies = state.database_copies(&named.volume);
    let of_members = copies.iter().filter_map(|copy| state.volume_status(&copy.key())?.replaced.as_ref());
    let last = of_members.chain(named.status.as_ref().and_then(|status| status.replaced.as_ref())).max_by_key(|replaced| replaced.time);
    let last = last.ok_or_else(|| PlanError::Invalid(format!("no restore has kept the earlier data of {}", named.volume)))?;
    let mut operations = Vec::new();
    for status in state.volume_statuses().filter(|status| status.volume.namespace == *namespace) {
        let Some(replaced) = status.replaced.as_ref().filter(|own| own.time == last.time) else { continue };
        check_caught_up(state, &status.volume)?;
        let operation = DataOperation {
            kind: OperationKind::Restore,
            volume: status.volume.clone(),
            target: Some(status.volume.clone()),
            job_id: job_of(&named),
            undoes: replaced.operation_id.clone(),
            migrations: Some(replaced.migrations.clone()),
            ..DataOperation::default()
        };
        operations.push(DataOperation { replaced: replaced_by(state, &operation), ..operation });
    }
    Ok(operations)
}

/// An undo keeps only the copy of the member that was restored, and the other members delete theirs. If that member has missed commits
/// since, as during a reboot, no second undo could bring those back.
fn check_caught_up(state: &State, volume: &VolumeRef) -> Result<(), PlanError> {
    let Some((key, index)) = state.database_on(volume) else { return Ok(()) };
    let has_other_primary = state.database(&key).and_then(|row| row.leader()).is_some_and(|leader| leader != index);
    let is_standby = |member: &&Allocation| member.index() == Some(index) && state.role_of(member) == Some(MemberRole::Standby);
    if has_other_primary && !state.live_members(&key.job, &key.group).iter().any(is_standby) {
        return Err(PlanError::Invalid(format!(
            "the member on node {} has the earlier data, but is behind the primary, so the latest commits would be lost for good; wait \
             until floe failover status shows it as a standby",
            volume.node_name
        )));
    }
    Ok(())
}

/// Checks that the `named` parts may be restored without the rest of their sets, of which `target` has data.
///
/// # Errors
/// If the volumes of the set must match.
pub fn check_partial_set(state: &State, named: &[Part], unnamed: &[Part], target: &VolumeRef) -> Result<(), PlanError> {
    // A backup does not record its commands.
    let has_commands = state.known_volume(&target.key()).is_some_and(|known| {
        known.policy.is_some_and(|block| block.policy.has_commands())
            || known.status.is_some_and(|status| status.last_backup.as_ref().is_some_and(|last| last.has_commands))
    });
    if !has_commands && unnamed.iter().all(|(_, backup)| backup.labels.consistency == Consistency::Live.as_str()) {
        return Ok(());
    }
    let [named, unnamed] = [named, unnamed].map(|parts| parts.iter().map(|(_, b)| b.labels.name.as_str()).collect::<Vec<_>>().join(" "));
    Err(PlanError::Invalid(format!(
        "nothing was restored: the backup's set would also overwrite {target}. With the same options, run `floe volume restore {named} \
         {unnamed}` for the whole set, or `floe volume restore -only {named}` if the volumes need not match"
    )))
}

/// Whether the volume is the copy of an instance that a lower count has removed, which a restore would take over.
fn is_abandoned(state: &State, operation: &DataOperation) -> bool {
    operation.takes_over && state.known_volume(&worked_on(operation).key()).is_some_and(|known| !known.users.is_empty())
}

/// Whether the request allows the operation to overwrite data in its target.
pub fn may_overwrite(state: &State, request: &Wish, operation: &DataOperation) -> bool {
    request.in_place && (operation.is_in_place() || (is_abandoned(state, operation) && !request.target_name.is_empty()))
}

/// The refusal of a target that has data which the operation may not overwrite.
pub fn occupied(state: &State, operation: &DataOperation) -> PlanError {
    let (source, target) = (&operation.volume, worked_on(operation));
    let data = state.data_id(&target.key());
    // The machine has rejoined under a new ID, with its disk.
    if operation.takes_over && source.node_name == target.node_name && data.is_some() && data == state.data_id(&source.key()) {
        let old = &source.node_id;
        return PlanError::Invalid(format!("{target} is not empty, and still has its data: to use that, run `floe node revoke {old}`"));
    }
    let advice = if is_abandoned(state, operation) {
        "save the files that a lower count has left there, and name it with -to"
    } else if operation.takes_over {
        "empty it"
    } else {
        "restore in place to replace its content"
    };
    PlanError::Invalid(format!("{target} is in use or not empty: {advice}, or choose another name or node"))
}
