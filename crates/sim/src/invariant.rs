//! Invariants that must hold at all times under any fault. Each has a name, which violations report, and a rationale.

use std::fmt;

/// A property that the simulation checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each variant is described in `rule`")]
pub enum Invariant {
    ElectionSafety,
    OneVoteATerm,
    VoteSurvives,
    TermNeverGoesBack,
    LogMatching,
    TermsInOrder,
    LeaderAppendOnly,
    LeaderCompleteness,
    StateMachineSafety,
    CommitNeverGoesBack,
    CommittedIsOnQuorum,
    CommittedIsNeverTruncated,
    AppliedIsCommitted,
    AcknowledgedIsDurable,
    NoJointMembership,
    OneVoterAChange,
    OneMemberAChange,
    OnlyMembersVote,
    LostLogNeverVotes,
    StateIsReplay,
    SnapshotIsReplay,
    SnapshotKeepsMembership,
    ViewNeverGoesBack,
    ResponseMatchesLog,
    ResponseIsInView,
    AppliedAtMostOnce,
    RefusedIsNotApplied,
    ReadsNeverGoBack,
    Linearizable,
    DamageIsNoticed,
    HealthyServersRun,
    NothingPanics,
    IndexNeverGoesBack,
    RestoreIsAtomic,
    RecoveryKeepsAll,
    RecoveredClusterIsolated,
    NodeNeverOverfilled,
    UniqueAllocNames,
    DecisionsNotForwarded,
    LaunchedOnce,
    WorkIsPlaced,
    VoterHasEntries,
    LeaderHasApplied,
    MembersCanChange,
    OneWritableCopy,
    OneAttachment,
    NoMachineDeletedWithData,
    NoLostNotification,
    MigratesOnceAndFirst,
    OperationsEnd,
    Live,
    RunEnds,
}

impl Invariant {
    /// The invariant and its rationale.
    pub fn rule(self) -> &'static str {
        match self {
            Self::ElectionSafety => "a term has at most one leader: two would commit different entries under one index",
            Self::OneVoteATerm => "a server votes once per term, even across crashes: otherwise a term could have two leaders",
            Self::VoteSurvives => "a granted vote is durable: otherwise the server could vote again after a crash",
            Self::TermNeverGoesBack => "a running server's term never goes back: it would follow a leader that was replaced",
            Self::LogMatching => {
                "entries with the same index and term are the same, and so are the terms before them: replication rests on it"
            }
            Self::TermsInOrder => "terms in a log never decrease: an older leader cannot append after a newer one",
            Self::LeaderAppendOnly => "a leader never changes entries of its own log: others may have acknowledged them",
            Self::LeaderCompleteness => "a leader has every committed entry: otherwise followers would discard the ones it lacks",
            Self::StateMachineSafety => "all servers commit the same entry at an index: otherwise their states diverge permanently",
            Self::CommitNeverGoesBack => "a running server's commit index never decreases",
            Self::CommittedIsOnQuorum => "a committed entry is on a majority of the voters: otherwise a crash can lose it",
            Self::CommittedIsNeverTruncated => "no server truncates committed entries",
            Self::AppliedIsCommitted => "only committed entries are applied: applying cannot be undone",
            Self::AcknowledgedIsDurable => "entries that a follower acknowledged are on its disk after a crash: the leader counted on it",
            Self::NoJointMembership => "no membership is joint: a later leader would have to complete it",
            Self::OneVoterAChange => "a change adds or removes one voter: otherwise the old and new majorities need not overlap",
            Self::OneMemberAChange => "a change adds, removes, promotes or demotes one member: otherwise it undoes another change",
            Self::OnlyMembersVote => "learners and removed servers never become leader",
            Self::LostLogNeverVotes => "a server that lost its log never votes under its old ID: its earlier promises are lost",
            Self::StateIsReplay => "a server's state equals a replay of the committed entries up to its index",
            Self::SnapshotIsReplay => "a snapshot equals a replay of the entries that it replaces",
            Self::SnapshotKeepsMembership => "a snapshot has the last membership before it: the entry itself is purged",
            Self::ViewNeverGoesBack => "a running server's view never goes back: blocking queries wait by index",
            Self::ResponseMatchesLog => "the log index in a response holds the proposed command",
            Self::ResponseIsInView => "an acknowledged write is visible on the server that handled it",
            Self::AppliedAtMostOnce => "a command appears in the log at most once, however often it was forwarded",
            Self::RefusedIsNotApplied => "a definitely refused command is in no log: the caller will retry it",
            Self::ReadsNeverGoBack => "a linearizable read has seen every write and read that ended before it began",
            Self::Linearizable => "the client history is linearizable",
            Self::DamageIsNoticed => "a server on a damaged disk refuses to start, or has lost nothing",
            Self::HealthyServersRun => "a server with a healthy disk starts and keeps running",
            Self::NothingPanics => "no task panics, and none spins",
            Self::IndexNeverGoesBack => {
                "the index in rows and responses never decreases, even across a restore: blocking queries would wait forever"
            }
            Self::RestoreIsAtomic => "a restore replaces all content with the backup's exactly once, or changes nothing",
            Self::RecoveryKeepsAll => {
                "a recovery keeps every committed entry that any survivor had, unless only lost servers know that it was committed"
            }
            Self::RecoveredClusterIsolated => "recovered and old servers never handle each other's RPCs: that would mix two histories",
            Self::NodeNeverOverfilled => "a node's allocations fit its capacity, whichever state the plan was based on",
            Self::UniqueAllocNames => "live allocation names are unique: two active leaders or a repeated plan would break this",
            Self::LaunchedOnce => "each scheduled time of a periodic job launches at most once, across leader changes too",
            Self::DecisionsNotForwarded => "a leader's decisions are never forwarded: the new leader decides from its own state",
            Self::WorkIsPlaced => "after faults end, every evaluation finishes and every job runs its desired count on live nodes",
            Self::VoterHasEntries => "a promoted server has entries: a voter without a log can block the majority",
            Self::LeaderHasApplied => "a confirmed leader has applied all entries of earlier terms: it acts on its view",
            Self::MembersCanChange => "after faults end, a server can be added and promoted, and another removed, in bounded time",
            Self::OneWritableCopy => "tasks write to one copy of a volume, which has every acknowledged write unless it was restored",
            Self::OneAttachment => "a single-node CSI volume is attached to at most one node: two would corrupt its file system",
            Self::NoMachineDeletedWithData => "no machine is deleted while it has a volume: its disks go with it",
            Self::NoLostNotification => "a message leaves its queue only after the receiver has it",
            Self::MigratesOnceAndFirst => "a release runs its migration once, and starts no version before its migration has ended",
            Self::OperationsEnd => "an operation ends in bounded time, has done what it reports, and leaves nothing behind",
            Self::Live => "after faults end, the servers accept a write and converge within ten seconds",
            Self::RunEnds => "a run ends within ten simulated minutes",
        }
    }
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// Details of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}\n  ({})", self.invariant, self.text, self.invariant.rule())
    }
}
