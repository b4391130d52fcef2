//! Service checks: when they are active, how they affect health and `after` conditions, and what their failures trigger.

use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, Task, TaskGroup, Timestamp,
    alloc::event,
    group::{HealthCheck, RestartMode, RestartPolicy, UpdateStrategy},
    service::{CheckRestart, CheckStatus, Service, ServiceCheck},
    task::{AfterState, TaskAfter},
};
use floe_tasks::{Action, AllocMachine, CheckResult, Exit, Input, Recovered};
use std::sync::Arc;

fn check(restart: Option<CheckRestart>) -> ServiceCheck {
    ServiceCheck { name: "alive".to_owned(), check_type: "tcp".to_owned(), check_restart: restart, ..ServiceCheck::default() }
}

fn service(name: &str, check: ServiceCheck) -> Service {
    Service { name: name.to_owned(), port_label: "http".to_owned(), checks: vec![check], ..Service::default() }
}

fn task(name: &str, services: Vec<Service>) -> Task {
    let policy = RestartPolicy {
        attempts: Some(1),
        interval: Some(Nanos::from_secs(1000)),
        delay: Some(Nanos::from_secs(5)),
        mode: Some(RestartMode::Fail),
        render_templates: None,
    };
    Task { name: name.to_owned(), services, restart_policy: Some(policy), kill_timeout: Some(Nanos::from_secs(3)), ..Task::default() }
}

fn group(tasks: Vec<Task>, services: Vec<Service>) -> TaskGroup {
    let update = UpdateStrategy {
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_secs(60)),
        ..UpdateStrategy::default()
    };
    TaskGroup { name: "g".to_owned(), tasks, services, update: Some(update), ..TaskGroup::default() }
}

fn alloc(group: TaskGroup) -> Allocation {
    let job = Job { id: "j".into(), task_groups: vec![group], ..Job::default() };
    Allocation { id: "a".into(), task_group: "g".to_owned(), deployment_id: "d".into(), job: Some(Arc::new(job)), ..Allocation::default() }
}

fn at(s: i64) -> Timestamp {
    Timestamp(1).plus(Nanos::from_secs(s))
}

/// An allocation whose tasks started at time zero.
struct Sim(AllocMachine);

impl Sim {
    fn start(group: TaskGroup) -> Sim {
        let alloc = alloc(group);
        let mut sim = Sim(AllocMachine::new(&alloc, at(0)));
        let actions = sim.feed(0, Input::Prepared);
        for action in actions {
            if let Action::Start(task) = action {
                sim.feed(0, Input::Started { task, at: at(0) });
            }
        }
        sim
    }
    /// The machine of the next agent, whose task is still running.
    fn restart_agent(&self, group: TaskGroup, second: i64) -> Sim {
        let recovered = [("web".to_owned(), Recovered::Running)].into();
        let (mut machine, _) = AllocMachine::recover(&alloc(group), &self.0.task_states(), recovered, at(second), 0);
        machine.restore_health(self.0.last_health());
        Sim(machine)
    }
    fn feed(&mut self, second: i64, input: Input) -> Vec<Action> {
        self.0.handle(input, at(second), 0)
    }
    /// Reports this result for every active check.
    fn check_all(&mut self, second: i64, is_passing: bool) -> Vec<Action> {
        self.report_status(second, if is_passing { CheckStatus::Passing } else { CheckStatus::Critical })
    }
    /// The status of the only check.
    fn status(&self) -> Option<CheckStatus> {
        self.0.check_states().into_values().next().map(|state| state.status)
    }
    fn report_status(&mut self, second: i64, status: CheckStatus) -> Vec<Action> {
        let ids: Vec<String> = self.0.active_checks().iter().map(|c| c.id.clone()).collect();
        let result = CheckResult { status, output: "said so".to_owned(), status_code: 0, at: at(second) };
        ids.into_iter().flat_map(|check| self.feed(second, Input::Checked { check, result: result.clone() })).collect()
    }
    fn healthy(&self) -> Option<bool> {
        self.0.health()?.healthy
    }
    fn event_kinds(&self, task: &str) -> Vec<String> {
        self.0.task_states()[task].events.iter().map(|e| e.event_type.clone()).collect()
    }
}

fn exited(task: &str, second: i64) -> Input {
    Input::Exited { task: task.to_owned(), exit: Exit { code: 0, at: at(second), ..Exit::default() } }
}

#[test]
fn healthy_after_checks_pass_for_min_healthy_time() {
    let mut sim = Sim::start(group(vec![task("web", vec![service("web", check(None))])], vec![service("all", check(None))]));
    assert_eq!(sim.0.active_checks().len(), 2);
    sim.feed(20, Input::Tick);
    assert_eq!(sim.healthy(), None, "nothing was checked yet");
    sim.check_all(21, true);
    sim.check_all(25, false);
    sim.check_all(30, true);
    sim.feed(39, Input::Tick);
    assert_eq!(sim.healthy(), None);
    sim.feed(40, Input::Tick);
    assert_eq!(sim.healthy(), Some(true));
    // Later results do not change the verdict.
    sim.check_all(50, false);
    assert_eq!(sim.healthy(), Some(true));
}

