//! Backups, drills and restores of CSI volumes.

use super::{Provider, SPECIFICATION, wait_released, wait_replacement, with_volume};
use crate::{
    agent::Agent,
    api::{id, text},
    command::Running,
    job::{Job, service},
    volume_backups::fixtures::{Repository, assert_contains},
    world::{eventually, world},
};
use serde_json::{Value, json};
use std::{fs, sync::Arc};

/// A job that fails at its start unless `rows` is missing or good.
fn database(block: Value) -> Job {
    with_volume(service("db", "! grep damaged /data/rows && exec sleep 10000")).group(|g| g["Backup"] = block)
}

fn dumps(dump: &str) -> Value {
    json!({ "Schedule": "manual", "Dump": ["sh", "-c", dump], "Load": ["tee", "/data/rows"], "Check": ["grep", "saved", "/data/rows"] })
}

/// A server, and two nodes with the plugin and a repository.
struct Cluster<'w> {
    provider: Provider<'w>,
    n1: Arc<Agent>,
    n2: Arc<Agent>,
}

impl<'w> Cluster<'w> {
    fn start(world: &'w crate::world::World) -> Self {
        Self::of(Provider::new(world))
    }

    fn of(provider: Provider<'w>) -> Self {
        let (world, repository) = (provider.world, Repository::new(provider.world));
        let logs = world.dir().join("logs");
        let n1 = provider.agent("n1").backs_up_to(&repository).start();
        provider.start(&n1);
        provider.volume("create", SPECIFICATION).ok();
        let n2 = provider.agent("n2").backs_up_to(&repository).static_volume("logs", &logs).client_of(&n1).start();
        provider.wait_healthy(&n1, 2);
        Self { provider, n1, n2 }
    }

    /// Runs the job on n2, and returns its allocation.
    fn run(&self, job: &Job) -> String {
        self.floe("node eligibility -disable n1").ok();
        let alloc = self.n1.api().run_one(job);
        self.floe("node eligibility -enable n1").ok();
        alloc
    }

    fn floe(&self, line: &str) -> crate::command::Outcome {
        self.provider.world.floe(&line.split(' ').collect::<Vec<_>>())
    }

    fn sh(&self, script: &str) -> String {
        let exec = || Some(self.provider.world.floe(&["exec", "-job", "db", "sh", "-c", script])).filter(|outcome| outcome.code == Some(0));
        eventually("the database runs", exec).stdout
    }

    fn write(&self, rows: &str) {
        self.sh(&format!("printf {rows} >/data/rows"));
    }

    /// All of the volume, so that a staging directory would show.
    fn content(&self) -> String {
        self.sh("echo $(ls -A /data) $(cat /data/rows)").trim().to_owned()
    }

    fn finish(&self, job: &Job) {
        self.provider.finish(&self.n1, job);
    }
}

#[test]
fn files_are_saved_on_any_node_and_restored_whether_or_not_the_job_runs() {
    world(|world| {
        let (cluster, job) =
            (Cluster::start(world), database(json!({ "Schedule": "manual", "KeepLast": 1, "Check": ["grep", "saved", "/data/rows"] })));
        let first = cluster.run(&job);
        cluster.write("old");
        assert_contains(&cluster.floe("volume backup data").ok(), &["CSI volume \"data\""]);
        cluster.floe("volume move data n1").fails(1, &["needs no move"]);
        cluster.floe("node drain -enable -force -yes n2").ok();
        wait_replacement(&cluster.n1, &first);
        cluster.write("saved");
        cluster.floe("volume backup -consistency stop data").ok();
        cluster.floe("volume repository prune").ok();
        assert_eq!(cluster.floe("volume backups -json data").json().as_array().unwrap().len(), 1, "both nodes' backups are one history");
        cluster.floe("volume drill data").ok();
        assert_contains(&cluster.floe("volume status data").ok(), &["Last Backup", "worked"]);
        assert_eq!(cluster.n1.api().get("/v1/volumes/overview?name=data"), json!([]), "earlier programs take a row for a node's data");

        cluster.write("later");
        assert_contains(&cluster.floe("volume restore -yes data").ok(), &["Unavailable for"]);
        assert_eq!(cluster.content(), "rows saved");

        cluster.write("damaged");
        cluster.n1.api().stop(&job);
        wait_released(&cluster.n1);
        cluster.floe("volume restore -yes -to copy data").ok();
        cluster.floe("volume restore -yes data").ok();
        wait_released(&cluster.n1);
        cluster.n1.api().submit(&job);
        assert_eq!(cluster.content(), "rows saved");
        cluster.floe("volume delete copy").ok();
        cluster.finish(&job);
    });
}

#[test]
fn a_dump_brings_back_a_job_that_cannot_start_and_a_volume_that_was_lost() {
    world(|world| {
        let reschedules = json!({ "Unlimited": true, "Delay": crate::job::seconds(5), "DelayFunction": "constant" });
        let (cluster, job) = (Cluster::start(world), database(dumps("cat /data/rows")).group(|g| g["ReschedulePolicy"] = reschedules));
        cluster.run(&job);
        cluster.write("saved");
        let backup = cluster.floe("volume backup -json data").json();
        assert_eq!((text(&backup["Consistency"]), cluster.floe("volume dump data").ok().as_str()), ("dump", "saved"));
        cluster.write("later");
        cluster.floe("volume drill data").ok();
        assert_eq!(cluster.content(), "rows later");
        cluster.floe("volume restore -yes data").ok();
        assert_eq!(cluster.content(), "rows saved");

        cluster.write("damaged");
        let running = cluster.n1.api().allocs(&job).into_iter().find(|alloc| alloc["ClientStatus"] == "running").unwrap();
        cluster.floe(&format!("alloc restart {}", id(&running))).ok();
        cluster.n1.api().wait_alloc(&id(&running), "fails", |alloc| alloc["ClientStatus"] == "failed");
        cluster.floe("volume restore -yes data").ok();
        assert_eq!(cluster.content(), "rows saved");

        cluster.n1.api().stop(&job);
        wait_released(&cluster.n1);
        // An instance of the real driver knows only the volumes from before its start, and those that it has created.
        cluster.floe("node drain -enable -force -yes n2").ok();
        cluster.provider.wait_healthy(&cluster.n1, 1);
        cluster.floe("volume delete data").ok();
        cluster.floe("volume restore -yes data").fails(1, &["create or register it first"]);
        cluster.provider.volume("create", SPECIFICATION).ok();
        cluster.floe(&format!("volume restore -yes -backup {} data", text(&backup["SnapshotID"]))).ok();
        cluster.n1.api().submit(&job);
        assert_eq!(cluster.content(), "rows saved");
        cluster.finish(&job);
    });
}

