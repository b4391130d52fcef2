//! Jobs wait for a volume whose data is missing, foreign or superseded.

mod slow;

use crate::{
    agent::Agent,
    api::{id, text},
    containers::docker,
    images::registry::Registry,
    job::Job,
    volume_backups::fixtures::{assert_contains, dynamic_volume, wait_for_start, writer},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A server that misses its clients soon.
fn server(world: &World) -> crate::agent::AgentBuilder<'_> {
    world.agent("s").server_only().set(|c| (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("2s"), json!("8s")))
}

fn directory(world: &World, node: &str) -> PathBuf {
    world.dir().join(format!("{node}.volume"))
}

/// A client with the static volume `data`.
fn client(world: &World, server: &Agent, name: &str) -> Arc<Agent> {
    world.agent(name).client_of(server).static_volume("data", &directory(world, name)).start()
}

/// Waits until the node's record of a volume has `field`, and returns that.
fn recorded(agent: &Agent, volume: &str, field: &str) -> Value {
    eventually(&format!("{} records {field} of {volume}", agent.name()), || {
        let file: Value = serde_json::from_slice(&fs::read(agent.data().join("volume_data.json")).ok()?).unwrap();
        let record = file["records"].as_array()?.iter().find(|record| record["Volume"]["Name"] == volume)?;
        record.pointer(field).filter(|value| !value.is_null()).cloned()
    })
}

pub(crate) fn data_id(agent: &Agent, volume: &str) -> Value {
    recorded(agent, volume, "/Expected/ID")
}

/// Leaves an empty directory in the volume's place, like a disk that is not mounted. Returns where the data is.
fn remove_disk(volume: &Path) -> PathBuf {
    let disk = volume.with_extension("disk~");
    fs::rename(volume, &disk).unwrap();
    fs::create_dir(volume).unwrap();
    std::os::unix::fs::chown(volume, Some(65_534), Some(65_534)).unwrap();
    disk
}

fn open_problem(server: &Agent, kind: &str) -> Option<Value> {
    server.api().get("/v1/problems").as_array().unwrap().iter().find(|p| p["Kind"] == kind && p["EndTime"].is_null()).cloned()
}

fn problem(server: &Agent, kind: &str) -> Value {
    eventually(kind, || open_problem(server, kind))
}

fn run_command_of(world: &World, problem: &Value) {
    assert_contains(&world.floe(&text(&problem["Command"]).split(' ').skip(1).chain(["-yes"]).collect::<Vec<_>>()).ok(), &["Accepted"]);
}

fn wait_for_refusal(server: &Agent, job: &Job, reason: &str) -> Value {
    let is_waiting = |alloc: &Value| alloc["TaskStates"]["t"]["State"] == "pending" && alloc["TaskStates"].to_string().contains(reason);
    eventually(reason, || server.api().allocs(job).into_iter().find(is_waiting))
}

/// Makes the scheduler choose a node unless something else decides.
fn preferring(job: Job, node: &str) -> Job {
    job.set(|j| j["Affinities"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node, "Weight": 100 }]))
}

#[test]
fn a_task_waits_for_its_disk_and_starts_when_it_is_back() {
    world(|world| {
        let (data, other) = (directory(world, "n1"), directory(world, "other"));
        let agent = world.agent("n1").static_volume("data", &data).static_volume("other", &other).start();
        let (job, neighbour) = (writer("db", "data").kind("system").restarts(0, 100), writer("neighbour", "other"));
        for (job, volume) in [(&job, "data"), (&neighbour, "other")] {
            agent.api().submit(job);
            wait_for_start(&agent, job, 1);
            data_id(&agent, volume);
            agent.api().stop(job);
        }
        assert_eq!(fs::read_dir(&data).unwrap().count(), 2, "the volume has only the task's files");
        world.floe(&["volume", "accept", "-yes", "data"]).fails(1, &["nothing to accept"]);

        let disk = remove_disk(&data);
        agent.api().submit(&job);
        let waiting = wait_for_refusal(&agent, &job, "lacks its data");
        fs::rename(&other, &data).unwrap();
        wait_for_refusal(&agent, &job, "holds other data");
        fs::rename(&data, &other).unwrap();
        fs::rename(disk, &data).unwrap();
        let started = wait_for_start(&agent, &job, 2);
        assert_eq!((id(&started), &started["TaskStates"]["t"]["Restarts"]), (id(&waiting), &json!(0)));
        let node = agent.api().get(&format!("/v1/node/{}", text(&started["NodeID"])));
        assert!(!node.to_string().contains("neighbour"), "the node's row names no job: {node}");
    });
}

