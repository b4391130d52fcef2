//! What a store has of one volume, as `pgbackrest info` lists it: whose each generation is, and which one a restore takes.

use super::log::Segment;
use floe_model::{
    Nanos, Timestamp,
    managed_database::{ArchiveHistory, OtherWriter, generation_start},
};
use serde::Deserialize;

const DAY: Nanos = Nanos::from_hours(24);
/// A primary marks its latest base backup each minute.
const SILENT_AFTER: Nanos = Nanos::from_mins(3);

/// One generation.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Stanza {
    pub(super) name: String,
    /// Oldest first.
    pub(super) backup: Vec<BaseBackup>,
    pub(super) archive: Vec<LogDirectory>,
    status: serde_json::Value,
    repo: serde_json::Value,
}

#[derive(Debug, Deserialize)]
pub(super) struct LogDirectory {
    pub(super) id: String,
    pub(super) max: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct BaseBackup {
    pub(super) label: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    timestamp: Span<i64>,
    archive: Span<Option<String>>,
    lsn: Span<String>,
    /// Whether it has pages with a wrong checksum.
    pub(super) error: Option<bool>,
    #[serde(rename = "error-list")]
    pub(super) damaged_files: Vec<String>,
    annotation: Annotations,
}

#[derive(Debug, Default, Deserialize)]
struct Span<T> {
    start: T,
    stop: T,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Annotations {
    /// The cluster that has written it. Version 0.5.0 names none.
    #[serde(rename = "floe-cluster")]
    cluster: Option<String>,
    /// A [`Mark`].
    #[serde(rename = "floe-until")]
    until: String,
}

/// Says that the log up to a position has every commit before a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) time: Timestamp,
    /// As PostgreSQL writes it.
    pub(super) position: String,
    pub(super) segment: Segment,
}

pub(super) fn seconds(count: i64) -> Timestamp {
    Timestamp(count.saturating_mul(Nanos::from_secs(1).0))
}

impl Mark {
    /// Reads `SECONDS POSITION SEGMENT`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let [time, position, segment] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        Self::new(seconds(time.parse().ok()?), position, segment)
    }

    fn new(time: Timestamp, position: &str, segment: &str) -> Option<Self> {
        let is_position =
            position.split_once('/').is_some_and(|parts| [parts.0, parts.1].iter().all(|hex| u32::from_str_radix(hex, 16).is_ok()));
        Some(Self { time, position: is_position.then(|| position.to_owned())?, segment: Segment::parse(segment)? })
    }
}

impl std::fmt::Display for Mark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.time.0 / seconds(1).0, self.position, self.segment)
    }
}

impl BaseBackup {
    /// The first time that it can restore. pgBackRest rounds its end down.
    pub(super) fn ready(&self) -> Timestamp {
        seconds(self.timestamp.stop + 1)
    }

    /// The first and the last segment that it needs.
    pub(super) fn segments(&self) -> Option<(Segment, Segment)> {
        Segment::parse(self.archive.start.as_ref()?).zip(Segment::parse(self.archive.stop.as_ref()?))
    }

    /// How far the log after it was last known to be whole.
    pub(super) fn mark(&self) -> Option<Mark> {
        Mark::parse(&self.annotation.until)
    }

    fn end(&self) -> Option<Mark> {
        Mark::new(self.ready(), &self.lsn.stop, self.archive.stop.as_ref()?)
    }
}

impl Stanza {
    fn cluster(&self) -> Option<&str> {
        self.backup.iter().rev().find_map(|backup| backup.annotation.cluster.as_deref())
    }

    fn marks(&self) -> impl Iterator<Item = Mark> {
        self.backup.iter().flat_map(|backup| backup.end().into_iter().chain(backup.mark()))
    }

    /// The last time at which it is known to have been written.
    fn last_sign(&self) -> Timestamp {
        self.marks().map(|mark| mark.time).chain(generation_start(&self.name)).max().unwrap_or_default()
    }

