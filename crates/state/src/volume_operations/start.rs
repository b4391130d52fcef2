//! Decides whether an operation may start.

use super::{DataRefusal, MAX_HOLDS, MAX_RUNNING_OPERATIONS};
use crate::versions;
use crate::{State, known_volumes::KnownVolume};
use floe_model::{
    Timestamp,
    backup_policy::{Consistency, DATABASES_ATTRIBUTE},
    ids::short,
    validate::MAX_NAME_BYTES,
    volume_operation::{DataOperation, HoldReason, OperationKind, VolumeKind, VolumeRef},
};

fn require(condition: bool, message: impl FnOnce() -> String) -> Result<(), DataRefusal> {
    if condition { Ok(()) } else { Err(DataRefusal::Invalid(message())) }
}

impl State {
    /// Checks an operation against the rules of [`super::DataChange::Start`].
    pub(crate) fn check_start(&self, operation: &DataOperation, is_privileged: bool) -> Result<(), DataRefusal> {
        let (volume, kind) = (&operation.volume, operation.kind);
        if self.namespace(&volume.namespace).is_none() {
            return Err(DataRefusal::NotFound(format!("namespace {:?}", volume.namespace)));
        }
        check_form(operation)?;
        self.check_database_steps(operation)?;
        operation.volumes().try_for_each(|volume| self.check_idle(volume))?;
        require(self.running_data_operations().count() < MAX_RUNNING_OPERATIONS, || {
            format!("{MAX_RUNNING_OPERATIONS} volume operations are running already: wait for some to end")
        })?;
        require(kind == OperationKind::Backup || self.volume_holds.len() < MAX_HOLDS, || {
            format!("{MAX_HOLDS} volumes are held already: delete the stale copies of moved volumes")
        })?;
        if kind != OperationKind::Drill {
            self.check_schedule(volume, operation.scheduled_for)?;
        }
        self.check_restartable(operation)?;
        if kind == OperationKind::Backup || operation.takes_over || operation.is_in_place() {
            match self.known_volume(&volume.key()) {
                Some(known) => check_source(operation, &known, is_privileged)?,
                None if kind == OperationKind::Restore => {
                    let moved = self.volume_hold(&volume.key()).filter(|hold| hold.reason == HoldReason::Moved);
                    moved.map_or(Ok(()), |hold| Err(DataRefusal::Invalid(hold.to_string())))?;
                }
                None => return Err(DataRefusal::NotFound(volume.to_string())),
            }
        }
        operation.target.as_ref().map_or(Ok(()), |target| self.check_target(operation, target, is_privileged))
    }

    /// Checks a set against the rules of [`super::DataChange::StartSet`]. Only the first backup has to be due.
    pub(crate) fn check_start_of_set(&self, operations: &[DataOperation], is_privileged: bool) -> Result<(), DataRefusal> {
        let is_all = |kind| !operations.is_empty() && operations.iter().all(|operation| operation.kind == kind);
        require(is_all(OperationKind::Backup) || is_all(OperationKind::Restore) || is_all(OperationKind::Drill), || {
            "a set consists of backups, or of restores".to_owned()
        })?;
        require(self.running_data_operations().count() + operations.len() <= MAX_RUNNING_OPERATIONS, || {
            format!("more than {MAX_RUNNING_OPERATIONS} volume operations would be running: wait for some to end")
        })?;
        for (position, operation) in operations.iter().enumerate() {
            for volume in operation.volumes() {
                let is_repeated = operations.iter().take(position).any(|earlier| earlier.involves(&volume.key()));
                require(!is_repeated, || format!("{volume} would be part of the {} twice: name fewer volumes", operation.kind))?;
            }
            let scheduled_for = if position == 0 { operation.scheduled_for } else { Timestamp::NEVER };
            self.check_start(&DataOperation { scheduled_for, ..operation.clone() }, is_privileged)?;
        }
        Ok(())
    }

    /// Refuses a second drill of a volume, and a node that does not know dumps.
    fn check_database_steps(&self, operation: &DataOperation) -> Result<(), DataRefusal> {
        let volume = operation.target.as_ref().unwrap_or(&operation.volume);
        let is_drill = |other: &DataOperation| other.kind == OperationKind::Drill && other.volume.key() == volume.key();
        if let Some(other) = self.running_data_operations().find(|other| is_drill(operation) && is_drill(other)) {
            return Err(DataRefusal::Busy { volume: volume.to_string(), operation: format!("drill {}", short(&other.id)) });
        }
        require((operation.dump.is_empty() && operation.scratch.is_none()) || self.knows_dumps(volume), || {
            format!("node {} runs a version of floe without dumps and drills: upgrade it", volume.node_name)
        })
    }

    /// Whether the cluster and the volume's node have the features of [`DATABASES_SINCE`].
    pub fn knows_dumps(&self, volume: &VolumeRef) -> bool {
        self.cluster_version() >= versions::DATABASES_SINCE
            && self.node(&volume.node_id).is_some_and(|node| node.attributes.contains_key(DATABASES_ATTRIBUTE))
    }

    /// Refuses a volume that has a running operation.
    pub(crate) fn check_idle(&self, volume: &VolumeRef) -> Result<(), DataRefusal> {
        let Some(other) = self.operation_on(&volume.key()) else { return Ok(()) };
        Err(DataRefusal::Busy { volume: volume.to_string(), operation: format!("{} {}", other.kind, short(&other.id)) })
    }

