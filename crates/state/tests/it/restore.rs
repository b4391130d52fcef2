//! Restores are atomic, identical on every server, and never decrease the index.

use crate::support::{NODE, StateMachine, alloc, job, key};
use floe_model::{AllocClientStatus, JobType, Nanos, Timestamp};
use floe_state::versions;
use floe_state::{
    Change, Command, Digest, Entry, Outcome, Plan, Stamp, State, Table,
    archive::{self, MAX_ARCHIVE_BYTES, Origin},
    command::Refusal,
    restore::{ArchiveChunk, INDEX_GAP, MAX_CHUNK_BYTES, Restore, RestoreRefusal, STAGING_TTL, StageRestore},
    tokens::JoinRole,
};
use proptest::prelude::*;

const CLUSTER_ID: &str = "here";

fn backup(state: &State, edit: impl FnOnce(&mut Origin)) -> Vec<u8> {
    let mut origin = Origin { cluster_id: CLUSTER_ID.to_owned(), ..Origin::default() };
    edit(&mut origin);
    archive::encode(state, origin).unwrap()
}

fn chunk(id: &str, total: usize, offset: usize, bytes: &[u8]) -> Command {
    let (total, offset) = (total as u64, offset as u64);
    Command::StageRestore(StageRestore { id: id.to_owned(), total, at: offset, bytes: ArchiveChunk::from(bytes) })
}

fn restore(id: &str, force: bool) -> Command {
    Command::Restore(Restore {
        id: id.to_owned(),
        cluster_id: CLUSTER_ID.to_owned(),
        cluster_version: 1,
        digest: Digest::default(),
        force,
        keeps_tokens: false,
    })
}

/// The commands for a full restore, with chunks of `size` bytes.
fn commands(bytes: &[u8], size: usize, force: bool) -> Vec<Command> {
    let chunks = bytes.chunks(size).enumerate().map(|(n, part)| chunk("r", bytes.len(), n * size, part));
    chunks.chain([restore("r", force)]).collect()
}

fn run_all(m: &mut StateMachine, commands: Vec<Command>) -> Outcome {
    commands.into_iter().map(|c| m.run(c).outcome).last().unwrap()
}

fn refusal(outcome: Outcome) -> RestoreRefusal {
    let Outcome::Refused(Refusal::Restore(reason)) = outcome else { panic!("{outcome:?}") };
    reason
}

/// A newly bootstrapped cluster.
fn fresh() -> StateMachine {
    let mut m = StateMachine::default();
    m.run(Command::SetClusterVersion { version: 1 });
    m
}

#[test]
fn a_restore_keeps_the_tokens_only_in_cluster_version_18() {
    let metadata = archive::decode(&backup(&State::default(), |_| {})).unwrap().metadata;
    let keeps = |version, cluster| {
        let mut m = StateMachine::default();
        m.run(Command::SetClusterVersion { version });
        floe_state::restore::keeps_tokens(&metadata, &m.state, cluster)
    };
    assert_eq!([keeps(17, CLUSTER_ID), keeps(18, CLUSTER_ID), keeps(18, "new")], [false, true, false]);
    let Command::Restore(request) = restore("r", false) else { panic!() };
    assert_eq!([false, true].map(|keeps_tokens| Command::Restore(Restore { keeps_tokens, ..request.clone() }).since()), [17, 18]);
}

