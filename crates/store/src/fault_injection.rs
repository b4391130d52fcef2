//! Bugs that can be injected to verify that the simulation detects them.
//!
//! They are compiled in only with the feature `planted-bugs`, which only floe-sim enables; the binary refuses to build with it. Without the
//! feature, [`is_on`] is a constant `false` and the buggy code is optimized away.

/// An injectable bug. Each is of a kind that occurs in real systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bug {
    /// Entries are acknowledged before they are durable.
    AckBeforeFsync,
    /// A vote is granted but not persisted.
    VoteNotSynced,
    /// Truncated entries stay on disk.
    TruncationNotWritten,
    /// A failed sync is treated as successful.
    FailedSyncIgnored,
    /// The last entry of every append is not written.
    AppendLosesEntry,
    /// A snapshot is renamed into place without being synced.
    SnapshotNotSynced,
    /// A leader serves reads without confirming its leadership.
    MissingReadIndex,
    /// A follower serves reads from its local state.
    FollowerServesReads,
    /// A snapshot omits the membership.
    SnapshotWithoutMembership,
    /// A snapshot is installed without its state.
    SnapshotStateNotInstalled,
    /// An entry is applied twice.
    DoubleApply,
    /// The first command after the snapshot that a server starts from is skipped.
    EntryAfterSnapshotSkipped,
    /// A forwarded request with an unknown outcome is forwarded again.
    ForwardRetriedAfterUnknownOutcome,
    /// A proposal that the network delivers twice is applied twice.
    DuplicateProposalApplied,
    /// A follower that does not respond is counted as having the entries.
    LostResponseIsSuccess,
    /// A quorum is one voter short of a majority: the first peer is counted as having the entries, whether or not it responds.
    QuorumOffByOne,
    /// A server that lost its log votes under its old ID.
    LostLogVotes,
    /// A candidate receives votes even if its log is behind.
    ShortLogGetsVotes,
    /// After a restart, the whole log is treated as committed.
    WholeLogIsCommitted,
    /// A request interrupted by shutdown is reported as not executed.
    InterruptedReportedAsRejected,
    /// A new member becomes a voter immediately.
    LearnerIsVoter,
    /// A server is promoted to voter even if it is behind or unreachable.
    PromotionUnchecked,
    /// One membership change removes two voters.
    TwoVotersLeaveAtOnce,
    /// A membership change is based on the membership at request time, ignoring later changes.
    ChangeUsesStaleMembership,
    /// An elected server acts as leader before it has applied the earlier entries.
    UnconfirmedLeaderActs,
    /// A recovered cluster keeps the old cluster ID.
    RecoveryKeepsCluster,
    /// A restore whose last entry was lost with the leader is reported as complete.
    LostRestoreReportedComplete,
    /// The leader control loop keeps its state from before a restore.
    LeaderMissesRestore,
    /// A decision of the leader control loop is forwarded to the next leader.
    LeaderDecisionForwarded,
    /// A new leader starts no heartbeat timers for nodes.
    NewLeaderSkipsHeartbeatTimers,
    /// An evaluation that a worker nacked is treated as complete.
    NackedEvaluationCompleted,
    /// A new leader does not resume unfinished evaluations.
    NewLeaderDropsEvaluations,
    /// A move does not copy what was written during its first copy.
    FinalCopySkipped,
    /// A CSI volume counts as detached although the call failed.
    FailedDetachIgnored,
    /// Another machine than the drained one is deleted.
    WrongMachineDeleted,
    /// A notification counts as delivered although the call failed.
    FailedDeliveryIgnored,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Bug; 36] = [
        Bug::AckBeforeFsync,
        Bug::VoteNotSynced,
        Bug::TruncationNotWritten,
        Bug::FailedSyncIgnored,
        Bug::AppendLosesEntry,
        Bug::SnapshotNotSynced,
        Bug::MissingReadIndex,
        Bug::FollowerServesReads,
        Bug::SnapshotWithoutMembership,
        Bug::SnapshotStateNotInstalled,
        Bug::DoubleApply,
        Bug::EntryAfterSnapshotSkipped,
        Bug::ForwardRetriedAfterUnknownOutcome,
        Bug::DuplicateProposalApplied,
        Bug::LostResponseIsSuccess,
        Bug::QuorumOffByOne,
        Bug::LostLogVotes,
        Bug::ShortLogGetsVotes,
        Bug::WholeLogIsCommitted,
        Bug::InterruptedReportedAsRejected,
        Bug::LearnerIsVoter,
        Bug::PromotionUnchecked,
        Bug::TwoVotersLeaveAtOnce,
        Bug::ChangeUsesStaleMembership,
        Bug::UnconfirmedLeaderActs,
        Bug::RecoveryKeepsCluster,
        Bug::LostRestoreReportedComplete,
        Bug::LeaderMissesRestore,
        Bug::LeaderDecisionForwarded,
        Bug::NewLeaderSkipsHeartbeatTimers,
        Bug::NackedEvaluationCompleted,
        Bug::NewLeaderDropsEvaluations,
        Bug::FinalCopySkipped,
        Bug::FailedDetachIgnored,
        Bug::WrongMachineDeleted,
        Bug::FailedDeliveryIgnored,
    ];
}

/// Whether this build supports injecting bugs.
pub const ENABLED: bool = cfg!(feature = "planted-bugs");

/// Whether a bug is enabled on this thread.
#[cfg(not(feature = "planted-bugs"))]
pub const fn is_on(_bug: Bug) -> bool {
    false
}

#[cfg(feature = "planted-bugs")]
pub use enabled::{InjectedBug, is_on};

#[cfg(feature = "planted-bugs")]
mod enabled {
    use super::Bug;
    use std::cell::Cell;

    thread_local! {
        static ON: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Whether a bug is enabled on this thread.
    pub fn is_on(bug: Bug) -> bool {
        ON.get() == Some(bug)
    }

    /// Guard that keeps a bug enabled on this thread until it is dropped.
    pub struct InjectedBug(());

    impl InjectedBug {
        /// Enables `bug`, replacing any other.
        pub fn enable(bug: Bug) -> Self {
            ON.set(Some(bug));
            Self(())
        }
    }

    impl Drop for InjectedBug {
        fn drop(&mut self) {
            ON.set(None);
        }
    }
}
