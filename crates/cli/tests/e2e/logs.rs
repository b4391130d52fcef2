//! Log forwarding: sinks, labels, and the behaviour when a sink is unavailable.

use crate::{
    agent::Agent,
    files::floe,
    http::Request,
    job::{batch, service},
    world::{eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixDatagram,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// A fake Loki push API that can be switched to fail requests.
struct Loki {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    streams: Mutex<Vec<Value>>,
    fail_requests: AtomicBool,
    stop: AtomicBool,
}

impl Loki {
    fn start() -> Self {
        let (listener, shared) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Shared::default()));
        let (address, server) = (listener.local_addr().unwrap(), shared.clone());
        thread::spawn(move || {
            for stream in listener.incoming() {
                if server.stop.load(Ordering::Relaxed) {
                    return;
                }
                // Ignore errors from connections that the sender abandoned.
                let _ = server.handle(stream.unwrap());
            }
        });
        Self { address, shared }
    }

    fn forwarder(&self) -> Value {
        json!({ "type": "loki", "address": format!("http://{}", self.address), "batch_wait": "0s", "labels": { "site": "here" } })
    }

    fn fail_requests(&self, should_fail: bool) {
        self.shared.fail_requests.store(should_fail, Ordering::Relaxed);
    }

    /// All lines with their labels, in arrival order.
    fn lines(&self) -> Vec<(Value, String)> {
        let streams = self.shared.streams.lock().unwrap();
        let lines =
            |s: &Value| s["values"].as_array().unwrap().iter().map(|v| (s["stream"].clone(), v[1].as_str().unwrap().to_owned())).collect();
        streams.iter().flat_map::<Vec<_>, _>(lines).collect()
    }
}

impl Drop for Loki {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn handle(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut request = Vec::new();
        let body = loop {
            let mut chunk = [0; 65_536];
            let read = stream.read(&mut chunk)?;
            request.extend_from_slice(&chunk[..read]);
            let text = String::from_utf8_lossy(&request);
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|l| l.to_ascii_lowercase().strip_prefix("content-length: ")?.parse::<usize>().ok());
            if read == 0 || Some(body.len()) == length {
                break body.to_owned();
            }
        };
        let fail_requests = self.fail_requests.load(Ordering::Relaxed);
        if !fail_requests {
            let mut push: Value = serde_json::from_str(&body).unwrap();
            self.streams.lock().unwrap().append(push["streams"].as_array_mut().unwrap());
        }
        let status = if fail_requests { "503 Away" } else { "204 Taken" };
        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
    }
}

