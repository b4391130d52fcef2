//! Templates that read cluster state and re-render when it changes.

use crate::{
    agent::Agent,
    api::{event, id, text},
    job::{Job, seconds, service, web},
    keyring::kek,
    restart::port,
    traffic::page as fetch,
    world::{HOST, World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, sync::Arc};

/// A script that prints `/local/conf` at startup and on every SIGHUP. SIGTERM terminates it as usual.
pub(crate) const READER: &str =
    "trap 'echo hup:$(cat /local/conf)' HUP; echo begin:$(cat /local/conf); while :; do sleep 10000 & wait $!; done";

/// Starts an agent with a keyring, so that it can store variables.
fn agent_with_keyring(world: &World, name: &str) -> Arc<Agent> {
    let keyring = json!({ "file": { "path": kek(world, "a.kek") } });
    world.agent(name).set(|c| c["keyring"] = keyring).start()
}

fn put_var(agent: &Agent, path: &str, value: &str) {
    let name = path.replace('/', "%2F");
    // The first root key is created shortly after the leader is elected.
    eventually("the variable is written", || {
        let body = json!({ "Items": { "value": value } });
        let request = crate::http::Request::new("PUT", &format!("/v1/var/{name}")).body(body.to_string());
        (agent.api().send(request).status() == 200).then_some(())
    });
}

fn purge_var(agent: &Agent, path: &str) {
    let request = crate::http::Request::new("DELETE", &format!("/v1/var/{}", path.replace('/', "%2F")));
    assert_eq!(agent.api().send(request).status(), 204);
}

/// Adds a template that re-renders without splay or wait. `set` edits the template.
pub(crate) fn live_template(job: Job, source: &str, destination: &str, set: impl FnOnce(&mut Value)) -> Job {
    job.template(source, destination).task(|t| {
        let template = t["Templates"].as_array_mut().unwrap().last_mut().unwrap();
        template["Splay"] = json!(0);
        template["Wait"] = json!({ "Min": 0, "Max": 0 });
        set(template);
    })
}

fn var_template(path: &str) -> String {
    format!("{{{{ with nomadVar \"{path}\" }}}}{{{{ .value }}}}{{{{ end }}}}")
}

pub(crate) fn messages(alloc: &Value, kind: &str) -> Vec<String> {
    let events = alloc["TaskStates"]["t"]["Events"].as_array().cloned().unwrap_or_default();
    events.iter().filter(|e| e["Type"] == kind).map(|e| text(&e["DisplayMessage"]).to_owned()).collect()
}

pub(crate) fn restarts(agent: &Agent, alloc: &str) -> Value {
    agent.api().alloc(alloc)["TaskStates"]["t"]["Restarts"].clone()
}

fn local_path(agent: &Agent, alloc: &str, name: &str) -> PathBuf {
    agent.data().join(format!("alloc/{alloc}/t/local/{name}"))
}

fn wait_file(agent: &Agent, alloc: &str, name: &str, expected: &str) {
    let path = local_path(agent, alloc, name);
    eventually(&format!("{name} contains {expected:?}"), || (fs::read_to_string(&path).ok()? == expected).then_some(()));
}

/// Submits a job and returns its only allocation, whose task may not have started yet.
pub(crate) fn place(agent: &Agent, job: &Job) -> String {
    agent.api().submit(job);
    agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.as_array()?.first().map(id))
}

