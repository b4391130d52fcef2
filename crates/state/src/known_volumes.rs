//! The node-local volumes that the cluster knows, their users and backup policies, and which namespace may operate on them.
//!
//! CSI volumes join them from `csi_data`. Static volumes come from nodes, dynamic ones from their table, and named ones from claims and allocations. A static volume has no
//! namespace of its own: it belongs to the namespaces whose jobs claim or write it, or else to those that did last.
//!
//! Apply calls these functions, so changing their results requires a new cluster version.

use crate::versions;
use crate::{State, volume_holds::mounted_by, volume_operations::DataRefusal};
use floe_model::{
    AllocId, Allocation, DATA_SAFETY_SINCE, HostVolume, Job, JobKey, Namespace, NodeId, VolumeId,
    backup_policy::{BackupPolicy, DEFAULT_DRILL},
    container::compose::is_compose,
    data_volume::DataVolume,
    disconnect::group_of,
    host_volume::VolumeClaim,
    ids::{alloc_index, short},
    job::PeriodicConfig,
    volume_operation::{DataOperation, HoldReason, VolumeBackupStatus, VolumeHold, VolumeKey, VolumeKind, VolumeRef},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum number of volumes that a refusal lists.
const MAX_CHOICES: usize = 8;
/// The minimum length of an ID prefix.
const MIN_PREFIX_BYTES: usize = 2;

/// A volume, with everything that the state has about it.
#[derive(Clone, Debug, Default)]
pub struct KnownVolume {
    /// The volume. A static one has the namespace of its first owner, if any.
    pub volume: VolumeRef,
    /// The namespaces whose data it holds. Only a static volume can have none, or several.
    pub owners: BTreeSet<Namespace>,
    /// The allocation names that claim it, and the allocations that mount it and have not ended.
    pub users: Vec<VolumeUser>,
    /// The `backup` block that covers it, or the default policy.
    pub policy: Option<VolumePolicy>,
    /// Its hold.
    pub hold: Option<Arc<VolumeHold>>,
    /// Its size and backup results.
    pub status: Option<Arc<VolumeBackupStatus>>,
    /// Its running operation.
    pub operation: Option<Arc<DataOperation>>,
}

/// An allocation name that uses a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeUser {
    /// The job, which may have been garbage-collected.
    pub job: JobKey,
    /// The group.
    pub group: String,
    /// The allocation name.
    pub alloc_name: String,
    /// The allocation of that name that has not ended; empty if there is none.
    pub alloc_id: AllocId,
    /// Whether the name has a claim on the volume.
    pub is_claimed: bool,
    /// Whether it may write the volume.
    pub writes: bool,
}

/// A `backup` block or the default policy, and where it comes from.
#[derive(Clone, Debug)]
pub struct VolumePolicy {
    /// The job's current version.
    pub job: Arc<Job>,
    /// The group that has the block.
    pub group: String,
    /// The name of an allocation of the group that writes the volume.
    pub alloc_name: String,
    /// The block.
    pub policy: BackupPolicy,
    /// Whether this is the default policy, because no block covers the volume.
    pub is_default: bool,
}

/// What a user gives to identify a volume.
#[derive(Clone, Copy, Debug)]
pub struct VolumeQuery<'a> {
    /// The namespace of the request.
    pub namespace: &'a Namespace,
    /// A volume's name, or a prefix of a dynamic volume's ID.
    pub name: &'a str,
    /// Restricts the search to one node.
    pub node: Option<&'a NodeId>,
    /// Prefer a stale or incomplete copy to the live one.
    pub stale: bool,
}

impl VolumePolicy {
    /// Whether backups start on a schedule. Those of a stopped job do not.
    pub fn is_scheduled(&self) -> bool {
        !self.job.stop && self.policy.periodic().is_some()
    }

    /// Whether a drill can check the volume's backups. Without a block for that, it can if the node has chosen a dump by itself.
    pub fn can_drill(&self, status: Option<&VolumeBackupStatus>) -> bool {
        self.policy.uses_scratch() || status.and_then(|status| status.last_backup.as_ref()).is_some_and(|backup| !backup.dump.is_empty())
    }

    /// When drills run. Such a dump is drilled as often as one by a stated preset.
    pub fn drills(&self, status: Option<&VolumeBackupStatus>) -> Option<PeriodicConfig> {
        if self.policy.uses_scratch() {
            return self.policy.drills().filter(|_| !self.job.stop);
        }
        self.policy
            .periodic()
            .filter(|_| !self.job.stop && self.can_drill(status))
            .map(|own| PeriodicConfig { spec: DEFAULT_DRILL.to_owned(), ..own })
    }

