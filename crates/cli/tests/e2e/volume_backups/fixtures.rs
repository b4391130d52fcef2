//! Fixtures for tests of volume backups, restores and moves.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    command::{Outcome, run},
    job::{Job, service},
    world::{World, eventually},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// A restic repository in a directory of the world.
pub(crate) struct Repository {
    pub(crate) path: PathBuf,
    pub(crate) password_file: PathBuf,
}

impl Repository {
    /// An empty repository whose key has the smallest scrypt parameters. With those of `restic init`, each call takes 0.5 s of CPU time.
    pub(crate) fn new(world: &World) -> Self {
        let repository = Self::uninitialized(world);
        let empty = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/volume_backups/empty-repository");
        run(world.program("cp", &["-rT", empty, repository.path.to_str().unwrap()])).ok();
        for directory in ["data", "index", "locks", "snapshots"] {
            fs::create_dir_all(repository.path.join(directory)).unwrap();
        }
        repository
    }

    /// A repository that the leader has to create.
    pub(crate) fn uninitialized(world: &World) -> Self {
        let password_file = world.file("restic.password", "correct horse\n");
        fs::set_permissions(&password_file, fs::Permissions::from_mode(0o600)).unwrap();
        Self { path: world.dir().join("repository"), password_file }
    }

    /// The agent's `backup` block.
    pub(crate) fn block(&self) -> Value {
        json!({ "repository": self.path, "password_file": self.password_file })
    }

    /// Runs plain restic on the repository.
    pub(crate) fn restic(&self, world: &World, arguments: &[&str]) -> Outcome {
        let mut command = world.program("restic", &["--no-cache"]);
        command.args(arguments).env("RESTIC_REPOSITORY", &self.path).env("RESTIC_PASSWORD_FILE", &self.password_file);
        run(command)
    }
}

impl AgentBuilder<'_> {
    /// Gives the agent a `backup` block.
    pub(crate) fn backs_up_to(self, repository: &Repository) -> Self {
        self.set(|c| c["backup"] = repository.block())
    }

    /// Makes the agent use Debian's restic, the oldest that floe supports. Slow tests otherwise find the current one first.
    pub(crate) fn with_debian_restic(self) -> Self {
        self.env(&[("PATH", format!("/usr/bin:{}", std::env::var("PATH").unwrap()))])
    }

    /// Adds a static host volume, and creates its directory for the user of `exec` tasks.
    pub(crate) fn static_volume(self, name: &str, path: &Path) -> Self {
        fs::create_dir_all(path).unwrap();
        std::os::unix::fs::chown(path, Some(65_534), Some(65_534)).unwrap();
        self.set(|c| c["client"]["host_volume"][name] = json!({ "path": path }))
    }
}

/// Creates a dynamic volume that `exec` tasks can write, and returns its directory.
pub(crate) fn dynamic_volume(world: &World, name: &str, node: &str) -> PathBuf {
    let spec = format!("name = \"{name}\"\ntype = \"host\"\nnode_id = \"{node}\"\nparameters {{\n  uid = 65534\n  gid = 65534\n}}\n");
    let spec = world.file(&format!("{name}.{node}.volume.hcl"), spec);
    text(&world.floe(&["volume", "create", "-json", spec.to_str().unwrap()]).json()["HostPath"]).into()
}

/// The directory of a host volume of the agent's node.
pub(crate) fn volume_path(agent: &Agent, name: &str) -> PathBuf {
    let api = agent.api();
    let node = format!("/v1/node/{}", text(&api.get("/v1/agent/self")["stats"]["client"]["node_id"]));
    api.wait("the node has the volume", &node, |node| node["HostVolumes"][name]["Path"].as_str().map(PathBuf::from))
}

/// A service that mounts the host volume `source` at /data. At each start it appends a line to /data/starts and prints `start N.`; on
/// SIGTERM or SIGINT it appends a line to /data/stops. /data/running exists while it runs.
pub(crate) fn writer(job: &str, source: &str) -> Job {
    let script = "trap 'echo stop >>/data/stops; rm -f /data/running; exit 0' TERM INT; : >/data/running; echo start >>/data/starts; \
                  echo start $(wc -l </data/starts).; sleep 10000 & wait";
    service(job, script)
        .group(|g| g["Volumes"] = json!({ "data": { "Type": "host", "Source": source } }))
        .task(|t| t["VolumeMounts"] = json!([{ "Volume": "data", "Destination": "/data" }]))
}

/// Waits until the only running allocation of a [`writer`] prints `start N.`, and returns that allocation.
pub(crate) fn wait_for_start(server: &Agent, job: &Job, n: usize) -> Value {
    let (api, expected) = (server.api(), format!("start {n}."));
    eventually(&format!("{} prints {expected:?}", job.id()), || {
        let running: Vec<_> = api.allocs(job).into_iter().filter(|alloc| alloc["ClientStatus"] == "running").collect();
        let [alloc] = running.as_slice() else { return None };
        api.logs(&id(alloc), "t", "stdout").contains(&expected).then(|| alloc.clone())
    })
}

pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
