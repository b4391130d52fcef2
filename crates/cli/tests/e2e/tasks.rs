//! Task lifecycle (exits, kills and restarts) and what a task can and cannot see.

use crate::{
    api::{event, events, id, text},
    images,
    job::{Job, batch, seconds, service, web},
    restart::{assert_untouched, start_serving},
    world::{WAIT_TIMEOUT, eventually, world},
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn terminated_event(alloc: &Value) -> Value {
    event(alloc, "t", "Terminated")
}

#[test]
fn task_fails_after_its_restart_attempts_are_used_up() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "echo life; exit 3").restarts(2, 10);
        agent.api().submit(&job);
        let alloc = agent.api().wait("the allocation fails", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned()
        });
        let full = agent.api().alloc(&id(&alloc));
        let kinds = events(&full, "t");
        let count = |kind: &str| kinds.iter().filter(|k| *k == kind).count();
        assert_eq!((count("Started"), count("Restarting"), count("Not Restarting"), count("Terminated")), (3, 2, 1, 3), "{kinds:?}");
        let state = &full["TaskStates"]["t"];
        assert_eq!((&state["Restarts"], &state["State"], &state["Failed"]), (&json!(2), &json!("dead"), &json!(true)));
        assert_eq!(event(&full, "t", "Restarting")["StartDelay"].as_u64().map(|d| (10_000_000..=12_500_000).contains(&d)), Some(true));
        assert!(text(&event(&full, "t", "Not Restarting")["DisplayMessage"]).contains("Exceeded allowed attempts 2"));
        assert_eq!(agent.api().logs(&id(&alloc), "t", "stdout"), "life\nlife\nlife\n");
        assert_eq!(agent.api().allocs(&job).len(), 1);
    });
}

#[test]
fn a_failed_allocation_is_replaced_after_its_delay() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exit 3").group(|g| {
            g["ReschedulePolicy"] = json!({ "Attempts": 1, "Interval": seconds(600), "Delay": seconds(5), "DelayFunction": "constant", "Unlimited": false });
        });
        agent.api().submit(&job);
        let both = agent.api().wait("the replacement also fails", &job.path("/allocations"), |all| {
            let all = all.as_array()?;
            (all.len() == 2 && all.iter().all(|a| a["ClientStatus"] == "failed")).then(|| all.clone())
        });
        let (second, first) = if both[0]["NextAllocation"] == "" { (&both[0], &both[1]) } else { (&both[1], &both[0]) };
        let (first, second) = (agent.api().alloc(&id(first)), agent.api().alloc(&id(second)));
        assert_eq!((&second["PreviousAllocation"], &first["NextAllocation"]), (&first["ID"], &second["ID"]));
        let tracked = &second["RescheduleTracker"]["Events"][0];
        assert_eq!(tracked["PrevAllocID"], first["ID"]);
        let waited = second["CreateTime"].as_i64().unwrap() - terminated_event(&first)["Time"].as_i64().unwrap();
        assert!((5_000..9_000).contains(&(waited / 1_000_000)), "the allocation was replaced after {waited} ns");
        // The single reschedule attempt is used up.
        agent.api().wait("all evaluations are complete", &job.path("/evaluations"), |evals| {
            evals.as_array()?.iter().all(|e| e["Status"] == "complete").then_some(())
        });
        assert_eq!(agent.api().allocs(&job).len(), 2);
    });
}

