//! The running client, with configuration reload and shutdown.

mod api;
mod restore;
mod start;

use crate::{
    alloc_table::StopAll,
    components::Components,
    config::ReloadableConfig,
    devices::Nvidia,
    exec, fs,
    gc::Collector,
    metadata::Metadata,
    registry::{Registry, RunnerHandle},
    secrets, usage,
};
use floe_model::{AllocId, NodeId, Timestamp};
use floe_storage::{operations::VolumeOperations, volumes::Provisioner};
use floe_store::LocalError;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The timeout for final reports when the agent stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the node failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The local database cannot be used.
    #[error(transparent)]
    State(#[from] LocalError),
    /// A directory or thread could not be created.
    #[error("start the client: {operation}")]
    Io {
        /// The operation that failed.
        operation: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The machine lacks something that every task needs.
    #[error("this machine cannot run tasks:\n{0}")]
    Preflight(String),
    /// The data directory belongs to another node.
    #[error(
        "start the client: its state belongs to node {stored}, but this machine's identity is {current}: restore the matching identity file, or stop \
         the agent and run `floe operator reset -data-dir DIR`"
    )]
    NodeIdMismatch {
        /// The node ID in the stored state.
        stored: NodeId,
        /// This machine's node ID.
        current: NodeId,
    },
}

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    components: Arc<Components>,
    registry: Registry,
    collector: Arc<Collector>,
    provisioner: Arc<Provisioner>,
    volume_operations: Arc<VolumeOperations>,
    metadata: Metadata,
    nvidia: Nvidia,
    registered: watch::Sender<bool>,
    stop_requests: mpsc::Sender<StopAll>,
    /// Stops the allocation table, the allocation watcher and the monitors.
    stop: CancellationToken,
    /// Stops the heartbeat loop and the reporter, which shut down last.
    stop_link: CancellationToken,
    tasks: TaskTracker,
    link_tasks: TaskTracker,
    started: Timestamp,
    readers: fs::ReadLimiter,
    record_readers: Arc<tokio::sync::Semaphore>,
    sampler: usage::Sampler,
    sessions: exec::Sessions,
}

impl Client {
    /// The namespace of the allocation that has this address on the bridge.
    pub fn namespace_at(&self, address: std::net::IpAddr) -> Option<floe_model::Namespace> {
        self.inner.components.services.dns.namespace_at(address)
    }

    /// Sets attributes of the node, and removes those whose value is empty.
    pub fn update_attributes(&self, attributes: &floe_model::StringMap) {
        self.inner.components.host.node.send_modify(|node| {
            let all = &mut Arc::make_mut(node).attributes;
            all.retain(|name, _| !attributes.contains_key(name));
            all.extend(attributes.clone().into_iter().filter(|(_, value)| !value.is_empty()));
        });
    }

    /// Applies a reloaded configuration. It takes effect for the servers and for tasks that start from now on.
    pub fn reload(&self, config: ReloadableConfig) {
        let ReloadableConfig { node_class, meta, host_volumes, backup, archive, gc_max_allocs, log_forwarders } = config;
        let has_archive = if archive.is_some() { "true" } else { "" };
        if self.inner.components.archive.send_replace(archive).is_some() == has_archive.is_empty() {
            self.update_attributes(&[(floe_model::failover::ARCHIVE_ATTRIBUTE.to_owned(), has_archive.to_owned())].into());
        }
        self.inner.collector.max_allocs.store(gc_max_allocs, Ordering::Relaxed);
        self.inner.volume_operations.configure(backup);
        self.inner.collector.forwarders.configure(&log_forwarders);
        self.inner.metadata.configure(meta);
        self.inner.components.host.node.send_if_modified(|node| {
            let meta = self.inner.metadata.get().meta;
            let is_changed = node.node_class != node_class || node.meta != meta;
            if is_changed {
                *node = Arc::new(floe_model::Node { node_class, meta, ..(**node).clone() });
            }
            is_changed
        });
        self.inner.components.host_volumes.send_if_modified(|volumes| {
            let is_changed = volumes.configured != host_volumes;
            if is_changed {
                Arc::make_mut(volumes).configured = host_volumes;
            }
            is_changed
        });
    }

