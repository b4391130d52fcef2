//! A volume has one writer at a time, `stop_first` holds across nodes, and a revoked node stops writing.

mod databases;

use crate::{
    agent::Agent,
    api::{Api, id, text},
    cluster::{fast_autopilot, wait_voters},
    containers::docker,
    files::{cluster, owner_and_other},
    images::registry::Registry,
    job::{Job, seconds, service},
    plan_effects::floe_job,
    storage::power_off,
    volumes::{mount_at_data, writable_dir},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path, sync::Arc};

/// Logs its start and end in `$DIR`, and prints the log. Its shutdown lasts as long as `/local/hold` exists.
const SCRIPT: &str = "trap 'while [ -e /local/hold ]; do sleep 0.1; done; echo end >>$DIR/log; exit 0' INT TERM; \
    echo start >>$DIR/log; echo $(cat $DIR/log) ready; while :; do sleep 0.1; done";
const EXIT: &str = "Waiting for the exit of allocation";
const OVERLAP: &str = "may write host volume \"data\" at the same time";
const EXCLUDED: &str = "cannot share single-writer host volume \"data\"";

fn logging_in(dir: &str, job: Job) -> Job {
    job.task(|t| (t["Env"], t["KillTimeout"]) = (json!({ "DIR": dir }), json!(seconds(80))))
}

fn writer(name: &str) -> Job {
    mount_at_data(logging_in("/data", service(name, SCRIPT)), "data")
}

fn with_mode(job: Job, mode: &str) -> Job {
    job.group(|g| g["Volumes"]["v"]["AccessMode"] = json!(format!("single-node-{mode}-writer")))
}

fn renamed(job: Job) -> Job {
    job.group(|g| g["Name"] = json!("renamed"))
}

fn updated(job: Job) -> Job {
    job.task(|t| t["Env"]["VERSION"] = json!("2"))
}

/// Offers one directory as the volumes "data" and "alias".
fn offer(world: &World, config: &mut Value) {
    let path = writable_dir(world, "data");
    config["client"]["host_volume"] = json!({ "data": { "path": path }, "alias": { "path": path } });
    config["client"]["max_kill_timeout"] = json!("80s");
}

fn node(world: &World) -> Arc<Agent> {
    world.agent("n1").set(|c| offer(world, c)).start()
}

fn run(api: &Api, job: &Job) -> String {
    let alloc = api.run_one(job);
    api.wait_output(&alloc, "t", "ready");
    alloc
}

/// Keeps a task from exiting until the returned function is called.
fn hold(agent: &Agent, alloc: &str) -> impl FnOnce() + use<> {
    let path = agent.data().join(format!("alloc/{alloc}/t/local/hold"));
    fs::write(&path, "").unwrap();
    move || fs::remove_file(path).unwrap()
}

/// Waits for a pending allocation of `job` that has this task event.
fn waiting(api: &Api, job: &Job, event: &str) -> String {
    let waits = |a: &&Value| a["ClientStatus"] == "pending" && a["TaskStates"].to_string().contains(event);
    api.wait(event, &job.path("/allocations"), |all| all.as_array()?.iter().find(waits).map(id))
}

/// Runs `old`, and checks that the job that `replace` submits starts only when that has exited.
fn assert_in_turn(agent: &Agent, old: &Job, replace: impl FnOnce(&Api) -> Job) {
    let api = agent.api();
    let release = hold(agent, &run(&api, old));
    let new = waiting(&api, &replace(&api), EXIT);
    release();
    assert_eq!(api.wait_output(&new, "t", "ready"), "start end start ready\n");
}

fn submit(api: &Api, job: Job) -> Job {
    api.submit(&job);
    job
}

fn printed(world: &World, arguments: &[&str], job: &Job) -> String {
    let outcome = floe_job(world, arguments, job);
    assert!(matches!(outcome.code, Some(0 | 1)), "{outcome:#?}");
    outcome.stdout + &outcome.stderr
}

fn wait_problem(api: &Api, kind: &str, part: &str) {
    api.wait(part, "/v1/problems", |all| all.as_array()?.iter().any(|p| p["Kind"] == kind && p.to_string().contains(part)).then_some(()));
}

fn log(world: &World) -> String {
    fs::read_to_string(world.dir().join("data/log")).unwrap()
}

