//! Scaling: count changes, event history, and counts that survive a resubmission.

use crate::support::{StateMachine, alloc, job, key};
use floe_model::{
    AllocClientStatus, Deployment, EvalTrigger, Job, JobType, deployment::DeploymentStatus, job::ScalingPolicy, scaling::MAX_EVENTS,
};
use floe_state::versions;
use floe_state::{
    Command, Outcome, Plan, State, Table,
    command::Refusal,
    scaling::{ScaleJob, ScalingRefusal},
};

fn scaled(count: i64, (min, max): (i64, i64)) -> Job {
    let mut job = job("a", JobType::Service);
    let scaling = ScalingPolicy { min: Some(min), max: Some(max), enabled: Some(true), ..ScalingPolicy::default() };
    (job.task_groups[0].count, job.task_groups[0].scaling) = (Some(count), Some(scaling));
    job
}

fn request(count: impl Into<Option<i64>>) -> ScaleJob {
    ScaleJob {
        key: key("a"),
        group: "web".to_owned(),
        count: count.into(),
        message: "why".to_owned(),
        error: false,
        meta: [("by".to_owned(), "me".into())].into(),
        enforce_index: None,
    }
}

fn scale(m: &mut StateMachine, request: ScaleJob) -> Result<(), Refusal> {
    match m.run(Command::ScaleJob(Box::new(request))).outcome {
        Outcome::Job { .. } => Ok(()),
        Outcome::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn refused(m: &mut StateMachine, request: ScaleJob) -> ScalingRefusal {
    match scale(m, request) {
        Err(Refusal::Scaling(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

fn count(state: &State) -> u32 {
    state.job(&key("a")).unwrap().task_groups[0].count()
}

#[test]
fn a_count_changes_within_its_bounds_without_a_new_version() {
    let mut m = StateMachine::with_node();
    assert!(matches!(scale(&mut m, request(2)), Err(Refusal::JobNotFound(_))));
    m.register(scaled(2, (1, 3)));
    assert_eq!(count(&m.state), 2);
    m.register(scaled(1, (1, 3)));
    assert_eq!(count(&m.state), 1, "an unscaled group uses the submitted count");
    let before = m.state.job(&key("a")).unwrap().clone();
    scale(&mut m, request(3)).unwrap();
    let after = m.state.job(&key("a")).unwrap().clone();
    assert_eq!((count(&m.state), after.version, after.job_modify_index), (3, before.version, m.state.index()));
    assert_eq!(m.state.job_versions(&key("a")).len(), 2);
    assert!(m.state.evals().any(|e| e.triggered_by == EvalTrigger::Scaling));
    assert_eq!(refused(&mut m, request(4)), ScalingRefusal::AboveMaximum { count: 4, max: 3 });
    assert_eq!(refused(&mut m, request(0)), ScalingRefusal::BelowMinimum { count: 0, min: 1 });
    assert!(matches!(refused(&mut m, ScaleJob { group: "x".to_owned(), ..request(1) }), ScalingRefusal::NoGroup { .. }));
    let old = ScaleJob { enforce_index: Some(before.job_modify_index), ..request(1) };
    assert!(matches!(scale(&mut m, old), Err(Refusal::IndexConflict { .. })));
    assert_eq!(m.state.scaling_events(&key("a")).unwrap().groups["web"].len(), 1, "a refused request records no event");

    // A resubmitted job keeps its scaled count, clamped to its policy.
    m.register(scaled(1, (1, 3)));
    assert_eq!((count(&m.state), m.state.job(&key("a")).unwrap().version), (3, before.version));
    m.register(scaled(1, (1, 2)));
    assert_eq!(count(&m.state), 2);
    let mut fixed = scaled(1, (1, 3));
    fixed.task_groups[0].scaling.as_mut().unwrap().enabled = Some(false);
    m.register(fixed);
    assert_eq!(count(&m.state), 1);
    m.run(Command::DeregisterJob { key: key("a"), purge: false, no_shutdown_delay: false });
    assert_eq!(refused(&mut m, request(1)), ScalingRefusal::Stopped("a".to_owned()));
    m.register(scaled(2, (1, 3)));
    assert_eq!(count(&m.state), 2, "a stopped job restarts with the submitted count");
    m.register(scaled(3, (1, 3)));
    assert_eq!(count(&m.state), 3, "the submitted count applies until the next scaling");
    assert_eq!(State::decode(&m.state.encode()).unwrap().encode(), m.state.encode());
    m.run(Command::DeregisterJob { key: key("a"), purge: true, no_shutdown_delay: false });
    assert_eq!(m.state.scaling_events(&key("a")), None);
}

#[test]
fn scaling_events_are_kept_newest_first() {
    let mut m = StateMachine::with_node();
    m.register(scaled(1, (0, 100)));
    assert_eq!(m.state.last_scaled(&key("a"), "web"), None);
    for count in 1..=30 {
        scale(&mut m, request(count)).unwrap();
    }
    let scaled_at = m.state.last_scaled(&key("a"), "web").unwrap();
    let before_errors = m.clone();
    for _ in 0..=MAX_EVENTS {
        scale(&mut m, ScaleJob { error: true, ..request(None) }).unwrap();
    }
    assert_eq!(m.state.last_scaled(&key("a"), "web"), Some(scaled_at), "error events leave the last scaling time unchanged");
    m = before_errors;
    scale(&mut m, ScaleJob { error: true, ..request(None) }).unwrap();
    let events = m.state.scaling_events(&key("a")).unwrap().groups["web"].clone();
    assert_eq!((events.len(), events[0].error, events[0].count, events[0].previous_count), (MAX_EVENTS, true, None, 30));
    assert_eq!((events[0].eval_id.clone(), events[1].eval_id.is_some(), events[1].previous_count), (None, true, 29));
    assert_eq!(m.state.table_index(Table::ScalingEvents), m.state.index());
    let redacted = m.state.redacted().unwrap();
    let redacted = &redacted.scaling_events(&key("a")).unwrap().groups["web"][0];
    assert!(redacted.message != "why" && redacted.meta.is_empty(), "{redacted:?}");
}

#[test]
fn active_deployment_blocks_scaling() {
    let mut m = StateMachine::with_node();
    let job = scaled(1, (0, 3));
    m.register(job.clone());
    let deployment = Deployment {
        id: "d".into(),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        status: DeploymentStatus::Running,
        ..Deployment::default()
    };
    let current = m.state.job(&key("a")).map(|j| Box::new((**j).clone()));
    m.run(Command::Plan(Box::new(Plan {
        job: current,
        deployment: Some(deployment),
        placements: vec![alloc("x", &job, 0)],
        ..Plan::default()
    })));
    m.report("x", AllocClientStatus::Running);
    assert_eq!(refused(&mut m, request(2)), ScalingRefusal::Deployment("a".to_owned()));
    scale(&mut m, ScaleJob { error: true, ..request(None) }).unwrap();
}

#[test]
fn system_jobs_scale_between_0_and_1_from_version_14() {
    let mut m = StateMachine::with_node();
    let refusal = ScalingRefusal::System("a".to_owned());
    m.run(Command::SetClusterVersion { version: versions::SYSTEM_SCALING - 1 });
    m.register(job("a", JobType::System));
    assert_eq!(refused(&mut m, request(0)), refusal);
    m.run(Command::SetClusterVersion { version: versions::SYSTEM_SCALING });
    for wanted in [0, 1] {
        scale(&mut m, request(i64::from(wanted))).unwrap();
        assert_eq!(count(&m.state), wanted);
    }
    assert_eq!(refused(&mut m, request(2)), refusal);
}
