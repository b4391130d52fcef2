//! Task lifecycle ordering with real containers: start order, how one task's exit affects the others, and agent crashes in between.

use crate::{
    agent::Agent,
    api::{event, events, text},
    job::{Job, batch, seconds, service},
    restart::port,
    traffic::wait_page,
    world::{HOST, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::PathBuf};

/// Defines the shell function `says`, which appends a line to the allocation's order file in a single write.
const RECORD_FN: &str = "says() { echo \"$NOMAD_TASK_NAME $1\" >>/alloc/data/order; }; ";
/// A script that records `up`, and records `down` and exits on SIGINT or SIGTERM.
const RUN_UNTIL_STOPPED: &str = "trap 'says down; exit 0' INT TERM; says up; while :; do sleep 0.05; done";

/// Adds a copy of the group's first task with another name and script, modified by `edit`.
fn with_task(job: Job, name: &str, script: &str, edit: impl FnOnce(&mut Value)) -> Job {
    job.group(|g| {
        let mut task = g["Tasks"][0].clone();
        for field in ["Lifecycle", "Leader", "After"] {
            task.as_object_mut().unwrap().remove(field);
        }
        task["Name"] = json!(name);
        task["Config"]["args"] = json!(["-c", format!("{RECORD_FN}{script}")]);
        edit(&mut task);
        g["Tasks"].as_array_mut().unwrap().push(task);
    })
}

fn hook(name: &'static str, sidecar: bool) -> impl FnOnce(&mut Value) {
    move |task| task["Lifecycle"] = json!({ "Hook": name, "Sidecar": sidecar })
}

fn order_file(agent: &Agent, alloc: &str) -> PathBuf {
    agent.data().join(format!("alloc/{alloc}/alloc/data/order"))
}

/// The lines that the tasks recorded, in order.
fn order(agent: &Agent, alloc: &str) -> Vec<String> {
    fs::read_to_string(order_file(agent, alloc)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// The index of `line` in `order`.
fn position(order: &[String], line: &str) -> usize {
    order.iter().position(|s| s == line).unwrap_or_else(|| panic!("no task recorded {line:?}: {order:?}"))
}

fn wait_line(agent: &Agent, alloc: &str, line: &str) -> Vec<String> {
    eventually(&format!("{line:?} is recorded"), || Some(order(agent, alloc)).filter(|o| o.iter().any(|s| s == line)))
}

/// Asserts that `lines` appear in this order.
fn assert_order(order: &[String], lines: &[&str]) {
    let positions: Vec<usize> = lines.iter().map(|l| position(order, l)).collect();
    assert!(positions.is_sorted(), "{lines:?} at {positions:?} in {order:?}");
}

fn state<'a>(alloc: &'a Value, task: &str) -> &'a Value {
    &alloc["TaskStates"][task]
}

/// Submits a job, waits until its allocation has `status` and returns the allocation ID.
fn submit_and_wait(agent: &Agent, job: &Job, status: &str) -> String {
    agent.api().submit(job);
    agent.api().wait(&format!("the allocation is {status}"), &job.path("/allocations"), |all| {
        all.as_array()?.iter().find(|a| a["ClientStatus"] == status).map(crate::api::id)
    })
}

#[test]
fn hooks_run_in_order_and_health_waits_for_all() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}"));
        let job = with_task(job, "init", "says begins; sleep 0.3; says ends", hook("prestart", false));
        let job = with_task(job, "proxy", RUN_UNTIL_STOPPED, hook("prestart", true));
        let job = with_task(job, "warm", "says ran", hook("poststart", false));
        let job = with_task(job, "bye", "says ran", hook("poststop", false));
        let alloc = agent.api().run_one(&job);
        let full = agent.api().wait_alloc(&alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        wait_line(&agent, &alloc, "proxy up");
        let now = wait_line(&agent, &alloc, "t up");
        assert_order(&now, &["init begins", "init ends", "t up"]);
        assert_order(&now, &["init ends", "warm ran"]);
        // Tasks that start in order can still write in any order.
        let starts = ["proxy", "t", "warm"].map(|task| event(&full, task, "Started")["Time"].as_i64().unwrap());
        assert!(starts.is_sorted(), "{starts:?}");
        for task in ["init", "warm"] {
            assert_eq!((&state(&full, task)["State"], &state(&full, task)["Failed"]), (&json!("dead"), &json!(false)), "{task}");
        }
        assert_eq!(state(&full, "bye")["State"], "pending");
        assert!(text(&event(&full, "t", "Task Setup")["DisplayMessage"]).contains("waiting for the prestart tasks"));
        agent.api().stop(&job);
        let full = agent.api().wait_status(&alloc, "complete");
        assert_order(&order(&agent, &alloc), &["t down", "proxy down", "bye ran"]);
        assert_eq!(events(&full, "bye").iter().filter(|e| *e == "Started").count(), 1);
    });
}

