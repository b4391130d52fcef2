//! Allocation state machine scenarios: inputs, the resulting actions and the status after them.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Nanos, Task, TaskGroup, Timestamp,
    alloc::{GROUP_RESTART_DETAIL, event},
    group::{RestartMode, RestartPolicy, UpdateStrategy},
    service::{Service, ServiceCheck},
};
use floe_tasks::{Action, AllocMachine, Exit, Input, Recovered};
use proptest::prelude::*;
use std::{collections::BTreeMap, sync::Arc};

fn alloc(tasks: &[&str], job_type: JobType, attempts: i64) -> Allocation {
    let restart_policy = Some(RestartPolicy {
        attempts: Some(attempts),
        interval: Some(Nanos::from_secs(100)),
        delay: Some(Nanos::from_secs(5)),
        mode: Some(RestartMode::Fail),
        render_templates: None,
    });
    let tasks = tasks
        .iter()
        .map(|n| Task {
            name: (*n).to_owned(),
            restart_policy: restart_policy.clone(),
            kill_timeout: Some(Nanos::from_secs(3)),
            ..Task::default()
        })
        .collect();
    let update = UpdateStrategy {
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_secs(60)),
        ..UpdateStrategy::default()
    };
    let group = TaskGroup { name: "g".to_owned(), tasks, update: Some(update), ..TaskGroup::default() };
    let job = Job { id: "j".into(), job_type, task_groups: vec![group], ..Job::default() };
    Allocation { id: "a".into(), task_group: "g".to_owned(), job: Some(Arc::new(job)), ..Allocation::default() }
}

fn at(s: i64) -> Timestamp {
    Timestamp(1).plus(Nanos::from_secs(s))
}
fn exit(code: i32, s: i64) -> Exit {
    Exit { code, at: at(s), ..Exit::default() }
}
fn started(task: &str, s: i64) -> Input {
    Input::Started { task: task.to_owned(), at: at(s) }
}
fn exited(task: &str, code: i32, s: i64) -> Input {
    Input::Exited { task: task.to_owned(), exit: exit(code, s) }
}
fn stop() -> Input {
    Input::Stop { reason: "the job was stopped".to_owned() }
}
fn start(task: &str) -> Action {
    Action::Start(task.to_owned())
}
fn last_event(m: &AllocMachine, task: &str) -> String {
    m.task_states()[task].events.last().unwrap().event_type.clone()
}

fn event_types(m: &AllocMachine, task: &str) -> Vec<String> {
    m.task_states()[task].events.iter().map(|e| e.event_type.clone()).collect()
}

fn running_batch() -> AllocMachine {
    let mut m = AllocMachine::new(&alloc(&["a"], JobType::Batch, 0), at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("a", 0), at(0), 0);
    m
}

fn oom_kills(count: u64) -> Input {
    Input::OomKills { task: "a".to_owned(), count, node_shortage: None }
}

#[test]
fn an_exit_is_blamed_only_on_an_oom_kill_that_caused_it() {
    // The exit code at 100 s, when a kill was noticed, whether a restart was requested, and whether the kill is the cause.
    for case @ (code, noticed, is_requested, is_cause) in [
        (0, None, false, false),
        (0, Some(99), false, false),
        (1, None, false, true),
        (1, Some(99), false, true),
        (1, Some(5), false, false),
        (137, Some(5), false, true),
        (137, None, true, false),
    ] {
        let mut m = running_batch();
        if let Some(time) = noticed {
            m.handle(oom_kills(1), at(time), 0);
        }
        if is_requested {
            m.handle(Input::RestartAll("test".to_owned()), at(99), 0);
        }
        m.handle(Input::Exited { task: "a".to_owned(), exit: Exit { oom_killed: true, ..exit(code, 100) } }, at(100), 0);
        let task = &m.task_states()["a"];
        assert_eq!(task.failed, code != 0 && !is_requested, "{case:?}");
        assert_eq!(task.events.iter().any(|e| e.display_message.contains("OOM Killed")), is_cause, "{case:?}");
        let reports = task.events.iter().filter(|e| e.event_type == event::OUT_OF_MEMORY).count();
        assert_eq!(reports, usize::from(noticed.is_some() || !is_cause), "{case:?}");
    }
}

