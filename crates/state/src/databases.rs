//! Databases with failover or an archive: their rows, their commands, and which volumes are copies of one.

use crate::{State, key_store::KeyStore};
use floe_model::{
    AllocId, Allocation, Job, JobKey, NodeId, TaskGroup, Timestamp,
    host_volume::VolumeClaim,
    ids::alloc_index,
    managed_database::{ArchiveStatus, DatabaseKey, MemberReport, StoreWrite, member_index},
    role::MemberRole,
    volume_operation::{HoldReason, OperationKind, VolumeRef},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The key whose value names the primary.
pub const LEADER_KEY: &str = "service/db/leader";
/// How many replaced generations are remembered. A member with an older one is not emptied unasked.
pub(crate) const MAX_SUPERSEDED: usize = 32;

/// What the servers know of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseRow {
    /// The database.
    pub key: DatabaseKey,
    /// The present generation; `None` until the members that begin it are chosen.
    pub founding: Option<GenerationStart>,
    /// Whether the present generation has had a primary.
    pub has_started: bool,
    /// The member whose data must begin the next generation, because it was restored or an operator has chosen it.
    pub seed: Option<u32>,
    /// The generations whose data has been replaced, and may be deleted.
    pub superseded: BTreeSet<String>,
    /// The members that an operator wants emptied and cloned again.
    pub rebuilds: BTreeSet<u32>,
    /// The last report of each member.
    pub members: BTreeMap<u32, Joined>,
    /// Patroni's sessions and keys.
    pub store: KeyStore,
    /// The state of its archive.
    pub archive: Option<ArchiveStatus>,
    /// The index of the last change.
    pub modify_index: u64,
}

/// The beginning of a generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationStart {
    /// The generation.
    pub generation: String,
    /// The members that may become its first primary, with their nodes.
    pub founders: BTreeMap<u32, NodeId>,
    /// Whether it begins with an empty database.
    pub is_empty: bool,
}

/// A member that has reported its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Its allocation.
    pub alloc: AllocId,
    /// What it has found.
    pub report: MemberReport,
    /// Whether its server has started since, which outdates the report.
    pub has_run: bool,
}

/// See [`crate::Command::Database`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseChange {
    /// Records a member's report.
    Join(AllocId, MemberReport),
    /// A member of this generation changes the sessions or keys. The outcome is [`crate::Outcome::Store`].
    Write(AllocId, String, StoreWrite),
    /// Ends the sessions of a member whose process has ended.
    Leave(AllocId),
    /// Records what the primary of this generation has archived.
    Archived(AllocId, String, ArchiveStatus),
    /// Ends the sessions whose time is over.
    Expire(DatabaseKey),
    /// Begins a generation with these keys, if the row is unchanged since the index.
    Found(DatabaseKey, u64, GenerationStart, BTreeMap<String, String>),
    /// The leader changes a key of this generation.
    Direct(DatabaseKey, String, StoreWrite),
    /// Ends the present generation, if the row is unchanged since the index. The members' reports choose the next.
    Reopen(DatabaseKey, u64),
    /// Ends it in favour of this member's data.
    Seed(DatabaseKey, u32),
    /// Has a member emptied and cloned again.
    Rebuild(DatabaseKey, u32),
    /// Removes a row that nothing uses.
    Remove(DatabaseKey),
    /// Ends the primary's session before its time, if the row is unchanged since the index.
    Depose(DatabaseKey, u64),
}

impl DatabaseChange {
    /// Whether the servers of a cluster below [`floe_model::RECOVERY_SINCE`] would apply it otherwise.
    pub(crate) fn is_of_recovery(&self) -> bool {
        matches!(self, Self::Depose(..)) || matches!(self, Self::Archived(_, _, status) if status.has_findings())
    }
}

impl DatabaseRow {
    /// The name of the present generation.
    pub fn generation(&self) -> Option<&str> {
        self.founding.as_ref().map(|founding| founding.generation.as_str())
    }

