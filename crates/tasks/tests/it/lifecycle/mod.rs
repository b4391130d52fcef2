//! Task lifecycle ordering: scripted scenarios, and property tests of random groups with random exits, kills and agent crashes.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Nanos, Task, TaskGroup, Timestamp,
    alloc::event,
    group::{RestartMode, RestartPolicy, UpdateStrategy},
    task::{AfterState, LifecycleHook, TaskAfter, TaskLifecycle},
};
use floe_tasks::{Action, AllocMachine, Exit, Input, Recovered};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const PRESTART: Option<(LifecycleHook, bool)> = Some((LifecycleHook::Prestart, false));
const PRESTART_SIDECAR: Option<(LifecycleHook, bool)> = Some((LifecycleHook::Prestart, true));
const POSTSTART: Option<(LifecycleHook, bool)> = Some((LifecycleHook::Poststart, false));
const POSTSTART_SIDECAR: Option<(LifecycleHook, bool)> = Some((LifecycleHook::Poststart, true));
const POSTSTOP: Option<(LifecycleHook, bool)> = Some((LifecycleHook::Poststop, false));

fn task(name: &str, hook: Option<(LifecycleHook, bool)>, attempts: i64) -> Task {
    Task {
        name: name.to_owned(),
        lifecycle: hook.map(|(hook, sidecar)| TaskLifecycle { hook, sidecar }),
        restart_policy: Some(RestartPolicy {
            attempts: Some(attempts),
            interval: Some(Nanos::from_secs(1000)),
            delay: Some(Nanos::from_secs(5)),
            mode: Some(RestartMode::Fail),
            render_templates: None,
        }),
        kill_timeout: Some(Nanos::from_secs(3)),
        ..Task::default()
    }
}

fn after(mut task: Task, other: &str, state: AfterState) -> Task {
    task.after.push(TaskAfter { task: other.to_owned(), state });
    task
}

fn leader(task: Task) -> Task {
    Task { leader: true, ..task }
}

fn alloc(job_type: JobType, tasks: Vec<Task>) -> Allocation {
    with_group(job_type, TaskGroup { tasks, ..TaskGroup::default() })
}

fn with_group(job_type: JobType, group: TaskGroup) -> Allocation {
    let update = UpdateStrategy {
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_secs(60)),
        ..UpdateStrategy::default()
    };
    let group = TaskGroup { name: "g".to_owned(), update: Some(update), ..group };
    let job = Job { id: "j".into(), job_type, task_groups: vec![group], ..Job::default() };
    Allocation { id: "a".into(), task_group: "g".to_owned(), job: Some(Arc::new(job)), ..Allocation::default() }
}

fn at(s: i64) -> Timestamp {
    Timestamp(1).plus(Nanos::from_secs(s))
}

/// An allocation state machine with a simulated clock. Each input returns its actions as one line of text.
struct Sim {
    machine: AllocMachine,
    now: i64,
}

impl Sim {
    fn new(alloc: &Allocation) -> Sim {
        Sim { machine: AllocMachine::new(alloc, at(0)), now: 0 }
    }

    /// Returns the actions except reports and wake-ups, such as `start a, signal b, clean up`.
    fn send(&mut self, input: Input) -> String {
        describe(&self.machine.handle(input, at(self.now), 0))
    }
    fn prepared(&mut self) -> String {
        self.send(Input::Prepared)
    }
    fn started(&mut self, task: &str) -> String {
        self.send(Input::Started { task: task.to_owned(), at: at(self.now) })
    }
    fn exited(&mut self, task: &str, code: i32) -> String {
        self.send(Input::Exited { task: task.to_owned(), exit: Exit { code, at: at(self.now), ..Exit::default() } })
    }
    fn stop(&mut self) -> String {
        self.send(Input::Stop { reason: "the job was stopped".to_owned() })
    }
    /// Advances the clock and sends a tick.
    fn advance(&mut self, seconds: i64) -> String {
        self.now += seconds;
        self.send(Input::Tick)
    }
    fn status(&self) -> AllocClientStatus {
        self.machine.status().0
    }
    fn event_types(&self, task: &str) -> Vec<String> {
        self.machine.task_states()[task].events.iter().map(|e| e.event_type.clone()).collect()
    }
    fn has_event(&self, task: &str, kind: &str) -> bool {
        self.event_types(task).contains(&kind.to_owned())
    }
}