#[test]
fn a_shortage_names_three_tasks_and_counts_the_rest() {
    for (names, beyond_elsewhere, expected) in [
        ("", 0, ""),
        ("a/t a/t b/t c/t", 0, "; beyond their reservation: a/t, b/t, c/t"),
        ("a/t b/t c/t d/t", 2, "; beyond their reservation: a/t, b/t, c/t, 1 more, 2 in other namespaces"),
    ] {
        let mut event = floe_model::TaskEvent::default();
        floe_tasks::NodeShortage { beyond: names.split_whitespace().map(str::to_owned).collect(), beyond_elsewhere }.explain(&mut event);
        assert_eq!(event.display_message, format!(" (the node ran out of memory{expected})"));
    }
}

#[test]
fn each_run_has_one_event_for_its_oom_kills() {
    let mut m = running_batch();
    let kills = |m: &AllocMachine| floe_tasks::OomKills::of(&m.task_states()["a"]).map(|kills| (kills.count, kills.last, kills.previous));
    // A restarted agent reports the last count again.
    for (count, time) in [(1, 1), (3, 2), (3, 3)] {
        m.handle(oom_kills(count), at(time), 0);
    }
    assert_eq!(event_types(&m, "a")[2..], [event::STARTED, event::OUT_OF_MEMORY]);
    assert_eq!(kills(&m), Some((3, at(2), Some(at(1)))));
    for input in [Input::RestartAll("test".to_owned()), exited("a", 0, 4), started("a", 4), oom_kills(1)] {
        m.handle(input, at(4), 0);
    }
    assert_eq!(kills(&m), Some((1, at(4), None)));
}

#[test]
fn a_pause_stops_running_and_starting_tasks_and_outlasts_an_agent_restart() {
    let plain = alloc(&["a", "b"], JobType::Service, 0);
    let mut paused = plain.clone();
    paused.desired_transition.pause = "backup 1".to_owned();
    let is_confirmed = |m: &AllocMachine| Allocation { client_description: m.status().1, ..paused.clone() }.is_paused();
    let mut m = AllocMachine::new(&plain, at(0));
    m.handle(Input::Prepared, at(1), 0);
    m.handle(started("a", 2), at(2), 0);
    let actions = m.handle(Input::Pause("backup 1".to_owned()), at(3), 0);
    assert!(["a", "b"].iter().all(|task| actions.contains(&Action::Signal((*task).to_owned()))), "{actions:?}");
    m.handle(exited("a", 1, 4), at(4), 0);
    assert!(!is_confirmed(&m));
    m.handle(Input::StartFailed { task: "b".to_owned(), error: "cancelled".to_owned(), fatal: false }, at(4), 0);

    let found = [("a".to_owned(), Recovered::Lost("reboot".to_owned()))].into();
    for mut m in [AllocMachine::recover(&paused, &m.task_states(), found, at(5), 0).0, m] {
        m.handle(Input::Tick, at(500), 0);
        m.handle(Input::RestartAll("asked".to_owned()), at(500), 0);
        assert!(is_confirmed(&m));
        let actions = m.handle(Input::Updated(Box::new(plain.clone())), at(501), 0);
        assert!(actions.contains(&start("a")) && actions.contains(&start("b")) && !is_confirmed(&m), "{actions:?}");
    }
}

#[test]
fn fatal_script_failure_fails_its_task() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 2), at(0));
    m.handle(Input::Prepared, at(1), 0);
    m.handle(started("t", 2), at(2), 0);
    let failed = |fatal| Input::ScriptFailed { task: "t".to_owned(), message: "exit code 1".to_owned(), fatal };
    assert_eq!(m.handle(failed(false), at(3), 0), vec![Action::Report]);
    assert_eq!((last_event(&m, "t").as_str(), m.status().0), (event::HOOK_FAILED, AllocClientStatus::Running));
    assert_eq!(m.handle(failed(true), at(4), 0)[0], Action::Signal("t".to_owned()));
    assert_eq!(m.handle(exited("t", 0, 5), at(5), 0), vec![Action::CleanUp, Action::Report], "it is not started again");
    assert_eq!(m.status(), (AllocClientStatus::Failed, "Failed tasks: t (exit code 1)".to_owned()));
}

