//! Volume backups and restores through the CLI, with real restic and a directory repository.

mod catalog;
mod databases;
pub(crate) mod fixtures;
mod outcome;
mod removal;
mod sets;
mod slow;

use crate::{
    api::text,
    command::{FLOE, Outcome, run},
    job::Job,
    world::{World, world},
};
use fixtures::{Repository, assert_contains, dynamic_volume, volume_path, wait_for_start, writer};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::MetadataExt};

fn with_backup(job: Job, block: Value) -> Job {
    job.group(|g| g["Backup"] = block)
}

fn shell(script: &str) -> Value {
    json!(["/bin/sh", "-c", script])
}

fn backups(world: &World, volume: &str) -> Vec<Value> {
    world.floe(&["volume", "backups", "-json", volume]).json().as_array().unwrap().clone()
}

/// The paths within a backup's volume, as plain restic lists them.
fn files(world: &World, repository: &Repository, backup: &Value) -> Vec<String> {
    let listed = repository.restic(world, &["ls", "--quiet", "--no-lock", text(backup)]).ok();
    listed.lines().filter_map(|path| path.strip_prefix("/volume")).map(str::to_owned).collect()
}

/// Runs a command on a terminal, and types a line.
fn on_terminal(world: &World, arguments: &str, line: &str) -> Outcome {
    let mut command = world.program("script", &["--quiet", "--return", "--command", &format!("{FLOE} {arguments}"), "/dev/null"]);
    command.stdin(fs::File::open(world.file("typed", format!("{line}\n"))).unwrap());
    run(command)
}

/// The command that a message suggests, as arguments.
fn suggested<'a>(message: &'a str, start: &str) -> Vec<&'a str> {
    let line = message.lines().map(str::trim).find(|line| line.starts_with(start));
    line.unwrap_or_else(|| panic!("{start:?} is not in:\n{message}")).split(' ').skip(1).collect()
}

#[test]
fn backup_is_restored_to_a_new_volume_and_in_place() {
    world(|world| {
        let repository = Repository::new(world);
        let agent = world.agent("n1").backs_up_to(&repository).start();
        let data = dynamic_volume(world, "data", "n1");
        let block = json!({ "Schedule": "manual", "Before": shell("echo rows >/data/dump"), "After": shell("rm /data/dump") });
        let job = with_backup(writer("db", "data"), block);
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        std::os::unix::fs::symlink("starts", data.join("link")).unwrap();

        let output = world.floe(&["volume", "backup", "data"]).ok();
        assert_contains(&output, &["Started backup", "of host volume \"data\" on node n1 is in the repository", "Consistency: live"]);
        assert!(!data.join("dump").exists(), "the after command ran");
        assert!(!data.join("stops").exists(), "a live backup stops nothing");
        assert_contains(&world.floe(&["volume", "status", "data"]).ok(), &["Host Path", "Last Backup", "s ago", "live"]);

        let output = world.floe(&["volume", "restore", "-to", "copy", "data"]).ok();
        assert_contains(&output, &["is now in host volume \"copy\" on node n1", "Consistency: live", "No other volume was changed"]);
        let copy = volume_path(&agent, "copy");
        assert_eq!(fs::read_to_string(copy.join("dump")).unwrap(), "rows\n");
        assert_eq!(fs::read_link(copy.join("link")).unwrap().to_str(), Some("starts"));
        assert_eq!([&copy, &copy.join("dump")].map(|path| fs::metadata(path).unwrap().uid()), [65_534; 2]);

        fs::write(data.join("later"), "").unwrap();
        world.floe(&["volume", "restore", "data"]).fails(1, &["nothing was restored", "replaces its content", "-yes"]);
        assert!(data.join("later").exists());
        let confirmed = on_terminal(world, "volume restore data", "y").ok();
        assert_contains(&confirmed, &["Restore? [y/N]", "is now in host volume \"data\"", "previous content is kept"]);
        wait_for_start(&agent, &job, 2);
        assert_eq!(["later", "stops", "dump"].map(|name| data.join(name).exists()), [false, false, true]);
    });
}

#[test]
fn drain_offers_the_move_and_does_it() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let [old, new] = ["a", "b"].map(|name| world.dir().join(format!("{name}.volume")));
        world.agent("a").client_of(&server).static_volume("data", &old).start();
        let job = writer("db", "data");
        server.api().submit(&job);
        wait_for_start(&server, &job, 1);
        world.agent("b").client_of(&server).static_volume("data", &new).start();

        let list = world.floe(&["volume", "status"]).ok();
        assert!(list.starts_with("No dynamic host volumes found"), "{list}");
        assert_contains(&list, &["Static and Named Volumes", "Last Backup", "db"]);
        assert_eq!(world.floe(&["volume", "status", "-json"]).json(), json!([]));
        assert_eq!(world.floe(&["volume", "status", "-type", "host"]).ok(), "No dynamic host volumes found\n");
        world.floe(&["volume", "status", "data"]).fails(1, &["matches 2 volumes", "-node a data", "-node b data"]);
        world.floe(&["volume", "snapshot", "create", "data"]).fails(1, &["floe volume backup data"]);

        world.floe(&["node", "drain", "-enable", "-move-volumes", "a", "a"]).fails(1, &["the drain was not started"]);
        assert!(server.api().get("/v1/nodes").as_array().unwrap().iter().all(|node| node["Drain"] == false));
        let offer = world.floe(&["node", "drain", "-enable", "-detach", "a"]).stderr;
        assert_contains(&offer, &["cannot move", "floe volume move -namespace default -node a data b"]);
        let output = world.floe(&suggested(&offer, "floe node drain -enable -move-volumes b a")).ok();
        assert_contains(&output, &["The data is now in host volume \"data\" on node b", "Consistency: stop", "The drain is complete"]);
        assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "b");

        assert_contains(&world.floe(&["volume", "status"]).ok(), &["moved"]);
        world.floe(&["volume", "delete", "data"]).fails(1, &["-node a data", "a stale copy"]);
        world.floe(&["volume", "delete", "-node", "b", "data"]).fails(1, &[]);
        assert!(old.join("starts").exists());
        world.floe(&suggested(&output, "floe volume delete")).ok();
        assert_eq!((fs::read_dir(&old).unwrap().count(), new.join("starts").exists()), (0, true));
    });
}