    /// Refuses a backup that would stop allocations on a node where their replacements cannot be placed.
    pub(crate) fn check_restartable(&self, operation: &DataOperation) -> Result<(), DataRefusal> {
        let volume = &operation.volume;
        let is_closed = self.node(&volume.node_id).is_some_and(|node| !node.status.is_unreachable() && !node.is_open());
        let stops = operation.kind == OperationKind::Backup && operation.consistency == Consistency::Stop;
        require(!(stops && is_closed && self.running_users(&volume.key()).any(|user| !user.is_terminal() && !self.can_pause(user))), || {
            format!(
                "the tasks of {volume} could not start again after the backup, because the node takes no new allocations: make it eligible, \
                 or use another consistency"
            )
        })
    }

    /// Refuses a scheduled time that a backup was already started for, unless that backup failed.
    pub(crate) fn check_schedule(&self, volume: &VolumeRef, scheduled_for: Timestamp) -> Result<(), DataRefusal> {
        let Some(status) = self.volume_status(&volume.key()).filter(|_| !scheduled_for.is_never()) else { return Ok(()) };
        if scheduled_for > status.last_scheduled || (scheduled_for == status.last_scheduled && status.failures > 0) {
            return Ok(());
        }
        Err(DataRefusal::Stale(format!("the scheduled backup of {volume} was already started")))
    }

    fn check_target(&self, operation: &DataOperation, target: &VolumeRef, is_privileged: bool) -> Result<(), DataRefusal> {
        let node = self.node(&target.node_id).ok_or_else(|| DataRefusal::NotFound(format!("the node of {target}")))?;
        let exists = match target.kind {
            VolumeKind::Static => node.host_volumes.get(&target.name).is_some_and(|offered| offered.id.is_empty()),
            VolumeKind::Dynamic => operation.creates_target || self.host_volume(&target.id).is_some_and(|row| row.node_id == node.id),
            VolumeKind::Named => true,
            VolumeKind::Csi => self.known_volume(&target.key()).is_some(),
        };
        if !exists {
            return Err(DataRefusal::NotFound(target.to_string()));
        }
        require(
            target.is_named() || target.is_csi() || node.host_volumes.get(&target.name).is_none_or(|offered| !offered.read_only),
            || format!("{target} is read-only: make it writable in the node's configuration"),
        )?;
        let Some(known) = self.known_volume(&target.key()).filter(|_| !operation.is_in_place()) else { return Ok(()) };
        if known.is_shared_beyond(&target.namespace) && !(is_privileged && known.volume.kind == VolumeKind::Static) {
            return Err(DataRefusal::Forbidden(format!("{target} belongs to another namespace: choose another name or node")));
        }
        require(is_same_volume(&known.volume, target), || format!("{target} exists already: choose another name or node"))?;
        match (&known.hold, known.users.iter().find(|user| !self.is_surplus(user))) {
            (Some(hold), _) if hold.reason == HoldReason::Moved => Err(DataRefusal::Invalid(hold.to_string())),
            (None, Some(user)) => {
                Err(DataRefusal::Invalid(format!("{target} is used by {}: choose another name or node", user.alloc_name)))
            }
            _ => Ok(()),
        }
    }
}

fn is_same_volume(known: &VolumeRef, given: &VolumeRef) -> bool {
    (known.kind, &known.id) == (given.kind, &given.id)
}

/// The checks that need no state.
fn check_form(operation: &DataOperation) -> Result<(), DataRefusal> {
    let (volume, kind) = (&operation.volume, operation.kind);
    for VolumeRef { name, .. } in operation.volumes() {
        require(!name.is_empty() && name.len() <= MAX_NAME_BYTES && !name.chars().any(char::is_control), || {
            format!("a volume's name must have 1 to {MAX_NAME_BYTES} bytes, without control characters")
        })?;
    }
    require(!operation.volumes().any(|volume| volume.is_named() && volume.name.contains("${")), || {
        format!("{volume} has a runtime variable in its name: give it a fixed name in the job")
    })?;
    require(operation.target.is_none() == matches!(kind, OperationKind::Backup | OperationKind::Drill), || {
        "only a restore or move has a target, and needs one".to_owned()
    })?;
    let Some(target) = &operation.target else { return Ok(()) };
    require(target.namespace == volume.namespace, || format!("a {kind} cannot change a volume's namespace"))?;
    require(!target.is_csi() || (kind == OperationKind::Restore && operation.is_in_place()), || {
        format!("{target} follows its job to any node, and is only restored in place")
    })?;
    require(kind != OperationKind::Move || !operation.is_in_place(), || format!("{volume} is on that node already"))?;
    require(!operation.takes_over || (target.name == volume.name && target.is_named() == volume.is_named()), || {
        format!("{target} cannot replace {volume}: jobs find a volume by its name")
    })
}

/// Checks the volume that the operation reads, overwrites or retires.
fn check_source(operation: &DataOperation, known: &KnownVolume, is_privileged: bool) -> Result<(), DataRefusal> {
    let (volume, kind) = (&operation.volume, operation.kind);
    let is_static = known.volume.kind == VolumeKind::Static;
    let is_owner = known.owners.contains(&volume.namespace);
    if !is_static && !is_owner {
        return Err(DataRefusal::NotFound(volume.to_string()));
    }
    // A namespace that writes a volume can read all of it anyway, but must not stop the other users.
    let only_reads = kind == OperationKind::Backup && operation.consistency != Consistency::Stop;
    if is_static && !is_privileged && (!is_owner || (!only_reads && known.is_shared_beyond(&volume.namespace))) {
        let reason = if is_owner { "is also used by another namespace" } else { "is not written by a job of this namespace" };
        return Err(DataRefusal::Forbidden(format!("{volume} {reason}, so this {kind} needs a management token")));
    }
    require(is_same_volume(&known.volume, volume), || format!("{volume} has been replaced by another volume of that name"))?;
    match &known.hold {
        Some(hold) if kind != OperationKind::Restore || hold.reason == HoldReason::Moved => Err(DataRefusal::Invalid(hold.to_string())),
        _ => Ok(()),
    }
}
