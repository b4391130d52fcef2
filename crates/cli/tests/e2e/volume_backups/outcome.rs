//! An operation brings back the job that it stopped, refuses to stop it, or says that it is down.

use super::fixtures::{Repository, assert_contains, wait_for_start, writer};
use crate::{
    api::{id, text},
    images::registry::Registry,
    job::{Job, seconds},
    world::{eventually, world},
};
use serde_json::json;
use std::fs;

const STOP_BACKUP: [&str; 5] = ["volume", "backup", "-consistency", "stop", "data"];

fn with_memory(job: &Job, megabytes: u64) -> Job {
    job.clone().task(|t| t["Resources"]["MemoryMB"] = json!(megabytes))
}

/// Adds a task with a lifecycle hook, which mounts the volume too.
fn with_hook(job: Job, hook: &str, script: &str) -> Job {
    job.group(|g| {
        let mut task = g["Tasks"][0].clone();
        (task["Name"], task["Lifecycle"], task["Config"]["args"][1]) = (json!(hook), json!({ "Hook": hook }), json!(script));
        g["Tasks"].as_array_mut().unwrap().push(task);
    })
}

#[test]
fn the_same_allocation_resumes_despite_a_waiting_update_a_lost_artifact_and_an_ineligible_node() {
    world(|world| {
        let (files, data) = (Registry::start(), world.dir().join("data"));
        files.put("/tool", "tool");
        let agent = world.agent("a").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
        let source = format!("http://{}/tool?checksum=md5:39ab32c5aeb56c9f5ae17f073ce31023", files.address);
        let job = writer("db", "data").task(|t| t["Artifacts"] = json!([{ "GetterSource": source }]));
        let api = agent.api();
        api.submit(&job);
        let alloc = id(&wait_for_start(&agent, &job, 1));
        files.put("/tool", "gone");
        api.evaluate(&with_memory(&job, 1_000_000));

        assert_contains(&world.floe(&STOP_BACKUP).ok(), &["Unavailable for"]);
        assert_eq!(api.alloc(&alloc)["TaskStates"]["t"]["State"], "running");
        world.floe(&["node", "eligibility", "-disable", "a"]).ok();
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        let task = &api.alloc(&alloc)["TaskStates"]["t"];
        assert_eq!((text(&task["State"]), &task["Restarts"], api.allocs(&job).len()), ("running", &json!(2), 1));
    });
}

mod slow {
    use super::*;

    #[test]
    fn nothing_is_stopped_that_could_not_be_placed_again() {
        world(|world| {
            let (repository, data) = (Repository::new(world), world.dir().join("data"));
            let server = world.agent("a").backs_up_to(&repository).static_volume("data", &data).start();
            // The poststop task rules out a pause.
            let job = with_memory(&with_hook(writer("db", "data"), "poststop", "true"), 600);
            server.api().submit(&job);
            let first = id(&wait_for_start(&server, &job, 1));
            assert_contains(&world.floe(&STOP_BACKUP).ok(), &["Unavailable for"]);
            let second = id(&wait_for_start(&server, &job, 2));
            assert_ne!(second, first);

            let small = world.agent("b").client_of(&server).backs_up_to(&repository).static_volume("data", &world.dir().join("other"));
            small.set(|c| c["client"]["memory_total_mb"] = json!(500)).start();
            world.floe(&["volume", "move", "data", "b"]).fails(1, &["db.g[0] could not run on node b", "memory"]);
            world.floe(&["volume", "restore", "-yes", "-to-node", "b", "data"]).fails(1, &["could not run on node b", "memory"]);
            world.floe(&["node", "eligibility", "-disable", "b"]).ok();
            world.floe(&["volume", "move", "data", "b"]).fails(1, &["make it eligible"]);

            server.api().evaluate(&with_memory(&job, 1_000_000));
            world.floe(&STOP_BACKUP).fails(1, &["could not run on node a after the backup", "memory"]);
            world.floe(&["node", "eligibility", "-disable", "a"]).ok();
            world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["make it eligible"]);
            assert_eq!(server.api().alloc(&second)["DesiredStatus"], "run");
        });
    }

    #[test]
    fn the_downtime_includes_the_start_and_a_job_that_stays_down_fails_the_operation() {
        world(|world| {
            let data = world.dir().join("data");
            let agent = world.agent("a").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
            let job = with_hook(writer("db", "data"), "prestart", "[ ! -e /data/broken ] && sleep 1");
            agent.api().submit(&job);
            wait_for_start(&agent, &job, 1);
            let done = world.floe(&["volume", "backup", "-json", "-consistency", "stop", "data"]).json();
            let [released, resumed] =
                ["ReleaseTime", "ResumeTime"].map(|key| serde_json::from_value::<floe_model::Timestamp>(done[key].clone()).unwrap());
            assert!(u64::try_from(resumed.since(released).0).unwrap() >= seconds(1), "{done:#}");

            fs::write(data.join("broken"), "").unwrap();
            world.floe(&STOP_BACKUP).fails(1, &["the backup is saved, but db.g[0] has failed", "The job is down"]);
            let status = world.floe(&["volume", "status", "-json", "data"]).json();
            assert!(status["LastError"] == "" && status["LastBackupID"] != done["SnapshotID"], "{status:#}");
            eventually("the outage is not a planned one", || {
                let problems = agent.api().get("/v1/problems").to_string();
                (problems.contains("job-down") && !problems.contains("were stopped for a backup")).then_some(())
            });
        });
    }
}