#[test]
fn restore_into_an_empty_cluster_recovers_all_content() {
    let old = StateMachine::with_jobs(3);
    let bytes = backup(&old.state, |_| {});
    let mut new = fresh();
    let outcome = run_all(&mut new, commands(&bytes, bytes.len() / 2 + 1, false));
    let Outcome::Restored(restored) = outcome else { panic!("{outcome:?}") };
    let s = &new.state;
    assert_eq!(s.content_digest(), old.state.content_digest());
    assert_eq!(s.content().encode(), old.state.content().encode(), "rows are as they were, indexes included");
    assert_eq!((s.index(), restored.index, s.log_index()), (old.state.index() + INDEX_GAP, s.index(), new.log.len() as u64));
    assert_eq!(s.staged_bytes(), 0);
    for table in [Table::Jobs, Table::Nodes, Table::Allocs, Table::Evals, Table::Deployments, Table::Services, Table::Variables] {
        assert_eq!(s.table_index(table), s.index(), "watchers of {table:?} are woken");
    }
    // Later writes get indexes above all restored ones.
    let before = new.state.index();
    new.register(job("later", JobType::Batch));
    assert_eq!(new.state.job(&key("later")).unwrap().create_index, before + 1);
    assert_eq!(new.state.job_summary(&key("j0")), old.state.job_summary(&key("j0")), "derived indexes are restored");
    assert_eq!(State::decode(&new.state.encode()).unwrap().index(), new.state.index());
}

#[test]
fn restore_rolls_back_content_but_not_indexes() {
    let mut m = StateMachine::with_jobs(1);
    let bytes = backup(&m.state, |_| {});
    let digest = m.state.content_digest();
    for i in 0..20 {
        m.register(job(&format!("gone{i}"), JobType::Service));
    }
    let before = m.state.index();
    let mut all = commands(&bytes, MAX_CHUNK_BYTES, false);
    let last = all.pop().unwrap();
    run_all(&mut m, all);
    let applied = m.run(last);
    assert_eq!(applied.effects.changes, [Change::Everything]);
    assert_eq!((m.state.content_digest(), m.state.jobs().count()), (digest, 1));
    assert_eq!(m.state.index(), before + 2 + INDEX_GAP);
    // Restore the same file again.
    let again =
        Command::StageRestore(StageRestore { id: "s".to_owned(), total: bytes.len() as u64, at: 0, bytes: ArchiveChunk::from(&bytes[..]) });
    run_all(&mut m, vec![again, restore("s", false)]);
    assert_eq!((m.state.content_digest(), m.state.index()), (digest, before + 4 + 2 * INDEX_GAP));
}

#[test]
fn restore_keeps_join_tokens_and_revocations() {
    let token = |hash: &str| Command::CreateJoinToken { hash: hash.to_owned(), role: JoinRole::Client, expires: Timestamp(i64::MAX) };
    let mut m = StateMachine::with_jobs(1);
    m.run(token("used"));
    m.run(Command::RefuseAgent { id: "early".to_owned() });
    let bytes = backup(&m.state, |_| {});
    m.run(Command::UseJoinToken { hash: "used".to_owned(), role: JoinRole::Client, id: "machine".to_owned() });
    m.run(token("new"));
    m.run(Command::RefuseAgent { id: "late".to_owned() });
    assert!(matches!(run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, false)), Outcome::Restored(_)));
    let tokens: Vec<_> = m.state.join_tokens().map(|t| (t.hash.as_str(), t.used_by.as_str())).collect();
    assert_eq!(tokens, [("new", ""), ("used", "machine")], "a used token stays used");
    assert!(m.state.is_agent_revoked("early") && m.state.is_agent_revoked("late"), "revocations are kept");
    let mut other = fresh();
    run_all(&mut other, commands(&bytes, MAX_CHUNK_BYTES, false));
    assert_eq!(other.state.join_tokens().count(), 0);
    assert!(other.state.is_agent_revoked("early"));
}

