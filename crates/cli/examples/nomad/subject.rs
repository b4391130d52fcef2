//! The agent under test: floe or Nomad, with on-disk state.

use crate::{
    connection::{Connection, Protocol},
    process::Process,
    usage,
};
use hyper::body::Bytes;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, task::JoinSet};

const HTTP: &str = "127.0.0.1:4646";
pub(crate) const RPC: &str = "127.0.0.1:4647";
const TOKEN_FILE: &str = "/run/floe/tokens/4646";
/// Timeout for every request and wait.
const DEADLINE: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Floe,
    Nomad,
}

pub(crate) struct AgentUnderTest {
    pub(crate) kind: Kind,
    process: Process,
    dir: tempfile::TempDir,
    program: PathBuf,
}

impl AgentUnderTest {
    /// Starts a combined server and client.
    pub(crate) async fn start(program: &Path, kind: Kind) -> Self {
        let _absent = fs::remove_file(TOKEN_FILE);
        let subject = Self::spawn(program, kind, |_, _| {});
        Self::wait_for_nodes(1).await;
        subject
    }

    /// Starts a server that keeps silent nodes ready for an hour.
    pub(crate) async fn start_server(program: &Path, kind: Kind) -> Self {
        let _absent = fs::remove_file(TOKEN_FILE);
        let subject = Self::spawn(program, kind, |config, _| {
            config["client"] = json!({ "enabled": false });
            config["server"]["heartbeat_grace"] = json!("1h");
        });
        Self::wait_for_nodes(0).await;
        subject
    }

    /// Starts a client of this server, with room for `slots` allocations of 100 MHz.
    pub(crate) async fn start_client(&self, number: usize, slots: i64) -> Self {
        let token = match self.kind {
            Kind::Floe => Some(Api::new().join_token().await),
            Kind::Nomad => None,
        };
        Self::spawn(&self.program, self.kind, |config, dir| {
            config.as_object_mut().unwrap().retain(|key, _| key != "server" && key != "keyring");
            config["name"] = json!(format!("client-{number}"));
            config["ports"] = json!({ "http": 5000 + 2 * number, "rpc": 5001 + 2 * number });
            config["client"]["servers"] = json!([RPC]);
            config["client"]["cpu_total_compute"] = json!(slots * 100);
            config["client"]["memory_total_mb"] = json!(slots * 128);
            config["client"]["disk_total_mb"] = json!(slots * 600);
            if let Some(token) = token {
                fs::write(dir.join("token"), token).unwrap();
                config["join_token_file"] = json!(dir.join("token"));
            }
        })
    }

    /// `adjust` gets the configuration of a combined agent, and a directory for files.
    fn spawn(program: &Path, kind: Kind, adjust: impl FnOnce(&mut Value, &Path)) -> Self {
        // Avoid /tmp, where fsync may be a no-op.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let mut config = match kind {
            Kind::Floe => floe_config(program, &dir.path().join("kek")),
            Kind::Nomad => nomad_config(),
        };
        config["data_dir"] = json!(dir.path().join("data"));
        adjust(&mut config, dir.path());
        let file = dir.path().join("agent.json");
        fs::write(&file, config.to_string()).unwrap();
        let args = ["CHECKPOINT_DISABLE=1", program.to_str().unwrap(), "agent", "-log-level", "error", "-config", file.to_str().unwrap()];
        Self { kind, process: Process::start("env", args.map(str::to_owned).into()), dir, program: program.to_owned() }
    }

    /// Waits until the server responds and has `count` ready nodes.
    pub(crate) async fn wait_for_nodes(count: usize) {
        let ready = |nodes: Vec<Value>| nodes.iter().filter(|node| node["Status"] == "ready").count();
        wait_until(&format!("{count} ready nodes"), async || {
            let response = Api::new().0.send("GET", "/v1/nodes", "application/json", Vec::new()).await;
            response.is_some_and(|response| serde_json::from_slice(&response.body).is_ok_and(|nodes| ready(nodes) == count))
        })
        .await;
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The size of the data directory.
    pub(crate) fn disk_bytes(&self) -> u64 {
        usage::disk_bytes(&self.dir.path().join("data"))
    }

    /// The `/proc` directories of the agent and its per-task helpers, which run the same program in this network namespace.
    pub(crate) fn processes(&self) -> Vec<PathBuf> {
        let own_netns = fs::read_link("/proc/self/ns/net").ok();
        let is_ours = |dir: &PathBuf| {
            fs::read_link(dir.join("ns/net")).ok() == own_netns && fs::read_link(dir.join("exe")).is_ok_and(|exe| exe == self.program)
        };
        fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path()).filter(is_ours).collect()
    }

    /// PSS and anonymous PSS, in MiB.
    pub(crate) fn memory(&self) -> [f64; 2] {
        let text: String = self.processes().iter().filter_map(|dir| fs::read_to_string(dir.join("smaps_rollup")).ok()).collect();
        ["Pss:", "Pss_Anon:"].map(|name| {
            text.lines().filter_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<f64>().ok()).sum::<f64>() / 1024.0
        })
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        self.processes().iter().filter_map(|dir| dir.file_name()?.to_str()?.parse().ok()).map(usage::cpu_time).sum()
    }
}