#[test]
fn a_renamed_group_waits_on_a_static_volume() {
    world(|world| assert_in_turn(&node(world), &writer("db"), |api| submit(api, renamed(writer("db")))));
}

#[test]
fn a_renamed_single_writer_waits_on_a_dynamic_volume() {
    world(|world| {
        let (agent, job) = (world.start_agent("n1"), with_mode(writer("db"), "single"));
        agent.api().put("/v1/volume/host/create", &json!({ "Volume": { "Name": "data", "Parameters": { "mode": "0777" } } }));
        assert_in_turn(&agent, &job, |api| submit(api, renamed(job.clone())));
    });
}

#[test]
fn a_renamed_group_waits_on_a_named_volume() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let job = logging_in("/data", docker(world, &registry, "db", json!({}), SCRIPT).kind("service"));
        let mounting = |source: &str| job.clone().task(|t| t["Config"]["mount"] = json!({ "source": source, "target": "/data" }));
        assert_in_turn(&agent, &mounting("db-0"), |api| submit(api, renamed(mounting("db-${NOMAD_ALLOC_INDEX}"))));
    });
}

#[test]
fn a_job_that_runs_again_waits_for_its_stopped_allocation() {
    world(|world| {
        assert_in_turn(&node(world), &writer("db"), |api| {
            world.floe(&["job", "stop", "-detach", "db"]).ok();
            api.wait("the stop is scheduled", "/v1/job/db/allocations", |all| (all[0]["DesiredStatus"] == "stop").then_some(()));
            submit(api, writer("db"))
        });
    });
}

#[test]
fn a_renamed_job_waits_for_a_purged_one_across_an_agent_restart() {
    world(|world| {
        let agent = node(world);
        assert_in_turn(&agent, &writer("db"), |api| {
            world.floe(&["job", "stop", "-detach", "-purge", "db"]).ok();
            world.floe(&["system", "gc"]).ok();
            waiting(api, &submit(api, writer("second")), EXIT);
            agent.kill();
            agent.start();
            // The wait of this job can only have been reported by the new agent.
            api.stop(&writer("second"));
            submit(api, writer("third"))
        });
    });
}

#[test]
fn a_job_waits_for_an_allocation_that_a_restored_snapshot_lacks() {
    world(|world| {
        let (agent, file) = (node(world), world.dir().join("before.snap"));
        world.floe(&["operator", "snapshot", "save", file.to_str().unwrap()]).ok();
        assert_in_turn(&agent, &writer("db"), |api| {
            world.floe(&["operator", "snapshot", "restore", file.to_str().unwrap()]).ok();
            submit(api, writer("db"))
        });
    });
}

#[test]
fn a_job_waits_for_a_writer_whose_stop_has_not_reached_the_node() {
    world(|world| {
        let registry = Registry::start();
        assert_in_turn(&node(world), &writer("db"), |api| {
            // The servers withhold the stop while the replacement, which has no volume, fails to fetch its image.
            api.evaluate(&service("db", "true").driver("docker").task(|t| t["Config"]["image"] = json!(registry.name("missing:v1"))));
            let job = submit(api, writer("heir"));
            waiting(api, &job, "which writes the same volume");
            world.floe(&["job", "stop", "-detach", "db"]).ok();
            job
        });
    });
}

#[test]
fn a_job_waits_for_the_poststop_task_of_an_allocation_that_ended_by_itself() {
    world(|world| {
        let job = writer("import").kind("batch").group(|g| {
            let mut main = g["Tasks"][0].clone();
            (main["Name"], main["Config"]["args"][1]) = (json!("main"), json!("true"));
            g["Tasks"].as_array_mut().unwrap().push(main);
        });
        let job = job.task(|t| t["Lifecycle"] = json!({ "Hook": "poststop" }));
        let job = job.script("echo start >>/data/log; echo ready; until [ -e /data/done ]; do sleep 0.1; done; echo end >>/data/log");
        let api = node(world).api();
        run(&api, &job);
        let new = waiting(&api, &submit(&api, writer("db")), EXIT);
        world.file("data/done", "");
        assert_eq!(api.wait_output(&new, "t", "ready"), "start end start ready\n");
    });
}

