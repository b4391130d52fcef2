//! What can happen to the cluster once all allocations run.

use crate::{
    cluster::{Api, poll},
    row,
    run::Run,
    seconds_row, usage,
};
use anyhow::ensure;
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::{sync::atomic::Ordering::Relaxed, time::Instant};

/// A linearizable read that succeeds once the jobs are submitted.
const READ: &str = "/v1/job/service-0000";
const UPDATED_JOBS: usize = 10;
/// The size of the variables that fill the log.
const FILLER_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Event {
    /// Kill all servers with SIGKILL and start them again.
    Restart,
    /// List all allocations.
    List,
    /// Kill the leader, and start it again after the nodes have found the new one.
    Leader,
    /// Save a snapshot. With three servers, also make a follower catch up from one.
    Snapshot,
    /// Save a scheduled snapshot to the backup repository, which needs restic.
    Repository,
    /// Save a scheduled snapshot to a directory.
    Directory,
    /// A tenth of the nodes go silent at once.
    Loss,
    /// Roll out a new version of ten jobs.
    Update,
}

impl Run {
    pub(crate) async fn event(&mut self, event: Event) -> anyhow::Result<()> {
        match event {
            Event::Restart => self.restart().await,
            Event::List => self.download("list", "/v1/allocations").await,
            Event::Leader => self.kill_leader().await,
            Event::Snapshot => self.snapshot().await,
            Event::Repository | Event::Directory => self.scheduled_snapshot(event == Event::Repository).await,
            Event::Loss => self.lose_nodes().await,
            Event::Update => self.update().await,
        }
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        self.cluster.servers.iter_mut().for_each(|server| server.kill());
        let start = Instant::now();
        self.fleet.reset_contact();
        self.cluster.servers.iter_mut().try_for_each(|server| server.start())?;
        wait_for_read(0).await;
        seconds_row("until a read works", start.elapsed());
        self.fleet.wait_for_leases().await;
        seconds_row("until all nodes have sent a heartbeat", start.elapsed());
        self.fleet.wait_for_streams().await;
        seconds_row("until all nodes watch their allocations", start.elapsed());
        Ok(())
    }

    async fn download(&self, name: &str, path: &str) -> anyhow::Result<()> {
        let leader = self.cluster.leader().await;
        let server = &self.cluster.servers[leader];
        let (before, start) = (server.memory_mib("VmRSS"), Instant::now());
        let bytes = Api::new(leader).download(path).await?;
        seconds_row(&format!("until the {name} is read"), start.elapsed());
        row("its size (MiB)", format!("{:.1}", usage::mib(bytes)));
        row("growth of the leader's peak memory (MiB)", format!("{:.1}", server.memory_mib("VmHWM") - before));
        Ok(())
    }

    async fn scheduled_snapshot(&self, to_repository: bool) -> anyhow::Result<()> {
        let leader = self.cluster.leader().await;
        let server = &self.cluster.servers[leader];
        let saved = async || {
            let targets = Api::new(leader).get("/v1/operator/snapshot/status").await?;
            anyhow::Ok(targets.as_array().into_iter().flatten().filter(|target| target["Retained"] != 0).count())
        };
        let earlier = saved().await?;
        let before = server.memory_mib("VmRSS");
        let start = Instant::now();
        server.schedule_snapshots(to_repository)?;
        poll(100, async || saved().await.is_ok_and(|count| count > earlier)).await;
        seconds_row("until the snapshot is saved", start.elapsed());
        row("growth of the leader's peak memory (MiB)", format!("{:.1}", server.memory_mib("VmHWM") - before));
        Ok(())
    }

    async fn kill_leader(&mut self) -> anyhow::Result<()> {
        let (old, start) = (self.cluster.leader().await, Instant::now());
        self.cluster.servers[old].kill();
        self.fleet.reset_contact();
        wait_for_read((old + 1) % self.options.servers).await;
        seconds_row("until a read works", start.elapsed());
        self.fleet.wait_for_leases().await;
        seconds_row("until all nodes have sent a heartbeat", start.elapsed());
        self.catch_up(old).await
    }