#[test]
fn exit_codes_and_signals_are_reported() {
    let cases = [
        ("zero", "exit 0", 0, 0),
        ("one", "exit 1", 1, 0),
        ("high", "exit 255", 255, 0),
        ("killed", "kill -9 $$", 137, 9),
        ("terminated", "kill -15 $$", 143, 15),
        ("aborted", "kill -6 $$", 134, 6),
    ];
    world(|world| {
        let agent = world.start_agent("n1");
        let mut job = batch("b", "true");
        let group = job.json()["TaskGroups"][0].clone();
        let groups = cases.map(|(name, script, ..)| {
            let mut group = group.clone();
            group["Name"] = json!(name);
            group["Tasks"][0]["Config"]["args"] = json!(["-c", script]);
            group
        });
        job = job.set(|j| j["TaskGroups"] = json!(groups));
        agent.api().submit(&job);
        for (name, _, code, signal) in cases {
            let status = if code == 0 { "complete" } else { "failed" };
            let alloc = agent.api().wait(&format!("{name} is {status}"), &job.path("/allocations"), |all| {
                all.as_array()?.iter().find(|a| a["TaskGroup"] == name && a["ClientStatus"] == status).map(id)
            });
            let terminated = terminated_event(&agent.api().alloc(&alloc));
            assert_eq!((&terminated["ExitCode"], &terminated["Signal"]), (&json!(code), &json!(signal)), "{name}: {terminated:#}");
            assert_eq!(terminated["Details"]["oom_killed"], "false", "{name}");
        }
        let summary = &agent.api().get(&job.path("/summary"))["Summary"];
        assert_eq!((&summary["zero"]["Complete"], &summary["killed"]["Failed"]), (&json!(1), &json!(1)), "{summary:#}");
        agent.api().wait("the job is dead", &job.path(""), |j| (j["Status"] == "dead").then_some(()));
    });
}

#[test]
fn oom_kill_is_reported_as_the_cause() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = batch("b", "exec tail /dev/zero");
        agent.api().submit(&job);
        let alloc = agent.api().wait("the allocation fails", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
        });
        let terminated = terminated_event(&agent.api().alloc(&alloc));
        assert_eq!((&terminated["Details"]["oom_killed"], &terminated["Signal"]), (&json!("true"), &json!(9)), "{terminated:#}");
        assert!(world.floe(&["alloc", "status", &alloc]).ok().contains("OOM Killed\" (its limit is "));
    });
}

#[test]
fn stop_can_skip_the_shutdown_delay_even_after_it_has_started() {
    world(|world| {
        let agent = world.start_agent("n1");
        let slow = |id: &str| service(id, "exec sleep 10000").task(|t| t["ShutdownDelay"] = json!(seconds(3_600)));
        let (first, second) = (agent.api().run_one(&slow("first")), agent.api().run_one(&slow("second")));
        world.floe(&["alloc", "stop", "-detach", "-no-shutdown-delay", &first]).ok();
        let full = agent.api().wait_status(&first, "complete");
        assert!(events(&full, "t").contains(&"Skipping shutdown delay".to_owned()), "{full:#}");
        world.floe(&["job", "stop", "-detach", "second"]).ok();
        agent
            .api()
            .wait_alloc(&second, "waits for the shutdown delay", |a| events(a, "t").contains(&"Waiting for shutdown delay".to_owned()));
        world.floe(&["job", "stop", "-no-shutdown-delay", "second"]).ok();
        assert!(events(&agent.api().wait_status(&second, "complete"), "t").contains(&"Skipping shutdown delay".to_owned()));
        // The first job's replacement allocation also has the delay. Skip it, so that teardown does not wait.
        world.floe(&["job", "stop", "-no-shutdown-delay", "first"]).ok();
    });
}

#[test]
fn task_that_ignores_signals_is_killed_after_the_kill_timeout() {
    world(|world| {
        // The node caps the kill timeout at one second, whatever the job sets.
        let agent = world.agent("n1").set(|c| c["client"]["max_kill_timeout"] = json!("1s")).start();
        let neighbour = start_serving(&agent, &web("neighbour"));
        let job =
            service("s", "trap '' INT TERM HUP; echo up; while :; do sleep 0.05; done").task(|t| t["KillTimeout"] = json!(seconds(60)));
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "up");
        let start = Instant::now();
        agent.api().stop(&job);
        assert!((Duration::from_secs(1)..WAIT_TIMEOUT / 4).contains(&start.elapsed()), "the stop took {:?}", start.elapsed());
        let full = agent.api().alloc(&alloc);
        assert_eq!(event(&full, "t", "Killing")["KillTimeout"], seconds(1));
        assert_eq!(terminated_event(&full)["Signal"], 9);
        assert!(events(&full, "t").contains(&"Killed".to_owned()));
        assert_eq!(full["ClientStatus"], "complete");
        assert_untouched(&agent, &neighbour);
    });
}

