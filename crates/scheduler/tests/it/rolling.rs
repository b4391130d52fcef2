//! Tests how the leader staggers a change that affects a whole group, such as a template update. Each allocation must acquire an update
//! slot before it applies the change.

use crate::support::{World, service};
use floe_control::rolling::{FAILOVER_WAIT, SLOT_TIMEOUT, UpdateSlots};
use floe_model::{AllocClientStatus, AllocId};

/// A healthy service of three allocations, a leader past its initial grace period, and the allocation IDs.
fn healthy_group() -> (World, UpdateSlots, Vec<AllocId>) {
    let mut w = World::with_nodes(3).upgraded();
    w.register(&service(3));
    w.process_due_evals();
    w.report_running("web", Some(true));
    let slots = UpdateSlots::new(w.now);
    w.now = w.now.plus(FAILOVER_WAIT);
    let ids = (0..3).map(|n| w.find_alloc(&format!("web.g[{n}]")).id.clone()).collect();
    (w, slots, ids)
}

#[test]
fn next_allocation_waits_until_the_previous_is_healthy_long_enough() {
    let (mut w, mut slots, ids) = healthy_group();
    assert_eq!(slots.acquire(&w.state, &ids[0], w.now, w.now), Ok(()));
    assert_eq!(slots.acquire(&w.state, &ids[0], w.now, w.now), Ok(()), "requested twice");
    let reason = slots.acquire(&w.state, &ids[1], w.now, w.now).unwrap_err();
    assert!(
        reason.starts_with("1 other allocations in the group")
            && reason.contains(ids[0].as_str())
            && reason.ends_with("update.max_parallel is 1"),
        "{reason}"
    );
    // The allocation restarts, becomes healthy, restarts again, and then stays healthy for 10 s.
    for (is_healthy, seconds) in [(false, 5), (true, 9), (false, 5), (true, 9)] {
        assert!(slots.report_health(&w.state, &ids[0], is_healthy, w.now));
        w.advance_clock(seconds);
        assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).is_err());
    }
    w.advance_clock(1);
    assert!(!slots.report_health(&w.state, &ids[0], true, w.now), "its slot is released");
    assert_eq!(slots.acquire(&w.state, &ids[1], w.now, w.now), Ok(()));
    assert!(slots.acquire(&w.state, &ids[2], w.now, w.now).is_err());
}

/// A change that breaks every allocation must not take all of them down.
#[test]
fn failed_allocation_blocks_the_others_until_its_replacement_is_healthy() {
    let (mut w, mut slots, ids) = healthy_group();
    assert_eq!(slots.acquire(&w.state, &ids[0], w.now, w.now), Ok(()));
    w.report("web.g[0]", AllocClientStatus::Failed);
    w.now = w.now.plus(SLOT_TIMEOUT);
    assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).is_err(), "it failed");
    w.advance_clock(20);
    w.process_due_evals();
    assert_ne!(w.find_alloc("web.g[0]").id, ids[0]);
    assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).is_err(), "the replacement is not running yet");
    w.report("web.g[0]", AllocClientStatus::Running);
    assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).is_err(), "the replacement is not healthy yet");
    w.report_health("web.g[0]", true);
    assert_eq!(slots.acquire(&w.state, &ids[1], w.now, w.now), Ok(()));
}

#[test]
fn new_leader_waits_for_reports_first() {
    let (mut w, _, ids) = healthy_group();
    let mut slots = UpdateSlots::new(w.now);
    assert_eq!(slots.acquire(&w.state, &ids[1], w.now, w.now), Err(String::new()));
    assert!(slots.report_health(&w.state, &ids[0], false, w.now), "the previous leader granted its slot");
    w.now = w.now.plus(FAILOVER_WAIT);
    assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).unwrap_err().contains(ids[0].as_str()));
}

#[test]
fn slot_of_an_unresponsive_allocation_times_out() {
    let (mut w, mut slots, ids) = healthy_group();
    assert!(slots.report_health(&w.state, &ids[0], false, w.now));
    w.now = w.now.plus(SLOT_TIMEOUT);
    assert_eq!(slots.acquire(&w.state, &ids[1], w.now, w.now), Ok(()));
}

#[test]
fn max_parallel_limits_slots_and_zero_is_unlimited() {
    let (mut w, _, ids) = healthy_group();
    for (max, at_once) in [(2, 2), (0, 3)] {
        let mut job = service(3);
        job.task_groups[0].update = Some(floe_model::group::UpdateStrategy { max_parallel: Some(max), ..Default::default() });
        w.register(&job);
        let mut slots = UpdateSlots::new(w.now);
        w.advance_clock(FAILOVER_WAIT.0 / 1_000_000_000);
        let granted = ids.iter().filter(|id| slots.acquire(&w.state, id, w.now, w.now).is_ok()).count();
        assert_eq!(granted, at_once, "max_parallel = {max}");
    }
    let mut slots = UpdateSlots::new(w.now);
    assert_eq!(slots.acquire(&w.state, &"unknown".into(), w.now, w.now), Ok(()));
    assert!(!slots.report_health(&w.state, &"unknown".into(), false, w.now));
}

#[test]
fn restarting_allocation_blocks_the_others_without_a_health_report() {
    let (mut w, mut slots, ids) = healthy_group();
    let alloc = w.find_alloc("web.g[0]");
    let task = floe_model::TaskState { state: floe_model::alloc::TaskPhase::Pending, restarts: 1, ..Default::default() };
    let update = floe_state::command::AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: AllocClientStatus::Running,
        task_states: [("t".to_owned(), task)].into(),
        ..Default::default()
    };
    w.run(floe_state::Command::UpdateAllocs { updates: vec![update] });
    assert!(slots.acquire(&w.state, &ids[1], w.now, w.now).unwrap_err().contains(ids[0].as_str()));
    assert_eq!(slots.acquire(&w.state, &ids[0], w.now, w.now), Ok(()), "it does not wait for itself");
}
