//! The tags of a volume's snapshots. They are a stored format: the list of backups is read from them, also after the cluster is lost.

use crate::repository::Snapshot;
use floe_model::{
    Timestamp,
    ids::short,
    volume_operation::{VolumeRef, VolumeSet},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::{collections::BTreeSet, path::PathBuf};

const VOLUME_TAG: &str = "floe-volume";
/// Earlier builds do not know this tag, and so never take a dump for a directory.
const DUMP_TAG: &str = "floe-dump";
/// The key of a tag that confirms a dump. restic also saves an input that was cut short.
pub(crate) const CONFIRMS_KEY: &str = "confirms";
/// The same for a dump that is restored only by its ID. Earlier builds take that for an unconfirmed one, and so never for the latest.
pub(crate) const OFFERS_KEY: &str = "offers";
/// The consistency of a dump that lacks damaged objects.
pub const PARTIAL_DUMP: &str = "partial";
/// The consistency of a dump that a user has brought.
pub const IMPORTED_DUMP: &str = "imported";
/// The consistency of a dump by the tools of the version that a database is upgraded to.
pub const UPGRADE_DUMP: &str = "upgrade";
pub(crate) const PRELIMINARY_TAG: &str = "preliminary";
/// The key of a tag that marks another snapshot as incomplete. A client of an append-only store cannot change or delete that one.
pub(crate) const INCOMPLETE_KEY: &str = "incomplete";
/// The length of restic's short IDs.
const MIN_ID_LENGTH: usize = 8;
/// restic splits tags at commas, and interprets quotes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'[').remove(b']');

/// What a snapshot records about its volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeLabels {
    /// The namespace of the volume or its job.
    pub namespace: String,
    /// Whether it is a container's named volume rather than a host volume.
    pub is_named: bool,
    /// Whether it is a dynamic host volume.
    pub is_dynamic: bool,
    /// Whether it is a CSI volume.
    pub is_csi: bool,
    /// The volume's name.
    pub name: String,
    /// The name of its node, which is the snapshot's host. It is not read back for a CSI volume, which has one history on all nodes.
    pub node_name: String,
    /// The ID of its node.
    pub node_id: String,
    /// The job that used it; empty if none did.
    pub job: String,
    /// `live`, `stop` or `snapshot`.
    pub consistency: String,
    /// The ID of the operation that made the backup.
    pub operation: String,
    /// The volume's disk usage.
    pub bytes: u64,
    /// The ID of the cluster; empty if the leader or the node was of a version before cluster version 15.
    pub cluster: String,
    /// The identity of the volume's data; empty if it had none.
    pub data_id: String,
    /// The backups that were made together with this one.
    pub set: Option<VolumeSet>,
    /// The release whose data it has, as `APP/NUMBER`; empty if that is unknown.
    pub release: String,
    /// With a release, the digests of the migrations that the data has.
    pub migrations: Vec<String>,
    /// The preset that made a dump, or `custom`; empty for a backup of files.
    pub dump: String,
    /// For a dump, the user, group and mode of the volume's directory, as `UID.GID.MODE` in decimal.
    pub owner: String,
    /// Whether the backup expires once its stage is removed.
    pub is_temporary: bool,
}

/// Whether a backup can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupState {
    /// It has the whole volume.
    Complete,
    /// It is a partial or imported dump, or one for an upgrade. It is restored only by its ID, and displaces no other backup.
    OnRequest,
    /// It is the first pass of a backup that stops the task.
    Preliminary,
    /// It lacks files that could not be read, or it is the marker that says so, or it is an unconfirmed dump.
    Incomplete,
}

