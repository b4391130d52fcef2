//! Compares a listing of the repository with the state: whose each backup is, which recorded ones are missing, which have expired, and
//! whether one may be restored as the latest. It does no I/O.

use crate::core::{Server, backup::clusters_in};
use floe_control::volumes::retention::{self, History, Saved};
use floe_model::{
    Nanos, Timestamp,
    ids::short,
    volume_operation::{BackupRecord, VolumeRef},
};
use floe_restic::{BackupState, Listing, SavedVolume, VolumeLabels, volume_backups};
use floe_state::{State, known_volumes::VolumePolicy};
use std::collections::{BTreeMap, BTreeSet};

/// How many unreadable snapshots a message names.
const MAX_NAMED: usize = 5;
/// The age up to which the backups of a removed stage stay.
const STAGE_GRACE: Nanos = Nanos::from_hours(7 * 24);

/// The repository's volume backups, as one state of the cluster sees them.
pub(crate) struct Catalog<'a> {
    state: &'a State,
    listing: &'a Listing,
    /// Oldest first.
    pub(crate) backups: Vec<SavedVolume>,
    /// The position of each complete backup, by ID.
    complete: BTreeMap<String, usize>,
    /// This cluster's ID.
    own: String,
    /// The clusters that have saved their state in the repository.
    clusters: BTreeSet<&'a str>,
}

/// Names the snapshots that cannot be read; `None` if there are none.
pub(crate) fn unreadable(listing: &Listing) -> Option<String> {
    let mut names: Vec<String> = listing.unreadable.iter().take(MAX_NAMED).cloned().collect();
    names.extend((listing.unreadable.len() > MAX_NAMED).then(|| "and more".to_owned()));
    (!names.is_empty()).then(|| format!("the backup repository has snapshots that cannot be read ({})", names.join(", ")))
}

/// Says that a volume's recorded backup is not listed.
pub(crate) fn not_listed((volume, record): (&VolumeRef, &BackupRecord)) -> String {
    format!("the last backup of {volume}, {}, is missing from the servers' repository", short(&record.snapshot_id))
}

/// The runs of a periodic or parameterized job share one history.
fn parent_of(job: &str) -> &str {
    job.rsplit_once("/periodic-").or_else(|| job.rsplit_once("/dispatch-")).map_or(job, |(parent, _)| parent)
}

impl<'a> Catalog<'a> {
    /// Read `state` before `listing`, or a backup that ended in between appears to be missing.
    pub(crate) fn new(server: &Server, state: &'a State, listing: &'a Listing) -> Self {
        let backups = volume_backups(&listing.snapshots);
        let complete = backups.iter().zip(0..).filter(|(b, _)| b.state == BackupState::Complete).map(|(b, n)| (b.id.clone(), n)).collect();
        let own = server.consensus().cluster().map(|id| id.to_string()).unwrap_or_default();
        Self { state, listing, backups, complete, own, clusters: clusters_in(&listing.snapshots) }
    }

    fn records(&self) -> impl Iterator<Item = (&VolumeRef, &BackupRecord)> {
        self.state.volume_statuses().filter_map(|status| Some((&status.volume, status.last_backup.as_ref()?)))
    }

    /// The record's backup. restic 0.14 reports only the first eight digits of a new snapshot's ID.
    fn find(&self, record: &BackupRecord) -> Option<&SavedVolume> {
        let (id, position) = self.complete.range(record.snapshot_id.clone()..).next()?;
        self.backups.get(*position).filter(|_| id.starts_with(&record.snapshot_id))
    }

    /// The last backups that are not listed, of the volumes that exist or are claimed.
    pub(crate) fn missing(&self) -> Vec<(&VolumeRef, &BackupRecord)> {
        let claims = self.state.volume_claims().filter(|claim| !claim.released);
        let claimed: BTreeSet<_> = claims.map(|claim| self.state.claimed_volume(claim).key()).collect();
        let exists =
            |v: &VolumeRef| self.state.node(&v.node_id).is_some_and(|node| v.is_named() || node.host_volumes.contains_key(&v.name));
        self.records()
            .filter(|(volume, record)| {
                self.find(record).is_none() && (volume.is_csi() || exists(volume) || claimed.contains(&volume.key()))
            })
            .collect()
    }