    /// The jobs of a Compose project have no meaningful age. A dump command comes first, and then the larger set of volumes.
    fn compose_rank(&self) -> (bool, usize) {
        let group = self.job.group(&self.group).filter(|group| is_compose(group));
        group.map_or((false, 0), |group| (self.policy.has_commands(), self.policy.covered(group, &self.alloc_name).len()))
    }

    /// Whether this block makes the backups that `block` asks for in `namespace`. Retention may differ, since every block's counts.
    pub fn satisfies(&self, namespace: &Namespace, block: &BackupPolicy) -> bool {
        let own = &self.policy;
        self.job.namespace == *namespace
            && (own.database, &own.dump) == (block.database, &block.dump)
            && (own.periodic(), own.consistency, &own.before, &own.after)
                == (block.periodic(), block.consistency, &block.before, &block.after)
    }
}

impl KnownVolume {
    /// Whether the volume is listed in a namespace: that owns or uses it, or all of them if it has no owner.
    pub fn is_visible_in(&self, namespace: &Namespace) -> bool {
        self.owners.is_empty() || self.owners.contains(namespace) || self.users.iter().any(|user| user.job.namespace == *namespace)
    }

    /// Whether this is a moved source, or the remains of a failed operation.
    pub fn is_stale(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| matches!(hold.reason, HoldReason::Moved | HoldReason::Incomplete))
    }

    /// Whether a namespace other than `namespace` owns or uses the volume.
    pub fn is_shared_beyond(&self, namespace: &Namespace) -> bool {
        self.owners.iter().chain(self.users.iter().map(|user| &user.job.namespace)).any(|other| other != namespace)
    }

    fn user(&mut self, job: JobKey, group: &str, alloc_name: &str) -> Option<&mut VolumeUser> {
        let is_same = |user: &VolumeUser| user.job == job && user.alloc_name == alloc_name;
        if let Some(position) = self.users.iter().position(is_same) {
            return self.users.get_mut(position);
        }
        self.users.push(VolumeUser { job, group: group.to_owned(), alloc_name: alloc_name.to_owned(), ..VolumeUser::default() });
        self.users.last_mut()
    }
}

/// The volumes found so far.
#[derive(Default)]
struct Inventory {
    volumes: BTreeMap<VolumeKey, KnownVolume>,
    /// The namespaces that used each volume earlier.
    former_owners: BTreeMap<VolumeKey, BTreeSet<Namespace>>,
}

impl Inventory {
    fn add(&mut self, volume: VolumeRef) -> &mut KnownVolume {
        self.volumes.entry(volume.key()).or_insert_with(|| KnownVolume { volume, ..KnownVolume::default() })
    }

    /// Adds a volume whose namespace used it at some time.
    fn add_used(&mut self, volume: VolumeRef) -> &mut KnownVolume {
        self.former_owners.entry(volume.key()).or_default().extend(Some(volume.namespace.clone()).filter(|name| !name.is_empty()));
        self.add(volume)
    }

    fn add_claim(&mut self, volume: VolumeRef, claim: &VolumeClaim) {
        let known = self.add_used(volume);
        if !claim.released
            && let Some(user) = known.user(claim.job_key(), &claim.task_group, &claim.alloc_name)
        {
            (user.is_claimed, user.writes) = (true, true);
        }
    }

    fn add_alloc(&mut self, state: &State, alloc: &Allocation) {
        for key in mounted_by(alloc) {
            let Some(volume) = state.mounted_volume(alloc, &key) else { continue };
            let written = group_of(alloc).map(|group| DataVolume::of_group(group, &alloc.name)).unwrap_or_default();
            let writes = written.iter().any(|data| data.is_named == volume.is_named() && data.name == volume.name);
            let known = if writes { self.add_used(volume) } else { self.add(volume) };
            if alloc.holds_resources()
                && let Some(user) = known.user(alloc.job_key(), &alloc.task_group, &alloc.name)
            {
                user.writes |= writes;
                if user.alloc_id.is_empty() || !alloc.is_terminal() {
                    user.alloc_id = alloc.id.clone();
                }
            }
        }
    }

