//! The tags of a volume's snapshots. They are a stored format: the list of backups is read from them, also after the cluster is lost.

use crate::repository::Snapshot;
use floe_model::{
    ids::short,
    volume_backup::{BackupState, SavedVolume, VolumeLabels},
    volume_operation::VolumeSet,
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
pub(crate) const PRELIMINARY_TAG: &str = "preliminary";
/// The key of a tag that marks another snapshot as incomplete. A client of an append-only store cannot change or delete that one.
pub(crate) const INCOMPLETE_KEY: &str = "incomplete";
/// The length of restic's short IDs.
const MIN_ID_LENGTH: usize = 8;
/// restic splits tags at commas, and interprets quotes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'[').remove(b']');

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn value(snapshot: &Snapshot, key: &str) -> Option<String> {
    let value = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// The tags of a snapshot with these labels.
pub fn tags_of(labels: &VolumeLabels) -> Vec<String> {
    let bytes = labels.bytes.to_string();
    let (set, set_size) = labels.set.as_ref().map(|set| (set.id.as_str(), set.size.to_string())).unwrap_or_default();
    let migrations = labels.migrations.join(".");
    let pairs = [
        ("namespace", labels.namespace.as_str()),
        ("kind", labels.kind().as_str()),
        ("volume", labels.name.as_str()),
        ("node", labels.node_id.as_str()),
        ("job", labels.job.as_str()),
        ("consistency", labels.consistency.as_str()),
        ("operation", labels.operation.as_str()),
        ("bytes", bytes.as_str()),
        ("cluster", labels.cluster.as_str()),
        ("data", labels.data_id.as_str()),
        ("set", set),
        ("set-size", set_size.as_str()),
        ("release", labels.release.as_str()),
        ("migrations", migrations.as_str()),
        ("dump", labels.dump.as_str()),
        ("owner", labels.owner.as_str()),
        ("temporary", if labels.is_temporary { "true" } else { "" }),
        ("default", if labels.is_default { "true" } else { "" }),
    ];
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}={}", encode(value)));
    std::iter::once(if labels.dump.is_empty() { VOLUME_TAG } else { DUMP_TAG }.to_owned()).chain(pairs).collect()
}

/// A relative path that identifies the volume on its node. restic reads a path as a pattern, so it has no brackets.
pub(crate) fn directory_of(labels: &VolumeLabels) -> PathBuf {
    const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    [labels.namespace.as_str(), labels.kind().as_str(), labels.name.as_str()]
        .iter()
        .map(|part| utf8_percent_encode(part, IN_PATH).to_string())
        .collect()
}

/// The labels of a snapshot; `None` if it is not a volume's.
pub fn labels_of(snapshot: &Snapshot) -> Option<VolumeLabels> {
    let kind = value(snapshot, "kind").filter(|_| snapshot.tags.iter().any(|tag| tag == VOLUME_TAG || tag == DUMP_TAG))?;
    let optional = |key: &str| value(snapshot, key).unwrap_or_default();
    Some(VolumeLabels {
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
        is_default: optional("default") == "true",
        release: optional("release"),
        migrations: optional("migrations").split_terminator('.').map(str::to_owned).collect(),
        // A set of unknown size is never complete.
        set: value(snapshot, "set").map(|id| VolumeSet { id, size: optional("set-size").parse().unwrap_or(u32::MAX) }),
    })
}

/// The snapshots of volumes among all snapshots of a repository, in the same order.
pub fn volume_backups(snapshots: &[Snapshot]) -> Vec<SavedVolume> {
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
        Some(SavedVolume { id: snapshot.id.clone(), time: snapshot.time, state, labels: labels_of(snapshot)? })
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
    use floe_model::Timestamp;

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
        assert_eq!(tags_of(&labels).join(" "), "floe-volume namespace=default kind=static volume=db[0] job=a%2Cnamespace%3Db bytes=7");
        let set = Some(VolumeSet { id: "s".to_owned(), size: 2 });
        let labels = VolumeLabels { cluster: "c".to_owned(), data_id: "d".to_owned(), set, ..labels };
        assert!(tags_of(&labels).join(" ").ends_with(" bytes=7 cluster=c data=d set=s set-size=2"));
        let labels = VolumeLabels { release: "shop/3".to_owned(), migrations: vec!["a".to_owned(), "b".to_owned()], ..labels };
        assert!(tags_of(&labels).join(" ").ends_with(" release=shop%2F3 migrations=a.b"));
        let snapshot = |id: &str, tag: &str| {
            let tags = [tags_of(&labels), vec![tag.to_owned()]].concat();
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
