//! Blocked evaluations: the reported placement failures, and unblocking when capacity frees up.

use crate::{
    api::{id, text},
    job::{Job, service},
    world::{World, world},
};
use serde_json::json;

/// The node's memory in MiB.
const MEMORY: u64 = 200;

fn small_node(world: &World) -> std::sync::Arc<crate::agent::Agent> {
    world.agent("n1").set(|c| c["client"]["memory_total_mb"] = json!(MEMORY)).start()
}

fn with_memory(id: &str, mebibytes: u64) -> Job {
    service(id, "exec sleep 10000").task(|t| t["Resources"]["MemoryMB"] = json!(mebibytes))
}

#[test]
fn blocked_job_is_placed_when_another_stops() {
    world(|world| {
        let agent = small_node(world);
        let (first, second) = (with_memory("first", 120), with_memory("second", 120));
        agent.api().run_one(&first);
        let eval = agent.api().evaluate(&second);
        let metric = &eval["FailedTGAllocs"]["g"];
        assert_eq!((&metric["NodesExhausted"], &metric["DimensionExhausted"]["memory"]), (&json!(1), &json!(1)), "{eval:#}");
        let blocked = text(&eval["BlockedEval"]).to_owned();
        assert_eq!(agent.api().get(&format!("/v1/evaluation/{blocked}"))["Status"], "blocked");
        let status = world.floe(&["job", "status", "second"]).ok();
        assert!(status.contains("Placement Failure") && status.contains("Dimension \"memory\" exhausted on 1 node"), "{status}");
        assert_eq!(agent.api().get("/v1/jobs?prefix=second")[0]["Status"], "pending");
        agent.api().stop(&first);
        agent.api().wait("the second job runs", &second.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
        agent
            .api()
            .wait("the blocked evaluation completes", &format!("/v1/evaluation/{blocked}"), |e| (e["Status"] == "complete").then_some(()));
        assert!(!world.floe(&["job", "status", "second"]).ok().contains("Placement Failure"));
    });
}

#[test]
fn blocked_job_is_placed_after_completion_or_scale_down() {
    world(|world| {
        let agent = small_node(world);
        let finishing = with_memory("ends", 120).kind("batch").script("while [ ! -e /local/go ]; do sleep 0.02; done");
        let running = agent.api().run_one(&finishing);
        let waiting = with_memory("waits", 90).copies(2);
        let eval = agent.api().evaluate(&waiting);
        assert_ne!(eval["BlockedEval"], "");
        std::fs::write(agent.data().join(format!("alloc/{running}/t/local/go")), "").unwrap();
        let wait_running = |n: usize, what: &str| {
            agent.api().wait(what, &waiting.path("/allocations"), |all| {
                (all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running").count() == n).then_some(())
            });
        };
        wait_running(2, "both allocations run");
        let third = with_memory("third", 90);
        assert_ne!(agent.api().evaluate(&third)["BlockedEval"], "");
        agent.api().submit(&waiting.clone().copies(1));
        wait_running(1, "one allocation is left");
        agent.api().wait("the third job runs", &third.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
    });
}

#[test]
fn blocked_job_survives_restart_and_is_placed_later() {
    world(|world| {
        let agent = small_node(world);
        let (first, second) = (with_memory("first", 120), with_memory("second", 120));
        agent.api().run_one(&first);
        assert_ne!(agent.api().evaluate(&second)["BlockedEval"], "");
        agent.kill();
        agent.start();
        assert!(agent.api().allocs(&second).is_empty());
        agent.api().stop(&first);
        agent.api().wait("the second job runs", &second.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
    });
}

#[test]
fn job_status_reports_each_placement_failure() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["raw_exec"] = json!(false)).start();
        let base = |id: &str| service(id, "exec sleep 10000");
        let constraint = |left: &str, op: &str, right: &str| json!([{ "LTarget": left, "Operand": op, "RTarget": right }]);
        let reasons: Vec<(Job, &str)> = vec![
            (base("os").set(|j| j["Constraints"] = constraint("${attr.kernel.name}", "=", "windows")), "${attr.kernel.name} = windows"),
            (base("version").set(|j| j["Constraints"] = constraint("${attr.kernel.version}", "version", "> 99.0")), "version > 99.0"),
            (base("where").set(|j| j["Datacenters"] = json!(["mars"])), "No nodes were eligible"),
            (base("pool").set(|j| j["NodePool"] = json!("gpu")), "gpu"),
            (base("driver").driver("raw_exec"), "missing drivers"),
            (base("unknown-driver").driver("firecracker"), "missing drivers"),
            (with_memory("memory", 10_000_000), "Dimension \"memory\" exhausted on 1 node"),
            (base("cpu").task(|t| t["Resources"]["CPU"] = json!(10_000_000)), "Dimension \"cpu\" exhausted on 1 node"),
            (base("disk").group(|g| g["EphemeralDisk"]["SizeMB"] = json!(1_000_000_000)), "Dimension \"disk\" exhausted on 1 node"),
        ];
        for (job, reason) in reasons {
            agent.api().evaluate(&job);
            let status = world.floe(&["job", "status", job.id()]).ok();
            assert!(status.contains(reason), "{reason:?} is not in:\n{status}");
        }
        let several = base("apart").copies(2).set(|j| j["Constraints"] = constraint("", "distinct_hosts", "true"));
        agent.api().evaluate(&several);
        assert_eq!(agent.api().get(&several.path("/summary"))["Summary"]["g"]["Queued"], 1);
        assert!(world.floe(&["job", "status", "apart"]).ok().contains("distinct_hosts"));
        // All of these jobs stay blocked, without being re-evaluated in a loop.
        agent.api().wait_quiet("/v1/evaluations");
    });
}

