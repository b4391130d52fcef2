//! Checks that the simulation catches every injected bug within a bounded number of seeds. An uncaught bug is a coverage gap and fails the
//! test. To find a new value for [`first_seed`], set for example `FLOE_PLANTED_FIRST=1000`: the search then starts there and continues
//! until the bug is caught.
#![allow(clippy::panic)]

use floe_sim::Invariant;
use floe_store::injected::{Bug, InjectedBug};

/// Number of seeds within which a bug must be caught.
const MAX_SEEDS: u64 = 40;

/// The seed at which the search starts, known to catch the bug. If code changes alter that run, the search moves on to later seeds, and
/// this number should be updated.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::FailedEvaluationIsDone | Bug::NewLeaderDropsEvaluations => 2,
        Bug::TwoVotersLeaveAtOnce | Bug::WholeLogIsCommitted => 3,
        Bug::MissingReadIndex => 4,
        Bug::ForwardRepeatedInDoubt | Bug::LearnerIsVoter | Bug::PromotionUnchecked => 5,
        Bug::LeaderMissesRestore | Bug::RecoveryKeepsCluster => 9,
        Bug::FailedSyncIgnored | Bug::SnapshotStateNotInstalled => 11,
        Bug::InterruptedIsRefused | Bug::LostLogVotes => 14,
        Bug::NewLeaderExpectsNoNodes => 15,
        Bug::ChangeUsesStaleMembership => 76,
        Bug::DuplicateProposalTaken => 20,
        Bug::LostRestoreIsDone => 35,
        Bug::LeaderDecisionForwarded => 307,
        Bug::TruncationNotWritten => 1_122,
        _ => 1,
    }
}

/// Runs seeds until one detects the bug, and returns that seed and its violation.
fn caught_by(bug: Bug) -> Option<(u64, Invariant, String)> {
    let _injected = InjectedBug::enable(bug);
    let start_override = std::env::var("FLOE_PLANTED_FIRST").ok().and_then(|first| first.parse().ok());
    let seeds = if start_override.is_some() { u64::MAX } else { MAX_SEEDS };
    (start_override.unwrap_or_else(|| first_seed(bug))..).take(usize::try_from(seeds).unwrap_or(usize::MAX)).find_map(|seed| {
        let violation = floe_sim::run(seed, false).violation?;
        Some((seed, violation.invariant, violation.text))
    })
}

fn assert_caught(bug: Bug) {
    match caught_by(bug) {
        Some((seed, invariant, text)) => eprintln!("{bug:?}: seed {seed}, {invariant:?}: {text}"),
        None => panic!("{bug:?} went unnoticed in {MAX_SEEDS} seeds from {}: a gap in the simulation's coverage", first_seed(bug)),
    }
}

macro_rules! each_is_caught {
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

each_is_caught! {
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
    forward_repeated_in_doubt: ForwardRepeatedInDoubt,
    duplicate_proposal_taken: DuplicateProposalTaken,
    lost_response_is_success: LostResponseIsSuccess,
    quorum_off_by_one: QuorumOffByOne,
    lost_log_votes: LostLogVotes,
    short_log_gets_votes: ShortLogGetsVotes,
    whole_log_is_committed: WholeLogIsCommitted,
    interrupted_is_refused: InterruptedIsRefused,
    learner_is_voter: LearnerIsVoter,
    promotion_unchecked: PromotionUnchecked,
    two_voters_leave_at_once: TwoVotersLeaveAtOnce,
    change_of_old_membership: ChangeUsesStaleMembership,
    unconfirmed_leader_acts: UnconfirmedLeaderActs,
    recovery_keeps_cluster: RecoveryKeepsCluster,
    lost_restore_is_done: LostRestoreIsDone,
    leader_misses_restore: LeaderMissesRestore,
    leader_forwards_decision: LeaderDecisionForwarded,
    new_leader_expects_no_heartbeats: NewLeaderExpectsNoNodes,
    failed_evaluation_is_done: FailedEvaluationIsDone,
    new_leader_forgets_evaluations: NewLeaderDropsEvaluations,
}
