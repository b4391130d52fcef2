//! Failed allocations keep their events and logs after garbage collection, and deleted logs are reported as deleted.

use crate::{
    api::{events, id},
    job::{Job, batch},
    world::{eventually, world},
};
use serde_json::json;

#[test]
fn a_failed_allocation_keeps_only_its_events_and_logs() {
    world(|world| {
        let agent = world.agent("n1").set(|c| {
            for key in ["eval", "batch_eval", "job"] {
                c["server"][format!("{key}_gc_threshold")] = json!("2s");
            }
            c["server"]["failed_alloc_gc_threshold"] = json!("1h");
            c["client"]["gc_disk_usage_threshold"] = json!(100);
        });
        let agent = agent.start();
        let fail = |name: &str| {
            let job = batch(name, "echo data > /local/file; seq 500000; echo the reason; exit 1");
            agent.api().submit(&job);
            agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.get(0).map(id))
        };
        let (kept, deleted) = (fail("kept"), fail("deleted"));
        let dir = |id: &str| agent.data().join("alloc").join(id);
        for id in [&kept, &deleted] {
            agent.api().wait_alloc(id, "it is retained", |alloc| alloc["DesiredTransition"]["Retain"] == true);
        }
        agent.api().put(&format!("/v1/client/allocation/{deleted}/gc"), &json!({}));
        assert!(agent.terminate().success());
        agent.start();

        world.floe(&["alloc", "logs", &deleted]).fails(1, &["was garbage-collected because that was requested through the API"]);
        eventually("only the logs are left", || dir(&kept).join("garbage-collected.txt").exists().then_some(()));
        assert!(!dir(&kept).join("t").exists());
        let logs = world.floe(&["alloc", "logs", &kept]);
        assert!(logs.stderr.contains("was deleted by log rotation"), "{}", logs.stderr);
        assert!(logs.ok().ends_with("the reason\n"));
        world.floe(&["alloc", "fs", &kept, "t/local/file"]).fails(1, &["all files except the logs", "garbage-collected"]);
        assert!(events(&agent.api().alloc(&kept), "t").contains(&"Terminated".to_owned()));
        assert_eq!(agent.api().get("/v1/job/kept/allocations")[0]["ID"], json!(kept));
        eventually("the failure is still reported", || agent.api().get("/v1/problems").to_string().contains(&kept).then_some(()));

        world.floe(&["system", "gc"]).ok();
        world.floe(&["logs", &kept]).fails(1, &["no allocation with id", "server.failed_alloc_gc_threshold"]);
        let reason = agent.data().join("client/collected").join(&deleted);
        eventually("the node has removed everything", || (!dir(&kept).exists() && !reason.exists()).then_some(()));
    });
}

#[test]
fn only_the_newest_finished_allocations_keep_their_directories() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["gc_disk_usage_threshold"] = json!(100)).start();
        let (runs, go, backup) = (world.dir().join("runs"), world.dir().join("go"), world.dir().join("backup.snap"));
        let script = format!("echo run >> {}; until [ -e {} ]; do sleep 0.1; done", runs.display(), go.display());
        let oldest = agent.api().run_one(&batch("oldest", &script).driver("raw_exec"));
        world.floe(&["operator", "snapshot", "save", backup.to_str().unwrap()]).ok();
        std::fs::write(&go, "").unwrap();
        agent.api().wait_status(&oldest, "complete");
        let finish = |job: Job, status: &str| {
            agent.api().submit(&job);
            let alloc = agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.get(0).map(id));
            agent.api().wait_status(&alloc, status);
            alloc
        };
        let failed = finish(batch("failed", "echo the reason; exit 1"), "failed");
        let sticky = finish(batch("sticky", "true").group(|g| g["EphemeralDisk"]["Sticky"] = json!(true)), "complete");
        let older = finish(batch("older", "true"), "complete");
        let newest = finish(batch("newest", "echo the result"), "complete");
        let exists = |id: &String| agent.data().join("alloc").join(id).exists();
        assert!(exists(&oldest), "there is no limit by default");

        agent.reconfigure(|c| c["client"]["gc_max_allocs"] = json!(1));
        assert!(world.floe(&["config", "reload"]).ok().contains("client.gc_max_allocs changed"));
        eventually("the older directories are removed", || (!exists(&oldest) && !exists(&older)).then_some(()));
        agent.kill();
        agent.start();
        assert!(exists(&sticky));
        assert_eq!(world.floe(&["alloc", "logs", &newest]).ok(), "the result\n");
        assert_eq!(world.floe(&["alloc", "logs", &failed]).ok(), "the reason\n");
        for command in ["logs", "fs"] {
            world.floe(&["alloc", command, &oldest]).fails(1, &["was garbage-collected", "raise client.gc_max_allocs"]);
        }

        // In the snapshot, the oldest allocation still runs and the others do not exist.
        world.floe(&["operator", "snapshot", "restore", backup.to_str().unwrap()]).ok();
        assert!(events(&agent.api().wait_status(&oldest, "complete"), "t").contains(&"Terminated".to_owned()));
        eventually("the unknown allocations are purged", || (!exists(&newest) && !exists(&failed)).then_some(()));
        assert_eq!(std::fs::read_to_string(&runs).unwrap(), "run\n");
    });
}
