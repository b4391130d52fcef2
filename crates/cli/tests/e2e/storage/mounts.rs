//! Volumes that are files or sockets, network shares without ID-mapped mounts, and Docker Compose syntax.

use super::{assert_contains, combined_output};
use crate::{
    containers::{docker, output},
    images::{driver_failure, registry::Registry},
    job::{Job, batch},
    world::{World, create_public_dir, unmount, world},
};
use nix::mount::{MsFlags, mount};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        net::UnixListener,
    },
    path::{Path, PathBuf},
};

fn with_volume(job: Job, name: &str) -> Job {
    let job = job.group(|g| g["Volumes"] = json!({ "v": { "Type": "host", "Source": name } }));
    job.task(|t| t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/data/it" }]))
}

#[test]
fn a_host_volume_may_be_a_file_or_a_socket_and_only_local_data_is_claimed() {
    world(|world| {
        let (file, socket, dir) = (world.file("note", "one\n"), world.dir().join("socket"), world.dir().join("synced"));
        let _listener = UnixListener::bind(&socket).unwrap();
        create_public_dir(&dir);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
        let volumes = json!({ "file": { "path": file }, "socket": { "path": socket }, "synced": { "path": dir, "shared": true } });
        let agent = world.agent("n1").set(|c| c["client"]["host_volume"] = volumes).start();
        let run = |name: &str, script: &str| output(&agent, &with_volume(batch(name, script), name));
        assert_eq!(run("file", "cat /data/it; echo two >>/data/it"), "one\n");
        assert_eq!(fs::read_to_string(&file).unwrap(), "one\ntwo\n");
        assert_eq!(run("socket", "stat -c %F /data/it"), "socket\n");
        assert_eq!(run("synced", "stat -c %F /data/it"), "directory\n");
        let claims = agent.api().get("/v1/volumes/claims");
        assert_eq!(claims.as_array().unwrap().iter().map(|claim| &claim["VolumeName"]).collect::<Vec<_>>(), ["file"]);
    });
}

fn mount_new(fs_type: &str, path: &Path) {
    fs::create_dir_all(path).unwrap();
    mount(Some(fs_type), path, Some(fs_type), MsFlags::empty(), Some("mode=0777")).unwrap();
}

/// Creates the directory `local`, with a share mounted at `local/share` and a tmpfs, which supports ID-mapped mounts, at `local/disk`.
/// Returns the paths of the share and of `local`.
fn create_mounts(world: &World, mount_share: fn(&World, &Path)) -> (PathBuf, PathBuf) {
    let local = world.dir().join("local");
    mount_share(world, &local.join("share"));
    mount_new("tmpfs", &local.join("disk"));
    (local.join("share"), local)
}

fn owner(path: PathBuf) -> u32 {
    fs::metadata(path).unwrap().uid()
}

#[test]
fn files_on_a_share_get_the_right_owner_or_the_task_fails_with_advice() {
    // Like NFS, ramfs has no ID-mapped mounts.
    check_owners_on_share(|_, path| mount_new("ramfs", path));
}

pub(super) fn check_owners_on_share(mount_share: fn(&World, &Path)) {
    world(|world| {
        let (registry, (share, local)) = (Registry::start(), create_mounts(world, mount_share));
        let agent = world.agent("n1").set(|c| {
            c["client"]["images"] = json!({ "host_paths": true });
            c["client"]["host_volume"] = json!({ "share": { "path": share } });
        });
        let agent = agent.start();
        let job = |name: &str, script: &str| docker(world, &registry, name, json!({}), &format!("set -e; {script}"));
        let bind = |job: Job, source: &Path| job.task(|t| t["Config"]["volumes"] = json!([format!("{}:/data", source.display())]));
        let as_user = |job: Job| job.task(|t| t["User"] = json!("1000"));

        for refused in [as_user(bind(job("bind", "touch /data/f"), &share)), with_volume(job("volume", "touch /data/it/f"), "share")] {
            assert_contains(
                &driver_failure(&agent, &refused),
                &[share.to_str().unwrap(), "client.host_namespaces", "userns_mode = \"host\""],
            );
        }
        let script = "busybox stat -c %u /data /data/disk; touch /data/f /data/disk/f; touch /data/share/f || echo refused";
        assert_eq!(output(&agent, &bind(job("below", script), &local)), "0\n0\nrefused\n");
        assert_eq!([owner(local.join("f")), owner(local.join("disk/f"))], [0, 0]);
        assert_eq!(fs::read_dir(&share).unwrap().count(), 0);
        assert_contains(&agent.api().get("/v1/job/below/allocations").to_string(), &["it is read-only"]);
        let script = format!("cd /host{}; busybox stat -c %u f disk/f; touch disk/g || echo refused", local.display());
        let root = job("root", &script).task(|t| t["Config"]["volumes"] = json!(["/:/host:ro,rslave"]));
        assert_eq!(output(&agent, &root), "0\n0\nrefused\n");

        agent.terminate();
        agent.reconfigure(|c| c["client"]["host_namespaces"] = json!(true));
        agent.start();
        output(&agent, &as_user(bind(job("user", "touch /data/user"), &share)));
        output(&agent, &bind(job("chown", "busybox mkdir /data/share/app; busybox chown 1000:1000 /data/share/app"), &local));
        output(&agent, &with_volume(batch("exec", "touch /data/it/exec"), "share"));
        assert_eq!(["user", "app", "exec"].map(|name| owner(share.join(name))), [1000, 1000, 65_534]);
        assert_contains(&agent.api().get("/v1/job/user/allocations").to_string(), &["Running with the node's user IDs"]);
        let uid_map = output(&agent, &bind(job("disk", "cat /proc/self/uid_map"), &local.join("disk")));
        assert_ne!(uid_map.split_whitespace().nth(1), Some("0"), "a task without a share keeps its user namespace");
        [share, local.join("disk")].iter().for_each(unmount);
    });
}

#[test]
fn compose_syntax_gets_a_hint_with_the_supported_form() {
    world(|world| {
        let file = |config: Value| {
            let job = crate::images::job("web", "web:1").template("x", "conf/app.conf").network("bridge").dynamic_port("http", 80);
            let job = job.task(|t| t["Config"].as_object_mut().unwrap().extend(config.as_object().unwrap().clone()));
            world.file("web.json", json!({ "Job": job.json() }).to_string()).to_str().unwrap().to_owned()
        };
        world.agent("s").server_only().start();
        let validate = |config: Value| combined_output(world, &["job", "validate", &file(config)]);
        for port in ["8080:80", "127.0.0.1:8080:80/udp"] {
            world.floe(&["job", "validate", &file(json!({ "ports": [port] }))]).fails(1, &["static = 8080, to = 80", "ports = [\"http\"]"]);
        }
        assert_contains(&validate(json!({ "ports": ["htp"] })), &["has no port \"htp\""]);
        assert_contains(&validate(json!({ "volumes": ["./data:/data"] })), &["\"./data\" is a directory of the allocation", "host volume"]);
        let submitted = combined_output(world, &["job", "run", "-detach", &file(json!({ "volumes": ["notes:/data"] }))]);
        assert_contains(&submitted, &["\"notes\" is a directory of the allocation", "volume_driver = \"local\"", "host volume"]);
        let volumes = ["notes:/a", "local/x:/b", "../alloc/data:/c", "./conf:/d", "conf/app.conf:/e", "/srv:/f", "${NOMAD_TASK_DIR}:/g"];
        let fine = validate(json!({ "volumes": volumes, "volume_driver": "local", "ports": ["http"] }));
        assert!(fine.contains("valid") && !fine.contains("volumes:") && !fine.contains("ports:"), "{fine}");
    });
}
