//! Tests of child job schedules, launches, queues and garbage collection.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::{child_gc, child_queue::ChildQueues, cron::Schedule, periodic::Launcher};
use floe_model::{
    EvalStatus, Evaluation, Job, JobKey, JobType, Nanos, Timestamp,
    job::{ParameterizedJobConfig, PeriodicConfig},
};
use floe_state::{
    Command, Entry, Outcome, Stamp, State,
    children::{Dispatch, LaunchCause, LaunchChild, LaunchRefusal, MAX_ACTIVE_CHILDREN},
    command::{CLUSTER_VERSION, RegisterJob},
};

fn config(crons: &str, zone: &str) -> PeriodicConfig {
    PeriodicConfig { specs: crons.split(';').map(str::to_owned).collect(), time_zone: zone.to_owned(), ..PeriodicConfig::default() }
}

fn at(text: &str) -> Timestamp {
    Timestamp(format!("2027-{text}Z").parse::<jiff::Timestamp>().unwrap().as_second() * 1_000_000_000)
}

#[test]
fn schedules_follow_nomads_fields_and_daylight_saving() {
    for (crons, zone, times) in [
        ("*/15 * * * * *", "UTC", ["01-01T00:00", "01-01T00:15", "01-01T00:30"]),
        ("0/20 * * * * * *", "UTC", ["01-01T00:00", "01-01T00:00:20", "01-01T00:00:40"]),
        ("@daily;0 4 * * *", "Asia/Tokyo", ["01-01T00:00", "01-01T15:00", "01-01T19:00"]),
        ("0 0 L * ?", "UTC", ["01-01T00:00", "01-31T00:00", "02-28T00:00"]),
        ("0 0 * * mon-fri", "UTC", ["01-01T00:00", "01-04T00:00", "01-05T00:00"]),
        // Stored jobs may have these, which croner 5.1.3 reads differently or refuses.
        ("0 0 * * 5/2", "UTC", ["01-01T00:00", "01-03T00:00", "01-08T00:00"]),
        ("0 0 * * 5#2L", "UTC", ["01-01T00:00", "01-29T00:00", "02-26T00:00"]),
        ("30 2 * * *", "Europe/Berlin", ["03-27T12:00", "03-28T01:00", "03-29T00:30"]),
        ("30 2 * * *", "Europe/Berlin", ["10-30T12:00", "10-31T00:30", "11-01T01:30"]),
        ("30 * * * *", "Europe/Berlin", ["10-31T00:00", "10-31T00:30", "10-31T01:30"]),
    ] {
        let schedule = Schedule::parse(&config(crons, zone)).unwrap();
        for pair in times.map(at).windows(2) {
            assert_eq!(schedule.next_after(pair[0]), Some(pair[1]), "{crons}");
            assert!(schedule.latest_until(pair[1].plus(Nanos::from_secs(1))) <= Some(pair[1]), "{crons}");
        }
    }
    let (many, long) = (["@daily"; 101].join(";"), "1".repeat(1_025));
    for (cron, cause) in [
        ("0 0 30 2 *", "never fires"),
        ("61 * * * *", "invalid"),
        ("", "invalid"),
        ("é é é é é", "invalid"),
        (&many, "more than"),
        (&long, "longer"),
    ] {
        assert!(Schedule::parse(&config(cron, "UTC")).unwrap_err().contains(cause), "{cron}");
    }
}

fn apply(state: &mut State, command: Command) -> Outcome {
    let index = state.index() + 1;
    state.apply(index, &Entry { stamp: Stamp { now: at("01-01T00:00"), seed: (index, 1) }, command }).outcome
}

fn parent() -> JobKey {
    JobKey::new("default", "p")
}

fn state_with_parent(periodic: Option<PeriodicConfig>, parameterized_job: Option<ParameterizedJobConfig>) -> State {
    let mut state = State::default();
    apply(&mut state, Command::SetClusterVersion { version: CLUSTER_VERSION });
    let job = Job { id: "p".into(), namespace: "default".into(), job_type: JobType::Batch, periodic, parameterized_job, ..Job::default() };
    let command = Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None });
    apply(&mut state, command);
    state
}

fn dispatch() -> Command {
    Command::LaunchChild(Box::new(LaunchChild { parent: parent(), cause: LaunchCause::Dispatch(Dispatch::default()) }))
}