#[test]
fn fork_bomb_is_limited_and_killed_when_the_job_stops() {
    world(|world| {
        let layout = world.dir().join("layout");
        images::image(world, "bomb").write_layout(&layout, "v1");
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start();
        let neighbour = start_serving(&agent, &web("neighbour"));
        let job = images::job("bomb", &format!("oci:{}:v1", layout.display())).task(|t| {
            t["Config"]["args"] = json!(["bomb() { bomb | bomb & }; bomb; sleep 10000"]);
            t["Config"]["pids_limit"] = json!(40);
            t["KillTimeout"] = json!(seconds(1));
        });
        let alloc = agent.api().run_one(&job);
        eventually("the task reaches its PID limit", || agent.api().logs(&alloc, "t", "stderr").contains("can't fork").then_some(()));
        assert_untouched(&agent, &neighbour);
        let start = Instant::now();
        agent.api().stop(&job);
        assert!(start.elapsed() < WAIT_TIMEOUT / 4, "the stop took {:?}", start.elapsed());
        assert_untouched(&agent, &neighbour);
    });
}

#[test]
fn configured_kill_signal_is_used() {
    world(|world| {
        let agent = world.start_agent("n1");
        let traps =
            |name: &str| service(name, "for s in INT TERM USR1 QUIT; do trap \"echo got $s; exit 0\" $s; done; sleep 1000 & echo up; wait");
        let (named, unnamed) = (traps("named").task(|t| t["KillSignal"] = json!("SIGUSR1")), traps("unnamed"));
        for (job, signal) in [(named, "USR1"), (unnamed, "INT")] {
            let alloc = agent.api().run_one(&job);
            agent.api().wait_output(&alloc, "t", "up");
            agent.api().stop(&job);
            assert_eq!(agent.api().logs(&alloc, "t", "stdout"), format!("up\ngot {signal}\n"));
            assert_eq!(terminated_event(&agent.api().alloc(&alloc))["ExitCode"], 0);
        }
    });
}

#[test]
fn background_processes_are_killed_when_the_task_exits() {
    world(|world| {
        let agent = world.start_agent("n1");
        for driver in ["exec", "raw_exec"] {
            // No assertion here: the leak check after the test fails if a background process survives.
            let job = batch(&format!("b-{driver}"), "setsid sleep 10000 >/dev/null 2>&1 & sleep 10000 & exit 0").driver(driver);
            let alloc = agent.api().run_one(&job);
            agent.api().wait_status(&alloc, "complete");
        }
    });
}

#[test]
fn system_and_sysbatch_jobs_run_once_per_node() {
    world(|world| {
        let agent = world.start_agent("n1");
        let system = service("sys", "exec sleep 10000").kind("system");
        let sysbatch = service("sysb", "echo done").kind("sysbatch");
        let failing = service("sysf", "exit 9").kind("sysbatch");
        let alloc = agent.api().run_one(&system);
        let done = agent.api().run_one(&sysbatch);
        agent.api().wait_status(&done, "complete");
        agent.api().submit(&failing);
        agent.api().wait("the allocation fails", &failing.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
        });
        agent.api().wait("the sysbatch job is dead", &sysbatch.path(""), |j| (j["Status"] == "dead").then_some(()));
        assert_eq!(agent.api().get(&system.path(""))["Status"], "running");
        assert_eq!(agent.api().alloc(&alloc)["Name"], "sys.g[0]");
    });
}

#[test]
fn failing_batch_task_is_restarted_per_its_policy() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = batch("b", "echo x >>/alloc/data/lives; [ $(wc -l </alloc/data/lives) -ge 3 ] || exit 1").restarts(5, 5);
        let alloc = agent.api().run_one(&job);
        let full = agent.api().wait_status(&alloc, "complete");
        assert_eq!(full["TaskStates"]["t"]["Restarts"], 2);
        assert_eq!(full["TaskStates"]["t"]["Failed"], false);
    });
}