#[test]
fn failed_prestart_task_skips_the_main_task_and_runs_poststop() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = with_task(service("s", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")), "init", "says ran; exit 3", hook("prestart", false));
        let job = with_task(job, "bye", "says ran", hook("poststop", false));
        let alloc = submit_and_wait(&agent, &job, "failed");
        assert_eq!(order(&agent, &alloc), ["init ran", "bye ran"]);
        let full = agent.api().alloc(&alloc);
        assert!(text(&full["ClientDescription"]).starts_with("Failed tasks: init ("), "{}", full["ClientDescription"]);
        assert!(events(&full, "t").contains(&"Sibling Task Failed".to_owned()) && state(&full, "t")["Failed"] == false);
        let status = world.floe(&["alloc", "status", &alloc]).ok();
        assert!(status.contains("Sibling Task Failed") && status.contains("Exit Code: 3"), "{status}");
        let short = world.floe(&["alloc", "status", "-short", &alloc]).ok();
        for listed in [vec!["job", "status", "s"], vec!["node", "status", "-self"], vec!["alloc", "status"]] {
            let listed = world.floe(&listed).ok();
            assert!(listed.contains("Last Reason") && listed.contains("Exit Code: 3; Policy allows no restarts"), "{listed}");
        }
        assert!(short.contains("Exit Code: 3; Policy allows no restarts"), "{short}");
    });
}

#[test]
fn a_poststop_task_runs_after_a_failure_and_its_own_failure_counts() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = with_task(service("s", &format!("{RECORD_FN}says up; exit 4")), "bye", "says ran", hook("poststop", false));
        let alloc = submit_and_wait(&agent, &job, "failed");
        assert_eq!(order(&agent, &alloc), ["t up", "bye ran"]);
        let full = agent.api().alloc(&alloc);
        assert_eq!((&state(&full, "bye")["Failed"], &state(&full, "t")["Failed"]), (&json!(false), &json!(true)));

        let job = with_task(batch("b", "true"), "bye", "exit 5", hook("poststop", false));
        let alloc = submit_and_wait(&agent, &job, "failed");
        assert_eq!(event(&agent.api().alloc(&alloc), "bye", "Terminated")["ExitCode"], 5);
    });
}

#[test]
fn leader_exit_stops_the_group() {
    world(|world| {
        let agent = world.start_agent("n1");
        let wait_for_go = format!("{RECORD_FN}says up; while [ ! -e /alloc/data/go ]; do sleep 0.05; done; says ends");
        let job = batch("b", &wait_for_go).task(|t| t["Leader"] = json!(true));
        let job = with_task(job, "helper", RUN_UNTIL_STOPPED, |_| {});
        let job = with_task(job, "proxy", RUN_UNTIL_STOPPED, hook("prestart", true));
        let alloc = agent.api().run_one(&job);
        for up in ["t up", "helper up", "proxy up"] {
            wait_line(&agent, &alloc, up);
        }
        fs::write(agent.data().join(format!("alloc/{alloc}/alloc/data/go")), "").unwrap();
        let full = agent.api().wait_status(&alloc, "complete");
        assert_order(&order(&agent, &alloc), &["t ends", "helper down", "proxy down"]);
        assert!(events(&full, "helper").contains(&"Leader Task Dead".to_owned()), "{:?}", events(&full, "helper"));
    });
}