#[test]
fn task_waits_for_its_variable_and_restarts_on_change() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let job = live_template(job, "VALUE={{ with nomadVar \"nomad/jobs/s/g/t\" }}{{ .value }}{{ end }}\n", "secrets/env", |t| {
            t["Envvars"] = json!(true);
            t["ChangeMode"] = json!("restart");
        });
        let alloc = place(&agent, &job);
        let waiting = agent.api().wait_alloc(&alloc, "reports the missing variables", |a| !messages(a, "Template").is_empty());
        let message = messages(&waiting, "Template").concat();
        for expected in ["Missing", "variable nomad/jobs/s (it does not exist)", "nomad/jobs/s/g/t"] {
            assert!(message.contains(expected), "{message}");
        }
        assert_eq!(waiting["ClientStatus"], "pending");
        put_var(&agent, "nomad/jobs/s", "one");
        put_var(&agent, "nomad/jobs/s/g/t", "first");
        agent.api().wait_output(&alloc, "t", "begin:one");
        let environment = || {
            let pid = agent.try_task_pid(&alloc, "t")?;
            Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/environ")).ok()?).into_owned())
        };
        assert!(environment().unwrap().contains("VALUE=first"));
        put_var(&agent, "nomad/jobs/s", "two");
        agent.api().wait_output(&alloc, "t", "begin:two");
        wait_file(&agent, &alloc, "conf", "two");
        agent.api().wait_alloc(&alloc, "was restarted once", |a| a["TaskStates"]["t"]["Restarts"] == 1);
        put_var(&agent, "nomad/jobs/s/g/t", "second");
        eventually("the environment is updated", || environment()?.contains("VALUE=second").then_some(()));
        let state =
            agent.api().wait_alloc(&alloc, "runs again", |a| a["TaskStates"]["t"]["Restarts"] == 2 && a["ClientStatus"] == "running");
        let reason = event(&state, "t", "Restart Signaled");
        assert!(text(&reason["DisplayMessage"]).contains("templates changed: secrets/env"), "{reason:#}");
        // Variable values appear neither in the events nor in the log.
        assert!(!state.to_string().contains("second") && !agent.log().contains("second"));
    });
}

/// The servers still consider the failed allocation healthy, so the client must keep the other allocations waiting after it restarts.
#[test]
fn unhealthy_alloc_blocks_template_rollout_across_an_agent_crash() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "one");
        let script = format!("test $(cat /local/conf) != bad || exit 1; {READER}");
        let job = live_template(service("s", &script), &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let allocs: Vec<String> = agent.api().run(&job.copies(3).restarts(1, 300_000)).iter().map(id).collect();
        for alloc in &allocs {
            agent.api().wait_output(alloc, "t", "begin:one");
        }
        put_var(&agent, "nomad/jobs/s", "bad");
        let all = || allocs.iter().map(|id| agent.api().alloc(id)).collect::<Vec<_>>();
        let others = eventually("two allocations wait for the failed one", || {
            let others: Vec<String> = all().iter().filter(|a| wait_count(a) == 1).map(id).collect();
            // Wait for the third allocation to restart: until then, any of the three may be the one that applies the value.
            (others.len() == 2 && all().iter().any(|a| a["TaskStates"]["t"]["Restarts"] != 0)).then_some(others)
        });
        assert_waiting_after_agent_crash(&agent, &others);
    });
}

/// How many times the allocation had to wait for another one to apply a change.
fn wait_count(alloc: &Value) -> usize {
    messages(alloc, "Template")
        .iter()
        .filter(|m| m.contains("1 other allocations in the group are applying a change or unavailable"))
        .count()
}

fn assert_waiting_after_agent_crash(agent: &Agent, others: &[String]) {
    // Force a client state write, so that the counted events are on disk.
    agent.api().put("/v1/client/metadata", &json!({ "Meta": { "flushed": "yes" } }));
    agent.kill();
    agent.start();
    for other in others {
        agent.api().wait_alloc(other, "waits again", |a| {
            assert_eq!(a["TaskStates"]["t"]["Restarts"], 0, "a second allocation applied the bad value: {a:#}");
            wait_count(a) == 2
        });
    }
}