fn describe(actions: &[Action]) -> String {
    let describe_one = |s: &Action| match s {
        Action::Start(t) | Action::StartPoststop(t) => Some(format!("start {t}")),
        Action::Signal(t) => Some(format!("signal {t}")),
        Action::Kill(t) => Some(format!("kill {t}")),
        Action::CleanUp => Some("clean up".to_owned()),
        Action::Report | Action::WakeAt(_) => None,
    };
    actions.iter().filter_map(describe_one).collect::<Vec<_>>().join(", ")
}

/// A group with every kind of lifecycle hook and no leader.
fn every_hook(job_type: JobType) -> Allocation {
    let tasks = vec![
        task("init", PRESTART, 0),
        task("proxy", PRESTART_SIDECAR, 5),
        task("web", None, 0),
        task("warm", POSTSTART, 0),
        task("logs", POSTSTART_SIDECAR, 5),
        task("bye", POSTSTOP, 0),
    ];
    alloc(job_type, tasks)
}

#[test]
fn hooks_start_in_lifecycle_order() {
    let mut sim = Sim::new(&every_hook(JobType::Batch));
    assert_eq!(sim.prepared(), "start init, start proxy");
    assert_eq!(
        sim.machine.task_states()["web"].events.last().unwrap().display_message,
        "Directories and network are ready; waiting for the prestart tasks"
    );
    assert_eq!(sim.started("init"), "");
    assert_eq!(sim.status(), AllocClientStatus::Running);
    assert_eq!(sim.exited("init", 0), "", "the sidecar does not run yet");
    assert_eq!(sim.status(), AllocClientStatus::Running, "still running between one task's exit and the next one's start");
    assert_eq!(sim.started("proxy"), "start web");
    assert_eq!(sim.started("web"), "start logs, start warm");
    sim.started("warm");
    sim.started("logs");
    assert_eq!(sim.exited("warm", 0), "");
    assert_eq!(sim.exited("web", 0), "signal logs, signal proxy", "nothing is left but sidecars");
    assert!(sim.has_event("proxy", event::MAIN_DEAD) && !sim.has_event("web", event::MAIN_DEAD));
    assert_eq!(sim.exited("proxy", 1), "", "a requested stop is not a failure");
    assert_eq!(sim.exited("logs", 0), "start bye");
    assert_eq!(sim.status(), AllocClientStatus::Running);
    sim.started("bye");
    assert_eq!(sim.exited("bye", 0), "clean up");
    assert_eq!(sim.status(), AllocClientStatus::Complete);
}

#[test]
fn no_main_task_starts_after_a_prestart_task_that_failed() {
    let mut sim = Sim::new(&every_hook(JobType::Service));
    sim.prepared();
    sim.started("init");
    sim.started("proxy");
    assert_eq!(sim.exited("init", 3), "signal proxy");
    assert!(sim.has_event("web", event::SIBLING_FAILED) && !sim.machine.task_states()["web"].failed);
    assert_eq!(sim.status(), AllocClientStatus::Running, "the sidecar and the poststop task have yet to finish");
    assert_eq!(sim.exited("proxy", 0), "start bye");
    sim.started("bye");
    assert_eq!(sim.exited("bye", 0), "clean up");
    assert_eq!(sim.machine.status(), (AllocClientStatus::Failed, "Failed tasks: init (Policy allows no restarts)".to_owned()));
}

#[test]
fn a_prestart_task_follows_its_restart_policy() {
    let mut sim = Sim::new(&alloc(JobType::Service, vec![task("init", PRESTART, 1), task("web", None, 0)]));
    sim.prepared();
    sim.started("init");
    assert_eq!(sim.exited("init", 3), "");
    assert_eq!(sim.advance(5), "start init");
    sim.started("init");
    assert_eq!(sim.exited("init", 0), "start web", "a successful prestart task is not restarted, even in a service");
}

