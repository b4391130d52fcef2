//! Writes to a full disk: the task reports the error, partial files are never used, and work resumes once space is free.

mod clock;

use crate::{
    agent::Agent,
    api::{event, events, id, text},
    http::Request,
    images::{image, job, kept, registry::Registry},
    job::{Job, batch, service, web},
    restart::{assert_untouched, serve},
    world::{World, eventually, world},
};
use nix::mount::{MsFlags, mount, umount};
use serde_json::json;
use std::{fs, io::Write, path::PathBuf};

/// A tmpfs (16 MiB by default), mounted on one of an agent's directories before the agent starts.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(world: &World, folder: &str) -> Self {
        Self::with(world, folder, "size=16m")
    }

    fn with(world: &World, folder: &str, options: &str) -> Self {
        let folder = world.dir().join(folder);
        fs::create_dir_all(&folder).unwrap();
        mount(Some("small"), &folder, Some("tmpfs"), MsFlags::empty(), Some(format!("{options},mode=755").as_str())).unwrap();
        Self(folder)
    }

    /// Fills the disk until only `bytes` are free.
    fn leave(&self, bytes: u64) {
        let mut filler = fs::File::create(self.0.join("filler")).unwrap();
        let free = || nix::sys::statvfs::statvfs(&self.0).map(|disk| disk.blocks_free() * disk.fragment_size()).unwrap();
        while free() > bytes && filler.write_all(&[7; 4096]).is_ok() {}
    }

    fn clear(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

/// Waits for a task event whose message contains all of `expected`. Returns the allocation ID.
fn told(agent: &Agent, job: &Job, words: &[&str]) -> String {
    agent.api().wait(&format!("{words:?}"), &job.path("/allocations"), |all| {
        let says = |e: &serde_json::Value| words.iter().all(|word| text(&e["DisplayMessage"]).contains(word));
        let is_told = |a: &&serde_json::Value| a["TaskStates"]["t"]["Events"].as_array().is_some_and(|all| all.iter().any(says));
        all.as_array()?.iter().find(is_told).map(id)
    })
}

#[test]
fn an_image_comes_when_there_is_room() {
    world(|world| {
        let disk = SmallDisk::mount(world, "n1.data/client/images");
        let agent = world.start_agent("n1");
        let neighbour = serve(&agent, &web("neighbour"));
        let registry = Registry::start();
        registry.push("whole", "v1", &image(world, "whole"));
        let job = job("whole", &registry.name("whole:v1")).restarts(1000, 100);
        disk.leave(100 << 10);
        agent.api().submit(&job);
        // First the layer blob does not fit, then its unpacked contents do not.
        let alloc = told(&agent, &job, &["write ", "/blobs/", "No space left on device"]);
        disk.leave(2 << 20);
        told(&agent, &job, &["unpack image ", "No space left on device"]);
        assert_untouched(&agent, &neighbour);
        disk.clear();
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from whole\n");
        let unfinished = || kept(&agent).into_iter().filter(|path| path.extension().is_some_and(|e| e != "json")).count();
        eventually("nothing unfinished is left", || (unfinished() == 0).then_some(()));
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        umount(&disk.0).unwrap();
    });
}

#[test]
fn artifacts_and_templates_come_when_there_is_room() {
    world(|world| {
        let disk = SmallDisk::mount(world, "n1.data/alloc");
        let agent = world.start_agent("n1");
        let neighbour = serve(&agent, &web("neighbour"));
        let server = Registry::start();
        server.put("/large", vec![b'x'; 4 << 20]);
        let shows = |id: &str| service(id, "wc -c /local/large; exec sleep 10000").restarts(1000, 100);
        let artifact = shows("artifact").task(|t| t["Artifacts"] = json!([{ "GetterSource": format!("http://{}/large", server.address) }]));
        let template = shows("template").template(&"x".repeat(500_000), "local/large");
        // Leave enough space that the node still accepts placements.
        disk.leave(300 << 10);
        let mut allocs = Vec::new();
        for (job, words) in [(&artifact, "artifact \"http"), (&template, "template \"local/large\"")] {
            agent.api().submit(job);
            let alloc = told(&agent, job, &[words, "No space left on device"]);
            assert!(!disk.0.join(&alloc).join("t/local/large").exists(), "{words}");
            allocs.push(alloc);
        }
        assert_untouched(&agent, &neighbour);
        disk.clear();
        assert_eq!(agent.api().wait_output(&allocs[0], "t", "large"), format!("{} /local/large\n", 4 << 20));
        assert_eq!(agent.api().wait_output(&allocs[1], "t", "large"), "500000 /local/large\n");
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        umount(&disk.0).unwrap();
    });
}

#[test]
fn a_node_with_a_full_disk_is_unhealthy_until_there_is_room_and_runs_no_task_twice() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        world.expect_errors(&["failed to write the client state"]);
        let disk = SmallDisk::mount(world, "n1.data");
        let agent = world.agent("n1").client_of(&server).set(|c| c["client"]["gc_disk_usage_threshold"] = json!(100)).start();
        let api = server.api();
        let waits = batch("once", "trap 'exit 0' USR1; echo ran; sleep 10000 & wait").restarts(3, 10);
        let once = api.run_one(&waits);
        api.wait_output(&once, "t", "ran");
        disk.leave(0);
        api.put(&format!("/v1/client/allocation/{once}/signal"), &json!({ "Task": "t", "Signal": "SIGUSR1" }));
        let done = api.wait_status(&once, "complete");
        assert_eq!((&event(&done, "t", "Terminated")["ExitCode"], &done["TaskStates"]["t"]["Restarts"]), (&json!(0), &json!(0)));

        let why = "the disk of data_dir is full";
        let node = api.wait("the node is unhealthy", "/v1/nodes", |all| (all[0]["StatusDescription"] == why).then(|| id(&all[0])));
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
            assert!(response.status() >= 500 && response.text().contains(why), "{route}: {}", response.text());
        }
        for arguments in [&["node", "status"][..], &["node", "status", &node]] {
            let status = world.floe(arguments).ok();
            assert!(status.contains(&format!("unhealthy ({why})")), "{status}");
        }
        let later = batch("later", "echo done");
        api.evaluate(&later);
        assert!(api.allocs(&later).is_empty());

        disk.clear();
        api.wait("it runs without a restart", &later.path("/allocations"), |all| (all[0]["ClientStatus"] == "complete").then_some(()));
        assert_eq!(agent.api().send(Request::get("/readyz")).status(), 200);
        // An agent that starts with little free space advertises more once space is freed.
        agent.kill();
        disk.leave(3 << 20);
        agent.start();
        let offers = |is_enough: bool| {
            move |node: &serde_json::Value| ((node["NodeResources"]["Disk"]["DiskMB"].as_u64()? >= 10) == is_enough).then_some(())
        };
        api.wait("it offers little", &format!("/v1/node/{node}"), offers(false));
        disk.clear();
        api.wait("it offers more", &format!("/v1/node/{node}"), offers(true));
        assert_eq!(api.logs(&once, "t", "stdout"), "ran\n");
        assert_eq!(events(&api.alloc(&once), "t").iter().filter(|kind| *kind == "Started").count(), 1);
        assert!(agent.terminate().success());
        umount(&disk.0).unwrap();
    });
}

