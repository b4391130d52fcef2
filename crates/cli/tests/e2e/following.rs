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
fn sealing(world: &World, name: &str) -> Arc<Agent> {
    let keyring = json!({ "file": { "path": kek(world, "a.kek") } });
    world.agent(name).set(|c| c["keyring"] = keyring).start()
}

fn put(agent: &Agent, path: &str, value: &str) {
    let name = path.replace('/', "%2F");
    // The first root key is created shortly after the leader is elected.
    eventually("the variable is written", || {
        let body = json!({ "Items": { "value": value } });
        let request = crate::http::Request::new("PUT", &format!("/v1/var/{name}")).body(body.to_string());
        (agent.api().send(request).status() == 200).then_some(())
    });
}

fn purge(agent: &Agent, path: &str) {
    let request = crate::http::Request::new("DELETE", &format!("/v1/var/{}", path.replace('/', "%2F")));
    assert_eq!(agent.api().send(request).status(), 204);
}

/// Adds a template that re-renders without splay or wait. `set` edits the template.
pub(crate) fn following(job: Job, source: &str, destination: &str, set: impl FnOnce(&mut Value)) -> Job {
    job.template(source, destination).task(|t| {
        let template = t["Templates"].as_array_mut().unwrap().last_mut().unwrap();
        template["Splay"] = json!(0);
        template["Wait"] = json!({ "Min": 0, "Max": 0 });
        set(template);
    })
}

fn reads(path: &str) -> String {
    format!("{{{{ with nomadVar \"{path}\" }}}}{{{{ .value }}}}{{{{ end }}}}")
}

pub(crate) fn messages(alloc: &Value, kind: &str) -> Vec<String> {
    let events = alloc["TaskStates"]["t"]["Events"].as_array().cloned().unwrap_or_default();
    events.iter().filter(|e| e["Type"] == kind).map(|e| text(&e["DisplayMessage"]).to_owned()).collect()
}

pub(crate) fn restarts(agent: &Agent, alloc: &str) -> Value {
    agent.api().alloc(alloc)["TaskStates"]["t"]["Restarts"].clone()
}

fn local(agent: &Agent, alloc: &str, name: &str) -> PathBuf {
    agent.data().join(format!("alloc/{alloc}/t/local/{name}"))
}

fn wait_file(agent: &Agent, alloc: &str, name: &str, is: &str) {
    let path = local(agent, alloc, name);
    eventually(&format!("{name} says {is:?}"), || (fs::read_to_string(&path).ok()? == is).then_some(()));
}

/// Submits a job and returns its only allocation, whose task may not have started yet.
pub(crate) fn placed(agent: &Agent, job: &Job) -> String {
    agent.api().submit(job);
    agent.api().wait("it is placed", &job.path("/allocations"), |all| all.as_array()?.first().map(id))
}

#[test]
fn a_task_waits_for_its_variable_and_is_restarted_when_that_changes() {
    world(|world| {
        let agent = sealing(world, "n1");
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let job = following(job, "VALUE={{ with nomadVar \"nomad/jobs/s/g/t\" }}{{ .value }}{{ end }}\n", "secrets/env", |t| {
            t["Envvars"] = json!(true);
            t["ChangeMode"] = json!("restart");
        });
        let alloc = placed(&agent, &job);
        let waiting = agent.api().wait_alloc(&alloc, "says what it waits for", |a| !messages(a, "Template").is_empty());
        let said = messages(&waiting, "Template").concat();
        for words in ["Missing", "variable nomad/jobs/s (it does not exist)", "nomad/jobs/s/g/t"] {
            assert!(said.contains(words), "{said}");
        }
        assert_eq!(waiting["ClientStatus"], "pending");
        put(&agent, "nomad/jobs/s", "one");
        put(&agent, "nomad/jobs/s/g/t", "first");
        agent.api().wait_output(&alloc, "t", "begin:one");
        let environment = || {
            let pid = agent.try_task_pid(&alloc, "t")?;
            Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/environ")).ok()?).into_owned())
        };
        assert!(environment().unwrap().contains("VALUE=first"));
        put(&agent, "nomad/jobs/s", "two");
        agent.api().wait_output(&alloc, "t", "begin:two");
        wait_file(&agent, &alloc, "conf", "two");
        agent.api().wait_alloc(&alloc, "was restarted once", |a| a["TaskStates"]["t"]["Restarts"] == 1);
        put(&agent, "nomad/jobs/s/g/t", "second");
        eventually("the environment is new", || environment()?.contains("VALUE=second").then_some(()));
        let state =
            agent.api().wait_alloc(&alloc, "runs again", |a| a["TaskStates"]["t"]["Restarts"] == 2 && a["ClientStatus"] == "running");
        let why = event(&state, "t", "Restart Signaled");
        assert!(text(&why["DisplayMessage"]).contains("templates changed: secrets/env"), "{why:#}");
        // Variable values appear neither in the events nor in the log.
        assert!(!state.to_string().contains("second") && !agent.log().contains("second"));
    });
}

