//! The server processes, their resource usage and their HTTP API.

use crate::{
    connection::{Connection, Protocol},
    quota::Quota,
    usage,
};
use anyhow::{Context, ensure};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    dir: tempfile::TempDir,
}

pub(crate) struct Server {
    program: PathBuf,
    /// Holds the configuration, the log and the data directory.
    dir: PathBuf,
    child: Option<Child>,
    quota: Option<Quota>,
    /// CPU time of this server's earlier processes.
    earlier_cpu: Duration,
}

/// A keep-alive connection to one server's HTTP API.
pub(crate) struct Api {
    server: usize,
    connection: Connection,
}

fn http_port(server: usize) -> usize {
    4646 + 10 * server
}

pub(crate) fn rpc_address(server: usize) -> String {
    format!("127.0.0.1:{}", http_port(server) + 1)
}

/// Polls until `is_done`. The caller bounds the wait.
pub(crate) async fn poll(interval_ms: u64, mut is_done: impl AsyncFnMut() -> bool) {
    while !is_done().await {
        tokio::time::sleep(Duration::from_millis(interval_ms)).await;
    }
}

impl Cluster {
    /// Starts `count` servers, and waits until all of them vote.
    pub(crate) async fn start(program: &Path, count: usize, percent: Option<u32>) -> anyhow::Result<Self> {
        // Avoid /tmp, where fsync may be a no-op.
        let mut cluster = Self { servers: Vec::new(), dir: tempfile::Builder::new().prefix("floe-scale").tempdir_in("/var/tmp")? };
        let key = cluster.dir.path().join("kek");
        fs::write(&key, (0..32).collect::<Vec<u8>>())?;
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
        for number in 0..count {
            let dir = cluster.dir.path().join(format!("s{number}"));
            fs::create_dir(&dir)?;
            let mut config = json!({
                "name": format!("s{number}"),
                "data_dir": dir.join("data"),
                "ports": { "http": http_port(number), "rpc": http_port(number) + 1 },
                "server": { "enabled": true },
                "keyring": { "file": { "path": key } },
            });
            if number > 0 {
                fs::write(dir.join("token"), Api::new(0).join_token("server").await?)?;
                config["join_token_file"] = json!(dir.join("token"));
                config["server"]["retry_join"] = json!([rpc_address(0)]);
            }
            fs::write(dir.join("agent.json"), config.to_string())?;
            let quota = percent.map(|percent| Quota::new(number, percent)).transpose()?;
            cluster.servers.push(Server { program: program.to_owned(), dir, child: None, quota, earlier_cpu: Duration::ZERO });
            cluster.servers[number].start()?;
            let started = poll(50, async || Api::new(number).get("/v1/jobs").await.is_ok());
            let started = tokio::time::timeout(Duration::from_secs(60), started).await;
            started.with_context(|| format!("start server {number}: {}", cluster.servers[number].log_tail()))?;
        }
        let voters = |raft: Value| raft["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true).count();
        poll(100, async || Api::new(0).get("/v1/operator/raft/configuration").await.is_ok_and(|raft| voters(raft) == count)).await;
        Ok(cluster)
    }

    /// Waits until a server says that it is the leader, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        loop {
            for number in 0..self.servers.len() {
                if Api::new(number).get("/v1/status/leader").await.is_ok_and(|leader| leader == rpc_address(number)) {
                    return number;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn print_access(&self) {
        println!("holding; the simulator has pid {0}, and `nsenter -t {0} -n -m` enters its namespaces", std::process::id());
        for (number, server) in self.servers.iter().enumerate() {
            let (port, dir) = (http_port(number), server.dir.display());
            let token = fs::read_to_string(format!("/run/floe/tokens/{port}")).unwrap_or_default();
            println!("  pid {}, address http://127.0.0.1:{port}, token {}, files in {dir}", server.pid(), token.trim());
        }
    }
}

impl Server {
    /// Starts the server, unless it is running.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        if self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            return Ok(());
        }
        let log = File::options().create(true).append(true).open(self.dir.join("log"))?;
        // The server must not outlive a benchmark that is killed.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&self.program).args(["agent", "-config"]).arg(self.dir.join("agent.json"));
        self.child = Some(command.stdout(log.try_clone()?).stderr(log).spawn().context("run setpriv")?);
        self.quota.iter().try_for_each(|quota| quota.add(self.pid()))
    }

    /// Adds a target for scheduled snapshots, and reloads the configuration.
    pub(crate) fn schedule_snapshots(&self, to_repository: bool) -> anyhow::Result<()> {
        let file = self.dir.join("agent.json");
        let mut config: Value = serde_json::from_slice(&fs::read(&file)?)?;
        if to_repository {
            let password = self.dir.join("password");
            fs::write(&password, "benchmark")?;
            fs::set_permissions(&password, fs::Permissions::from_mode(0o600))?;
            config["backup"] = json!({ "repository": self.dir.join("repository"), "password_file": password });
        } else {
            config["snapshot"] = json!({ "local_storage": { "path": self.dir.join("snapshots") } });
        }
        fs::write(file, config.to_string())?;
        Ok(nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.pid().cast_signed()), nix::sys::signal::SIGHUP)?)
    }

    /// Kills the server with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.earlier_cpu = self.cpu_time();
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// The process ID, or zero after a kill.
    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        self.earlier_cpu + self.child.as_ref().map(|child| usage::cpu_time(child.id())).unwrap_or_default()
    }

    pub(crate) fn memory_mib(&self, field: &str) -> f64 {
        usage::memory_mib(self.pid(), field)
    }

    pub(crate) fn data_mib(&self) -> f64 {
        usage::mib(usage::disk_bytes(&self.dir.join("data")))
    }

    /// The indexes of the snapshot files that are newer than `index`.
    pub(crate) fn snapshots_after(&self, index: u64) -> Vec<u64> {
        let files = fs::read_dir(self.dir.join("data/server/snapshots")).into_iter().flatten().flatten();
        let index_of = |file: fs::DirEntry| file.file_name().to_str()?.strip_suffix(".snap")?.split_once('-')?.0.parse::<u64>().ok();
        files.filter_map(index_of).filter(|found| *found > index).collect()
    }

    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Api {
    pub(crate) fn new(server: usize) -> Self {
        Self { server, connection: Connection::new(format!("127.0.0.1:{}", http_port(server)), Protocol::Http1) }
    }

    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        self.call("GET", path, Vec::new()).await
    }

    pub(crate) async fn put(&mut self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.call("PUT", path, body.to_string().into_bytes()).await
    }

    async fn call(&mut self, method: &str, path: &str, body: Vec<u8>) -> anyhow::Result<Value> {
        let reply = self.connection.send(method, path, "application/json", body).await;
        let reply = reply.with_context(|| format!("{method} {path}: no response"))?;
        if !reply.is_ok {
            // A new connection reads the token again, which changes when the server restarts.
            *self = Self::new(self.server);
        }
        ensure!(reply.is_ok, "{method} {path}: {}", String::from_utf8_lossy(&reply.body));
        Ok(serde_json::from_slice(&reply.body)?)
    }

    /// Reads a response without keeping it. Returns its size in bytes.
    pub(crate) async fn download(&mut self, path: &str) -> anyhow::Result<u64> {
        self.connection.download(path).await.with_context(|| format!("GET {path} failed"))
    }

    pub(crate) async fn join_token(&mut self, role: &str) -> anyhow::Result<String> {
        let created = self.put("/v1/operator/join-token", &json!({ "Role": role })).await?;
        Ok(created["Token"].as_str().context("no join token in the response")?.to_owned())
    }

    /// The index of the last Raft entry that the server has applied.
    pub(crate) async fn applied_index(&mut self) -> anyhow::Result<u64> {
        let reply = self.connection.send("GET", "/v1/metrics?format=prometheus", "text/plain", Vec::new()).await;
        let text = String::from_utf8(reply.context("read the metrics: no response")?.body.to_vec())?;
        let line = text.lines().find(|line| line.starts_with("nomad_raft_appliedIndex")).context("no applied index in the metrics")?;
        Ok(line.rsplit(' ').next().unwrap_or_default().trim_end_matches(".0").parse()?)
    }
}