#[test]
fn batch_completes_with_its_main_tasks_despite_sidecars() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = format!("{RECORD_FN}until [ -s /alloc/data/order ]; do sleep 0.05; done; says ran");
        let job = with_task(batch("b", &script), "proxy", RUN_UNTIL_STOPPED, hook("prestart", true));
        let alloc = submit_and_wait(&agent, &job, "complete");
        assert_order(&order(&agent, &alloc), &["proxy up", "t ran", "proxy down"]);
        assert!(events(&agent.api().alloc(&alloc), "proxy").contains(&"Main Tasks Dead".to_owned()));
    });
}

#[test]
fn after_waits_for_healthy_or_exited() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job =
            service("s", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")).task(|t| t["After"] = json!([{ "Task": "db", "State": "healthy" }]));
        // The first run is too short to become healthy.
        let script = format!("says life; [ -e /alloc/data/lived ] || {{ touch /alloc/data/lived; exit 1; }}; {RUN_UNTIL_STOPPED}");
        let job = with_task(job, "db", &script, |_| {}).restarts(3, 1);
        let job = job.set(|j| j["Update"]["MinHealthyTime"] = json!(seconds(1)));
        let alloc = agent.api().run_one(&job);
        wait_line(&agent, &alloc, "t up");
        let full = agent.api().wait_alloc(&alloc, "runs", |a| state(a, "t")["State"] == "running");
        assert_eq!(order(&agent, &alloc), ["db life", "db life", "db up", "t up"]);
        assert!(text(&event(&full, "t", "Task Setup")["DisplayMessage"]).contains("waiting for task \"db\" to be healthy"));

        let job = batch("b", &format!("{RECORD_FN}says ran")).task(|t| t["After"] = json!([{ "Task": "fetch", "State": "exited" }]));
        let job = with_task(job, "fetch", "sleep 0.3; says ran", |_| {});
        let alloc = submit_and_wait(&agent, &job, "complete");
        assert_eq!(order(&agent, &alloc), ["fetch ran", "t ran"]);

        let job = service("w", "true").task(|t| t["After"] = json!([{ "Task": "nobody" }]));
        let response = agent.api().send(crate::http::Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
        assert_eq!(response.status(), 400);
        assert!(response.text().contains("the group has no such task"), "{}", response.text());
    });
}

#[test]
fn agent_crash_between_tasks_resumes_with_the_next() {
    world(|world| {
        let agent = world.start_agent("n1");
        let wait_for_go = "says begins; while [ ! -e /alloc/data/go ]; do sleep 0.05; done; says ends";
        let job = with_task(service("s", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")), "init", wait_for_go, hook("prestart", false));
        let job = with_task(job, "bye", "says ran", hook("poststop", false));
        agent.api().submit(&job);
        let alloc = agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.as_array()?.first().map(crate::api::id));
        wait_line(&agent, &alloc, "init begins");
        agent.kill();
        fs::write(agent.data().join(format!("alloc/{alloc}/alloc/data/go")), "").unwrap();
        assert_eq!(wait_line(&agent, &alloc, "init ends"), ["init begins", "init ends"], "no task starts while the agent is down");
        agent.start();
        let full = agent.api().wait_alloc(&alloc, "runs", |a| state(a, "t")["State"] == "running");
        assert_eq!(wait_line(&agent, &alloc, "t up"), ["init begins", "init ends", "t up"]);
        assert_eq!((&state(&full, "init")["State"], &state(&full, "init")["Failed"]), (&json!("dead"), &json!(false)));
        // A later agent crash does not affect the poststop task.
        agent.kill();
        agent.start();
        agent.api().stop(&job);
        assert_eq!(order(&agent, &alloc), ["init begins", "init ends", "t up", "t down", "bye ran"]);
    });
}

#[test]
fn agent_crash_during_poststop_restarts_no_task() {
    world(|world| {
        let agent = world.start_agent("n1");
        let wait_for_go = "says begins; while [ ! -e /alloc/data/go ]; do sleep 0.05; done; says ends";
        let job = with_task(service("s", &format!("{RECORD_FN}says up; exit 1")), "bye", wait_for_go, hook("poststop", false));
        agent.api().submit(&job);
        let alloc = agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.as_array()?.first().map(crate::api::id));
        wait_line(&agent, &alloc, "bye begins");
        agent.kill();
        agent.start();
        fs::write(agent.data().join(format!("alloc/{alloc}/alloc/data/go")), "").unwrap();
        let full = agent.api().wait_status(&alloc, "failed");
        assert_eq!(order(&agent, &alloc), ["t up", "bye begins", "bye ends"]);
        assert_eq!((&state(&full, "t")["Failed"], &state(&full, "bye")["Failed"]), (&json!(true), &json!(false)));
    });
}

