//! The scenarios with tens of thousands of allocations. Their agent is only a server, and their clients are separate.

use crate::{
    nodes,
    rows::{Run, job, milliseconds},
    subject::{AgentUnderTest, Kind, wait_until},
    usage,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Nomad's cost of a placement grows with the allocations on the node, so one large node would take it hours.
const SILENT_NODES: usize = 50;
/// The allocations that fit on a silent node.
const SILENT_SLOTS: i64 = 2000;
/// Nomad clients that run at the same time.
const CLIENT_BATCH: usize = 5;
const LIST_REPEATS: usize = 5;
/// Allocations per job, and the short tasks that fit on the node at once.
const JOB_SIZE: usize = 100;

impl Run {
    /// Lists allocations that stay pending, because their nodes registered and then went silent.
    pub(crate) async fn allocs(&mut self) {
        self.add_silent_nodes().await;
        let count = self.count(30_000 / JOB_SIZE) * JOB_SIZE;
        let tenth = count / 10 / JOB_SIZE * JOB_SIZE;
        for (existing, total) in [(0, tenth), (tenth, count)] {
            self.submit_up_to(existing, total).await;
            self.wait_for_allocs("Starting", total).await;
            let update = |number| job("updated", 0, &format!("echo {number}"));
            self.time(&format!("job write beside {total} allocations"), "PUT", "/v1/jobs", update).await;
        }
        sleep(self.seconds(5)).await;
        let pid = self.subject.pid();
        usage::reset_peak(pid).unwrap();
        let (memory, cpu, mut times, mut bytes) = (usage::memory_mib(pid, "VmRSS"), usage::cpu_time(pid), Vec::new(), 0);
        for _ in 0..LIST_REPEATS {
            let start = Instant::now();
            bytes = self.api.download("/v1/allocations").await;
            times.push(start.elapsed());
        }
        times.sort_unstable();
        self.record(format!("list {count} allocations, median (ms)"), milliseconds(times[LIST_REPEATS / 2]));
        self.record("  server CPU (ms)", milliseconds(usage::cpu_time(pid) - cpu) / LIST_REPEATS as f64);
        self.record("  size (MiB)", usage::mib(bytes));
        self.record("  growth of peak memory (MiB)", usage::memory_mib(pid, "VmHWM") - memory);
        self.time_wrk(&format!("a job's {JOB_SIZE} allocations"), "/v1/job/job-0/allocations");
    }

    async fn add_silent_nodes(&mut self) {
        let numbers: Vec<usize> = (0..self.count(SILENT_NODES)).collect();
        for batch in numbers.chunks(CLIENT_BATCH) {
            let mut clients = Vec::new();
            for number in batch {
                match self.subject.kind {
                    Kind::Floe => nodes::register_silent(&mut self.api, *number, SILENT_SLOTS).await,
                    Kind::Nomad => clients.push(self.subject.start_client(*number, SILENT_SLOTS).await),
                }
            }
            AgentUnderTest::wait_for_nodes(batch[batch.len() - 1] + 1).await;
            drop(clients);
        }
    }

    /// Runs tasks that exit at once on one client, and measures what they leave behind.
    pub(crate) async fn short(&mut self) {
        let client = self.subject.start_client(0, JOB_SIZE.try_into().unwrap()).await;
        AgentUnderTest::wait_for_nodes(1).await;
        let (mut done, mut elapsed) = (0, Duration::ZERO);
        for count in [1000, 10_000].map(|full| self.count(full / JOB_SIZE) * JOB_SIZE) {
            let start = Instant::now();
            self.submit_up_to(done, count).await;
            self.wait_for_allocs("Complete", count).await;
            (done, elapsed) = (count, elapsed + start.elapsed());
            self.record(format!("run {count} short tasks on one node (s)"), elapsed.as_secs_f64());
            self.record("  CPU of the server (s)", usage::cpu_time(self.subject.pid()).as_secs_f64());
            self.record("  CPU of the client, without its children (s)", usage::cpu_time(client.pid()).as_secs_f64());
            sleep(self.seconds(5)).await;
            self.record("  client memory afterwards, resident (MiB)", usage::memory_mib(client.pid(), "VmRSS"));
            self.record("  client memory afterwards, anonymous (MiB)", usage::memory_mib(client.pid(), "RssAnon"));
            self.record("  client disk use afterwards (MiB)", usage::mib(client.disk_bytes()));
        }
    }

    /// Submits the jobs that raise the number of allocations from `existing` to `total`.
    async fn submit_up_to(&mut self, existing: usize, total: usize) {
        for number in existing / JOB_SIZE..total / JOB_SIZE {
            let mut job = job(&format!("job-{number}"), JOB_SIZE, "");
            job["Job"]["TaskGroups"][0]["Tasks"][0]["Config"] = json!({ "command": "true" });
            self.api.call("PUT", "/v1/jobs", job).await;
        }
    }

    /// Waits until `count` allocations are in a state of the job summary. Only a lack of progress times out.
    async fn wait_for_allocs(&mut self, state: &str, count: usize) {
        let mut reached = 0;
        while reached < count as u64 {
            wait_until(&format!("more than {reached} allocations to be {state}"), async || {
                sleep(Duration::from_millis(200)).await;
                let jobs = self.api.json("GET", "/v1/jobs", Value::Null).await;
                let now: u64 = jobs.as_array().unwrap().iter().filter_map(|job| job["JobSummary"]["Summary"]["g"][state].as_u64()).sum();
                std::mem::replace(&mut reached, now) < now
            })
            .await;
        }
    }
}