#[test]
fn a_single_writer_excludes_a_canary_and_a_second_instance_and_can_be_updated() {
    world(|world| {
        let (api, job) = (node(world).api(), with_mode(writer("db"), "single"));
        run(&api, &job);
        let output = printed(world, &["run", "-detach"], &job.clone().copies(2));
        assert!(output.contains(EXCLUDED), "{output}");
        assert!(api.evaluate(&job.clone().copies(2))["FailedTGAllocs"].to_string().contains("that nobody else writes"));
        wait_problem(&api, "placement-blocked", "that nobody else writes");
        for (key, value, remedy) in [("Canary", json!(1), "remove canary"), ("Order", json!("start_first"), "remove order")] {
            floe_job(world, &["run", "-detach"], &updated(job.clone()).set(|j| j["Update"][key] = value))
                .fails(1, &["single writer", remedy]);
        }
        assert_eq!(api.allocs(&job).len(), 1);
        run(&api, &updated(job));
        assert_eq!(log(world), "start\nend\nstart\n");
    });
}

#[test]
fn the_node_enforces_a_single_writer_that_the_servers_know_by_another_name() {
    world(|world| {
        let (api, job) = (node(world).api(), with_mode(writer("db"), "single"));
        run(&api, &job);
        let new = waiting(&api, &submit(&api, mount_at_data(writer("other"), "alias")), "Waiting for single-writer");
        wait_problem(&api, "placement-blocked", "(db.g[0]) writes");
        let reader = mount_at_data(service("reader", "echo ready; exec sleep 1000"), "data");
        run(&api, &reader.group(|g| g["Volumes"]["v"]["ReadOnly"] = json!(true)));
        api.stop(&job);
        assert_eq!(api.wait_output(&new, "t", "ready"), "start end start ready\n");
    });
}

#[test]
fn other_overlaps_get_a_warning() {
    world(|world| {
        let (api, job) = (node(world).api(), writer("db"));
        run(&api, &job);
        let second_group = renamed(job.clone()).json()["TaskGroups"][0].clone();
        for (job, writers) in [
            (job.clone().copies(2), "its 2 allocations"),
            (job.clone().set(|j| j["Update"]["Canary"] = json!(1)), "a canary and the old allocation"),
            (job.clone().set(|j| j["Update"]["Order"] = json!("start_first")), "the new and the old allocation"),
            (job.clone().set(|j| j["TaskGroups"].as_array_mut().unwrap().push(second_group)), "it and group \"g\""),
            (writer("other"), "it and job \"db\""),
        ] {
            let output = printed(world, &["plan"], &job);
            assert!(output.contains(&format!("{writers} {OVERLAP}")), "{output}");
        }
        for job in [
            updated(job.clone()),
            renamed(job.clone()),
            with_mode(job.clone().copies(2), "multi"),
            job.clone().copies(2).group(|g| g["Volumes"]["v"]["PerAlloc"] = json!(true)),
            job.copies(2).group(|g| g["Constraints"] = json!([{ "Operand": "distinct_hosts", "RTarget": "true" }])),
            writer("reader").task(|t| t["VolumeMounts"][0]["ReadOnly"] = json!(true)),
        ] {
            let output = printed(world, &["plan"], &job);
            assert!(output.contains("dry run") && !output.contains("may write"), "{output}");
        }
        world.floe(&["job", "scale", "-detach", "db", "2"]).fails(0, &[OVERLAP]);
        floe_job(world, &["run", "-detach"], &writer("other")).fails(0, &[OVERLAP]);
    });
}

#[test]
fn jobs_that_share_a_volume_run_together_and_roll() {
    world(|world| {
        let agent = node(world);
        let (api, shared) = (agent.api(), with_mode(writer("shared"), "multi"));
        let first = run(&api, &shared);
        let web = writer("web").copies(3).set(|j| j["Update"]["MaxParallel"] = json!(2));
        for version in [web.clone(), updated(web)] {
            for alloc in api.run(&version) {
                api.wait_output(&id(&alloc), "t", "ready");
            }
        }
        let release = hold(&agent, &first);
        run(&api, &renamed(shared));
        assert_eq!(api.alloc(&first)["ClientStatus"], "running", "declared multi-writers do not wait for each other");
        release();
    });
}

