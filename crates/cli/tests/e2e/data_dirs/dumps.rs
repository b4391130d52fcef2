//! What a release stores of a database: a dump with its tags in the repository, and the data that a restore has kept for an undo.
//!
//! `fixtures/RELEASE/dumps.tar.gz` has those of a release.

use crate::{
    agent::{Agent, AgentBuilder},
    api::id,
    command::{FLOE, run},
    data_dirs::{FIXTURES, WITHOUT_RESERVE, agent_without_gc, files::older_floe, save_fixture},
    job::Job,
    keyring::kek,
    volume_backups::fixtures::{Repository, wait_for_start, writer},
    world::{World, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

/// The record of kept data has absolute paths, and /var/lib is the same path in every world.
const DIRECTORY: &str = "/var/lib/db";
const VOLUME: &str = "/var/lib/db/data";
const ROWS: &str = "/var/lib/db/data/rows";

fn node<'w>(world: &'w World, repository: &Repository) -> AgentBuilder<'w> {
    agent_without_gc(world, "c", &world.dir().join("a.kek")).backs_up_to(repository).static_volume("data", Path::new(VOLUME))
}

fn database() -> Job {
    let block = json!({
        "Schedule": "manual", "KeepLast": 5,
        "Dump": ["cat", "/data/rows"], "Load": ["tee", "/data/rows"], "Check": ["grep", "dumped", "/data/rows"],
    });
    writer("db", "data").group(|group| group["Backup"] = block)
}

fn listed_dump(world: &World, binary: &str) -> Value {
    run(world.program(binary, &["volume", "backups", "-json", "data"])).json()[0].clone()
}

fn stop_database(agent: &Agent) {
    agent.api().stop(&database());
    for alloc in agent.api().allocs(&database()) {
        agent.api().wait_status(&id(&alloc), "complete");
    }
}

fn create_fixture(archive: &Path) {
    world(|world| {
        kek(world, "a.kek");
        let agent = node(world, &Repository::new(world)).older_build().start();
        let floe = |arguments: &[&str]| run(world.program(&older_floe(), arguments)).ok();
        agent.api().submit(&database());
        wait_for_start(&agent, &database(), 1);
        fs::write(ROWS, "dumped").unwrap();
        floe(&["volume", "backup", "data"]);
        floe(&["volume", "drill", "data"]);
        fs::write(ROWS, "replaced").unwrap();
        floe(&["volume", "restore", "-yes", "data"]);
        world.file("expected.json", listed_dump(world, &older_floe()).to_string());
        stop_database(&agent);
        assert!(agent.terminate().success());
        let mut tar = world.program("tar", &["--sparse", "--xattrs", WITHOUT_RESERVE, "-czf", archive.to_str().unwrap()]);
        tar.arg("-C").arg(world.dir()).args(["a.kek", "c.data", "repository", "lib/db", "expected.json"]);
        run(tar).ok();
        agent.start();
        fs::remove_dir_all(DIRECTORY).unwrap();
    });
}

/// Data is kept for a day, and a fixture is older. Only that time changes in the record.
fn postpone_expiry(world: &World) {
    let journal = fs::read_dir(world.dir().join("c.data/volume_operations")).unwrap();
    let mut files = journal.map(|entry| entry.unwrap().path());
    let file = files.find(|file| file.extension().is_some_and(|kind| kind == "kept")).expect("the fixture has kept data");
    let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    let until = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(3600);
    *record.pointer_mut("/until/secs_since_epoch").unwrap() = json!(until.as_secs());
    fs::write(file, record.to_string()).unwrap();
}

fn check_fixture(archive: &Path) {
    world(|world| {
        let mut tar = world.program("tar", &["--xattrs", "--xattrs-include=*", "-xzf", archive.to_str().unwrap()]);
        tar.arg("-C").arg(world.dir());
        run(tar).ok();
        postpone_expiry(world);
        let agent = node(world, &Repository::uninitialized(world)).start();
        let expected: Value = serde_json::from_slice(&fs::read(world.dir().join("expected.json")).unwrap()).unwrap();
        let mut found = listed_dump(world, FLOE);
        // A later build may add fields.
        found.as_object_mut().unwrap().retain(|field, _| expected.get(field).is_some());
        assert_eq!(found, expected);
        assert_eq!(world.floe(&["volume", "dump", "data"]).ok(), "dumped");

        let starts = fs::read_to_string(Path::new(VOLUME).join("starts")).unwrap().lines().count();
        agent.api().submit(&database());
        wait_for_start(&agent, &database(), starts + 1);
        world.floe(&["volume", "restore", "-undo", "-yes", "data"]).ok();
        assert_eq!(fs::read_to_string(ROWS).unwrap(), "replaced");
        world.floe(&["volume", "drill", "data"]).ok();
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        assert_eq!(fs::read_to_string(ROWS).unwrap(), "dumped");
        stop_database(&agent);
        fs::remove_dir_all(DIRECTORY).unwrap();
    });
}

#[test]
fn dumps_and_kept_data_of_every_release_stay_usable() {
    let archives = fs::read_dir(FIXTURES).unwrap().map(|entry| entry.unwrap().path().join("dumps.tar.gz"));
    let archives: Vec<_> = archives.filter(|archive| archive.exists()).collect();
    assert!(!archives.is_empty());
    for archive in archives {
        check_fixture(&archive);
    }
}

mod slow {
    use super::*;

    #[test]
    fn new_dumps_and_kept_data_are_usable() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("dumps.tar.gz");
        create_fixture(&archive);
        check_fixture(&archive);
        save_fixture(&archive);
    }
}
