//! Backup tests that wait for a schedule, or run restic many times.

use super::{
    backups, files,
    fixtures::{Repository, assert_contains, volume_path, wait_for_start, writer},
    on_terminal, shell, with_backup,
};
use crate::{
    agent::Agent,
    api::{id, text},
    command::{Running, run},
    containers::docker,
    images::registry::Registry,
    world::{eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs;

/// Older versions of restic report only this much of a new snapshot's ID.
fn short(id: &Value) -> String {
    text(id).chars().take(8).collect()
}

#[test]
fn snapshot_saves_one_instant_and_needs_a_file_system_that_has_snapshots() {
    world(|world| {
        let (image, disk) = (world.file("btrfs.img", ""), world.dir().join("btrfs"));
        fs::File::options().write(true).open(&image).unwrap().set_len(128 << 20).unwrap();
        fs::create_dir(&disk).unwrap();
        run(world.program("mkfs.btrfs", &["--quiet", image.to_str().unwrap()])).ok();
        run(world.program("mount", &["-o", "loop", image.to_str().unwrap(), disk.to_str().unwrap()])).ok();
        let (repository, data) = (Repository::new(world), disk.join("data"));
        run(world.program("btrfs", &["subvolume", "create", data.to_str().unwrap()])).ok();
        let agent = world.agent("n1").backs_up_to(&repository).static_volume("data", &data);
        let agent = agent.static_volume("plain", &world.dir().join("plain")).start();
        // The after command runs before restic does, so only a snapshot still has the file.
        let (before, after) = (shell(": >/data/locked"), shell("rm /data/locked"));
        let job =
            with_backup(writer("db", "data"), json!({ "Schedule": "manual", "Consistency": "snapshot", "Before": before, "After": after }));
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);

        let done = world.floe(&["volume", "backup", "-json", "data"]).json();
        assert_eq!(done["Consistency"], "snapshot");
        assert!(files(world, &repository, &done["SnapshotID"]).contains(&"/locked".to_owned()));
        assert_eq!(["locked", "stops"].map(|name| data.join(name).exists()), [false, false]);
        let subvolumes = run(world.program("btrfs", &["subvolume", "list", disk.to_str().unwrap()])).ok();
        assert_eq!(subvolumes.lines().count(), 1, "the snapshot is deleted: {subvolumes}");
        world.floe(&["volume", "backup", "-consistency", "snapshot", "plain"]).fails(1, &["btrfs"]);

        agent.api().stop(&job);
        run(world.program("umount", &["--lazy", disk.to_str().unwrap()])).ok();
    });
}

#[test]
fn schedule_makes_backups_retention_removes_them_and_a_failure_is_a_problem() {
    world(|world| {
        let (repository, data) = (Repository::new(world), world.dir().join("data"));
        let agent = world.agent("n1").backs_up_to(&repository).static_volume("data", &data).start();
        world.expect_errors(&["backup"]);
        let before = shell("if [ -e /data/broken ]; then echo cannot dump >&2; exit 3; fi");
        let job = with_backup(writer("db", "data"), json!({ "Schedule": "*/10 * * * * * *", "KeepLast": 1, "Before": before }));
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        let volume = || world.floe(&["volume", "status", "-json", "data"]).json();
        let problems = || world.floe(&["problems", "-json"]).stdout;
        let first = eventually("the schedule makes a backup", || Some(short(&volume()["LastBackupID"])).filter(|id| !id.is_empty()));

        fs::write(data.join("broken"), "").unwrap();
        eventually("a scheduled backup fails", || (volume()["LastError"] != "").then_some(()));
        assert_contains(&world.floe(&["volume", "status"]).ok(), &["ago, then failed"]);
        eventually("the failure is a problem", || problems().contains("backup-failed").then_some(()));

        fs::remove_file(data.join("broken")).unwrap();
        eventually("a later backup succeeds", || (volume()["LastError"] == "").then_some(()));
        eventually("the problem ends", || (!problems().contains("backup-failed")).then_some(()));
        let operations = world.floe(&["volume", "operation", "list", "-json"]).json();
        assert!(operations.as_array().unwrap().iter().all(|operation| operation["Scheduled"] == true), "{operations}");

        agent.api().submit(&with_backup(job, json!({ "Schedule": "manual", "KeepLast": 1 })));
        eventually("no backup runs", || (volume()["OperationID"] == "").then_some(()));
        world.floe(&["volume", "repository", "prune"]).ok();
        let kept: Vec<_> = backups(world, "data").iter().map(|backup| short(&backup["ID"])).collect();
        assert_eq!(kept, [short(&volume()["LastBackupID"])]);
        assert_ne!(kept, [first]);
        let checked = world.floe(&["volume", "repository", "check", "-full"]).ok();
        assert!(checked.lines().any(|line| line.starts_with("Last Check") && line.ends_with("ago)")), "{checked}");
    });
}

#[test]
fn stop_saves_the_stopped_state_and_an_older_backup_is_restored_on_another_node() {
    world(|world| {
        let (repository, data) = (Repository::new(world), world.dir().join("data"));
        let server = world.agent("a").backs_up_to(&repository).static_volume("data", &data).start();
        let other = world.agent("b").client_of(&server).backs_up_to(&repository).start();
        let job = with_backup(writer("db", "data"), json!({ "Schedule": "manual", "Consistency": "stop" }));
        server.api().submit(&job);
        wait_for_start(&server, &job, 1);

        let stopped = world.floe(&["volume", "backup", "-json", "data"]).json();
        assert_eq!((text(&stopped["Status"]), text(&stopped["Consistency"])), ("complete", "stop"));
        wait_for_start(&server, &job, 2);
        let saved = files(world, &repository, &stopped["SnapshotID"]);
        assert_eq!(["/stops", "/running"].map(|path| saved.contains(&path.to_owned())), [true, false], "{saved:?}");

        let live = world.floe(&["volume", "backup", "-consistency", "live", "-detach", "-json", "data"]).json();
        let live = world.floe(&["volume", "operation", "status", "-monitor", "-json", text(&live["ID"])]).json();
        assert!(files(world, &repository, &live["SnapshotID"]).contains(&"/running".to_owned()));
        let listed: Vec<_> = backups(world, "data").iter().map(|b| (short(&b["ID"]), b["Consistency"].clone())).collect();
        assert_eq!(listed, [(short(&stopped["SnapshotID"]), json!("stop")), (short(&live["SnapshotID"]), json!("live"))]);

        let older = &short(&stopped["SnapshotID"]);
        world.floe(&["volume", "restore", "-backup", older, "-to", "older", "-to-node", "b", "data"]).ok();
        assert_eq!(fs::read_to_string(volume_path(&other, "older").join("starts")).unwrap(), "start\n");
        world.floe(&["volume", "restore", "-backup", "00000000", "-yes", "data"]).fails(1, &["00000000"]);

        fs::write(data.join("later"), "").unwrap();
        let declined = on_terminal(world, "volume restore data", "n");
        assert!(declined.code == Some(1) && declined.stdout.contains("nothing was restored"), "{declined:?}");
        assert!(data.join("later").exists());
        assert_eq!(short(&world.floe(&["volume", "restore", "-yes", "-json", "data"]).json()["SnapshotID"]), short(&live["SnapshotID"]));
        wait_for_start(&server, &job, 3);
        assert!(!data.join("later").exists());
    });
}

#[test]
fn operation_outlives_its_command_and_the_leader_and_can_be_cancelled() {
    world(|world| {
        let (repository, data) = (Repository::new(world), world.dir().join("data"));
        let server = world.agent("s").server_only().backs_up_to(&repository).start();
        world.agent("a").client_of(&server).backs_up_to(&repository).static_volume("data", &data).start();
        let before = shell(": >/data/waiting; until [ -e /data/go ]; do sleep 0.1; done");
        let job = with_backup(writer("db", "data"), json!({ "Schedule": "manual", "Before": before, "After": shell("rm /data/waiting") }));
        server.api().submit(&job);
        wait_for_start(&server, &job, 1);
        let start = || {
            let command = Running::start(world.command(&["volume", "backup", "data"]));
            // The first progress line is printed after the handler for Ctrl-C is installed.
            command.wait_for("\n  ");
            eventually("the before command runs", || data.join("waiting").exists().then_some(()));
            command
        };

        let interrupted = start();
        interrupted.signal(Signal::SIGINT);
        assert_eq!(interrupted.wait().code(), Some(130));
        let operation = world.floe(&["volume", "operation", "list", "-json"]).json()[0].clone();
        let id: &str = &short(&operation["ID"]);
        assert_eq!(operation["Status"], "running");
        assert_contains(&world.floe(&["volume", "status", "data"]).ok(), &["static", "Operation", id]);
        world.floe(&["volume", "backup", "data"]).fails(1, &[id]);
        assert_contains(&world.floe(&["volume", "operation", "cancel", id]).ok(), &["was cancelled", "unchanged"]);
        assert!(!data.join("waiting").exists(), "the after command ran");
        world.floe(&["volume", "operation", "status", "-monitor", id]).fails(1, &["was cancelled"]);

        let patient = start();
        server.kill();
        server.start();
        fs::write(data.join("go"), "").unwrap();
        patient.wait_for("is in the repository");
        assert!(patient.wait().success());
        assert_eq!(backups(world, "data").len(), 1);
    });
}

#[test]
fn named_volume_is_restored_in_place_and_on_another_node_when_its_own_is_lost() {
    world(|world| {
        let (registry, repository) = (Registry::start(), Repository::new(world));
        let server = world.agent("s").server_only().backs_up_to(&repository);
        let server =
            server.set(|c| (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("2s"), json!("5s"))).start();
        let first = world.agent("a").client_of(&server).backs_up_to(&repository).start();
        let script = "trap 'exit 0' TERM INT; echo start >>/data/starts; echo start $(busybox wc -l </data/starts).; sleep 10000 & wait";
        let job = docker(world, &registry, "db", json!({}), script).kind("service");
        let job = with_backup(job.task(|t| t["Config"]["mount"] = json!({ "source": "state", "target": "/data" })), json!({}));
        let api = server.api();
        api.submit(&job);
        wait_for_start(&server, &job, 1);
        let table = |agent: &Agent| agent.data().join("named_volumes/default/state/table");
        fs::write(table(&first), "rows").unwrap();
        world.floe(&["volume", "backup", "state"]).ok();
        let listed = backups(world, "state");
        assert_eq!((listed.len(), text(&listed[0]["JobID"])), (1, "db"));

        fs::write(table(&first), "changed").unwrap();
        let old = id(&wait_for_start(&server, &job, 1));
        world.floe(&["volume", "restore", "-yes", "state"]).ok();
        assert_eq!(id(&wait_for_start(&server, &job, 2)), old);
        assert_eq!(fs::read_to_string(table(&first)).unwrap(), "rows");

        let second = world.agent("b").client_of(&server).backs_up_to(&repository).start();
        first.kill();
        api.wait("the node is down", "/v1/nodes", |nodes| nodes.as_array()?.iter().any(|node| node["Status"] == "down").then_some(()));
        world.floe(&["volume", "restore", "-yes", "state"]).fails(1, &["is down or gone"]);
        let status = world.floe(&["job", "status", "db"]);
        assert_contains(&format!("{}{}", status.stdout, status.stderr), &["floe volume restore -to-node"]);
        let problems = eventually("the job is down", || Some(api.get("/v1/problems").to_string()).filter(|text| text.contains("job-down")));
        assert!(!problems.contains("were stopped for a backup"), "{problems}");
        world.floe(&["volume", "restore", "-to-node", "b", "state"]).fails(1, &["nothing was restored"]);
        world.floe(&["volume", "restore", "-yes", "-to-node", "b", "state"]).ok();
        assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "b");
        assert_eq!(fs::read_to_string(table(&second)).unwrap(), "rows");

        // The old copy returns with its node, and stays held until it is deleted.
        first.start();
        let is_stale = || world.floe(&["volume", "status", "-node", "a", "-json", "state"]).json()["Moved"] == true;
        assert!(is_stale() && table(&first).exists());
        world.floe(&["volume", "delete", "-node", "b", "state"]).fails(1, &["is used by"]);
        let status_of_b = |wanted: &'static str| {
            api.wait(wanted, "/v1/nodes", |nodes| {
                nodes.as_array()?.iter().any(|n| n["Name"] == "b" && n["Status"] == wanted).then_some(())
            });
        };
        second.kill();
        status_of_b("down");
        world.floe(&["volume", "delete", "-node", "a", "state"]).fails(1, &["save its files", "-force"]);
        second.start();
        status_of_b("ready");
        // Its task ran on while the node was down.
        let delete = ["volume", "delete", "-force", "-node", "a", "state"];
        eventually("the old copy is deleted", || (world.floe(&delete).code == Some(0)).then_some(()));
        assert_eq!([&first, &second].map(|agent| table(agent).exists()), [false, true]);
        assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "b");
    });
}
