//! A machine whose disk hangs, a site whose instances share a node, and what floe says about the loss of a machine.

mod machines;

use crate::{command::run, world::World};
use std::{fs, path::PathBuf, process::Command};

/// A file system whose writes can be made to block, as those to a stalled network volume do.
pub(crate) struct Disk(pub(crate) PathBuf);

impl Disk {
    pub(crate) fn mount(world: &World, name: &str) -> Self {
        let (image, dir) = (world.file(&format!("{name}.img"), ""), world.dir().join(name));
        fs::File::options().write(true).open(&image).unwrap().set_len(2 << 30).unwrap();
        fs::create_dir_all(&dir).unwrap();
        run(world.program("mkfs.ext4", &["-q", image.to_str().unwrap()])).ok();
        run(world.program("mount", &["-o", "loop", image.to_str().unwrap(), dir.to_str().unwrap()])).ok();
        Self(dir)
    }

    fn fsfreeze(&self, flag: &str) -> bool {
        Command::new("fsfreeze").arg(flag).arg(&self.0).output().unwrap().status.success()
    }

    pub(crate) fn hang(&self) {
        assert!(self.fsfreeze("--freeze"));
    }

    pub(crate) fn recover(&self) {
        assert!(self.fsfreeze("--unfreeze"));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A process that waits for the disk cannot be killed.
        self.fsfreeze("--unfreeze");
        nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH).ok();
    }
}

mod slow {
    mod apps;
    mod failover;
    mod outages;
    mod replacement;

    use super::Disk;
    use crate::{
        agent::Agent,
        api::text,
        cluster::{fast_autopilot, leader, wait_voters, write_retrying},
        files::floe,
        job::service,
        notifications::receivers::Webhook,
        world::{World, eventually, world},
    };
    use serde_json::{Value, json};
    use std::{
        sync::Arc,
        time::{Duration, Instant},
    };

    /// Adds n2 and n3, as servers and clients.
    fn grow(world: &World, first: Arc<Agent>) -> Vec<Arc<Agent>> {
        let join = |name| fast_autopilot(world.agent(name)).joins(&first).set(|c| c["client"]["enabled"] = true.into()).start();
        let all = vec![first.clone(), join("n2"), join("n3")];
        wait_voters(&first, &["n1", "n2", "n3"]);
        all
    }

    fn kinds(agent: &Agent) -> Option<Vec<String>> {
        Some(agent.api().try_get("/v1/problems")?.as_array()?.iter().map(|problem| text(&problem["Kind"]).to_owned()).collect())
    }

    fn nodes(agent: &Agent, job: &str) -> Vec<String> {
        let all = agent.api().get(&format!("/v1/job/{job}/allocations"));
        let running = all.as_array().unwrap().iter().filter(|alloc| alloc["ClientStatus"] == "running" && alloc["DesiredStatus"] == "run");
        running.map(|alloc| text(&alloc["NodeName"]).to_owned()).collect()
    }

