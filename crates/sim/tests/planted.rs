//! Checks that the simulation catches every injected bug within a bounded number of seeds. An uncaught bug is a coverage gap and fails the
//! test. To find a new value for [`first_seed`], set for example `FLOE_PLANTED_FIRST=1000`: the search then starts there and continues
//! until the bug is caught.
#![allow(clippy::panic)]

use floe_sim::{Case, Invariant, Operation};
use floe_store::fault_injection::{Bug, InjectedBug};

/// Number of seeds within which a bug must be caught.
const MAX_SEEDS: u64 = 40;

/// The seed at which the search starts, known to catch the bug. If code changes alter that run, the search moves on to later seeds, and
/// this number should be updated.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::NackedEvaluationCompleted | Bug::NewLeaderDropsEvaluations => 2,
        Bug::TwoVotersLeaveAtOnce | Bug::WholeLogIsCommitted => 3,
        Bug::MissingReadIndex => 4,
        Bug::ForwardRetriedAfterUnknownOutcome | Bug::LearnerIsVoter | Bug::PromotionUnchecked => 5,
        Bug::LeaderDecisionForwarded => 6,
        Bug::RecoveryKeepsCluster => 9,
        Bug::LeaderMissesRestore => 10,
        Bug::FailedSyncIgnored | Bug::SnapshotStateNotInstalled => 11,
        Bug::InterruptedReportedAsRejected | Bug::LostLogVotes => 14,
        Bug::NewLeaderSkipsHeartbeatTimers => 15,
        Bug::ChangeUsesStaleMembership => floe_sim::FIRST_MEMBERSHIP_SEED,
        Bug::DuplicateProposalApplied => 20,
        Bug::LostRestoreReportedComplete => floe_sim::FIRST_RESTORE_SEED,
        Bug::TruncationNotWritten => floe_sim::FIRST_TRUNCATION_SEED,
        _ => 1,
    }
}

/// Runs seeds until one detects the bug, and returns that seed and its violation.
fn find_detecting_seed(bug: Bug) -> Option<(u64, Invariant, String)> {
    let _injected = InjectedBug::enable(bug);
    let start_override = std::env::var("FLOE_PLANTED_FIRST").ok().and_then(|first| first.parse().ok());
    let seeds = if start_override.is_some() { u64::MAX } else { MAX_SEEDS };
    (start_override.unwrap_or_else(|| first_seed(bug))..).take(usize::try_from(seeds).unwrap_or(usize::MAX)).find_map(|seed| {
        let violation = floe_sim::run(seed, false).violation?;
        assert_ne!(violation.invariant, Invariant::RunEnds, "seed {seed}: {}", violation.text);
        Some((seed, violation.invariant, violation.text))
    })
}

/// For a bug in a controller, the operation that shows it and the invariant that must catch it.
fn operation_of(bug: Bug) -> Option<(Operation, Invariant)> {
    match bug {
        Bug::FinalCopySkipped => Some((Operation::Move, Invariant::OneWritableCopy)),
        Bug::FailedDetachIgnored => Some((Operation::Csi, Invariant::OneAttachment)),
        Bug::WrongMachineDeleted => Some((Operation::Machines, Invariant::NoMachineDeletedWithData)),
        Bug::FailedDeliveryIgnored => Some((Operation::NodeLoss, Invariant::NoLostNotification)),
        _ => None,
    }
}

fn assert_caught(bug: Bug) {
    if let Some((operation, expected)) = operation_of(bug) {
        let cases = Case::all(operation);
        let _injected = InjectedBug::enable(bug);
        let violation = cases.iter().find_map(|case| case.run(false).violation);
        return assert_eq!(violation.as_ref().map(|violation| violation.invariant), Some(expected), "{violation:?}");
    }

    match find_detecting_seed(bug) {
        Some((seed, invariant, text)) => {
            eprintln!("{bug:?}: seed {seed}, {invariant:?}: {text}");
            let without_bug = floe_sim::run(seed, false);
            assert!(without_bug.violation.is_none(), "the seed fails without the bug too: {without_bug}");
        }
        None => panic!("{bug:?} went unnoticed in {MAX_SEEDS} seeds from {}: a gap in the simulation's coverage", first_seed(bug)),
    }
}

macro_rules! injected_bug_tests {
    ($($test:ident: $bug:ident,)*) => {
        $(#[test]
        fn $test() {
            assert_caught(Bug::$bug);
        })*

        #[test]
        fn every_bug_has_a_test() {
            let tested = [$(Bug::$bug),*];
            assert!(Bug::ALL.iter().all(|bug| tested.contains(bug)));
        }
    };
}

injected_bug_tests! {
    ack_before_fsync: AckBeforeFsync,
    vote_not_synced: VoteNotSynced,
    truncation_not_written: TruncationNotWritten,
    failed_sync_ignored: FailedSyncIgnored,
    append_loses_entry: AppendLosesEntry,
    snapshot_not_synced: SnapshotNotSynced,
    missing_read_index: MissingReadIndex,
    follower_serves_reads: FollowerServesReads,
    snapshot_without_membership: SnapshotWithoutMembership,
    snapshot_state_not_installed: SnapshotStateNotInstalled,
    double_apply: DoubleApply,
    entry_after_snapshot_skipped: EntryAfterSnapshotSkipped,
    forward_repeated_in_doubt: ForwardRetriedAfterUnknownOutcome,
    duplicate_proposal_taken: DuplicateProposalApplied,
    lost_response_is_success: LostResponseIsSuccess,
    quorum_off_by_one: QuorumOffByOne,
    lost_log_votes: LostLogVotes,
    short_log_gets_votes: ShortLogGetsVotes,
    whole_log_is_committed: WholeLogIsCommitted,
    interrupted_is_refused: InterruptedReportedAsRejected,
    learner_is_voter: LearnerIsVoter,
    promotion_unchecked: PromotionUnchecked,
    two_voters_leave_at_once: TwoVotersLeaveAtOnce,
    change_uses_stale_membership: ChangeUsesStaleMembership,
    unconfirmed_leader_acts: UnconfirmedLeaderActs,
    recovery_keeps_cluster: RecoveryKeepsCluster,
    lost_restore_is_done: LostRestoreReportedComplete,
    leader_misses_restore: LeaderMissesRestore,
    leader_forwards_decision: LeaderDecisionForwarded,
    new_leader_expects_no_heartbeats: NewLeaderSkipsHeartbeatTimers,
    failed_evaluation_is_done: NackedEvaluationCompleted,
    new_leader_drops_evaluations: NewLeaderDropsEvaluations,
    final_copy_skipped: FinalCopySkipped,
    failed_detach_ignored: FailedDetachIgnored,
    wrong_machine_deleted: WrongMachineDeleted,
    failed_delivery_ignored: FailedDeliveryIgnored,
}