#[test]
fn chunks_are_staged_once_and_in_order() {
    let bytes = backup(&StateMachine::with_jobs(1).state, |_| {});
    let n = bytes.len();
    let mut m = fresh();
    let put = |m: &mut StateMachine, id: &str, offset: usize, len: usize| m.run(chunk(id, n, offset, &bytes[offset..offset + len])).outcome;
    assert_eq!(refusal(put(&mut m, "r", 10, 10)), RestoreRefusal::Superseded, "the first chunk must be at offset 0");
    assert_eq!(put(&mut m, "r", 0, 10), Outcome::Done);
    assert_eq!(put(&mut m, "r", 10, 10), Outcome::Done);
    assert_eq!(put(&mut m, "r", 0, 10), Outcome::Done, "retry after a lost response");
    assert_eq!(put(&mut m, "r", 10, 10), Outcome::Done);
    assert_eq!(m.state.staged_bytes(), 20);
    assert_eq!(refusal(put(&mut m, "r", 30, 10)), RestoreRefusal::OutOfOrder { at: 30, staged: 20 });
    assert_eq!(refusal(put(&mut m, "r", 5, 10)), RestoreRefusal::OutOfOrder { at: 5, staged: 20 });
    assert_eq!(refusal(m.run(chunk("r", n, 10, &[0; 10])).outcome), RestoreRefusal::OutOfOrder { at: 10, staged: 20 });
    assert_eq!(
        refusal(m.run(chunk("r", n, 20, &vec![0; n - 19])).outcome),
        RestoreRefusal::TooLarge { bytes: n as u64 + 1, limit: n as u64 }
    );
    assert_eq!(put(&mut m, "r", 20, n - 20), Outcome::Done);
    assert!(matches!(m.run(restore("r", false)).outcome, Outcome::Restored(_)));
}

#[test]
fn sizes_are_bounded() {
    let mut m = fresh();
    let at_limit = chunk("r", MAX_ARCHIVE_BYTES, 0, &vec![0; MAX_CHUNK_BYTES]);
    assert_eq!(m.run(at_limit).outcome, Outcome::Done);
    let over_limit = refusal(m.run(chunk("r", MAX_ARCHIVE_BYTES + 1, 0, b"x")).outcome);
    assert_eq!(over_limit, RestoreRefusal::TooLarge { bytes: MAX_ARCHIVE_BYTES as u64 + 1, limit: MAX_ARCHIVE_BYTES as u64 });
    let over_limit = refusal(m.run(chunk("r", MAX_ARCHIVE_BYTES, MAX_CHUNK_BYTES, &vec![0; MAX_CHUNK_BYTES + 1])).outcome);
    assert_eq!(over_limit, RestoreRefusal::TooLarge { bytes: MAX_CHUNK_BYTES as u64 + 1, limit: MAX_CHUNK_BYTES as u64 });
}

/// Applies a command at time `now`.
fn apply_at(state: &mut State, now: Timestamp, command: Command) -> Outcome {
    state.apply(state.log_index() + 1, &Entry { stamp: Stamp { now, seed: (1, 1) }, command }).outcome
}

#[test]
fn abandoned_chunks_are_dropped() {
    let bytes = backup(&StateMachine::with_jobs(1).state, |_| {});
    let start = Timestamp(1_000);
    let other = || Command::RefuseAgent { id: "x".to_owned() };
    let mut s = fresh().state;
    apply_at(&mut s, start, chunk("r", bytes.len(), 0, &bytes[..10]));
    apply_at(&mut s, start.plus(Nanos(STAGING_TTL.0 - 1)), other());
    assert_eq!(s.staged_bytes(), 10);
    let touched = start.plus(Nanos(STAGING_TTL.0 - 1));
    apply_at(&mut s, touched, chunk("r", bytes.len(), 10, &bytes[10..20]));
    apply_at(&mut s, touched.plus(Nanos(STAGING_TTL.0 - 1)), other());
    assert_eq!(s.staged_bytes(), 20, "each chunk resets the timeout");
    apply_at(&mut s, touched.plus(STAGING_TTL), other());
    assert_eq!(s.staged_bytes(), 0);
    assert_eq!(refusal(apply_at(&mut s, touched.plus(STAGING_TTL), restore("r", false))), RestoreRefusal::Superseded);
    // A new restore discards the staged chunks.
    apply_at(&mut s, start, chunk("one", bytes.len(), 0, &bytes[..10]));
    apply_at(&mut s, start, chunk("two", bytes.len(), 0, &bytes[..5]));
    assert_eq!(s.staged_bytes(), 5);
    assert_eq!(refusal(apply_at(&mut s, start, chunk("one", bytes.len(), 10, &bytes[10..20]))), RestoreRefusal::Superseded);
}

