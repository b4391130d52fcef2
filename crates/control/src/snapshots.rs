//! Scheduled backups: their timing, file names and retention.
//!
//! The directory or bucket listing is the only state, so the schedule survives a restart, and a new leader that shares the storage resumes
//! it. Files with other names are left alone.

use floe_model::{Nanos, Timestamp};

/// Default interval between backups.
pub const INTERVAL: Nanos = Nanos::from_hours(1);
/// Minimum interval between backups.
pub const MIN_INTERVAL: Nanos = Nanos::from_secs(1);
/// Default number of backups to keep.
pub const RETAIN: usize = 30;
/// Number of backups to keep of those that follow migrations.
const RETAIN_AFTER_MIGRATIONS: usize = 5;
/// Default file name prefix.
pub const PREFIX: &str = "floe";

/// Number of cluster ID characters in a file name. They separate the backups of clusters that share a directory.
const CLUSTER_CHARS: usize = 12;
const SUFFIX: &str = ".snap";

/// Backup interval, retention and naming.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// See [`INTERVAL`].
    pub interval: Nanos,
    /// See [`RETAIN`].
    pub retain: usize,
    /// See [`PREFIX`].
    pub prefix: String,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { interval: INTERVAL, retain: RETAIN, prefix: PREFIX.to_owned() }
    }
}

/// A backup, as parsed from its file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backup {
    /// The creation time, to the second.
    pub created: Timestamp,
    /// The index of the last change that it contains.
    pub index: u64,
    /// The file name.
    pub name: String,
}

impl Schedule {
    /// The series of backups that follow migrations. It has its own names and retention, and so displaces no scheduled backup.
    #[must_use]
    pub fn after_migrations(&self) -> Self {
        Self { interval: self.interval, retain: RETAIN_AFTER_MIGRATIONS, prefix: format!("{}-migration", self.prefix) }
    }

    /// The common prefix of the cluster's backup file names.
    pub fn stem(&self, cluster_id: &str) -> String {
        format!("{}-{}-", self.prefix, cluster_id.get(..CLUSTER_CHARS).unwrap_or(cluster_id))
    }

    /// The file name of a backup.
    pub fn name(&self, cluster_id: &str, created: Timestamp, index: u64) -> String {
        format!("{}{}-{index}{SUFFIX}", self.stem(cluster_id), format_time(created))
    }

    /// Parses a file name. Returns `None` for any name that [`Schedule::name`] would not produce.
    pub fn parse(&self, cluster_id: &str, name: &str) -> Option<Backup> {
        let mut parts = name.strip_suffix(SUFFIX)?.rsplitn(3, '-');
        let (index, created) = (parts.next()?.parse().ok()?, parse_time(parts.next()?)?);
        (self.name(cluster_id, created, index) == name).then(|| Backup { created, index, name: name.to_owned() })
    }

    /// The cluster's backups among `names`, oldest first.
    pub fn backups<'a>(&self, cluster_id: &str, names: impl Iterator<Item = &'a str>) -> Vec<Backup> {
        let mut backups: Vec<Backup> = names.filter_map(|name| self.parse(cluster_id, name)).collect();
        backups.sort();
        backups
    }

    /// When the next backup is due. Backups dated more than an interval in the future were taken before the clock was set back, and are
    /// ignored.
    pub fn due(&self, backups: &[Backup], now: Timestamp) -> Timestamp {
        let last = backups.iter().map(|k| k.created).filter(|created| !self.is_in_future(*created, now)).max();
        last.map_or(now, |last| last.plus(self.interval))
    }

    /// The backups to delete: all but the newest [`Schedule::retain`]. Future-dated backups, taken before the clock was set back, are
    /// deleted first; otherwise new backups would never count as the newest.
    pub fn to_prune(&self, backups: &[Backup], now: Timestamp) -> Vec<Backup> {
        let mut order = backups.to_vec();
        order.sort_by_key(|k| (!self.is_in_future(k.created, now), k.created));
        order.truncate(backups.len().saturating_sub(self.retain));
        order
    }

    fn is_in_future(&self, created: Timestamp, now: Timestamp) -> bool {
        created > now.plus(self.interval)
    }
}

