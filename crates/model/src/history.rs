//! The usage history that each node keeps: a fixed set of series, at three resolutions.

use crate::{JobId, Namespace, Nanos, NodeId, Timestamp, traffic::RequestCounts};

/// How long history is kept.
pub const RETENTION: Nanos = Nanos::from_hours(14 * 24);
/// Each resolution, with how long it is kept. The finest is first.
pub const RESOLUTIONS: [(Nanos, Nanos); 3] =
    [(Nanos::from_mins(1), Nanos::from_hours(24)), (Nanos::from_mins(10), Nanos::from_hours(72)), (Nanos::from_hours(1), RETENTION)];
/// Node attribute of agents that keep history and, on an ingress node, count requests, compress and serve maintenance pages.
pub const KEEPS_HISTORY: &str = "floe.history";
/// Node attribute: one line for each file system that will soon be full.
pub const DISKS_FILLING: &str = "unique.storage.filling";
/// A range gets the finest resolution that gives at most this many points.
const MAX_POINTS: i64 = 450;
const MIB: u64 = 1 << 20;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

string_enum! {
    /// What a series describes.
    pub enum SeriesKind { Node = "node", Disk = "disk", Site = "site", Task = "task" }
}

wire! {
    /// Identifies a series. A task's series covers all its instances, and all runs of a periodic or parameterized job.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct SeriesKey {
        "Kind" kind: SeriesKind,
        #[serde(skip_serializing_if = "is_default")]
        "Namespace" namespace: Namespace,
        /// For a site, a job that serves it now.
        #[serde(skip_serializing_if = "is_default")]
        "JobID" job_id: JobId,
        #[serde(skip_serializing_if = "is_default")]
        "Group" group: String,
        /// Set for nodes and disks.
        #[serde(skip_serializing_if = "is_default")]
        "NodeName" node_name: String,
        #[serde(skip_serializing_if = "is_default")]
        "NodeID" node_id: NodeId,
        /// The task, the host name or the mount point.
        #[serde(skip_serializing_if = "is_default")]
        "Name" name: String,
        #[serde(skip_serializing_if = "is_default")]
        "Service" service: String,
    }

    /// What was measured over some time. A task's CPU and memory are per instance. Zeros are left out.
    pub struct Figures {
        /// The measured time in milliseconds. For a task, that of all instances together.
        "Millis" millis: u64,
        /// The mean, in MHz.
        #[serde(skip_serializing_if = "is_default")]
        "CPU" cpu_mhz: f64,
        /// The highest mean of 10 seconds.
        #[serde(skip_serializing_if = "is_default")]
        "CPUPeak" cpu_peak_mhz: f64,
        /// For a node, its capacity.
        #[serde(skip_serializing_if = "is_default")]
        "CPUReserved" cpu_reserved_mhz: u64,
        #[serde(skip_serializing_if = "is_default")]
        "ThrottledMillis" throttled_ms: u64,
        /// The mean in bytes, without page cache.
        #[serde(skip_serializing_if = "is_default")]
        "Memory" memory_bytes: u64,
        #[serde(skip_serializing_if = "is_default")]
        "MemoryPeak" memory_peak_bytes: u64,
        /// For a node, its capacity.
        #[serde(skip_serializing_if = "is_default")]
        "MemoryReserved" memory_reserved_bytes: u64,
        /// Restarts in place, and replacements of failed allocations.
        #[serde(skip_serializing_if = "is_default")]
        "Restarts" restarts: u64,
        #[serde(skip_serializing_if = "is_default")]
        "OOMKills" oom_kills: u64,
        /// The highest, in bytes.
        #[serde(skip_serializing_if = "is_default")]
        "DiskUsed" disk_used_bytes: u64,
        #[serde(skip_serializing_if = "is_default")]
        "DiskSize" disk_size_bytes: u64,
        #[serde(skip_serializing_if = "is_default")]
        "Requests" requests: RequestCounts,
    }
}