    /// Whether this cluster made the backup, and so may expire it. A recovery from quorum loss changes its ID, but not its nodes.
    fn is_own(&self, labels: &VolumeLabels) -> bool {
        let is_member = self.state.node(&labels.node_id.as_str().into()).is_some();
        match labels.cluster.as_str() {
            "" => is_member || self.clusters.iter().all(|cluster| *cluster == self.own),
            cluster => cluster == self.own || (is_member && self.state.is_repository_writer(cluster)),
        }
    }

    /// The backups of this cluster, and of those from which its state descends. Taking the repository over proves no descent; knowing a
    /// backup, or the node that made it, does.
    pub(crate) fn lineage(&self) -> Vec<&SavedVolume> {
        let state = self.state;
        let mut nodes: BTreeSet<&str> = state.volume_statuses().map(|status| status.volume.node_id.as_str()).collect();
        nodes.extend(state.volume_claims().map(|claim| claim.node_id.as_str()));
        nodes.extend(self.records().filter_map(|(_, record)| Some(self.find(record)?.labels.node_id.as_str())));
        let is_known = |labels: &VolumeLabels| !labels.node_id.is_empty() && nodes.contains(labels.node_id.as_str());
        let clusters: BTreeSet<&str> = self.backups.iter().filter(|b| is_known(&b.labels)).map(|b| b.labels.cluster.as_str()).collect();
        let descends = |labels: &VolumeLabels| match labels.cluster.as_str() {
            "" => is_known(labels) || (self.clusters.len() == 1 && self.clusters.iter().all(|only| state.is_repository_writer(only))),
            cluster => clusters.contains(cluster),
        };
        self.backups.iter().filter(|backup| self.is_own(&backup.labels) || descends(&backup.labels)).collect()
    }

    /// Says so if the state records a later backup of `volume` than `chosen`.
    fn later_record(&self, volume: &VolumeRef, chosen: Option<&SavedVolume>) -> Option<String> {
        let record = self.state.volume_status(&volume.key())?.last_backup.as_ref()?;
        if chosen.is_some_and(|chosen| chosen.id.starts_with(&record.snapshot_id) || chosen.time > record.end_time) {
            return None;
        }
        Some(match self.find(record) {
            None => not_listed((volume, record)),
            Some(last) => format!("{volume} has a later backup, {}", short(&last.id)),
        })
    }

    /// Why `chosen` may not be the latest backup of `volume`'s data, so that the caller has to ask for it by its ID.
    pub(crate) fn doubt(&self, chosen: &SavedVolume, volume: Option<&VolumeRef>) -> Option<String> {
        let id = short(&chosen.id);
        let other_cluster = || self.lineage().iter().all(|b| b.id != chosen.id).then(|| format!("backup {id} is another cluster's"));
        let unsaved_data = || {
            let (volume, saved) = (volume?, chosen.labels.data_id.as_str());
            let data = self.own_data(volume).filter(|data| !["", *data].contains(&saved))?;
            Some(format!("backup {id} is of other data than that of {volume}, whose data {} has no backup", short(data)))
        };
        unreadable(self.listing).or_else(other_cluster).or_else(|| self.mismatch(volume?, Some(chosen))).or_else(unsaved_data)
    }

    /// The identity that the volume's backups have. Those of a replicated database have that of whichever member was its primary.
    fn own_data(&self, volume: &VolumeRef) -> Option<&str> {
        self.state.data_id(&volume.key()).filter(|_| self.state.database_copies(volume).is_empty())
    }

    /// How `chosen`, or the lack of a backup, contradicts what the state knows about `volume`.
    pub(crate) fn mismatch(&self, volume: &VolumeRef, chosen: Option<&SavedVolume>) -> Option<String> {
        self.later_record(volume, chosen).or_else(|| self.other_data(volume, chosen?))
    }

