//! Node autoscaling, against a mock of Hetzner Cloud and with a script as the target.

pub(crate) mod cloud;
mod floating_ip;
mod user_data;

use crate::{
    agent::Agent,
    api::text,
    files::floe,
    images,
    job::{Job, service},
    world::{World, eventually, world},
};
use cloud::{Cloud, Fault};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, sync::Arc};

const USER_DATA: &str = r#"{"name": "{{name}}", "node_pool": "{{node_pool}}", "join_token": "{{join_token}}", "servers": {{servers}}}"#;

fn private_file(world: &World, name: &str, content: &str) -> PathBuf {
    let path = world.file(name, content);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    path
}

fn scaling(min: u64, max: u64, target: Value) -> Value {
    let check = json!({ "needed": { "query": "nodes-needed", "query_window": "1s", "strategy": { "pass-through": {} } } });
    let policy = json!({ "cooldown": "0s", "evaluation_interval": "1s", "check": check, "target": target });
    json!({ "workers": { "min": min, "max": max, "policy": policy } })
}

/// Builds the `autoscaler` block that scales the `workers` pool in the mock cloud. `extra` holds additional keys for the `hcloud` target.
fn autoscaler(world: &World, cloud: &Cloud, (min, max): (u64, u64), extra: Value) -> Value {
    let mut target = json!({ "server_types": ["cx23", "cx33"], "locations": ["fsn1"], "image": 4711, "user_data": USER_DATA });
    target.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    let hcloud = json!({ "address": cloud.url, "token_file": private_file(world, "hcloud.token", cloud::TOKEN) });
    json!({ "hcloud": hcloud, "scaling": scaling(min, max, json!({ "hcloud": target })) })
}

/// Starts a server that other hosts can reach, and the mock cloud on the same host.
fn reachable_server(world: &World, config: impl FnOnce(&Cloud) -> Value) -> (Arc<Agent>, Cloud) {
    let host = world.host();
    let cloud = host.run(Cloud::start);
    let server = world.agent("s").server_only().on(host).set(|c| c["autoscaler"] = config(&cloud)).start();
    server.api().put("/v1/node/pools", &json!({ "Name": "workers" }));
    (server, cloud)
}

/// Builds a job whose allocations each need more than half of a machine's memory.
fn large_job(id: &str, count: usize) -> Job {
    service(id, "exec sleep 1000").copies(count).set(|j| j["NodePool"] = json!("workers")).task(|t| t["Resources"]["MemoryMB"] = json!(600))
}

fn pool(server: &Agent) -> Value {
    server.api().try_get("/v1/scaling/pools").map(|pools| pools[0].clone()).unwrap_or_default()
}

fn find_event(server: &Agent, needle: &str) -> Option<Value> {
    pool(server)["Events"].as_array()?.iter().find(|event| text(&event["Message"]).contains(needle)).cloned()
}

fn wait_event(server: &Agent, needle: &str) -> Value {
    eventually(&format!("an event with {needle:?}"), || find_event(server, needle))
}

fn machines(server: &Agent) -> usize {
    pool(server)["Machines"].as_object().map_or(usize::MAX, serde_json::Map::len)
}

fn running(server: &Agent, job: &Job) -> usize {
    server.api().allocs(job).iter().filter(|alloc| alloc["ClientStatus"] == "running").count()
}