#[test]
fn incomplete_or_damaged_archive_changes_nothing() {
    let bytes = backup(&StateMachine::with_jobs(2).state, |_| {});
    let mut m = StateMachine::with_jobs(1);
    let before = m.state.content_digest();
    let mut short = commands(&bytes, 100, false);
    short.remove(short.len() - 2);
    assert!(matches!(refusal(run_all(&mut m, short)), RestoreRefusal::Incomplete { .. }));
    assert_eq!(m.state.staged_bytes(), 0, "a refused restore discards its chunks");
    for damage in [0, bytes.len() / 2, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[damage] ^= 1;
        assert!(matches!(refusal(run_all(&mut m, commands(&damaged, 100, true))), RestoreRefusal::Unreadable(_)));
        assert_eq!((m.state.staged_bytes(), m.state.content_digest()), (0, before));
    }
    assert_eq!((m.state.restored().index, m.state.index()), (0, m.state.log_index()));
}

#[test]
fn foreign_or_redacted_backup_needs_force() {
    let foreign = backup(&StateMachine::with_jobs(2).state, |o| o.cluster_id = "there".to_owned());
    let redacted = backup(&StateMachine::with_jobs(2).state, |o| o.redacted = true);
    let mut m = StateMachine::with_jobs(1);
    let reason = refusal(run_all(&mut m, commands(&foreign, MAX_CHUNK_BYTES, false)));
    assert_eq!(reason, RestoreRefusal::Foreign { snapshot: "there".to_owned(), cluster: CLUSTER_ID.to_owned() });
    assert!(reason.to_string().contains("there") && reason.to_string().contains(CLUSTER_ID), "{reason}");
    assert_eq!(refusal(run_all(&mut m, commands(&redacted, MAX_CHUNK_BYTES, false))), RestoreRefusal::Redacted);
    for bytes in [&foreign, &redacted] {
        assert!(matches!(run_all(&mut StateMachine::with_jobs(1), commands(bytes, MAX_CHUNK_BYTES, true)), Outcome::Restored(_)));
    }
    let mut with_node_only = StateMachine::with_node();
    with_node_only.run(Command::SetClusterVersion { version: 1 });
    assert!(
        matches!(run_all(&mut with_node_only, commands(&foreign, MAX_CHUNK_BYTES, false)), Outcome::Restored(_)),
        "an empty cluster needs no force"
    );
    assert_eq!(refusal(run_all(&mut fresh(), commands(&redacted, MAX_CHUNK_BYTES, false))), RestoreRefusal::Redacted);
}

#[test]
fn a_backup_of_a_newer_cluster_is_refused_before_it_is_read() {
    let bytes = backup(&StateMachine::with_jobs(1).state, |_| {});
    let mut m = StateMachine::default();
    let reason = refusal(run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, true)));
    assert_eq!(reason, RestoreRefusal::NewerVersion { snapshot: 1, cluster: 0 });
}

#[test]
fn retried_restore_is_applied_once() {
    let bytes = backup(&StateMachine::with_jobs(1).state, |_| {});
    let mut m = fresh();
    let first = run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, false));
    let index = m.state.index();
    assert_eq!(m.run(restore("r", false)).outcome, first);
    assert_eq!(m.state.index(), index + 1, "the restore was not repeated");
}

#[test]
fn an_allocation_that_ended_after_the_backup_is_replaced() {
    let mut m = StateMachine::with_jobs(2);
    let bytes = backup(&m.state, |_| {});
    run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, false));
    let evals = |m: &StateMachine, job: &str| m.state.evals_of_job(&key(job)).count();
    let before = evals(&m, "j0");
    m.report("a0", AllocClientStatus::Complete);
    assert_eq!(evals(&m, "j0"), before + 1, "the job is evaluated");
    // The other allocation is reported as running first, so its later completion is handled normally.
    let before = evals(&m, "j1");
    m.report("a1", AllocClientStatus::Running);
    m.report("a1", AllocClientStatus::Complete);
    assert_eq!(evals(&m, "j1"), before);
}

