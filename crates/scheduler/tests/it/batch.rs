//! Batch allocations that are interrupted or time out.

use crate::{
    dependencies::with_first_stage,
    failed_updates::force_drain,
    rollouts::{submit, tick},
    support::{World, job, key},
};
use floe_model::{
    AllocClientStatus::Complete,
    Allocation, JobStatus, JobType, TaskEvent, TaskState,
    alloc::{INTERRUPTED, TIMED_OUT, TaskPhase, event},
};
use floe_state::{Command, command::AllocUpdate, drain::DrainChange};

/// Reports the allocation as complete with this description, as its client would when the task exits.
fn complete(w: &mut World, alloc: &Allocation, description: &str) {
    let events = vec![TaskEvent { event_type: event::TERMINATED.to_owned(), ..TaskEvent::default() }];
    let update = AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: Complete,
        client_description: description.to_owned(),
        task_states: [("task".to_owned(), TaskState { state: TaskPhase::Dead, events, ..TaskState::default() })].into(),
        ..AllocUpdate::default()
    };
    w.run(Command::UpdateAllocs { updates: vec![update] });
    tick(w);
}

fn make_eligible(w: &mut World) {
    w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: "n1".into(), eligible: true })));
    w.process_blocked_evals();
    tick(w);
}

#[test]
fn drained_batch_allocation_waits_for_an_eligible_node() {
    for job_type in [JobType::Batch, JobType::Sysbatch] {
        let mut w = World::with_nodes(1).upgraded();
        submit(&mut w, &job("web", job_type, 1));
        let first = w.find_alloc("web.g[0]");
        force_drain(&mut w, "n1");
        w.process_blocked_evals();
        assert!(w.live_allocs("web").is_empty());
        make_eligible(&mut w);
        assert_eq!(w.find_alloc("web.g[0]").previous_allocation, first.id);
    }
}

#[test]
fn allocation_that_completes_before_its_stop_is_not_rerun() {
    let mut w = World::with_nodes(1).upgraded();
    submit(&mut w, &with_first_stage(&job("web", JobType::Batch, 1)));
    let first = w.find_alloc("web.first[0]");
    w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: "n1".into(), eligible: false })));
    w.run(Command::StopAlloc { id: first.id.clone(), no_shutdown_delay: false });
    w.process_due_evals();
    complete(&mut w, &first, "All tasks have completed");
    make_eligible(&mut w);
    assert_eq!(w.live_allocs("web").iter().map(|a| a.name.as_str()).collect::<Vec<_>>(), ["web.g[0]"]);
}

#[test]
fn unfinished_stage_blocks_dependents_from_cluster_version_14() {
    for (cluster_version, description, live, status) in [
        (14, TIMED_OUT, None, JobStatus::Dead),
        (14, INTERRUPTED, Some("web.first[0]"), JobStatus::Running),
        (13, TIMED_OUT, Some("web.g[0]"), JobStatus::Running),
    ] {
        let mut w = World::at(cluster_version, 1);
        submit(&mut w, &with_first_stage(&job("web", JobType::Batch, 1)));
        let first = w.find_alloc("web.first[0]");
        complete(&mut w, &first, description);
        assert_eq!(w.live_allocs("web").iter().map(|a| a.name.as_str()).collect::<Vec<_>>(), Vec::from_iter(live), "{description}");
        assert_eq!(w.state.job(&key("web")).unwrap().status, status);
    }
}