    /// pgBackRest exits with 0 if it cannot reach or decrypt the store, and has the error in the status of a stanza, which may be made up.
    fn check(&self) -> Result<(), String> {
        let message = self.repo.pointer("/0/status/message").and_then(serde_json::Value::as_str).unwrap_or_default();
        let has_failed = self.status.get("code").is_some_and(|code| code == 99);
        if has_failed { Err(format!("the store of archives cannot be read: {message}")) } else { Ok(()) }
    }

    /// Whether a base backup is being taken, perhaps for an agent that has since restarted.
    pub(super) fn is_locked(&self) -> bool {
        self.status.pointer("/lock/backup/held").is_some_and(|held| held == true)
    }
}

/// The generations of one volume.
#[derive(Debug)]
pub(super) struct Catalog {
    /// Those of this database's history, oldest first.
    pub(super) own: Vec<Stanza>,
    foreign: Vec<Stanza>,
    cluster: String,
}

/// Whether a generation is of this database's history.
///
/// What another cluster began after the first generation that the servers know is not: a rehearsal, or a former cluster that came back.
/// Of the earlier ones, a label must name a predecessor. One without a label is a rehearsal's if an earlier generation went on beside it.
fn is_own(stanza: &Stanza, all: &[Stanza], history: &ArchiveHistory) -> bool {
    if history.generations.contains(&stanza.name) || stanza.cluster() == Some(&history.cluster) {
        return true;
    }
    let outlasts = |earlier: &Stanza| earlier.name < stanza.name && Some(earlier.last_sign()) > generation_start(&stanza.name);
    let is_inherited = match stanza.cluster() {
        Some(cluster) => history.predecessors.iter().any(|id| id == cluster),
        None => !all.iter().any(outlasts),
    };
    is_inherited && history.generations.iter().all(|known| stanza.name < *known)
}

impl Catalog {
    /// Reads the output of `pgbackrest info`. Without a history, every generation counts.
    pub(super) fn parse(json: &str, history: Option<&ArchiveHistory>) -> Result<Self, String> {
        let mut all: Vec<Stanza> = serde_json::from_str(json).map_err(|error| format!("pgbackrest info: {error}"))?;
        all.iter().filter(|stanza| stanza.name == "[invalid]").try_for_each(Stanza::check)?;
        all.retain(|stanza| generation_start(&stanza.name).is_some());
        all.sort_by(|a, b| a.name.cmp(&b.name));
        let verdicts: Vec<bool> = all.iter().map(|stanza| history.is_none_or(|history| is_own(stanza, &all, history))).collect();
        let (own, foreign): (Vec<_>, Vec<_>) = all.into_iter().zip(verdicts).partition(|(_, is_own)| *is_own);
        let [own, foreign]: [Vec<Stanza>; 2] = [own, foreign].map(|some| some.into_iter().map(|(stanza, _)| stanza).collect());
        // An earlier generation would pass for the archive's end.
        own.last().map_or(Ok(()), Stanza::check)?;
        Ok(Self { own, foreign, cluster: history.map(|history| history.cluster.clone()).unwrap_or_default() })
    }

    pub(super) fn stanza(&self, generation: &str) -> Option<&Stanza> {
        self.own.iter().find(|stanza| stanza.name == generation)
    }

    /// What changes as long as a generation without labels is written.
    pub(super) fn unlabelled_end(&self) -> Option<&str> {
        self.own.last().filter(|stanza| stanza.cluster().is_none())?.archive.last()?.max.as_deref()
    }