#[test]
fn template_rollout_limit_survives_an_agent_crash_while_the_task_runs() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "one");
        let script = "echo begin:$(cat /local/conf); test $(cat /local/conf) != bad || exec sleep 10000; exec busybox httpd -f -p 8080";
        let check = json!([{ "Name": "port", "Type": "tcp", "Interval": seconds(1), "Timeout": seconds(1) }]);
        let job = web("s").script(script).with_service("s", &[]).group(|g| g["Services"][0]["Checks"] = check);
        let job = live_template(job, &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let allocs: Vec<String> = agent.api().run(&job.copies(2)).iter().map(id).collect();
        for alloc in &allocs {
            agent.api().wait_alloc(alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        }
        put_var(&agent, "nomad/jobs/s", "bad");
        let other = eventually("one allocation waits", || allocs.iter().find(|alloc| wait_count(&agent.api().alloc(alloc)) == 1).cloned());
        let first = allocs.iter().find(|alloc| **alloc != other).unwrap();
        agent.api().wait_output(first, "t", "begin:bad");
        agent.api().wait_alloc(first, "runs", |a| a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running");
        assert_waiting_after_agent_crash(&agent, &[other]);
    });
}

#[test]
fn change_sends_a_signal_and_deletion_keeps_the_last_good_file() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs", "one");
        let job = live_template(service("s", READER), &var_template("nomad/jobs"), "local/conf", |t| {
            t["ChangeMode"] = json!("signal");
            t["ChangeSignal"] = json!("SIGHUP");
        });
        let job = live_template(job, "{{ if nomadVarExists \"nomad/jobs/s\" }}yes{{ else }}no{{ end }}", "local/exists", |_| {});
        let job = live_template(job, &var_template("nomad/jobs"), "local/once", |t| t["Once"] = json!(true));
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        let pid = agent.task_pid(&alloc, "t");
        put_var(&agent, "nomad/jobs", "two");
        agent.api().wait_output(&alloc, "t", "hup:two");
        put_var(&agent, "nomad/jobs/s", "there");
        wait_file(&agent, &alloc, "exists", "yes");
        purge_var(&agent, "nomad/jobs/s");
        wait_file(&agent, &alloc, "exists", "no");
        purge_var(&agent, "nomad/jobs");
        let unchanged_count = |a: &Value| {
            messages(a, "Template").iter().filter(|m| m.contains("it does not exist; the rendered files are unchanged")).count()
        };
        agent.api().wait_alloc(&alloc, "reports the missing variable", |a| unchanged_count(a) > 0);
        wait_file(&agent, &alloc, "conf", "two");
        // The variable returns with its previous value, and then changes.
        put_var(&agent, "nomad/jobs", "two");
        put_var(&agent, "nomad/jobs", "three");
        agent.api().wait_output(&alloc, "t", "hup:three");
        let state = agent.api().alloc(&alloc);
        assert_eq!(unchanged_count(&state), 1, "{state:#}");
        assert_eq!((agent.task_pid(&alloc, "t"), restarts(&agent, &alloc)), (pid, json!(0)));
        wait_file(&agent, &alloc, "once", "one");
    });
}

#[test]
fn a_change_runs_a_script_in_the_task() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "one");
        let script =
            "echo $NOMAD_TASK_NAME:$(cat /local/conf):$(id -u) >>/local/seen; test $(cat /local/conf) != bad || { echo no >&2; exit 3; }";
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", script], "Timeout": 5_000_000_000_i64 });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        put_var(&agent, "nomad/jobs/s", "two");
        let after = agent.api().wait_alloc(&alloc, "ran the script", |a| !messages(a, "Task hook message").is_empty());
        assert_eq!(messages(&after, "Task hook message"), ["change_script \"/bin/sh\" succeeded"]);
        let seen = fs::read_to_string(local_path(&agent, &alloc, "seen")).unwrap();
        assert!(seen.starts_with("t:two:") && seen.lines().count() == 1, "{seen}");
        put_var(&agent, "nomad/jobs/s", "bad");
        let after = agent.api().wait_alloc(&alloc, "reports the script's failure", |a| !messages(a, "Task hook failed").is_empty());
        assert_eq!(messages(&after, "Task hook failed"), ["change_script \"/bin/sh\" ended with exit code 3: no"]);
        assert_eq!(
            (&after["ClientStatus"], restarts(&agent, &alloc)),
            (&json!("running"), json!(0)),
            "a failing script does not affect the task"
        );
    });
}

