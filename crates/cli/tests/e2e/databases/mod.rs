//! Dumps, drills, undoing a restore, shared volumes and `floe node replace`. Scripts inject the faults here; `slow` has real databases.

pub(crate) mod slow;
mod uploads;

use crate::{
    agent::Agent,
    api::text,
    app_sequences::project::{Cluster, Project},
    volume_backups::fixtures::{Repository, assert_contains, wait_for_start, writer},
    world::{World, eventually, world},
};
use serde_json::json;
use std::fs;

fn with_commands(dump: &str, load: &str, rest: &str) -> Project {
    let commands = format!(r#"dump = [ "sh" "-ec" "{dump}" ]; load = [ "sh" "-ec" "{load}" ]; check = [ "grep" "good" "/data/rows" ];"#);
    Project {
        extra: format!(r#"job.db.group.db.backup = {{ schedule = "manual"; {commands} {rest} }};"#),
        ..Project::new("shop", true, false)
    }
}

const DUMP: &str = "cat /data/rows";
const LOAD: &str = "if grep eth0 /proc/net/dev; then exit 9; fi; cat >/data/rows";

/// Kills a node with its tasks, and waits until the servers have given it up.
fn lose(world: &World, agent: &Agent) {
    let node = agent.name();
    let allocs = agent.api().get("/v1/allocations?namespace=*");
    let running = allocs.as_array().unwrap().iter().filter(|alloc| alloc["NodeName"] == node && alloc["ClientStatus"] == "running");
    let tasks = running.flat_map(|alloc| alloc["TaskStates"].as_object().unwrap().keys().map(|task| (text(&alloc["ID"]), task.as_str())));
    crate::storage::power_off(agent, &tasks.collect::<Vec<_>>());
    let is_lost = |found: &serde_json::Value| found["Name"] == node && found["Status"] != "ready";
    eventually("the node is lost", || world.floe(&["node", "status", "-json"]).json().as_array()?.iter().any(is_lost).then_some(()));
}

#[test]
fn a_bad_dump_or_load_displaces_nothing() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, LOAD, "keep_last = 1;");
        cluster.sh(&shop, "floe deploy").ok();
        let saved = cluster.database(&shop).insert("good");
        cluster.sh(&shop, "floe volume backup data; floe volume backup data").ok();
        let live = cluster.database(&shop).insert("later");
        for (dump, error) in
            [("echo part; exec >&-; sleep 2; false", "dump command"), ("true", "wrote nothing"), ("echo part; sleep 99", "timeout")]
        {
            let broken = with_commands(dump, LOAD, r#"keep_last = 1; timeout = "4s";"#);
            cluster.sh(&broken, "floe deploy; floe volume backup data").fails(1, &[error]);
        }
        cluster.sh(&shop, "floe volume repository prune").ok();
        assert_eq!(cluster.sh(&shop, "floe volume backups -json").json().as_array().unwrap().len(), 1);
        assert_eq!(cluster.sh(&shop, "floe volume dump data").ok(), saved);
        let snapshots = cluster.repository.as_ref().unwrap().restic(world, &["snapshots", "--json"]).ok();
        assert_eq!((snapshots.matches("confirms=").count(), snapshots.contains("floe-volume")), (1, false));

        let broken = with_commands(DUMP, "head -c 2 >/data/rows; echo broken >&2; false", "");
        let before = cluster.database(&shop);
        cluster.sh(&broken, "floe deploy; floe volume restore -yes data").fails(1, &["load command", "broken"]);
        assert_eq!(cluster.database(&shop), before);

        cluster.sh(&shop, "floe volume restore -yes -undo data").fails(1, &["no restore has kept"]);
        cluster.sh(&shop, "floe deploy; floe volume restore -yes data").ok();
        for (line, rows) in
            [("true", &saved), ("floe volume restore -yes -undo data", &live), ("floe volume restore -yes -undo data", &saved)]
        {
            cluster.sh(&shop, line).ok();
            assert_eq!(&cluster.database(&shop).rows, rows);
        }
    });
}

