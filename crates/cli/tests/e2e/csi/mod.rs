//! CSI volumes, tested against the fake plugin in [`plugin`].
//!
//! If `FLOE_CSI_HOSTPATH` points to the kubernetes-csi/csi-driver-host-path binary, tests that inject no faults use that driver instead.

mod backups;
mod clones;
mod plugin;
mod slow;

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    job::{Job, service},
    world::{World, eventually, unmount, world},
};
use serde_json::{Value, json};
use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

const SPECIFICATION: &str = r#"
id           = "data"
type         = "csi"
plugin_id    = "disks"
capacity_min = "10MiB"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
"#;

/// A test storage provider: its backing directory and, if `real_driver` is set, the CSI driver that replaces the fake plugin.
struct Provider<'w> {
    world: &'w World,
    storage: PathBuf,
    real_driver: Option<PathBuf>,
}

impl<'w> Provider<'w> {
    fn with_faults(world: &'w World) -> Self {
        Self { world, storage: world.file("storage/calls", "").parent().unwrap().to_owned(), real_driver: None }
    }

    fn new(world: &'w World) -> Self {
        Self { real_driver: env::var_os("FLOE_CSI_HOSTPATH").map(PathBuf::from), ..Self::with_faults(world) }
    }

    fn binary(&self) -> PathBuf {
        self.real_driver.clone().unwrap_or_else(|| env::current_exe().unwrap()).canonicalize().unwrap()
    }

    fn agent(&self, name: &str) -> AgentBuilder<'w> {
        self.world.agent(name).set(|c| {
            c["client"]["allow_caps"] = json!(["sys_admin", "dac_override"]);
            c["client"]["images"] = json!({ "sources": ["/var/cache/floe-stack"] });
            c["client"]["host_volume"] = json!({ "bin": { "path": self.binary().parent() }, "storage": { "path": self.storage } });
        })
    }

    fn job(&self) -> Job {
        let command = Path::new("/plugin").join(self.binary().file_name().unwrap());
        let args = match self.real_driver {
            // All driver instances use the same node ID and state directory, so they act as shared storage.
            Some(_) => json!(["--endpoint=unix:///csi/csi.sock", "--nodeid=all", "--statedir=/storage"]),
            None => json!(["--exact", "csi::plugin::enforces_the_order_of_calls", "--nocapture"]),
        };
        let volumes =
            json!({ "bin": { "Type": "host", "Source": "bin", "ReadOnly": true }, "storage": { "Type": "host", "Source": "storage" } });
        let job = service("plugin", "").kind("system").restarts(3, 100).set(|j| j["Update"] = Value::Null);
        job.group(|g| (g["Volumes"], g["ReschedulePolicy"]) = (volumes, Value::Null)).task(|t| {
            t["Config"] = json!({ "command": command, "args": args, "cap_add": ["sys_admin", "dac_override"] });
            (t["User"], t["KillSignal"], t["Resources"]["MemoryMB"]) = (json!("root"), json!("SIGTERM"), json!(256));
            t["Env"] = json!({ "FLOE_TEST_CSI_NODE": "${node.unique.name}" });
            t["VolumeMounts"] = json!([{ "Volume": "bin", "Destination": "/plugin" }, { "Volume": "storage", "Destination": "/storage" }]);
            t["CSIPluginConfig"] = json!({ "ID": "disks", "Type": "monolith" });
        })
    }

    fn wait_healthy(&self, server: &Agent, nodes: usize) {
        eventually("the plugins are healthy", || (server.api().try_get("/v1/plugin/csi/disks")?["NodesHealthy"] == nodes).then_some(()));
    }

    fn start(&self, server: &Agent) {
        server.api().submit(&self.job());
        self.wait_healthy(server, 1);
    }

    fn volume(&self, verb: &str, specification: &str) -> crate::command::Outcome {
        self.world.floe(&["volume", verb, self.world.file("data.hcl", specification).to_str().unwrap()])
    }

    fn fault(&self, method: &str, fault: &str) {
        fs::write(self.storage.join(format!("fault.{method}")), fault).unwrap();
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.storage.join("calls")).unwrap()
    }

    /// Starts agents n1 and n2, creates a volume that both can mount, and runs `job` on n1. Returns the agents and the allocation ID.
    fn start_two_nodes(&self, job: &Job) -> (Arc<Agent>, Arc<Agent>, String) {
        let n1 = self.agent("n1").start();
        self.start(&n1);
        self.volume("create", SPECIFICATION).ok();
        let n2 = self.agent("n2").client_of(&n1).start();
        self.wait_healthy(&n1, 2);
        self.world.floe(&["node", "eligibility", "-disable", "n2"]).ok();
        let alloc = n1.api().run_one(job);
        self.world.floe(&["node", "eligibility", "-enable", "n2"]).ok();
        (n1, n2, alloc)
    }

    /// Stops the job, deletes the volume, and checks that nothing is left and no call was out of order.
    fn finish(&self, server: &Agent, job: &Job) {
        server.api().stop(job);
        wait_released(server);
        self.world.floe(&["volume", "delete", "data"]).ok();
        assert_eq!(server.api().get("/v1/volumes?type=csi"), json!([]));
        assert!(!self.storage.join("data").exists());
        assert_eq!(fs::read_to_string(self.storage.join("violations")).unwrap_or_default(), "");
        server.api().stop_all_jobs();
        unmount_plugin_directories();
    }
}

