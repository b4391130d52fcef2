//! The client node's lifecycle: startup, recovery of earlier state, and shutdown.

mod api;

use crate::{
    alloc_table,
    alloc_table::{AllocTable, Entry, Registry, StopAll},
    clock,
    config::{ClientConfig, ReloadableConfig},
    cores::Cores,
    db::{Db, DynamicMetadata},
    devices::{self, Fingerprint, Nvidia},
    drivers, exec, fingerprint, forward, fs,
    link::{self, Link},
    metadata::Metadata,
    packages::Packages,
    paths::{NodePaths, shim_id},
    report::Reporter,
    runner::{self, Prefetched, RecoveredAlloc, RenderRecord, Runner, RunnerHandle, Shared},
    secrets, usage,
    values::Values,
    volumes::{self, DynamicVolume, VolumeSet},
};
use floe_images::Images;
use floe_model::{AllocId, Allocation, NodeId, Timestamp, VolumeId, service::requirements};
use floe_network::{Attachment, Network};
use floe_runtime::{Attached, TaskHandle};
use floe_store::{DataDir, LocalError, LocalState, local::NodeIdentity};
use floe_tasks::Recovered;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The timeout for final reports when the agent stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// How often unused images are garbage-collected.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(30);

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
    shared: Arc<Shared>,
    registry: Registry,
    registered: watch::Receiver<bool>,
    stops: mpsc::Sender<StopAll>,
    /// Stops the allocation table, the allocation watcher and the monitors.
    stop: CancellationToken,
    /// Stops the heartbeat loop and the reporter, which shut down last.
    stop_link: CancellationToken,
    tasks: TaskTracker,
    link_tasks: TaskTracker,
    started: Timestamp,
    readers: fs::ReadLimiter,
    sampler: usage::Sampler,
    sessions: exec::Sessions,
}

/// The device, volume and driver fingerprints taken at startup.
type Fingerprints = (Fingerprint, volumes::Fingerprint, drivers::Fingerprint);

/// The state loaded from the database.
struct SavedState {
    identity: NodeIdentity,
    allocs: Vec<Allocation>,
    handles: BTreeMap<AllocId, BTreeMap<String, TaskHandle>>,
    networks: BTreeMap<AllocId, Attachment>,
    statuses: BTreeMap<AllocId, floe_model::alloc::AllocUpdate>,
    rendered: BTreeMap<AllocId, BTreeMap<String, RenderRecord>>,
    volumes: BTreeMap<VolumeId, DynamicVolume>,
    metadata: DynamicMetadata,
}

impl SavedState {
    /// Whether the allocation is recorded as terminal.
    fn is_terminal(&self, alloc: &Allocation) -> bool {
        self.statuses.get(&alloc.id).is_some_and(|s| s.client_status.is_terminal()) || alloc.client_status.is_terminal()
    }

    /// The shim IDs of the tasks that may still need their images and packages.
    fn live_tasks(&self) -> BTreeSet<String> {
        let live = self.allocs.iter().filter(|a| !self.is_terminal(a));
        live.flat_map(|a| runner::task_names(a).into_iter().map(|t| shim_id(&a.id, &t))).collect()
    }
}

fn load_state(state: &LocalState, node_id: Option<&NodeId>) -> Result<SavedState, StartError> {
    let identity = match state.identity()? {
        Some(identity) if node_id.is_some_and(|id| *id != identity.node_id) => {
            let current = node_id.cloned().unwrap_or_default();
            return Err(StartError::NodeIdMismatch { stored: identity.node_id, current });
        }
        Some(identity) => identity,
        None => {
            let random = || uuid::Uuid::new_v4().to_string();
            let fresh = NodeIdentity { node_id: node_id.cloned().unwrap_or_else(|| random().into()), secret: random() };
            state.transaction(|t| t.put_identity(&fresh))?;
            fresh
        }
    };
    let allocs = state.allocations()?;
    let (mut handles, mut rendered) = (BTreeMap::new(), BTreeMap::new());
    for alloc in &allocs {
        handles.insert(alloc.id.clone(), state.task_handles(&alloc.id)?);
        rendered.insert(alloc.id.clone(), state.rendered(&alloc.id)?);
    }
    let (networks, statuses, volumes) = (state.networks()?, state.statuses()?, state.volumes()?);
    let metadata = state.metadata()?.unwrap_or_default();
    Ok(SavedState { identity, allocs, handles, networks, statuses, rendered, volumes, metadata })
}