/// The resolution for a range.
pub fn resolution(since: Timestamp, until: Timestamp, now: Timestamp) -> Nanos {
    let [finer @ .., (coarsest, _)] = RESOLUTIONS;
    let fits = |(step, kept): &(Nanos, Nanos)| now.since(since) <= *kept && until.since(since).0 / step.0 <= MAX_POINTS;
    finer.into_iter().find(fits).map_or(coarsest, |(step, _)| step)
}

/// The start of the interval that contains `time`.
pub fn interval_start(time: Timestamp, step: Nanos) -> Timestamp {
    Timestamp(time.0.max(0) / step.0.max(1) * step.0)
}

impl Figures {
    /// Adds the figures of another time or instance.
    pub fn add(&mut self, more: &Self) {
        let (own, other) = (u128::from(self.millis), u128::from(more.millis));
        let total = (own + other).max(1);
        self.cpu_mhz = (self.cpu_mhz * own as f64 + more.cpu_mhz * other as f64) / total as f64;
        self.cpu_peak_mhz = self.cpu_peak_mhz.max(more.cpu_peak_mhz);
        let memory = (u128::from(self.memory_bytes) * own).saturating_add(u128::from(more.memory_bytes) * other) / total;
        self.memory_bytes = u64::try_from(memory).unwrap_or(u64::MAX);
        for (sum, value) in [
            (&mut self.millis, more.millis),
            (&mut self.throttled_ms, more.throttled_ms),
            (&mut self.restarts, more.restarts),
            (&mut self.oom_kills, more.oom_kills),
        ] {
            *sum = sum.saturating_add(value);
        }
        for (highest, value) in [
            (&mut self.cpu_reserved_mhz, more.cpu_reserved_mhz),
            (&mut self.memory_peak_bytes, more.memory_peak_bytes),
            (&mut self.memory_reserved_bytes, more.memory_reserved_bytes),
            (&mut self.disk_used_bytes, more.disk_used_bytes),
            (&mut self.disk_size_bytes, more.disk_size_bytes),
        ] {
            *highest = value.max(*highest);
        }
        self.requests.add(&more.requests);
    }

    /// A task's `memory`: a quarter above the peak. After a kill the need is unknown, so it is twice the peak.
    pub fn suggested_memory_mb(&self) -> u64 {
        let peak = self.memory_peak_bytes.div_ceil(MIB);
        (peak + if self.oom_kills > 0 { peak } else { peak.div_ceil(4) }).max(1).next_multiple_of(16)
    }

    /// A task's `cpu`: twice the mean, but not above the peak. A task may use idle cores beyond its reservation.
    pub fn suggested_cpu_mhz(&self) -> f64 {
        ((self.cpu_mhz * 2.0).min(self.cpu_peak_mhz) / 50.0).ceil().max(1.0) * 50.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_are_weighted_by_time_and_peaks_are_kept() {
        let of = |millis, value: u64| Figures {
            millis,
            cpu_mhz: value as f64,
            cpu_peak_mhz: value as f64,
            memory_bytes: value * MIB,
            memory_peak_bytes: value * MIB,
            ..Figures::default()
        };
        let mut all = Figures::default();
        for figures in [of(3, 100), of(1, 500), Figures { restarts: 1, ..Figures::default() }] {
            all.add(&figures);
        }
        assert_eq!(all, Figures { cpu_mhz: 200.0, memory_bytes: 200 * MIB, restarts: 1, ..of(4, 500) });
        assert_eq!((all.suggested_cpu_mhz(), all.suggested_memory_mb()), (400.0, 640));
        assert_eq!(Figures { oom_kills: 1, ..of(1, 32) }.suggested_memory_mb(), 64);
    }

    #[test]
    fn long_and_old_ranges_are_coarser() {
        let ago = |hours: i64| Timestamp(Nanos::from_hours(1_000 - hours).0);
        for (since, until, minutes) in [(6, 0, 1), (12, 0, 10), (12, 10, 1), (30, 29, 10), (168, 0, 60), (999, 0, 60)] {
            assert_eq!(resolution(ago(since), ago(until), ago(0)), Nanos::from_mins(minutes), "{since}h to {until}h ago");
        }
    }
}
