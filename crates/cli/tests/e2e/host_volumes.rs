//! Dynamic host volumes: created by the node or by operator plugins, mounted into tasks, kept across agent restarts, and deleted when
//! unused.

use crate::{
    api::{id, text},
    http::Request,
    job::{Job, batch, service},
    world::{World, eventually, open_folder, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Mounts the volume `data` at /data. `overrides` replaces fields of the volume request.
fn asking(job: Job, request: &Value) -> Job {
    let mut asked = json!({ "Type": "host", "Source": "data" });
    asked.as_object_mut().unwrap().extend(request.as_object().unwrap().clone());
    let mounts = json!([{ "Volume": "v", "Destination": "/data" }]);
    job.group(|g| g["Volumes"] = json!({ "v": asked })).task(|t| t["VolumeMounts"] = mounts)
}

/// Writes the specification of a volume `data` that tasks can write to, and returns its path.
fn specification(world: &World, more: &str) -> String {
    let text = format!("name = \"data\"\ntype = \"host\"\nparameters {{\n  uid = 65534\n  gid = 65534\n}}\n{more}\n");
    world.file("data.volume.hcl", text).to_str().unwrap().to_owned()
}

fn volumes(world: &World) -> Value {
    world.floe(&["volume", "status", "-json"]).json()
}

#[test]
fn a_volume_is_made_kept_over_agents_and_removed_when_nobody_has_it() {
    world(|world| {
        let agent = world.start_agent("n1");
        let spec = specification(world, "");
        let made = world.floe(&["volume", "create", "-json", &spec]).json();
        let (volume, path) = (text(&made["ID"]).to_owned(), PathBuf::from(text(&made["HostPath"])));
        assert_eq!(
            (made["State"].as_str(), &path),
            (Some("ready"), &agent.data().canonicalize().unwrap().join("host_volumes").join(&volume))
        );
        let found = fs::metadata(&path).unwrap();
        assert_eq!((found.uid(), found.permissions().mode() & 0o777), (65_534, 0o700));
        world.floe(&["volume", "create", &spec]).fails(1, &["has another volume \"data\""]);

        let writes = service("keeps", "date >> /data/begun; echo up; exec sleep 10000");
        let alloc = agent.api().run_one(&asking(writes, &json!({})));
        agent.api().wait_output(&alloc, "t", "up");
        let status = world.floe(&["volume", "status", "data"]).ok();
        for words in [volume.as_str(), "single-node-writer", "ready", "keeps"] {
            assert!(status.contains(words), "{words}: {status}");
        }
        world.floe(&["volume", "delete", "data"]).fails(1, &["is used by allocation", "keeps.g[0]", "stop those allocations first"]);

        // After a restart, the agent advertises the volume again and the task keeps running.
        agent.kill();
        agent.start();
        eventually("the volume is back", || (volumes(world)[0]["State"] == "ready").then_some(()));
        assert_eq!(agent.api().alloc(&alloc)["ClientStatus"], "running");
        fs::rename(&path, path.with_extension("away")).unwrap();
        eventually("its folder is missed", || (volumes(world)[0]["State"] == "unavailable").then_some(()));
        fs::rename(path.with_extension("away"), &path).unwrap();
        eventually("its folder is found again", || (volumes(world)[0]["State"] == "ready").then_some(()));

        world.floe(&["job", "stop", "-purge", "keeps"]).ok();
        eventually("nobody has it any more", || {
            let gone = agent.api().send(Request::new("DELETE", &format!("/v1/volume/host/{volume}")));
            (gone.status() == 200).then_some(())
        });
        assert!(!path.exists());
        assert_eq!(volumes(world), json!([]));
        assert!(world.floe(&["volume", "status"]).ok().starts_with("No dynamic host volumes found"));
    });
}

/// Writes a host volume plugin as an executable shell script.
fn plugin(folder: &Path, name: &str, script: &str) {
    fs::create_dir_all(folder).unwrap();
    fs::write(folder.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn programs_of_the_operator_make_volumes_and_those_that_fail_are_heard() {
    world(|world| {
        let (plugins, made) = (world.dir().join("plugins"), world.dir().join("made"));
        open_folder(&made);
        let good = format!(
            "case $1 in\n\
             fingerprint) echo '{{\"version\": \"0.1.0\"}}' ;;\n\
             create) mkdir -p {0}/$DHV_VOLUME_NAME && chmod 777 {0}/$DHV_VOLUME_NAME && echo \"{{\\\"path\\\": \\\"{0}/$DHV_VOLUME_NAME\\\", \\\"bytes\\\": $DHV_CAPACITY_MIN_BYTES}}\" ;;\n\
             delete) [ -n \"$DHV_CREATED_PATH\" ] && rm -r \"$DHV_CREATED_PATH\" ;;\n\
             esac",
            made.display()
        );
        plugin(&plugins, "good", &good);
        let version = "[ $1 = fingerprint ] && { echo '{\"version\": \"1\"}'; exit 0; }\n";
        plugin(&plugins, "full", &format!("{version}echo 'the pool is full' >&2; exit 28"));
        plugin(&plugins, "chatty", &format!("{version}yes"));
        plugin(&plugins, "wrong", &format!("{version}echo '{{\"path\": \"{}\"}}'", world.dir().join("n1.data").display()));
        world.expect_errors(&["a host volume plugin"]);
        let agent = world.agent("n1").set(|c| c["client"]["host_volume_plugin_dir"] = json!(plugins)).start();

        let spec = |plugin: &str| specification(world, &format!("plugin_id = \"{plugin}\"\ncapacity_min = \"1MiB\""));
        let refused = |plugin: &str, words: &[&str]| drop(world.floe(&["volume", "create", &spec(plugin)]).fails(1, words));
        refused("full", &["plugin \"full\" failed to create: the pool is full"]);
        refused("chatty", &["it returned more than 65536 bytes"]);
        refused("wrong", &["overlaps the agent's data directory"]);
        refused("none", &["has no plugin \"none\""]);
        assert_eq!(volumes(world), json!([]), "what was not made is not there");

        let volume = world.floe(&["volume", "create", "-json", &spec("good")]).json();
        assert_eq!((volume["CapacityBytes"].as_u64(), text(&volume["HostPath"])), (Some(1 << 20), made.join("data").to_str().unwrap()));
        let writes = agent.api().run_one(&asking(batch("writes", "echo kept > /data/file && echo done"), &json!({})));
        agent.api().wait_output(&writes, "t", "done");
        agent.api().wait_status(&writes, "complete");
        assert_eq!(fs::read_to_string(made.join("data/file")).unwrap(), "kept\n");
        world.floe(&["volume", "delete", "data"]).ok();
        assert!(!made.join("data").exists());
    });
}

#[test]
fn what_is_sticky_comes_back_to_its_data_on_another_node() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let nodes = ["a", "b"].map(|name| world.agent(name).client_of(&server).start());
        let of = |name: &str| specification(world, &format!("node_id = \"{name}\""));
        world.floe(&["volume", "create", &of("a")]).ok();
        world.floe(&["volume", "create", &of("b")]).ok();
        let version = |v: &str| {
            let script = "cat /data/who 2>/dev/null; echo $NOMAD_META_v >> /data/who; echo wrote; exec sleep 10000";
            let job = service("keeps", script).task(|t| t["Meta"] = json!({ "v": v }));
            asking(job, &json!({ "Sticky": true, "AccessMode": "single-node-writer" }))
        };
        let first = server.api().run_one(&version("1"));
        assert_eq!(server.api().wait_output(&first, "t", "wrote"), "wrote\n");
        let claim = server.api().get("/v1/volumes/claims")[0].clone();
        assert_eq!((&claim["AllocID"], text(&claim["AllocName"])), (&json!(first), "keeps.g[0]"));
        for v in ["2", "3", "4"] {
            let next = server.api().run_one(&version(v));
            let before: String = (1..v.parse::<u32>().unwrap()).map(|n| format!("{n}\n")).collect();
            assert_eq!(server.api().wait_output(&next, "t", "wrote"), format!("{before}wrote\n"), "it goes where its data is");
        }
        let listed = world.floe(&["volume", "claim", "list", "-job", "keeps"]).ok();
        assert!(listed.contains("keeps.g[0]") && listed.contains("data"), "{listed}");
        world.floe(&["volume", "claim", "delete", text(&claim["ID"])]).ok();
        assert_eq!(server.api().get("/v1/volumes/claims"), json!([]));
        drop(nodes);
    });
}

#[test]
fn a_folder_is_registered_where_the_operator_put_it_and_stays_when_it_is_forgotten() {
    world(|world| {
        let shared = world.dir().join("shared");
        let agent = world.agent("n1").set(|c| c["client"]["host_volumes_dir"] = json!(shared)).start();
        let own = shared.join("own");
        open_folder(&own);
        fs::set_permissions(&own, fs::Permissions::from_mode(0o777)).unwrap();
        let node = id(&agent.api().get("/v1/nodes")[0]);
        let spec = |path: &Path| {
            let text = format!("name = \"data\"\nnode_id = \"{node}\"\nhost_path = \"{}\"\ncapacity = \"5GiB\"", path.display());
            world.file("own.volume.hcl", text).to_str().unwrap().to_owned()
        };
        let elsewhere = world.floe(&["volume", "register", &spec(Path::new("/etc"))]);
        elsewhere.fails(1, &["/etc cannot be registered", "client.host_volumes_dir"]);
        world.floe(&["volume", "register", &spec(&shared.join("none"))]).fails(1, &["does not exist: create the directory"]);
        let volume = world.floe(&["volume", "register", "-json", &spec(&own)]).json();
        assert_eq!((volume["State"].as_str(), volume["CapacityBytes"].as_u64()), (Some("ready"), Some(5 << 30)));
        let reads = agent.api().run_one(&asking(batch("reads", "touch /data/x && echo done"), &json!({})));
        agent.api().wait_output(&reads, "t", "done");
        agent.api().wait_status(&reads, "complete");
        world.floe(&["volume", "delete", "data"]).ok();
        assert!(own.join("x").exists());
    });
}