#[test]
fn a_service_starts_runs_and_is_stopped_in_order() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 2), at(0));
    assert!(m.is_preparing());
    assert_eq!(m.status().0, AllocClientStatus::Pending);
    assert_eq!(m.handle(Input::Prepared, at(1), 0), vec![start("t"), Action::Report]);
    assert_eq!(last_event(&m, "t"), event::TASK_SETUP);
    assert_eq!(m.handle(started("t", 2), at(2), 0), vec![Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Running);
    assert_eq!(m.handle(stop(), at(3), 0), vec![Action::Signal("t".to_owned()), Action::WakeAt(at(6)), Action::Report]);
    assert_eq!(m.handle(Input::Tick, at(6), 0), vec![Action::Kill("t".to_owned())]);
    assert_eq!(m.handle(Input::Tick, at(7), 0), vec![], "killed once");
    assert_eq!(m.handle(exited("t", 137, 7), at(7), 0), vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Complete, "a requested stop is not a failure");
    assert_eq!(last_event(&m, "t"), event::KILLED);
    m.handle(Input::Cleaned, at(8), 0);
    assert!(m.is_finished());
}

/// Two running main tasks with a shutdown delay of 8 s, in a group with a shutdown delay of 2 s.
fn machine_with_delays() -> AllocMachine {
    let mut alloc = alloc(&["a", "b"], JobType::Service, 0);
    let group = &mut Arc::make_mut(alloc.job.as_mut().unwrap()).task_groups[0];
    group.shutdown_delay = Some(Nanos::from_secs(2));
    group.tasks.iter_mut().for_each(|task| task.shutdown_delay = Nanos::from_secs(8));
    let mut m = AllocMachine::new(&alloc, at(0));
    for input in [Input::Prepared, started("a", 0), started("b", 0)] {
        m.handle(input, at(0), 0);
    }
    m
}

#[test]
fn a_restart_waits_for_the_group_delay_only_when_all_main_tasks_go_down() {
    let restart_tasks =
        |tasks: &[&str]| Input::RestartTasks { tasks: tasks.iter().map(|t| (*t).to_owned()).collect(), reason: String::new() };
    let (signal, kill) = (Action::Signal("a".to_owned()), Action::Kill("a".to_owned()));
    for (input, delay) in
        [(restart("a"), 8), (restart_tasks(&["a"]), 8), (restart_tasks(&["a", "b"]), 10), (Input::RestartAll(String::new()), 10)]
    {
        let mut m = machine_with_delays();
        assert_eq!(m.handle(input, at(0), 0)[0], Action::WakeAt(at(delay)));
        assert_eq!(m.handle(Input::Tick, at(delay - 1), 0)[0], Action::WakeAt(at(delay)));
        assert_eq!(m.handle(Input::Tick, at(delay), 0)[0], signal);
        assert_eq!(m.handle(Input::Tick, at(delay + 3), 0)[0], kill);
    }
}

#[test]
fn a_template_restart_deregisters_group_services_that_need_the_task() {
    let service =
        |task: &str, checks| Service { task_name: task.to_owned(), checks: vec![ServiceCheck::default(); checks], ..Service::default() };
    for (case, tasks, services, expected) in [
        ("the only task", &["a"][..], vec![service("", 0)], true),
        ("either task may serve", &["a", "b"], vec![service("", 0)], false),
        ("the check needs both", &["a", "b"], vec![service("", 1)], true),
        ("the service names it", &["a", "b"], vec![service("a", 0)], true),
        ("another service still works", &["a", "b"], vec![service("a", 1), service("b", 1)], false),
    ] {
        let mut alloc = alloc(tasks, JobType::Service, 0);
        Arc::make_mut(alloc.job.as_mut().unwrap()).task_groups[0].services = services;
        let mut m = AllocMachine::new(&alloc, at(0));
        for input in [Input::Prepared].into_iter().chain(tasks.iter().map(|task| started(task, 0))).chain([restart("a")]) {
            m.handle(input, at(0), 0);
        }
        assert_eq!(m.task_states()["a"].pending_restart().unwrap().details.contains_key(GROUP_RESTART_DETAIL), expected, "{case}");
    }
}

#[test]
fn a_stop_during_the_delay_of_a_restart_still_signals_the_task() {
    let mut m = machine_with_delays();
    m.handle(restart("a"), at(0), 0);
    m.handle(stop(), at(1), 0);
    m.handle(Input::Tick, at(3), 0);
    assert_eq!(m.handle(Input::Tick, at(8), 0)[0], Action::Signal("a".to_owned()));
    assert!(!m.handle(exited("a", 0, 9), at(9), 0).contains(&start("a")));
}

