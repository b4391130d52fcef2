//! Task ordering within a group.

use super::problems;
use crate::generate::{self, canonical, set};
use floe_model::JobType;
use serde_json::{Value, json};

/// Validates the basic test job with the tasks in `others` added after its `server` task. Each entry of `fields` sets a field of the task
/// at the given index; `server` has index 0.
fn group_problems(job_type: JobType, others: &[&str], fields: &[(usize, &str, Value)]) -> Vec<String> {
    let mut job = generate::basic(job_type);
    let server = job["TaskGroups"][0]["Tasks"][0].clone();
    for (i, name) in others.iter().enumerate() {
        let mut task = server.clone();
        task["Name"] = json!(name);
        set(&mut job, &format!("/TaskGroups/0/Tasks/{}", i + 1), task);
    }
    for (task, field, value) in fields {
        set(&mut job, &format!("/TaskGroups/0/Tasks/{task}/{field}"), value.clone());
    }
    problems(&canonical(job))
}

fn single_problem(job_type: JobType, others: &[&str], fields: &[(usize, &str, Value)]) -> String {
    let found = group_problems(job_type, others, fields);
    let [line] = found.as_slice() else { panic!("{fields:?}: {found:#?}") };
    line.strip_prefix("group \"front\"").unwrap().to_owned()
}

fn wait(task: &str, state: &str) -> Value {
    json!([{ "Task": task, "State": state }])
}
fn hook(hook: &str, sidecar: bool) -> Value {
    json!({ "Hook": hook, "Sidecar": sidecar })
}

#[test]
fn satisfiable_dependencies_are_accepted() {
    use JobType::{Batch, Service};
    let accepts =
        |job_type, fields: &[(usize, &str, Value)]| assert_eq!(group_problems(job_type, &["db", "x"], fields), Vec::<String>::new());
    accepts(Service, &[(0, "After", wait("db", "healthy")), (1, "After", wait("x", "started"))]);
    accepts(Service, &[(0, "After", json!([{ "Task": "db" }]))]);
    accepts(Service, &[(0, "After", wait("db", "healthy")), (1, "Lifecycle", hook("prestart", true))]);
    accepts(Service, &[(0, "After", wait("db", "exited")), (1, "Lifecycle", hook("prestart", false))]);
    accepts(Batch, &[(0, "After", wait("db", "exited")), (2, "Leader", json!(true))]);
    accepts(Batch, &[(0, "After", json!([{ "Task": "db" }, { "Task": "x", "State": "exited" }]))]);
    accepts(Service, &[(1, "Lifecycle", hook("poststart", false)), (1, "After", wait("x", "healthy"))]);
    accepts(Service, &[(1, "Lifecycle", hook("poststop", false)), (2, "Lifecycle", hook("poststart", true))]);
}

#[test]
fn unsatisfiable_dependencies_are_refused() {
    use JobType::{Batch, Service, System};
    let server = " -> task \"server\": ";
    let rejects = |job_type, fields: &[(usize, &str, Value)], want: &str| {
        assert_eq!(single_problem(job_type, &["db", "web"], fields), format!("{server}{want}"), "{fields:?}");
    };
    rejects(
        Service,
        &[(0, "After", wait("dbb", "started"))],
        "after \"dbb\": the group has no such task; did you mean \"db\"? name another task of the same group",
    );
    rejects(Service, &[(0, "After", wait("server", "started"))], "after \"server\": a task cannot wait for itself; remove it");
    let again = "is restarted whenever it exits; wait for \"started\" or \"healthy\"";
    rejects(Service, &[(0, "After", wait("db", "exited"))], &format!("after \"db\": a main task of a service job {again}"));
    rejects(System, &[(0, "After", wait("db", "exited"))], &format!("after \"db\": a main task of a system job {again}"));
    let sidecar = [(0, "After", wait("db", "exited")), (1, "Lifecycle", hook("prestart", true))];
    rejects(Batch, &sidecar, &format!("after \"db\": a sidecar {again}"));
    let leader = [(0, "After", wait("db", "exited")), (1, "Leader", json!(true))];
    let want = "after \"db\": the group ends with its leader, so this would never start; use a poststop task, or remove leader";
    rejects(Batch, &leader, want);
    let last = [(0, "After", wait("db", "started")), (1, "Lifecycle", hook("poststop", false))];
    rejects(Service, &last, "after \"db\": poststop tasks run when all others have ended, so this would never start; remove it");
    let stop = [(0, "After", wait("db", "started")), (0, "Lifecycle", hook("poststop", false))];
    rejects(Service, &stop, "after \"db\" is redundant: poststop tasks run when all others have ended; remove it");
}

