//! Static host volumes: lookup by name, persistence across tasks, and write permissions.

use crate::{
    agent::Agent,
    api::{event, id, text},
    http::Request,
    job::{Job, batch, service},
    world::{World, create_public_dir, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::PathBuf,
    sync::Arc,
};

/// Creates a world-writable directory in the test's directory.
pub(crate) fn writable_dir(world: &World, name: &str) -> PathBuf {
    let path = world.dir().join(name);
    create_public_dir(&path);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
    path
}

fn agent_with(world: &World, volumes: &Value) -> Arc<Agent> {
    world.agent("n1").set(|c| c["client"]["host_volume"] = volumes.clone()).start()
}

/// Adds the volume `request` as `v` to the group, and `mount` to the task.
fn with_volume(job: Job, request: &Value, mount: &Value) -> Job {
    let (request, mount) = (request.clone(), mount.clone());
    job.group(|g| g["Volumes"] = json!({ "v": request })).task(|t| t["VolumeMounts"] = json!([mount]))
}

pub(crate) fn mount_at_data(job: Job, source: &str) -> Job {
    with_volume(job, &json!({ "Type": "host", "Source": source }), &json!({ "Volume": "v", "Destination": "/data" }))
}

fn node(agent: &Agent) -> Value {
    agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])))
}

#[test]
fn data_persists_between_tasks_and_read_only_is_enforced() {
    world(|world| {
        let (data, read_only_dir) = (writable_dir(world, "data"), writable_dir(world, "shown"));
        fs::write(read_only_dir.join("page"), "hello\n").unwrap();
        let agent = agent_with(world, &json!({ "data": { "path": data }, "shown": { "path": read_only_dir, "read_only": true } }));
        let volumes = node(&agent)["HostVolumes"].clone();
        assert_eq!(volumes["data"], json!({ "Path": data, "ReadOnly": false, "ID": "" }), "{volumes:#}");
        let status = world.floe(&["node", "status", "-self", "-verbose"]).ok();
        let line = |name: &str| {
            status.lines().find(|l| l.starts_with(name)).unwrap_or_default().split_whitespace().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(line("shown "), ["shown", "read-only", read_only_dir.to_str().unwrap()], "{status}");

        let writes = agent.api().run_one(&mount_at_data(batch("writes", "echo kept > /data/file && echo done"), "data"));
        agent.api().wait_output(&writes, "t", "done");
        assert_eq!(
            (fs::read_to_string(data.join("file")).unwrap().as_str(), fs::metadata(data.join("file")).unwrap().uid()),
            ("kept\n", 65_534)
        );
        // User IDs on disk match those inside the task, even for a task that runs as root.
        let root = mount_at_data(batch("root", "cat /data/file; echo more > /data/of-root; stat -c %u /data/of-root"), "data")
            .task(|t| t["User"] = json!("root"));
        let reads = agent.api().run_one(&root);
        assert_eq!(agent.api().wait_output(&reads, "t", "0"), "kept\n0\n");
        assert_eq!(fs::metadata(data.join("of-root")).unwrap().uid(), 0);

        let request = json!({ "Type": "host", "Source": "shown", "ReadOnly": true });
        let script = "cat /seen/page; echo x > /seen/page 2>/dev/null || echo refused";
        let read_only_job = with_volume(batch("below", script), &request, &json!({ "Volume": "v", "Destination": "${NOMAD_META_at}" }));
        let read_only_job = read_only_job.task(|t| t["Meta"] = json!({ "at": "/seen" }));
        let reader = agent.api().run_one(&read_only_job);
        assert_eq!(agent.api().wait_output(&reader, "t", "refused"), "hello\nrefused\n");
        // The node does not offer this volume with write access.
        let eval = agent.api().evaluate(&mount_at_data(batch("wants", "true"), "shown"));
        let filtered = &eval["FailedTGAllocs"]["g"]["ConstraintFiltered"];
        assert_eq!(filtered["missing host volume \"shown\" with write access"], 1, "{eval:#}");
    });
}

#[test]
fn volume_created_late_is_detected_and_removed_volume_is_reported() {
    world(|world| {
        let late = world.dir().join("late");
        let agent = agent_with(world, &json!({ "late": { "path": late }, "own": { "path": world.dir().join("n1") } }));
        let problems = text(&node(&agent)["Attributes"]["unique.volumes.problems"]).to_owned();
        assert!(problems.contains("late: ") && problems.contains("does not exist: create the directory"), "{problems}");
        let status = world.floe(&["node", "status", "-self"]).ok();
        assert!(status.contains("Missing: late: "), "{status}");
        let job = mount_at_data(service("late", "echo here > /data/file; echo began; exec sleep 10000"), "late").restarts(100, 200);
        let eval = agent.api().evaluate(&job);
        assert_eq!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"]["missing host volume \"late\""], 1, "{eval:#}");
        let job_status = world.floe(&["job", "status", "late"]).ok();
        assert!(job_status.contains("Nodes with missing host volume \"late\""), "{job_status}");
        writable_dir(world, "late");
        let alloc = agent.api().wait("the allocation runs", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(id)
        });
        agent.api().wait_output(&alloc, "t", "began");

        // The directory disappears while the task runs. The running task keeps its mount, but a restart waits until the directory is back.
        crate::volume_identity::data_id(&agent, "late");
        fs::rename(&late, world.dir().join("away")).unwrap();
        world.floe(&["alloc", "restart", &alloc]).ok();
        agent.api().wait_alloc(&alloc, "waits", |a| a["TaskStates"].to_string().contains("lacks its data"));
        fs::rename(world.dir().join("away"), &late).unwrap();
        eventually("the task runs again", || agent.api().logs(&alloc, "t", "stdout").matches("began").nth(1).map(drop));
    });
}