#[test]
fn run_on_first_render_runs_the_script_once() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "one");
        // The task fails once, when the test creates `/local/again`.
        let script = "test -e /local/again || { while ! test -e /local/again; do sleep 0.05; done; exit 1; }; ";
        let job = live_template(service("s", &format!("{script}{READER}")), &var_template("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", "cat /local/conf >>/local/seen"], "RunOnFirstRender": true });
        });
        let alloc = agent.api().run_one(&job.restarts(1, 0));
        wait_file(&agent, &alloc, "seen", "one");
        agent.api().wait_alloc(&alloc, "reports the script run", |a| messages(a, "Task hook message").len() == 1);
        agent.kill();
        agent.start();
        fs::write(local_path(&agent, &alloc, "again"), "").unwrap();
        agent.api().wait_output(&alloc, "t", "begin:one");
        put_var(&agent, "nomad/jobs/s", "two");
        wait_file(&agent, &alloc, "seen", "onetwo");
    });
}

#[test]
fn script_timeout_kills_it_and_can_fail_the_task() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "one");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sleep", "Args": ["10000"], "Timeout": 200_000_000, "FailOnError": true });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        put_var(&agent, "nomad/jobs/s", "two");
        let after = agent.api().wait_alloc(&alloc, "failed", |a| a["ClientStatus"] == "failed");
        let reason = messages(&after, "Task hook failed").concat();
        assert!(reason.contains("took longer than its timeout of 200ms and was killed"), "{reason}");
    });
}

#[test]
fn service_instances_are_rendered_as_they_change() {
    world(|world| {
        let agent = world.start_agent("n1");
        let source = "{{ range nomadService \"web\" }}{{ .AllocID }} {{ .Address }}:{{ .Port }} {{ .Tags | join \",\" }}\n{{ end }}";
        let job = live_template(service("s", "exec sleep 10000"), source, "local/upstreams", |_| {});
        let job = live_template(job, "{{ range nomadServices }}{{ .Name }} {{ end }}", "local/names", |_| {});
        let job = live_template(job, "{{ len (nomadService 1 (env \"NOMAD_ALLOC_ID\") \"web\") }}", "local/one", |_| {});
        let alloc = agent.api().run_one(&job);
        wait_file(&agent, &alloc, "upstreams", "");
        let backend = web("w").copies(2).with_service("web", &["blue"]);
        let instances = agent.api().run(&backend);
        let path = local_path(&agent, &alloc, "upstreams");
        eventually("both instances are rendered", || {
            let content = fs::read_to_string(&path).ok()?;
            let all = instances.iter().all(|i| content.contains(text(&i["ID"])));
            (all && content.lines().count() == 2 && content.lines().all(|l| l.ends_with(" blue") && l.contains(':'))).then_some(())
        });
        wait_file(&agent, &alloc, "names", "web ");
        wait_file(&agent, &alloc, "one", "1");
        agent.api().stop(&backend);
        wait_file(&agent, &alloc, "upstreams", "");
        wait_file(&agent, &alloc, "names", "");
        assert_eq!(restarts(&agent, &alloc), 0);
    });
}

#[test]
fn forbidden_variable_fails_the_task_and_lists_allowed_paths() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/other", "hunter2");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/other"), "local/conf", |_| {});
        agent.api().submit(&job);
        let failed = agent.api().wait("an allocation fails", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
        });
        let reason = event(&agent.api().alloc(&failed), "t", "Driver Failure").to_string();
        for expected in ["may not read", "nomad/jobs/s, nomad/jobs/s/g, nomad/jobs/s/g/t"] {
            assert!(reason.contains(expected), "{reason}");
        }
        assert!(!reason.contains("hunter2"));
    });
}

