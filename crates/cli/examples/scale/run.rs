//! A benchmark run: what every phase measures, and the two phases that build the cluster's workload.

use crate::{
    Options,
    cluster::{Api, Cluster, Server, poll},
    fingerprint::{TASK_DISK_MB, TASK_MEMORY_MB, TASK_MHZ},
    fleet::Fleet,
    node::TASK,
    prober::{self, Prober},
    row, seconds_row, server_row, spawn_runtime,
    usage::{cpu_time, memory_mib, reset_peak},
};
use anyhow::Context;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::sync::CancellationToken;

/// How often a long wait prints its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
/// Timeout for starting the cluster, and for reading all nodes.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Run {
    pub(crate) options: Options,
    pub(crate) cluster: Cluster,
    pub(crate) fleet: Fleet,
    /// The version of the jobs that were submitted last.
    pub(crate) job_version: u64,
    /// The number of healthy nodes that were ever marked down.
    pub(crate) marked_down: usize,
    prober_runtime: Handle,
}

impl Run {
    pub(crate) async fn start(options: Options) -> anyhow::Result<Self> {
        let Options { nodes, allocs, jobs, servers, .. } = options;
        println!("servers: {servers}, nodes: {nodes}, allocations: {allocs}, jobs: {jobs}");
        let cluster =
            timeout(STEP_TIMEOUT, Cluster::start(&options.floe, servers, options.server_percent)).await.context("start the servers")??;
        Ok(Self { options, cluster, fleet: Fleet::new(), job_version: 0, marked_down: 0, prober_runtime: spawn_runtime("prober") })
    }

    /// Runs a phase and prints what it cost. Returns whether it succeeded.
    pub(crate) async fn phase(&mut self, name: &str, action: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>) -> bool {
        println!("{name}");
        let Err(error) = self.measure(action).await else { return true };
        row("FAILED", format!("{error:#}"));
        for (number, server) in self.cluster.servers.iter().enumerate() {
            eprintln!("the log of server {number} ends with:\n{}", server.log_tail());
        }
        false
    }

    async fn measure(&mut self, action: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        for server in &mut self.cluster.servers {
            // A failed phase may have left it down.
            server.start()?;
            reset_peak(server.pid())?;
        }
        let (pid, stop) = (std::process::id(), CancellationToken::new());
        let (own_cpu, server_cpu): (_, Vec<_>) = (cpu_time(pid), self.cluster.servers.iter().map(Server::cpu_time).collect());
        let nodes = self.fleet.lasting.iter().map(|node| node.id.clone()).collect();
        let reads = self.prober_runtime.spawn(Prober::new(nodes, self.fleet.newest.clone(), self.options.servers).run(stop.clone()));
        self.fleet.take_longest_stall();

        let result = timeout(Duration::from_secs(self.options.timeout), action(self)).await;

        stop.cancel();
        let servers = &self.cluster.servers;
        server_row("server CPU (s)", servers.iter().zip(server_cpu).map(|(s, before)| s.cpu_time().saturating_sub(before).as_secs_f64()));
        server_row("server memory, anonymous (MiB)", servers.iter().map(|server| server.memory_mib("RssAnon")));
        server_row("server memory, peak resident (MiB)", servers.iter().map(|server| server.memory_mib("VmHWM")));
        server_row("data directory (MiB)", servers.iter().map(Server::data_mib));
        seconds_row("simulator CPU", cpu_time(pid) - own_cpu);
        seconds_row("longest stall of the heartbeats", self.fleet.take_longest_stall());
        row("simulator memory, anonymous (MiB)", format!("{:.0}", memory_mib(pid, "RssAnon")));
        prober::report(&reads.await?);
        let counted = timeout(STEP_TIMEOUT, async { self.fleet.count_marked_down(self.cluster.leader().await).await }).await;
        if let Ok(Ok(count)) = counted {
            self.marked_down = self.marked_down.max(count);
            row("healthy nodes ever marked down", self.marked_down);
        }
        result.with_context(|| format!("the nodes run {} allocations", self.fleet.running()))??;
        counted.context("read the nodes")?.map(drop)
    }

