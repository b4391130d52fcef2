//! Dynamic host volumes: created by the node or by operator plugins, mounted into tasks, kept across agent restarts, and deleted when
//! unused.

use crate::{
    api::{id, text},
    http::Request,
    job::{Job, batch, service},
    world::{World, create_public_dir, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Mounts the volume `data` at /data. `overrides` replaces fields of the volume request.
fn with_volume(job: Job, overrides: &Value) -> Job {
    let mut request = json!({ "Type": "host", "Source": "data" });
    request.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    let mounts = json!([{ "Volume": "v", "Destination": "/data" }]);
    job.group(|g| g["Volumes"] = json!({ "v": request })).task(|t| t["VolumeMounts"] = mounts)
}

/// Writes the specification of a volume `data` that tasks can write to, and returns its path.
fn specification(world: &World, extra: &str) -> String {
    let text = format!("name = \"data\"\ntype = \"host\"\nparameters {{\n  uid = 65534\n  gid = 65534\n}}\n{extra}\n");
    world.file("data.volume.hcl", text).to_str().unwrap().to_owned()
}

fn volumes(world: &World) -> Value {
    world.floe(&["volume", "status", "-json"]).json()
}

#[test]
fn volume_survives_agent_restart_and_is_deleted_when_unused() {
    world(|world| {
        let agent = world.start_agent("n1");
        let spec = specification(world, "");
        let created = world.floe(&["volume", "create", "-json", &spec]).json();
        let (volume, path) = (text(&created["ID"]).to_owned(), PathBuf::from(text(&created["HostPath"])));
        assert_eq!(
            (created["State"].as_str(), &path),
            (Some("ready"), &agent.data().canonicalize().unwrap().join("host_volumes").join(&volume))
        );
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!((metadata.uid(), metadata.permissions().mode() & 0o777), (65_534, 0o700));
        world.floe(&["volume", "create", &spec]).fails(1, &["has another volume \"data\""]);

        let writer = service("keeps", "date >> /data/begun; echo up; exec sleep 10000");
        let alloc = agent.api().run_one(&with_volume(writer, &json!({})));
        agent.api().wait_output(&alloc, "t", "up");
        let status = world.floe(&["volume", "status", "data"]).ok();
        for expected in [volume.as_str(), "single-node-writer", "ready", "keeps"] {
            assert!(status.contains(expected), "{expected}: {status}");
        }
        world.floe(&["volume", "delete", "data"]).fails(1, &["is used by allocation", "keeps.g[0]", "stop those allocations first"]);

        // After a restart, the agent advertises the volume again and the task keeps running.
        agent.kill();
        agent.start();
        eventually("the volume is back", || (volumes(world)[0]["State"] == "ready").then_some(()));
        assert_eq!(agent.api().alloc(&alloc)["ClientStatus"], "running");
        fs::rename(&path, path.with_extension("away")).unwrap();
        eventually("the volume is unavailable", || (volumes(world)[0]["State"] == "unavailable").then_some(()));
        fs::rename(path.with_extension("away"), &path).unwrap();
        eventually("the volume is ready again", || (volumes(world)[0]["State"] == "ready").then_some(()));

        world.floe(&["job", "stop", "-purge", "keeps"]).ok();
        eventually("the volume is unused and can be deleted", || {
            let response = agent.api().send(Request::new("DELETE", &format!("/v1/volume/host/{volume}")));
            (response.status() == 200).then_some(())
        });
        assert!(!path.exists());
        assert_eq!(volumes(world), json!([]));
        assert!(world.floe(&["volume", "status"]).ok().starts_with("No dynamic host volumes found"));
    });
}

/// Writes a host volume plugin as an executable shell script.
fn write_plugin(dir: &Path, name: &str, script: &str) {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn plugins_create_volumes_and_their_failures_are_reported() {
    world(|world| {
        let (plugins, volumes_dir) = (world.dir().join("plugins"), world.dir().join("made"));
        create_public_dir(&volumes_dir);
        let good = format!(
            "case $1 in\n\
             fingerprint) echo '{{\"version\": \"0.1.0\"}}' ;;\n\
             create) mkdir -p {0}/$DHV_VOLUME_NAME && chmod 777 {0}/$DHV_VOLUME_NAME && echo \"{{\\\"path\\\": \\\"{0}/$DHV_VOLUME_NAME\\\", \\\"bytes\\\": $DHV_CAPACITY_MIN_BYTES}}\" ;;\n\
             delete) [ -n \"$DHV_CREATED_PATH\" ] && rm -r \"$DHV_CREATED_PATH\" ;;\n\
             esac",
            volumes_dir.display()
        );
        write_plugin(&plugins, "good", &good);
        let version = "[ $1 = fingerprint ] && { echo '{\"version\": \"1\"}'; exit 0; }\n";
        write_plugin(&plugins, "full", &format!("{version}echo 'the pool is full' >&2; exit 28"));
        write_plugin(&plugins, "chatty", &format!("{version}yes"));
        write_plugin(&plugins, "wrong", &format!("{version}echo '{{\"path\": \"{}\"}}'", world.dir().join("n1.data").display()));
        world.expect_errors(&["a host volume plugin"]);
        let agent = world.agent("n1").set(|c| c["client"]["host_volume_plugin_dir"] = json!(plugins)).start();

        let spec = |plugin: &str| specification(world, &format!("plugin_id = \"{plugin}\"\ncapacity_min = \"1MiB\""));
        let assert_rejected = |plugin: &str, expected: &[&str]| drop(world.floe(&["volume", "create", &spec(plugin)]).fails(1, expected));
        assert_rejected("full", &["plugin \"full\" failed to create: the pool is full"]);
        assert_rejected("chatty", &["it returned more than 65536 bytes"]);
        assert_rejected("wrong", &["overlaps the agent's data directory"]);
        assert_rejected("none", &["has no plugin \"none\""]);
        assert_eq!(volumes(world), json!([]), "failed creations leave no volume");

        let volume = world.floe(&["volume", "create", "-json", &spec("good")]).json();
        assert_eq!(
            (volume["CapacityBytes"].as_u64(), text(&volume["HostPath"])),
            (Some(1 << 20), volumes_dir.join("data").to_str().unwrap())
        );
        let writer = agent.api().run_one(&with_volume(batch("writes", "echo kept > /data/file && echo done"), &json!({})));
        agent.api().wait_output(&writer, "t", "done");
        agent.api().wait_status(&writer, "complete");
        assert_eq!(fs::read_to_string(volumes_dir.join("data/file")).unwrap(), "kept\n");
        world.floe(&["volume", "delete", "data"]).ok();
        assert!(!volumes_dir.join("data").exists());
    });
}

#[test]
fn sticky_claim_keeps_replacements_on_the_same_volume() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let nodes = ["a", "b"].map(|name| world.agent(name).client_of(&server).start());
        let spec_for = |name: &str| specification(world, &format!("node_id = \"{name}\""));
        world.floe(&["volume", "create", &spec_for("a")]).ok();
        world.floe(&["volume", "create", &spec_for("b")]).ok();
        let version = |v: &str| {
            let script = "cat /data/who 2>/dev/null; echo $NOMAD_META_v >> /data/who; echo wrote; exec sleep 10000";
            let job = service("keeps", script).task(|t| t["Meta"] = json!({ "v": v }));
            with_volume(job, &json!({ "Sticky": true, "AccessMode": "single-node-writer" }))
        };
        let first = server.api().run_one(&version("1"));
        assert_eq!(server.api().wait_output(&first, "t", "wrote"), "wrote\n");
        let claim = server.api().get("/v1/volumes/claims")[0].clone();
        assert_eq!((&claim["AllocID"], text(&claim["AllocName"])), (&json!(first), "keeps.g[0]"));
        for v in ["2", "3", "4"] {
            let next = server.api().run_one(&version(v));
            let before: String = (1..v.parse::<u32>().unwrap()).map(|n| format!("{n}\n")).collect();
            assert_eq!(server.api().wait_output(&next, "t", "wrote"), format!("{before}wrote\n"), "the replacement gets the same volume");
        }
        let listed = world.floe(&["volume", "claim", "list", "-job", "keeps"]).ok();
        assert!(listed.contains("keeps.g[0]") && listed.contains("data"), "{listed}");
        world.floe(&["volume", "claim", "delete", text(&claim["ID"])]).ok();
        assert_eq!(server.api().get("/v1/volumes/claims"), json!([]));
        drop(nodes);
    });
}