#[test]
fn node_reports_drivers_and_attributes() {
    world(|world| {
        let agent = world.start_agent("n1");
        let node = agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])));
        for driver in ["docker", "exec", "oci", "podman", "raw_exec"] {
            assert_eq!(
                (&node["Drivers"][driver]["Detected"], &node["Drivers"][driver]["Healthy"]),
                (&json!(true), &json!(true)),
                "{node:#}"
            );
        }
        let present =
            ["kernel.name", "kernel.version", "cpu.arch", "cpu.numcores", "memory.totalbytes", "os.name", "unique.network.ip-address"];
        for attribute in present {
            assert!(node["Attributes"][attribute].is_string(), "{attribute} is missing in {:#}", node["Attributes"]);
        }
        assert_eq!(node["Attributes"]["unique.network.ip-address"], "192.0.2.1");
        assert!(node["NodeResources"]["Cpu"]["CpuShares"].as_i64().is_some_and(|n| n > 100));
        assert_eq!(text(&node["SecretID"]), "");
        let status = world.floe(&["node", "status", "-self"]).ok();
        assert!(["docker, exec, ", "oci, podman, ", "raw_exec", "ready"].iter().all(|part| status.contains(part)), "{status}");
    });
}

#[test]
fn reblocking_causes_no_writes() {
    world(|world| {
        let agent = small_node(world);
        let api = agent.api();
        let holder = with_memory("holder", 120);
        api.run_one(&holder);
        let huge: Vec<Job> = (0..20).map(|n| with_memory(&format!("huge-{n}"), 10 * MEMORY)).collect();
        let waiting = with_memory("waiting", 120);
        for job in huge.iter().chain([&waiting]) {
            api.evaluate(job);
        }
        let evaluations = || huge.iter().map(|job| api.get(&job.path("/evaluations"))).collect::<Vec<_>>();
        let before = evaluations();
        api.wait_status(&api.run_one(&with_memory("small", 20).kind("batch").script("true")), "complete");
        // The finished batch job caused the `waiting` job to be re-evaluated and blocked again without a write. It must still be unblocked
        // when memory frees up.
        api.stop(&holder);
        api.wait("the waiting job is placed", &waiting.path("/allocations"), |all| all.as_array()?.first().map(id));
        assert_eq!(evaluations(), before);
    });
}