/// Unmounts the plugin directories, and asserts that no volume is still mounted. Mounts in a test are private, so agents turn each plugin
/// directory into a shared mount, which outlives the plugin.
fn unmount_plugin_directories() {
    let mounts = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    for point in
        mounts.lines().filter_map(|line| line.split(' ').nth(4)).filter(|point| point.starts_with("/run/") && point.contains("/csi/"))
    {
        assert!(point.ends_with("/mounts/disks"), "{point} is still mounted");
        unmount(point);
    }
}

fn wait_released(server: &Agent) {
    server.api().wait("the volume is released", "/v1/volume/csi/data", |volume| (volume["Attachments"] == json!({})).then_some(()));
}

fn with_volume(job: Job) -> Job {
    let request = json!({ "Type": "csi", "Source": "data", "AccessMode": "single-node-writer", "AttachmentMode": "file-system" });
    job.group(|g| g["Volumes"] = json!({ "v": request }))
        .task(|t| (t["VolumeMounts"], t["User"]) = (json!([{ "Volume": "v", "Destination": "/data" }]), json!("root")))
}

/// A job that appends its node's name to a file on the volume and prints the file.
fn writer(id: &str) -> Job {
    with_volume(service(id, "echo $NODE >>/data/log; echo $(cat /data/log); exec sleep 10000"))
        .task(|t| t["Env"] = json!({ "NODE": "${node.unique.name}" }))
}

fn wait_event(server: &Agent, alloc: &str, expected: &str) {
    server.api().wait_alloc(alloc, expected, |alloc| alloc["TaskStates"].to_string().contains(expected));
}

fn wait_replacement(server: &Agent, alloc: &str) -> String {
    text(&server.api().wait_alloc(alloc, "is replaced", |alloc| alloc["NextAllocation"] != "")["NextAllocation"]).to_owned()
}

fn place(server: &Agent, job: &Job) -> String {
    server.api().evaluate(job);
    id(server.api().allocs(job).iter().find(|alloc| alloc["DesiredStatus"] == "run").unwrap())
}

#[test]
fn volume_moves_with_a_drained_job_and_can_be_expanded() {
    world(|world| {
        let (provider, job) = (Provider::new(world), writer("db"));
        let (n1, _n2, first) = provider.start_two_nodes(&job);
        n1.api().wait_output(&first, "t", "n1");
        assert!(world.floe(&["volume", "status", "data"]).ok().contains("attached"));
        assert!(world.floe(&["plugin", "status", "disks"]).ok().contains("2/2"));
        world.floe(&["volume", "delete", "data"]).fails(1, &["is used by allocation"]);
        world.floe(&["volume", "detach", "data", "n1"]).fails(1, &["is used by allocation"]);
        let second_writer = writer("rival");
        assert!(n1.api().evaluate(&second_writer)["FailedTGAllocs"].to_string().contains("is in use"));
        n1.api().stop(&second_writer);

        // Even a forced drain keeps the plugin until it has unmounted the volume.
        world.floe(&["node", "drain", "-enable", "-force", "-yes", "n1"]).ok();
        n1.api().wait_output(&wait_replacement(&n1, &first), "t", "n1 n2");
        provider.wait_healthy(&n1, 1);

        provider.volume("create", &SPECIFICATION.replace("10MiB", "20MiB")).ok();
        assert_eq!(world.floe(&["volume", "status", "-json", "data"]).json()["Capacity"], 20 << 20);
        assert!(provider.real_driver.is_some() || provider.calls().ends_with("ControllerExpandVolume\nNodeExpandVolume\n"));
        provider.volume("create", &format!("capacity_max = \"15MiB\"{SPECIFICATION}")).fails(1, &["cannot shrink"]);
        let snapshot = world.floe(&["volume", "snapshot", "create", "-json", "data"]).json();
        world.floe(&["volume", "snapshot", "delete", "disks", &id(&snapshot[0])]).ok();
        provider.finish(&n1, &job);
    });
}