fn restart(task: &str) -> Input {
    Input::Restart { task: task.to_owned(), reason: "User requested task to restart".to_owned() }
}

#[test]
fn requested_restart_is_not_counted_by_the_policy() {
    // The policy allows no restarts.
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 0), at(0));
    m.handle(Input::Prepared, at(0), 0);
    assert_eq!(m.handle(restart("t"), at(0), 0), vec![], "it is already starting");
    m.handle(started("t", 1), at(1), 0);
    assert_eq!(m.running().collect::<Vec<_>>(), ["t"]);
    assert_eq!(m.handle(restart("t"), at(2), 0), vec![Action::Signal("t".to_owned()), Action::WakeAt(at(5)), Action::Report]);
    assert_eq!(m.running().count(), 0);
    assert_eq!(m.handle(restart("t"), at(2), 0), vec![], "a second restart request is ignored");
    assert_eq!(m.handle(Input::Tick, at(5), 0), vec![Action::Kill("t".to_owned())], "it ignores the signal");
    assert_eq!(m.handle(exited("t", 137, 6), at(6), 0), vec![start("t"), Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Running);
    m.handle(started("t", 7), at(7), 0);
    assert_eq!(m.task_states()["t"].restarts, 1);
    assert_eq!(event_types(&m, "t")[3..], [event::RESTART_SIGNALED, event::TERMINATED, event::RESTARTING, event::STARTED]);
    // The task's own failure still counts.
    m.handle(exited("t", 1, 8), at(8), 0);
    assert_eq!(m.status().0, AllocClientStatus::Failed);
    assert_eq!(m.handle(restart("t"), at(9), 0), vec![], "a dead task is not restarted");
}

/// The policy allows no restarts, and the agent crashes while the task is stopping.
#[test]
fn requested_restart_survives_an_agent_crash() {
    let a = alloc(&["t"], JobType::Service, 0);
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("t", 1), at(1), 0);
    m.handle(restart("t"), at(2), 0);
    let recover = |found| AllocMachine::recover(&a, &m.task_states(), BTreeMap::from([("t".to_owned(), found)]), at(4), 0);
    for found in [Recovered::Exited(exit(143, 3)), Recovered::Lost("the machine was restarted".to_owned())] {
        let (mut m, actions) = recover(found);
        assert!(actions.contains(&Action::WakeAt(at(4))), "{actions:?}");
        assert_eq!(m.handle(Input::Tick, at(4), 0)[0], start("t"));
        assert_eq!((last_event(&m, "t").as_str(), m.task_states()["t"].restarts), (event::RESTARTING, 1));
    }
    let (mut m, actions) = recover(Recovered::Running);
    assert_eq!(actions[..2], [Action::Signal("t".to_owned()), Action::WakeAt(at(7))], "the signal may not have been sent");
    assert!(m.handle(exited("t", 143, 5), at(5), 0).contains(&start("t")));
}

/// A restart request ends the backoff, and the agent crashes before it learns of the start.
#[test]
fn started_restart_is_not_repeated_after_recovery() {
    let a = alloc(&["t"], JobType::Service, 1);
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("t", 1), at(1), 0);
    m.handle(exited("t", 1, 2), at(2), 0);
    m.handle(restart("t"), at(3), 0);
    let recover = |found| AllocMachine::recover(&a, &m.task_states(), BTreeMap::from([("t".to_owned(), found)]), at(4), 0);
    let (m, actions) = recover(Recovered::Running);
    assert!(!actions.contains(&Action::Signal("t".to_owned())), "{actions:?}");
    assert_eq!(m.running().collect::<Vec<_>>(), ["t"]);
    let (mut m, _) = recover(Recovered::Exited(exit(1, 2)));
    assert_eq!(m.status().0, AllocClientStatus::Running, "that exit was already handled");
    assert!(m.handle(Input::Tick, at(7), 0).contains(&start("t")));
}

#[test]
fn restart_ends_backoff_and_yields_to_a_stop() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 3), at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("t", 0), at(0), 0);
    m.handle(exited("t", 1, 1), at(1), 0);
    assert_eq!(m.handle(restart("t"), at(2), 0), vec![start("t"), Action::Report]);
    assert_eq!(m.handle(Input::Tick, at(6), 0), vec![], "the backoff timer does not start the task again");
    m.handle(started("t", 6), at(6), 0);
    m.handle(restart("t"), at(7), 0);
    assert_eq!(m.handle(stop(), at(8), 0), vec![Action::WakeAt(at(10)), Action::Report], "it was signalled already");
    assert_eq!(m.handle(restart("t"), at(8), 0), vec![]);
    assert_eq!(m.handle(Input::Tick, at(10), 0), vec![Action::Kill("t".to_owned())]);
    assert_eq!(m.handle(exited("t", 137, 11), at(11), 0), vec![Action::CleanUp, Action::Report], "it is not started again");
    assert_eq!(m.status().0, AllocClientStatus::Complete);
}