impl Drop for AgentUnderTest {
    /// Detaches the agent's mounts, so that its directory can be removed.
    fn drop(&mut self) {
        self.process.kill();
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for path in mounts.lines().rev().filter_map(|line| line.split(' ').nth(1)).map(Path::new) {
            if path.starts_with(self.dir.path()) {
                let _already_detached = nix::mount::umount2(path, nix::mount::MntFlags::MNT_DETACH);
            }
        }
    }
}

fn floe_config(program: &Path, key: &Path) -> Value {
    let created = std::process::Command::new(program).args(["server", "keyring-key", "-out"]).arg(key).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let mut client = crate::agent::client();
    client["raw_exec"] = json!(true);
    json!({ "server": { "enabled": true }, "client": client, "keyring": { "file": { "path": key } } })
}

fn nomad_config() -> Value {
    json!({
        "disable_update_check": true,
        "bind_addr": "127.0.0.1",
        "advertise": { "http": "127.0.0.1", "rpc": "127.0.0.1", "serf": "127.0.0.1" },
        "limits": { "http_max_conns_per_client": 0 },
        "consul": { "auto_advertise": false, "server_auto_join": false, "client_auto_join": false },
        "server": { "enabled": true, "bootstrap_expect": 1 },
        "client": {
            "enabled": true, "network_interface": "lo", "cpu_total_compute": 100_000,
            "options": { "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean", "driver.allowlist": "raw_exec" },
        },
        "plugin": [{ "raw_exec": [{ "config": [{ "enabled": true }] }] }],
    })
}

/// One keep-alive connection.
pub(crate) struct Api(Connection);

impl Api {
    pub(crate) fn new() -> Self {
        Self(Connection::new(HTTP.to_owned(), Protocol::Http1))
    }

    /// Panics unless the request succeeds.
    pub(crate) async fn call(&mut self, method: &str, path: &str, body: Value) -> Bytes {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let response = tokio::time::timeout(DEADLINE, self.0.send(method, path, "application/json", body)).await.ok().flatten();
        let response = response.unwrap_or_else(|| panic!("{method} {path}: no response"));
        assert!(response.is_ok, "{method} {path}: {}", String::from_utf8_lossy(&response.body));
        response.body
    }

    pub(crate) async fn json(&mut self, method: &str, path: &str, body: Value) -> Value {
        serde_json::from_slice(&self.call(method, path, body).await).unwrap()
    }

    /// Reads a response without keeping it. Returns its size in bytes.
    pub(crate) async fn download(&mut self, path: &str) -> u64 {
        tokio::time::timeout(DEADLINE, self.0.download(path)).await.ok().flatten().unwrap_or_else(|| panic!("GET {path} failed"))
    }

    /// Creates a token with which a client joins floe.
    pub(crate) async fn join_token(&mut self) -> String {
        self.json("PUT", "/v1/operator/join-token", json!({ "Role": "client" })).await["Token"].as_str().unwrap().to_owned()
    }
}

/// Requests `path` over 16 connections for `period`. Returns the number of requests, and the requests per second.
pub(crate) fn run_wrk(path: &str, period: Duration) -> (f64, f64) {
    let mut wrk = std::process::Command::new("wrk");
    wrk.args(["--threads", "1", "--connections", "16", "--timeout", "30", "--duration", &period.as_secs().to_string()]);
    if let Ok(token) = fs::read_to_string(TOKEN_FILE) {
        wrk.args(["--header", &format!("X-Nomad-Token: {token}")]);
    }
    let output = wrk.arg(format!("http://{HTTP}{path}")).output().expect("wrk is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !text.contains("Non-2xx") && !text.contains("Socket errors"), "{output:?}");
    let number_in = |marker: &str| {
        let line = text.lines().find(|line| line.contains(marker));
        line.and_then(|line| line.split_whitespace().find_map(|word| word.parse::<f64>().ok()))
            .unwrap_or_else(|| panic!("wrk printed {text}"))
    };
    (number_in(" requests in "), number_in("Requests/sec:"))
}

/// Sends each GET request on its own connection and discards the response in a background task, which exits when the response ends.
pub(crate) async fn open_requests(paths: Vec<String>) -> JoinSet<()> {
    let (token, mut readers) = (fs::read_to_string(TOKEN_FILE).unwrap_or_default(), JoinSet::new());
    for path in paths {
        let mut stream = TcpStream::connect(HTTP).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HTTP}\r\nConnection: close\r\nX-Nomad-Token: {token}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        readers.spawn(async move { drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await) });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    readers
}

pub(crate) async fn wait_until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !is_done().await {
        assert!(start.elapsed() < DEADLINE, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
