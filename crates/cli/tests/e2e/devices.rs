//! Devices: nodes advertise them, and each is assigned and visible to one task at a time.

use crate::{
    agent::Agent,
    api::{id, text},
    job::{Job, batch, service},
    world::{World, world},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Command, sync::Arc};

/// A CDI specification of two fake GPUs, backed by `/dev/null` and `/dev/zero`.
fn two_devices(world: &World) -> Value {
    let device = |name: &str, host: &str| {
        let nodes = json!([{ "path": format!("/dev/acme{name}"), "hostPath": host }]);
        json!({ "name": name, "containerEdits": { "env": [format!("ACME_{name}=mine")], "deviceNodes": nodes } })
    };
    json!({
        "cdiVersion": "0.6.0",
        "kind": "acme.com/gpu",
        "annotations": { "model": "A1", "memory": "80 GiB" },
        "devices": [device("0", "/dev/null"), device("1", "/dev/zero")],
        "containerEdits": {
            "env": ["ACME_DRIVER=7"],
            "mounts": [{ "hostPath": world.file("driver", "the driver\n"), "containerPath": "/usr/lib/acme/driver", "options": ["ro", "bind"] }],
            "hooks": [{ "hookName": "createContainer", "path": "/bin/sh", "args": ["sh", "-c", "echo hooked > /run/floe/shim/rootfs/etc/acme"] }],
        },
    })
}

/// Starts an agent whose CDI directory contains `files`. Also returns the directory.
fn agent_with_cdi(world: &World, files: &[(&str, String)]) -> (Arc<Agent>, PathBuf) {
    let dir = world.dir().join("cdi");
    fs::create_dir(&dir).unwrap();
    fs::set_permissions(&dir, PermissionsExt::from_mode(0o755)).unwrap();
    files.iter().for_each(|(name, text)| write_spec(&dir.join(name), text));
    let agent = world.agent("n1").set(|c| c["client"]["cdi_spec_dirs"] = json!([dir])).start();
    (agent, dir)
}

fn write_spec(path: &std::path::Path, text: &str) {
    // Write and rename, so that the agent never reads a partial file.
    let temporary = path.with_extension("new");
    fs::write(&temporary, text).unwrap();
    fs::set_permissions(&temporary, PermissionsExt::from_mode(0o644)).unwrap();
    fs::rename(&temporary, path).unwrap();
}

fn with_device(job: Job, device: &Value) -> Job {
    job.task(|t| t["Resources"]["Devices"] = json!([device]))
}

const LIST_DEVICES: &str = "ls /dev | grep acme; env | grep ^ACME_ | sort; cat /usr/lib/acme/driver /etc/acme 2>/dev/null; echo looked";

fn node(agent: &Agent) -> Value {
    let api = agent.api();
    let nodes = api.get("/v1/nodes");
    api.get(&format!("/v1/node/{}", id(&nodes[0])))
}

#[test]
fn devices_are_exclusive_and_extra_tasks_wait() {
    world(|world| {
        let (agent, _) = agent_with_cdi(world, &[("acme.json", two_devices(world).to_string())]);
        let devices = node(&agent)["NodeResources"]["Devices"].clone();
        assert_eq!(
            (&devices[0]["Vendor"], &devices[0]["Type"], &devices[0]["Name"]),
            (&json!("acme"), &json!("gpu"), &json!("A1")),
            "{devices:#}"
        );
        assert_eq!(
            devices[0]["Instances"][1],
            json!({"ID": "1", "Healthy": true, "HealthDescription": "", "Locality": null}),
            "{devices:#}"
        );
        assert_eq!(devices[0]["Attributes"]["memory"], json!({"Int": 80, "Unit": "GiB"}), "{devices:#}");

        let constraint = json!({ "LTarget": "${device.attr.memory}", "Operand": ">=", "RTarget": "40000 MiB" });
        let request = json!({ "Name": "acme/gpu", "Count": 1, "Constraints": [constraint] });
        let pair = with_device(
            service(
                "pair",
                &format!("{LIST_DEVICES}; echo x > /dev/acme$(ls /dev | grep acme | tail -c2) && echo wrote; exec sleep 10000"),
            ),
            &request,
        );
        let allocs = agent.api().run(&pair.copies(2));
        let mut assigned = BTreeSet::new();
        for alloc in &allocs {
            let output = agent.api().wait_output(&id(alloc), "t", "wrote");
            let full = agent.api().alloc(&id(alloc));
            let allocated = &full["AllocatedResources"]["Tasks"]["t"]["Devices"][0];
            let device_id = text(&allocated["DeviceIDs"][0]).to_owned();
            assert_eq!(output, format!("acme{device_id}\nACME_{device_id}=mine\nACME_DRIVER=7\nthe driver\nhooked\nlooked\nwrote\n"));
            assigned.insert(device_id);
        }
        assert_eq!(assigned.len(), 2, "each allocation has a different device");

        let printed = world.floe(&["node", "status", "-self"]).ok();
        assert!(printed.contains("acme/gpu/A1") && printed.contains("pair.g[0]") && printed.contains("pair.g[1]"), "{printed}");
        let printed = world.floe(&["alloc", "status", &id(&allocs[0])]).ok();
        assert!(printed.contains("acme/gpu/A1: "), "{printed}");

        let without = agent.api().run_one(&batch("without", LIST_DEVICES));
        assert_eq!(agent.api().wait_output(&without, "t", "looked"), "looked\n");

        let third = with_device(service("third", &format!("{LIST_DEVICES}; exec sleep 10000")), &request);
        let eval = agent.api().evaluate(&third);
        assert_eq!(eval["FailedTGAllocs"]["g"]["DimensionExhausted"]["device acme/gpu"], 1, "{eval:#}");
        let status = world.floe(&["job", "status", "third"]).ok();
        assert!(status.contains("Dimension \"device acme/gpu\" exhausted on 1 node"), "{status}");
        let too_many = with_device(service("both", "exec sleep 10000"), &json!({ "Name": "gpu", "Count": 3 }));
        let eval = agent.api().evaluate(&too_many);
        assert_eq!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"]["missing 3 of device \"gpu\""], 1, "{eval:#}");

        agent.api().delete("/v1/job/pair");
        let alloc = agent.api().wait("the third job runs", &third.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
        agent.api().wait_output(&alloc, "t", "hooked");
    });
}

