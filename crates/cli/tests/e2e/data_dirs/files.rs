//! What a release stores beside the Raft log: uploads, backups, log time indexes, contexts, region links and region tokens.
//!
//! `fixtures/RELEASE/files.tar.gz` has those of a release, and the upgrade test creates them in a running cluster.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    command::{FLOE, Outcome, run},
    data_dirs::{FIXTURES, NEVER, WITHOUT_RESERVE, agent_without_gc, save_fixture},
    images::{job as container, layer, registry::Image},
    job::{Job, batch},
    keyring::kek,
    volume_backups::fixtures::Repository,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The binary of [`AgentBuilder::older_build`].
pub(crate) fn older_floe() -> String {
    std::env::var("FLOE_OLDER_BUILD").unwrap_or_else(|_| FLOE.to_owned())
}

/// Restricts a job to one node.
pub(crate) fn on_node(job: Job, name: &str) -> Job {
    job.set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": name }]))
}

/// The files of a cluster whose first agent is a server, and whose node `c` has the volume.
pub(crate) struct Files<'w> {
    world: &'w World,
    repository: Repository,
}

impl<'w> Files<'w> {
    pub(crate) fn new(world: &'w World) -> Self {
        Self { world, repository: Repository::uninitialized(world) }
    }

    /// Configures a server or client of the cluster.
    pub(crate) fn configure(&self, builder: AgentBuilder<'w>) -> AgentBuilder<'w> {
        builder.backs_up_to(&self.repository).static_volume("data", &self.world.dir().join("volume")).set(|c| {
            c["ports"]["federation"] = json!(c["ports"]["http"].as_u64().unwrap() + 1000);
            c["server"]["upload_gc_threshold"] = json!(NEVER);
            c["client"]["images"]["host_paths"] = json!(true);
            c["client"]["gc_disk_usage_threshold"] = json!(99);
        })
    }

    /// The server of the linked region, which stays on the older build.
    pub(crate) fn other_region(&self) -> Arc<Agent> {
        crate::regions::agent_in(self.world, "far", "far").server_only().older_build().start()
    }

    /// The only file of the volume.
    pub(crate) fn table(&self) -> PathBuf {
        self.world.dir().join("volume/table")
    }

    /// Runs a CLI with the saved contexts.
    fn floe(&self, binary: &str, arguments: &[&str]) -> Outcome {
        let mut command = self.world.program(binary, arguments);
        command.env("XDG_CONFIG_HOME", self.world.dir().join("config")).env_remove("FLOE_CONTEXT");
        run(command)
    }

    /// Creates the files with the older CLI, and saves what it reads from them.
    pub(crate) fn create(&self, server: &Agent, far: &Agent) {
        let (world, older) = (self.world, older_floe());
        let floe = |arguments: &[&str]| self.floe(&older, arguments).ok();
        for (name, agent) in [("near", server), ("far", far)] {
            floe(&["context", "add", name, &format!("http://{}", agent.http())]);
        }
        let token = world.file("region.token", floe(&["region", "token", "-context", "far"]));
        floe(&["region", "join", fs::read_to_string(token).unwrap().trim()]);
        floe(&["namespace", "apply", "-context", "far", "only-far"]);

        let layout = world.dir().join("layout");
        Image::new(vec![layer(world.file("layer/hello", "uploaded\n").parent().unwrap())]).write_layout(&layout, "v1");
        floe(&["image", "push", layout.to_str().unwrap(), "small:v1"]);

        fs::write(self.table(), "backed up").unwrap();
        floe(&["volume", "backup", "data"]);
        fs::write(self.table(), "changed").unwrap();

        let alloc = server.api().run_one(&on_node(batch("timed", "echo one; sleep 0.1; echo two"), "c"));
        server.api().wait_status(&alloc, "complete");
        world.file("expected.json", self.read(&older, server).to_string());
    }

    fn read(&self, binary: &str, server: &Agent) -> Value {
        let floe = |arguments: &[&str]| self.floe(binary, arguments);
        let token: floe_pki::region_token::RegionToken =
            fs::read_to_string(self.world.dir().join("region.token")).unwrap().parse().unwrap();
        let alloc = id(&server.api().get("/v1/job/timed/allocations")[0]);
        json!({
            "token": [token.region, token.addresses, token.fingerprint.0, token.hash().0],
            "namespace": floe(&["namespace", "list", "-json", "-context", "far"]).json()[1]["Name"],
            "backup": floe(&["volume", "backups", "-json", "data"]).json()[0],
            "log": floe(&["alloc", "logs", "-timestamps", &alloc]).ok(),
        })
    }

    /// Checks that both CLIs read what was saved, that the link works, and that the upload runs as the new job `job`.
    pub(crate) fn check(&self, server: &Agent, far: &Agent, job: &str) {
        let api = server.api();
        let config = json!({
            "image": "images.floe/small:v1", "volumes": ["/usr/bin/busybox:/busybox:ro"], "command": "/busybox", "args": ["cat", "/hello"],
        });
        let alloc = api.run_one(&on_node(container(job, "").kind("batch").task(|t| t["Config"] = config), "c"));
        assert_eq!(api.wait_output(&alloc, "t", "\n"), "uploaded\n");

        let expected: Value = serde_json::from_slice(&fs::read(self.world.dir().join("expected.json")).unwrap()).unwrap();
        assert!(expected["namespace"] == "only-far" && text(&expected["log"]).ends_with("Z two\n"), "{expected}");
        for binary in [FLOE, &older_floe()] {
            let mut found = self.read(binary, server);
            // A later build may add fields.
            found["backup"].as_object_mut().unwrap().retain(|field, _| expected["backup"].get(field).is_some());
            assert_eq!(found, expected, "{binary}");
        }
        for (from, to, region) in [(server, far, "far"), (far, server, "global")] {
            let direct = to.api().get("/v1/status/peers");
            let forwarded = eventually("the link is up", || from.api().try_get(&format!("/v1/status/peers?region={region}")));
            assert_eq!(forwarded, direct);
        }
    }
}

fn create_fixture(archive: &Path) {
    world(|world| {
        let files = Files::new(world);
        let agent = files.configure(agent_without_gc(world, "c", &kek(world, "a.kek"))).older_build().start();
        let far = files.other_region();
        files.create(&agent, &far);
        assert!(agent.terminate().success() && far.terminate().success());
        let mut tar =
            world.program("tar", &["--sparse", WITHOUT_RESERVE, "-czf", archive.to_str().unwrap(), "-C", world.dir().to_str().unwrap()]);
        tar.args(["a.kek", "c.data", "far.data", "repository", "volume", "config", "region.token", "expected.json"]);
        run(tar).ok();
        agent.start();
    });
}

fn check_fixture(archive: &Path) {
    world(|world| {
        run(world.program("tar", &["-xzf", archive.to_str().unwrap(), "-C", world.dir().to_str().unwrap()])).ok();
        let files = Files::new(world);
        let agent = files.configure(agent_without_gc(world, "c", &world.dir().join("a.kek"))).start();
        files.check(&agent, &files.other_region(), "again");
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        assert_eq!(fs::read_to_string(files.table()).unwrap(), "backed up");
    });
}

#[test]
fn files_of_every_release_stay_usable() {
    let archives = fs::read_dir(FIXTURES).unwrap().map(|entry| entry.unwrap().path().join("files.tar.gz"));
    let archives: Vec<_> = archives.filter(|archive| archive.exists()).collect();
    assert!(!archives.is_empty());
    for archive in archives {
        check_fixture(&archive);
    }
}

mod slow {
    use super::*;

    #[test]
    fn new_files_are_usable() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("files.tar.gz");
        create_fixture(&archive);
        check_fixture(&archive);
        save_fixture(&archive);
    }
}