#[test]
fn an_open_condition_outlasts_later_events_and_is_reported_once() {
    let condition = floe_model::condition::Condition::MissingKey;
    let set = |message: Option<&str>| Input::Condition { task: "t".to_owned(), condition, message: message.map(str::to_owned) };
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 3), at(0));
    m.handle(Input::Prepared, at(0), 0);
    for message in [Some("a"), Some("b"), None] {
        assert_eq!(m.handle(set(message), at(1), 0), vec![Action::Report]);
        for n in 0..20 {
            m.handle(Input::Template { task: "t".to_owned(), message: n.to_string() }, at(1), 0);
            assert_eq!(m.task_states()["t"].condition(condition), message);
        }
        assert_eq!(m.handle(set(message), at(1), 0), vec![]);
        assert_eq!(m.task_states()["t"].events.len(), floe_model::alloc::MAX_TASK_EVENTS);
    }
}

#[test]
fn template_events_are_recorded_until_the_task_is_dead() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 3), at(0));
    m.handle(Input::Prepared, at(0), 0);
    let message = Input::Template { task: "t".to_owned(), message: "Missing: x".to_owned() };
    assert_eq!(m.handle(message.clone(), at(1), 0), vec![Action::Report], "it has not started");
    assert_eq!(last_event(&m, "t"), event::TEMPLATE);
    assert_eq!(m.status().0, AllocClientStatus::Pending);
    m.handle(started("t", 2), at(2), 0);
    assert_eq!(m.handle(message.clone(), at(3), 0), vec![Action::Report]);
    m.handle(stop(), at(4), 0);
    m.handle(exited("t", 0, 5), at(5), 0);
    assert_eq!(m.handle(message, at(6), 0), vec![]);
}

#[test]
fn signal_is_recorded_as_an_event() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 3), at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("t", 0), at(0), 0);
    assert_eq!(
        m.handle(Input::Signaled { task: "t".to_owned(), signal: "SIGHUP".to_owned(), reason: "asked for".to_owned() }, at(1), 0),
        vec![Action::Report]
    );
    assert_eq!(last_event(&m, "t"), event::SIGNALING);
    assert_eq!(m.task_states()["t"].events.last().unwrap().task_signal, "SIGHUP");
}

#[test]
fn failing_task_restarts_then_fails_and_stops_its_siblings() {
    let mut m = AllocMachine::new(&alloc(&["bad", "good"], JobType::Service, 1), at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("bad", 0), at(0), 0);
    m.handle(started("good", 0), at(0), 0);
    assert_eq!(m.handle(exited("bad", 1, 1), at(1), 0), vec![Action::WakeAt(at(6)), Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Running);
    assert_eq!(m.handle(Input::Tick, at(6), 0), vec![start("bad")]);
    m.handle(started("bad", 6), at(6), 0);
    let actions = m.handle(exited("bad", 1, 7), at(7), 0);
    assert_eq!(actions, vec![Action::Signal("good".to_owned()), Action::WakeAt(at(10)), Action::Report]);
    assert_eq!(
        m.status(),
        (AllocClientStatus::Running, "Tasks are stopping: a sibling failed".to_owned()),
        "it holds its resources until all tasks are dead"
    );
    assert_eq!(m.task_states()["bad"].restarts, 1);
    assert_eq!(event_types(&m, "good").iter().rev().take(2).collect::<Vec<_>>(), [event::KILLING, event::SIBLING_FAILED]);
    assert_eq!(m.handle(exited("good", 0, 8), at(8), 0), vec![Action::CleanUp, Action::Report]);
    assert!(!m.task_states()["good"].failed);
    let description = "Failed tasks: bad (Exceeded allowed attempts 1 in interval 1m40s and mode is \"fail\")";
    assert_eq!(m.status(), (AllocClientStatus::Failed, description.to_owned()));
}

#[test]
fn batch_is_complete_when_its_tasks_succeed() {
    let mut m = AllocMachine::new(&alloc(&["a", "b"], JobType::Batch, 0), at(0));
    m.handle(Input::Prepared, at(0), 0);
    for t in ["a", "b"] {
        m.handle(started(t, 0), at(0), 0);
    }
    assert_eq!(m.handle(exited("a", 0, 1), at(1), 0), vec![Action::Report]);
    assert_eq!(m.handle(exited("b", 0, 2), at(2), 0), vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Complete);
}

#[test]
fn failed_preparation_reports_the_reason() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 2), at(0));
    let actions = m.handle(Input::PrepareFailed("port 80/tcp is taken".to_owned()), at(1), 0);
    assert_eq!(actions, vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status(), (AllocClientStatus::Failed, "port 80/tcp is taken".to_owned()));
    assert_eq!(m.task_states()["t"].events.last().unwrap().setup_error, "port 80/tcp is taken");
}