#[test]
fn unsafe_volume_paths_and_mounts_are_rejected() {
    world(|world| {
        let (data, secret) = (writable_dir(world, "data"), writable_dir(world, "secret"));
        symlink(&secret, world.dir().join("linked")).unwrap();
        let agent = agent_with(
            world,
            &json!({ "data": { "path": data }, "linked": { "path": world.dir().join("linked") }, "above": { "path": world.dir() } }),
        );
        let node_info = node(&agent);
        assert_eq!(node_info["HostVolumes"].as_object().unwrap().keys().collect::<Vec<_>>(), ["data"], "{node_info:#}");
        let problems = text(&node_info["Attributes"]["unique.volumes.problems"]);
        assert!(problems.contains("goes through a symbolic link: use the resolved directory"), "{problems}");
        assert!(problems.contains("above: ") && problems.contains("overlaps the agent's data directory"), "{problems}");

        let submit_error =
            |job: &Job| agent.api().send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string())).text();
        let mount = |mount: Value| with_volume(batch("odd", "true"), &json!({ "Type": "host", "Source": "data" }), &mount);
        for (invalid, expected) in [
            (mount(json!({ "Volume": "v", "Destination": "/data/../proc" })), "must not contain \"..\""),
            (mount(json!({ "Volume": "v", "Destination": "/proc/sys" })), "is a kernel file system"),
            (mount(json!({ "Volume": "v", "Destination": "/alloc" })), "is a directory that every task has"),
            (
                mount(json!({ "Volume": "v", "Destination": "/x", "PropagationMode": "bidirectional", "ReadOnly": true })),
                "would be writable",
            ),
            (mount(json!({ "Volume": "v", "Destination": "/x", "SELinuxLabel": "Z" })), "selinux_label"),
            (mount(json!({ "Volume": "v", "Destination": "/x" })).driver("raw_exec"), "it uses the host file system directly"),
        ] {
            let error = submit_error(&invalid);
            assert!(error.contains(expected), "{expected}: {error}");
        }
        // An interpolated destination can only be checked when the task starts.
        let invalid = mount(json!({ "Volume": "v", "Destination": "${NOMAD_META_to}" })).task(|t| t["Meta"] = json!({ "to": "/proc/sys" }));
        agent.api().evaluate(&invalid);
        let failed = agent.api().wait_status(&id(&agent.api().allocs(&invalid)[0]), "failed");
        let message = text(&event(&failed, "t", "Driver Failure")["DisplayMessage"]).to_owned();
        assert!(message.contains("destination \"/proc/sys\" is a kernel file system"), "{message}");
    });
}

#[test]
fn example_counter_survives_a_job_purge() {
    world(|world| {
        let counter = writable_dir(world, "counter");
        agent_with(world, &json!({ "counter": { "path": counter } }));
        let example = format!("{}/../../examples/volume.hcl", env!("CARGO_MANIFEST_DIR"));
        for run in 1..=2 {
            world.floe(&["job", "run", &example]).ok();
            eventually("the counter is incremented", || {
                (fs::read_to_string(counter.join("count")).ok()? == format!("{run}\n")).then_some(())
            });
            world.floe(&["job", "stop", "-purge", "counter"]).ok();
        }
    });
}
