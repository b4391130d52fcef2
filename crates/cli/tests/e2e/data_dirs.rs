//! Data directory compatibility: every build must read the directories of earlier builds, and must not modify those of later ones.
//!
//! `crates/cli/tests/fixtures/VERSION/folder.tar.gz` is the data directory that an agent of that cluster version left behind. Each run also
//! creates and reads a fresh one, which keeps the fixture generator tested. The README of the fixtures shows how to save it.

mod archive;
mod dumps;
pub(crate) mod files;
mod snapshots;
mod upgrade;

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    cluster::{fast_autopilot, wait_voters, write_retrying},
    command::run,
    job::{batch, service, web},
    keyring::{kek, keyring, wait_keys_settled},
    world::{World, eventually, world},
};
use floe_state::command::CLUSTER_VERSION;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Directory with one data directory fixture per cluster version.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
/// Maximum size of a fixture in the repository.
const MAX_FIXTURE_BYTES: u64 = 100 << 10;
/// Leaves a server's disk reserve out of an archive. It has only zeros, and the server creates it again.
const WITHOUT_RESERVE: &str = "--exclude=reserve*";
/// A garbage collection and key rotation threshold that is longer than any fixture will be kept.
const NEVER: &str = "876000h";

/// A combined server and client that never garbage-collects by age and whose nodes do not time out.
fn agent_without_gc<'w>(world: &'w World, name: &str, kek: &Path) -> AgentBuilder<'w> {
    fast_autopilot(world.agent(name)).set(|c| {
        c["keyring"] = json!({ "file": { "path": kek } });
        for key in ["eval_gc", "batch_eval_gc", "job_gc", "node_gc", "deployment_gc", "root_key_gc", "root_key_rotation"] {
            c["server"][format!("{key}_threshold")] = json!(NEVER);
        }
        for key in ["min_heartbeat_ttl", "heartbeat_grace"] {
            c["server"][key] = json!("1h");
        }
    })
}

/// A summary of the server's state that later builds must reproduce, with the state digest. The client must be off, so that nothing
/// changes.
fn state_summary(world: &World, agent: &Agent) -> Value {
    let pick = |row: &Value, fields: &[&str]| -> Value { fields.iter().map(|f| ((*f).to_owned(), row[*f].clone())).collect() };
    let rows =
        |path: &str, fields: &[&str]| -> Value { agent.api().get(path).as_array().unwrap().iter().map(|r| pick(r, fields)).collect() };
    let file = world.dir().join("told.snap");
    let address = format!("http://{}", agent.http());
    world.floe(&["operator", "snapshot", "save", "-overwrite", file.to_str().unwrap(), "-address", &address]).ok();
    let saved = world.floe(&["operator", "snapshot", "inspect", "-json", file.to_str().unwrap()]).json();
    let variables: Value =
        agent.api().get("/v1/vars").as_array().unwrap().iter().map(|v| agent.api().get(&format!("/v1/var/{}", text(&v["Path"])))).collect();
    json!({
        "version": saved["ClusterVersion"],
        "digest": saved["ContentDigest"],
        "cluster": saved["ClusterID"],
        "jobs": rows("/v1/jobs", &["ID", "Status", "Stop", "JobModifyIndex"]),
        "versions": agent.api().get("/v1/job/idle/versions")["Versions"].as_array().unwrap().iter().map(|v| v["Version"].clone()).collect::<Vec<_>>(),
        "allocations": rows("/v1/allocations", &["ID", "JobID", "DesiredStatus", "ClientStatus", "NodeID"]),
        "evaluations": rows("/v1/evaluations", &["ID", "JobID", "Status", "TriggeredBy"]),
        "deployments": rows("/v1/deployments", &["ID", "JobID", "Status"]),
        "services": agent.api().get("/v1/services"),
        "nodes": rows("/v1/nodes", &["ID", "Name"]),
        "keys": rows("/v1/operator/keyring/keys", &["KeyID", "State", "Closed", "Sealed"]),
        "variables": variables,
        "volumes": rows("/v1/volumes", &["ID", "Name", "NodeID"]),
    })
}

/// Starts the agent with its client disabled, returns its [`state_summary`] and stops it again.
fn server_only_summary(world: &World, agent: &Agent) -> Value {
    let client = |enabled: bool| agent.reconfigure(|c| c["client"]["enabled"] = json!(enabled));
    client(false);
    agent.start();
    wait_voters(agent, &[agent.name()]);
    wait_keys_settled(agent);
    let summary = state_summary(world, agent);
    assert!(agent.terminate().success());
    client(true);
    summary
}

