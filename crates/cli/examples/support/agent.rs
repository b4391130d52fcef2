//! An agent for benchmarks. Its client advertises more CPU than the machine has, so that many tasks fit.

use super::namespace;
use floe_api::{ApiClient, types::JobRegisterRequest};
use floe_model::{Job, wire};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

pub(crate) const ADDRESS: &str = "http://127.0.0.1:4646";

pub(crate) struct Agent {
    pub(crate) child: Child,
    program: PathBuf,
    dir: tempfile::TempDir,
}

impl Agent {
    /// Starts a combined server and client.
    pub(crate) fn start() -> Self {
        Self::with_config(namespace::floe(), json!({ "server": { "enabled": true }, "client": client() }))
    }

    /// Starts the binary `program` with the given configuration.
    pub(crate) fn with_config(program: PathBuf, mut settings: Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        settings["data_dir"] = json!(dir.path().join("data"));
        fs::write(dir.path().join("agent.json"), settings.to_string()).unwrap();
        Self { child: Self::spawn(&program, &dir), program, dir }
    }

    fn spawn(program: &Path, dir: &tempfile::TempDir) -> Child {
        let config = dir.path().join("agent.json");
        Command::new(program).args(["agent", "-log-level", "error", "-config"]).arg(config).spawn().unwrap()
    }

    /// Kills the agent with SIGKILL and starts a new one on the same data directory.
    #[allow(dead_code, reason = "not every benchmark kills the agent")]
    pub(crate) fn kill_and_restart(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.child = Self::spawn(&self.program, &self.dir);
    }

    /// Waits until the agent's server and client, whichever are enabled, are healthy.
    pub(crate) async fn wait_ready(&self, client: &ApiClient) {
        let start = Instant::now();
        while !client.agent_health().await.is_ok_and(|h| [h.server, h.client].iter().flatten().all(|part| part.ok)) {
            assert!(start.elapsed() < Duration::from_secs(30), "the agent did not become ready");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the agent with SIGTERM and waits for it to exit.
    pub(crate) fn terminate(mut self) {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.child.id().cast_signed()), nix::sys::signal::Signal::SIGTERM).unwrap();
        self.child.wait().unwrap();
    }
}

/// Returns the `client` configuration block.
pub(crate) fn client() -> Value {
    json!({
        "enabled": true,
        "bridge_network_name": "fbench",
        "netns_dir": "/run/floe/bench/netns",
        "cgroup_parent": "floe-bench.slice",
        "cpu_total_compute": 100_000,
    })
}

/// Builds a service job with `count` allocations of one task.
pub(crate) fn job(id: &str, mode: &str, count: usize, command: &[&str]) -> Job {
    let [program, args @ ..] = command else { panic!("no command") };
    let value = json!({
        "ID": id, "Type": "service",
        "TaskGroups": [{ "Name": "g", "Count": count, "Networks": [{ "Mode": mode }], "Update": { "MaxParallel": 0 },
            "EphemeralDisk": { "SizeMB": 10 },
            "Tasks": [{ "Name": "t", "Driver": "exec", "KillSignal": "SIGKILL", "Config": { "command": program, "args": args },
                "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 1 }, "Resources": { "CPU": 10, "MemoryMB": 10 } }] }]
    });
    wire::from_value(value).unwrap().value
}

pub(crate) async fn register(client: &ApiClient, job: Job) {
    client.register_job(&JobRegisterRequest { job: Some(job), ..JobRegisterRequest::default() }).await.unwrap();
}