#[test]
fn a_load_that_meets_a_restart_of_the_agent_fails() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, "cat >>/data/rows; echo half >>/data/rows; sleep 999", "");
        cluster.sh(&shop, "floe deploy").ok();
        let rows = cluster.database(&shop).insert("good");
        let started = cluster.sh(&shop, "floe volume backup data >&2; floe volume restore -yes -detach -json data").json();
        eventually("the load has begun", || cluster.databases(&shop).iter().any(|own| own.rows.contains("half")).then_some(()));
        cluster.agent.kill();
        cluster.agent.start();
        cluster.sh(&shop, &format!("floe volume operation status -monitor {}", started["ID"])).fails(1, &["interrupted"]);
        assert_eq!(cluster.database(&shop).rows, rows);
    });
}

#[test]
fn a_failed_drill_is_a_problem_until_one_works() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, LOAD, r#"drill = "* * * * * * *";"#);
        cluster.sh(&shop, "floe deploy").ok();
        cluster.database(&shop).insert("bad");
        cluster.sh(&shop, "floe volume backup data").ok();
        let api = cluster.agent.api();
        let has_problem = || api.get("/v1/problems?namespace=shop").to_string().contains("drill-failed");
        eventually("the scheduled drill fails", || has_problem().then_some(()));

        let shop = with_commands(DUMP, LOAD, "");
        cluster.sh(&shop, "floe deploy; while floe volume operation list | grep running; do sleep 1; done").ok();
        cluster.database(&shop).insert("good");
        let output = cluster.sh(&shop, "floe volume backup -consistency stop data; floe volume drill data; floe app status").ok();
        assert_contains(&output, &["passed its check", "Last Drill", "worked "]);
        eventually("the problem ends", || (!has_problem()).then_some(()));
    });
}

#[test]
fn a_dump_is_loaded_into_a_host_volume_that_is_a_mount_point() {
    world(|world| {
        let data = world.dir().join("disk");
        let node = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data);
        crate::command::run(world.program("mount", &["--bind", data.to_str().unwrap(), data.to_str().unwrap()])).ok();
        let agent = node.start();
        let block =
            json!({ "Schedule": "manual", "Dump": ["cat", "/data/rows"], "Load": ["tee", "/data/rows"], "Check": ["ls", "/data/rows"] });
        let job = writer("db", "data").group(|group| group["Backup"] = block);
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        fs::write(data.join("rows"), "saved").unwrap();
        world.floe(&["volume", "backup", "data"]).ok();
        fs::write(data.join("rows"), "later").unwrap();
        world.floe(&["volume", "drill", "data"]).ok();
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "later");
        assert_contains(&world.floe(&["volume", "restore", "-yes", "data"]).ok(), &["previous content is deleted"]);
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "saved");
    });
}

#[test]
fn a_compose_project_follows_its_dump_to_another_node() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let doomed = world.agent("n2").client_of(&cluster.agent).backs_up_to(cluster.repository.as_ref().unwrap()).start();
        let wiki = Project { has_dumps: true, ..Project::new("wiki", true, true) };
        cluster.sh(&wiki, "floe deploy -node n2").ok();
        let rows = cluster.database(&wiki).insert("saved");
        cluster.sh(&wiki, "floe volume backup wiki_data; floe node replace n2 -with n1 -yes").fails(1, &["is up"]);
        lose(world, &doomed);
        cluster.sh(&wiki, "floe node replace n2 -with n1").fails(1, &["-yes"]);
        cluster.sh(&wiki, "floe node replace n2 -with n1 -yes; floe node replace n2 -with n1 -yes; floe deploy").ok();
        let database = cluster.database(&wiki);
        assert_eq!((database.rows, database.schema), (rows, vec![1]));
    });
}