#[test]
fn start_failure_follows_the_policy_unless_fatal() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 5), at(0));
    m.handle(Input::Prepared, at(0), 0);
    let fail = |fatal| Input::StartFailed { task: "t".to_owned(), error: "no such command".to_owned(), fatal };
    assert_eq!(m.handle(fail(false), at(0), 0), vec![Action::WakeAt(at(5)), Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Pending, "no task has run");
    m.handle(Input::Tick, at(5), 0);
    assert_eq!(m.handle(fail(true), at(5), 0), vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Failed);
}

#[test]
fn fetched_event_outlasts_failed_starts() {
    let of_type = |kind: &str| floe_model::TaskEvent { event_type: kind.to_owned(), ..Default::default() };
    let mut state = floe_model::TaskState::default();
    state.push_event(of_type(event::FETCHED));
    (0..100).for_each(|_| state.push_event(of_type(event::RESTARTING)));
    assert!(state.events.len() < 100 && state.events[0].event_type == event::FETCHED);
    state.started_at = at(1);
    state.push_event(of_type(event::RESTARTING));
    assert_eq!(state.events[0].event_type, event::RESTARTING);
}

#[test]
fn failed_download_is_reported_and_retried_by_the_policy() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 5), at(0));
    m.handle(Input::Prepared, at(0), 0);
    assert_eq!(m.handle(Input::Downloading { task: "t".to_owned() }, at(0), 0), vec![Action::Report]);
    let fail = |fatal| Input::DownloadFailed { task: "t".to_owned(), error: "404".to_owned(), fatal };
    assert_eq!(m.handle(fail(false), at(0), 0), vec![Action::WakeAt(at(5)), Action::Report]);
    assert_eq!(m.handle(Input::Tick, at(5), 0), vec![Action::Start("t".to_owned())]);
    assert_eq!(m.handle(fail(true), at(5), 0), vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status(), (AllocClientStatus::Failed, "Failed tasks: t (404)".to_owned()));
    let states = m.task_states();
    let [.., cause, last] = states["t"].events.as_slice() else { panic!("{states:?}") };
    assert_eq!((cause.download_error.as_str(), last.event_type.as_str(), last.fails_task), ("404", event::NOT_RESTARTING, true));
}

#[test]
fn stopping_before_anything_ran_ends_at_once() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 2), at(0));
    assert_eq!(m.handle(stop(), at(1), 0), vec![Action::CleanUp, Action::Report]);
    assert_eq!(m.status().0, AllocClientStatus::Complete);
    assert_eq!(m.handle(Input::Prepared, at(2), 0), vec![], "preparation that finishes after the stop starts nothing");
}

#[test]
fn stopping_while_a_task_starts_signals_it_when_it_runs() {
    let mut m = AllocMachine::new(&alloc(&["t"], JobType::Service, 2), at(0));
    m.handle(Input::Prepared, at(0), 0);
    assert_eq!(m.handle(stop(), at(1), 0), vec![Action::Signal("t".to_owned()), Action::WakeAt(at(4)), Action::Report]);
    assert_eq!(m.handle(started("t", 2), at(2), 0), vec![Action::Signal("t".to_owned()), Action::Report]);
    assert_eq!(m.handle(exited("t", 0, 3), at(3), 0), vec![Action::CleanUp, Action::Report]);
}