#[test]
fn failing_checks_are_unhealthy_unless_only_task_states_count() {
    let mut group = group(vec![task("web", vec![service("web", check(None))])], vec![]);
    let mut sim = Sim::start(group.clone());
    sim.check_all(5, false);
    sim.feed(60, Input::Tick);
    assert_eq!((sim.healthy(), sim.0.status().0), (Some(false), AllocClientStatus::Running));
    let last_event = sim.0.task_states()["web"].events.last().cloned().unwrap();
    assert_eq!(last_event.event_type, "Alloc Unhealthy");
    assert!(last_event.display_message.starts_with("Not healthy by the healthy_deadline: check \""), "{}", last_event.display_message);
    group.update.as_mut().unwrap().health_check = Some(HealthCheck::TaskStates);
    let mut sim = Sim::start(group);
    sim.check_all(5, false);
    sim.feed(10, Input::Tick);
    assert_eq!(sim.healthy(), Some(true));
}

#[test]
fn agent_restarts_do_not_make_a_healthy_allocation_unhealthy() {
    let group = group(vec![task("web", vec![service("web", check(None))])], vec![]);
    let mut sim = Sim::start(group.clone());
    sim.check_all(0, true);
    sim.feed(10, Input::Tick);
    for second in [100, 200] {
        sim = sim.restart_agent(group.clone(), second);
        sim.check_all(second, false);
        sim.feed(second + 70, Input::Tick);
        assert_eq!(sim.healthy(), None);
    }
    let mut updated = sim.restart_agent(group.clone(), 280);
    sim.check_all(280, true);
    sim.feed(290, Input::Tick);
    assert_eq!(sim.healthy(), Some(true));

    updated.feed(280, Input::Updated(Box::new(Allocation { deployment_id: "next".into(), ..alloc(group) })));
    updated.feed(340, Input::Tick);
    assert_eq!(updated.healthy(), Some(false), "the next deployment has its own deadline");
}

#[test]
fn an_unhealthy_allocation_is_judged_again_after_an_agent_restart() {
    let group = group(vec![task("web", vec![service("web", check(None))])], vec![]);
    let mut first = Sim::start(group.clone());
    first.feed(60, Input::Tick);
    for is_passing in [true, false] {
        let mut sim = first.restart_agent(group.clone(), 100);
        sim.check_all(100, is_passing);
        sim.feed(160, Input::Tick);
        assert_eq!(sim.healthy(), Some(is_passing));
    }
}

#[test]
fn results_for_an_exited_process_are_dropped() {
    let mut sim = Sim::start(group(vec![task("web", vec![service("web", check(None))])], vec![]));
    sim.check_all(1, true);
    sim.feed(2, exited("web", 2));
    assert!(sim.0.active_checks().is_empty());
    assert!(sim.0.check_results().all(|(_, result)| result.is_none()));
    // A check that was in flight when the task exited.
    let late = CheckResult { status: CheckStatus::Passing, output: String::new(), status_code: 0, at: at(3) };
    let id = sim.0.check_results().next().unwrap().0.id.clone();
    sim.feed(3, Input::Checked { check: id, result: late });
    assert!(sim.0.check_results().all(|(_, result)| result.is_none()));
}

#[test]
fn a_task_waits_for_the_checks_of_another() {
    let mut web = task("web", vec![]);
    web.after.push(TaskAfter { task: "db".to_owned(), state: AfterState::Healthy });
    let mut sim = Sim::start(group(vec![task("db", vec![service("db", check(None))]), web], vec![]));
    assert!(!sim.feed(30, Input::Tick).contains(&Action::Start("web".to_owned())), "db is running, but its health is unknown");
    let actions = sim.check_all(31, true);
    assert!(actions.contains(&Action::WakeAt(at(41))) && !actions.contains(&Action::Start("web".to_owned())), "{actions:?}");
    assert!(sim.feed(41, Input::Tick).contains(&Action::Start("web".to_owned())));
}