#[test]
fn sidecar_restarts_after_any_exit() {
    for job_type in [JobType::Service, JobType::Batch] {
        let mut sim = Sim::new(&alloc(job_type, vec![task("proxy", PRESTART_SIDECAR, 3), task("web", None, 0)]));
        sim.prepared();
        sim.started("proxy");
        sim.started("web");
        sim.exited("proxy", 0);
        assert_eq!(sim.advance(5), "start proxy");
        sim.started("proxy");
        assert_eq!(sim.stop(), "signal web");
        assert_eq!(sim.exited("web", 0), "signal proxy", "sidecars stop after the main tasks");
        assert_eq!(sim.exited("proxy", 0), "clean up");
        assert_eq!(sim.status(), AllocClientStatus::Complete);
    }
}

#[test]
fn a_main_task_waits_for_a_sidecar_that_is_down() {
    let mut sim =
        Sim::new(&alloc(JobType::Service, vec![task("init", PRESTART, 0), task("proxy", PRESTART_SIDECAR, 3), task("web", None, 0)]));
    sim.prepared();
    sim.started("init");
    sim.started("proxy");
    sim.exited("proxy", 1);
    assert_eq!(sim.exited("init", 0), "");
    assert_eq!(sim.advance(5), "start proxy");
    assert_eq!(sim.started("proxy"), "start web");
}

#[test]
fn leader_stops_first_and_its_exit_stops_the_others() {
    let tasks =
        || vec![task("proxy", PRESTART_SIDECAR, 3), leader(task("web", None, 0)), task("helper", None, 0), task("bye", POSTSTOP, 0)];
    let mut sim = Sim::new(&alloc(JobType::Batch, tasks()));
    sim.prepared();
    for t in ["proxy", "web", "helper"] {
        sim.started(t);
    }
    assert_eq!(sim.exited("web", 0), "signal helper");
    assert!(sim.has_event("helper", event::LEADER_DEAD));
    assert_eq!(sim.exited("helper", 9), "signal proxy");
    assert_eq!(sim.exited("proxy", 0), "start bye");
    sim.started("bye");
    sim.exited("bye", 0);
    assert_eq!(sim.status(), AllocClientStatus::Complete);

    let mut sim = Sim::new(&alloc(JobType::Service, tasks()));
    sim.prepared();
    for t in ["proxy", "web", "helper"] {
        sim.started(t);
    }
    assert_eq!(sim.stop(), "signal web");
    assert_eq!(sim.advance(3), "kill web", "a stage lasts no longer than its kill timeout");
    assert_eq!(sim.exited("web", 137), "signal helper");
    assert_eq!(sim.exited("helper", 0), "signal proxy");
    assert_eq!(sim.exited("proxy", 0), "start bye");
    sim.started("bye");
    assert_eq!(sim.stop(), "", "a poststop task is not asked to stop");
    assert_eq!(sim.exited("bye", 1), "clean up");
    assert_eq!(sim.machine.status(), (AllocClientStatus::Failed, "Failed tasks: bye (Policy allows no restarts)".to_owned()));
}

#[test]
fn poststop_is_skipped_if_no_task_ran() {
    let mut sim = Sim::new(&every_hook(JobType::Service));
    assert_eq!(sim.stop(), "clean up");
    assert_eq!(sim.status(), AllocClientStatus::Complete);
    let mut sim = Sim::new(&every_hook(JobType::Service));
    assert_eq!(sim.send(Input::PrepareFailed("no disk".to_owned())), "clean up");
    assert_eq!(sim.machine.status(), (AllocClientStatus::Failed, "no disk".to_owned()));
}

#[test]
fn shutdown_delays_elapse_before_signals() {
    let web = Task { shutdown_delay: Nanos::from_secs(4), ..task("web", None, 0) };
    let tasks = vec![web, task("other", None, 0), task("proxy", PRESTART_SIDECAR, 0)];
    let mut sim =
        Sim::new(&with_group(JobType::Service, TaskGroup { tasks, shutdown_delay: Some(Nanos::from_secs(10)), ..TaskGroup::default() }));
    sim.prepared();
    sim.started("proxy");
    sim.started("web");
    sim.started("other");
    assert_eq!(sim.stop(), "");
    assert_eq!(sim.advance(9), "");
    assert_eq!(sim.advance(1), "signal other", "the group's delay first");
    assert!(sim.has_event("web", event::WAITING_FOR_SHUTDOWN_DELAY) && !sim.has_event("web", event::KILLING));
    sim.exited("other", 0);
    assert_eq!(sim.advance(4), "signal web", "then the task's own");
    assert_eq!(sim.exited("web", 0), "signal proxy");
    assert_eq!(sim.exited("proxy", 0), "clean up");
    // An exit during the delay counts as the requested stop.
    let group = TaskGroup { tasks: vec![task("web", None, 0)], shutdown_delay: Some(Nanos::from_secs(10)), ..TaskGroup::default() };
    let mut sim = Sim::new(&with_group(JobType::Service, group));
    sim.prepared();
    sim.started("web");
    sim.stop();
    assert_eq!(sim.exited("web", 5), "clean up");
    assert_eq!(sim.status(), AllocClientStatus::Complete);
}