    async fn snapshot(&mut self) -> anyhow::Result<()> {
        self.download("snapshot", "/v1/operator/snapshot").await?;
        if self.options.servers == 1 {
            return Ok(());
        }
        let (leader, start) = (self.cluster.leader().await, Instant::now());
        let follower = (leader + 1) % self.options.servers;
        self.cluster.servers[follower].kill();
        let killed_at = Api::new(leader).applied_index().await?;
        let write = async |writer: usize| {
            let mut api = Api::new(leader);
            for number in 0..16 {
                let items = json!({ "Items": { "number": format!("{number:0FILLER_BYTES$}") } });
                api.put(&format!("/v1/var/filler/{writer}"), &items).await?;
            }
            anyhow::Ok(())
        };
        // The log reaches back to the previous snapshot, so two new ones drop the entries that the follower lacks.
        let snapshots = loop {
            try_join_all((0..8).map(&write)).await?;
            let snapshots = self.cluster.servers[leader].snapshots_after(killed_at);
            if snapshots.len() >= 2 {
                break snapshots;
            }
        };
        seconds_row("until a stopped follower needs a snapshot", start.elapsed());
        usage::reset_peak(self.cluster.servers[leader].pid())?;
        let before = self.cluster.servers[leader].memory_mib("VmRSS");
        self.catch_up(follower).await?;
        row("growth of the sender's peak memory (MiB)", format!("{:.1}", self.cluster.servers[leader].memory_mib("VmHWM") - before));
        let sent = [snapshots, self.cluster.servers[leader].snapshots_after(killed_at)].concat();
        let has_received = self.cluster.servers[follower].snapshots_after(killed_at).iter().any(|index| sent.contains(index));
        ensure!(has_received, "the follower caught up from the log, not from a snapshot");
        Ok(())
    }

    /// Starts a killed server, and waits until it has applied what the leader has now.
    async fn catch_up(&mut self, server: usize) -> anyhow::Result<()> {
        let target = Api::new(self.cluster.leader().await).applied_index().await?;
        let start = Instant::now();
        self.cluster.servers[server].start()?;
        poll(100, async || Api::new(server).applied_index().await.is_ok_and(|index| index >= target)).await;
        seconds_row("until the restarted server has caught up", start.elapsed());
        Ok(())
    }

    async fn lose_nodes(&mut self) -> anyhow::Result<()> {
        let mut api = Api::new(self.cluster.leader().await);
        let (lost, start) = (self.fleet.silence(), Instant::now());
        ensure!(!lost.is_empty(), "the nodes are lost already");
        let allocs: usize = lost.iter().map(|node| node.running.load(Relaxed)).sum();
        row("silent", format!("{} nodes with {allocs} allocations", lost.len()));
        let detect = async {
            for node in &lost {
                poll(100, async || api.get(&format!("/v1/node/{}", node.id)).await.is_ok_and(|node| node["Status"] == "down")).await;
            }
            seconds_row("until all of them are marked down", start.elapsed());
            anyhow::Ok(())
        };
        tokio::try_join!(detect, self.wait_until_running(start)).map(drop)
    }

    async fn update(&mut self) -> anyhow::Result<()> {
        self.job_version += 1;
        let (mut api, start) = (Api::new(self.cluster.leader().await), Instant::now());
        let ids = self.submit(self.options.jobs.min(UPDATED_JOBS)).await?;
        row("updated", format!("{} jobs with {} allocations", ids.len(), ids.len() * self.options.allocs / self.options.jobs));
        for id in ids {
            let mut deployment = Value::Null;
            poll(100, async || {
                deployment = api.get(&format!("/v1/job/{id}/deployment")).await.unwrap_or_default();
                deployment["JobVersion"] == self.job_version && deployment["Status"] != "running" && deployment["Status"] != "pending"
            })
            .await;
            ensure!(deployment["Status"] == "successful", "the deployment of {id} ended with {}", deployment["StatusDescription"]);
        }
        seconds_row("until the deployments succeed", start.elapsed());
        Ok(())
    }
}

async fn wait_for_read(server: usize) {
    poll(20, async || Api::new(server).download(READ).await.is_ok()).await;
}