    fn assign_owners(&mut self) {
        for (key, known) in &mut self.volumes {
            if known.volume.kind != VolumeKind::Static {
                known.owners = [known.volume.namespace.clone()].into();
                continue;
            }
            known.owners = known.users.iter().filter(|user| user.writes).map(|user| user.job.namespace.clone()).collect();
            if known.owners.is_empty() {
                known.owners = self.former_owners.remove(key).unwrap_or_default();
            }
            known.volume.namespace = known.owners.first().cloned().unwrap_or_default();
        }
    }
}

impl State {
    /// All known volumes, by node. The time that this takes grows with the number of allocations.
    pub fn known_volumes(&self) -> Vec<KnownVolume> {
        self.volumes_on(None).into_values().collect()
    }

    /// Whether the user is only the claim of an instance that a lower count has removed.
    pub fn is_surplus(&self, user: &VolumeUser) -> bool {
        let count = self.job(&user.job).and_then(|job| job.group(&user.group)).map_or(0, |group| group.count());
        self.cluster_version() >= versions::DATABASES_SINCE
            && user.alloc_id.is_empty()
            && count > 0
            && alloc_index(&user.alloc_name) >= Some(count)
    }

    /// One known volume.
    pub fn known_volume(&self, key: &VolumeKey) -> Option<KnownVolume> {
        if key.csi().is_some() { self.with_backups(self.known_csi_volumes()) } else { self.volumes_on(Some(&key.node)) }.remove(key)
    }

    /// The CSI volumes, which [`State::known_volumes`] leaves out.
    pub fn csi_data_volumes(&self) -> Vec<KnownVolume> {
        self.with_backups(self.known_csi_volumes()).into_values().collect()
    }

    /// The node-local volumes of one node, or of all.
    pub(crate) fn volumes_on(&self, only: Option<&NodeId>) -> BTreeMap<VolumeKey, KnownVolume> {
        let is_wanted = |node: &NodeId| only.is_none_or(|only| only == node);
        let is_local = |volume: &VolumeRef| !volume.is_csi() && is_wanted(&volume.node_id);
        let mut found = Inventory::default();
        for row in self.host_volumes().filter(|row| is_wanted(&row.node_id)) {
            found.add(self.dynamic_volume(row));
        }
        for node in self.nodes().filter(|node| is_wanted(&node.id)) {
            for (name, _) in node.host_volumes.iter().filter(|(_, offered)| offered.id.is_empty()) {
                found.add(VolumeRef { name: name.clone(), node_id: node.id.clone(), node_name: node.name.clone(), ..VolumeRef::default() });
            }
            self.allocs_of_node(&node.id).for_each(|alloc| found.add_alloc(self, alloc));
        }
        for claim in self.volume_claims().filter(|claim| !claim.volume_id.is_empty() || is_wanted(&claim.node_id)) {
            let volume = self.claimed_volume(claim);
            if is_wanted(&volume.node_id) && (!claim.released || self.node(&volume.node_id).is_some()) {
                found.add_claim(volume, claim);
            }
        }
        for hold in self.volume_holds().filter(|hold| is_local(&hold.volume)) {
            if self.node(&hold.volume.node_id).is_some() || found.volumes.contains_key(&hold.volume.key()) {
                found.add_used(hold.volume.clone()).hold = Some(hold.clone());
            }
        }
        for status in self.volume_statuses().filter(|status| is_local(&status.volume)) {
            let may_exist = status.volume.is_named() && self.node(&status.volume.node_id).is_some();
            if may_exist || status.last_backup.is_some() || found.volumes.contains_key(&status.volume.key()) {
                found.add_used(status.volume.clone()).status = Some(status.clone());
            }
        }
        // A named volume, or one whose directory is gone, may be known only from its node's report.
        let refused = self.volume_marks().filter(|row| is_wanted(&row.record.volume.node_id) && row.is_missing());
        for volume in refused.map(|row| &row.record.volume).filter(|volume| volume.kind != VolumeKind::Dynamic) {
            found.add_used(volume.clone());
        }
        found.assign_owners();
        self.with_backups(found.volumes)
    }

    /// Adds the volumes' policies and running operations.
    fn with_backups(&self, mut volumes: BTreeMap<VolumeKey, KnownVolume>) -> BTreeMap<VolumeKey, KnownVolume> {
        if volumes.is_empty() {
            return volumes;
        }
        for (volume, policy) in self.volume_policies() {
            volumes.entry(volume.key()).and_modify(|known| known.policy = Some(policy));
        }
        for operation in self.running_data_operations() {
            for volume in operation.volumes() {
                volumes.entry(volume.key()).and_modify(|known| known.operation = Some(operation.clone()));
            }
        }
        volumes
    }