#[test]
fn consecutive_failures_restart_the_task_under_its_policy() {
    let restart = CheckRestart { limit: 3, grace: Some(Nanos::from_secs(10)), ignore_warnings: false };
    let mut sim = Sim::start(group(vec![task("web", vec![service("web", check(Some(restart)))])], vec![]));
    for second in 1..10 {
        assert!(!sim.check_all(second, false).contains(&Action::Signal("web".to_owned())), "the grace period has not elapsed");
    }
    sim.check_all(11, false);
    sim.check_all(12, false);
    sim.check_all(13, true);
    sim.check_all(14, false);
    sim.check_all(15, false);
    let actions = sim.check_all(16, false);
    assert!(actions.contains(&Action::Signal("web".to_owned())) && actions.contains(&Action::WakeAt(at(19))), "{actions:?}");
    let last_event = sim.0.task_states()["web"].events.last().unwrap().clone();
    assert_eq!(last_event.event_type, event::RESTART_SIGNALED);
    assert_eq!(last_event.display_message, "check \"alive\" failed 3 times in a row: said so");
    assert!(sim.feed(19, Input::Tick).contains(&Action::Kill("web".to_owned())));
    let actions = sim.feed(20, exited("web", 20));
    assert!(actions.contains(&Action::WakeAt(at(25))), "it waits for the delay of its policy: {actions:?}");
    assert!(sim.feed(25, Input::Tick).contains(&Action::Start("web".to_owned())));
    sim.feed(25, Input::Started { task: "web".to_owned(), at: at(25) });
    assert_eq!(sim.0.restarts("web"), 1);
    // The policy allows one restart.
    (36..39).for_each(|second| drop(sim.check_all(second, false)));
    sim.feed(39, exited("web", 39));
    assert_eq!(sim.0.status().0, AllocClientStatus::Failed);
    assert!(sim.event_kinds("web").contains(&event::NOT_RESTARTING.to_owned()));
}

#[test]
fn group_service_check_restarts_all_main_tasks() {
    let restart = CheckRestart { limit: 2, grace: None, ignore_warnings: false };
    let mut sim = Sim::start(group(vec![task("a", vec![]), task("b", vec![])], vec![service("both", check(Some(restart)))]));
    sim.check_all(1, false);
    let actions = sim.check_all(2, false);
    assert!(["a", "b"].iter().all(|name| actions.contains(&Action::Signal((*name).to_owned()))), "{actions:?}");
}

fn with_check(check: ServiceCheck) -> TaskGroup {
    group(vec![task("web", vec![service("web", check)])], vec![])
}

#[test]
fn thresholds_delay_the_status_and_only_its_changes_are_reported() {
    use CheckStatus::{Critical, Passing, Warning};
    let slow = ServiceCheck { success_before_passing: 2, failures_before_warning: 2, failures_before_critical: 3, ..check(None) };
    let mut sim = Sim::start(with_check(slow));
    assert_eq!(sim.status(), Some(Critical));
    let results = [true, true, false, true, false, false, false, false, true, true];
    let expected = [Critical, Passing, Passing, Passing, Passing, Warning, Critical, Critical, Critical, Passing];
    for (result, status) in results.into_iter().zip(expected) {
        let before = sim.status();
        let is_reported = sim.check_all(1, result).contains(&Action::Report);
        assert_eq!((sim.status(), is_reported), (Some(status), before != Some(status)));
    }
}

#[test]
fn initial_status_applies_until_the_first_result() {
    let mut sim = Sim::start(with_check(ServiceCheck { initial_status: "passing".to_owned(), ..check(None) }));
    sim.feed(20, Input::Tick);
    assert_eq!((sim.status(), sim.healthy()), (Some(CheckStatus::Passing), None), "a deployment waits for a result");
    sim.feed(21, exited("web", 21));
    assert_eq!(sim.status(), Some(CheckStatus::Critical));
}

#[test]
fn on_update_decides_what_a_deployment_tolerates() {
    for (on_update, expected) in [("require_healthy", [false, false]), ("ignore_warnings", [true, false]), ("ignore", [true, true])] {
        let is_healthy = |status| {
            let mut sim = Sim::start(with_check(ServiceCheck { on_update: on_update.to_owned(), ..check(None) }));
            sim.report_status(1, status);
            sim.feed(11, Input::Tick);
            assert_eq!(sim.status(), Some(status));
            sim.healthy() == Some(true)
        };
        assert_eq!([CheckStatus::Warning, CheckStatus::Critical].map(is_healthy), expected, "{on_update}");
    }
}

#[test]
fn warnings_restart_a_task_unless_they_are_ignored() {
    for ignore_warnings in [false, true] {
        let mut sim = Sim::start(with_check(check(Some(CheckRestart { limit: 1, grace: None, ignore_warnings }))));
        assert_eq!(sim.report_status(1, CheckStatus::Warning).contains(&Action::Signal("web".to_owned())), !ignore_warnings);
    }
}

#[test]
fn in_place_update_keeps_the_status() {
    let mut sim = Sim::start(with_check(check(None)));
    sim.check_all(1, true);
    let mut tagged = with_check(check(None));
    tagged.tasks[0].services[0].tags.push("new".to_owned());
    sim.feed(2, Input::Updated(Box::new(alloc(tagged))));
    assert_eq!(sim.status(), Some(CheckStatus::Passing));
}

#[test]
fn the_reported_output_is_one_bounded_line() {
    let mut sim = Sim::start(with_check(check(None)));
    let check = sim.0.active_checks()[0].id.clone();
    let result = CheckResult { status: CheckStatus::Critical, output: "a\n\x1b".repeat(500), status_code: 503, at: at(1) };
    sim.feed(1, Input::Checked { check: check.clone(), result });
    let output = &sim.0.check_states()[&check].output;
    assert!(output.starts_with("HTTP 503 a a a") && output.len() == floe_tasks::checks::REPORTED_OUTPUT_CHARS, "{output}");
}
