//! Job updates: new versions and count changes.

use crate::{
    agent::Agent,
    api::{events, id, text},
    job::{Job, seconds, service, web},
    world::{eventually, world},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn pids(agent: &Agent, allocs: &[Value]) -> BTreeMap<String, i32> {
    allocs.iter().map(|a| (id(a), agent.task_pid(&id(a), "t"))).collect()
}

fn running(agent: &Agent, job: &Job) -> Vec<Value> {
    agent.api().allocs(job).into_iter().filter(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run").collect()
}

fn wait_deployment(agent: &Agent, job: &Job, status: &str) -> Value {
    agent.api().wait(&format!("the deployment is {status}"), &job.path("/deployment"), |d| (d["Status"] == status).then(|| d.clone()))
}

#[test]
fn count_changes_leave_other_allocations_untouched() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exec sleep 10000");
        let first = pids(&agent, &agent.api().run(&job));
        wait_deployment(&agent, &job, "successful");
        let many = job.clone().copies(4);
        agent.api().submit(&many);
        agent.api().wait("four allocations run", &job.path("/allocations"), |all| {
            (all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running").count() == 4).then_some(())
        });
        wait_deployment(&agent, &job, "successful");
        let mut names: Vec<String> = running(&agent, &job).iter().map(|a| text(&a["Name"]).to_owned()).collect();
        names.sort();
        assert_eq!(names, ["s.g[0]", "s.g[1]", "s.g[2]", "s.g[3]"]);
        let four = pids(&agent, &running(&agent, &job));
        agent.api().submit(&job.clone().copies(2));
        let stopped = agent.api().wait("two allocations are complete", &job.path("/allocations"), |all| {
            let stopped: Vec<Value> = all.as_array()?.iter().filter(|a| a["ClientStatus"] == "complete").cloned().collect();
            (stopped.len() == 2).then_some(stopped)
        });
        let mut names: Vec<&str> = stopped.iter().map(|a| text(&a["Name"])).collect();
        names.sort_unstable();
        assert_eq!(names, ["s.g[2]", "s.g[3]"]);
        for (alloc, pid) in pids(&agent, &running(&agent, &job)) {
            assert_eq!(four.get(&alloc), Some(&pid));
        }
        for (alloc, pid) in first {
            assert_eq!(four.get(&alloc), Some(&pid), "the first allocation was replaced");
        }
        agent.api().submit(&job.clone().copies(0));
        agent.api().wait("all allocations are complete", &job.path("/allocations"), |all| {
            all.as_array()?.iter().all(|a| a["ClientStatus"] == "complete").then_some(())
        });
        assert_ne!(agent.api().get(&job.path(""))["Stop"], true);
    });
}

#[test]
fn tag_change_updates_in_place() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").copies(2).with_service("web", &["old"]);
        let before = pids(&agent, &agent.api().run(&job));
        wait_deployment(&agent, &job, "successful");
        agent.api().submit(&job.clone().with_service("web", &["new", "shiny"]));
        agent.api().wait("the new tags are registered", "/v1/service/web", |instances| {
            let all = instances.as_array()?;
            (all.len() == 2 && all.iter().all(|i| i["Tags"] == json!(["new", "shiny"]))).then_some(())
        });
        let allocs = agent.api().wait("both allocations have the new version", &job.path("/allocations"), |all| {
            let all = all.as_array()?;
            all.iter().all(|a| a["JobVersion"] == 1).then(|| all.clone())
        });
        assert_eq!(pids(&agent, &allocs), before);
        wait_deployment(&agent, &job, "successful");
        for alloc in &allocs {
            let full = agent.api().alloc(&id(alloc));
            assert_eq!((&full["ClientStatus"], events(&full, "t").iter().filter(|e| *e == "Started").count()), (&json!("running"), 1));
        }
        // The client received the update too, and keeps it across a restart.
        agent.kill();
        agent.start();
        assert_eq!(pids(&agent, &agent.api().allocs(&job)), before);
        let catalog = agent.api().get("/v1/services");
        assert_eq!(catalog[0]["Services"][0]["Tags"], json!(["new", "shiny"]));
    });
}

/// Returns each allocation's task start and kill time, in nanoseconds.
fn spans(agent: &Agent, job: &Job) -> Vec<(i64, i64)> {
    let time = |alloc: &Value, kind: &str, missing: i64| {
        let events = alloc["TaskStates"]["t"]["Events"].as_array().unwrap().clone();
        events.iter().rev().find(|e| e["Type"] == kind).map_or(missing, |e| e["Time"].as_i64().unwrap())
    };
    let span = |alloc: &Value| {
        let full = agent.api().alloc(&id(alloc));
        (time(&full, "Started", i64::MAX), time(&full, "Killing", i64::MAX))
    };
    agent.api().allocs(job).iter().map(span).collect()
}