    /// The member that Patroni has made the primary.
    pub fn leader(&self) -> Option<u32> {
        member_index(&self.store.get(LEADER_KEY)?.value)
    }

    /// When that member has last renewed its session.
    pub fn leader_renewed(&self) -> Option<Timestamp> {
        self.store.renewed(self.store.get(LEADER_KEY)?.session.as_ref()?)
    }
}

impl State {
    /// The rows of all databases.
    pub fn databases(&self) -> impl Iterator<Item = &Arc<DatabaseRow>> {
        self.databases.values()
    }

    /// A database's row, which exists once a member has reported.
    pub fn database(&self, key: &DatabaseKey) -> Option<&Arc<DatabaseRow>> {
        self.databases.get(key)
    }

    /// The database that the present version of a group declares.
    pub fn declared_database(&self, job: &JobKey, group: &str) -> Option<DatabaseKey> {
        DatabaseKey::of(job.clone(), self.job(job)?.group(group)?)
    }

    /// The database of which `volume` is a copy, with the member's index.
    pub fn database_on(&self, volume: &VolumeRef) -> Option<(DatabaseKey, u32)> {
        self.claims_on(&volume.key()).iter().find_map(|claim| {
            let key = self.declared_database(&claim.job_key(), &claim.task_group)?;
            let is_member = self.member_claims(&key).any(|own| own.id == claim.id);
            is_member.then_some((key, alloc_index(&claim.alloc_name)?))
        })
    }

    /// Whether the volume is that of a database with an archive.
    pub fn has_archive(&self, volume: &VolumeRef) -> bool {
        self.database_on(volume).and_then(|(key, _)| Some(self.job(&key.job)?.group(&key.group)?.has_archive())) == Some(true)
    }