#[test]
fn health_needs_tasks_to_run_uninterrupted() {
    let mut a = alloc(&["t"], JobType::Service, 2);
    a.deployment_id = "d".into();
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    assert!(m.handle(started("t", 1), at(1), 0).contains(&Action::WakeAt(at(11))));
    m.handle(exited("t", 1, 8), at(8), 0);
    m.handle(Input::Tick, at(13), 0);
    m.handle(started("t", 13), at(13), 0);
    m.handle(Input::Tick, at(22), 0);
    assert_eq!(m.health(), None, "min_healthy_time started over at the restart");
    m.handle(Input::Tick, at(23), 0);
    assert_eq!(m.health().unwrap().healthy, Some(true));
}

#[test]
fn unhealthy_after_the_deadline() {
    let mut a = alloc(&["t"], JobType::Service, 2);
    a.deployment_id = "d".into();
    let mut m = AllocMachine::new(&a, at(0));
    assert_eq!(m.handle(Input::Tick, at(60), 0), vec![Action::Report]);
    assert_eq!(m.health().unwrap().healthy, Some(false));
}

#[test]
fn recovery_keeps_running_tasks_and_handles_exits() {
    let a = alloc(&["one", "two"], JobType::Batch, 0);
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    for t in ["one", "two"] {
        m.handle(started(t, 0), at(0), 0);
    }
    let recovered = BTreeMap::from([("one".to_owned(), Recovered::Running), ("two".to_owned(), Recovered::Exited(exit(0, 5)))]);
    let (m, actions) = AllocMachine::recover(&a, &m.task_states(), recovered, at(9), 0);
    assert_eq!(actions, vec![]);
    assert_eq!(m.status().0, AllocClientStatus::Running);
    assert_eq!(m.task_states()["one"].started_at, at(0), "it has been running all the time");
    let recovered = BTreeMap::from([("one".to_owned(), Recovered::Lost("the machine was restarted".to_owned()))]);
    let (m, actions) = AllocMachine::recover(&a, &m.task_states(), recovered, at(9), 0);
    assert_eq!(actions, vec![Action::CleanUp]);
    assert_eq!(m.status().0, AllocClientStatus::Failed);
}

#[test]
fn recovery_of_a_stopped_allocation_ignores_exit_codes() {
    let mut a = alloc(&["one", "two", "three"], JobType::Service, 5);
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    for t in ["one", "two", "three"] {
        m.handle(started(t, 0), at(0), 0);
    }
    let saved = m.task_states();
    a.desired_status = floe_model::AllocDesiredStatus::Stop;
    let recovered = BTreeMap::from([
        ("one".to_owned(), Recovered::Running),
        ("two".to_owned(), Recovered::Exited(exit(1, 5))),
        ("three".to_owned(), Recovered::Lost("its supervisor was killed".to_owned())),
    ]);
    let (mut m, actions) = AllocMachine::recover(&a, &saved, recovered, at(9), 0);
    assert_eq!(actions.first(), Some(&Action::Signal("one".to_owned())), "{actions:?}");
    assert!(!actions.iter().any(|s| matches!(s, Action::Start(_))), "{actions:?}");
    let actions = m.handle(Input::Exited { task: "one".to_owned(), exit: exit(1, 10) }, at(10), 0);
    assert!(actions.contains(&Action::CleanUp), "{actions:?}");
    assert_eq!(m.status().0, AllocClientStatus::Complete);
}

#[test]
fn backoff_continues_after_an_agent_crash() {
    let a = alloc(&["t"], JobType::Service, 5);
    let mut m = AllocMachine::new(&a, at(0));
    m.handle(Input::Prepared, at(0), 0);
    m.handle(started("t", 0), at(0), 0);
    m.handle(Input::Exited { task: "t".to_owned(), exit: exit(1, 5) }, at(5), 0);
    let saved = m.task_states();
    let restarts = saved["t"].restarts;
    for found in [Recovered::Exited(exit(1, 5)), Recovered::Lost("the machine was restarted".to_owned())] {
        let (m, actions) = AllocMachine::recover(&a, &saved, BTreeMap::from([("t".to_owned(), found)]), at(6), 0);
        assert!(matches!(actions.as_slice(), [Action::WakeAt(_)]), "{actions:?}");
        assert_eq!((m.task_states()["t"].events.len(), m.task_states()["t"].restarts), (saved["t"].events.len(), restarts));
    }
    // The task did restart, and the agent crashed before reporting it.
    for found in [Recovered::Exited(exit(1, 50)), Recovered::Running] {
        let has_exited = found != Recovered::Running;
        let (m, _) = AllocMachine::recover(&a, &saved, BTreeMap::from([("t".to_owned(), found)]), at(60), 0);
        let count = |kind: &str| m.task_states()["t"].events.iter().filter(|e| e.event_type == kind).count();
        assert_eq!((count("Started"), count("Terminated")), (2, 1 + usize::from(has_exited)));
    }
}

