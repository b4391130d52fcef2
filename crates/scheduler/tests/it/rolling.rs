//! Tests how the leader paces a change that a whole group sees, such as a template update: which allocation may apply it when.

use crate::support::{World, service};
use floe_control::rolling::{LAPSES_AFTER, LISTENS, Rolling};
use floe_model::{AllocClientStatus, AllocId};

/// A healthy service of three allocations, a leader past its initial grace period, and the allocation IDs.
fn three() -> (World, Rolling, Vec<AllocId>) {
    let mut w = World::with_nodes(3).of_today();
    w.register(&service(3));
    w.settle();
    w.all_run("web", Some(true));
    let rolling = Rolling::new(w.now);
    w.now = w.now.plus(LISTENS);
    let ids = (0..3).map(|n| w.find(&format!("web.g[{n}]")).id.clone()).collect();
    (w, rolling, ids)
}

#[test]
fn the_next_acts_when_the_one_before_has_been_well_for_long_enough() {
    let (mut w, mut rolling, ids) = three();
    assert_eq!(rolling.take(&w.state, &ids[0], w.now, w.now), Ok(()));
    assert_eq!(rolling.take(&w.state, &ids[0], w.now, w.now), Ok(()), "asked twice");
    let why = rolling.take(&w.state, &ids[1], w.now, w.now).unwrap_err();
    assert!(
        why.starts_with("1 other allocations in the group") && why.contains(ids[0].as_str()) && why.ends_with("update.max_parallel is 1"),
        "{why}"
    );
    // The allocation restarts, becomes healthy, restarts again, and then stays healthy for 10 s.
    for (is_well, seconds) in [(false, 5), (true, 9), (false, 5), (true, 9)] {
        assert!(rolling.acts(&w.state, &ids[0], is_well, w.now));
        w.wait(seconds);
        assert!(rolling.take(&w.state, &ids[1], w.now, w.now).is_err());
    }
    w.wait(1);
    assert!(!rolling.acts(&w.state, &ids[0], true, w.now), "its turn is over");
    assert_eq!(rolling.take(&w.state, &ids[1], w.now, w.now), Ok(()));
    assert!(rolling.take(&w.state, &ids[2], w.now, w.now).is_err());
}

/// A change that breaks every allocation must not take all of them down.
#[test]
fn one_that_fails_holds_up_the_others_until_another_one_is_well_in_its_place() {
    let (mut w, mut rolling, ids) = three();
    assert_eq!(rolling.take(&w.state, &ids[0], w.now, w.now), Ok(()));
    w.report("web.g[0]", AllocClientStatus::Failed);
    w.now = w.now.plus(LAPSES_AFTER);
    assert!(rolling.take(&w.state, &ids[1], w.now, w.now).is_err(), "it failed");
    w.wait(20);
    w.settle();
    assert_ne!(w.find("web.g[0]").id, ids[0]);
    assert!(rolling.take(&w.state, &ids[1], w.now, w.now).is_err(), "the one in its place does not run yet");
    w.report("web.g[0]", AllocClientStatus::Running);
    assert!(rolling.take(&w.state, &ids[1], w.now, w.now).is_err(), "nor is it known to be well");
    w.report_health("web.g[0]", true);
    assert_eq!(rolling.take(&w.state, &ids[1], w.now, w.now), Ok(()));
}

#[test]
fn a_new_leader_listens_first() {
    let (mut w, _, ids) = three();
    let mut rolling = Rolling::new(w.now);
    assert_eq!(rolling.take(&w.state, &ids[1], w.now, w.now), Err(String::new()));
    assert!(rolling.acts(&w.state, &ids[0], false, w.now), "it was given a turn by the leader before");
    w.now = w.now.plus(LISTENS);
    assert!(rolling.take(&w.state, &ids[1], w.now, w.now).unwrap_err().contains(ids[0].as_str()));
}

#[test]
fn one_that_says_nothing_any_more_does_not_hold_up_the_others() {
    let (mut w, mut rolling, ids) = three();
    assert!(rolling.acts(&w.state, &ids[0], false, w.now));
    w.now = w.now.plus(LAPSES_AFTER);
    assert_eq!(rolling.take(&w.state, &ids[1], w.now, w.now), Ok(()));
}

#[test]
fn as_many_act_at_once_as_the_job_says_and_all_where_it_says_nothing() {
    let (mut w, _, ids) = three();
    for (most, at_once) in [(2, 2), (0, 3)] {
        let mut job = service(3);
        job.task_groups[0].update = Some(floe_model::group::UpdateStrategy { max_parallel: Some(most), ..Default::default() });
        w.register(&job);
        let mut rolling = Rolling::new(w.now);
        w.wait(LISTENS.0 / 1_000_000_000);
        let given = ids.iter().filter(|id| rolling.take(&w.state, id, w.now, w.now).is_ok()).count();
        assert_eq!(given, at_once, "max_parallel = {most}");
    }
    let mut rolling = Rolling::new(w.now);
    assert_eq!(rolling.take(&w.state, &"unknown".into(), w.now, w.now), Ok(()));
    assert!(!rolling.acts(&w.state, &"unknown".into(), false, w.now));
}

#[test]
fn one_that_waits_for_a_restart_holds_up_the_others_while_its_agent_is_silent() {
    let (mut w, mut rolling, ids) = three();
    let alloc = w.find("web.g[0]");
    let task = floe_model::TaskState { state: floe_model::alloc::TaskPhase::Pending, restarts: 1, ..Default::default() };
    let update = floe_state::command::AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: AllocClientStatus::Running,
        task_states: [("t".to_owned(), task)].into(),
        ..Default::default()
    };
    w.run(floe_state::Command::UpdateAllocs { updates: vec![update] });
    assert!(rolling.take(&w.state, &ids[1], w.now, w.now).unwrap_err().contains(ids[0].as_str()));
    assert_eq!(rolling.take(&w.state, &ids[0], w.now, w.now), Ok(()), "it does not wait for itself");
}