    /// Another cluster that writes here. `last_change` is when [`Self::unlabelled_end`] was last seen to change.
    ///
    /// A cluster that has written keeps the store. A recovered one begins only once its predecessor has fallen silent, so a rehearsal beside
    /// a living cluster only reads. An unrelated one never begins.
    pub(super) fn other_writer(&self, generation: &str, last_change: Timestamp, now: Timestamp) -> Option<OtherWriter> {
        let named = |stanza: &Stanza, is_owner| {
            let cluster = stanza.cluster().unwrap_or_default().chars().filter(|c| c.is_ascii_hexdigit() || *c == '-').take(36).collect();
            OtherWriter { cluster, is_owner }
        };
        let mut foreign = self.foreign.iter().filter(|stanza| !stanza.backup.is_empty());
        if self.own.iter().any(|stanza| stanza.name == generation || stanza.cluster() == Some(&self.cluster)) {
            return foreign.rfind(|stanza| now.since(stanza.last_sign()) < DAY).map(|stanza| named(stanza, false));
        }
        let Some(last) = self.own.last() else { return foreign.next_back().map(|stanza| named(stanza, true)) };
        let sign = if last.cluster().is_some() { last.last_sign() } else { last_change };
        (now.since(sign) < SILENT_AFTER).then(|| named(last, true))
    }

    /// Another generation that was last written before the retention began.
    pub(super) fn expired(&self, generation: &str, keep: Nanos, now: Timestamp) -> Option<&str> {
        let mut others = self.own.iter().chain(&self.foreign).filter(|stanza| stanza.name != generation);
        others.find(|stanza| now.since(stanza.last_sign()) > keep.saturating_add(DAY)).map(|stanza| stanza.name.as_str())
    }

    /// Where the recovery to a time begins. An unset time means the archive's end.
    pub(super) fn start(&self, time: Timestamp) -> Option<Start<'_>> {
        let is_before = |own: Timestamp| time.is_never() || own <= time;
        let (stanza, backup) =
            self.own.iter().rev().find_map(|stanza| Some((stanza, stanza.backup.iter().rfind(|backup| is_before(backup.ready()))?)))?;
        let mark = match time.is_never() {
            true => stanza.marks().max_by_key(|mark| mark.time),
            false => stanza.marks().filter(|mark| mark.time >= time).min_by_key(|mark| mark.time),
        };
        let next = self.own.iter().flat_map(|stanza| &stanza.backup).map(BaseBackup::ready).filter(|ready| !is_before(*ready)).min();
        Some(Start { stanza, backup, mark, next })
    }

    /// The first time that can be restored.
    pub(super) fn beginning(&self) -> Option<Timestamp> {
        self.own.iter().flat_map(|stanza| &stanza.backup).map(BaseBackup::ready).min()
    }
}