#[test]
fn registered_directory_is_kept_when_its_volume_is_deleted() {
    world(|world| {
        let shared = world.dir().join("shared");
        let agent = world.agent("n1").set(|c| c["client"]["host_volumes_dir"] = json!(shared)).start();
        let volume_dir = shared.join("own");
        create_public_dir(&volume_dir);
        fs::set_permissions(&volume_dir, fs::Permissions::from_mode(0o777)).unwrap();
        let node = id(&agent.api().get("/v1/nodes")[0]);
        let spec = |path: &Path| {
            let text = format!("name = \"data\"\nnode_id = \"{node}\"\nhost_path = \"{}\"\ncapacity = \"5GiB\"", path.display());
            world.file("own.volume.hcl", text).to_str().unwrap().to_owned()
        };
        let elsewhere = world.floe(&["volume", "register", &spec(Path::new("/etc"))]);
        elsewhere.fails(1, &["/etc cannot be registered", "client.host_volumes_dir"]);
        world.floe(&["volume", "register", &spec(&shared.join("none"))]).fails(1, &["does not exist: create the directory"]);
        let volume = world.floe(&["volume", "register", "-json", &spec(&volume_dir)]).json();
        assert_eq!((volume["State"].as_str(), volume["CapacityBytes"].as_u64()), (Some("ready"), Some(5 << 30)));
        let alloc = agent.api().run_one(&with_volume(batch("reads", "touch /data/x && echo done"), &json!({})));
        agent.api().wait_output(&alloc, "t", "done");
        agent.api().wait_status(&alloc, "complete");
        world.floe(&["volume", "delete", "data"]).ok();
        assert!(volume_dir.join("x").exists());
    });
}