    /// The claims of a database's members.
    pub fn member_claims<'a>(&'a self, key: &'a DatabaseKey) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let count = self.job(&key.job).and_then(|job| job.group(&key.group)).map_or(0, |group| group.count());
        self.claims_of_job(&key.job).filter(move |claim| {
            let is_member = claim.task_group == key.group && alloc_index(&claim.alloc_name).is_some_and(|index| index < count);
            is_member && !claim.released && claim.volume_name == key.volume
        })
    }

    /// The copies of the replicated database that `volume` belongs to; empty if there is none. The first one stands for all in backups and
    /// restores: it is the primary's, or else one on a reachable node.
    pub fn database_copies(&self, volume: &VolumeRef) -> Vec<VolumeRef> {
        if !self.databases.keys().any(|key| key.is_replicated && key.volume == volume.name) && !self.may_be_replicated(volume) {
            return Vec::new();
        }
        let Some((key, _)) = self.database_on(volume).filter(|(key, _)| key.is_replicated) else { return Vec::new() };
        let leader = self.database(&key).and_then(|row| row.leader());
        let mut claims: Vec<_> = self.member_claims(&key).collect();
        claims.sort_by_key(|claim| {
            let (index, node) = (alloc_index(&claim.alloc_name), self.node(&self.claimed_volume(claim).node_id));
            (node.is_none_or(|node| node.status.is_unreachable()), index != leader, index)
        });
        claims.into_iter().map(|claim| self.claimed_volume(claim)).collect()
    }

    /// A database has no row after a recovery from a snapshot.
    fn may_be_replicated(&self, volume: &VolumeRef) -> bool {
        self.volume_claims().any(|claim| claim.volume_name == volume.name && alloc_index(&claim.alloc_name) > Some(0))
    }

    /// Whether another copy of the volume's database stands for it.
    pub fn is_secondary_copy(&self, volume: &VolumeRef) -> bool {
        self.database_copies(volume).first().is_some_and(|first| first.key() != volume.key())
    }

    /// Whether a restore is replacing the data of a member, so that none may run.
    pub fn is_being_restored(&self, key: &DatabaseKey) -> bool {
        let mut holds = self.member_claims(key).filter_map(|claim| self.volume_hold(&self.claimed_volume(claim).key()));
        holds.any(|hold| hold.reason == HoldReason::Operation && hold.operation_kind == OperationKind::Restore)
    }

    /// The allocations of a group that are meant to run.
    pub fn live_members<'a>(&'a self, job: &JobKey, group: &'a str) -> Vec<&'a Allocation> {
        self.allocs_of_job(job).filter(|alloc| alloc.task_group == group && !alloc.is_terminal()).map(|alloc| &**alloc).collect()
    }

    /// An allocation's role. Patroni's key outranks a check result, which is stale while the node's agent is away.
    pub fn role_of(&self, alloc: &Allocation) -> Option<MemberRole> {
        let role = alloc.role()?;
        Some(if (role == MemberRole::Primary && self.is_deposed(alloc)) || self.is_unreachable(&alloc.node_id) {
            MemberRole::Behind
        } else {
            role
        })
    }

    /// Whether another member of the allocation's database has become its primary.
    pub(crate) fn is_deposed(&self, alloc: &Allocation) -> bool {
        alloc.database().and_then(|key| self.database(&key)?.leader()).is_some_and(|leader| Some(leader) != alloc.index())
    }

    /// Whether all other instances that the allocation's group should have are caught up, and stay.
    pub fn are_others_ready(&self, alloc: &Allocation) -> bool {
        let job = alloc.job_key();
        let count = self.job(&job).and_then(|job| job.group(&alloc.task_group)).map_or(0, |group| group.count());
        let is_ready = |other: &&Allocation| {
            other.id != alloc.id
                && other.desired_transition.migrate != Some(true)
                && self.role_of(other).is_some_and(|role| role != MemberRole::Behind)
        };
        self.live_members(&job, &alloc.task_group).into_iter().filter(is_ready).count() + 1 >= count as usize
    }

    /// Whether the group is a replicated database whose present version has been rolled out, and takes writes. The loss of one member's
    /// node must not hold up the deploys of the app that uses it.
    pub fn has_working_majority(&self, job: &Job, group: &TaskGroup) -> bool {
        if !group.is_replicated_database() || !job.stable {
            return false;
        }
        let members = || self.current_allocs(job).filter(|alloc| alloc.task_group == group.name && !alloc.is_terminal());
        let count = |role| members().filter(|member| self.role_of(member) == Some(role)).count();
        count(MemberRole::Primary) == 1 && count(MemberRole::Standby) >= group.count() as usize / 2
    }

    /// Whether a drain or an update may stop an instance with a role now. Patroni's primary hands over first, and then is a standby.
    pub fn may_stop_member(&self, alloc: &Allocation) -> bool {
        let members = self.live_members(&alloc.job_key(), &alloc.task_group);
        let others_have = |role| members.iter().any(|other| other.id != alloc.id && self.role_of(other) == Some(role));
        let is_leader = || alloc.database().and_then(|key| self.database(&key)?.leader()).is_some_and(|own| Some(own) == alloc.index());
        match self.role_of(alloc) {
            None => true,
            Some(MemberRole::Primary) => alloc.database().is_none_or(|key| !key.is_replicated) && self.are_others_ready(alloc),
            // It has just been elected, and its check has not passed yet.
            Some(_) if is_leader() && (others_have(MemberRole::Standby) || others_have(MemberRole::Primary)) => false,
            Some(MemberRole::Standby) => self.are_others_ready(alloc) && others_have(MemberRole::Primary),
            // A lagging standby may be the only one that acknowledges commits, so it goes only if it is known to be of no use.
            Some(_) => {
                let is_useless = alloc.is_unhealthy() || alloc.client_status != floe_model::AllocClientStatus::Running;
                is_useless || others_have(MemberRole::Primary) == others_have(MemberRole::Standby)
            }
        }
    }
}

impl From<DatabaseChange> for crate::Command {
    fn from(change: DatabaseChange) -> Self {
        Self::Database(Box::new(change))
    }
}