/// Reads a metric of the forwarder `name`.
fn metric(agent: &Agent, metric: &str, name: &str) -> Option<f64> {
    let text = Request::get("/v1/metrics?format=prometheus").send(agent.http()).ok()?.text();
    let prefix = format!("floe_log_forwarder_{metric}{{forwarder=\"{name}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

fn wait_forwarder_down(agent: &Agent) {
    eventually("the forwarder is down", || (metric(agent, "up", "central") == Some(0.0)).then_some(()));
}

/// The numbers that the job `counts` printed, in arrival order.
fn numbers(lines: impl Iterator<Item = String>) -> Vec<u64> {
    lines.filter_map(|line| line.strip_prefix("n ")?.parse().ok()).collect()
}

fn file_lines(path: &Path) -> Vec<Value> {
    fs::read_to_string(path).unwrap_or_default().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Creates a temporary journald socket in the test's private /run and returns the next entry sent to it.
fn journal_entry() -> String {
    let path = Path::new("/run/systemd/journal/socket");
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let (journal, mut buffer) = (UnixDatagram::bind(path).unwrap(), vec![0; 65_536]);
    let length = journal.recv(&mut buffer).unwrap();
    fs::remove_dir_all("/run/systemd").unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[test]
fn every_line_arrives_once_with_its_labels() {
    world(|world| {
        let (loki, path) = (Loki::start(), world.dir().join("all.json"));
        let forwarders =
            json!({ "central": loki.forwarder(), "file": { "type": "file", "path": path }, "journal": { "type": "journald" } });
        let agent = world.agent("s").set(|c| c["client"]["log_forward"] = forwarders).start();
        let job = service("counts", "echo bad >&2; n=0; while :; do echo \"n $n\"; n=$((n+1)); sleep 0.02; done");
        let alloc = agent.api().run_one(&job);
        let entry = journal_entry();
        assert!(["counts/t", "FLOE_JOB", "FLOE_ALLOC", &alloc].iter().all(|part| entry.contains(part)), "{entry}");
        eventually("lines arrive", || (loki.lines().len() > 20).then_some(()));

        // The sink is down while the agent restarts.
        loki.fail_requests(true);
        wait_forwarder_down(&agent);
        assert!(agent.terminate().success());
        agent.start();
        wait_forwarder_down(&agent);
        let before = loki.lines().len();
        loki.fail_requests(false);
        eventually("forwarding resumes", || (loki.lines().len() > before + 50).then_some(()));
        agent.api().stop(&job);
        let written = numbers(agent.api().logs(&alloc, "t", "stdout").lines().map(str::to_owned));
        eventually("all lines have arrived", || {
            let arrived = numbers(loki.lines().into_iter().map(|(_, line)| line));
            let from_file = numbers(file_lines(&path).iter().map(|line| line["message"].as_str().unwrap().to_owned()));
            (arrived.len() >= written.len() && from_file.len() >= written.len())
                .then(|| assert_eq!((&arrived, &from_file), (&written, &written)))
        });

        let labels = json!({
            "node": "s", "namespace": "default", "job": "counts", "group": "g", "task": "t", "stream": "stderr", "site": "here",
        });
        assert!(loki.lines().contains(&(labels, "bad".to_owned())), "{:?}", loki.lines());
        let bad = file_lines(&path).into_iter().find(|line| line["message"] == "bad").unwrap();
        assert_eq!((&bad["alloc"], &bad["job"], &bad["stream"]), (&json!(alloc), &json!("counts"), &json!("stderr")));
        assert_eq!(metric(&agent, "lost_bytes", "central"), Some(0.0));
    });
}

#[test]
fn lines_lost_to_rotation_during_an_outage_are_reported() {
    world(|world| {
        let loki = Loki::start();
        loki.fail_requests(true);
        let agent = world.agent("s").set(|c| c["client"]["log_forward"] = json!({ "central": loki.forwarder() })).start();
        // The task writes 6 MB, and log rotation keeps two files of 1 MB.
        let script = "for i in 1 2 3 4 5 6; do yes \"$(printf %099d $i)\" | head -n 10000; sleep 2; done; printf last";
        let alloc = agent.api().run_one(&batch("loud", script));
        agent.api().wait_status(&alloc, "complete");
        let lost = eventually("losses are counted", || metric(&agent, "lost_bytes", "central").filter(|lost| *lost > 1e6));
        let status = floe(world, &agent, &["node", "status", "-self", "-stats", "-short"]).ok();
        assert!(status.contains("Log Forwarders") && status.contains("it returned 503") && status.contains("MiB"), "{status}");
        loki.fail_requests(false);
        eventually("the last line arrives", || loki.lines().iter().any(|(_, line)| line == "last").then_some(()));
        let (notes, lines): (Vec<_>, Vec<_>) = loki.lines().into_iter().partition(|(_, line)| line.starts_with("[floe: "));
        assert!(!notes.is_empty() && notes.iter().all(|(_, line)| line.contains("bytes of output were lost here")), "{notes:?}");
        let arrived: usize = lines.iter().map(|(_, line)| line.len() + 1).sum();
        let all = arrived as f64 + lost;
        // A file that was created and rotated away between two polls is counted at its maximum size, slightly more than it held, so allow a
        // small error.
        assert!((all - 6e6).abs() < 1e4, "{arrived} bytes arrived, {lost} were lost");
    });
}

#[test]
fn gc_waits_for_forwarding_and_forwarders_are_reloadable() {
    world(|world| {
        let (agent, loki) = (world.start_agent("s"), Loki::start());
        agent.reconfigure(|c| c["client"]["log_forward"] = json!({ "central": loki.forwarder() }));
        let reload = || world.floe(&["config", "reload", "-json", "-address", &format!("http://{}", agent.http())]).json();
        assert_eq!(reload(), json!({ "Changed": ["client.log_forward"], "NeedRestart": [] }));
        eventually("the forwarder exists", || metric(&agent, "up", "central"));
        let alloc = agent.api().run_one(&batch("short", "printf 'the end'"));
        eventually("the allocation directory is collected", || agent.api().try_get(&format!("/v1/client/allocation/{alloc}/gc")));
        assert_eq!(loki.lines().into_iter().map(|(_, line)| line).collect::<Vec<_>>(), ["the end"]);
        agent.reconfigure(|c| c["client"]["log_forward"] = json!({}));
        reload();
        assert_eq!(metric(&agent, "up", "central"), None);
    });
}

#[test]
fn symlinked_log_dir_exposes_no_other_logs() {
    world(|world| {
        let loki = Loki::start();
        let agent = world.agent("s").set(|c| c["client"]["log_forward"] = json!({ "central": loki.forwarder() })).start();
        let victim = agent.api().run_one(&service("victim", "echo secret; exec sleep 10000"));
        agent.api().wait_output(&victim, "t", "secret");
        let victim_logs = agent.data().join(format!("alloc/{victim}/alloc/logs"));
        let script = format!(
            "mv /alloc/logs /alloc/own && ln -s {} /alloc/logs; echo $? >/alloc/data/done; exec sleep 10000",
            victim_logs.display()
        );
        // A task with logs disabled has no mount on the log directory, so it can replace the directory with a symlink. Reading the sibling
        // task's logs must not follow that link.
        let job = service("thief", "exec sleep 10000").group(|g| {
            let mut linker = g["Tasks"][0].clone();
            linker["Name"] = json!("linker");
            linker["User"] = json!("root");
            linker["LogConfig"] = json!({ "Disabled": true });
            linker["Config"]["args"][1] = json!(script);
            g["Tasks"].as_array_mut().unwrap().push(linker);
        });
        let attacker = agent.api().run_one(&job);
        let dir = agent.data().join(format!("alloc/{attacker}/alloc"));
        eventually("the task has tried to create the symlink", || {
            fs::read_to_string(dir.join("data/done")).ok().filter(|done| !done.is_empty())
        });
        assert!(dir.join("logs").is_symlink(), "the test needs the task to replace the log directory");
        assert_eq!(agent.api().logs(&attacker, "t", "stdout"), "");
        let last = agent.api().run_one(&batch("last", "echo last"));
        agent.api().wait_output(&last, "t", "last");
        eventually("a later line has arrived", || loki.lines().iter().any(|(_, line)| line == "last").then_some(()));
        let attacker_lines: Vec<_> = loki.lines().into_iter().filter(|(labels, _)| labels["job"] == "thief").collect();
        assert!(attacker_lines.is_empty(), "{attacker_lines:?}");
    });
}