/// A change that would break every task fails only one of three. The others keep running with the old value.
#[test]
fn a_change_goes_through_a_group_one_by_one_and_stops_at_the_first_that_fails() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        let script = format!("test $(cat /local/conf) != bad || exit 1; {READER}");
        let job = following(service("s", &script), &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart")).copies(3);
        let job = job.group(|g| g["ReschedulePolicy"] = json!({ "Unlimited": true, "Delay": seconds(5), "DelayFunction": "constant" }));
        let allocs: Vec<String> = agent.api().run(&job).iter().map(id).collect();
        put(&agent, "nomad/jobs/s", "bad");
        let all = || agent.api().get(&job.path("/allocations")).as_array().cloned().unwrap_or_default();
        let failed = || all().iter().filter(|a| a["ClientStatus"] == "failed").count();
        eventually("the one in its place fails, too", || (failed() > 1).then_some(()));
        let running: Vec<String> = all().iter().filter(|a| a["ClientStatus"] == "running").map(id).collect();
        let others: Vec<Value> = allocs.iter().filter(|id| running.contains(id)).map(|id| agent.api().alloc(id)).collect();
        assert_eq!(others.len(), 2, "{running:?}");
        for other in &others {
            assert_eq!(other["TaskStates"]["t"]["Restarts"], 0, "{other:#}");
            let said = messages(other, "Template").concat();
            assert!(
                said.contains("Waiting for its turn")
                    && said.contains("1 other allocations in the group are applying a change or unavailable"),
                "{said}"
            );
        }
        put(&agent, "nomad/jobs/s", "two");
        let mut times: Vec<(u64, u64)> = Vec::new();
        for other in &others {
            let other = agent.api().wait_alloc(&id(other), "runs again", |a| {
                a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running"
            });
            let at = event(&other, "t", "Restart Signaled")["Time"].as_u64().unwrap();
            let again = other["TaskStates"]["t"]["Events"].as_array().unwrap().iter().rfind(|e| e["Type"] == "Started").unwrap();
            assert!(again["Time"].as_u64().unwrap() > at, "{other:#}");
            times.push((at, again["Time"].as_u64().unwrap()));
        }
        times.sort_unstable();
        assert!(times[0].1 + 100_000_000 <= times[1].0, "the second began {times:?} before the first was well");
    });
}

/// The servers still consider the failed allocation healthy. Only its node knows otherwise.
#[test]
fn one_that_is_not_well_holds_up_the_others_though_the_agent_dies() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        let script = format!("test $(cat /local/conf) != bad || exit 1; {READER}");
        let job = following(service("s", &script), &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let allocs: Vec<String> = agent.api().run(&job.copies(3).restarts(1, 300_000)).iter().map(id).collect();
        put(&agent, "nomad/jobs/s", "bad");
        let all = || allocs.iter().map(|id| agent.api().alloc(id)).collect::<Vec<_>>();
        let others = eventually("two wait for the one that failed", || {
            let others: Vec<String> = all().iter().filter(|a| waits(a) == 1).map(id).collect();
            // Until the third allocation has restarted, any of them may be the one that applies the value.
            (others.len() == 2 && all().iter().any(|a| a["TaskStates"]["t"]["Restarts"] != 0)).then_some(others)
        });
        kill_agent_and_see_them_wait_again(&agent, &others);
    });
}

/// How many times the allocation had to wait for another one to apply a change.
fn waits(alloc: &Value) -> usize {
    messages(alloc, "Template")
        .iter()
        .filter(|m| m.contains("1 other allocations in the group are applying a change or unavailable"))
        .count()
}

