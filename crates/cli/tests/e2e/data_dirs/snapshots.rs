//! What a release saves for a disaster: a snapshot file, and a repository with the cluster's snapshot and a volume's backup.
//!
//! `fixtures/RELEASE/snapshots.tar.gz` has those of a release, with its key-encryption key and what its server said of the state.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    cluster::write_retrying,
    command::run,
    data_dirs::{FIXTURES, agent_without_gc, files::older_floe, save_fixture},
    job::{batch, service},
    keyring::{kek, wait_keys_settled},
    volume_backups::fixtures::{Repository, wait_for_start, writer},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path, sync::Arc};

/// Each release, and whether it had a backup repository.
const RELEASES: [(&str, bool); 6] =
    [("070997e", false), ("9470d44f", false), ("d2415432", true), ("f093005f", true), ("0b91ab73", true), ("0d6ee187", true)];

/// The node `n1`, with the empty or new directory `NAME.files` as its volume.
fn machine<'w>(world: &'w World, name: &str, repository: Option<&Repository>) -> AgentBuilder<'w> {
    let builder = agent_without_gc(world, name, &world.dir().join("a.kek")).set(|c| {
        c["name"] = json!("n1");
        // A node learns of a restore with its next heartbeat.
        c["server"]["min_heartbeat_ttl"] = json!("2s");
    });
    let builder = builder.static_volume("files", &world.dir().join(format!("{name}.files")));
    match repository {
        Some(repository) => builder.backs_up_to(repository),
        None => builder,
    }
}

fn started(builder: AgentBuilder<'_>) -> Arc<Agent> {
    let agent = builder.start();
    wait_keys_settled(&agent);
    agent
}

/// What users have stored: each version of each job, and the variable.
fn contents(agent: &Agent) -> Value {
    let api = agent.api();
    let version = |job: &Value| {
        let (group, task) = (&job["TaskGroups"][0], &job["TaskGroups"][0]["Tasks"][0]);
        json!([job["Version"], job["Type"], job["Stop"], job["Meta"]["edition"], group["Count"], task["Driver"], task["Config"]])
    };
    let versions =
        |id: &str| -> Value { api.get(&format!("/v1/job/{id}/versions"))["Versions"].as_array().unwrap().iter().map(version).collect() };
    let jobs: Value = api.get("/v1/jobs").as_array().unwrap().iter().map(|job| (text(&job["ID"]), versions(text(&job["ID"])))).collect();
    let variable = eventually("the variable's root key is decrypted", || api.try_get("/v1/var/app/db"));
    json!({ "jobs": jobs, "variable": variable["Items"] })
}

fn create_fixture(archive: &Path) {
    world(|world| {
        let floe = |arguments: &[&str]| run(world.program(&older_floe(), arguments));
        let repository = (floe(&["volume", "backups", "-help"]).stdout.contains("backups")).then(|| Repository::uninitialized(world));
        kek(world, "a.kek");
        let agent = started(machine(world, "old", repository.as_ref()).older_build());
        let api = agent.api();
        api.put("/v1/var/app/db", &json!({ "Items": { "password": "hunter2" } }));
        api.run(&batch("done", "echo done"));
        for edition in 0..3 {
            api.evaluate(&service("idle", "true").copies(0).set(|j| j["Meta"] = json!({ "edition": edition.to_string() })));
        }
        let database = writer("db", "files");
        api.submit(&database);
        wait_for_start(&agent, &database, 1);
        world.file("old.files/rows", "saved");
        let mut parts = vec!["a.kek", "state.snap", "expected.json"];
        if repository.is_some() {
            // A snapshot follows the cluster's first job, and another the volume's first backup.
            let saved = |more_than| {
                eventually("a snapshot is saved", || {
                    api.get("/v1/operator/snapshot/status")[0]["Retained"].as_u64().filter(|n| *n > more_than)
                })
            };
            let before = saved(0);
            floe(&["volume", "backup", "files"]).ok();
            saved(before);
            parts.push("repository");
        }
        floe(&["operator", "snapshot", "save", world.dir().join("state.snap").to_str().unwrap()]).ok();
        world.file("expected.json", format!("{:#}", contents(&agent)));
        let mut tar = world.program("tar", &["-czf", archive.to_str().unwrap(), "-C", world.dir().to_str().unwrap()]);
        tar.args(parts);
        run(tar).ok();
    });
}

/// Unpacks a fixture, and returns the contents that it must restore.
fn unpack(world: &World, archive: &Path) -> Value {
    run(world.program("tar", &["-xzf", archive.to_str().unwrap(), "-C", world.dir().to_str().unwrap()])).ok();
    let expected: Value = serde_json::from_slice(&fs::read(world.dir().join("expected.json")).unwrap()).unwrap();
    assert_eq!((expected["jobs"]["idle"].as_array().unwrap().len(), &expected["variable"]["password"]), (3, &json!("hunter2")));
    expected
}

fn check_file(archive: &Path) {
    world(|world| {
        let expected = unpack(world, archive);
        let (agent, file) = (started(machine(world, "new", None)), world.dir().join("state.snap").display().to_string());
        let own = id(&agent.api().get("/v1/nodes")[0]);
        world.floe(&["operator", "snapshot", "verify", &file]).ok();
        world.floe(&["operator", "snapshot", "restore", "-force", &file]).ok();
        assert_eq!(contents(&agent), expected, "{}", archive.display());
        write_retrying(&agent, "by-a-later-build");
        // The test ends only when no allocation runs, and the old machine will never report.
        for node in agent.api().get("/v1/nodes").as_array().unwrap().iter().map(id).filter(|node| *node != own) {
            agent.api().put(&format!("/v1/node/{node}/purge"), &json!({}));
        }
    });
}

fn check_repository(archive: &Path) {
    world(|world| {
        let expected = unpack(world, archive);
        let agent = started(machine(world, "new", Some(&Repository::uninitialized(world))));
        world.floe(&["operator", "recover", "-from-repository", "-confirm"]).ok();
        assert_eq!(contents(&agent), expected, "{}", archive.display());
        assert_eq!(fs::read_to_string(world.dir().join("new.files/rows")).unwrap(), "saved");
        wait_for_start(&agent, &writer("db", "files"), 2);
    });
}

#[test]
fn the_snapshot_file_of_every_release_is_restored_whole() {
    for (release, _) in RELEASES {
        check_file(&Path::new(FIXTURES).join(release).join("snapshots.tar.gz"));
    }
}

#[test]
fn the_repository_of_every_release_brings_its_cluster_back() {
    for (release, _) in RELEASES.into_iter().filter(|(_, has_repository)| *has_repository) {
        check_repository(&Path::new(FIXTURES).join(release).join("snapshots.tar.gz"));
    }
}

mod slow {
    use super::*;

    #[test]
    fn new_snapshots_are_usable() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("snapshots.tar.gz");
        create_fixture(&archive);
        check_file(&archive);
        save_fixture(&archive);
    }
}
