//! Batch allocations that are interrupted or time out.

use crate::{
    dependencies::with_first_stage,
    failed_updates::{at_version, force_drain},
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
    w.unblock();
    tick(w);
}

#[test]
fn drained_work_waits_for_a_node() {
    for job_type in [JobType::Batch, JobType::Sysbatch] {
        let mut w = World::with_nodes(1).upgraded();
        submit(&mut w, &job("web", job_type, 1));
        let first = w.find("web.g[0]");
        force_drain(&mut w, "n1");
        w.unblock();
        assert!(w.live("web").is_empty());
        make_eligible(&mut w);
        assert_eq!(w.find("web.g[0]").previous_allocation, first.id);
    }
}

#[test]
fn work_that_ended_before_the_stop_reached_it_does_not_run_again() {
    let mut w = World::with_nodes(1).upgraded();
    submit(&mut w, &with_first_stage(&job("web", JobType::Batch, 1)));
    let first = w.find("web.first[0]");
    w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: "n1".into(), eligible: false })));
    w.run(Command::StopAlloc { id: first.id.clone(), no_shutdown_delay: false });
    w.settle();
    complete(&mut w, &first, "All tasks have completed");
    make_eligible(&mut w);
    assert_eq!(w.live("web").iter().map(|a| a.name.as_str()).collect::<Vec<_>>(), ["web.g[0]"]);
}

#[test]
fn unfinished_stages_hold_a_pipeline_from_cluster_version_14() {
    for (cluster, description, live, status) in [
        (14, TIMED_OUT, None, JobStatus::Dead),
        (14, INTERRUPTED, Some("web.first[0]"), JobStatus::Running),
        (13, TIMED_OUT, Some("web.g[0]"), JobStatus::Running),
    ] {
        let mut w = at_version(1, cluster);
        submit(&mut w, &with_first_stage(&job("web", JobType::Batch, 1)));
        let first = w.find("web.first[0]");
        complete(&mut w, &first, description);
        assert_eq!(w.live("web").iter().map(|a| a.name.as_str()).collect::<Vec<_>>(), Vec::from_iter(live), "{description}");
        assert_eq!(w.state.job(&key("web")).unwrap().status, status);
    }
}