#[test]
fn shutdown_delay_and_max_run_duration_apply() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")).group(|g| {
            g["ShutdownDelay"] = json!(200_000_000);
            g["Tasks"][0]["ShutdownDelay"] = json!(100_000_000);
        });
        let alloc = agent.api().run_one(&job);
        wait_line(&agent, &alloc, "t up");
        agent.api().stop(&job);
        let full = agent.api().alloc(&alloc);
        let delay_event = event(&full, "t", "Waiting for shutdown delay");
        let elapsed = event(&full, "t", "Killing")["Time"].as_i64().unwrap() - delay_event["Time"].as_i64().unwrap();
        assert!(elapsed >= 100_000_000, "{full:#}");

        let job = batch("b", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")).group(|g| g["MaxRunDuration"] = json!(seconds(3)));
        let alloc = submit_and_wait(&agent, &job, "complete");
        let full = agent.api().alloc(&alloc);
        assert!(text(&full["ClientDescription"]).contains("exceeded max_run_duration"), "{}", full["ClientDescription"]);
        assert_eq!(order(&agent, &alloc), ["t up", "t down"]);
    });
}

#[test]
fn restart_rerenders_templates_only_if_the_policy_requests_it() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = format!("{RECORD_FN}says \"$(cat /local/page)\"; echo mine >/local/page; [ $(wc -l </alloc/data/order) -ge 2 ]");
        for (rerender, second) in [(false, "mine"), (true, "theirs")] {
            let job = batch(&format!("b-{rerender}"), &script).template("theirs\n", "local/page").restarts(3, 1);
            let job = job.group(|g| g["RestartPolicy"]["RenderTemplates"] = json!(rerender)).driver("exec").task(|t| {
                t["User"] = json!("root");
            });
            let alloc = submit_and_wait(&agent, &job, "complete");
            assert_eq!(order(&agent, &alloc), ["t theirs".to_owned(), format!("t {second}")], "{rerender}");
        }
    });
}

#[test]
fn example_runs_as_in_the_guide() {
    world(|world| {
        let agent = world.start_agent("n1");
        let example = format!("{}/../../examples/order.hcl", env!("CARGO_MANIFEST_DIR"));
        let output = world.floe(&["job", "run", &example]).ok();
        assert!(output.contains("ended: task \"prepare\""), "{output}");
        let all = agent.api().get("/v1/job/order/allocations");
        let alloc = crate::api::id(&all[0]);
        let full = agent.api().alloc(&alloc);
        assert_eq!(wait_page(HOST, port(&full, "http")).trim(), "prepared");
        let store = state(&full, "store");
        assert_eq!(store["Restarts"], 0, "{full:#}");
        assert!(text(&state(&full, "prepare")["FinishedAt"]) <= text(&store["StartedAt"]), "{full:#}");
        agent.api().stop_all_jobs();
        let full = agent.api().alloc(&alloc);
        assert_eq!(agent.api().logs(&alloc, "tidy", "stdout"), "tidied\n");
        let finished_at = |task: &str| text(&state(&full, task)["FinishedAt"]).to_owned();
        assert!(finished_at("web") <= finished_at("store") && finished_at("store") <= finished_at("tidy"), "{full:#}");
    });
}

