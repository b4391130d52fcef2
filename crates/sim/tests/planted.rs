//! Checks that the simulation catches every injected bug within a bounded number of seeds. An uncaught bug is a coverage gap and fails the
//! test. To find a new value for [`first_seed`], set for example `FLOE_PLANTED_FIRST=1000`: the search then starts there and continues
//! until the bug is caught.
#![allow(clippy::panic)]

use floe_sim::Invariant;
use floe_store::planted::{Bug, Planted};

/// Number of seeds within which a bug must be caught.
const SEEDS: u64 = 40;

/// A seed known to catch the bug, where the search starts. If code changes alter that run, the search continues and this number should be
/// updated.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::FailedEvaluationIsDone | Bug::NewDeskForgetsEvaluations => 2,
        Bug::TwoVotersLeaveAtOnce | Bug::WholeLogIsCommitted => 3,
        Bug::MissingReadIndex => 4,
        Bug::ForwardRepeatedInDoubt | Bug::LearnerIsVoter | Bug::PromotionUnchecked => 5,
        Bug::DeskMissesRestore | Bug::RecoveryKeepsCluster => 9,
        Bug::FailedSyncIgnored | Bug::SnapshotStateNotInstalled => 11,
        Bug::InterruptedIsRefused | Bug::LostLogVotes => 14,
        Bug::NewDeskExpectsNobody => 15,
        Bug::ChangeOfOldMembership => 76,
        Bug::DuplicateProposalTaken => 20,
        Bug::LostRestoreIsDone => 35,
        Bug::DeskPassesOn => 307,
        Bug::TruncationNotWritten => 1_122,
        _ => 1,
    }
}

/// Runs seeds until one detects the bug, and returns that seed and its violation.
fn caught_by(bug: Bug) -> Option<(u64, Invariant, String)> {
    let _planted = Planted::on(bug);
    let wanted = std::env::var("FLOE_PLANTED_FIRST").ok().and_then(|first| first.parse().ok());
    let seeds = if wanted.is_some() { u64::MAX } else { SEEDS };
    (wanted.unwrap_or_else(|| first_seed(bug))..).take(usize::try_from(seeds).unwrap_or(usize::MAX)).find_map(|seed| {
        let violation = floe_sim::run(seed, false).violation?;
        Some((seed, violation.invariant, violation.text))
    })
}

fn must_be_caught(bug: Bug) {
    match caught_by(bug) {
        Some((seed, invariant, text)) => eprintln!("{bug:?}: seed {seed}, {invariant:?}: {text}"),
        None => panic!("{bug:?} went unnoticed in {SEEDS} seeds from {}: a hole in the net", first_seed(bug)),
    }
}

macro_rules! each_is_caught {
    ($($test:ident: $bug:ident,)*) => {
        $(#[test]
        fn $test() {
            must_be_caught(Bug::$bug);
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
    lost_answer_is_success: LostAnswerIsSuccess,
    quorum_off_by_one: QuorumOffByOne,
    lost_log_votes: LostLogVotes,
    short_log_gets_votes: ShortLogGetsVotes,
    whole_log_is_committed: WholeLogIsCommitted,
    interrupted_is_refused: InterruptedIsRefused,
    learner_is_voter: LearnerIsVoter,
    promotion_unchecked: PromotionUnchecked,
    two_voters_leave_at_once: TwoVotersLeaveAtOnce,
    change_of_old_membership: ChangeOfOldMembership,
    unconfirmed_leader_acts: UnconfirmedLeaderActs,
    recovery_keeps_cluster: RecoveryKeepsCluster,
    lost_restore_is_done: LostRestoreIsDone,
    desk_misses_restore: DeskMissesRestore,
    desk_passes_on: DeskPassesOn,
    new_desk_expects_nobody: NewDeskExpectsNobody,
    failed_evaluation_is_done: FailedEvaluationIsDone,
    new_desk_forgets_evaluations: NewDeskForgetsEvaluations,
}