fn kill_agent_and_see_them_wait_again(agent: &Agent, others: &[String]) {
    // Force a client state write, so that the counted events are on disk.
    agent.api().put("/v1/client/metadata", &json!({ "Meta": { "flushed": "yes" } }));
    agent.kill();
    agent.start();
    for other in others {
        agent.api().wait_alloc(other, "waits again", |a| {
            assert_eq!(a["TaskStates"]["t"]["Restarts"], 0, "it took the bad value, too: {a:#}");
            waits(a) == 2
        });
    }
}

#[test]
fn a_turn_outlives_the_agent_while_the_task_still_runs() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        let script = "echo begin:$(cat /local/conf); test $(cat /local/conf) != bad || exec sleep 10000; exec busybox httpd -f -p 8080";
        let check = json!([{ "Name": "port", "Type": "tcp", "Interval": seconds(1), "Timeout": seconds(1) }]);
        let job = web("s").script(script).announced("s", &[]).group(|g| g["Services"][0]["Checks"] = check);
        let job = following(job, &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let allocs: Vec<String> = agent.api().run(&job.copies(2)).iter().map(id).collect();
        for alloc in &allocs {
            agent.api().wait_alloc(alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        }
        put(&agent, "nomad/jobs/s", "bad");
        let other = eventually("one waits", || allocs.iter().find(|alloc| waits(&agent.api().alloc(alloc)) == 1).cloned());
        let first = allocs.iter().find(|alloc| **alloc != other).unwrap();
        agent.api().wait_output(first, "t", "begin:bad");
        agent.api().wait_alloc(first, "runs", |a| a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running");
        kill_agent_and_see_them_wait_again(&agent, &[other]);
    });
}

#[test]
fn a_signal_tells_of_a_change_and_what_is_gone_leaves_the_last_good_file() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs", "one");
        let job = following(service("s", READER), &reads("nomad/jobs"), "local/conf", |t| {
            t["ChangeMode"] = json!("signal");
            t["ChangeSignal"] = json!("SIGHUP");
        });
        let job = following(job, "{{ if nomadVarExists \"nomad/jobs/s\" }}yes{{ else }}no{{ end }}", "local/exists", |_| {});
        let job = following(job, &reads("nomad/jobs"), "local/once", |t| t["Once"] = json!(true));
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        let pid = agent.task_pid(&alloc, "t");
        put(&agent, "nomad/jobs", "two");
        agent.api().wait_output(&alloc, "t", "hup:two");
        put(&agent, "nomad/jobs/s", "there");
        wait_file(&agent, &alloc, "exists", "yes");
        purge(&agent, "nomad/jobs/s");
        wait_file(&agent, &alloc, "exists", "no");
        purge(&agent, "nomad/jobs");
        let kept = |a: &Value| {
            messages(a, "Template").iter().filter(|m| m.contains("it does not exist; the rendered files are unchanged")).count()
        };
        agent.api().wait_alloc(&alloc, "was told", |a| kept(a) > 0);
        wait_file(&agent, &alloc, "conf", "two");
        // The variable returns with its previous value, and then changes.
        put(&agent, "nomad/jobs", "two");
        put(&agent, "nomad/jobs", "three");
        agent.api().wait_output(&alloc, "t", "hup:three");
        let state = agent.api().alloc(&alloc);
        assert_eq!(kept(&state), 1, "{state:#}");
        assert_eq!((agent.task_pid(&alloc, "t"), restarts(&agent, &alloc)), (pid, json!(0)));
        wait_file(&agent, &alloc, "once", "one");
    });
}

#[test]
fn a_change_runs_a_script_in_the_task() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        let script =
            "echo $NOMAD_TASK_NAME:$(cat /local/conf):$(id -u) >>/local/seen; test $(cat /local/conf) != bad || { echo no >&2; exit 3; }";
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", script], "Timeout": 5_000_000_000_i64 });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        put(&agent, "nomad/jobs/s", "two");
        let after = agent.api().wait_alloc(&alloc, "ran it", |a| !messages(a, "Task hook message").is_empty());
        assert_eq!(messages(&after, "Task hook message"), ["change_script \"/bin/sh\" succeeded"]);
        let seen = fs::read_to_string(local(&agent, &alloc, "seen")).unwrap();
        assert!(seen.starts_with("t:two:") && seen.lines().count() == 1, "{seen}");
        put(&agent, "nomad/jobs/s", "bad");
        let after = agent.api().wait_alloc(&alloc, "says that it failed", |a| !messages(a, "Task hook failed").is_empty());
        assert_eq!(messages(&after, "Task hook failed"), ["change_script \"/bin/sh\" ended with exit code 3: no"]);
        assert_eq!((&after["ClientStatus"], restarts(&agent, &alloc)), (&json!("running"), json!(0)), "it may fail");
    });
}