/// Exercises many features, then archives the data directory, the key-encryption key and the state summary.
fn create_fixture(world: &World) -> PathBuf {
    let fixture_dir = world.dir().join("parts");
    fs::create_dir(&fixture_dir).unwrap();
    let key = kek(world, "parts/a.kek");
    let agent = agent_without_gc(world, "a", &key).set(|c| c["data_dir"] = json!(fixture_dir.join("data"))).older_build().start();
    let other =
        fast_autopilot(world.agent("b")).older_build().joins(&agent).set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
    wait_voters(&agent, &["a", "b"]);
    wait_keys_settled(&agent);
    let api = agent.api();
    api.run(&batch("done", "echo done"));
    api.stop(&{
        let gone = service("gone", "exec sleep 10000");
        api.run(&gone);
        gone
    });
    for edition in 0..3 {
        api.evaluate(&service("idle", "true").copies(0).set(|j| j["Meta"] = json!({ "edition": edition.to_string() })));
    }
    api.put("/v1/var/app/db", &json!({ "Items": { "password": "hunter2" } }));
    api.put("/v1/volume/host/create", &json!({ "Volume": { "Name": "data" } }));
    let alloc = api.run_one(&web("web").with_service("web", &["a"]).restarts(10, 10));
    api.wait("web is deployed", "/v1/job/web/deployment", |d| (d["Status"] == "successful").then_some(()));
    // Recovery leaves a single-member cluster, and the recovered server takes a snapshot at startup.
    other.kill();
    agent.kill();
    let data = agent.data().to_str().unwrap();
    run(world.program(&files::older_floe(), &["operator", "recover", "-data-dir", data, "-confirm"])).ok();
    agent.start();
    write_retrying(&agent, "after-the-snapshot");
    let snapshots = fs::read_dir(agent.data().join("server/snapshots")).unwrap().count();
    assert!(snapshots > 0, "no snapshot was taken");
    let pid = agent.task_pid(&alloc, "t");
    agent.api().wait_quiet("/v1/evaluations");
    assert!(agent.terminate().success());
    // Simulate a power-off: no task keeps running.
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    eventually("the task exits", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
    fs::write(fixture_dir.join("told.json"), format!("{:#}", server_only_summary(world, &agent))).unwrap();
    let archive = world.dir().join("folder.tar.gz");
    let tar =
        world.program("tar", &["--sparse", WITHOUT_RESERVE, "-czf", archive.to_str().unwrap(), "-C", fixture_dir.to_str().unwrap(), "."]);
    run(tar).ok();
    agent.start();
    archive
}

/// Copies a new archive to the fixture directory that `FLOE_SAVE_FOLDER` names, if it is set.
fn save_fixture(archive: &Path) {
    if let Some(name) = std::env::var_os("FLOE_SAVE_FOLDER") {
        let directory = Path::new(FIXTURES).join(name);
        fs::create_dir_all(&directory).unwrap();
        fs::copy(archive, directory.join(archive.file_name().unwrap())).unwrap();
    }
}

/// Unpacks a fixture. Returns an unstarted agent on its data directory and the expected state summary.
fn unpack(world: &World, archive: &Path) -> (Arc<Agent>, Value) {
    let fixture_dir = world.dir().join("unpacked");
    fs::create_dir(&fixture_dir).unwrap();
    run(world.program("tar", &["-xzf", archive.to_str().unwrap(), "-C", fixture_dir.to_str().unwrap()])).ok();
    let summary = serde_json::from_slice(&fs::read(fixture_dir.join("told.json")).unwrap()).unwrap();
    (agent_without_gc(world, "a", &fixture_dir.join("a.kek")).set(|c| c["data_dir"] = json!(fixture_dir.join("data"))).build(), summary)
}

/// Checks that this build reads the whole fixture and keeps operating on it.
fn check_fixture(archive: &Path) {
    world(|world| {
        let (agent, mut expected) = unpack(world, archive);
        let mut found = server_only_summary(world, &agent);
        if expected["version"] != CLUSTER_VERSION {
            // Rows may have gained fields since then, which changes the digest. Everything else must match.
            for summary in [&mut expected, &mut found] {
                ["version", "digest"].iter().for_each(|field| summary[*field] = Value::Null);
            }
        }
        assert_eq!(found, expected, "left: what this build reads, right: what was written");
        agent.start();
        let api = agent.api();
        api.wait("the same node is ready", "/v1/nodes", |nodes| {
            (nodes.as_array()?.len() == 1 && nodes[0]["ID"] == expected["nodes"][0]["ID"] && nodes[0]["Status"] == "ready").then_some(())
        });
        let old = expected["allocations"].as_array().unwrap().iter().find(|a| a["JobID"] == "web").unwrap();
        let alloc = id(old);
        eventually("the web task runs again", || {
            let pid = agent.try_task_pid(&alloc, "t")?;
            Path::new(&format!("/proc/{pid}")).exists().then_some(())
        });
        eventually("all volumes are ready", || {
            let volumes = api.get("/v1/volumes");
            volumes.as_array()?.iter().all(|v| v["State"] == "ready").then_some(())
        });
        write_retrying(&agent, "by-a-later-build");
        api.run(&batch("again", "echo again"));
        keyring(world, &agent, &["rotate", "-full"]).ok();
        wait_keys_settled(&agent);
        agent.kill();
        agent.start();
        let jobs = api.get("/v1/jobs");
        let names: Vec<&str> = jobs.as_array().unwrap().iter().map(|j| text(&j["ID"])).collect();
        assert_eq!(names, ["after-the-snapshot", "again", "by-a-later-build", "done", "gone", "idle", "web"]);
    });
}

#[test]
fn a_data_folder_of_any_version_is_read_whole_and_goes_on() {
    let temp_dir = tempfile::tempdir().unwrap();
    let created = temp_dir.path().join("folder.tar.gz");
    world(|world| assert!(fs::copy(create_fixture(world), &created).unwrap() > 0));
    let current = Path::new(FIXTURES).join(CLUSTER_VERSION.to_string()).join("folder.tar.gz");
    save_fixture(&created);
    assert!(
        current.is_file(),
        "version {CLUSTER_VERSION} has no fixture for later builds to read: FLOE_SAVE_FOLDER={CLUSTER_VERSION} cargo test -p floe --test e2e data_dirs::"
    );
    check_fixture(&created);
    for version in fs::read_dir(FIXTURES).unwrap().map(|e| e.unwrap().path()).filter(|p| p.is_dir()) {
        let archive = version.join("folder.tar.gz");
        let size = fs::metadata(&archive).unwrap().len();
        assert!(size < MAX_FIXTURE_BYTES, "{} has {size} bytes, which is too large for the repository", archive.display());
        eprintln!("{}", archive.display());
        check_fixture(&archive);
    }
}

/// The contents of all files under a directory, with two exceptions: the lock file, where every starting agent writes its PID, and the Raft
/// log, where redb records each open. The log is compared through the server's state summary instead.
fn file_contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(|e| e.unwrap()) {
        if entry.file_type().unwrap().is_dir() {
            found.extend(file_contents(&entry.path()));
        } else if entry.file_type().unwrap().is_file() && !["lock", "raft.redb"].contains(&entry.file_name().to_str().unwrap()) {
            found.insert(entry.path(), fs::read(entry.path()).unwrap());
        }
    }
    found
}