#[test]
fn a_default_disk_grows_until_space_is_low_and_then_the_largest_excess_is_stopped() {
    world(|world| {
        let disk = SmallDisk::with(world, "n1.data/alloc", "size=720m");
        let agent = world.start_agent("n1");
        let writes = |id: &str, mib: u32| {
            let job = service(id, &format!("fallocate -l {mib}M /local/data; echo written; exec sleep 10000"));
            let job = job.group(|g| g["EphemeralDisk"] = json!(null)).task(|t| t["Resources"]["MemoryMB"] = json!(400));
            let alloc = agent.api().run_one(&job);
            agent.api().wait_output(&alloc, "t", "written");
            alloc
        };
        let stated = agent.api().run_one(&service("stated", "fallocate -l 13M /local/data; echo written; exec sleep 10000"));
        agent.api().wait_output(&stated, "t", "written");
        // These writes trigger the two measurements after which a size is enforced.
        let (small, large) = (writes("small", 305), writes("large", 340));
        assert!(text(&agent.api().wait_status(&stated, "failed")["ClientDescription"]).contains("its ephemeral_disk has 10 MiB"));
        assert!([&small, &large].iter().all(|alloc| agent.api().alloc(alloc)["ClientStatus"] == "running"));

        disk.leave(15 << 20);
        let failed = agent.api().wait_status(&large, "failed");
        let said = text(&event(&failed, "t", "Disk Resources Exceeded")["DisplayMessage"]).to_owned();
        assert!(said.starts_with("The node's disk is nearly full") && said.contains(" MiB and reserves 300 MiB"), "{said}");
        eventually("its space is freed", || (!disk.0.join(&large).exists()).then_some(()));
        assert_eq!(agent.api().alloc(&small)["ClientDescription"], "Tasks are running");
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        umount(&disk.0).unwrap();
    });
}

#[test]
fn directories_are_collected_when_inodes_run_low() {
    world(|world| {
        let disk = SmallDisk::with(world, "n1.data/alloc", "size=2g,nr_inodes=3000");
        let agent = world.start_agent("n1");
        let run = |n| {
            let job = batch(&format!("files{n}"), "cd /local && seq 480 | xargs touch");
            agent.api().submit(&job);
            let has_ended = |alloc: &&serde_json::Value| ["complete", "failed"].contains(&text(&alloc["ClientStatus"]));
            let alloc = agent.api().wait("it ends", &job.path("/allocations"), |all| all.get(0).filter(has_ended).cloned());
            assert_eq!(alloc["ClientStatus"], "complete", "{alloc:#}");
            id(&alloc)
        };
        let allocs: Vec<String> = (0..8).map(run).collect();
        world.floe(&["alloc", "logs", &allocs[0]]).fails(1, &["garbage-collected because the node used more than 80% of its inodes"]);
        assert!(agent.terminate().success());
        umount(&disk.0).unwrap();
    });
}
