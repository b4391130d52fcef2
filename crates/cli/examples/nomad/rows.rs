//! The benchmark scenarios, which produce the rows of the results table. Every result is a cost, so lower is better.

use crate::{
    nodes,
    subject::{AgentUnderTest, Api, Kind, open_requests, run_wrk, wait_until},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant, UNIX_EPOCH},
};
use tokio::{task::JoinSet, time::sleep};

pub(crate) const SCENARIOS: [&str; 11] =
    ["idle", "write", "writers", "read", "wrk", "allocs", "tasks", "short", "nodes", "dispatch", "events"];
/// The scenarios of SPECIFICATION's comparison with Nomad.
pub(crate) const MAIN_SCENARIOS: [&str; 6] = ["idle", "write", "read", "wrk", "allocs", "tasks"];
const DISPATCH_CLIENTS: usize = 10;
const WRITERS: usize = 64;

/// Runs one of [`SCENARIOS`], with counts and durations divided by `divisor`. Returns labelled results.
pub(crate) async fn measure(scenario: &str, program: &Path, kind: Kind, divisor: u16) -> Vec<(String, f64)> {
    let subject = match scenario {
        "allocs" | "short" => AgentUnderTest::start_server(program, kind).await,
        _ => AgentUnderTest::start(program, kind).await,
    };
    let mut run = Run { subject, divisor, api: Api::new(), writes: 0, results: Vec::new() };
    match scenario {
        "idle" => run.idle().await,
        "write" => run.write().await,
        "writers" => run.writers().await,
        "read" => run.read().await,
        "wrk" => run.wrk().await,
        "allocs" => run.allocs().await,
        "tasks" => run.tasks().await,
        "short" => run.short().await,
        "nodes" => run.nodes().await,
        "dispatch" => run.dispatch().await,
        "events" => run.events().await,
        other => panic!("unknown scenario {other}"),
    }
    run.results
}

pub(crate) struct Run {
    pub(crate) subject: AgentUnderTest,
    divisor: u16,
    pub(crate) api: Api,
    /// Counter that makes each write differ from the previous one.
    writes: u64,
    results: Vec<(String, f64)>,
}

impl Run {
    pub(crate) fn count(&self, full: usize) -> usize {
        full.div_ceil(self.divisor.into())
    }

    pub(crate) fn seconds(&self, full: u64) -> Duration {
        Duration::from_secs(full) / u32::from(self.divisor)
    }

    pub(crate) fn record(&mut self, label: impl Into<String>, value: f64) {
        self.results.push((label.into(), value));
    }

    fn record_memory(&mut self, label: &str, unit: &str, [pss, anonymous]: [f64; 2]) {
        self.record(format!("{label}, PSS ({unit})"), pss);
        self.record(format!("{label}, anonymous ({unit})"), anonymous);
    }

    fn record_growth(&mut self, label: &str, before: [f64; 2], count: usize) {
        let after = self.subject.memory();
        self.record_memory(label, "KiB", [0, 1].map(|kind| (after[kind] - before[kind]) * 1024.0 / count as f64));
    }

    /// Repeats a request, then records and returns its mean latency.
    pub(crate) async fn time(&mut self, label: &str, method: &str, path: &str, body: fn(u64) -> Value) -> f64 {
        self.api.call(method, path, body(0)).await;
        let (start, mut requests) = (Instant::now(), 0.0);
        while start.elapsed() < self.seconds(3) {
            self.writes += 1;
            self.api.call(method, path, body(self.writes)).await;
            requests += 1.0;
        }
        let mean = milliseconds(start.elapsed()) / requests;
        self.record(format!("{label} (ms)"), mean);
        mean
    }

    async fn time_write(&mut self, condition: &str) -> f64 {
        self.time(&format!("variable write, {condition}"), "PUT", "/v1/var/written", variable).await
    }

    async fn idle(&mut self) {
        sleep(self.seconds(5)).await;
        let (before, period) = (self.subject.cpu_time(), self.seconds(60));
        sleep(period).await;
        self.record("idle CPU (ms per s)", milliseconds(self.subject.cpu_time() - before) / period.as_secs_f64());
        self.record_memory("idle memory", "MiB", self.subject.memory());
    }