    /// Prints the times with `--nocapture`.
    #[test]
    fn a_leader_whose_disk_hangs_gives_way_and_is_named() {
        world(|world| {
            let disk = Disk::mount(world, "n1.data");
            let n1 = fast_autopilot(world.agent("n1")).start();
            n1.api().run_one(&service("kept", "exec sleep 1000"));
            let all = grow(world, n1);
            let (n1, n2) = (&all[0], &all[1]);
            assert!(Arc::ptr_eq(leader(&all, n2), n1));

            disk.hang();
            let hung = Instant::now();
            let is_leader = |server: &Value| server["Leader"] == true && server["Node"] != "n1";
            let servers = || n2.api().try_get("/v1/operator/raft/configuration");
            eventually("another server leads", || servers()?["Servers"].as_array()?.iter().any(is_leader).then_some(()));
            eprintln!("until another server leads: {:?}", hung.elapsed());
            write_retrying(n2, "written");
            eventually("the disk is named", || kinds(n2)?.contains(&"disk-failing".to_owned()).then_some(()));
            eprintln!("until the problem: {:?}", hung.elapsed());
            let listed = floe(world, n2, &["problems"]).stdout;
            assert!(listed.starts_with("critical: The disk of n1 hangs or fails"), "{listed}");
            floe(world, n2, &["node", "replace", "-yes", "-with", "n2", "n1"]).fails(1, &["has hung", "power the machine off"]);
            n2.api().submit(&service("new", "exec sleep 1000").copies(6));
            let placed = eventually("the new job runs", || Some(nodes(n2, "new")).filter(|all| all.len() == 6));
            assert!(!placed.contains(&"n1".to_owned()), "{placed:?}");

            disk.recover();
            eventually("the problems end", || {
                kinds(n2)?.iter().all(|kind| !kind.starts_with("disk-f") && kind != "quorum-margin").then_some(())
            });
            assert_eq!(n2.api().get("/v1/job/kept/allocations").as_array().unwrap().len(), 1);
            assert_eq!(nodes(n2, "kept"), ["n1"]);
            n2.api().stop_all_jobs();
            let tasks = format!(" {}/alloc/", disk.0.display());
            eventually("the tasks are gone", || {
                (!std::fs::read_to_string("/proc/thread-self/mountinfo").unwrap().contains(&tasks)).then_some(())
            });
            assert!(n1.terminate().success());
        });
    }

    #[test]
    fn the_heartbeat_of_a_single_server_stops_while_its_disk_hangs() {
        world(|world| {
            let (disk, webhook) = (Disk::mount(world, "n1.data"), Webhook::start());
            let heartbeat = json!({ "url": webhook.url("/ping"), "interval": "1s" });
            let n1 = world.agent("n1").server_only().set(|c| c["notifications"] = json!({ "heartbeat": heartbeat })).start();
            let is_beating = || {
                let before = webhook.requests("/ping").len();
                std::thread::sleep(Duration::from_secs(4));
                webhook.requests("/ping").len() > before
            };
            eventually("heartbeats come", || is_beating().then_some(()));
            disk.hang();
            eventually("they stop", || (!is_beating()).then_some(()));
            disk.recover();
            eventually("they come again", || is_beating().then_some(()));
            assert!(n1.terminate().success());
        });
    }

    #[test]
    fn stacked_instances_move_apart_by_a_key_or_by_the_advised_command() {
        world(|world| {
            let n1 = fast_autopilot(world.agent("n1")).start();
            for (id, spreads) in [("auto", "true"), ("manual", "false")] {
                let job = service(id, "exec sleep 1000")
                    .copies(2)
                    .group(|group| group["Meta"] = json!({ "floe.spread": spreads }))
                    .group(|group| group["Update"] = json!({ "MinHealthyTime": 100_000_000 }))
                    .group(|group| group["Networks"] = json!([{ "DynamicPorts": [{ "Label": "http" }] }]))
                    .group(|group| {
                        group["Services"] =
                            json!([{ "Name": id, "Provider": "nomad", "PortLabel": "http", "Hostnames": [format!("{id}.example.com")] }])
                    });
                n1.api().submit(&job);
                eventually("both instances run", || (nodes(&n1, id).len() == 2).then_some(()));
            }
            let all = grow(world, n1.clone());
            let is_apart = |id| matches!(&nodes(&n1, id)[..], [one, other] if one != other).then_some(());
            eventually("the leader moves an instance", || is_apart("auto"));
            let report = floe(world, &n1, &["doctor"]).stdout;
            assert!(
                report.contains("If n1 dies\n  manual.example.com: down for up to") && !report.contains("auto.example.com:"),
                "{report}"
            );
            let command = report.lines().find_map(|line| line.split_once("move one now: floe ")).unwrap().1;
            floe(world, &n1, &command.split(' ').collect::<Vec<_>>()).ok();
            eventually("the command moves an instance", || is_apart("manual"));
            assert!(!floe(world, &all[1], &["doctor"]).stdout.contains("dies"));
        });
    }
}
