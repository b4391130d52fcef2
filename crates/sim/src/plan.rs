//! The parameters that a seed determines up front: number of servers, fault kinds and duration.
//!
//! Each seed enables only some fault kinds, because a cluster in which everything fails constantly makes little progress.

use floe_store::fake_disk::SeededRng;
use std::time::Duration;

/// The kinds of injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Immediate power loss.
    Crash,
    /// Power loss after a random number of task polls, so at any await point.
    CrashAtStep,
    /// Power loss during an upcoming disk operation, in the middle of a transaction or snapshot.
    CrashOnDisk,
    /// All servers lose power at once.
    Blackout,
    /// Graceful shutdown.
    Stop,
    /// The disk is full.
    FullDisk,
    /// A sync fails.
    FailedSync,
    /// The disk is slow.
    SlowDisk,
    /// A bit flips on a stopped server's disk.
    BitFlip,
    /// A stopped server loses its disk.
    LostLog,
    /// The server is paused for a while.
    Pause,
    /// The wall clock jumps.
    ClockJump,
    /// Messages are delayed, dropped or duplicated, and connections break.
    FlakyNetwork,
    /// One server is partitioned from all others.
    Isolation,
    /// One server can only send or only receive.
    OneWay,
    /// Two partitions are connected only through one server.
    Bridge,
    /// The cluster is split into two partitions.
    Split,
    /// A leadership transfer is requested.
    Transfer,
    /// A member is removed and another joins.
    Replace,
    /// A snapshot is requested.
    Snapshot,
    /// One server is isolated until the others have purged the entries that it lacks, so it needs a snapshot.
    LeftBehind,
    /// Power loss while a server receives or installs a snapshot.
    CrashInInstall,
    /// A backup is taken or restored.
    Restore,
    /// A node stops communicating for a while.
    NodeSilent,
    /// A node and the leader fail together.
    NodeWithLeader,
    /// A scheduler worker's computation is dropped, as if its thread had panicked.
    LostWork,
    /// The leader is paused while a scheduler worker computes a plan, for long enough that another leader is elected.
    PauseInWork,
    /// The leader is partitioned while only its log has the final entry of a restore.
    CutInRestore,
    /// Two members are replaced at once.
    TwoReplaced,
}

/// All fault kinds with their relative weights.
const FAULTS: &[(Fault, u64)] = &[
    (Fault::Crash, 6),
    (Fault::CrashAtStep, 4),
    (Fault::CrashOnDisk, 6),
    (Fault::Blackout, 2),
    (Fault::Stop, 1),
    (Fault::FullDisk, 2),
    (Fault::FailedSync, 2),
    (Fault::SlowDisk, 2),
    (Fault::BitFlip, 1),
    (Fault::LostLog, 1),
    (Fault::Pause, 3),
    (Fault::ClockJump, 1),
    (Fault::FlakyNetwork, 4),
    (Fault::Isolation, 4),
    (Fault::OneWay, 3),
    (Fault::Bridge, 2),
    (Fault::Split, 3),
    (Fault::Transfer, 2),
    (Fault::Replace, 3),
    (Fault::Snapshot, 2),
    (Fault::LeftBehind, 5),
    (Fault::CrashInInstall, 5),
    (Fault::Restore, 5),
    (Fault::NodeSilent, 3),
    (Fault::NodeWithLeader, 3),
    (Fault::LostWork, 4),
    (Fault::PauseInWork, 4),
    (Fault::CutInRestore, 4),
    (Fault::TwoReplaced, 3),
];

impl Fault {
    /// The key under which a run counts this fault when it takes effect.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Crash => "fault: crash",
            Self::CrashAtStep => "fault: crash at a step",
            Self::CrashOnDisk => "fault: crash on disk",
            Self::Blackout => "fault: blackout",
            Self::Stop => "fault: stop",
            Self::FullDisk => "fault: full disk",
            Self::FailedSync => "fault: failed sync",
            Self::SlowDisk => "fault: slow disk",
            Self::BitFlip => "fault: bit flip",
            Self::LostLog => "fault: lost log",
            Self::Pause => "fault: pause",
            Self::ClockJump => "fault: clock jump",
            Self::FlakyNetwork => "fault: weather",
            Self::Isolation => "fault: isolation",
            Self::OneWay => "fault: one way",
            Self::Bridge => "fault: bridge",
            Self::Split => "fault: split",
            Self::Transfer => "fault: transfer",
            Self::Replace => "fault: replace",
            Self::Snapshot => "fault: snapshot",
            Self::LeftBehind => "fault: left behind",
            Self::CrashInInstall => "fault: crash in mid-install",
            Self::Restore => "fault: restore",
            Self::NodeSilent => "fault: node silent",
            Self::NodeWithLeader => "fault: node with leader",
            Self::LostWork => "fault: lost work",
            Self::PauseInWork => "fault: pause in work",
            Self::CutInRestore => "fault: cut off in a restore",
            Self::TwoReplaced => "fault: two replaced at once",
        }
    }

    /// The names of all fault kinds.
    pub(crate) fn names() -> Vec<&'static str> {
        FAULTS.iter().map(|(fault, _)| fault.name()).collect()
    }
}