#[test]
fn blocked_jobs_create_machines_and_idle_machines_without_volumes_are_deleted() {
    world(|world| {
        let (server, cloud) = reachable_server(world, |cloud| autoscaler(world, cloud, (0, 5), json!({ "labels": { "cluster": "a" } })));
        let until = |what: &str, is_done: &dyn Fn() -> bool| {
            eventually(what, || {
                cloud.run_machines(world);
                is_done().then_some(())
            });
        };
        cloud.project().sold_out.push("cx23");
        cloud.project().add("database", json!({}));
        cloud.project().add("of-another-cluster", json!({ "floe-pool": "workers", "floe-machine": "workers-1", "cluster": "b" }));
        cloud.project().add("by-hand", json!({ "floe-pool": "workers", "floe-machine": "workers-2" }));
        let (api, job) = (server.api(), large_job("big", 2));
        api.submit(&job);
        until("both allocations run", &|| running(&server, &job) == 2);
        assert_eq!(cloud.project().requests.len(), 2, "{:#}", pool(&server));
        wait_event(&server, "(cx33 in fsn1; unavailable: cx23 in fsn1)");
        wait_event(&server, "server 3 has the pool's label but no record");
        let request = cloud.project().requests[&4].clone();
        assert_eq!(request["labels"], json!({ "cluster": "a", "floe-pool": "workers", "floe-machine": request["name"] }));

        let inventory = r#"{ cluster.name = "c"; hosts.s = { address = "10.77.0.1"; role = "server"; }; }"#;
        let inventory = world.file("hosts.nix", inventory);
        let diff = world.command(&["cluster", "diff", inventory.to_str().unwrap()]);
        let diff = World::in_netns("/run/netns/h1".as_ref(), || crate::command::run(diff));
        assert!(diff.code == Some(0) && !diff.stdout.contains("workers"), "the inventory must leave these machines alone: {diff:#?}");

        let node = pool(&server)["Machines"][text(&request["name"])]["NodeID"].clone();
        let volume = json!({ "Name": "data", "Type": "host", "PluginID": "mkdir", "NodeID": node });
        let volume = api.put("/v1/volume/host/create", &json!({ "Volume": volume }))["Volume"]["ID"].clone();
        api.stop(&job);
        until("one machine is removed", &|| machines(&server) == 1);
        wait_event(&server, "has the host volume \"data\"");
        assert_eq!(cloud.project().deleted, [5]);
        assert_eq!(api.get("/v1/nodes").as_array().unwrap().len(), 1, "the other node is purged");

        api.delete(&format!("/v1/volume/host/{}", text(&volume)));
        until("the other machine is removed", &|| machines(&server) == 0);
        cloud.run_machines(world);
        assert_eq!(cloud.project().servers.keys().collect::<Vec<_>>(), [&1, &2, &3]);
    });
}

#[test]
fn a_purged_jobs_named_volume_keeps_its_machine_until_it_is_deleted() {
    world(|world| {
        let (server, cloud) = reachable_server(world, |cloud| autoscaler(world, cloud, (0, 1), json!({})));
        let layout = world.dir().join("layout");
        images::image(world, "db").write_layout(&layout, "v1");
        let job = images::job("db", &format!("oci:{}:v1", layout.display()))
            .set(|j| j["NodePool"] = json!("workers"))
            .task(|t| t["Config"]["mount"] = json!([{ "type": "volume", "source": "rows", "target": "/data" }]));
        server.api().submit(&job);
        eventually("the job runs", || {
            cloud.run_machines(world);
            (running(&server, &job) == 1).then_some(())
        });
        server.api().delete(&job.path("?purge=true"));
        eventually("the autoscaler decides", || find_event(&server, "has the host volume \"rows\"").or(find_event(&server, "removed")));
        let floe = |args: &[&str]| {
            let command = world.command(args);
            World::in_netns("/run/netns/h1".as_ref(), || crate::command::run(command))
        };
        server.api().wait("the task stops", "/v1/allocations", |all| {
            all.as_array()?.iter().all(|alloc| alloc["ClientStatus"] == "complete").then_some(())
        });
        assert!(cloud.project().deleted.is_empty(), "the machine was deleted with its volume");

        floe(&["volume", "delete", "rows"]).ok();
        eventually("the machine is removed", || (machines(&server) == 0).then_some(()));
        cloud.run_machines(world);
        assert_eq!(cloud.project().deleted, [1]);
    });
}

#[test]
fn api_faults_become_events_and_leak_no_server() {
    world(|world| {
        let cloud = Cloud::start();
        cloud.project().faults = vec![Fault::FailedAction, Fault::LostResponse];
        let config = autoscaler(world, &cloud, (1, 1), json!({ "node_join_timeout": "3s" }));
        private_file(world, "hcloud.token", "a-wrong-token");
        let server = world.agent("s").server_only().set(|c| c["autoscaler"] = config).start();
        assert_eq!(wait_event(&server, "unable to authenticate (status 401")["Error"], true);
        assert_eq!(machines(&server), 0);

        private_file(world, "hcloud.token", cloud::TOKEN);
        wait_event(&server, "Hetzner failed to create its server: the host is broken");
        wait_event(&server, "found server 2, whose create request had no response");
        wait_event(&server, "did not use its join token within 3s");
        eventually("both servers are deleted", || (cloud.project().deleted == [1, 2]).then_some(()));
        assert_eq!(cloud.project().peak_servers, 1);
        let output = floe(world, &server, &["scaling", "pool", "workers"]).ok();
        let data: Value = serde_json::from_str(text(&cloud.project().requests[&2]["user_data"])).unwrap();
        assert!(output.contains("creating: min is 1") && !(output + &server.log()).contains(text(&data["join_token"])));
        floe(world, &server, &["scaling", "pool", "others"]).fails(1, &["no decision about node pool \"others\""]);
    });
}

