//! Logs by job: merging, times, following, and the output of a failing `job run`.

use crate::{
    api::{id, text},
    command::{FLOE, Running, run},
    files::{cluster, floe, owner_and_other},
    http::Request,
    job::{Job, batch, seconds, service},
    world::{eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// The lines of merged output without their allocation IDs.
fn without_ids(output: &str) -> Vec<&str> {
    output.lines().map(|line| &line[9..]).collect()
}

fn rescheduled(job: Job) -> Job {
    job.set(|j| drop(j.as_object_mut().unwrap().remove("Update"))).group(|g| {
        g["Update"] = json!({ "MaxParallel": 0 });
        g["ReschedulePolicy"] = json!({ "Unlimited": true, "Delay": seconds(5), "DelayFunction": "constant" });
    })
}

#[test]
fn job_logs_merge_tasks_and_streams_in_order_of_time() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (api, logs) = (agent.api(), |arguments: &[&str]| floe(world, &agent, &[&["logs"], arguments].concat()));
        let wait = |step: u8| format!("until [ -e /alloc/data/{step} ]; do sleep 0.02; done");
        let job = service("shop", &format!("echo one; {}; echo three >&2; exec sleep 10000", wait(2))).group(|g| {
            let mut side = g["Tasks"][0].clone();
            side["Name"] = json!("side");
            side["Config"]["args"][1] = json!(format!("{}; echo two; {}; printf 'four\\033[2J'; exec sleep 10000", wait(1), wait(3)));
            g["Tasks"].as_array_mut().unwrap().push(side);
        });
        let alloc = api.run_one(&job);
        let dir = agent.data().join(format!("alloc/{alloc}/alloc"));
        for (step, task, stream, line) in [(1, "t", "stdout", "one"), (2, "side", "stdout", "two"), (3, "t", "stderr", "three")] {
            eventually(line, || api.logs(&alloc, task, stream).contains(line).then_some(()));
            std::thread::sleep(std::time::Duration::from_millis(5));
            std::fs::write(dir.join(format!("data/{step}")), "").unwrap();
        }
        api.wait_output(&alloc, "side", "four");

        let all = ["t    out | one", "side out | two", "t    err | three", "side out | four\u{1b}[2J"];
        let merged = logs(&["shop"]).ok();
        assert_eq!(without_ids(&merged), all);
        assert!(merged.lines().all(|line| line.starts_with(&alloc[..8])), "{merged}");
        assert_eq!(logs(&[&alloc]).ok(), merged);
        assert_eq!(without_ids(&logs(&["-n", "2", "-all", "shop"]).ok()), all[2..]);
        assert_eq!(without_ids(&logs(&["-stderr", "shop", "t"]).ok()), ["t err | three"]);
        let timed = logs(&["-timestamps", "-since", "1d", "shop"]).ok();
        let times: Vec<&str> = timed.lines().map(|line| &line[..24]).collect();
        assert!(times.is_sorted() && times.iter().all(|time| time.parse::<jiff::Timestamp>().is_ok()), "{timed}");
        assert_eq!(without_ids(&logs(&["-since", times[2], "shop"]).ok()), all[2..]);
        assert_eq!(logs(&["-since", "2200-01-01T00:00:00Z", "shop"]).ok(), "");
        logs(&["-since", "yesterday", "shop"]).fails(1, &["such as 10m"]);
        logs(&["shop", "nope"]).fails(1, &["its tasks are: side, t"]);
        logs(&["-c", "5", "shop"]).fails(1, &["-c applies to one task"]);
        logs(&["nothing"]).fails(1, &["no allocation with id \"nothing\" found, and no such job"]);

        // One task keeps its bytes and its streams.
        for target in [&[&alloc[..8], "t"][..], &["-job", "shop", "t"]] {
            let one = logs(target);
            assert_eq!((one.stdout.as_str(), one.stderr.as_str()), ("one\n", "three\n"));
        }
        assert_eq!(logs(&[&alloc, "side"]).ok(), "two\nfour\u{1b}[2J");
        for target in ["shop", &format!("{alloc} side")] {
            let command = format!("{FLOE} -address http://{} logs {target}", agent.http());
            let terminal = run(world.program("script", &["-qec", &command, "/dev/null"])).ok();
            assert!(terminal.contains("four\\u001b[2J") && !terminal.contains('\u{1b}'), "{terminal:?}");
        }
        assert_eq!(floe(world, &agent, &["exec", "-task", "side", "shop", "sh", "-c", "echo $NOMAD_TASK_NAME"]).ok(), "side\n");

        let response = api.send(Request::get(&format!("/v1/client/fs/logs/{alloc}?task=t&tail_lines=1")));
        let frames: Vec<Value> = response.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(frames.len() == 2 && frames[0]["Data"] == "b25lCg==" && frames[0]["Time"].is_i64(), "{frames:?}");
        assert_eq!(frames[1], json!({ "CaughtUp": true }));

        // An older shim writes no index.
        std::fs::remove_file(dir.join("logs/.t-stdout-0.times")).unwrap();
        let untimed = logs(&["-timestamps", "-since", "1h", "shop"]);
        assert!(untimed.stderr.contains("stdout of task \"t\" without times"), "{untimed:?}");
        assert!(untimed.stdout.starts_with("-  ") && untimed.ok().lines().count() == 4);

        // A job wins over a chance prefix of an allocation ID, but not over a short ID.
        for name in [&alloc[..3], &alloc[..8]] {
            api.wait_output(&api.run_one(&batch(name, "echo namesake")), "t", "namesake");
        }
        assert_eq!(without_ids(&logs(&[&alloc[..3]]).ok()), ["t out | namesake"]);
        let ambiguous = logs(&[&alloc[..8], "t"]);
        assert!(ambiguous.stdout == "one\n" && ambiguous.stderr.contains("add -all"), "{ambiguous:?}");
        assert_eq!(without_ids(&logs(&["-all", &alloc[..8]]).ok()), ["t out | namesake"]);
    });
}