#[test]
fn agent_restart_keeps_tasks_and_applies_missed_changes() {
    world(|world| {
        let server = world.agent("s1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        let node = world.agent("n1").client_of(&server).start();
        put_var(&server, "nomad/jobs/s", "one");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let job = live_template(job, &var_template("nomad/jobs"), "local/seen", |_| {});
        let job =
            live_template(job, "{{ range nomadService \"none\" }}{{ end }}fixed", "local/fixed", |t| t["ChangeMode"] = json!("restart"));
        put_var(&server, "nomad/jobs", "0");
        let alloc = server.api().run_one(&job);
        let pid = node.task_pid(&alloc, "t");
        for round in ["1", "2"] {
            node.kill();
            node.start();
            // A re-render of the `noop` template shows that the agent has processed all templates.
            put_var(&server, "nomad/jobs", round);
            wait_file(&node, &alloc, "seen", round);
        }
        assert_eq!(node.task_pid(&alloc, "t"), pid, "an agent restart must not restart the task");
        put_var(&server, "nomad/jobs/s", "two");
        server.api().wait_output(&alloc, "t", "begin:two");
        eventually("the restart is reported", || (restarts(&server, &alloc) == 1).then_some(()));
        node.kill();
        put_var(&server, "nomad/jobs/s", "three");
        node.start();
        server.api().wait_output(&alloc, "t", "begin:three");
        eventually("the restart is reported", || (restarts(&server, &alloc) == 2).then_some(()));
    });
}

/// The agent dies after writing the file but before restarting the task. The restart must still happen.
#[test]
fn pending_restart_survives_an_agent_crash() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "0");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("restart");
            t["Splay"] = json!(2_000_000_000_u64);
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:0");
        for round in ["1", "2", "3"] {
            put_var(&agent, "nomad/jobs/s", round);
            wait_file(&agent, &alloc, "conf", round);
            agent.kill();
            agent.start();
            agent.api().wait_output(&alloc, "t", &format!("begin:{round}"));
        }
    });
}

#[test]
fn script_interrupted_by_an_agent_crash_is_rerun() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        put_var(&agent, "nomad/jobs/s", "0");
        // The first run hangs forever.
        let script = "test -e /local/begun && { echo again >/local/ended; exit; }; touch /local/begun; sleep 10000";
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", script], "Timeout": 600_000_000_000_i64 });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:0");
        put_var(&agent, "nomad/jobs/s", "1");
        wait_file(&agent, &alloc, "begun", "");
        agent.kill();
        agent.start();
        wait_file(&agent, &alloc, "ended", "again\n");
    });
}