#[test]
fn unsuitable_types_are_skipped_and_a_server_that_does_not_start_is_deleted() {
    world(|world| {
        let cloud = Cloud::start();
        cloud.project().faults = vec![Fault::FailedStart];
        cloud.project().refused = vec![
            ("cpx31", 422, "invalid_input", "unsupported location for server type"),
            ("ccx33", 403, "resource_limit_exceeded", "dedicated core limit exceeded"),
        ];
        let target = json!({ "server_types": ["cpx31", "ccx33", "cpx32"], "labels": { "a b": "c" } });
        let server = world.agent("s").server_only().set(|c| c["autoscaler"] = autoscaler(world, &cloud, (1, 1), target)).start();
        wait_event(
            &server,
            "server 1 (cpx32 in fsn1; unavailable: cpx31 in fsn1 (invalid_input: unsupported location for server type), ccx33 in fsn1",
        );
        wait_event(&server, "it did not start (action \"start_server\"");
        eventually("the server is deleted", || (cloud.project().deleted == [1]).then_some(()));
        assert!(server.log().contains("Hetzner refuses the label"));
    });
}

#[test]
fn a_dry_run_records_its_decision_and_creates_nothing() {
    world(|world| {
        let (server, cloud) = reachable_server(world, |cloud| autoscaler(world, cloud, (0, 5), json!({ "dry-run": "true" })));
        server.api().submit(&large_job("big", 2));
        wait_event(&server, "dry run: would create 1 machine: check \"needed\" measured 1");
        assert_eq!((cloud.project().create_times.len(), machines(&server)), (0, 0));
    });
}

#[test]
fn a_script_creates_and_deletes_machines() {
    world(|world| {
        let script = "#!/bin/sh\ncd \"$1\" && mkdir -p \"$3\" && cd \"$3\" || exit\ncase $2 in\nlist) ls ;;\ndelete) rm \"$4\" ;;\n\
                      create) [ -e ../failed ] || { touch ../failed; cat >&2; echo ' no quota' >&2; exit 3; }; cat >../new && mv ../new \"$4\" ;;\nesac\n";
        let target = json!({ "exec": { "command": private_file(world, "target", script), "args": [world.dir()] } });
        let (server, _) = reachable_server(world, |_| json!({ "scaling": scaling(0, 1, target) }));
        let job = large_job("big", 1);
        server.api().submit(&job);
        let failure = wait_event(&server, "no quota");
        assert!(text(&failure["Message"]).contains("exit status: 3") && text(&failure["Message"]).contains("\"***\""), "{failure}");
        let machine_file = eventually("a machine is created", || fs::read_dir(world.dir().join("workers")).ok()?.next()).unwrap().path();
        let machine = cloud::boot(world, "m1", &serde_json::from_slice(&fs::read(&machine_file).unwrap()).unwrap());
        eventually("the job runs", || (running(&server, &job) == 1).then_some(()));
        server.api().stop(&job);
        eventually("the machine is deleted", || (!machine_file.exists()).then_some(()));
        machine.terminate();
    });
}

mod slow {
    use super::*;
    use crate::cluster::{leader, three_servers_with};
    use std::{thread, time::Duration, time::Instant};

    #[test]
    fn max_is_respected_when_the_leader_dies_during_a_create_request() {
        world(|world| {
            let cloud = Cloud::start();
            let mut config = autoscaler(world, &cloud, (0, 2), json!({}));
            let checks = json!({ "many": { "strategy": { "fixed-value": { "value": 9 } } } });
            config["scaling"]["workers"]["policy"]["check"] = checks;
            private_file(world, "hcloud.token", "not-yet");
            let servers = three_servers_with(world, |c| c["autoscaler"] = config.clone());
            cloud.project().stalls = true;
            private_file(world, "hcloud.token", cloud::TOKEN);
            eventually("a request is in flight", || (cloud.project().servers.len() == 1).then_some(()));
            // Hide the created cloud server from the new leader at first, as if the create request were still in flight.
            let late = cloud.project().servers.remove(&1).unwrap();
            leader(&servers, &servers[0]).kill();
            cloud.project().stalls = false;
            let survivor = servers.iter().find(|server| server.is_running()).unwrap();
            wait_event(survivor, "at its max of 2 machines");
            cloud.project().servers.insert(1, late);
            wait_event(survivor, "found server 1");
            assert_eq!((cloud.project().create_times.len(), machines(survivor)), (2, 2));
        });
    }