    pub(crate) async fn connect(&mut self) -> anyhow::Result<()> {
        let (start, Options { nodes, allocs, servers, .. }) = (Instant::now(), &self.options);
        // A quarter is spare, for the work of lost nodes.
        let slots = (allocs * 5).div_ceil(nodes * 4) + 1;
        self.fleet.start(*nodes, slots.try_into()?, *servers).await?;
        self.fleet.wait_for_leases().await;
        self.fleet.wait_for_streams().await;
        seconds_row("until all have joined and registered", start.elapsed());
        Ok(())
    }

    pub(crate) async fn place(&mut self) -> anyhow::Result<()> {
        let before: Vec<f64> = self.cluster.servers.iter().map(|server| server.memory_mib("RssAnon")).collect();
        let start = Instant::now();
        let submit = async {
            self.submit(self.options.jobs).await?;
            seconds_row("until all jobs are accepted", start.elapsed());
            anyhow::Ok(())
        };
        tokio::try_join!(submit, self.wait_until_running(start))?;
        let kib_per_alloc = |field: &'static str| {
            let allocs = self.options.allocs as f64;
            self.cluster.servers.iter().zip(&before).map(move |(server, before)| (server.memory_mib(field) - before) * 1024.0 / allocs)
        };
        server_row("memory per allocation, anonymous (KiB)", kib_per_alloc("RssAnon"));
        server_row("memory per allocation, peak resident (KiB)", kib_per_alloc("VmHWM"));
        Ok(())
    }

    /// Submits the first `count` jobs in the current version. Returns their IDs.
    pub(crate) async fn submit(&self, count: usize) -> anyhow::Result<Vec<String>> {
        let (mut api, ids): (_, Vec<_>) = (Api::new(self.cluster.leader().await), (0..count).map(|n| format!("service-{n:04}")).collect());
        for id in &ids {
            api.put("/v1/jobs", &job(id, self.options.allocs / self.options.jobs, self.job_version)).await?;
        }
        Ok(ids)
    }

    /// Waits until the healthy nodes run all allocations, which costs the servers nothing, and then until the servers say so.
    pub(crate) async fn wait_until_running(&self, start: Instant) -> anyhow::Result<()> {
        let (allocs, mut next_progress) = (self.options.allocs, start.elapsed() + PROGRESS_INTERVAL);
        poll(50, async || {
            let running = self.fleet.running();
            if start.elapsed() >= next_progress {
                eprintln!("  ({running} on the nodes after {:.0?})", start.elapsed());
                next_progress += PROGRESS_INTERVAL;
            }
            running >= allocs
        })
        .await;
        seconds_row("until the nodes have all allocations", start.elapsed());
        let (mut api, expected) = (Api::new(self.cluster.leader().await), u64::try_from(allocs)?);
        let running_in = |job: &Value| job["JobSummary"]["Summary"]["group"]["Running"].as_u64();
        let running = |jobs: Value| jobs.as_array().into_iter().flatten().filter_map(running_in).sum::<u64>();
        poll(250, async || api.get("/v1/jobs").await.is_ok_and(|jobs| running(jobs) == expected)).await;
        seconds_row("until all are reported running", start.elapsed());
        Ok(())
    }
}

/// A service job whose updates replace a tenth of its allocations at a time.
fn job(id: &str, count: usize, version: u64) -> Value {
    let task = json!({
        "Name": TASK, "Driver": "exec", "Config": { "command": "/bin/sleep", "args": ["infinity"] },
        "Env": { "VERSION": version.to_string() }, "Resources": { "CPU": TASK_MHZ, "MemoryMB": TASK_MEMORY_MB },
    });
    let group = json!({
        "Name": "group", "Count": count, "Tasks": [task], "EphemeralDisk": { "SizeMB": TASK_DISK_MB },
        "Update": { "MaxParallel": count.div_ceil(10), "MinHealthyTime": 0 },
    });
    json!({ "Job": { "ID": id, "Type": "service", "TaskGroups": [group] } })
}