#[test]
fn stop_first_holds_across_nodes_until_the_old_one_is_down() {
    world(|world| {
        let (server, clients) = cluster(world);
        let (api, job) = (server.api(), logging_in("/local", service("queue", SCRIPT)));
        let mut current = run(&api, &job);
        let (first, second) = owner_and_other(&clients, &api.alloc(&current));
        let on = |node: &Agent| {
            let constraint = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node.name() }]);
            job.clone().set(|j| (j["Constraints"], j["Update"]["Order"]) = (constraint, json!("stop_first")))
        };
        let mut moves = |from: &Agent, change: &dyn Fn()| {
            let release = hold(from, &current);
            change();
            let new = waiting(&api, &job, &format!("on node {}", from.name()));
            release();
            api.wait_output(&new, "t", "ready");
            assert_eq!(api.alloc(&current)["ClientStatus"], "complete");
            current = new;
        };
        moves(first, &|| drop(world.floe(&["node", "drain", "-enable", "-detach", first.name()]).ok()));
        world.floe(&["node", "drain", "-disable", first.name()]).ok();
        moves(second, &|| drop(api.submit(&on(first))));
        moves(first, &|| drop(api.submit(&renamed(on(second)))));

        let (release, pid) = (hold(second, &current), second.task_pid(&current, "t"));
        let new = waiting(&api, &submit(&api, renamed(on(first))), EXIT);
        world.floe(&["node", "revoke", second.name()]).ok();
        api.wait_output(&new, "t", "ready");
        release();
        wait_exit(pid);
        wait_cleanup(second, &current);
    });
}

fn wait_exit(pid: i32) {
    eventually("the task exits", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
}

/// Waits for the end of an allocation that the node cannot report.
fn wait_cleanup(agent: &Agent, alloc: &str) {
    eventually("the allocation is cleaned up", || (!agent.data().join(format!("client/shims/{alloc}.t")).exists()).then_some(()));
}

#[test]
fn a_machine_that_was_revoked_while_off_starts_no_task() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c1").client_of(&server).set(|c| offer(world, c)).start();
        let alloc = run(&server.api(), &writer("db").restarts(5, 1));
        power_off(&client, &[(&alloc, "t")]);
        world.floe(&["node", "revoke", "c1"]).ok();
        world.floe(&["system", "gc"]).ok();
        client.launch();
        wait_problem(&server.api(), "node-revoked", "Revoked node c1 is still running");
        wait_cleanup(&client, &alloc);
        assert_eq!(log(world), "start\n");
    });
}

#[test]
fn a_revoked_node_stops_its_writers_and_starts_nothing_after_a_reboot_without_servers() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c1").client_of(&server).set(|c| offer(world, c)).start();
        let db = run(&server.api(), &writer("db").restarts(5, 1));
        let web = run(&server.api(), &logging_in("/local", service("web", SCRIPT)).restarts(5, 1));
        world.floe(&["node", "revoke", "c1"]).ok();
        wait_cleanup(&client, &db);
        assert_eq!(log(world), "start\nend\n");
        server.kill();
        power_off(&client, &[(&web, "t")]);
        client.launch();
        wait_cleanup(&client, &web);
        assert_eq!(fs::read_to_string(client.data().join(format!("alloc/{web}/t/local/log"))).unwrap(), "start\n");
        server.start();
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_removed_server_stops_writing_until_it_is_added_again() {
        world(|world| {
            let first = fast_autopilot(world.agent("s1").server_only()).start();
            fast_autopilot(world.agent("s2")).joins(&first).start();
            let third = fast_autopilot(world.agent("s3")).joins(&first).set(|c| c["client"]["enabled"] = json!(true));
            let third = third.set(|c| offer(world, c)).start();
            wait_voters(&first, &["s1", "s2", "s3"]);
            let alloc = run(&first.api(), &writer("db"));
            let node = text(&first.api().alloc(&alloc)["NodeID"]).to_owned();
            world.floe(&["operator", "raft", "remove-peer", "-peer-id", &node]).ok();
            wait_cleanup(&third, &alloc);
            world.floe(&["operator", "raft", "add-peer", "-peer-id", &node, "-peer-address", &third.rpc()]).ok();
            eventually("the job runs again", || (log(world) == "start\nend\nstart\n").then_some(()));
            assert!(!third.data().join(format!("client/revoked.{node}")).exists());
        });
    }
}