    #[test]
    fn a_busy_machine_is_deleted_only_after_its_allocation_has_moved() {
        world(|world| {
            let (server, cloud) = reachable_server(world, |cloud| {
                let mut config = autoscaler(world, cloud, (2, 2), json!({}));
                config["scaling"]["workers"]["policy"]["check"] = json!({ "one": { "strategy": { "fixed-value": { "value": 1 } } } });
                config
            });
            let api = server.api();
            let spread = json!([{ "Attribute": "${node.unique.name}", "Weight": 100 }]);
            let job = large_job("small", 2).set(|j| j["Spreads"] = spread).task(|t| t["Resources"]["MemoryMB"] = json!(32));
            eventually("two machines join", || {
                cloud.run_machines(world);
                (api.get("/v1/nodes").as_array()?.iter().filter(|node| node["Status"] == "ready").count() == 2).then_some(())
            });
            api.submit(&job);
            eventually("both allocations run", || (running(&server, &job) == 2).then_some(()));
            let before = api.allocs(&job);
            assert_ne!(before[0]["NodeID"], before[1]["NodeID"]);

            server.terminate();
            server.reconfigure(|c| c["autoscaler"]["scaling"]["workers"]["min"] = json!(1));
            server.start();
            eventually("a machine is deleted", || (!cloud.project().deleted.is_empty()).then_some(()));
            let after = api.allocs(&job);
            let drained: Vec<_> = after.iter().filter(|alloc| alloc["DesiredTransition"]["Migrate"] == true).collect();
            assert!(matches!(drained[..], [alloc] if alloc["ClientStatus"] == "complete"), "{after:#?}");
            eventually("both run on the other machine", || {
                cloud.run_machines(world);
                (running(&server, &job) == 2 && machines(&server) == 1).then_some(())
            });
        });
    }

    #[test]
    fn rate_limits_and_sold_out_types_are_retried_with_backoff() {
        world(|world| {
            let cloud = Cloud::start();
            cloud.project().faults = vec![Fault::RateLimit; 2];
            cloud.project().sold_out = vec!["cx23", "cx33"];
            let server = world.agent("s").server_only().set(|c| c["autoscaler"] = autoscaler(world, &cloud, (1, 1), json!({}))).start();
            wait_event(&server, "unavailable at Hetzner: cx23 in fsn1, cx33 in fsn1");
            cloud.project().sold_out.clear();
            wait_event(&server, "status 429");
            wait_event(&server, "created server 1");
            let project = cloud.project();
            let [.., before, last] = project.create_times.as_slice() else { panic!("too few requests") };
            assert!(*last - *before >= Duration::from_secs(4) && project.peak_servers == 1);
        });
    }

    /// Prints the latency with `--nocapture`. The evaluation interval is one hour, so only the blocked evaluation can trigger the create
    /// request.
    #[test]
    fn a_blocked_placement_does_not_wait_for_the_evaluation_interval() {
        for round in 0..5 {
            world(|world| {
                let (server, cloud) = reachable_server(world, |cloud| {
                    let mut config = autoscaler(world, cloud, (0, 1), json!({}));
                    let policy = &mut config["scaling"]["workers"]["policy"];
                    (policy["evaluation_interval"], policy["check"]["needed"]["query_window"]) = (json!("1h"), json!("1h"));
                    config
                });
                // Vary the submission time relative to the leader's periodic tick.
                thread::sleep(Duration::from_millis(500 + 50 * round));
                let submitted = Instant::now();
                server.api().submit(&large_job("big", 1));
                let requested = eventually("a create request", || cloud.project().create_times.first().copied());
                eprintln!("from submission to the create request: {:?}", requested - submitted);
            });
        }
    }

    #[test]
    fn the_official_python_client_works_against_the_mock() {
        world(|world| {
            let cloud = Cloud::start();
            cloud.project().faults = vec![Fault::RateLimit, Fault::FailedAction];
            cloud.project().sold_out.push("cx23");
            let python =
                std::env::var("FLOE_HCLOUD_PYTHON").expect("FLOE_HCLOUD_PYTHON names a Python with hcloud; ./dev test --all sets it");
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/node_scaling/official_client.py");
            crate::command::run(world.program(&python, &[script, &cloud.url, cloud::TOKEN])).ok();
            assert_eq!(cloud.project().deleted, [1, 2, 3, 4]);
            assert_eq!(cloud.project().assignments, [4]);
        });
    }
}