    /// Says so if `chosen` is of other data, although the volume's data has a backup.
    fn other_data(&self, volume: &VolumeRef, chosen: &SavedVolume) -> Option<String> {
        let data = self.own_data(volume).filter(|data| !data.is_empty())?;
        let is_of_data = |b: &&SavedVolume| b.state == BackupState::Complete && b.labels.data_id == data && b.labels.has_name_of(volume);
        let latest = self.backups.iter().rfind(is_of_data).filter(|_| !["", data].contains(&chosen.labels.data_id.as_str()))?;
        Some(format!("backup {} is of other data than that of {volume}, whose latest backup is {}", short(&chosen.id), short(&latest.id)))
    }

    /// The snapshots that retention removes. A history is what one job saved of one volume's data on one node. It is kept whole unless that
    /// job has a block for that data, and then a backup stays if any of the namespace's blocks for the volume keeps it.
    pub(crate) fn expired(&self, now: Timestamp) -> Vec<String> {
        let mut grouped = BTreeMap::<_, Vec<&SavedVolume>>::new();
        let replicated: Vec<_> = self.state.databases().map(|row| &row.key).filter(|key| key.is_replicated).collect();
        for backup in &self.backups {
            let l = &backup.labels;
            // The members of a replicated database have one history.
            let is_shared = replicated.iter().any(|key| key.job.namespace == *l.namespace && key.job.id == *l.job && key.volume == l.name);
            let (node, data) = if is_shared { ("", "") } else { (l.node_name.as_str(), l.data_id.as_str()) };
            // The default policy belongs to the volume, whichever of its writers a backup names.
            let job = (!l.is_default).then(|| parent_of(&l.job));
            let key = (self.is_own(l), &l.namespace, l.sort_and_name(), node, job, data);
            grouped.entry(key).or_default().push(backup);
        }
        let (blocks, mut histories, mut ids) = (self.state.backup_blocks(), Vec::new(), Vec::new());
        for ((is_own, .., job, data), backups) in grouped {
            let Some(labels) = backups.first().map(|backup| &backup.labels) else { continue };
            let in_state = |wanted: BackupState| backups.iter().copied().filter(move |backup| backup.state == wanted);
            ids.extend(in_state(BackupState::Preliminary).filter(|_| is_own).map(|backup| backup.id.as_str()));
            if is_own && self.state.namespace(&labels.namespace.as_str().into()).is_none() {
                let old = backups.iter().filter(|backup| backup.labels.is_temporary && now.since(backup.time) > STAGE_GRACE);
                ids.extend(old.filter(|backup| backup.state != BackupState::Preliminary).map(|backup| backup.id.as_str()));
            }
            let has_data = |volume: &VolumeRef| data.is_empty() || self.state.data_id(&volume.key()).is_none_or(|id| id == data);
            // On any node, because the history from before a move follows the volume.
            let named = || blocks.iter().filter(|(volume, _)| is_own && labels.has_name_of(volume) && has_data(volume));
            // The default policy leaves alone what a user has saved by command, or by a block that has since been removed.
            let has_made = |block: &VolumePolicy| job.is_none_or(|job| !block.is_default && parent_of(block.job.id.as_str()) == job);
            let nodes: BTreeSet<_> = named().filter(|(_, block)| has_made(block)).map(|(v, _)| &v.node_id).collect();
            histories.push(History {
                policies: named().filter(|(volume, _)| nodes.contains(&volume.node_id)).map(|(_, block)| &block.policy).collect(),
                backups: in_state(BackupState::Complete).map(|b| Saved { id: &b.id, time: b.time, set: b.labels.set.as_ref() }).collect(),
                failed: in_state(BackupState::Incomplete)
                    .chain(in_state(BackupState::OnRequest))
                    .map(|backup| (backup.id.as_str(), backup.time))
                    .collect(),
            });
        }
        // By prefix and in any state, because a client can mark any snapshot as incomplete.
        let prefixes: BTreeSet<&str> = self.records().map(|(_, record)| short(&record.snapshot_id)).collect();
        let recorded: Vec<&str> = self.backups.iter().map(|backup| backup.id.as_str()).filter(|id| prefixes.contains(short(id))).collect();
        ids.extend(retention::to_forget(&histories, &recorded, now));
        ids.extend(floe_restic::confirmations(&self.listing.snapshots, &ids));
        ids.into_iter().map(str::to_owned).collect()
    }
}
