//! Writes to a full disk: the task reports the error, partial files are never used, and work resumes once space is free.

pub(crate) mod clock;
mod server;

use crate::{
    agent::Agent,
    api::{event, events, id, text},
    http::Request,
    images::{image, job, registry::Registry, store_entries},
    job::{Job, batch, service, web},
    restart::{assert_untouched, start_serving},
    world::{World, eventually, unmount, world},
};
use nix::mount::{MsFlags, mount};
use serde_json::json;
use std::{fs, io::Write, path::PathBuf};

/// A tmpfs (16 MiB by default), mounted on one of an agent's directories before the agent starts.
pub(crate) struct SmallDisk(pub(crate) PathBuf);

impl SmallDisk {
    fn mount(world: &World, dir: &str) -> Self {
        Self::with_options(world, dir, "size=16m")
    }

    pub(crate) fn with_options(world: &World, dir: &str, options: &str) -> Self {
        let dir = world.dir().join(dir);
        fs::create_dir_all(&dir).unwrap();
        mount(Some("small"), &dir, Some("tmpfs"), MsFlags::empty(), Some(format!("{options},mode=755").as_str())).unwrap();
        Self(dir)
    }

    /// Fills the disk until only `bytes` are free.
    pub(crate) fn leave_free(&self, bytes: u64) {
        let mut filler = fs::File::create(self.0.join("filler")).unwrap();
        let free = || nix::sys::statvfs::statvfs(&self.0).map(|disk| disk.blocks_free() * disk.fragment_size()).unwrap();
        while free() > bytes && filler.write_all(&[7; 4096]).is_ok() {}
    }

