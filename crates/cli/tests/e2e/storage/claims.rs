//! Volume claims: when several nodes have a volume of the same name, replacement allocations stay on the node that has the data.

use super::{assert_contains, combined_output, power_off};
use crate::{
    api::{id, text},
    containers::docker,
    images::registry::Registry,
    job::{Job, service},
    world::{create_public_dir, eventually, world},
};
use serde_json::{Value, json};

const SCRIPT: &str = "echo row >>/data/rows; echo rows: $(busybox wc -l </data/rows).; exec busybox sleep 10000";

/// Builds a job with one group for each kind of volume.
fn database(image: &Value) -> Job {
    let job = service("db", SCRIPT).restarts(3, 1).driver("docker").task(|t| {
        (t["Config"]["image"], t["Config"]["network_mode"]) = (image.clone(), json!("host"));
    });
    job.set(|j| {
        let groups = ["dynamic", "static", "named"].map(|kind| {
            let mut group = j["TaskGroups"][0].clone();
            group["Name"] = json!(kind);
            if kind == "named" {
                group["Tasks"][0]["Config"]["mount"] = json!({ "type": "volume", "source": kind, "target": "/data" });
            } else {
                group["Volumes"] = json!({ "v": { "Type": "host", "Source": kind } });
                group["Tasks"][0]["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/data" }]);
            }
            group
        });
        j["TaskGroups"] = json!(groups);
    })
}

#[test]
fn rows_survive_an_update_a_drain_a_reboot_and_garbage_collection() {
    world(|world| {
        let (registry, server) = (Registry::start(), world.agent("s").server_only().start());
        let [data_node, ..] = ["a", "b", "c"].map(|name| {
            let path = world.dir().join(format!("{name}.static"));
            create_public_dir(&path);
            world.agent(name).client_of(&server).set(|c| c["client"]["host_volume"] = json!({ "static": { "path": path } })).start()
        });
        let api = server.api();
        let spec = world.file("dynamic.hcl", "name = \"dynamic\"\ntype = \"host\"\n");
        let created = [0; 3].map(|_| combined_output(world, &["volume", "create", spec.to_str().unwrap()]));
        assert!(!created[0].contains("already exists"), "{}", created[0]);
        assert_contains(&created[1], &["a volume named \"dynamic\" already exists on node", "floe volume delete"]);

        let base = database(&docker(world, &registry, "db", json!({}), "").json()["TaskGroups"][0]["Tasks"][0]["Config"]["image"]);
        let avoid = |node: &str| json!([{ "LTarget": "${node.unique.name}", "RTarget": node, "Operand": "=", "Weight": -100 }]);
        let only_on = |node: &str| {
            base.clone().set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "RTarget": node, "Operand": "=" }]))
        };
        let expect = |node: &str, rows: usize| {
            let allocs = api.wait("three allocations run", "/v1/job/db/allocations", |all| {
                let live = all.as_array()?.iter().filter(|a| a["DesiredStatus"] == "run" && a["ClientStatus"] == "running");
                Some(live.cloned().collect::<Vec<_>>()).filter(|live| live.len() == 3)
            });
            for alloc in &allocs {
                assert_eq!(alloc["NodeName"], node, "{alloc}");
                api.wait_output(&id(alloc), "t", &format!("rows: {rows}."));
            }
            allocs.iter().map(id).collect::<Vec<_>>()
        };
        api.run(&only_on("a"));
        expect("a", 1);

        // A negative affinity now scores against the node that has the data.
        let updated = base.clone().set(|j| (j["Affinities"], j["Meta"]) = (avoid("a"), json!({ "v": "2" })));
        api.run(&updated);
        expect("a", 2);

        let drain = combined_output(world, &["node", "drain", "-enable", "-detach", "a"]);
        assert_contains(
            &drain,
            &["db.static[0]", "cannot move", "host volume \"static\"", "host volume \"dynamic\"", "named volume \"named\""],
        );
        assert_contains(&combined_output(world, &["node", "drain", "-enable", "-force", "a"]), &["db.named[0] is stopped until"]);
        let status = || Some(combined_output(world, &["job", "status", "db"])).filter(|s| s.contains("the data is on node a, which is"));
        eventually("the job's status names the node", status);
        world.floe(&["node", "eligibility", "-enable", "a"]).ok();
        let allocs = expect("a", 3);

        power_off(&data_node, &allocs.iter().map(|alloc| (alloc.as_str(), "t")).collect::<Vec<_>>());
        data_node.start();
        expect("a", 4);

        api.stop(&updated);
        eventually("the job is collected", || {
            world.floe(&["system", "gc"]).ok();
            (api.get("/v1/jobs") == json!([])).then_some(())
        });
        api.run(&updated);
        expect("a", 5);

        let moved = only_on("b");
        let file = world.file("moved.json", json!({ "Job": moved.json() }).to_string());
        let file = file.to_str().unwrap();
        assert_contains(&combined_output(world, &["job", "plan", file]), &["the data is on node a;", "floe volume claim delete"]);
        assert_contains(&combined_output(world, &["volume", "claim", "list"]), &["(static)", "(named)"]);
        for claim in api.get("/v1/volumes/claims").as_array().unwrap() {
            world.floe(&["volume", "claim", "delete", text(&claim["ID"])]).ok();
        }
        let warning = "db.static[0] leaves node a without the data in host volume \"static\"";
        assert_contains(&combined_output(world, &["job", "plan", file]), &[warning]);
        assert_contains(&combined_output(world, &["job", "run", "-detach", file]), &[warning]);
        api.run(&moved);
        for alloc in expect("b", 1) {
            assert_contains(&combined_output(world, &["alloc", "status", &alloc]), &["started without the data in", "on node a"]);
        }
    });
}