    /// A reference to a dynamic volume.
    pub fn dynamic_volume(&self, row: &HostVolume) -> VolumeRef {
        // A restore recognizes the volume by its node's name, also after that node was garbage-collected.
        let former_name = || {
            let key = VolumeKey { node: row.node_id.clone(), name: row.name.clone(), named_in: None };
            self.volume_status(&key)
                .filter(|_| self.cluster_version() >= versions::MARKS_SINCE)
                .map(|status| status.volume.node_name.clone())
        };
        VolumeRef {
            namespace: row.namespace.clone(),
            kind: VolumeKind::Dynamic,
            name: row.name.clone(),
            node_id: row.node_id.clone(),
            node_name: self.node(&row.node_id).map(|node| node.name.clone()).or_else(former_name).unwrap_or_default(),
            id: row.id.clone(),
        }
    }

    /// The volume that `alloc` mounts as `key`; `None` if its node no longer has it, or only the node knows its name.
    fn mounted_volume(&self, alloc: &Allocation, key: &VolumeKey) -> Option<VolumeRef> {
        let node = self.node(&key.node)?;
        let kind = if key.named_in.is_some() {
            // An allocation that has ended says nothing about whether the volume was deleted since.
            let is_current = alloc.holds_resources() || self.volume_hold(key).is_some();
            (is_current && !key.name.contains("${")).then_some(VolumeKind::Named)?
        } else {
            match node.host_volumes.get(&key.name)?.id.as_str() {
                "" => VolumeKind::Static,
                id => return self.host_volume(&id.into()).filter(|row| row.node_id == node.id).map(|row| self.dynamic_volume(row)),
            }
        };
        let (namespace, name, node_name) = (alloc.namespace.clone(), key.name.clone(), node.name.clone());
        Some(VolumeRef { namespace, kind, name, node_id: node.id.clone(), node_name, id: VolumeId::default() })
    }

    /// The block that makes each volume's backups. Of several, a scheduled one applies, then that of a job that is not stopped, then
    /// that of the highest Compose rank, and then that of the oldest job.
    pub fn volume_policies(&self) -> Vec<(VolumeRef, VolumePolicy)> {
        let mut found: BTreeMap<VolumeKey, (VolumeRef, VolumePolicy)> = BTreeMap::new();
        // A renamed job leaves its stopped predecessor, in which no dump can run.
        let is_stopped = |policy: &VolumePolicy| policy.job.stop && self.cluster_version() >= versions::STOPPED_BLOCKS_SINCE;
        let rank =
            |policy: &VolumePolicy| (!policy.is_scheduled(), is_stopped(policy), Reverse(policy.compose_rank()), policy.job.create_index);
        for (volume, policy) in self.backup_blocks() {
            if found.get(&volume.key()).is_none_or(|(_, first)| rank(&policy) < rank(first)) {
                found.insert(volume.key(), (volume, policy));
            }
        }
        found.into_values().collect()
    }

    /// Like [`State::volume_policies`], with one copy of each replicated database.
    pub fn due_policies(&self) -> Vec<(VolumeRef, VolumePolicy)> {
        let is_replicated = |block: &VolumePolicy| block.job.group(&block.group).is_some_and(|group| group.is_replicated_database());
        self.volume_policies().into_iter().filter(|(volume, block)| !is_replicated(block) || !self.is_secondary_copy(volume)).collect()
    }

    /// Each `backup` block with each volume that it covers, and the default policy with each volume that has it, without moved sources.
    pub fn backup_blocks(&self) -> Vec<(VolumeRef, VolumePolicy)> {
        let mut blocks = self.stated_blocks();
        if self.cluster_version() >= DATA_SAFETY_SINCE {
            blocks.extend(self.default_policies_beside(&blocks));
        }
        blocks
    }

    /// The blocks alone. This examines only the jobs that have one.
    pub(crate) fn stated_blocks(&self) -> Vec<(VolumeRef, VolumePolicy)> {
        let mut found = BTreeMap::new();
        for job in self.jobs().filter(|job| job.task_groups.iter().any(|group| group.backup.is_some())) {
            for (volume, group, alloc_name) in self.volumes_in_use(job) {
                let Some(policy) = covering_policy(job, &group, &alloc_name, &volume).cloned() else { continue };
                let key = (volume.key(), job.key(), group.clone());
                found.entry(key).or_insert((volume, VolumePolicy { job: job.clone(), group, alloc_name, policy, is_default: false }));
            }
        }
        found.into_values().collect()
    }