    pub(crate) fn clear(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

/// Waits for a task event whose message contains all of `expected`. Returns the allocation ID.
fn wait_message(agent: &Agent, job: &Job, expected: &[&str]) -> String {
    agent.api().wait(&format!("{expected:?}"), &job.path("/allocations"), |all| {
        let matches = |e: &serde_json::Value| expected.iter().all(|fragment| text(&e["DisplayMessage"]).contains(fragment));
        let has_message = |a: &&serde_json::Value| a["TaskStates"]["t"]["Events"].as_array().is_some_and(|all| all.iter().any(matches));
        all.as_array()?.iter().find(has_message).map(id)
    })
}

#[test]
fn image_pull_succeeds_once_space_is_free() {
    world(|world| {
        let disk = SmallDisk::mount(world, "n1.data/client/images");
        let agent = world.start_agent("n1");
        let neighbour = start_serving(&agent, &web("neighbour"));
        let registry = Registry::start();
        registry.push("whole", "v1", &image(world, "whole"));
        let job = job("whole", &registry.name("whole:v1")).restarts(1000, 100);
        disk.leave_free(100 << 10);
        agent.api().submit(&job);
        // First the layer blob does not fit, then its unpacked contents do not.
        let alloc = wait_message(&agent, &job, &["write ", "/blobs/", "No space left on device"]);
        disk.leave_free(2 << 20);
        wait_message(&agent, &job, &["unpack image ", "No space left on device"]);
        assert_untouched(&agent, &neighbour);
        disk.clear();
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from whole\n");
        let unfinished = || store_entries(&agent).into_iter().filter(|path| path.extension().is_some_and(|e| e != "json")).count();
        eventually("no partial files are left", || (unfinished() == 0).then_some(()));
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn artifacts_and_templates_succeed_once_space_is_free() {
    world(|world| {
        let disk = SmallDisk::mount(world, "n1.data/alloc");
        let agent = world.start_agent("n1");
        let neighbour = start_serving(&agent, &web("neighbour"));
        let server = Registry::start();
        server.put("/large", vec![b'x'; 4 << 20]);
        let size_job = |id: &str| service(id, "wc -c /local/large; exec sleep 10000").restarts(1000, 100);
        let artifact =
            size_job("artifact").task(|t| t["Artifacts"] = json!([{ "GetterSource": format!("http://{}/large", server.address) }]));
        let template = size_job("template").template(&"x".repeat(500_000), "local/large");
        // Leave enough space that the node still accepts placements.
        disk.leave_free(300 << 10);
        let mut allocs = Vec::new();
        for (job, expected) in [(&artifact, "artifact \"http"), (&template, "template \"local/large\"")] {
            agent.api().submit(job);
            let alloc = wait_message(&agent, job, &[expected, "No space left on device"]);
            assert!(!disk.0.join(&alloc).join("t/local/large").exists(), "{expected}");
            allocs.push(alloc);
        }
        assert_untouched(&agent, &neighbour);
        disk.clear();
        assert_eq!(agent.api().wait_output(&allocs[0], "t", "large"), format!("{} /local/large\n", 4 << 20));
        assert_eq!(agent.api().wait_output(&allocs[1], "t", "large"), "500000 /local/large\n");
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn full_disk_marks_the_node_unhealthy_and_reruns_no_task() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        world.expect_errors(&["failed to write the client state"]);
        let disk = SmallDisk::mount(world, "n1.data");
        let agent = world.agent("n1").client_of(&server).set(|c| c["client"]["gc_disk_usage_threshold"] = json!(100)).start();
        let api = server.api();
        let waiting = batch("once", "trap 'exit 0' USR1; echo ran; sleep 10000 & wait").restarts(3, 10);
        let once = api.run_one(&waiting);
        api.wait_output(&once, "t", "ran");
        disk.leave_free(0);
        api.put(&format!("/v1/client/allocation/{once}/signal"), &json!({ "Task": "t", "Signal": "SIGUSR1" }));
        let done = api.wait_status(&once, "complete");
        assert_eq!((&event(&done, "t", "Terminated")["ExitCode"], &done["TaskStates"]["t"]["Restarts"]), (&json!(0), &json!(0)));

        let reason = "the disk of data_dir is full";
        let node = api.wait("the node is unhealthy", "/v1/nodes", |all| (all[0]["StatusDescription"] == reason).then(|| id(&all[0])));
        // Force a client state write to fail, in case the task's exit has not done so already.
        let mut value = "x".repeat(60_000);
        eventually("a write fails", || {
            value.push('x');
            api.send(
                Request::new("PUT", &format!("/v1/client/metadata?node_id={node}")).body(json!({ "Meta": { "k": value } }).to_string()),
            );
            agent.log().contains("failed to write the client state").then_some(())
        });
        for route in ["/readyz", "/v1/agent/health"] {
            let response = agent.api().send(Request::get(route));
            assert!(response.status() >= 500 && response.text().contains(reason), "{route}: {}", response.text());
        }
        for arguments in [&["node", "status"][..], &["node", "status", &node]] {
            let status = world.floe(arguments).ok();
            assert!(status.contains(&format!("unhealthy ({reason})")), "{status}");
        }
        let later = batch("later", "echo done");
        api.evaluate(&later);
        assert!(api.allocs(&later).is_empty());

        disk.clear();
        api.wait("the job runs without an agent restart", &later.path("/allocations"), |all| {
            (all[0]["ClientStatus"] == "complete").then_some(())
        });
        assert_eq!(agent.api().send(Request::get("/readyz")).status(), 200);
        // An agent that starts with little free space advertises more once space is freed.
        agent.kill();
        disk.leave_free(3 << 20);
        agent.start();
        let advertises = |is_enough: bool| {
            move |node: &serde_json::Value| ((node["NodeResources"]["Disk"]["DiskMB"].as_u64()? >= 10) == is_enough).then_some(())
        };
        api.wait("the node advertises little disk space", &format!("/v1/node/{node}"), advertises(false));
        disk.clear();
        api.wait("the node advertises more disk space", &format!("/v1/node/{node}"), advertises(true));
        assert_eq!(api.logs(&once, "t", "stdout"), "ran\n");
        assert_eq!(events(&api.alloc(&once), "t").iter().filter(|kind| *kind == "Started").count(), 1);
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn directories_are_collected_when_inodes_run_low() {
    world(|world| {
        let disk = SmallDisk::with_options(world, "n1.data/alloc", "size=2g,nr_inodes=3000");
        let agent = world.start_agent("n1");
        let run = |n| {
            let job = batch(&format!("files{n}"), "cd /local && seq 480 | xargs touch");
            agent.api().submit(&job);
            let is_terminal = |alloc: &&serde_json::Value| ["complete", "failed"].contains(&text(&alloc["ClientStatus"]));
            let alloc =
                agent.api().wait("the allocation is terminal", &job.path("/allocations"), |all| all.get(0).filter(is_terminal).cloned());
            assert_eq!(alloc["ClientStatus"], "complete", "{alloc:#}");
            id(&alloc)
        };
        // The oldest allocation has failed, so it is collected last.
        let failing = batch("failing", "echo the reason; exit 1");
        agent.api().submit(&failing);
        let failed = agent.api().wait("the job is placed", &failing.path("/allocations"), |all| all.get(0).map(id));
        agent.api().wait_status(&failed, "failed");
        let allocs: Vec<String> = (0..8).map(run).collect();
        assert_eq!(world.floe(&["alloc", "logs", &failed]).ok(), "the reason\n");
        world.floe(&["alloc", "logs", &allocs[0]]).fails(1, &["garbage-collected because the node used more than 80% of its inodes"]);
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

mod slow {
    use super::*;

    #[test]
    fn default_disk_size_is_enforced_only_on_low_space_and_largest_first() {
        world(|world| {
            let disk = SmallDisk::with_options(world, "n1.data/alloc", "size=720m");
            let agent = world.start_agent("n1");
            let run_writer = |id: &str, mib: u32| {
                let job = service(id, &format!("fallocate -l {mib}M /local/data; echo written; exec sleep 10000"));
                let job = job.group(|g| g["EphemeralDisk"] = json!(null)).task(|t| t["Resources"]["MemoryMB"] = json!(400));
                let alloc = agent.api().run_one(&job);
                agent.api().wait_output(&alloc, "t", "written");
                alloc
            };
            let explicit = agent.api().run_one(&service("stated", "fallocate -l 13M /local/data; echo written; exec sleep 10000"));
            agent.api().wait_output(&explicit, "t", "written");
            // A disk size is enforced only after two usage measurements, which these writes trigger.
            let (small, large) = (run_writer("small", 305), run_writer("large", 340));
            assert!(text(&agent.api().wait_status(&explicit, "failed")["ClientDescription"]).contains("its ephemeral_disk has 10 MiB"));
            assert!([&small, &large].iter().all(|alloc| agent.api().alloc(alloc)["ClientStatus"] == "running"));

            disk.leave_free(15 << 20);
            let failed = agent.api().wait_status(&large, "failed");
            let message = text(&event(&failed, "t", "Disk Resources Exceeded")["DisplayMessage"]).to_owned();
            assert!(message.starts_with("The node's disk is nearly full") && message.contains(" MiB and reserves 300 MiB"), "{message}");
            eventually("the failed allocation's space is freed", || (!disk.0.join(&large).join("t").exists()).then_some(()));
            assert_eq!(agent.api().alloc(&small)["ClientDescription"], "Tasks are running");
            agent.api().stop_all_jobs();
            assert!(agent.terminate().success());
            unmount(&disk.0);
        });
    }
}