mod slow {
    use super::*;

    #[test]
    fn job_waiting_for_a_dead_node_names_the_node_and_the_remedy() {
        world(|world| {
            let short_ttl = |c: &mut Value| (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("1s"), json!("3s"));
            let server = world.agent("s").server_only().set(short_ttl).start();
            let [data_node, _other] = ["a", "b"].map(|name| world.agent(name).client_of(&server).start());
            let (api, spec) = (server.api(), world.file("data.hcl", "name = \"data\"\ntype = \"host\"\n"));
            let create = || world.floe(&["volume", "create", spec.to_str().unwrap()]).ok();
            let job = service("db", SCRIPT).set(|j| {
                j["TaskGroups"][0]["Volumes"] = json!({ "v": { "Type": "host", "Source": "data" } });
                j["TaskGroups"][0]["Tasks"][0]["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/data" }]);
                j["Affinities"] = json!([{ "LTarget": "${node.unique.name}", "RTarget": "a", "Operand": "=", "Weight": 100 }]);
            });
            _ = (create(), create());
            let alloc = api.run_one(&job);
            assert_eq!(api.alloc(&alloc)["NodeName"], "a");
            let claim = text(&api.get("/v1/volumes/claims")[0]["ID"])[..8].to_owned();
            power_off(&data_node, &[(alloc.as_str(), "t")]);
            api.wait("the node is disconnected", &format!("/v1/allocation/{alloc}"), |found| {
                (found["ClientStatus"] == "unknown").then_some(())
            });

            let file = world.file("db.json", json!({ "Job": job.json() }).to_string());
            let file = file.to_str().unwrap();
            for command in [["job", "status", "db"], ["job", "plan", file], ["job", "run", file]] {
                let remedy = format!("`floe volume claim delete {claim}` and `floe alloc stop {}`", &alloc[..8]);
                assert_contains(&combined_output(world, &command), &["waits for node a, which is unreachable", &remedy]);
            }
            world.floe(&["volume", "claim", "delete", &claim]).ok();
            world.floe(&["alloc", "stop", "-detach", &alloc]).ok();
            api.wait("the job runs on the other node", "/v1/job/db/allocations", |all| {
                all.as_array()?.iter().any(|a| a["NodeName"] == "b" && a["ClientStatus"] == "running").then_some(())
            });

            api.stop(&job);
            let volume = text(&api.get("/v1/volumes/claims")[0]["VolumeID"]).to_owned();
            let deleted =
                eventually("the volume is unused", || Some(world.floe(&["volume", "delete", &volume])).filter(|o| o.code == Some(0)));
            assert_contains(&deleted.stderr, &["it had the data of db."]);
            data_node.start();
        });
    }
}