#[test]
fn disconnected_client_honours_stop_on_client_after() {
    world(|world| {
        let heartbeats = |c: &mut Value| {
            c["server"]["min_heartbeat_ttl"] = json!("1s");
            // With a long grace on the servers, any stop in this test is the client's own decision.
            c["server"]["heartbeat_grace"] = json!("1h");
        };
        let server = world.agent("s").server_only().set(heartbeats).start();
        let client = world.agent("c").client_of(&server).start();
        let stops_alone = service("alone", &format!("{RECORD_FN}{RUN_UNTIL_STOPPED}")).group(|g| {
            g["Disconnect"] = json!({ "StopOnClientAfter": seconds(3) });
            let policy = json!({ "Delay": seconds(5), "DelayFunction": "constant", "Unlimited": true });
            g["ReschedulePolicy"] = policy;
        });
        let stops_alone = with_task(stops_alone, "bye", "says ran", hook("poststop", false));
        let keeps_running = service("patient", "exec sleep 10000");
        let stopping = server.api().run_one(&stops_alone);
        let staying = server.api().run_one(&keeps_running);
        wait_line(&client, &stopping, "t up");
        let pid = client.task_pid(&staying, "t");
        server.kill();
        assert_eq!(wait_line(&client, &stopping, "bye ran"), ["t up", "t down", "bye ran"]);
        server.start();
        server.api().wait("the replacement is running", &stops_alone.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["ID"] != stopping.as_str()).map(drop)
        });
        let full = server.api().alloc(&stopping);
        assert_eq!(full["ClientStatus"], "failed", "{full:#}");
        assert!(text(&full["ClientDescription"]).contains("No server was reached"), "{}", full["ClientDescription"]);
        assert_eq!(
            (client.task_pid(&staying, "t"), &server.api().alloc(&staying)["ClientStatus"]),
            (pid, &json!("running")),
            "a job without stop_on_client_after keeps running"
        );
    });
}

#[test]
fn tasks_are_restarted_and_signalled_through_any_agent() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let client = world.agent("c1").client_of(&server).start();
        let floe = |agent: &Agent, args: &[&str]| world.floe(&[args, &["-address", &format!("http://{}", agent.http())]].concat());
        let job = service("two", &format!("{RECORD_FN}trap 'says hup' HUP; {RUN_UNTIL_STOPPED}")).restarts(0, 5);
        let job = with_task(job, "other", RUN_UNTIL_STOPPED, |_| {});
        let alloc = server.api().run_one(&job);
        wait_line(&client, &alloc, "t up");
        wait_line(&client, &alloc, "other up");
        let (first, other) = (client.task_pid(&alloc, "t"), client.task_pid(&alloc, "other"));

        floe(&server, &["alloc", "signal", "-s", "SIGHUP", &alloc, "t"]).ok();
        wait_line(&client, &alloc, "t hup");
        floe(&client, &["alloc", "signal", "-s", "SIGNOPE", &alloc, "t"]).fails(1, &["invalid signal \"SIGNOPE\""]);
        floe(&client, &["alloc", "signal", "-s", "SIGHUP", &alloc, "none"]).fails(1, &["its tasks are: t, other"]);

        // The restart policy allows no restarts, but a manual restart does not count against it.
        assert!(floe(&server, &["alloc", "restart", &alloc[..8], "t"]).ok().contains("restart requested"));
        let second = eventually("another process runs", || client.try_task_pid(&alloc, "t").filter(|pid| *pid != first));
        let seen = server
            .api()
            .wait_alloc(&alloc, "runs again", |a| a["TaskStates"]["t"]["State"] == "running" && a["TaskStates"]["t"]["Restarts"] == 1);
        let kinds: Vec<&str> = seen["TaskStates"]["t"]["Events"].as_array().unwrap().iter().map(|e| text(&e["Type"])).collect();
        for kind in ["Signaling", "Restart Signaled", "Terminated", "Restarting"] {
            assert!(kinds.contains(&kind), "{kind} is not in {kinds:?}");
        }
        assert_eq!(client.task_pid(&alloc, "other"), other, "the other task was not restarted");
        floe(&client, &["alloc", "restart", &alloc]).ok();
        eventually("all tasks have new PIDs", || {
            let pids = [client.try_task_pid(&alloc, "t")?, client.try_task_pid(&alloc, "other")?];
            (!pids.contains(&second) && !pids.contains(&other)).then_some(())
        });
        server.api().stop(&job);
        eventually("the allocation is complete", || {
            (server.api().get(&format!("/v1/allocation/{alloc}"))["ClientStatus"] == "complete").then_some(())
        });
        floe(&server, &["alloc", "restart", &alloc]).fails(1, &["nothing was done"]);
        // Variables cannot be read through a client agent.
        floe(&client, &["var", "list"]).fails(1, &["must go through a server"]);
    });
}