    /// The volumes that the job mounts or claims, without moved sources, each with a group and an allocation name.
    pub(crate) fn volumes_in_use(&self, job: &Job) -> Vec<(VolumeRef, String, String)> {
        let key = job.key();
        let claims = self.claims_of_job(&key).filter(|claim| !claim.released);
        let claimed = claims.map(|claim| (self.claimed_volume(claim), &claim.task_group, &claim.alloc_name));
        let is_current = |a: &&Arc<Allocation>| !a.is_terminal() || (a.is_stopped_by_hold() && a.next_allocation.is_empty());
        let mounted = self.allocs_of_job(&key).filter(is_current).flat_map(|alloc| {
            let keys = mounted_by(alloc).into_iter().filter(move |key| !alloc.is_terminal() || self.volume_hold(key).is_some());
            let volumes = keys.filter_map(move |key| self.mounted_volume(alloc, &key));
            volumes.map(move |volume| (volume, &alloc.task_group, &alloc.name))
        });
        let is_moved = |volume: &VolumeRef| self.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::Moved);
        let local = mounted.chain(claimed).filter(|(volume, ..)| !is_moved(volume));
        local.map(|(volume, group, alloc_name)| (volume, group.clone(), alloc_name.clone())).chain(self.csi_volumes_in_use(job)).collect()
    }

    /// Finds the one volume that a user means. Of several with that name, it prefers the live copies (or the stale ones, if asked), and
    /// then those in use. A static volume gets the namespace of the query.
    ///
    /// # Errors
    /// If the namespace has no such volume, or several.
    pub fn resolve_volume(&self, query: &VolumeQuery<'_>) -> Result<KnownVolume, DataRefusal> {
        let has_prefix = |id: &VolumeId| query.name.len() >= MIN_PREFIX_BYTES && id.as_str().starts_with(query.name);
        let is_match =
            |known: &KnownVolume| known.is_visible_in(query.namespace) && (known.volume.name == query.name || has_prefix(&known.volume.id));
        let mut matches: Vec<KnownVolume> = self.volumes_on(query.node).into_values().filter(is_match).collect();
        // A name that a node-local volume has too keeps its meaning.
        if query.node.is_none() && matches.iter().all(|known| known.volume.name != query.name) {
            matches.extend(self.known_volume(&VolumeKey::of_csi((query.namespace.clone(), query.name.to_owned()))));
        }
        let rank = |known: &KnownVolume| {
            let is_arriving = known.operation.as_ref().is_some_and(|op| !op.is_committed && op.volume.key() != known.volume.key());
            (
                known.volume.name == query.name,
                known.is_stale() == query.stale,
                !known.users.is_empty(),
                !known.owners.is_empty(),
                !is_arriving,
                !self.is_secondary_copy(&known.volume),
            )
        };
        let best = matches.iter().map(rank).max();
        matches.retain(|known| Some(rank(known)) == best);
        if matches.len() > 1 {
            let describe = |known: &KnownVolume| match known.volume.id.as_str() {
                "" => known.volume.to_string(),
                id => format!("{} (ID {})", known.volume, short(id)),
            };
            let mut choices: Vec<String> = matches.iter().take(MAX_CHOICES).map(describe).collect();
            choices.extend((matches.len() > MAX_CHOICES).then(|| format!("{} more", matches.len() - MAX_CHOICES)));
            return Err(DataRefusal::Ambiguous { name: query.name.to_owned(), choices: choices.join(", ") });
        }
        let mut known = matches.pop().ok_or_else(|| DataRefusal::NotFound(format!("volume {:?}", query.name)))?;
        known.volume.namespace = query.namespace.clone();
        Ok(known)
    }
}

/// The `backup` block of the job's group, if it covers `volume`.
pub(crate) fn covering_policy<'a>(job: &'a Job, group: &str, alloc_name: &str, volume: &VolumeRef) -> Option<&'a BackupPolicy> {
    let group = job.group(group)?;
    group.backup.as_ref().filter(|policy| policy.covered(group, alloc_name).iter().any(|data| volume.is_named_by(data)))
}
