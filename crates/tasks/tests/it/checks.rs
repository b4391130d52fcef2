//! Service checks: when they are active, how they affect health and `after` gates, and what their failures trigger.

use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, Task, TaskGroup, Timestamp,
    alloc::event,
    group::{HealthCheck, RestartMode, RestartPolicy, UpdateStrategy},
    service::{CheckRestart, CheckStatus, Service, ServiceCheck},
    task::{AfterState, TaskAfter},
};
use floe_tasks::{AllocMachine, CheckResult, Exit, Input, Step};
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
struct Life(AllocMachine);

impl Life {
    fn of(group: TaskGroup) -> Life {
        let alloc = alloc(group);
        let mut life = Life(AllocMachine::new(&alloc, at(0)));
        let begun = life.tell(0, Input::Prepared);
        for step in begun {
            if let Step::Start(task) = step {
                life.tell(0, Input::Started { task, at: at(0) });
            }
        }
        life
    }
    fn tell(&mut self, second: i64, input: Input) -> Vec<Step> {
        self.0.handle(input, at(second), 0)
    }
    /// Reports this result for every active check.
    fn all(&mut self, second: i64, is_passing: bool) -> Vec<Step> {
        self.results(second, if is_passing { CheckStatus::Passing } else { CheckStatus::Critical })
    }
    /// The status of the only check.
    fn status(&self) -> Option<CheckStatus> {
        self.0.check_states().into_values().next().map(|state| state.status)
    }
    fn results(&mut self, second: i64, status: CheckStatus) -> Vec<Step> {
        let ids: Vec<String> = self.0.checks_to_make().iter().map(|c| c.id.clone()).collect();
        let result = CheckResult { status, output: "said so".to_owned(), status_code: 0, at: at(second) };
        ids.into_iter().flat_map(|check| self.tell(second, Input::Checked { check, result: result.clone() })).collect()
    }
    fn healthy(&self) -> Option<bool> {
        self.0.health()?.healthy
    }
    fn kinds(&self, task: &str) -> Vec<String> {
        self.0.task_states()[task].events.iter().map(|e| e.event_type.clone()).collect()
    }
}

fn exited(task: &str, second: i64) -> Input {
    Input::Exited { task: task.to_owned(), exit: Exit { code: 0, at: at(second), ..Exit::default() } }
}

#[test]
fn an_allocation_is_healthy_when_its_checks_pass_for_the_time_on_end() {
    let mut life = Life::of(group(vec![task("web", vec![service("web", check(None))])], vec![service("all", check(None))]));
    assert_eq!(life.0.checks_to_make().len(), 2);
    life.tell(20, Input::Tick);
    assert_eq!(life.healthy(), None, "nothing was checked yet");
    life.all(21, true);
    life.all(25, false);
    life.all(30, true);
    life.tell(39, Input::Tick);
    assert_eq!(life.healthy(), None);
    life.tell(40, Input::Tick);
    assert_eq!(life.healthy(), Some(true));
    // Later results do not change the verdict.
    life.all(50, false);
    assert_eq!(life.healthy(), Some(true));
}

#[test]
fn checks_that_never_pass_make_it_unhealthy_unless_only_the_states_of_tasks_count() {
    let mut group = group(vec![task("web", vec![service("web", check(None))])], vec![]);
    let mut life = Life::of(group.clone());
    life.all(5, false);
    life.tell(60, Input::Tick);
    assert_eq!((life.healthy(), life.0.status().0), (Some(false), AllocClientStatus::Running));
    let said = life.0.task_states()["web"].events.last().cloned().unwrap();
    assert_eq!(said.event_type, "Alloc Unhealthy");
    assert!(said.display_message.starts_with("Not healthy by the healthy_deadline: check \""), "{}", said.display_message);
    group.update.as_mut().unwrap().health_check = Some(HealthCheck::TaskStates);
    let mut life = Life::of(group);
    life.all(5, false);
    life.tell(10, Input::Tick);
    assert_eq!(life.healthy(), Some(true));
}

#[test]
fn what_a_check_said_of_a_process_that_is_gone_does_not_count() {
    let mut life = Life::of(group(vec![task("web", vec![service("web", check(None))])], vec![]));
    life.all(1, true);
    life.tell(2, exited("web", 2));
    assert!(life.0.checks_to_make().is_empty());
    assert!(life.0.check_results().all(|(_, result)| result.is_none()));
    // A check that was in flight when the task exited.
    let late = CheckResult { status: CheckStatus::Passing, output: String::new(), status_code: 0, at: at(3) };
    let id = life.0.check_results().next().unwrap().0.id.clone();
    life.tell(3, Input::Checked { check: id, result: late });
    assert!(life.0.check_results().all(|(_, result)| result.is_none()));
}

#[test]
fn a_task_waits_for_the_checks_of_another() {
    let mut web = task("web", vec![]);
    web.after.push(TaskAfter { task: "db".to_owned(), state: AfterState::Healthy });
    let mut life = Life::of(group(vec![task("db", vec![service("db", check(None))]), web], vec![]));
    assert!(!life.tell(30, Input::Tick).contains(&Step::Start("web".to_owned())), "it runs, and nobody knows whether it is well");
    let steps = life.all(31, true);
    assert!(steps.contains(&Step::WakeAt(at(41))) && !steps.contains(&Step::Start("web".to_owned())), "{steps:?}");
    assert!(life.tell(41, Input::Tick).contains(&Step::Start("web".to_owned())));
}

