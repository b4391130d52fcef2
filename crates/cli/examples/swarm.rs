//! Measures the time from creating a Docker Swarm service to a running process, for comparison with `submit`.
//!
//! usage: swarm [RUNS] [bridge|host]
//!
//! Runs a private Docker daemon, with its own namespaces and directories, as a single-node swarm with a preloaded image. The clock stops at
//! the container start time that Docker reports.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_precision_loss)]

#[path = "support/namespace.rs"]
mod namespace;

use floe_model::Timestamp;
use serde_json::{Value, json};
use std::{
    fs,
    io::{Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Timeout for the daemon or a service to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    let args: Vec<String> = std::env::args().collect();
    namespace::enter(&args[1..]);
    let runs: usize = args.get(1).and_then(|a| a.parse().ok()).unwrap_or(50);
    let mode = args.get(2).map_or("bridge", String::as_str);
    let docker = Docker::start();
    docker.call("POST", "/swarm/init", &json!({ "ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1" }));
    docker.run("warm-up", mode);
    let mut times: Vec<f64> = (0..runs).map(|i| docker.run(&format!("b{i}"), mode)).collect();
    times.sort_by(f64::total_cmp);
    let at = |percent: usize| times[(runs - 1) * percent / 100];
    println!("service -> process runs, mode {mode}, {runs} runs: p50 {:.1} ms, p90 {:.1} ms, p99 {:.1} ms", at(50), at(90), at(99));
}

struct Docker {
    dir: tempfile::TempDir,
    daemon: Child,
}

impl Docker {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let mut daemon = Command::new("dockerd");
        daemon.arg("--data-root").arg(at("data")).arg("--exec-root").arg(at("exec")).arg("--pidfile").arg(at("pid"));
        daemon.arg("--host").arg(format!("unix://{}", socket(dir.path()).display()));
        let daemon = daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("install docker.io");
        let docker = Self { dir, daemon };
        let start = Instant::now();
        while UnixStream::connect(socket(docker.dir.path())).is_err() {
            assert!(start.elapsed() < START_TIMEOUT, "dockerd did not start");
            std::thread::sleep(Duration::from_millis(50));
        }
        docker.import_image();
        docker
    }

    /// Imports an image that contains a single executable.
    fn import_image(&self) {
        let bin = self.dir.path().join("image/bin");
        fs::create_dir_all(&bin).unwrap();
        fs::copy("/usr/bin/busybox", bin.join("sleep")).unwrap();
        let archive = Command::new("tar").arg("-C").arg(self.dir.path().join("image")).args(["-c", "."]).output().unwrap().stdout;
        self.request("POST", "/images/create?fromSrc=-&repo=bench&tag=1", &archive);
    }

    /// Creates a service, removes it once it runs, and returns its start latency in milliseconds.
    fn run(&self, name: &str, mode: &str) -> f64 {
        let networks = if mode == "host" { json!([{ "Target": "host" }]) } else { Value::Null };
        let task = json!({ "ContainerSpec": { "Image": "bench:1", "Command": ["/bin/sleep", "1000"] }, "Networks": networks });
        let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
        self.call("POST", "/services/create", &json!({ "Name": name, "TaskTemplate": task }));
        let (prefix, since) = (format!("/{name}."), Instant::now());
        let container = loop {
            assert!(since.elapsed() < START_TIMEOUT, "{name} did not start");
            let all = self.call("GET", "/containers/json", &Value::Null);
            let is_match = |c: &&Value| c["Names"][0].as_str().is_some_and(|name| name.starts_with(&prefix));
            match all.as_array().and_then(|all| all.iter().find(is_match)) {
                Some(found) => break found["Id"].as_str().unwrap().to_owned(),
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        let state = self.call("GET", &format!("/containers/{container}/json"), &Value::Null)["State"]["StartedAt"].clone();
        let started: Timestamp = serde_json::from_value(state).unwrap();
        self.call("DELETE", &format!("/services/{name}"), &Value::Null);
        (i128::from(started.0) - i128::try_from(start).unwrap()) as f64 / 1e6
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        serde_json::from_slice(&self.request(method, path, &body)).unwrap_or(Value::Null)
    }

    /// Sends one request on a new connection and returns the response body.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let mut stream = UnixStream::connect(socket(self.dir.path())).unwrap();
        let head = format!("{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let _ = stream.shutdown(Shutdown::Both);
        let end = response.windows(4).position(|w| w == b"\r\n\r\n").unwrap() + 4;
        let (head, body) = response.split_at(end);
        assert!(head.starts_with(b"HTTP/1.0 2") || head.starts_with(b"HTTP/1.1 2"), "{}", String::from_utf8_lossy(&response));
        body.to_vec()
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.call("POST", "/swarm/leave?force=true", &Value::Null);
        }
        let pid = nix::unistd::Pid::from_raw(self.daemon.id().try_into().unwrap());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.daemon.wait();
    }
}

fn socket(dir: &Path) -> PathBuf {
    dir.join("socket")
}