/// Formats a time to the second, without characters that are unsuitable for file names.
fn format_time(time: Timestamp) -> String {
    let seconds = Timestamp(time.0.div_euclid(1_000_000_000) * 1_000_000_000);
    seconds.to_string().replace(['-', ':'], "")
}

/// Parses the output of [`format_time`].
fn parse_time(text: &str) -> Option<Timestamp> {
    let time: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "0123456789abcdef0123";

    fn at(s: i64) -> Timestamp {
        Timestamp(1_700_000_000_000_000_000).plus(Nanos::from_secs(s))
    }

    fn backups_at(schedule: &Schedule, times: &[i64]) -> Vec<Backup> {
        let names: Vec<String> = times.iter().map(|s| schedule.name(CLUSTER, at(*s), 7)).collect();
        schedule.backups(CLUSTER, names.iter().map(String::as_str))
    }

    #[test]
    fn parse_accepts_only_generated_names() {
        let schedule = Schedule { prefix: "my-prod".to_owned(), ..Schedule::default() };
        let name = schedule.name(CLUSTER, at(0).plus(Nanos(999_999_999)), 4711);
        assert_eq!(name, "my-prod-0123456789ab-20231114T221320Z-4711.snap");
        assert_eq!(schedule.parse(CLUSTER, &name), Some(Backup { created: at(0), index: 4711, name: name.clone() }));
        assert_eq!(schedule.parse("other-cluster-x", &name), None, "another cluster's backup");
        assert_eq!(Schedule::default().parse(CLUSTER, &name), None, "another prefix");
        for other in [
            "my-prod-0123456789ab-20231114T221320Z-04711.snap",
            "my-prod-0123456789ab-20231114T221320Z-+4711.snap",
            "my-prod-0123456789ab-20231114T221320Z-4711.snap.bak",
            "my-prod-0123456789ab-20231114T221320Z-4711",
            "my-prod-0123456789ab-20231314T221320Z-4711.snap",
            "my-prod-0123456789ab-2023-11-14T22:13:20Z-4711.snap",
            "my-prod-0123456789ab--4711.snap",
            ".my-prod-0123456789ab-20231114T221320Z-4711.snap",
            "backup.snap",
            ".snap",
            "",
        ] {
            assert_eq!(schedule.parse(CLUSTER, other), None, "{other}");
        }
    }

    #[test]
    fn next_backup_is_due_one_interval_after_last() {
        let schedule = Schedule { interval: Nanos::from_secs(60), ..Schedule::default() };
        assert_eq!(schedule.due(&[], at(5)), at(5));
        assert_eq!(schedule.due(&backups_at(&schedule, &[0, -60, -120]), at(5)), at(60));
        assert_eq!(schedule.due(&backups_at(&schedule, &[65, 0]), at(5)), at(125), "small clock skew");
        assert_eq!(schedule.due(&backups_at(&schedule, &[66, 0]), at(5)), at(60), "backward clock step");
        assert_eq!(schedule.due(&backups_at(&schedule, &[66]), at(5)), at(5));
    }

    #[test]
    fn oldest_backups_are_pruned() {
        let schedule = Schedule { retain: 2, interval: Nanos::from_secs(60), ..Schedule::default() };
        let pruned = |times: &[i64]| schedule.to_prune(&backups_at(&schedule, times), at(5)).iter().map(|k| k.created).collect::<Vec<_>>();
        assert!(pruned(&[]).is_empty() && pruned(&[3, 1]).is_empty());
        assert_eq!(pruned(&[3, 1, 2]), [at(1)]);
        assert_eq!(pruned(&[100, 3, 200, 1]), [at(100), at(200)], "the clock was set back");
    }
}