#[test]
fn line_counts_are_exact_and_a_periodic_job_gives_its_latest_run() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (api, logs) = (agent.api(), |arguments: &[&str]| floe(world, &agent, &[&["logs"], arguments].concat()));
        // The log rotates 79 lines before its end.
        let alloc = api.run_one(&batch("wide", "seq -f %0399g 2700 | tee /local/copy"));
        api.wait_status(&alloc, "complete");
        for count in [0, 1, 100, 2700] {
            let expected: String = (2701 - count..=2700).map(|n| format!("{n:0399}\n")).collect();
            assert!(logs(&["-n", &count.to_string(), &alloc]).ok() == expected, "-n {count}");
            assert!(
                floe(world, &agent, &["alloc", "fs", "-n", &count.to_string(), &alloc, "t/local/copy"]).ok() == expected,
                "fs -n {count}"
            );
            assert_eq!(logs(&["-n", &count.to_string(), "wide"]).ok().lines().count(), count);
        }

        api.submit(&batch("backup", "echo $NOMAD_ALLOC_ID").set(|j| j["Periodic"] = json!({ "Spec": "0 0 1 1 *" })));
        logs(&["backup"]).fails(1, &["has no runs"]);
        let following = Running::start(world.command(&["logs", "-f", "backup"]));
        let mut seen = Vec::new();
        for _ in 0..2 {
            // Runs are named by the second of their launch.
            let run = eventually("a new run completes", || {
                let allocs = api.get("/v1/allocations");
                let new = allocs.as_array()?.iter().find(|a| text(&a["JobID"]).starts_with("backup/") && !seen.contains(&id(a))).map(id);
                if new.is_none() && api.get("/v1/jobs?prefix=backup/").as_array()?.len() == seen.len() {
                    api.send(Request::new("PUT", "/v1/job/backup/periodic/force"));
                }
                new
            });
            api.wait_status(&run, "complete");
            assert_eq!(logs(&["-job", "backup"]).ok(), format!("{run}\n"));
            assert_eq!(logs(&["backup"]).ok(), format!("{} t out | {run}\n", &run[..8]));
            following.wait_for(&run);
            seen.push(run);
        }
        let all: String = seen.iter().map(|run| [&run[..8], " t out | ", run, "\n"].concat()).collect();
        assert_eq!(logs(&["-since", "2d", "backup"]).ok(), all);
        floe(world, &agent, &["exec", "back", "true"]).fails(1, &["give the whole name", "backup"]);
        api.delete("/v1/job/backup");
        assert!(following.wait().success());
        assert_eq!(following.stdout(), all);
    });
}