fn set_evals(state: &mut State, status: EvalStatus) {
    let evals = state.evals().map(|eval| Evaluation { status, ..(**eval).clone() }).collect();
    apply(state, Command::UpdateEvals { evals });
}

/// The launches that a newly elected leader proposes.
fn due(state: &State, now: &str) -> Vec<Command> {
    Launcher::new(state).due(at(now), at(now))
}

#[test]
fn missed_launches_run_once_even_after_child_is_purged() {
    let mut state = state_with_parent(Some(config("@hourly", "UTC")), None);
    assert!(due(&state, "01-01T00:59").is_empty());
    let launch = due(&state, "01-01T05:30").remove(0);
    apply(&mut state, launch.clone());
    let key = JobKey::new("default", format!("p/periodic-{}", at("01-01T05:00").0 / 1_000_000_000));
    assert!(state.job(&key).is_some());
    assert_eq!(State::decode(&state.encode()).unwrap().children_summary(&parent()).pending, 1);
    apply(&mut state, Command::DeregisterJob { key, purge: true, no_shutdown_delay: false });
    let mut state = State::decode(&state.encode()).unwrap();
    assert!(due(&state, "01-01T05:31").is_empty());
    assert_eq!(apply(&mut state, launch), Outcome::Done);
    assert_eq!(state.jobs().count(), 1);
}

#[test]
fn prohibit_overlap_skips_launches_until_the_child_is_dead() {
    let mut state = state_with_parent(Some(PeriodicConfig { prohibit_overlap: true, ..config("@hourly", "UTC") }), None);
    let launches = |state: &mut State, now| due(state, now).into_iter().any(|command| apply(state, command) != Outcome::Done);
    assert!(launches(&mut state, "01-01T01:00") && !launches(&mut state, "01-01T02:00"));
    set_evals(&mut state, EvalStatus::Complete);
    assert!(!launches(&mut state, "01-01T02:30") && launches(&mut state, "01-01T03:00"));
}

#[test]
fn a_periodic_parameterized_job_is_scheduled_once_dispatched() {
    let mut state = state_with_parent(Some(config("@hourly", "UTC")), Some(ParameterizedJobConfig::default()));
    assert!(due(&state, "01-01T01:00").is_empty());
    apply(&mut state, dispatch());
    let launch = due(&state, "01-01T01:00").remove(0);
    apply(&mut state, launch);
    assert_eq!(state.jobs().map(|job| job.submitted_id()).collect::<Vec<_>>(), ["p"; 3]);
    assert_eq!(state.evals().count(), 1);
}

#[test]
fn blocked_children_are_released_one_at_a_time_in_order() {
    let mut state = state_with_parent(None, Some(ParameterizedJobConfig::default()));
    (0..20).for_each(|_| drop(apply(&mut state, dispatch())));
    set_evals(&mut state, EvalStatus::Blocked);
    let mut evals: Vec<_> = state.evals().cloned().collect();
    evals.sort_by_key(|eval| eval.create_index);
    let mut queues = ChildQueues::default();
    let mut released: Vec<_> = evals.iter().flat_map(|eval| queues.update(&state, &eval.id)).collect();
    for eval in &evals {
        assert_eq!(released, std::slice::from_ref(eval));
        apply(&mut state, Command::UpdateEvals { evals: vec![Evaluation { status: EvalStatus::Complete, ..(**eval).clone() }] });
        released = queues.update(&state, &eval.id);
    }
    assert_eq!((released.len(), queues.waiting()), (0, 0));
}

mod slow {
    use super::*;

    #[test]
    fn children_are_limited_and_collected_by_count_and_age() {
        let mut state = state_with_parent(None, Some(ParameterizedJobConfig::default()));
        assert!((0..MAX_ACTIVE_CHILDREN).all(|_| matches!(apply(&mut state, dispatch()), Outcome::Child { .. })));
        assert_eq!(apply(&mut state, dispatch()), Outcome::Refused(LaunchRefusal::TooManyChildren(parent()).into()));
        set_evals(&mut state, EvalStatus::Complete);
        for (now, kept) in [("01-01T01:00", child_gc::MAX_FINISHED_CHILDREN), ("01-01T04:00", child_gc::RECENT_CHILDREN)] {
            for command in child_gc::collect(&state, at(now), Nanos::from_hours(4)) {
                apply(&mut state, command);
            }
            assert_eq!((state.jobs().count(), state.evals().count()), (kept + 1, kept));
        }
    }
}
