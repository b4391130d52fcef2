//! CSI scenarios that wait for timeouts or need images.

use super::{Provider, SPECIFICATION, place, unmount_plugin_directories, wait_event, wait_replacement, with_volume, writer};
use crate::{
    job::{seconds, service},
    world::{
        eventually,
        hosts::{heal, partition},
        world,
    },
};
use serde_json::json;
use std::fs;

const POSTGRES: &str = "[ -d /data/pg ] || initdb -D /data/pg >/dev/null
postgres -D /data/pg -h '' -k /tmp &
trap 'kill -INT $!; wait; exit' INT
until psql -h /tmp -qc 'create table if not exists starts (n serial)' postgres; do sleep 0.2; done
psql -h /tmp -qAt -c 'insert into starts select from generate_series(1, 1000)' -c \"select 'rows ' || count(*) from starts\" postgres
wait";

#[test]
fn postgresql_keeps_its_rows_through_a_drain() {
    crate::stack::slow::prepare_example();
    world(|world| {
        // A new volume belongs to root, so a prestart task changes its owner to the PostgreSQL user.
        let job = with_volume(service("db", "chown 999 /data")).group(|g| {
            let mut postgres = g["Tasks"][0].clone();
            (g["Tasks"][0]["Name"], g["Tasks"][0]["Lifecycle"]) = (json!("chown"), json!({ "Hook": "prestart" }));
            (g["Tasks"][0]["Driver"], postgres["Driver"], postgres["User"]) = (json!("docker"), json!("docker"), json!(""));
            let image = "docker-archive:/var/cache/floe-stack/postgres.tar";
            g["Tasks"][0]["Config"]["image"] = json!(image);
            postgres["Config"] = json!({ "image": image, "command": "/bin/sh", "args": ["-c", POSTGRES] });
            (postgres["KillSignal"], postgres["Resources"]["MemoryMB"]) = (json!("SIGINT"), json!(256));
            g["Tasks"].as_array_mut().unwrap().push(postgres);
        });
        let provider = Provider::new(world);
        let (n1, _n2, first) = provider.start_two_nodes(&job);
        n1.api().wait_output(&first, "t", "rows 1000");
        world.floe(&["node", "drain", "-enable", "-yes", "n1"]).ok();
        let second = wait_replacement(&n1, &first);
        n1.api().wait_output(&second, "t", "rows 2000");
        assert_eq!(n1.api().alloc(&second)["NodeName"], "n2");
        provider.finish(&n1, &job);
    });
}

#[test]
fn volume_is_detached_from_a_partitioned_node_before_reuse() {
    world(|world| {
        let (provider, job, hosts) = (Provider::with_faults(world), writer("db"), [world.host(), world.host()]);
        let builder = provider.agent("n1").set(|c| {
            (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("1s"), json!("3s"));
        });
        let n1 = builder.on(hosts[0]).start();
        let n2 = provider.agent("n2").on(hosts[1]).client_of(&n1).start();
        let api = n1.api();
        api.submit(&provider.job());
        provider.wait_healthy(&n1, 2);
        let capabilities = json!([{ "AccessMode": "single-node-writer", "AttachmentMode": "file-system" }]);
        api.put(
            "/v1/volume/csi/data/create",
            &json!({ "Volumes": [{ "ID": "data", "PluginID": "disks", "RequestedCapabilities": capabilities }] }),
        );
        let node = api.get("/v1/nodes").as_array().unwrap().iter().find(|node| node["Name"] == "n1").map(crate::api::id).unwrap();
        let eligibility = |value: &str| api.put(&format!("/v1/node/{node}/eligibility"), &json!({ "Eligibility": value }));
        eligibility("ineligible");
        let first = api.run_one(&job);
        api.wait_output(&first, "t", "n2");
        eligibility("eligible");

        fs::write(provider.storage.join("unreachable.n2"), "").unwrap();
        provider.fault("ControllerUnpublishVolume", "fail");
        partition(&hosts, &[(hosts[0], hosts[1])]);
        let second = wait_replacement(&n1, &first);
        wait_event(&n1, &second, "is being detached from node n2: ControllerUnpublishVolume failed");
        assert_eq!(fs::read_to_string(provider.storage.join("data/attached")).unwrap(), "n2");
        provider.fault("ControllerUnpublishVolume", "");
        api.wait_output(&second, "t", "n2 n1");

        heal(&hosts);
        eventually("the reconnected node unmounts the volume", || (!provider.storage.join("data/staged.n2").exists()).then_some(()));
        assert_eq!(n2.try_task_pid(&first, "t"), None);
        api.stop(&job);
        super::wait_released(&n1);
        assert!(!provider.storage.join("violations").exists());
        api.stop_all_jobs();
        unmount_plugin_directories();
    });
}

#[test]
fn a_hanging_plugin_is_reported_and_holds_no_claim_after_a_stop() {
    world(|world| {
        let (provider, job) = (Provider::with_faults(world), writer("db"));
        let agent = provider.agent("n1").start();
        provider.fault("Probe", "fail");
        let unhealthy = provider.job().restarts(0, 100).task(|t| t["CSIPluginConfig"]["HealthTimeout"] = json!(seconds(2)));
        let alloc = place(&agent, &unhealthy);
        wait_event(&agent, &alloc, "did not become healthy within 2s: Probe failed");
        agent.api().wait_status(&alloc, "failed");
        provider.fault("Probe", "");
        provider.start(&agent);

        provider.volume("create", SPECIFICATION).ok();
        provider.fault("NodePublishVolume", "hang");
        wait_event(&agent, &place(&agent, &job), "the mount has not finished yet");
        provider.finish(&agent, &job);
    });
}