#[test]
fn rolling_update_replaces_one_allocation_at_a_time() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exec sleep 10000").copies(3);
        agent.api().run(&job);
        wait_deployment(&agent, &job, "successful");
        let next = job.clone().task(|t| t["Env"] = json!({ "edition": "2" }));
        agent.api().submit(&next);
        let all = agent.api().wait("three new allocations run and the old ones are complete", &job.path("/allocations"), |all| {
            let all = all.as_array()?;
            let new = all.iter().filter(|a| a["JobVersion"] == 1 && a["ClientStatus"] == "running").count();
            let old = all.iter().filter(|a| a["JobVersion"] == 0 && a["ClientStatus"] == "complete").count();
            (new == 3 && old == 3).then(|| all.clone())
        });
        assert_eq!(all.len(), 6);
        let deployed = wait_deployment(&agent, &job, "successful");
        assert_eq!(deployed["TaskGroups"]["g"]["HealthyAllocs"], 3);
        // Whenever one task was being killed, at least two others were running.
        let spans = spans(&agent, &job);
        let mut kill_times: Vec<i64> = spans.iter().map(|s| s.1).filter(|e| *e != i64::MAX).collect();
        kill_times.sort_unstable();
        assert_eq!(kill_times.len(), 3, "{spans:?}");
        for end in kill_times {
            let others = spans.iter().filter(|(from, to)| *from < end && *to > end).count();
            assert!(others >= 2, "only {others} other tasks ran when one was killed: {spans:?}");
        }
    });
}

#[test]
fn unhealthy_version_leaves_the_remaining_old_allocations_running() {
    world(|world| {
        let agent = world.start_agent("n1");
        let with_deadlines = |job: Job| {
            job.set(|j| {
                j["Update"]["HealthyDeadline"] = json!(seconds(2));
                j["Update"]["ProgressDeadline"] = json!(seconds(3));
            })
            .task(|t| t["KillTimeout"] = json!(seconds(1)))
        };
        let job = with_deadlines(service("s", "exec sleep 10000").copies(3));
        let before = pids(&agent, &agent.api().run(&job));
        wait_deployment(&agent, &job, "successful");
        let bad = job.clone().script("exit 1");
        agent.api().submit(&bad);
        let failed = wait_deployment(&agent, &job, "failed");
        assert_eq!(failed["JobVersion"], 1);
        assert!(text(&failed["StatusDescription"]).to_lowercase().contains("progress deadline"), "{failed:#}");
        let remaining = pids(&agent, &running(&agent, &job));
        assert_eq!(remaining.len(), 2, "{remaining:?}");
        assert!(remaining.iter().all(|(alloc, pid)| before.get(alloc) == Some(pid)));
        let status = world.floe(&["job", "status", "s"]).ok();
        assert!(status.contains("failed"), "{status}");
        // Submitting a working version recovers the job.
        agent.api().submit(&job.task(|t| t["Env"] = json!({ "edition": "3" })));
        let fixed = agent.api().wait("the next version is deployed", &bad.path("/deployment"), |d| {
            (d["JobVersion"] == 2 && d["Status"] == "successful").then(|| d.clone())
        });
        assert_eq!(fixed["TaskGroups"]["g"]["HealthyAllocs"], 3);
    });
}

#[test]
fn resubmitting_an_unchanged_job_is_a_no_op() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exec sleep 10000").copies(2);
        let before = pids(&agent, &agent.api().run(&job));
        wait_deployment(&agent, &job, "successful");
        let index = agent.api().get(&job.path(""))["JobModifyIndex"].clone();
        agent.api().evaluate(&job);
        assert_eq!(pids(&agent, &running(&agent, &job)), before);
        let after = agent.api().get(&job.path(""));
        assert_eq!((&after["Version"], &after["JobModifyIndex"]), (&json!(0), &index));
    });
}

#[test]
fn stopped_job_restarts_and_purged_job_starts_from_version_zero() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exec sleep 10000");
        let first = agent.api().run_one(&job);
        agent.api().stop(&job);
        assert_eq!(agent.api().get(&job.path(""))["Status"], "dead");
        let second = agent.api().run_one(&job);
        assert_ne!(first, second);
        assert_eq!(agent.api().get(&job.path(""))["Status"], "running");
        agent.api().delete(&job.path("?purge=true"));
        agent.api().wait_status(&second, "complete");
        assert!(agent.api().try_get(&job.path("")).is_none());
        eventually("the directory exists only while the allocation does", || {
            (agent.data().join(format!("alloc/{second}")).exists() == agent.api().try_get(&format!("/v1/allocation/{second}")).is_some())
                .then_some(())
        });
        let third = agent.api().run_one(&job);
        assert_eq!(agent.api().get(&job.path(""))["Version"], 0);
        assert_ne!(third, second);
    });
}