#[test]
fn failures_in_a_row_restart_the_task_as_its_policy_says() {
    let restart = CheckRestart { limit: 3, grace: Some(Nanos::from_secs(10)), ignore_warnings: false };
    let mut life = Life::of(group(vec![task("web", vec![service("web", check(Some(restart)))])], vec![]));
    for second in 1..10 {
        assert!(!life.all(second, false).contains(&Step::Signal("web".to_owned())), "its time to begin is not over");
    }
    life.all(11, false);
    life.all(12, false);
    life.all(13, true);
    life.all(14, false);
    life.all(15, false);
    let steps = life.all(16, false);
    assert!(steps.contains(&Step::Signal("web".to_owned())) && steps.contains(&Step::WakeAt(at(19))), "{steps:?}");
    let said = life.0.task_states()["web"].events.last().unwrap().clone();
    assert_eq!(said.event_type, event::RESTART_SIGNALED);
    assert_eq!(said.display_message, "check \"alive\" failed 3 times in a row: said so");
    assert!(life.tell(19, Input::Tick).contains(&Step::Kill("web".to_owned())));
    let steps = life.tell(20, exited("web", 20));
    assert!(steps.contains(&Step::WakeAt(at(25))), "it waits for the delay of its policy: {steps:?}");
    assert!(life.tell(25, Input::Tick).contains(&Step::Start("web".to_owned())));
    life.tell(25, Input::Started { task: "web".to_owned(), at: at(25) });
    assert_eq!(life.0.restarts("web"), 1);
    // The policy allows one restart.
    (36..39).for_each(|second| drop(life.all(second, false)));
    life.tell(39, exited("web", 39));
    assert_eq!(life.0.status().0, AllocClientStatus::Failed);
    assert!(life.kinds("web").contains(&event::NOT_RESTARTING.to_owned()));
}

#[test]
fn a_service_of_the_whole_group_restarts_all_its_main_tasks() {
    let restart = CheckRestart { limit: 2, grace: None, ignore_warnings: false };
    let mut life = Life::of(group(vec![task("a", vec![]), task("b", vec![])], vec![service("both", check(Some(restart)))]));
    life.all(1, false);
    let steps = life.all(2, false);
    assert!(["a", "b"].iter().all(|name| steps.contains(&Step::Signal((*name).to_owned()))), "{steps:?}");
}

fn with_check(check: ServiceCheck) -> TaskGroup {
    group(vec![task("web", vec![service("web", check)])], vec![])
}

#[test]
fn thresholds_delay_the_status_and_only_its_changes_are_reported() {
    use CheckStatus::{Critical, Passing, Warning};
    let slow = ServiceCheck { success_before_passing: 2, failures_before_warning: 2, failures_before_critical: 3, ..check(None) };
    let mut life = Life::of(with_check(slow));
    assert_eq!(life.status(), Some(Critical));
    let results = [true, true, false, true, false, false, false, false, true, true];
    let expected = [Critical, Passing, Passing, Passing, Passing, Warning, Critical, Critical, Critical, Passing];
    for (result, status) in results.into_iter().zip(expected) {
        let before = life.status();
        let is_reported = life.all(1, result).contains(&Step::Report);
        assert_eq!((life.status(), is_reported), (Some(status), before != Some(status)));
    }
}

#[test]
fn the_initial_status_holds_from_the_start_until_a_result() {
    let mut life = Life::of(with_check(ServiceCheck { initial_status: "passing".to_owned(), ..check(None) }));
    life.tell(20, Input::Tick);
    assert_eq!((life.status(), life.healthy()), (Some(CheckStatus::Passing), None), "a deployment waits for a result");
    life.tell(21, exited("web", 21));
    assert_eq!(life.status(), Some(CheckStatus::Critical));
}

#[test]
fn on_update_decides_what_a_deployment_tolerates() {
    for (on_update, expected) in [("require_healthy", [false, false]), ("ignore_warnings", [true, false]), ("ignore", [true, true])] {
        let is_healthy = |status| {
            let mut life = Life::of(with_check(ServiceCheck { on_update: on_update.to_owned(), ..check(None) }));
            life.results(1, status);
            life.tell(11, Input::Tick);
            assert_eq!(life.status(), Some(status));
            life.healthy() == Some(true)
        };
        assert_eq!([CheckStatus::Warning, CheckStatus::Critical].map(is_healthy), expected, "{on_update}");
    }
}

#[test]
fn warnings_restart_a_task_unless_they_are_ignored() {
    for ignore_warnings in [false, true] {
        let mut life = Life::of(with_check(check(Some(CheckRestart { limit: 1, grace: None, ignore_warnings }))));
        assert_eq!(life.results(1, CheckStatus::Warning).contains(&Step::Signal("web".to_owned())), !ignore_warnings);
    }
}

#[test]
fn an_update_in_place_keeps_the_status() {
    let mut life = Life::of(with_check(check(None)));
    life.all(1, true);
    let mut tagged = with_check(check(None));
    tagged.tasks[0].services[0].tags.push("new".to_owned());
    life.tell(2, Input::Updated(Box::new(alloc(tagged))));
    assert_eq!(life.status(), Some(CheckStatus::Passing));
}

#[test]
fn the_reported_output_is_one_bounded_line() {
    let mut life = Life::of(with_check(check(None)));
    let check = life.0.checks_to_make()[0].id.clone();
    let result = CheckResult { status: CheckStatus::Critical, output: "a\n\x1b".repeat(500), status_code: 503, at: at(1) };
    life.tell(1, Input::Checked { check: check.clone(), result });
    let output = &life.0.check_states()[&check].output;
    assert!(output.starts_with("HTTP 503 a a a") && output.len() == floe_tasks::checks::REPORTED_OUTPUT_CHARS, "{output}");
}