    /// Waits until a server has accepted the registration.
    pub async fn wait_registered(&self) {
        // The client holds the sender, so the channel cannot close.
        let _ = self.inner.registered.subscribe().wait_for(|r| *r).await;
    }

    /// Shuts down the client and leaves all tasks running for the next agent to reattach to.
    pub async fn detach(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        tokio::join!(self.flush_reports(), self.inner.collector.forwarders.stop());
        self.unmount_secrets().await;
    }

    /// If tasks are still running, tells the servers that the agent is restarting, so that they allow a grace period without heartbeats.
    /// Call it after [`Client::detach`], when heartbeats have stopped.
    pub async fn announce_restart(&self) {
        let has_tasks = self.inner.registry.read().values().any(|e| !e.runner.is_finished());
        if has_tasks {
            self.inner.components.link.announce_restart().await;
        }
    }

    /// Stops all tasks, shuts down the client, and removes the bridge, the nftables table and all network namespaces.
    pub async fn shut_down(&self, reason: &str) {
        let (done, stopped) = oneshot::channel();
        if self.inner.stop_requests.send(StopAll { reason: reason.to_owned(), done }).await.is_ok() {
            let _ = stopped.await;
        }
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        tokio::join!(self.flush_reports(), self.flush_logs());
        if let Some(network) = &self.inner.components.host.network
            && let Err(error) = network.close().await
        {
            tracing::error!(error = %floe_errors::chain(&error), "failed to remove the allocation network");
        }
        secrets::unmount_all(&self.inner.components.host.paths);
        self.remove_empty_dirs();
    }

    /// Removes the agent's cgroups and network namespace directory, unless they are still in use.
    fn remove_empty_dirs(&self) {
        let config = &self.inner.components.host.config;
        self.inner.components.processes.zygote.stop();
        let parent = std::path::Path::new(&config.cgroup_parent);
        for path in [parent.join(floe_runtime::SHIMS_CGROUP), parent.to_owned()] {
            match floe_runtime::Cgroup::new(path) {
                Ok(cgroup) => cgroup.remove_if_empty(),
                Err(error) => tracing::debug!(error = %floe_errors::chain(&error), "failed to look up the tasks' cgroup"),
            }
        }
        // Ignore errors: removal fails if the directory is still in use.
        let _ = std::fs::remove_dir(&config.network.netns_dir);
    }

    /// Unmounts the secrets if no allocation is running any more.
    async fn unmount_secrets(&self) {
        let runners: Vec<RunnerHandle> = self.inner.registry.read().values().map(|e| e.runner.clone()).collect();
        let cleaned_up = futures::future::join_all(runners.iter().map(RunnerHandle::wait_for_cleanup));
        // The next agent recovers allocations whose cleanup takes longer.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, cleaned_up).await;
        if runners.iter().all(RunnerHandle::is_finished) {
            secrets::unmount_all(&self.inner.components.host.paths);
        }
    }

    /// Gives the forwarders a short time to send the remaining logs, then stops them.
    async fn flush_logs(&self) {
        let all: Vec<AllocId> = self.inner.registry.read().keys().cloned().collect();
        let forwarders = &self.inner.collector.forwarders;
        forwarders.wait_until_sent(&all, FLUSH_TIMEOUT).await;
        forwarders.stop().await;
    }

    /// Gives pending reports a short time to be sent, then stops the reporter and the heartbeats.
    async fn flush_reports(&self) {
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        while !self.inner.components.reporter.is_idle() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.inner.stop_link.cancel();
        self.inner.link_tasks.close();
        self.inner.link_tasks.wait().await;
    }
}