#[test]
fn following_a_job_includes_replacements_and_survives_an_agent_restart() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let job = rescheduled(service("shop", "echo up; until [ -e /local/crash ]; do sleep 0.02; done; echo crashed >&2; exit 1"));
        let first = api.run_one(&job);
        let following = Running::start(world.command(&["logs", "-f", "shop"]));
        following.wait_for("| up\n");
        agent.kill();
        agent.start();
        std::fs::write(agent.data().join(format!("alloc/{first}/t/local/crash")), "").unwrap();
        following.wait_for("| crashed\n");
        let second = api.wait_alloc(&first, "it is replaced", |a| a["NextAllocation"] != "")["NextAllocation"].clone();
        let (first, second) = (&first[..8], &text(&second)[..8]);
        following.wait_for(&format!("{second} t out | up\n"));
        let expected = format!("{first} t out | up\n{first} t err | crashed\n{second} t out | up\n");
        assert_eq!(floe(world, &agent, &["logs", "shop"]).ok(), expected);
        api.stop(&job);
        assert!(following.wait().success());
        assert_eq!(following.stdout(), expected);
    });
}

#[test]
fn unreadable_logs_are_reported_and_hide_no_others() {
    world(|world| {
        let (server, clients) = cluster(world);
        let api = server.api();
        let job = batch("work", "echo done").copies(2).group(|g| g["Constraints"] = json!([{ "Operand": "distinct_hosts" }]));
        let allocs = api.run(&job);
        allocs.iter().for_each(|alloc| drop(api.wait_status(&id(alloc), "complete")));
        let (gone, kept) = (id(&allocs[0]), id(&allocs[1]));
        let (owner, _) = owner_and_other(&clients, &allocs[0]);
        let only_kept = format!("{} t out | done\n", &kept[..8]);
        let report = format!("allocation {} on node {}: ", &gone[..8], owner.name());

        owner.kill();
        let unreachable = floe(world, &server, &["logs", "work"]);
        assert_eq!(unreachable.stdout, only_kept);
        assert_eq!(unreachable.fails(2, &[&report, "cannot reach node"]).lines().count(), 1);
        owner.start();

        let collect = |alloc: &str| {
            let request = || Request::new("PUT", &format!("/v1/client/allocation/{alloc}/gc"));
            eventually("the directory is deleted", || (api.send(request()).status() == 200).then_some(()));
        };
        collect(&gone);
        let deleted = floe(world, &server, &["logs", "work"]);
        assert!(deleted.stderr.contains(&report), "{deleted:?}");
        assert_eq!(deleted.ok(), only_kept);
        collect(&kept);
        floe(world, &server, &["logs", "work"]).fails(1, &["no log could be read"]);
    });
}

#[test]
fn failing_job_run_prints_each_distinct_failure_once() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "echo x >>/local/runs; n=$(wc -l </local/runs); echo \"run $n: Traceback\" >&2; \
                      if [ $n -lt 3 ]; then echo 'KeyError: url' >&2; else echo 'OSError: full' >&2; fi; seq 50; exit 1";
        let start = |name: &str, flags: &[&str]| {
            let job = service(name, script).restarts(2, 1_000).set(|j| j["Update"]["MinHealthyTime"] = json!(seconds(30)));
            let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
            Running::start(world.command(&[flags, &["job", "run", "-json", file.to_str().unwrap()]].concat()))
        };
        let running = start("shop", &[]);
        // The monitor falls behind, and reads each run's output after later runs have added theirs.
        running.wait_for("placed: ");
        running.signal(Signal::SIGSTOP);
        eventually("the last run fails", || (agent.api().get("/v1/job/shop/allocations")[0]["ClientStatus"] == "failed").then_some(()));
        running.signal(Signal::SIGCONT);
        running.wait_for("    | OSError: full\n");
        let output = eventually("both failures are printed", || Some(running.stdout()).filter(|out| out.matches("| 50\n").count() >= 2));
        let counts = ["last output of task \"t\"", "| KeyError: url", "| OSError: full"].map(|part| output.matches(part).count());
        assert_eq!(counts, [2, 1, 1], "{output}");
        assert_eq!(agent.api().get("/v1/job/shop/deployment")["Status"], "running", "the output comes before the deadline");

        let rules = r#"namespace "default" { capabilities = ["list-jobs", "read-job", "submit-job"] }"#;
        agent.api().put("/v1/acl/policy/submit", &json!({ "Rules": rules }));
        let token = agent.api().put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["submit"] }));
        let denied = start("other", &["-token", text(&token["SecretID"])]);
        let output = denied.wait_for("Not Restarting");
        assert!(output.matches("lacks the read-logs capability").count() == 1 && !output.contains("Traceback"), "{output}");
    });
}