#[test]
fn server_outage_keeps_files_and_rendering_resumes() {
    world(|world| {
        let server = world.agent("s1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        let node = world.agent("n1").client_of(&server).start();
        put_var(&server, "nomad/jobs/s", "one");
        let job = live_template(service("s", READER), &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let alloc = server.api().run_one(&job);
        let pid = node.task_pid(&alloc, "t");
        server.kill();
        eventually("the agent logs the outage", || node.log().contains("the rendered files are unchanged").then_some(()));
        assert_eq!((node.task_pid(&alloc, "t"), fs::read_to_string(local_path(&node, &alloc, "conf")).unwrap().as_str()), (pid, "one"));
        server.start();
        put_var(&server, "nomad/jobs/s", "two");
        server.api().wait_output(&alloc, "t", "begin:two");
        assert_eq!(node.log().matches("the rendered files are unchanged").count(), 1, "once");
    });
}

#[test]
fn example_runs_as_in_the_guide() {
    world(|world| {
        let agent = agent_with_keyring(world, "n1");
        let address = format!("http://{}", agent.http());
        let floe = |args: &[&str]| world.floe(&[args, &["-address", &address]].concat());
        let set = |greeting: &str| {
            let item = format!("greeting={greeting}");
            floe(&["var", "put", "-out", "none", "nomad/jobs/greeter", &item, "password=hunter2"])
        };
        eventually("the variable is written", || (set("hello").code == Some(0)).then_some(()));
        let example = format!("{}/../../examples/templates.hcl", env!("CARGO_MANIFEST_DIR"));
        floe(&["job", "run", &example]).ok();
        let all = agent.api().get("/v1/job/greeter/allocations");
        let page = all.as_array().unwrap().iter().find(|a| a["TaskGroup"] == "page").map(id).unwrap();
        let full = agent.api().alloc(&page);
        let page_with = |args: &str| {
            let page = fetch(HOST, port(&full, "http"))?;
            (page.contains(args) && page.contains("store at ")).then_some(page)
        };
        eventually("the page shows the greeting and the store address", || page_with("hello"));
        let restarts = agent.api().alloc(&page)["TaskStates"]["web"]["Restarts"].clone();
        set("good day").ok();
        eventually("the page is updated", || page_with("good day"));
        assert_eq!(restarts, agent.api().alloc(&page)["TaskStates"]["web"]["Restarts"], "the environment is unchanged");
    });
}

mod slow {
    use super::*;

    /// A change that would break every task fails only one of three. The others keep running with the old value.
    #[test]
    fn change_rolls_through_a_group_and_stops_at_the_first_failure() {
        world(|world| {
            let agent = agent_with_keyring(world, "n1");
            put_var(&agent, "nomad/jobs/s", "one");
            let script = format!("test $(cat /local/conf) != bad || exit 1; {READER}");
            let job =
                live_template(service("s", &script), &var_template("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"))
                    .copies(3);
            let job = job.group(|g| g["ReschedulePolicy"] = json!({ "Unlimited": true, "Delay": seconds(5), "DelayFunction": "constant" }));
            let allocs: Vec<String> = agent.api().run(&job).iter().map(id).collect();
            for alloc in &allocs {
                agent.api().wait_output(alloc, "t", "begin:one");
            }
            put_var(&agent, "nomad/jobs/s", "bad");
            let all = || agent.api().get(&job.path("/allocations")).as_array().cloned().unwrap_or_default();
            let failed = || all().iter().filter(|a| a["ClientStatus"] == "failed").count();
            eventually("the replacement fails too", || (failed() > 1).then_some(()));
            let running: Vec<String> = all().iter().filter(|a| a["ClientStatus"] == "running").map(id).collect();
            let others: Vec<Value> = allocs.iter().filter(|id| running.contains(id)).map(|id| agent.api().alloc(id)).collect();
            assert_eq!(others.len(), 2, "{running:?}");
            for other in &others {
                assert_eq!(other["TaskStates"]["t"]["Restarts"], 0, "{other:#}");
                let message = messages(other, "Template").concat();
                assert!(
                    message.contains("Waiting for its turn")
                        && message.contains("1 other allocations in the group are applying a change or unavailable"),
                    "{message}"
                );
            }
            put_var(&agent, "nomad/jobs/s", "two");
            let mut times: Vec<(u64, u64)> = Vec::new();
            for other in &others {
                let other = agent.api().wait_alloc(&id(other), "runs again", |a| {
                    a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running"
                });
                let signaled_at = event(&other, "t", "Restart Signaled")["Time"].as_u64().unwrap();
                let started = other["TaskStates"]["t"]["Events"].as_array().unwrap().iter().rfind(|e| e["Type"] == "Started").unwrap();
                assert!(started["Time"].as_u64().unwrap() > signaled_at, "{other:#}");
                times.push((signaled_at, started["Time"].as_u64().unwrap()));
            }
            times.sort_unstable();
            assert!(times[0].1 + 100_000_000 <= times[1].0, "the second restart started before the first was healthy: {times:?}");
        });
    }
}