/// The beginning of a recovery.
pub(super) struct Start<'a> {
    pub(super) stanza: &'a Stanza,
    pub(super) backup: &'a BaseBackup,
    /// What proves that the log reaches the wanted time, even if no commit follows that. For the archive's end, the last such proof.
    pub(super) mark: Option<Mark>,
    /// The first time after the wanted one that has a base backup of its own.
    pub(super) next: Option<Timestamp>,
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::managed_database::generation_at;
    use serde_json::{Value, json};

    pub(in super::super) fn segment(timeline: u32, number: u64) -> String {
        format!("{timeline:08X}{:08X}{:08X}", number / 256, number % 256)
    }

    /// A base backup that ends at `time` in `number`, and is marked until a time in a segment.
    pub(in super::super) fn backup(time: i64, number: u64, cluster: Option<&str>, mark: Option<(i64, u64)>) -> Value {
        let until = mark.map(|(time, number)| format!("{time} 0/{number:X} {}", segment(1, number))).unwrap_or_default();
        let name = segment(1, number);
        json!({ "label": format!("b{time}"), "type": "full", "timestamp": { "start": time, "stop": time - 1 }, "lsn": { "start": "0/1", "stop": "0/2" },
            "archive": { "start": name, "stop": name }, "annotation": { "floe-cluster": cluster, "floe-until": until } })
    }

    pub(in super::super) fn name(start: i64) -> String {
        generation_at(seconds(start))
    }

    fn catalog(stanzas: &[(i64, Option<&str>, i64)], known: &[i64]) -> Catalog {
        let stanza = |(start, cluster, end): &(i64, Option<&str>, i64)| json!({ "name": name(*start), "backup": [backup(start + 10, 1, *cluster, None), backup(*end, 2, *cluster, None)] });
        let mut history = ArchiveHistory::default();
        (history.cluster, history.predecessors) = ("aa".to_owned(), vec!["bb".to_owned()]);
        history.generations = known.iter().map(|start| name(*start)).collect();
        Catalog::parse(&stanzas.iter().map(stanza).collect::<Value>().to_string(), Some(&history)).unwrap()
    }

    fn latest(catalog: &Catalog) -> String {
        catalog.start(Timestamp::NEVER).unwrap().stanza.name.clone()
    }

    #[test]
    fn a_restore_never_takes_a_rehearsals_generation() {
        for rehearsal in [Some("cc"), None] {
            // In production, and in a real recovery, which knows no generation.
            for (production, known) in [(Some("aa"), &[1000][..]), (None, &[1000]), (Some("bb"), &[]), (None, &[])] {
                let catalog = catalog(&[(1000, production, 5000), (2000, rehearsal, 3000)], known);
                assert_eq!(latest(&catalog), name(1000), "{production:?} {rehearsal:?}");
                assert_eq!(catalog.start(seconds(2500)).unwrap().stanza.name, name(1000));
            }
        }
        // Production has taken no base backup since the rehearsal.
        assert_eq!(latest(&catalog(&[(1000, None, 1500), (2000, None, 3000)], &[1000])), name(1000));
        // The former cluster has come back, and has been restored.
        assert_eq!(latest(&catalog(&[(1000, Some("bb"), 1500), (2000, Some("aa"), 2500), (3000, Some("bb"), 3500)], &[2000])), name(2000));
    }

    #[test]
    fn the_generations_of_predecessors_and_of_the_last_release_stay_restorable() {
        let stanzas = [(1000, None, 1500), (2000, None, 2500), (3000, Some("bb"), 3500), (4000, Some("aa"), 4500)];
        let catalog = catalog(&stanzas, &[5000]);
        for (start, ..) in stanzas {
            assert_eq!(catalog.start(seconds(start + 100)).unwrap().stanza.name, name(start));
        }
        assert!(catalog.start(seconds(1005)).is_none());
        assert_eq!(catalog.start(seconds(1700)).unwrap().next, Some(seconds(2010)));
    }

    #[test]
    fn a_cluster_begins_to_write_only_after_a_predecessor_that_has_fallen_silent() {
        let writer = |stanzas: &[(i64, Option<&str>, i64)], last_change, now| {
            let found = catalog(stanzas, &[4000]).other_writer(&name(4000), seconds(last_change), seconds(now));
            found.map(|other| (other.cluster, other.is_owner))
        };
        assert_eq!(writer(&[], 0, 5000), None);
        assert_eq!(writer(&[(1000, Some("bb"), 4950)], 0, 5000), Some(("bb".to_owned(), true)));
        assert_eq!(writer(&[(1000, Some("bb"), 3000)], 5000, 5000), None);
        assert_eq!(writer(&[(1000, None, 3000)], 4950, 5000), Some((String::new(), true)));
        assert_eq!(writer(&[(1000, None, 3000)], 4000, 5000), None);
        assert_eq!(writer(&[(1000, Some("cc"), 1500)], 0, 500_000), Some(("cc".to_owned(), true)));
        // Neither its own last generation nor a rehearsal's keeps it from writing.
        assert_eq!(writer(&[(1000, Some("aa"), 3990)], 0, 4000), None);
        assert_eq!(writer(&[(1000, Some("bb"), 3000), (2000, Some("cc"), 4990)], 0, 5000), None);
        assert_eq!(writer(&[(4000, Some("aa"), 4990), (4500, Some("cc"), 4990)], 0, 5000), Some(("cc".to_owned(), false)));
    }

    #[test]
    fn a_store_that_cannot_be_read_is_not_an_empty_one() {
        let info = json!([{ "name": "[invalid]", "status": { "code": 99, "message": "other" },
            "repo": [{ "status": { "code": 99, "message": "[HostConnectError] unable to connect" } }] }]);
        assert!(Catalog::parse(&info.to_string(), None).unwrap_err().contains("unable to connect"));
    }
}