#[test]
fn dependency_cycles_are_refused() {
    let found =
        single_problem(JobType::Service, &["db", "x"], &[(0, "After", wait("db", "started")), (1, "After", wait("server", "started"))]);
    assert_eq!(
        found,
        ": tasks wait for each other: \"db\" waits for \"server\" (after), \"server\" waits for \"db\" (after); remove one of the after blocks"
    );
    let hooked = [(1, "Lifecycle", hook("prestart", false)), (1, "After", wait("server", "started"))];
    let found = single_problem(JobType::Service, &["init"], &hooked);
    let cycle = "\"init\" waits for \"server\" (after), \"server\" waits for \"init\" (prestart tasks come first)";
    assert_eq!(found, format!(": tasks wait for each other: {cycle}; remove one of the after blocks"));
    let hooked = [(1, "Lifecycle", hook("poststart", true)), (0, "After", wait("warm", "healthy"))];
    let found = single_problem(JobType::Service, &["warm"], &hooked);
    assert!(found.contains("\"warm\" waits for \"server\" (poststart tasks come after the main tasks)"), "{found}");
    // A chain that leads into a cycle is not reported as part of the cycle.
    let names: Vec<String> = (1..50).map(|i| format!("t{i:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let chain = (1..49).map(|i| (i, "After", wait(&format!("t{:02}", i + 1), "started")));
    let back = chain.clone().chain([(49, "After", wait("t48", "started"))]).collect::<Vec<_>>();
    assert_eq!(group_problems(JobType::Service, &names, &chain.collect::<Vec<_>>()), Vec::<String>::new());
    let found = single_problem(JobType::Service, &names, &back);
    let cycle = "\"t48\" waits for \"t49\" (after), \"t49\" waits for \"t48\" (after)";
    assert_eq!(found, format!(": tasks wait for each other: {cycle}; remove one of the after blocks"));
}

#[test]
fn validates_lifecycle_hooks() {
    let leader = [(1, "Lifecycle", hook("prestart", true)), (1, "Leader", json!(true))];
    let want = " -> task \"db\": leader is for main tasks (this one has the hook prestart); remove leader, or lifecycle";
    assert_eq!(single_problem(JobType::Service, &["db"], &leader), want);
    let sidecar = [(1, "Lifecycle", hook("poststop", true))];
    assert_eq!(
        single_problem(JobType::Service, &["db"], &sidecar),
        " -> task \"db\": a poststop task runs after all other tasks and cannot be a sidecar; remove sidecar"
    );
}

#[test]
fn max_stop_duration_sums_shutdown_phases() {
    let mut job = canonical(generate::basic(JobType::Service));
    let group = &mut job.task_groups[0];
    let secs = floe_model::Nanos::from_secs;
    let task = |name: &str, kill: i64, delay: i64, edit: fn(&mut floe_model::Task)| {
        let mut task =
            floe_model::Task { name: name.to_owned(), kill_timeout: Some(secs(kill)), shutdown_delay: secs(delay), ..Default::default() };
        edit(&mut task);
        task
    };
    let hook = |hook, sidecar| Some(floe_model::task::TaskLifecycle { hook, sidecar });
    use floe_model::task::LifecycleHook::{Poststop, Prestart};
    group.shutdown_delay = Some(secs(100));
    group.tasks = vec![task("lead", 7, 1, |t| t.leader = true), task("a", 20, 0, |_| {}), task("b", 10, 15, |_| {})];
    assert_eq!(job.max_stop_duration(), secs(100 + 8 + 25));
    let mut sidecar_task = task("side", 40, 2, |_| {});
    sidecar_task.lifecycle = hook(Prestart, true);
    let mut poststop_task = task("bye", 1000, 0, |_| {});
    poststop_task.lifecycle = hook(Poststop, false);
    job.task_groups[0].tasks.extend([sidecar_task, poststop_task]);
    assert_eq!(job.max_stop_duration(), secs(100 + 8 + 25 + 42));
}