/// The first of the seeds that only isolate servers, and cut the power after rare events such as a truncation.
pub const FIRST_TRUNCATION_SEED: u64 = 10_000_000_000;
/// The first of the seeds that only cut off the leader in a restore.
pub const FIRST_RESTORE_SEED: u64 = 11_000_000_000;
/// The first of the seeds that only replace two members at once.
pub const FIRST_MEMBERSHIP_SEED: u64 = 12_000_000_000;

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) servers: usize,
    /// Number of client nodes. With none, the leader control loop does not run either.
    pub(crate) nodes: usize,
    pub(crate) snapshot_entries: u64,
    /// Snapshot bytes per message.
    pub(crate) chunk_bytes: usize,
    /// Whether the log caches written entries in memory.
    pub(crate) keeps_tail: bool,
    pub(crate) faults: Vec<(Fault, u64)>,
    /// Whether servers may lose power right after a rare event, such as an election or a snapshot.
    pub(crate) crashes_after_events: bool,
    /// Whether the run ends with a permanent loss of quorum and a recovery.
    pub(crate) loses_quorum: bool,
    /// Duration of the fault phase.
    pub(crate) duration: Duration,
    /// Maximum time between two faults, in milliseconds.
    pub(crate) fault_interval_ms: u64,
    /// Maximum time between two operations of a client, in milliseconds.
    pub(crate) think_ms: u64,
    pub(crate) keys: u64,
    pub(crate) disk_ms: u64,
}

impl Plan {
    pub(crate) fn generate(rng: &mut SeededRng) -> Self {
        const SERVERS: [usize; 10] = [1, 2, 3, 3, 3, 3, 3, 4, 5, 5];
        let pick = |rng: &mut SeededRng, limit: usize| usize::try_from(rng.below(limit as u64)).unwrap_or(0);
        let servers = SERVERS.get(pick(rng, SERVERS.len())).copied().unwrap_or(3);
        let faults = FAULTS.iter().filter(|_| rng.below(5) < 2).copied().collect::<Vec<_>>();
        Self {
            servers,
            nodes: if rng.below(2) == 0 { 0 } else { 2 + pick(rng, 3) },
            snapshot_entries: 5 + rng.below(40),
            chunk_bytes: 256 << pick(rng, 12),
            keeps_tail: rng.below(2) == 0,
            faults: if faults.is_empty() { FAULTS.iter().take(2).copied().collect() } else { faults },
            crashes_after_events: rng.below(3) == 0,
            loses_quorum: servers > 1 && rng.below(4) == 0,
            duration: Duration::from_secs(6 + rng.below(10)),
            fault_interval_ms: 200 + rng.below(2000),
            think_ms: 20 + rng.below(300),
            keys: 1 + rng.below(5),
            disk_ms: 1 + rng.below(8),
        }
    }

    /// Narrows the plan to one fault, for the seeds that look for a bug which a mix of faults rarely shows.
    pub(crate) fn focus(self, seed: u64) -> Self {
        let fault = match seed {
            0..FIRST_TRUNCATION_SEED => return self,
            FIRST_TRUNCATION_SEED..FIRST_RESTORE_SEED => Fault::Isolation,
            FIRST_RESTORE_SEED..FIRST_MEMBERSHIP_SEED => Fault::CutInRestore,
            FIRST_MEMBERSHIP_SEED.. => Fault::TwoReplaced,
        };
        let truncates = fault == Fault::Isolation;
        // A snapshot would replace the log instead of truncating it.
        let snapshot_entries = if truncates { 400 } else { self.snapshot_entries };
        let faults = vec![(fault, 1)];
        Self { servers: 3, nodes: 0, snapshot_entries, faults, crashes_after_events: truncates, loses_quorum: false, ..self }
    }

    /// Whether this fault kind is enabled.
    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(kind, _)| *kind == fault)
    }

    /// Picks an enabled fault kind by weight.
    pub(crate) fn fault(&self, rng: &mut SeededRng) -> Option<Fault> {
        let total = self.faults.iter().map(|(_, weight)| weight).sum();
        let mut at = rng.below(total);
        for (fault, weight) in &self.faults {
            if at < *weight {
                return Some(*fault);
            }
            at -= weight;
        }
        None
    }
}