#[test]
fn failures_name_their_cause_and_leak_nothing() {
    world(|world| {
        let (provider, job) = (Provider::with_faults(world), writer("db"));
        let key = crate::keyring::kek(world, "a.kek");
        let agent = provider.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        provider.volume("create", SPECIFICATION).fails(1, &["has no healthy task"]);
        provider.start(&agent);
        provider.volume("register", SPECIFICATION).fails(1, &["external_id is missing"]);
        provider.volume("register", &format!("external_id = \"none\"{SPECIFICATION}")).fails(1, &["no such volume"]);
        provider.fault("CreateVolume", "refuse");
        provider.volume("create", SPECIFICATION).fails(1, &["Unauthenticated: invalid token"]);
        for error in ["unable to authenticate (unauthorized)", "volumes limit exceeded (resource_limit_exceeded, 3f2a9c)"] {
            provider.fault("CreateVolume", &format!("failed to create volume: {error}"));
            provider.volume("create", SPECIFICATION).fails(1, &[error]);
        }
        world.file("storage/old/data/file", "");
        let unsupported = world.file("storage/unsupported", "");
        provider.volume("register", &format!("external_id = \"old\"{SPECIFICATION}")).fails(1, &["does not support the capabilities"]);
        fs::remove_file(unsupported).unwrap();
        fs::remove_dir_all(provider.storage.join("old")).unwrap();
        assert_eq!(agent.api().get("/v1/volumes?type=csi"), json!([]));
        provider.fault("CreateVolume", "failed to create volume: limit reached (rate_limit_exceeded)");
        provider.volume("create", SPECIFICATION).fails(1, &["stays pending"]);

        // The provider has the volume, but its response is lost.
        provider.fault("CreateVolume", "die");
        provider.volume("create", SPECIFICATION).fails(1, &["stays pending"]);
        assert!(provider.storage.join("data").exists());
        eventually("the restarted plugin deletes the volume", || {
            (agent.api().send(crate::http::Request::new("DELETE", "/v1/volume/csi/data/delete")).status() == 200).then_some(())
        });
        assert!(!provider.storage.join("data").exists());

        provider.volume("create", &format!("secrets {{ key = \"hunter2\" }}{SPECIFICATION}")).ok();
        assert!(provider.calls().contains("hunter2") && !agent.api().get("/v1/volume/csi/data").to_string().contains("hunter2"));
        assert_eq!(agent.api().get("/v1/vars?namespace=*"), json!([]));
        provider
            .volume("register", &format!("external_id = \"data\"{}", SPECIFICATION.replace("\"data\"", "\"alias\"")))
            .fails(1, &["another volume"]);

        provider.fault("ControllerPublishVolume", "fail");
        provider.fault("NodeStageVolume", "die");
        let alloc = place(&agent, &job);
        wait_event(&agent, &alloc, "ControllerPublishVolume failed: Unavailable: injected failure");
        provider.fault("ControllerPublishVolume", "");
        wait_event(&agent, &alloc, "NodeStageVolume failed");
        agent.api().wait_output(&alloc, "t", "n1");

        // The volume claim survives a crash of the agent, which is also the leader.
        agent.kill();
        agent.start();
        assert_eq!(agent.api().get("/v1/volume/csi/data")["CurrentWriters"], 1);
        provider.finish(&agent, &job);
    });
}