#[test]
fn task_sees_its_own_environment_and_nothing_of_the_host() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "id -u; hostname; echo $NOMAD_JOB_NAME $NOMAD_GROUP_NAME $NOMAD_TASK_NAME $NOMAD_ALLOC_INDEX $NOMAD_CPU_LIMIT $NOMAD_MEMORY_LIMIT $NOMAD_DC; \
                      echo $NOMAD_ALLOC_DIR $NOMAD_TASK_DIR $NOMAD_SECRETS_DIR; echo $NOMAD_META_color $color; \
                      ls -d /root /home /work /etc/shadow /var/lib/dpkg 2>/dev/null; touch /usr/x 2>/dev/null && echo wrote; \
                      for p in /proc/[0-9]*; do [ -e $p/comm ] && cat $p/comm; done 2>/dev/null | grep -c floe; \
                      echo t >/local/f && echo t >/alloc/data/f && echo t >/tmp/f && echo t >/secrets/f && echo writes; \
                      [ -r /proc/1/environ ] && tr '\\0' '\\n' </proc/1/environ | grep -c FLOE_E2E; sleep 0.1 && echo last";
        let job = batch("b", script).task(|t| {
            t["Meta"] = json!({ "color": "blue" });
            t["Env"] = json!({ "color": "${NOMAD_META_color}-${node.datacenter}" });
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_status(&alloc, "complete");
        let output = agent.api().wait_output(&alloc, "t", "last");
        let lines: Vec<&str> = output.lines().collect();
        assert_ne!(lines[0], "0", "{output}");
        assert_eq!(lines[2], "b g t 0 20 32 dc1", "{output}");
        assert_eq!(lines[3], "/alloc /local /secrets", "{output}");
        assert_eq!(lines[4], "blue blue-dc1", "{output}");
        assert!(!output.contains("/etc/shadow") && !output.contains("/work") && !output.contains("wrote"), "{output}");
        assert!(lines.contains(&"writes"), "{output}");
    });
}

#[test]
fn endless_output_is_rotated_and_does_not_fill_the_disk() {
    world(|world| {
        let agent = world.start_agent("n1");
        let neighbour = start_serving(&agent, &web("neighbour"));
        let endless = service("endless", "exec yes 0123456789");
        let alloc = agent.api().run_one(&endless);
        let logs = |alloc: &str| agent.data().join(format!("alloc/{alloc}/alloc/logs"));
        eventually("the log is rotated", || (!logs(&alloc).join("t.stdout.0").exists()).then_some(()));
        assert_untouched(&agent, &neighbour);
        agent.api().stop(&endless);
        let job = batch("b", "yes 0123456789 | head -c 6000000; echo end");
        let alloc = agent.api().run_one(&job);
        agent.api().wait_status(&alloc, "complete");
        let sizes: Vec<u64> = std::fs::read_dir(logs(&alloc)).unwrap().flatten().map(|e| e.metadata().unwrap().len()).collect();
        assert!(sizes.iter().sum::<u64>() <= 2 << 20, "{sizes:?}");
        assert!(sizes.iter().all(|s| *s <= 1 << 20), "{sizes:?}");
        assert!(
            agent.api().logs(&alloc, "t", "stdout").ends_with("0123456789\nend\n")
                || agent.api().logs(&alloc, "t", "stdout").ends_with("end\n")
        );
    });
}

#[test]
fn tasks_of_a_group_share_a_directory_and_a_network() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job: Job =
            service("s", "echo hello >/alloc/data/greeting; exec busybox httpd -f -p 8000 -h /alloc/data").network("bridge").group(|g| {
                let mut second = g["Tasks"][0].clone();
                second["Name"] = json!("client");
                second["Config"]["args"] =
                    json!(["-c", "until busybox wget -qO- http://127.0.0.1:8000/greeting; do sleep 0.05; done; exec sleep 10000"]);
                g["Tasks"].as_array_mut().unwrap().push(second);
            });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "client", "hello\n");
        let pids = [agent.task_pid(&alloc, "t"), agent.task_pid(&alloc, "client")];
        agent.api().stop(&job);
        eventually("both tasks have exited", || pids.iter().all(|p| !std::path::Path::new(&format!("/proc/{p}")).exists()).then_some(()));
    });
}