    async fn write(&mut self) {
        let (count, mut paths) = (self.count(1000), Vec::new());
        for number in 0..count {
            let path = format!("/v1/var/watched/{number}");
            paths.push(format!("{path}?wait=5m&index={}", self.api.json("PUT", &path, variable(0)).await["ModifyIndex"]));
        }
        let baseline = self.time_write("one client").await;
        let mut queries = open_requests(paths).await;
        let watched = self.time_write(&format!("{count} unrelated blocking queries")).await;
        assert!(queries.try_join_next().is_none(), "a blocking query ended early");
        self.record("  slowdown", watched / baseline);
        let (file, start) = (tempfile::tempfile_in("/var/tmp").unwrap(), Instant::now());
        (0..count).try_for_each(|_| file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data())).unwrap();
        self.record("bare write and fdatasync (ms)", milliseconds(start.elapsed()) / count as f64);
    }

    /// Writes from many clients. The last round starts with ten times as many jobs or tokens as the first one leaves.
    async fn writers(&mut self) {
        let (each, mut jobs) = (self.count(16), 0);
        self.time_writers("variable writes", 20 * each, |number| (format!("/v1/var/{}", number % WRITERS), variable(number as u64))).await;
        for each in [each, 9 * each, each] {
            let request = |number| ("/v1/jobs".to_owned(), job(&format!("job-{}", jobs + number), 0, "true"));
            self.time_writers(&format!("new jobs after {jobs}"), each, request).await;
            jobs += each * WRITERS;
        }
        if matches!(self.subject.kind, Kind::Floe) {
            let (each, token) = (self.count(10), json!({ "Type": "client", "Policies": ["p"], "ExpirationTTL": "1h" }));
            for (earlier, each) in [(0, each), (each, 9 * each), (10 * each, each)] {
                self.time_writers(&format!("new tokens after {}", earlier * WRITERS), each, |_| {
                    ("/v1/acl/token".to_owned(), token.clone())
                })
                .await;
            }
        }
    }

    async fn time_writers(&mut self, label: &str, each: usize, request: impl Fn(usize) -> (String, Value)) {
        let client = async |client| {
            let mut api = Api::new();
            for (path, body) in (0..each).map(|round| request(round * WRITERS + client)) {
                api.call("PUT", &path, body).await;
            }
        };
        let start = Instant::now();
        futures::future::join_all((0..WRITERS).map(client)).await;
        self.record(format!("{label}, {WRITERS} clients (ms per 1000)"), milliseconds(start.elapsed()) * 1000.0 / (each * WRITERS) as f64);
    }

    /// Submits jobs without allocations, and returns their number.
    async fn submit_idle_jobs(&mut self) -> usize {
        let count = self.count(1000);
        for number in 0..count {
            self.api.call("PUT", "/v1/jobs", job(&format!("job-{number}"), 0, "true")).await;
        }
        let none_pending = |evals: Value| evals.as_array().unwrap().iter().all(|eval| eval["Status"] != "pending");
        wait_until("the evaluations", async || none_pending(self.api.json("GET", "/v1/evaluations", Value::Null).await)).await;
        count
    }

    async fn read(&mut self) {
        let count = self.submit_idle_jobs().await;
        self.time("read a job", "GET", "/v1/job/job-0", |_| Value::Null).await;
        self.time(&format!("list {count} jobs"), "GET", "/v1/jobs", |_| Value::Null).await;
    }

    async fn wrk(&mut self) {
        let count = self.submit_idle_jobs().await;
        self.time_wrk("read a job", "/v1/job/job-0");
        self.time_wrk(&format!("list {count} jobs"), "/v1/jobs");
        if matches!(self.subject.kind, Kind::Floe) {
            self.time_wrk("empty handler", "/livez");
        }
    }

    /// Records the inverse of the throughput, so that it is a cost like the other results.
    pub(crate) fn time_wrk(&mut self, label: &str, path: &str) {
        let (cpu, period) = (self.subject.cpu_time(), self.seconds(10).max(Duration::from_secs(1)));
        let (requests, per_second) = run_wrk(path, period);
        self.record(format!("{label} under wrk (ms per 1000 requests)"), 1e6 / per_second);
        self.record("  agent CPU (ms per 1000 requests)", milliseconds(self.subject.cpu_time() - cpu) * 1000.0 / requests);
    }

    async fn tasks(&mut self) {
        let (count, dir, mut delays) = (self.count(50), tempfile::tempdir().unwrap(), Vec::new());
        for number in 0..count {
            let file = dir.path().join(number.to_string());
            let started = || fs::read_to_string(&file).ok()?.trim().parse().ok().map(Duration::from_nanos);
            let job = job(&format!("task-{number}"), 1, &format!("date +%s%N > '{}'; exec sleep 300", file.display()));
            let submitted = UNIX_EPOCH.elapsed().unwrap();
            self.api.call("PUT", "/v1/jobs", job).await;
            wait_until("a task to start", async || started().is_some()).await;
            delays.push(started().unwrap() - submitted);
        }
        delays.sort_unstable();
        self.record("submit to running process, median (ms)", milliseconds(delays[count / 2]));
        sleep(self.seconds(2)).await;
        assert!(self.subject.processes().len() > count, "the tasks' helper processes were not found");
        self.record_memory(&format!("memory with {count} tasks"), "MiB", self.subject.memory());
        for number in 0..count {
            self.api.call("DELETE", &format!("/v1/job/task-{number}"), Value::Null).await;
        }
        let is_terminal = |alloc: &Value| alloc["ClientStatus"] == "complete" || alloc["ClientStatus"] == "failed";
        let all_terminal = |allocs: Value| allocs.as_array().unwrap().iter().all(is_terminal);
        wait_until("the tasks to stop", async || all_terminal(self.api.json("GET", "/v1/allocations", Value::Null).await)).await;
        self.api.call("PUT", "/v1/client/gc", Value::Null).await;
    }

    async fn nodes(&mut self) {
        let (mut connected, mut costs) = (JoinSet::new(), Vec::new());
        for count in [self.count(100), self.count(1000)] {
            while connected.len() < count {
                nodes::connect(&mut self.api, &mut connected).await;
            }
            costs.push(self.time_write(&format!("{count} simulated nodes")).await);
        }
        assert!(connected.try_join_next().is_none(), "a node lost its connection");
        self.record("  slowdown", costs[1] / costs[0]);
    }

    /// Measures dispatch time and memory. No node is in the job's datacenter, so the child jobs stay queued.
    async fn dispatch(&mut self) {
        let mut parent = job("parent", 1, "true");
        parent["Job"]["ParameterizedJob"] = json!({ "Payload": "optional" });
        parent["Job"]["Datacenters"] = json!(["elsewhere"]);
        self.api.call("PUT", "/v1/jobs", parent).await;
        let (before, per_client, start) = (self.subject.memory(), self.count(5000 / DISPATCH_CLIENTS), Instant::now());
        let client = async |_| {
            let mut api = Api::new();
            for _ in 0..per_client {
                api.call("PUT", "/v1/job/parent/dispatch", json!({ "JobID": "parent" })).await;
            }
        };
        for count in [per_client * DISPATCH_CLIENTS, 2 * per_client * DISPATCH_CLIENTS] {
            futures::future::join_all((0..DISPATCH_CLIENTS).map(client)).await;
            self.record(format!("accept {count} dispatches, {DISPATCH_CLIENTS} clients (s)"), start.elapsed().as_secs_f64());
            self.record_growth("  memory per dispatch", before, count);
        }
    }

    async fn events(&mut self) {
        let (count, update) = (self.count(1000), |number| job("updated", 0, &format!("echo {number}")));
        let baseline = self.time_write("no event streams").await;
        let job_baseline = self.time("job write, no event streams", "PUT", "/v1/jobs", update).await;
        let before = self.subject.memory();
        let mut streams = open_requests(vec!["/v1/event/stream?topic=Job".to_owned(); count]).await;
        self.record_growth("memory per event stream", before, count);
        let unrelated = self.time_write(&format!("{count} unrelated event streams")).await;
        self.record("  slowdown", unrelated / baseline);
        assert!(streams.try_join_next().is_none(), "an event stream ended early");
        let delivered = self.time(&format!("job write, sent to {count} event streams"), "PUT", "/v1/jobs", update).await;
        self.record("  slowdown", delivered / job_baseline);
        self.record("  streams closed by the server", std::iter::from_fn(|| streams.try_join_next()).count() as f64);
    }
}

pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn variable(number: u64) -> Value {
    json!({ "Items": { "key": number.to_string() } })
}

pub(crate) fn job(id: &str, count: usize, script: &str) -> Value {
    let task = json!({
        "Name": "t", "Driver": "raw_exec", "KillSignal": "SIGKILL", "Config": { "command": "/bin/sh", "args": ["-c", script] },
        "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 1 }, "Resources": { "CPU": 100, "MemoryMB": 32 },
    });
    let group = json!({ "Name": "g", "Count": count, "EphemeralDisk": { "SizeMB": 10 }, "Tasks": [task] });
    json!({ "Job": { "ID": id, "Type": "batch", "TaskGroups": [group] } })
}