/// A snapshot of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeBackup {
    /// The snapshot's ID.
    pub id: String,
    /// When it began.
    pub time: Timestamp,
    /// Whether it can be restored.
    pub state: BackupState,
    /// Its volume.
    pub labels: VolumeLabels,
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn value(snapshot: &Snapshot, key: &str) -> Option<String> {
    let value = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

impl VolumeLabels {
    /// Whether this is a backup of a volume with the namespace, sort and name of `volume`, on any node.
    pub fn has_name_of(&self, volume: &VolumeRef) -> bool {
        self.namespace == volume.namespace.as_str() && self.sort_and_name() == (volume.is_named(), volume.is_csi(), &volume.name)
    }

    /// What tells the volumes of a namespace and a node apart. A static host volume may become a dynamic one.
    pub fn sort_and_name(&self) -> (bool, bool, &str) {
        (self.is_named, self.is_csi, &self.name)
    }

    fn kind(&self) -> &'static str {
        match (self.is_named, self.is_dynamic) {
            _ if self.is_csi => "csi",
            (true, _) => "named",
            (false, true) => "dynamic",
            (false, false) => "static",
        }
    }

    /// The tags of a snapshot with these labels.
    pub fn tags(&self) -> Vec<String> {
        let bytes = self.bytes.to_string();
        let (set, set_size) = self.set.as_ref().map(|set| (set.id.as_str(), set.size.to_string())).unwrap_or_default();
        let migrations = self.migrations.join(".");
        let pairs = [
            ("namespace", self.namespace.as_str()),
            ("kind", self.kind()),
            ("volume", self.name.as_str()),
            ("node", self.node_id.as_str()),
            ("job", self.job.as_str()),
            ("consistency", self.consistency.as_str()),
            ("operation", self.operation.as_str()),
            ("bytes", bytes.as_str()),
            ("cluster", self.cluster.as_str()),
            ("data", self.data_id.as_str()),
            ("set", set),
            ("set-size", set_size.as_str()),
            ("release", self.release.as_str()),
            ("migrations", migrations.as_str()),
            ("dump", self.dump.as_str()),
            ("owner", self.owner.as_str()),
            ("temporary", if self.is_temporary { "true" } else { "" }),
        ];
        let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}={}", encode(value)));
        std::iter::once(if self.dump.is_empty() { VOLUME_TAG } else { DUMP_TAG }.to_owned()).chain(pairs).collect()
    }

    /// A relative path that identifies the volume on its node. restic reads a path as a pattern, so it has no brackets.
    pub(crate) fn directory(&self) -> PathBuf {
        const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
        [self.namespace.as_str(), self.kind(), self.name.as_str()]
            .iter()
            .map(|part| utf8_percent_encode(part, IN_PATH).to_string())
            .collect()
    }

    /// The labels of a snapshot; `None` if it is not a volume's.
    pub fn of(snapshot: &Snapshot) -> Option<Self> {
        let kind = value(snapshot, "kind").filter(|_| snapshot.tags.iter().any(|tag| tag == VOLUME_TAG || tag == DUMP_TAG))?;
        let optional = |key: &str| value(snapshot, key).unwrap_or_default();
        Some(Self {
            namespace: value(snapshot, "namespace")?,
            is_named: kind == "named",
            is_dynamic: kind == "dynamic",
            is_csi: kind == "csi",
            name: value(snapshot, "volume")?,
            node_name: if kind == "csi" { String::new() } else { snapshot.hostname.clone() },
            node_id: optional("node"),
            job: optional("job"),
            consistency: optional("consistency"),
            operation: optional("operation"),
            bytes: optional("bytes").parse().unwrap_or(0),
            cluster: optional("cluster"),
            data_id: optional("data"),
            dump: optional("dump"),
            owner: optional("owner"),
            is_temporary: optional("temporary") == "true",
            release: optional("release"),
            migrations: optional("migrations").split_terminator('.').map(str::to_owned).collect(),
            // A set of unknown size is never complete.
            set: value(snapshot, "set").map(|id| VolumeSet { id, size: optional("set-size").parse().unwrap_or(u32::MAX) }),
        })
    }
}