#[test]
fn data_dir_of_a_newer_version_is_rejected_and_not_modified() {
    world(|world| {
        let current = Path::new(FIXTURES).join(CLUSTER_VERSION.to_string()).join("folder.tar.gz");
        let (agent, expected) = unpack(world, &current);
        let snapshots = agent.data().join("server/snapshots");
        let snapshot = fs::read_dir(snapshots).unwrap().map(|e| e.unwrap().path()).find(|p| p.extension().is_some_and(|e| e == "snap"));
        let snapshot = snapshot.expect("the fixture has a snapshot");
        let bytes = fs::read(&snapshot).unwrap();
        // The format version follows an eight-byte magic number.
        let mut newer = bytes.clone();
        let version = u32::from_be_bytes(newer[8..12].try_into().unwrap());
        newer[8..12].copy_from_slice(&(version + 1).to_be_bytes());
        fs::write(&snapshot, &newer).unwrap();
        let before = file_contents(agent.data());
        let stderr = run(agent.base_command())
            .fails(1, &[&format!("has format {}, but this build reads up to {version}", version + 1), "upgrade floe on this server"]);
        assert!(stderr.contains(snapshot.file_name().unwrap().to_str().unwrap()), "{stderr}");
        let after = file_contents(agent.data());
        let changed: Vec<_> = before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
        assert!(changed.is_empty(), "changed by an agent that refused to start: {changed:?}");
        // A build that supports the format (simulated by restoring the original bytes) finds nothing missing.
        fs::write(&snapshot, bytes).unwrap();
        assert_eq!(server_only_summary(world, &agent), expected);
    });
}