impl Client {
    /// Starts the node: reattaches to a previous agent's tasks, sets up the network and registers.
    ///
    /// # Errors
    /// If the machine lacks something that every task needs, or the database cannot be used.
    pub async fn start(config: ClientConfig, data_dir: &DataDir) -> Result<Client, StartError> {
        let problems = floe_runtime::preflight();
        if !problems.is_empty() {
            let lines: Vec<String> = problems.iter().map(|p| format!("  * {}: {}", p.what, p.how_to_fix)).collect();
            return Err(StartError::Preflight(lines.join("\n")));
        }
        let paths = NodePaths::new(data_dir.path());
        for dir in [paths.allocs(), paths.shims()] {
            let io = |source| StartError::Io { operation: format!("make {}", dir.display()), source };
            std::fs::DirBuilder::new().recursive(true).create(dir).map_err(io)?;
        }
        let state = LocalState::open(data_dir)?;
        crate::recovery::prepare(&state, data_dir.path(), config.node_id.as_ref()).await?;
        let mut saved = load_state(&state, config.node_id.as_ref())?;
        let db = Db::start(state).map_err(|source| StartError::Io { operation: "start the client state thread".to_owned(), source })?;
        reap_orphans(&paths, &saved).await;
        crate::recovery::stop_orphans(&paths, &config.cgroup_parent, saved.live_tasks()).await;
        secrets::unmount_many(&paths, saved.allocs.iter().filter(|a| saved.is_terminal(a)).map(|a| a.id.clone()).collect()).await;
        let (network, bridge_error, broken) = open_network(&config, &saved).await;
        let live_tasks = saved.live_tasks();
        let packages = Packages::open(paths.packages().to_owned(), live_tasks.clone(), config.peer_cache_url());
        let (images, packages) = tokio::join!(open_images(&config, &paths, &saved, live_tasks), packages);
        let found = fingerprint::HostChecks {
            problems: &problems,
            bridge_error: bridge_error.as_deref(),
            images_error: images.as_ref().err().map(String::as_str),
            packages: packages.as_ref().map_err(String::as_str),
            data_dir: data_dir.path(),
            now: clock::now(),
        };
        let mut node = fingerprint::node(&config, &saved.identity.node_id, &found);
        crate::networking::fingerprint(&config, network.as_ref(), bridge_error.as_deref(), &mut node).await;
        node.attributes
            .extend([requirements::SERVICE_HEALTH, requirements::ACKNOWLEDGES_CATALOG].map(|name| (name.to_owned(), "1".to_owned())));
        config.ingress.iter().for_each(|settings| settings.write_into(&mut node));
        let services = crate::catalog::routes::restore(&config, &paths, network.as_ref()).await;
        let catalog = watch::Sender::new(services.catalog);
        let live = saved.allocs.iter().filter(|alloc| !saved.is_terminal(alloc)).collect();
        let (dns, dns_server) = crate::dns::prepare(&config, &paths, network.as_ref(), services.subnet, live).await;
        node.attributes.extend(dns.address.map(|address| (crate::dns::ADDRESS_ATTRIBUTE.to_owned(), address.to_string())));
        let metadata = Metadata::new(config.meta.clone(), std::mem::take(&mut saved.metadata));
        node.meta = metadata.get().meta;
        let drivers = drivers::initial_scan(&mut node).await;
        let nvidia = Nvidia::default();
        let fingerprints = devices::initial_scan(&config.cdi_dirs, &nvidia, &mut node).await;
        let dirs = volumes::VolumeDirs::new(data_dir.path(), config.host_volumes_dir.as_deref(), config.host_volume_plugin_dir.as_deref());
        dirs.create_volumes_dir().map_err(|source| StartError::Io { operation: "create the host volumes directory".to_owned(), source })?;
        let created = std::mem::take(&mut saved.volumes).into_iter().map(|(id, volume)| (id, dirs.resolve_stored(volume)));
        let offered = VolumeSet { configured: config.host_volumes.clone(), dynamic: created.collect() };
        volumes::fingerprint_plugins(&dirs, &mut node).await;
        let fingerprints = (fingerprints, volumes::initial_scan(&offered, &dirs, &mut node).await, drivers);
        let link = Link::new(config.servers.clone(), node.id.clone());
        let node = watch::Sender::new(Arc::new(node));
        let host_volumes = watch::Sender::new(Arc::new(offered));
        let volume_maker = Arc::new(volumes::Provisioner::new(dirs, node.borrow().id.clone(), host_volumes.clone(), db.clone()));
        let reporter = Reporter::default();
        let runner_link = link.clone();
        let (values, dirs, registry) = (Values::default(), Mutex::default(), Registry::default());
        let forwarders = forward::forwarders(registry.clone(), paths.clone(), (node.subscribe(), config.region.clone()));
        let cores = Cores::new(node.borrow().node_resources.cpu.reservable_cpu_cores.clone(), !config.reserve.cores.is_empty());
        let zygote = floe_runtime::Zygote::new(&config.exe, paths.shims());
        let shared = Arc::new(Shared {
            csi: crate::csi::Csi::new(&config.network.netns_dir, &saved.identity.node_id),
            config,
            node,
            host_volumes,
            volume_maker,
            paths,
            db,
            network,
            reporter,
            link: runner_link,
            images,
            packages,
            prefetched: Prefetched::default(),
            values,
            dirs_lock: dirs,
            forwarders,
            nvidia,
            cores,
            collected: crate::disk_monitor::GcReasons::default(),
            zygote,
            metadata,
            dns,
            catalog: catalog.subscribe(),
            service_problem: services.problem,
            connect: crate::connect::Gate::default(),
        });
        resume_all(&shared, &registry, saved, &broken).await;
        let found = shared.clone();
        // Tasks with reserved cores may have exited since the previous agent stopped.
        tokio::task::spawn_blocking(move || found.cores.rebalance());
        let client = Self::spawn(shared, registry, link, fingerprints);
        let Inner { shared, registry, registered, stop, tasks, .. } = &*client.inner;
        tasks.spawn(dns_server.run(catalog.subscribe(), stop.clone()));
        crate::catalog::start((shared, registry), catalog, registered.clone(), (tasks, stop));
        Ok(client)
    }