#[test]
fn shutdown_delays_can_be_skipped() {
    let web = Task { shutdown_delay: Nanos::from_secs(4), ..task("web", None, 0) };
    let group = TaskGroup { tasks: vec![web, task("other", None, 0)], shutdown_delay: Some(Nanos::from_secs(10)), ..TaskGroup::default() };
    let alloc = with_group(JobType::Service, group);
    let running = || {
        let mut sim = Sim::new(&alloc);
        sim.prepared();
        sim.started("web");
        sim.started("other");
        sim
    };
    let mut sim = running();
    assert_eq!(sim.send(Input::SkipShutdownDelay), "");
    assert_eq!(sim.stop(), "signal other, signal web");
    assert!(sim.has_event("web", event::SKIPPING_SHUTDOWN_DELAY) && !sim.has_event("web", event::WAITING_FOR_SHUTDOWN_DELAY));
    let mut sim = running();
    assert_eq!(sim.stop(), "");
    assert_eq!(sim.send(Input::SkipShutdownDelay), "signal other, signal web", "the group's delay has begun");
    let mut sim = running();
    sim.stop();
    assert_eq!(sim.advance(10), "signal other");
    assert_eq!(sim.send(Input::SkipShutdownDelay), "signal web", "the task's own delay has begun");
    // A restarted agent learns of the skip from the allocation.
    let mut stopped = alloc.clone();
    stopped.desired_status = floe_model::AllocDesiredStatus::Stop;
    stopped.desired_transition.no_shutdown_delay = Some(true);
    let found = ["web", "other"].map(|name| (name.to_owned(), Recovered::Running)).into();
    assert_eq!(describe(&AllocMachine::recover(&stopped, &running().machine.task_states(), found, at(2), 0).1), "signal other, signal web");
}

#[test]
fn exceeding_max_run_duration_completes_the_allocation() {
    let tasks = vec![task("work", None, 3), task("bye", POSTSTOP, 0)];
    let group = || TaskGroup { tasks: tasks.clone(), max_run_duration: Some(Nanos::from_secs(30)), ..TaskGroup::default() };
    let mut sim = Sim::new(&with_group(JobType::Batch, group()));
    sim.prepared();
    sim.started("work");
    sim.now = 20;
    sim.exited("work", 1);
    assert_eq!(sim.advance(5), "start work");
    sim.started("work");
    assert_eq!(sim.advance(4), "");
    let actions = sim.machine.handle(Input::Tick, at(sim.now), 0);
    assert!(actions.contains(&Action::WakeAt(at(30))), "the limit counts from the first start: {actions:?}");
    assert_eq!(sim.advance(1), "signal work");
    assert_eq!(sim.exited("work", 0), "start bye");
    sim.started("bye");
    sim.exited("bye", 0);
    assert_eq!(sim.machine.status(), (AllocClientStatus::Complete, "allocation exceeded max_run_duration".to_owned()));
}

#[test]
fn a_stopped_batch_group_reports_whether_its_work_was_done() {
    for (is_done, description) in [(false, "Tasks were interrupted: the agent stops"), (true, "All tasks have completed")] {
        let mut sim = Sim::new(&alloc(JobType::Batch, vec![task("work", None, 3), task("bye", POSTSTOP, 0)]));
        sim.prepared();
        sim.started("work");
        if is_done {
            sim.exited("work", 0);
        }
        sim.machine.handle(Input::Stop { reason: "the agent stops".to_owned() }, at(sim.now), 0);
        if !is_done {
            sim.exited("work", 0);
        }
        sim.started("bye");
        sim.exited("bye", 0);
        assert_eq!(sim.machine.status(), (AllocClientStatus::Complete, description.to_owned()));
    }
}