/// The NixOS module runs the agent with umask 077. Unless the agent sets its own umask, tasks cannot access /run/floe and no container can
/// be created.
#[test]
fn restrictive_agent_umask_does_not_affect_tasks() {
    world(|world| {
        // As left by a server that ran with this umask.
        std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700).create("/run/floe").unwrap();
        let agent = world.agent("n1").umask("077").start();
        for driver in ["exec", "raw_exec"] {
            let job = batch(driver, "umask; cat \"$NOMAD_TASK_DIR/page\"").driver(driver).group(|g| {
                g["Tasks"][0]["Templates"] = json!([{ "EmbeddedTmpl": "hello\n", "DestPath": "local/page" }]);
            });
            agent.api().submit(&job);
            let alloc = agent.api().wait("the allocation is terminal", &job.path("/allocations"), |all| {
                all.as_array()?.iter().find(|a| a["ClientStatus"] == "complete" || a["ClientStatus"] == "failed").cloned()
            });
            assert_eq!(agent.api().logs(&id(&alloc), "t", "stdout"), "0022\nhello\n", "{driver}: {:?}", events(&alloc, "t"));
        }
    });
}

#[test]
fn a_killed_child_is_an_event_and_does_not_fail_its_task() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = batch("b", "trap 'exit 0' USR1; (x=a; while :; do x=$x$x; done); echo survived; sleep 10000 & wait");
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "survived");
        agent.api().wait_alloc(&alloc, "reports the kill", |a| events(a, "t").iter().any(|kind| kind == "Out Of Memory"));
        world.floe(&["alloc", "signal", "-s", "SIGUSR1", &alloc]).ok();
        assert_eq!(terminated_event(&agent.api().wait_status(&alloc, "complete"))["DisplayMessage"], "Exit Code: 0");
    });
}

#[test]
fn a_restart_leaves_the_new_process_alone() {
    world(|world| {
        let agent = world.start_agent("n1");
        // An open connection delays the signal and the kill by 2 s. The new process outlasts both.
        let script = "if test -e /local/ran; then sleep 3; echo survived; exec sleep 10000; fi; touch /local/ran
                 busybox httpd -p 8080; sleep 10000 | busybox nc 127.0.0.1 8080 &
                 until cat /proc/net/tcp* | grep -q ':1F90 [0-9A-F:]* 01'; do sleep 0.05; done; echo ready; wait";
        let hook = json!({ "Command": "/bin/sh", "Args": ["-c", "touch /local/hook; sleep 10000"], "Timeout": seconds(600),
                           "RunOnFirstRender": true, "FailOnError": true });
        let hooked = web("script").script(&format!("until test -e /local/hook; do sleep 0.05; done; {script}"));
        let jobs = [
            web("kill").script(script).with_service("kill", &[]).task(|t| t["KillTimeout"] = json!(1_500_000_000)),
            crate::dynamic_templates::live_template(hooked, "x", "local/conf", |t| {
                (t["ChangeMode"], t["ChangeScript"]) = (json!("script"), hook);
            }),
        ];
        let allocs = jobs.map(|job| {
            let alloc = agent.api().run_one(&job);
            agent.api().wait_output(&alloc, "t", "ready");
            world.floe(&["alloc", "restart", &alloc]).ok();
            alloc
        });
        let states = allocs.map(|alloc| {
            eventually("the new process survives or fails", || {
                let state = agent.api().alloc(&alloc)["TaskStates"]["t"].clone();
                (state["Failed"] == true || agent.api().logs(&alloc, "t", "stdout").contains("survived")).then_some(state)
            })
        });
        assert_eq!(states.each_ref().map(|state| state["Failed"] == true), [false; 2], "{states:#?}");
    });
}