/// The snapshots of volumes among all snapshots of a repository, in the same order.
pub fn volume_backups(snapshots: &[Snapshot]) -> Vec<VolumeBackup> {
    let marked: Vec<String> = snapshots.iter().filter_map(|s| value(s, INCOMPLETE_KEY)).filter(|id| id.len() >= MIN_ID_LENGTH).collect();
    let confirmed: BTreeSet<_> = snapshots.iter().filter_map(|snapshot| value(snapshot, CONFIRMS_KEY)).collect();
    let offered: BTreeSet<_> = snapshots.iter().filter_map(|snapshot| value(snapshot, OFFERS_KEY)).collect();
    let backup = |snapshot: &Snapshot| {
        let is_unconfirmed = value(snapshot, "dump").is_some() && !confirmed.contains(short(&snapshot.id));
        let state = if is_unconfirmed && offered.contains(short(&snapshot.id)) {
            BackupState::OnRequest
        } else if is_unconfirmed
            || value(snapshot, INCOMPLETE_KEY).is_some()
            || marked.iter().any(|id| snapshot.id.starts_with(id.as_str()))
        {
            BackupState::Incomplete
        } else if snapshot.tags.iter().any(|tag| tag == PRELIMINARY_TAG) {
            BackupState::Preliminary
        } else {
            BackupState::Complete
        };
        Some(VolumeBackup { id: snapshot.id.clone(), time: snapshot.time, state, labels: VolumeLabels::of(snapshot)? })
    };
    snapshots.iter().filter_map(backup).collect()
}

/// The IDs of the snapshots that confirm the dumps among `ids`.
pub fn confirmations<'s>(snapshots: &'s [Snapshot], ids: &[&str]) -> Vec<&'s str> {
    let ids: BTreeSet<_> = ids.iter().copied().collect();
    let mut dumps: BTreeSet<_> = ids.iter().map(|id| short(id)).collect();
    for other in snapshots.iter().filter(|snapshot| !ids.contains(snapshot.id.as_str())) {
        dumps.remove(short(&other.id));
    }
    let confirms = |snapshot: &&Snapshot| {
        value(snapshot, CONFIRMS_KEY).or_else(|| value(snapshot, OFFERS_KEY)).is_some_and(|id| dumps.contains(id.as_str()))
    };
    snapshots.iter().filter(confirms).map(|snapshot| snapshot.id.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_keep_their_format_and_give_the_state() {
        let labels = VolumeLabels {
            namespace: "default".to_owned(),
            name: "db[0]".to_owned(),
            node_name: "n1".to_owned(),
            job: "a,namespace=b".to_owned(),
            bytes: 7,
            ..VolumeLabels::default()
        };
        assert_eq!(labels.tags().join(" "), "floe-volume namespace=default kind=static volume=db[0] job=a%2Cnamespace%3Db bytes=7");
        let set = Some(VolumeSet { id: "s".to_owned(), size: 2 });
        let labels = VolumeLabels { cluster: "c".to_owned(), data_id: "d".to_owned(), set, ..labels };
        assert!(labels.tags().join(" ").ends_with(" bytes=7 cluster=c data=d set=s set-size=2"));
        let labels = VolumeLabels { release: "shop/3".to_owned(), migrations: vec!["a".to_owned(), "b".to_owned()], ..labels };
        assert!(labels.tags().join(" ").ends_with(" release=shop%2F3 migrations=a.b"));
        let snapshot = |id: &str, tag: &str| {
            let tags = [labels.tags(), vec![tag.to_owned()]].concat();
            Snapshot { id: id.repeat(64), time: Timestamp(1), hostname: "n1".to_owned(), tags }
        };
        let foreign = Snapshot { tags: vec!["kind=static".to_owned()], ..snapshot("e", "") };
        let all = [snapshot("a", ""), snapshot("b", "preliminary"), snapshot("c", ""), snapshot("d", "incomplete=cccccccc"), foreign];
        let backups = volume_backups(&all);
        let states: Vec<_> = backups.iter().map(|backup| backup.state).collect();
        assert_eq!(states, [BackupState::Complete, BackupState::Preliminary, BackupState::Incomplete, BackupState::Incomplete]);
        assert!(backups.iter().all(|backup| backup.labels == labels));
    }
}