#[test]
fn a_block_saves_a_csi_volume_and_a_host_volume_as_a_set() {
    world(|world| {
        let cluster = Cluster::start(world);
        let with_logs = |block| database(block).group(|g| g["Volumes"]["logs"] = json!({ "Type": "host", "Source": "logs" }));
        let job = with_logs(json!({ "Schedule": "manual", "Volumes": ["logs", "v"], "Consistency": "stop" }));
        cluster.run(&job);
        let log = world.file("logs/log", "saved");
        cluster.write("saved");
        assert_contains(&cluster.floe("volume backup logs").ok(), &["of CSI volume \"data\" is in", "of host volume \"logs\""]);
        cluster.write("later");
        fs::write(&log, "later").unwrap();
        cluster.floe("volume restore -yes logs").fails(1, &["would also overwrite CSI volume \"data\""]);
        cluster.floe("volume restore -yes data logs").ok();
        assert_eq!((cluster.content().as_str(), fs::read_to_string(&log).unwrap().as_str()), ("rows saved", "saved"));
        cluster.finish(&job);
    });
}

#[test]
fn a_restore_keeps_its_mount_through_a_crash_of_the_agent() {
    world(|world| {
        let (cluster, job) = (Cluster::start(world), database(json!({ "Schedule": "manual" })));
        cluster.run(&job);
        cluster.write("saved");
        cluster.floe("volume backup data").ok();
        cluster.write("later");
        cluster.n2.terminate();
        cluster.n2.crash_at(Some("restore: emptying"));
        cluster.n2.start();
        cluster.provider.wait_healthy(&cluster.n1, 2);
        let restore = Running::start(world.command(&["volume", "restore", "-yes", "data"]));
        assert_eq!(cluster.n2.wait().code(), None, "the agent is killed");
        cluster.floe("volume deregister -force data").fails(1, &["is used by"]);
        cluster.n2.crash_at(None);
        cluster.n2.start();
        assert!(restore.wait().success(), "{}", restore.stdout());
        assert_eq!(cluster.content(), "rows saved");
        cluster.finish(&job);
    });
}

#[test]
fn a_backup_gives_way_to_a_job_that_moves() {
    world(|world| {
        let (cluster, job) = (Cluster::of(Provider::with_faults(world)), database(json!({ "Schedule": "manual" })));
        let first = cluster.run(&job);
        cluster.write("saved");
        cluster.provider.fault("NodePublishVolume", "hang");
        let backup = Running::start(world.command(&["volume", "backup", "data"]));
        let claims = |volume: &Value| volume["Attachments"].to_string().contains("operation-").then_some(());
        cluster.n1.api().wait("the backup has claimed the volume", "/v1/volume/csi/data", claims);
        cluster.floe("node eligibility -disable n2").ok();
        cluster.floe(&format!("alloc stop -detach {first}")).ok();
        cluster
            .n1
            .api()
            .wait("the backup gives way", "/v1/volumes/operations", |all| text(&all[0]["Error"]).contains("gave way").then_some(()));
        cluster.provider.fault("NodePublishVolume", "");
        assert_eq!((backup.wait().code(), cluster.content().as_str()), (Some(1), "rows saved"));
        cluster.finish(&job);
    });
}

#[test]
fn an_app_lists_its_volume_and_leaves_it_only_on_request() {
    world(|world| {
        let (cluster, job) = (Cluster::start(world), database(json!({ "Schedule": "manual" })));
        let deploy = |source: &str, flags: &str| {
            let version = job.clone().group(|g| g["Volumes"]["v"]["Source"] = json!(source));
            let file = world.file("db.json", json!({ "Job": version.json() }).to_string());
            cluster.floe(&format!("deploy {flags}{}", file.display()))
        };
        deploy("data", "").ok();
        cluster.write("saved");
        cluster.floe("volume backup data").ok();
        let status = cluster.n1.api().get("/v1/app/db");
        let volume = &status["Volumes"][0];
        assert_eq!([&volume["Name"], &volume["Path"], &volume["InUse"]], [&json!("data"), &json!("/data"), &json!(true)], "{status}");
        assert!(text(&volume["LastBackupTime"]).starts_with("20") && status["LastBackupTime"] == volume["LastBackupTime"], "{status}");

        cluster.provider.volume("create", &SPECIFICATION.replace("\"data\"", "\"copy\"")).ok();
        deploy("copy", "").fails(1, &["volume \"data\" has the data of job \"db\"", "-leave data"]);
        deploy("copy", "-leave data ").ok();
        cluster.floe("rollback -yes db").fails(1, &["the older volume \"data\" would take its place", "-leave copy"]);
        cluster.n1.api().stop(&job);
        wait_released(&cluster.n1);
        cluster.floe("volume delete copy").ok();
        cluster.finish(&job);
    });
}