#[test]
fn unprepared_allocation_is_prepared_after_an_agent_crash() {
    let a = alloc(&["t"], JobType::Service, 2);
    let (m, actions) = AllocMachine::recover(&a, &BTreeMap::new(), BTreeMap::new(), at(9), 0);
    assert!(m.is_preparing() && actions.is_empty());
}

proptest! {
    /// For any sequence of inputs: no panic, nothing starts after cleanup, and cleanup is requested at most once. Once stopped, with
    /// processes that obey a kill, the allocation finishes.
    #[test]
    fn every_allocation_finishes(inputs in proptest::collection::vec((0u8..8, 0usize..2, 0i64..20), 0..60)) {
        let names = ["a", "b"];
        let mut m = AllocMachine::new(&alloc(&names, JobType::Service, 2), at(0));
        let (mut now, mut cleanups) = (0, 0);
        let mut ended = false;
        let mut check = |actions: Vec<Action>, ended: &mut bool| {
            for s in actions {
                match s {
                    Action::CleanUp => { cleanups += 1; *ended = true; }
                    Action::Start(_) | Action::Signal(_) | Action::Kill(_) => assert!(!*ended),
                    _ => {}
                }
            }
            assert!(cleanups <= 1);
        };
        for (kind, task, wait) in inputs {
            now += wait;
            let name = names[task].to_owned();
            let input = match kind {
                0 => Input::Prepared,
                1 => Input::Started { task: name, at: at(now) },
                2 => Input::StartFailed { task: name, error: "x".to_owned(), fatal: wait % 2 == 0 },
                3 => Input::Exited { task: name, exit: exit(i32::from(wait % 2 == 0), now) },
                4 => Input::PrepareFailed("x".to_owned()),
                5 if wait > 15 => stop(),
                _ => Input::Tick,
            };
            let actions = m.handle(input, at(now), 0);
            check(actions, &mut ended);
        }
        let actions = m.handle(stop(), at(now), 0);
        check(actions, &mut ended);
        for name in names {
            let actions = m.handle(Input::Exited { task: name.to_owned(), exit: exit(0, now) }, at(now + 10), 0);
            check(actions, &mut ended);
        }
        prop_assert!(ended && m.status().0.is_terminal());
        m.handle(Input::Cleaned, at(now), 0);
        prop_assert!(m.is_finished());
    }
}

#[test]
fn driver_messages_only_add_events_to_a_start() {
    let alloc = alloc(&["t"], JobType::Service, 1);
    let message = || Input::DriverMessage { task: "t".to_owned(), message: "Downloading image x".to_owned() };
    let mut machine = AllocMachine::new(&alloc, at(0));
    assert_eq!(machine.handle(message(), at(0), 0), [Action::Report], "an image may be prefetched before the task starts");
    assert_eq!(machine.handle(Input::Prefetched, at(0), 0), [Action::Report]);
    assert_eq!(last_event(&machine, "t"), event::FETCHED);
    machine.handle(Input::Prepared, at(1), 0);
    assert_eq!(machine.handle(message(), at(2), 0), [Action::Report]);
    assert_eq!(last_event(&machine, "t"), event::DRIVER);
    machine.handle(started("t", 3), at(3), 0);
    machine.handle(exited("t", 1, 4), at(4), 0);
    machine.handle(Input::Tick, at(9), 0);
    machine.handle(message(), at(10), 0);
    // The agent crashes during the second pull. The previous exit was already handled, and is not handled again.
    let saved = machine.task_states();
    let recovered = BTreeMap::from([("t".to_owned(), Recovered::Exited(exit(1, 4)))]);
    let (mut restored, actions) = AllocMachine::recover(&alloc, &saved, recovered, at(11), 0);
    assert_eq!(actions, [Action::WakeAt(at(9))]);
    assert_eq!(restored.handle(Input::Tick, at(11), 0), [start("t")]);
    assert_eq!((restored.task_states()["t"].restarts, restored.task_states()["t"].failed), (1, false));
}