/// A plan made after the restore updates the allocation in place, before its node reports that it stopped long ago.
#[test]
fn allocation_that_ended_after_the_backup_is_replaced_despite_in_place_update() {
    for (version, is_evaluated) in [(versions::RESTORED_ALLOC_EVALS - 1, false), (versions::RESTORED_ALLOC_EVALS, true)] {
        let mut m = StateMachine::with_jobs(1);
        m.run(Command::SetClusterVersion { version });
        let bytes = backup(&m.state, |_| {});
        run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, false));
        let restored_alloc = (**m.state.alloc(&"a0".into()).unwrap()).clone();
        let plan = Plan {
            based_on: m.state.index(),
            placements: vec![restored_alloc.clone()],
            job: restored_alloc.job.as_deref().cloned().map(Box::new),
            ..Plan::default()
        };
        assert_eq!(m.run(Command::Plan(Box::new(plan))).outcome, Outcome::Plan { rejected: vec![] });
        let before = m.state.evals_of_job(&key("j0")).count();
        m.report("a0", AllocClientStatus::Complete);
        assert_eq!(m.state.evals_of_job(&key("j0")).count(), before + usize::from(is_evaluated), "at version {version}");
    }
}

#[test]
fn a_plan_made_before_a_restore_is_rejected() {
    let mut m = StateMachine::with_jobs(1);
    let bytes = backup(&m.state, |_| {});
    let j = job("late", JobType::Service);
    m.register(j.clone());
    let plan = Plan { based_on: m.state.index(), job: Some(Box::new(j.clone())), placements: vec![alloc("x", &j, 9)], ..Plan::default() };
    run_all(&mut m, commands(&bytes, MAX_CHUNK_BYTES, false));
    let before = m.state.content_digest();
    assert_eq!(m.run(Command::Plan(Box::new(plan.clone()))).outcome, Outcome::Plan { rejected: vec![NODE.into()] });
    assert_eq!(m.state.content_digest(), before);
    let plan = Plan { based_on: m.state.index(), ..plan };
    assert_eq!(m.run(Command::Plan(Box::new(plan))).outcome, Outcome::Plan { rejected: vec![] });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Servers reach the same state for any chunk size, wherever one of them goes through a snapshot.
    #[test]
    fn servers_agree_through_a_restore(size in 50usize..4_000, snapshot_at in 0usize..40, drop_chunk in any::<bool>()) {
        let bytes = backup(&StateMachine::with_jobs(3).state, |_| {});
        let mut m = StateMachine::with_jobs(2);
        let mut all = commands(&bytes, size, false);
        if drop_chunk {
            all.remove(all.len() / 2);
        }
        run_all(&mut m, all);
        m.register(job("after", JobType::Batch));
        let (mut a, mut b, mut last) = (State::default(), State::default(), 0);
        for (n, (index, entry)) in m.log.iter().enumerate() {
            let wire: Entry = rmp_serde::from_slice(&rmp_serde::to_vec_named(entry).unwrap()).unwrap();
            prop_assert_eq!(&wire, entry);
            let applied = a.apply(*index, entry);
            if n % 40 == snapshot_at {
                b = State::decode(&b.encode()).unwrap();
            }
            prop_assert_eq!(applied, b.apply(*index, &wire));
            prop_assert!(a.index() > last, "the index only grows");
            last = a.index();
        }
        prop_assert_eq!(a.encode(), b.encode());
        prop_assert_eq!(a.digest(), b.digest());
        prop_assert_eq!(a.restored().index > 0, !drop_chunk);
        let newest = a.jobs().map(|j| j.modify_index).chain(a.allocs().map(|x| x.modify_index)).max();
        prop_assert!(newest.unwrap() <= a.index());
    }
}