#[test]
fn a_script_may_run_after_the_first_rendering_too_and_does_once() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        // The task fails once, when the test creates `/local/again`.
        let script = "test -e /local/again || { while ! test -e /local/again; do sleep 0.05; done; exit 1; }; ";
        let job = following(service("s", &format!("{script}{READER}")), &reads("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", "cat /local/conf >>/local/seen"], "RunOnFirstRender": true });
        });
        let alloc = agent.api().run_one(&job.restarts(1, 0));
        wait_file(&agent, &alloc, "seen", "one");
        agent.api().wait_alloc(&alloc, "says so", |a| messages(a, "Task hook message").len() == 1);
        agent.kill();
        agent.start();
        fs::write(local(&agent, &alloc, "again"), "").unwrap();
        agent.api().wait_output(&alloc, "t", "begin:one");
        put(&agent, "nomad/jobs/s", "two");
        wait_file(&agent, &alloc, "seen", "onetwo");
    });
}

#[test]
fn a_script_that_takes_too_long_is_ended_and_may_fail_the_task() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "one");
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sleep", "Args": ["10000"], "Timeout": 200_000_000, "FailOnError": true });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:one");
        put(&agent, "nomad/jobs/s", "two");
        let after = agent.api().wait_alloc(&alloc, "failed", |a| a["ClientStatus"] == "failed");
        let why = messages(&after, "Task hook failed").concat();
        assert!(why.contains("took longer than its timeout of 200ms and was killed"), "{why}");
    });
}

#[test]
fn instances_of_a_service_are_written_as_they_come_and_go() {
    world(|world| {
        let agent = world.start_agent("n1");
        let source = "{{ range nomadService \"web\" }}{{ .AllocID }} {{ .Address }}:{{ .Port }} {{ .Tags | join \",\" }}\n{{ end }}";
        let job = following(service("s", "exec sleep 10000"), source, "local/upstreams", |_| {});
        let job = following(job, "{{ range nomadServices }}{{ .Name }} {{ end }}", "local/names", |_| {});
        let job = following(job, "{{ len (nomadService 1 (env \"NOMAD_ALLOC_ID\") \"web\") }}", "local/one", |_| {});
        let alloc = agent.api().run_one(&job);
        wait_file(&agent, &alloc, "upstreams", "");
        let served = web("w").copies(2).announced("web", &["blue"]);
        let instances = agent.api().run(&served);
        let path = local(&agent, &alloc, "upstreams");
        eventually("both are written", || {
            let said = fs::read_to_string(&path).ok()?;
            let all = instances.iter().all(|i| said.contains(text(&i["ID"])));
            (all && said.lines().count() == 2 && said.lines().all(|l| l.ends_with(" blue") && l.contains(':'))).then_some(())
        });
        wait_file(&agent, &alloc, "names", "web ");
        wait_file(&agent, &alloc, "one", "1");
        agent.api().stop(&served);
        wait_file(&agent, &alloc, "upstreams", "");
        wait_file(&agent, &alloc, "names", "");
        assert_eq!(restarts(&agent, &alloc), 0);
    });
}

#[test]
fn what_a_task_may_not_read_fails_it_with_what_it_may() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/other", "hunter2");
        let job = following(service("s", READER), &reads("nomad/jobs/other"), "local/conf", |_| {});
        agent.api().submit(&job);
        let failed = agent
            .api()
            .wait("it failed", &job.path("/allocations"), |all| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id));
        let why = event(&agent.api().alloc(&failed), "t", "Driver Failure").to_string();
        for words in ["may not read", "nomad/jobs/s, nomad/jobs/s/g, nomad/jobs/s/g/t"] {
            assert!(why.contains(words), "{why}");
        }
        assert!(!why.contains("hunter2"));
    });
}