    fn spawn(shared: Arc<Shared>, registry: Registry, link: Link, (devices, volumes, drivers): Fingerprints) -> Client {
        let (frames_tx, frames) = link::frame_channel();
        let (stops, stops_rx) = mpsc::channel(1);
        let (registered_tx, registered) = watch::channel(false);
        let (known_tx, known) = watch::channel(registry.indexes());
        // After a start, the time without servers is counted from now.
        let (lease_tx, lease_expiry) = watch::channel(clock::now());
        let (stop, stop_link) = (CancellationToken::new(), CancellationToken::new());
        let (tasks, link_tasks) = (TaskTracker::new(), TaskTracker::new());
        let (node_tx, node) = (shared.node.clone(), shared.node.subscribe());
        let dirs = shared.volume_maker.dirs.clone();
        let external = (shared.config.external_drivers.clone(), shared.paths.shims().to_owned());
        tasks.spawn(drivers::monitor(external, drivers, node_tx.clone(), stop.clone()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(fingerprint::nixos::follow(node_tx.clone())));
        tasks.spawn(volumes::monitor(shared.host_volumes.subscribe(), dirs, volumes, node_tx.clone(), stop.clone()));
        tasks.spawn(devices::monitor(
            (shared.config.cdi_dirs.clone(), shared.nvidia.clone()),
            devices,
            devices::SCAN_INTERVAL,
            node_tx,
            stop.clone(),
        ));
        link_tasks.spawn(link.clone().run_heartbeats(node, shared.reporter.clone(), (registered_tx, lease_tx), stop_link.clone()));
        link_tasks.spawn(shared.reporter.clone().run(link.clone(), stop_link.clone()));
        tasks.spawn(shared.values.clone().sync_with_servers(link.clone(), stop.clone()));
        for (store, settings) in shared.config.stores.clone() {
            tasks.spawn(shared.values.clone().poll_store(store, settings, stop.clone()));
        }
        tasks.spawn(link.watch_desired(frames_tx, known, registered.clone(), stop.clone()));
        let table = AllocTable {
            shared: shared.clone(),
            registry: registry.clone(),
            frames,
            stops: stops_rx,
            known: known_tx,
            lease_expiry,
            disconnected: BTreeSet::new(),
        };
        tasks.spawn(table.run(stop.clone()));
        tasks.spawn(crate::networking::monitor(shared.clone(), registry.clone(), stop.clone()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(crate::csi::release_ended(shared.clone(), registry.clone())));
        tasks.spawn(crate::disk_monitor::enforce_limits(shared.clone(), registry.clone(), stop.clone()));
        tasks.spawn(crate::disk_monitor::reclaim_space(shared.clone(), registry.clone(), stop.clone()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(crate::disk_monitor::report_health(shared.clone())));
        if let Ok(images) = &shared.images {
            tasks.spawn(run_image_gc(images.clone(), stop.clone()));
        }
        shared.forwarders.configure(&shared.config.log_forwarders);
        let started = alloc_table::started_at();
        let (readers, sampler, sessions) = (fs::ReadLimiter::default(), usage::Sampler::default(), exec::Sessions::default());
        Client {
            inner: Arc::new(Inner {
                shared,
                registry,
                registered,
                stops,
                stop,
                stop_link,
                tasks,
                link_tasks,
                started,
                readers,
                sampler,
                sessions,
            }),
        }
    }

    /// Applies a reloaded configuration. It takes effect for the servers and for tasks that start from now on.
    pub fn reload(&self, config: ReloadableConfig) {
        let ReloadableConfig { node_class, meta, host_volumes, log_forwarders } = config;
        self.inner.shared.forwarders.configure(&log_forwarders);
        self.inner.shared.metadata.configure(meta);
        self.inner.shared.node.send_if_modified(|node| {
            let meta = self.inner.shared.metadata.get().meta;
            let is_changed = node.node_class != node_class || node.meta != meta;
            if is_changed {
                *node = Arc::new(floe_model::Node { node_class, meta, ..(**node).clone() });
            }
            is_changed
        });
        self.inner.shared.host_volumes.send_if_modified(|volumes| {
            let is_changed = volumes.configured != host_volumes;
            if is_changed {
                Arc::make_mut(volumes).configured = host_volumes;
            }
            is_changed
        });
    }

    /// Waits until a server has accepted the registration.
    pub async fn wait_registered(&self) {
        // A closed channel means that the node is stopping, so the result no longer matters.
        let _ = self.inner.registered.clone().wait_for(|r| *r).await;
    }

    /// Shuts down the client and leaves all tasks running for the next agent to reattach to.
    pub async fn detach(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        tokio::join!(self.flush_reports(), self.inner.shared.forwarders.stop());
        self.unmount_secrets().await;
    }

    /// Asks the servers for the restart grace, if tasks still run here. Call it after [`Client::detach`], when heartbeats have stopped.
    pub async fn announce_restart(&self) {
        let has_tasks = self.inner.registry.read().values().any(|e| !e.runner.is_finished());
        if has_tasks {
            self.inner.shared.link.announce_restart().await;
        }
    }

    /// Stops all tasks, shuts down the client, and removes the bridge, the nftables table and all network namespaces.
    pub async fn shut_down(&self, reason: &str) {
        let (done, ended) = oneshot::channel();
        if self.inner.stops.send(StopAll { reason: reason.to_owned(), done }).await.is_ok() {
            let _ = ended.await;
        }
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        tokio::join!(self.flush_reports(), self.flush_logs());
        if let Some(network) = &self.inner.shared.network
            && let Err(error) = network.close().await
        {
            tracing::error!(error = %floe_errors::chain(&error), "failed to remove the allocation network");
        }
        secrets::unmount_all(&self.inner.shared.paths);
        self.remove_empty_dirs();
    }

    /// Removes the agent's cgroups and network namespace directory, unless they are still in use.
    fn remove_empty_dirs(&self) {
        let config = &self.inner.shared.config;
        self.inner.shared.zygote.stop();
        let parent = std::path::Path::new(&config.cgroup_parent);
        for path in [parent.join(floe_runtime::SHIMS_CGROUP), parent.to_owned()] {
            match floe_runtime::Cgroup::new(path) {
                Ok(cgroup) => cgroup.remove_if_empty(),
                Err(error) => tracing::debug!(error = %floe_errors::chain(&error), "failed to look up the tasks' cgroup"),
            }
        }
        // This fails if the directory is not empty, and so still in use.
        let _ = std::fs::remove_dir(&config.network.netns_dir);
    }

    /// Unmounts the secrets if no allocation is running any more.
    async fn unmount_secrets(&self) {
        let runners: Vec<RunnerHandle> = self.inner.registry.read().values().map(|e| e.runner.clone()).collect();
        let cleaned_up = futures::future::join_all(runners.iter().map(RunnerHandle::wait_for_cleanup));
        // The next agent recovers allocations whose cleanup takes longer.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, cleaned_up).await;
        if runners.iter().all(RunnerHandle::is_finished) {
            secrets::unmount_all(&self.inner.shared.paths);
        }
    }

    /// Gives the forwarders a short time to send the remaining logs, then stops them.
    async fn flush_logs(&self) {
        let all: Vec<AllocId> = self.inner.registry.read().keys().cloned().collect();
        let forwarders = &self.inner.shared.forwarders;
        forwarders.finish(&all, FLUSH_TIMEOUT).await;
        forwarders.stop().await;
    }

    /// Gives pending reports a short time to be sent, then stops the reporter and the heartbeats.
    async fn flush_reports(&self) {
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        while !self.inner.shared.reporter.is_idle() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.inner.stop_link.cancel();
        self.inner.link_tasks.close();
        self.inner.link_tasks.wait().await;
    }
}

/// Kills every task that an agent left running in a data directory that is no longer in use. Returns the number of tasks.
///
/// # Errors
/// If a task cannot be killed.
pub fn kill_leftovers(data: &std::path::Path) -> Result<usize, String> {
    let paths = NodePaths::new(data);
    let left = floe_runtime::reap_leftovers(paths.shims(), &BTreeSet::new()).map_err(|e| floe_errors::chain(&e))?;
    floe_runtime::remove_private_mount(paths.allocs()).map_err(|e| floe_errors::chain(&e))?;
    match left.failed.first() {
        Some((task, error)) => Err(format!("end task {task}: {error}")),
        None => Ok(left.destroyed.len()),
    }
}

/// Opens the image store, or returns why images are unavailable. Releases the images held by unknown tasks.
async fn open_images(config: &ClientConfig, paths: &NodePaths, saved: &SavedState, live_tasks: BTreeSet<String>) -> Result<Images, String> {
    let terminal = saved.allocs.iter().filter(|a| saved.is_terminal(a));
    let ended: Vec<(AllocId, Vec<String>)> = terminal.map(|a| (a.id.clone(), runner::task_names(a))).collect();
    let (paths, settings) = (paths.clone(), config.images.pulls.clone());
    let opened = tokio::task::spawn_blocking(move || {
        if let Some(problem) = floe_runtime::image_preflight() {
            return Err(format!("{}: {}", problem.what, problem.how_to_fix));
        }
        for (alloc, tasks) in &ended {
            runner::remove_scratch(&paths, alloc, tasks);
        }
        let mut settings = settings;
        settings.sources.push(paths.staged_archives());
        drop(std::fs::remove_dir_all(paths.staged_archives()));
        let images = Images::open(paths.images(), settings).map_err(|e| floe_errors::chain(&e))?;
        images.retain_users(|user| live_tasks.contains(user));
        Ok(images)
    });
    let images = opened.await.map_err(|e| e.to_string()).flatten();
    if let Err(reason) = &images {
        tracing::error!(error = %reason, "container images cannot be run on this node");
    }
    images
}

/// Periodically removes unused images until the agent stops.
async fn run_image_gc(images: Images, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(IMAGE_GC_INTERVAL)).await.is_some() {
        let images = images.clone();
        match tokio::task::spawn_blocking(move || images.collect_garbage()).await {
            Ok(Ok(removed)) => removed.iter().for_each(|name| tracing::info!(image = %name, "removed an unused image")),
            Ok(Err(error)) => tracing::warn!(error = %floe_errors::chain(&error), "failed to remove unused images"),
            Err(error) => tracing::warn!(%error, "failed to remove unused images"),
        }
    }
}

/// Kills the shims of allocations that are not in the database, because their agent crashed before persisting them.
async fn reap_orphans(paths: &NodePaths, saved: &SavedState) {
    // Terminal allocations have only records left.
    let known: BTreeSet<String> = saved
        .allocs
        .iter()
        .filter(|a| !saved.is_terminal(a))
        .flat_map(|a| runner::task_names(a).into_iter().map(|t| shim_id(&a.id, &t)))
        .collect();
    let (root, prefetched) = (paths.shims().to_owned(), paths.prefetched());
    let reaped = tokio::task::spawn_blocking(move || {
        let reaped = floe_runtime::reap_leftovers(&root, &known);
        // Only the previous agent knew what it had prefetched.
        drop(std::fs::remove_dir_all(prefetched));
        reaped
    });
    let reaped = reaped.await;
    match reaped {
        Ok(Ok(left)) => {
            for id in &left.destroyed {
                if saved.allocs.iter().any(|a| id.starts_with(a.id.as_str())) {
                    tracing::debug!(task = %id, "removed the records of a finished task");
                } else {
                    tracing::warn!(task = %id, "stopped an orphaned task");
                }
            }
            for (id, error) in &left.failed {
                tracing::error!(task = %id, %error, "failed to stop an orphaned task");
            }
        }
        Ok(Err(error)) => tracing::error!(error = %floe_errors::chain(&error), "failed to scan for orphaned tasks"),
        Err(error) => tracing::error!(%error, "failed to scan for orphaned tasks"),
    }
}

/// Returns the network or the reason why there is none, and the allocations whose network was lost.
async fn open_network(config: &ClientConfig, saved: &SavedState) -> (Option<Network>, Option<String>, BTreeSet<String>) {
    let live: BTreeSet<&AllocId> = saved.allocs.iter().filter(|a| !saved.is_terminal(a)).map(|a| &a.id).collect();
    let known: Vec<Attachment> = saved.networks.iter().filter(|(id, _)| live.contains(id)).map(|(_, a)| a.clone()).collect();
    let known = crate::networking::restrict_wildcards(known, config);
    match Network::open(config.network.clone(), &known).await {
        Ok((network, report)) => {
            if let Err(error) = network.set_zones(saved.allocs.iter().map(crate::networking::zone).collect()).await {
                tracing::error!(error = %floe_errors::chain(&error), "failed to isolate namespaces on the bridge");
            }
            let broken = report.broken.iter().map(|b| b.id.clone()).collect();
            (Some(network), None, broken)
        }
        Err(error) => {
            let reason = floe_errors::chain(&error);
            tracing::error!(error = %reason, "bridge networking is unavailable on this node");
            (None, Some(reason), BTreeSet::new())
        }
    }
}

/// Resumes every allocation in the database.
async fn resume_all(shared: &Arc<Shared>, registry: &Registry, mut saved: SavedState, broken: &BTreeSet<String>) {
    for alloc in std::mem::take(&mut saved.allocs) {
        let alloc = Arc::new(alloc);
        let is_terminal = saved.is_terminal(&alloc);
        let status = saved.statuses.remove(&alloc.id);
        let runner = if is_terminal {
            // The agent may have crashed before reporting the terminal status. The servers ignore duplicates.
            if let Some(status) = status {
                shared.reporter.report(status);
            }
            RunnerHandle::already_finished()
        } else {
            let handles = saved.handles.remove(&alloc.id).unwrap_or_default();
            let attachment = saved.networks.remove(&alloc.id).filter(|a| !broken.contains(&a.id));
            let lost_network = broken.contains(alloc.id.as_str());
            let rendered = saved.rendered.remove(&alloc.id).unwrap_or_default();
            resume(shared, &alloc, handles, attachment, lost_network, (status, rendered)).await
        };
        registry.insert(Entry { alloc, runner });
    }
}

async fn resume(
    shared: &Arc<Shared>,
    alloc: &Arc<Allocation>,
    handles: BTreeMap<String, TaskHandle>,
    attachment: Option<Attachment>,
    lost_network: bool,
    (saved, rendered): (Option<floe_model::alloc::AllocUpdate>, BTreeMap<String, RenderRecord>),
) -> RunnerHandle {
    let (paths, owner) = (shared.paths.clone(), alloc.clone());
    let attached = tokio::task::spawn_blocking(move || reattach_tasks(&paths, &owner, &handles, lost_network)).await.unwrap_or_default();
    let attachment = if lost_network { reconnect(shared, alloc).await } else { attachment };
    let mut found = RecoveredAlloc { recovered: BTreeMap::new(), running: BTreeMap::new(), attachment, saved, rendered };
    for (task, attached) in attached {
        let recovered = match attached {
            Attached::Running(process) => {
                tracing::info!(alloc = %alloc.id, %task, "reattached to a running task");
                found.running.insert(task.clone(), Arc::new(process));
                Recovered::Running
            }
            Attached::Exited(status) => Recovered::Exited(runner::to_exit(&status)),
            Attached::Lost { reason } => Recovered::Lost(reason),
        };
        found.recovered.insert(task, recovered);
    }
    Runner::resume(shared.clone(), alloc.clone(), found)
}

/// Recreates a lost network for the tasks' next start, unless the servers have stopped the allocation.
async fn reconnect(shared: &Arc<Shared>, alloc: &Arc<Allocation>) -> Option<Attachment> {
    if alloc.is_server_terminal() {
        return None;
    }
    tracing::warn!(alloc = %alloc.id, "the allocation's network was lost; restarting its tasks");
    runner::reconnect(shared, alloc).await.unwrap_or_else(|error| {
        tracing::error!(alloc = %alloc.id, %error, "failed to recreate the allocation's network");
        None
    })
}

/// Reattaches to an allocation's tasks. A task that has lost its network is useless, so it is killed and its restart policy applies.
fn reattach_tasks(
    paths: &NodePaths,
    alloc: &Allocation,
    handles: &BTreeMap<String, TaskHandle>,
    lost_network: bool,
) -> Vec<(String, Attached)> {
    let mut found = Vec::new();
    for task in runner::task_names(alloc) {
        // An agent killed right after starting a task has no handle in its database, but the shim saved one.
        let on_disk = TaskHandle::load(&paths.shim(&alloc.id, &task)).ok().flatten();
        let Some(handle) = on_disk.or_else(|| handles.get(&task).cloned()) else { continue };
        let attached = match floe_runtime::reattach(&handle) {
            Ok(Attached::Running(process)) if lost_network => {
                process.kill_all();
                let _ = process.wait(Duration::from_secs(10));
                Attached::Lost { reason: "the allocation's network was lost".to_owned() }
            }
            Ok(attached) => attached,
            Err(error) => Attached::Lost { reason: floe_errors::chain(&error) },
        };
        found.push((task, attached));
    }
    found
}