#[test]
fn lost_dynamic_and_named_data_is_given_up_only_by_the_operator() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let script = "trap 'exit 0' TERM INT; echo >>/data/starts; echo start $(busybox wc -l </data/starts).; sleep 10000 & wait";
        let mount = json!({ "source": "state", "target": "/data" });
        let named = docker(world, &registry, "named", json!({}), script).kind("service").task(|t| t["Config"]["mount"] = mount);
        let dynamic = dynamic_volume(world, "data", "n1");
        for (job, volume, path) in
            [(named, "state", agent.data().join("named_volumes/default/state")), (writer("db", "data"), "data", dynamic)]
        {
            agent.api().submit(&job);
            wait_for_start(&agent, &job, 1);
            let old = data_id(&agent, volume);
            agent.api().stop(&job);
            remove_disk(&path);
            agent.api().submit(&job);
            wait_for_refusal(&agent, &job, "lacks its data");
            let found = problem(&agent, "volume-data-missing");
            assert_contains(&found.to_string(), &[path.to_str().unwrap(), "on node n1", job.id()]);
            assert_contains(&world.floe(&["volume", "status", volume]).ok(), &["lacks its data"]);
            world.floe(&["volume", "accept", volume]).fails(1, &["even if it is empty", "-yes"]);
            if volume == "state" {
                run_command_of(world, &found);
            } else {
                let claims = world.floe(&["volume", "claim", "list", "-json", "-job", "db"]).json();
                world.floe(&["volume", "claim", "delete", &id(&claims[0])]).ok();
            }
            wait_for_start(&agent, &job, 1);
            eventually("the problem ends", || open_problem(&agent, "volume-data-missing").is_none().then_some(()));
            assert_ne!(data_id(&agent, volume), old);
        }
    });
}

#[test]
fn disposable_and_shared_volumes_need_no_data() {
    world(|world| {
        let (cache, shared) = (directory(world, "cache"), directory(world, "shared"));
        let agent = world.agent("n1").static_volume("cache", &cache).static_volume("shared", &shared);
        let agent = agent.set(|c| c["client"]["host_volume"]["shared"]["shared"] = json!(true)).start();
        let disposable = writer("cache", "cache").group(|g| g["Disconnect"] = json!({ "LostAfter": 0 }));
        for (job, path) in [(disposable, cache), (writer("shared", "shared"), shared)] {
            agent.api().submit(&job);
            wait_for_start(&agent, &job, 1);
            data_id(&agent, "cache");
            agent.api().stop(&job);
            remove_disk(&path);
            agent.api().submit(&job);
            wait_for_start(&agent, &job, 1);
        }
    });
}

#[test]
fn the_volume_of_a_running_task_is_adopted_without_a_restart() {
    world(|world| {
        let agent = world.agent("n1").static_volume("data", &directory(world, "n1"));
        // Like an older build, the agent marks no shared volume.
        let agent = agent.set(|c| c["client"]["host_volume"]["data"]["shared"] = json!(true)).older_build().start();
        let job = writer("db", "data");
        let alloc = agent.api().run_one(&job);
        let pid = agent.task_pid(&alloc, "t");
        agent.terminate();
        assert!(!agent.data().join("volume_data.json").exists());
        agent.reconfigure(|c| c["client"]["host_volume"]["data"]["shared"] = json!(false));
        agent.upgrade();
        agent.start();
        data_id(&agent, "data");
        assert_eq!(recorded(&agent, "data", "/Writers/0/JobID"), "db");
        assert_eq!((id(&wait_for_start(&agent, &job, 1)), agent.task_pid(&alloc, "t")), (alloc, pid));
    });
}

#[test]
fn a_renamed_job_or_group_follows_the_data() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        client(world, &server, "a");
        let (old, new) = (writer("db", "data"), preferring(writer("postgres", "data"), "b"));
        server.api().submit(&old);
        wait_for_start(&server, &old, 1);
        client(world, &server, "b");
        server.api().stop(&old);
        world.floe(&["node", "eligibility", "-disable", "a"]).ok();
        assert_contains(&server.api().evaluate(&new).to_string(), &["the data is on node a"]);
        world.floe(&["node", "eligibility", "-enable", "a"]).ok();
        assert_eq!(wait_for_start(&server, &new, 2)["NodeName"], "a");

        let regrouped = new.group(|g| g["Name"] = json!("renamed"));
        world.floe(&["node", "eligibility", "-disable", "a"]).ok();
        assert_contains(&server.api().evaluate(&regrouped).to_string(), &["the data is on node a"]);
        world.floe(&["node", "eligibility", "-enable", "a"]).ok();
        assert_eq!(wait_for_start(&server, &regrouped, 3)["NodeName"], "a");
        assert_eq!(world.floe(&["volume", "claim", "list", "-json", "-job", "postgres"]).json().as_array().unwrap().len(), 1);

        let unrelated = preferring(writer("other", "data"), "b");
        server.api().submit(&unrelated);
        assert_eq!(wait_for_start(&server, &unrelated, 1)["NodeName"], "b");
    });
}