#[test]
fn an_agent_that_starts_anew_restarts_nothing_and_sees_what_changed_meanwhile() {
    world(|world| {
        let server = world.agent("s1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        let node = world.agent("n1").client_of(&server).start();
        put(&server, "nomad/jobs/s", "one");
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let job = following(job, &reads("nomad/jobs"), "local/seen", |_| {});
        let job = following(job, "{{ range nomadService \"none\" }}{{ end }}fixed", "local/fixed", |t| t["ChangeMode"] = json!("restart"));
        put(&server, "nomad/jobs", "0");
        let alloc = server.api().run_one(&job);
        let pid = node.task_pid(&alloc, "t");
        for round in ["1", "2"] {
            node.kill();
            node.start();
            // A re-render of the `noop` template shows that the agent has processed all templates.
            put(&server, "nomad/jobs", round);
            wait_file(&node, &alloc, "seen", round);
        }
        assert_eq!(node.task_pid(&alloc, "t"), pid, "the agent's own restarts are none of the task's");
        put(&server, "nomad/jobs/s", "two");
        server.api().wait_output(&alloc, "t", "begin:two");
        eventually("it is reported", || (restarts(&server, &alloc) == 1).then_some(()));
        node.kill();
        put(&server, "nomad/jobs/s", "three");
        node.start();
        server.api().wait_output(&alloc, "t", "begin:three");
        eventually("it is reported", || (restarts(&server, &alloc) == 2).then_some(()));
    });
}

/// The agent dies after writing the file but before restarting the task. The restart must still happen.
#[test]
fn a_change_is_acted_on_though_the_agent_dies_in_between() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "0");
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("restart");
            t["Splay"] = json!(2_000_000_000_u64);
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:0");
        for round in ["1", "2", "3"] {
            put(&agent, "nomad/jobs/s", round);
            wait_file(&agent, &alloc, "conf", round);
            agent.kill();
            agent.start();
            agent.api().wait_output(&alloc, "t", &format!("begin:{round}"));
        }
    });
}

#[test]
fn a_script_that_ended_with_its_agent_is_run_again() {
    world(|world| {
        let agent = sealing(world, "n1");
        put(&agent, "nomad/jobs/s", "0");
        // The first run hangs forever.
        let script = "test -e /local/begun && { echo again >/local/ended; exit; }; touch /local/begun; sleep 10000";
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| {
            t["ChangeMode"] = json!("script");
            t["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", script], "Timeout": 600_000_000_000_i64 });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "begin:0");
        put(&agent, "nomad/jobs/s", "1");
        wait_file(&agent, &alloc, "begun", "");
        agent.kill();
        agent.start();
        wait_file(&agent, &alloc, "ended", "again\n");
    });
}

#[test]
fn without_servers_a_task_keeps_its_files_and_goes_on_following_later() {
    world(|world| {
        let server = world.agent("s1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        let node = world.agent("n1").client_of(&server).start();
        put(&server, "nomad/jobs/s", "one");
        let job = following(service("s", READER), &reads("nomad/jobs/s"), "local/conf", |t| t["ChangeMode"] = json!("restart"));
        let alloc = server.api().run_one(&job);
        let pid = node.task_pid(&alloc, "t");
        server.kill();
        eventually("the agent says so", || node.log().contains("the rendered files are unchanged").then_some(()));
        assert_eq!((node.task_pid(&alloc, "t"), fs::read_to_string(local(&node, &alloc, "conf")).unwrap().as_str()), (pid, "one"));
        server.start();
        put(&server, "nomad/jobs/s", "two");
        server.api().wait_output(&alloc, "t", "begin:two");
        assert_eq!(node.log().matches("the rendered files are unchanged").count(), 1, "once");
    });
}

#[test]
fn the_example_runs_as_the_guide_says() {
    world(|world| {
        let agent = sealing(world, "n1");
        let address = format!("http://{}", agent.http());
        let floe = |words: &[&str]| world.floe(&[words, &["-address", &address]].concat());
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
        let shown = |words: &str| {
            let page = fetch(HOST, port(&full, "http"))?;
            (page.contains(words) && page.contains("store at ")).then_some(page)
        };
        eventually("the page shows both", || shown("hello"));
        let restarts = agent.api().alloc(&page)["TaskStates"]["web"]["Restarts"].clone();
        set("good day").ok();
        eventually("the page follows", || shown("good day"));
        assert_eq!(restarts, agent.api().alloc(&page)["TaskStates"]["web"]["Restarts"], "the environment is as it was");
    });
}