#[test]
fn disconnected_group_fails_across_an_agent_restart() {
    let alloc = alloc(JobType::Service, vec![task("web", None, 3), task("proxy", PRESTART_SIDECAR, 3), task("bye", POSTSTOP, 0)]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("proxy");
    sim.started("web");
    assert_eq!(sim.send(Input::Disconnected { after: Nanos::from_secs(60) }), "signal web");
    assert_eq!(sim.send(Input::Disconnected { after: Nanos::from_secs(60) }), "", "a repeated input has no effect");
    assert_eq!(sim.exited("web", 0), "signal proxy");
    // The next agent continues the shutdown, regardless of the servers' view by then.
    let found = BTreeMap::from([("proxy".to_owned(), Recovered::Running)]);
    let (machine, actions) = AllocMachine::recover(&alloc, &sim.machine.task_states(), found, at(2), 0);
    assert_eq!(describe(&actions), "signal proxy");
    let mut sim = Sim { machine, now: 3 };
    assert_eq!(sim.exited("proxy", 0), "start bye");
    sim.started("bye");
    sim.exited("bye", 0);
    let (status, description) = sim.machine.status();
    assert_eq!(status, AllocClientStatus::Failed);
    assert!(description.contains("No server was reached for the stop_on_client_after of 1m0s"), "{description}");
}

#[test]
fn exceeding_the_disk_limit_fails_and_reports_usage() {
    let alloc = alloc(JobType::Service, vec![task("web", None, 3), task("bye", POSTSTOP, 0)]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("web");
    let exceeded = || Input::DiskExceeded { used_mb: Some(412), size_mb: 300 };
    assert_eq!(sim.send(exceeded()), "signal web");
    assert_eq!(sim.send(exceeded()), "", "a repeated input has no effect");
    assert_eq!(sim.exited("web", 0), "start bye");
    sim.started("bye");
    sim.exited("bye", 0);
    let (status, description) = sim.machine.status();
    assert_eq!(status, AllocClientStatus::Failed);
    assert!(description.contains("uses 412 MiB of the disk, and its ephemeral_disk has 300 MiB: raise its size"), "{description}");
    let states = sim.machine.task_states();
    let event_types: Vec<&str> = states["web"].events.iter().map(|e| e.event_type.as_str()).collect();
    assert!(event_types.contains(&"Disk Resources Exceeded") && states["web"].failed, "{event_types:?}");
}

#[test]
fn after_waits_for_started_healthy_and_exited() {
    let tasks = vec![
        task("db", None, 3),
        after(task("web", None, 0), "db", AfterState::Healthy),
        after(task("watch", None, 0), "db", AfterState::Started),
        task("seed", POSTSTART, 0),
    ];
    let mut sim = Sim::new(&alloc(JobType::Service, tasks));
    assert_eq!(sim.prepared(), "start db");
    let note = sim.machine.task_states()["web"].events.last().unwrap().display_message.clone();
    assert_eq!(note, "Directories and network are ready; waiting for task \"db\" to be healthy");
    assert_eq!(sim.started("db"), "start watch");
    sim.started("watch");
    sim.now = 8;
    sim.exited("db", 1);
    assert_eq!(sim.advance(5), "start db");
    let actions = sim.machine.handle(Input::Started { task: "db".to_owned(), at: at(13) }, at(13), 0);
    assert!(actions.contains(&Action::WakeAt(at(23))), "ten uninterrupted seconds: {actions:?}");
    assert_eq!(sim.advance(9), "");
    assert_eq!(sim.advance(1), "start web");
    assert_eq!(sim.started("web"), "start seed", "poststart follows all main tasks, including those with an after condition");

    let tasks = vec![task("fetch", None, 0), after(task("build", None, 0), "fetch", AfterState::Exited)];
    let mut sim = Sim::new(&alloc(JobType::Batch, tasks));
    assert_eq!(sim.prepared(), "start fetch");
    sim.started("fetch");
    assert_eq!(sim.exited("fetch", 0), "start build");
    sim.started("build");
    assert_eq!(sim.exited("build", 0), "clean up");
    assert_eq!(sim.status(), AllocClientStatus::Complete);
}

#[test]
fn dependent_of_a_failed_task_never_starts() {
    let tasks = vec![task("fetch", None, 0), after(task("build", None, 0), "fetch", AfterState::Exited)];
    let mut sim = Sim::new(&alloc(JobType::Batch, tasks));
    sim.prepared();
    sim.started("fetch");
    assert_eq!(sim.exited("fetch", 1), "clean up");
    assert!(sim.has_event("build", event::SIBLING_FAILED) && !sim.has_event("build", event::STARTED));
    assert_eq!(sim.status(), AllocClientStatus::Failed);
}

#[test]
fn health_requires_running_sidecars_and_finished_prestart_tasks() {
    let mut alloc = every_hook(JobType::Service);
    alloc.deployment_id = "d".into();
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("init");
    sim.started("proxy");
    sim.exited("init", 0);
    sim.started("web");
    sim.started("warm");
    assert_eq!(sim.advance(11), "");
    assert_eq!(sim.machine.health(), None, "a sidecar is missing");
    sim.started("logs");
    sim.exited("warm", 0);
    sim.advance(9);
    assert_eq!(sim.machine.health(), None);
    sim.advance(1);
    assert_eq!(sim.machine.health().unwrap().healthy, Some(true), "expected exits do not affect health");
}

#[test]
fn failed_prestart_task_is_unhealthy_at_once() {
    let mut alloc = every_hook(JobType::Service);
    alloc.deployment_id = "d".into();
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("init");
    sim.exited("init", 1);
    assert_eq!(sim.machine.health().unwrap().healthy, Some(false));
}

#[test]
fn task_killed_while_starting_is_killed_once_it_runs() {
    let mut sim = Sim::new(&alloc(JobType::Service, vec![task("web", None, 0), task("bye", POSTSTOP, 0)]));
    sim.prepared();
    assert_eq!(sim.stop(), "signal web");
    assert_eq!(sim.advance(3), "kill web", "there is no process to kill yet");
    assert_eq!(sim.started("web"), "kill web");
    assert_eq!(sim.exited("web", 137), "start bye", "it did run");
}

#[test]
fn in_place_update_changes_leader_and_kill_timeout() {
    let mut sim = Sim::new(&alloc(JobType::Service, vec![task("web", None, 0), task("helper", None, 0)]));
    sim.prepared();
    sim.started("web");
    sim.started("helper");
    let newer = vec![leader(Task { kill_timeout: Some(Nanos::from_secs(30)), ..task("web", None, 0) }), task("helper", None, 0)];
    sim.send(Input::Updated(Box::new(alloc(JobType::Service, newer))));
    assert_eq!(sim.stop(), "signal web");
    assert_eq!(sim.advance(29), "");
    assert_eq!(sim.advance(1), "kill web");
}

#[test]
fn shutdown_continues_after_an_agent_crash() {
    let alloc = every_hook(JobType::Service);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("init");
    sim.started("proxy");
    sim.exited("init", 0);
    for t in ["web", "warm", "logs"] {
        sim.started(t);
    }
    assert_eq!(sim.exited("web", 1), "signal warm");
    let saved = sim.machine.task_states();
    let exited = |t: &str, code| (t.to_owned(), Recovered::Exited(Exit { code, at: at(1), ..Exit::default() }));
    // The sidecar that exited in the meantime is not restarted, and the running one is signalled once the previous stage is done.
    let found = BTreeMap::from([exited("warm", 143), exited("proxy", 2), ("logs".to_owned(), Recovered::Running)]);
    let (machine, actions) = AllocMachine::recover(&alloc, &saved, found, at(2), 0);
    assert_eq!(describe(&actions), "signal logs");
    let mut sim = Sim { machine, now: 3 };
    assert_eq!(sim.exited("logs", 0), "start bye");
    // The agent crashes again before it can report that the poststop task is running.
    let (machine, actions) =
        AllocMachine::recover(&alloc, &sim.machine.task_states(), BTreeMap::from([("bye".to_owned(), Recovered::Running)]), at(4), 0);
    assert_eq!(describe(&actions), "");
    let mut sim = Sim { machine, now: 5 };
    assert_eq!(sim.exited("bye", 0), "clean up");
    assert_eq!(sim.status(), AllocClientStatus::Failed);
}

#[test]
fn running_poststop_task_implies_the_others_are_dead() {
    let alloc = alloc(JobType::Service, vec![task("web", None, 5), task("bye", POSTSTOP, 0)]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("web");
    let saved = sim.machine.task_states();
    let exit = Exit { code: 1, at: at(1), ..Exit::default() };
    let found = BTreeMap::from([("web".to_owned(), Recovered::Exited(exit)), ("bye".to_owned(), Recovered::Running)]);
    let (machine, actions) = AllocMachine::recover(&alloc, &saved, found, at(2), 0);
    assert_eq!(describe(&actions), "");
    assert!(machine.task_states()["web"].state == floe_model::alloc::TaskPhase::Dead);
}

#[test]
fn agent_crash_between_prestart_and_main_starts_main_once() {
    let alloc = alloc(JobType::Service, vec![task("init", PRESTART, 0), task("web", None, 0)]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    let before = sim.machine.task_states();
    sim.started("init");
    let exit = |code| Recovered::Exited(Exit { code, at: at(1), ..Exit::default() });
    for saved in [before, sim.machine.task_states()] {
        let recover = |found: &[(&str, Recovered)]| {
            let found = found.iter().map(|(n, f)| ((*n).to_owned(), f.clone())).collect();
            describe(&AllocMachine::recover(&alloc, &saved, found, at(2), 0).1)
        };
        assert_eq!(recover(&[("init", exit(0))]), "start web");
        assert_eq!(recover(&[("init", exit(0)), ("web", Recovered::Running)]), "");
        assert_eq!(recover(&[("init", Recovered::Running)]), "");
        assert_eq!(recover(&[("init", exit(1))]), "clean up");
    }
}

#[test]
fn after_a_reboot_tasks_start_in_their_order() {
    let alloc = alloc(JobType::Service, vec![task("db", PRESTART_SIDECAR, 5), after(task("web", None, 5), "db", AfterState::Healthy)]);
    let mut sim = Sim::new(&alloc);
    assert_eq!([sim.prepared(), sim.started("db"), sim.advance(10), sim.started("web")], ["start db", "", "start web", ""]);
    let lost = ["db", "web"].map(|name| (name.to_owned(), Recovered::Lost("the machine was restarted".to_owned())));
    let mut sim = Sim { machine: AllocMachine::recover(&alloc, &sim.machine.task_states(), lost.into(), at(20), 0).0, now: 20 };
    assert_eq!([sim.advance(5), sim.started("db"), sim.advance(10)], ["start db", "", "start web"]);
}

#[test]
fn exit_is_handled_once_despite_events_of_the_next_start() {
    let alloc = alloc(JobType::Service, vec![task("web", None, 0)]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("web");
    sim.send(Input::Restart { task: "web".to_owned(), reason: String::new() });
    assert_eq!(sim.exited("web", 1), "start web");
    sim.send(Input::Template { task: "web".to_owned(), message: "Missing: a variable".to_owned() });
    let found = [("web".to_owned(), Recovered::Exited(Exit { code: 1, at: at(0), ..Exit::default() }))];
    let mut sim = Sim { machine: AllocMachine::recover(&alloc, &sim.machine.task_states(), found.into(), at(1), 0).0, now: 1 };
    assert_eq!(sim.advance(0), "start web");
}

#[test]
fn group_restart_stops_tasks_then_reruns_prestart() {
    let mut sim = Sim::new(&alloc(JobType::Service, vec![task("init", PRESTART, 0), task("web", None, 0), task("bye", POSTSTOP, 0)]));
    assert_eq!(sim.prepared(), "start init");
    for _ in 0..2 {
        assert_eq!([sim.started("init"), sim.exited("init", 0), sim.started("web")], ["", "start web", ""]);
        assert_eq!([sim.send(Input::RestartAll(String::new())), sim.exited("web", 130)], ["signal web", "start init"]);
        assert_eq!(sim.status(), AllocClientStatus::Running);
    }
}

mod may_exit;
mod random;