#[test]
fn device_changes_are_detected_and_running_tasks_are_unaffected() {
    world(|world| {
        let (agent, dir) = agent_with_cdi(world, &[("broken.json", "{".to_owned())]);
        assert!(text(&node(&agent)["Attributes"]["unique.devices.problems"]).contains("broken.json is not a CDI specification"));
        let job = with_device(service("waits", &format!("{LIST_DEVICES}; exec sleep 10000")), &json!({ "Name": "gpu" }));
        let eval = agent.api().evaluate(&job);
        assert_eq!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"]["missing device \"gpu\""], 1, "{eval:#}");
        write_spec(&dir.join("acme.json"), &two_devices(world).to_string());
        let alloc = agent.api().wait("the job is running", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
        agent.api().wait_output(&alloc, "t", "hooked");

        fs::remove_file(dir.join("acme.json")).unwrap();
        fs::remove_file(dir.join("broken.json")).unwrap();
        let path = format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0]));
        agent.api().wait("the node has no devices", &path, |n| {
            let none = n["NodeResources"]["Devices"].as_array().is_none_or(Vec::is_empty);
            (none && n["Attributes"]["unique.devices.problems"].is_null()).then_some(())
        });
        let pid = agent.task_pid(&alloc, "t");
        agent.kill();
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert_eq!(agent.task_pid(&alloc, "t"), pid, "the task keeps running with its device");
    });
}

/// Needs no GPU: a stub library stands in for NVML.
#[test]
fn nvml_reports_models_health_and_stats() {
    world(|world| {
        let library = world.dir().join("libnvidia-ml.so.1");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/nvml.c");
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).status().unwrap();
        assert!(built.success());
        let device = |name: &str, host: &str| json!({ "name": name, "containerEdits": { "deviceNodes": [{ "path": format!("/dev/nvidia{name}"), "hostPath": host }] } });
        let files =
            json!({ "cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": [device("0", "/dev/null"), device("1", "/dev/zero")] });
        let dir = world.dir().join("cdi");
        fs::create_dir(&dir).unwrap();
        fs::set_permissions(&dir, PermissionsExt::from_mode(0o755)).unwrap();
        write_spec(&dir.join("nvidia.json"), &files.to_string());
        let path = vec![("LD_LIBRARY_PATH", world.dir().display().to_string())];
        let agent = world.agent("n1").env(&path).set(|c| c["client"]["cdi_spec_dirs"] = json!([dir])).start();
        let groups = node(&agent)["NodeResources"]["Devices"].clone();
        let by_name = |name: &str| groups.as_array().unwrap().iter().find(|g| g["Name"] == name).unwrap().clone();
        let (healthy, lost) = (by_name("NVIDIA Stand-in"), by_name("gpu"));
        assert_eq!(healthy["Attributes"]["memory"], json!({ "Int": 81920, "Unit": "MiB" }));
        assert_eq!(healthy["Attributes"]["driver_version"]["String"], "580.95.05");
        assert_eq!(lost["Instances"][0]["Healthy"], false);
        assert!(text(&lost["Instances"][0]["HealthDescription"]).starts_with("its driver reports: "), "{lost:#}");

        let job =
            with_device(service("train", "ls /dev | grep nvidia; exec sleep 10000"), &json!({ "Name": "nvidia/gpu/NVIDIA Stand-in" }));
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "nvidia"), "nvidia0\n");
        let usage = agent.api().get(&format!("/v1/client/allocation/{alloc}/stats"));
        let stats = &usage["Tasks"]["t"]["ResourceUsage"]["DeviceStats"][0]["InstanceStats"]["0"];
        assert_eq!(
            (&stats["Summary"]["IntNumeratorVal"], &stats["Summary"]["IntDenominatorVal"]),
            (&json!(7168), &json!(81920)),
            "{usage:#}"
        );
        assert_eq!(stats["Stats"]["Attributes"]["GPU utilization"]["IntNumeratorVal"], 42);
        let printed = world.floe(&["node", "status", "-self", "-stats"]).ok();
        assert!(printed.contains("7168 of 81920 MiB") && printed.contains("55 C"), "{printed}");
    });
}
