//! Starts the client: opens its components, fingerprints the machine, resumes allocations and spawns the background tasks.

use super::{
    Client, Inner, StartError,
    restore::{self, SavedState},
};
use crate::{
    alloc_table::{AllocTable, StopAll},
    components::Components,
    config::ClientConfig,
    cores::Cores,
    db::Db,
    devices::{self, Nvidia},
    disk_monitor, drivers,
    events::{Event, send},
    exec, fingerprint, forward, fs,
    gc::{Collector, archive},
    history::Recorder,
    host::Host,
    metadata::Metadata,
    networking,
    packages::Packages,
    recovery,
    registry::Registry,
    revocation, secrets,
    task::process::Processes,
    usage, volume_commands,
    writers::Writers,
};
use floe_images::Images;
use floe_inputs::values::Values;
use floe_model::{AllocId, Node};
use floe_node::{clock, link::Link, paths::NodePaths, report::Reporter};
use floe_os::Work;
use floe_services::Services;
use floe_storage::{
    csi::Csi,
    operations::{NodeContext, VolumeOperations},
    volumes::{self, Ledger, Provisioner, VolumeDirs, VolumeSet},
};
use floe_store::{DataDir, LocalState};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How often unused images are garbage-collected.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(30);
/// How many updates of the desired allocations are buffered for the allocation table before the stream is paused.
const DESIRED_UPDATES_CAPACITY: usize = 8;
/// How many queries of the history and the request log run at once. Others wait.
const RECORD_READERS: usize = 2;

/// The fingerprints taken at startup, which the monitors compare with.
struct Fingerprints {
    devices: devices::Fingerprint,
    volumes: volumes::Fingerprint,
    drivers: drivers::Fingerprint,
}

impl Client {
    /// Starts the node: reattaches to a previous agent's tasks, sets up the network and registers.
    ///
    /// # Errors
    /// If the machine lacks something that every task needs, or the database cannot be used.
    pub async fn start(mut config: ClientConfig, data_dir: &DataDir) -> Result<Client, StartError> {
        let problems = floe_runtime::preflight();
        if !problems.is_empty() {
            let lines: Vec<String> = problems.iter().map(|p| format!("  * {}: {}", p.what, p.how_to_fix)).collect();
            return Err(StartError::Preflight(lines.join("\n")));
        }
        let paths = NodePaths::new(data_dir.path());
        let (db, mut saved) = open_state(&config, &paths, data_dir).await?;
        networking::ipv6::apply_defaults(&mut config, saved.allocs.iter().filter(|alloc| !saved.is_terminal(alloc)));
        let (network, bridge_error, lost_networks) = restore::open_network(&config, &saved).await;
        let packages = Packages::open(paths.packages().to_owned(), saved.live_tasks(), config.peer_cache_url());
        let (images, packages) = tokio::join!(restore::open_images(&config, &paths, &saved, saved.live_tasks()), packages);
        let closures = crate::closures::Closures::open(paths.closures(), saved.live_tasks()).await;

        let checks = fingerprint::HostChecks {
            problems: &problems,
            bridge_error: bridge_error.as_deref(),
            images_error: images.as_ref().err().map(String::as_str),
            packages: packages.as_ref().map_err(String::as_str),
            data_dir: data_dir.path(),
            now: clock::now(),
        };
        let mut node = fingerprint::node(&config, &saved.identity.node_id, &checks);
        networking::fingerprint(&config, network.as_ref(), bridge_error.as_deref(), &mut node).await;
        let link = Link::new(config.servers.clone(), node.id.clone());
        revocation::restore(&paths, &link);
        let live = saved.allocs.iter().filter(|alloc| !saved.is_terminal(alloc)).collect();
        let (services, background) = Services::restore(config.services(), &paths, (network.as_ref(), &link), live, &mut node).await;
        let metadata = Metadata::new(config.meta.clone(), std::mem::take(&mut saved.metadata));
        node.meta = metadata.get().meta;
        let (nvidia, drivers) = (Nvidia::default(), drivers::initial_scan(&mut node).await);
        config.driver_filter.apply(&mut node);
        let devices = devices::initial_scan(&config.cdi_dirs, &nvidia, &mut node).await;
        let (dirs, offered, volumes) = open_volumes(&config, data_dir, &mut saved, &mut node).await?;

        let host_volumes = watch::Sender::new(Arc::new(offered));
        let cores = Cores::new(node.node_resources.cpu.reservable_cpu_cores.clone(), !config.reserve.cores.is_empty());
        let (node_id, node) = (node.id.clone(), watch::Sender::new(Arc::new(node)));
        let history = Arc::new(Recorder::new(paths.clone(), node.clone(), services.traffic.clone()));
        let host = Arc::new(Host { config, paths: paths.clone(), node: node.clone(), network });
        let attachment =
            |alloc: &floe_model::Allocation| saved.networks.get(&alloc.id).filter(|_| !lost_networks.contains(alloc.id.as_str()));
        let resumed = saved.allocs.iter().filter(|alloc| !saved.is_terminal(alloc)).map(|alloc| (alloc, attachment(alloc)));
        let filter = networking::PacketFilter::restore(host.clone(), services.catalog.clone(), resumed.collect()).await;
        let zygote = floe_runtime::Zygote::new(&host.config.exe, paths.shims());
        let processes = Arc::new(Processes { paths: paths.clone(), zygote, cores, history, filter });
        let ledger = Arc::new(Ledger::open(data_dir.path(), host_volumes.subscribe(), node.clone()));
        let provisioner = Arc::new(Provisioner::new(dirs, node_id, host_volumes.clone(), Box::new(db.clone()), ledger.clone()));
        let components = Arc::new(Components {
            csi: Arc::new(Csi::new(&host.config.network.netns_dir, link.clone(), node.clone(), paths)),
            archive: watch::Sender::new(host.config.archive.clone()),
            writers: Writers::new(node),
            host,
            db,
            link,
            reporter: Reporter::default(),
            services,
            values: Values::default(),
            processes: processes.clone(),
            oom_kills: Default::default(),
            images,
            packages: Arc::new(packages),
            closures,
            host_volumes,
            ledger,
            dirs_lock: Arc::default(),
        });
        let registry = Registry::new(std::mem::take(&mut saved.archived));
        restore::resume_all(&components, &registry, saved, &lost_networks).await;
        // Tasks with reserved cores may have exited since the previous agent stopped.
        floe_node::spawn_blocking(move || processes.cores.rebalance());

        let volume_operations = volume_operations(&components, &registry, provisioner.dirs.clone()).await;
        let (stop_tx, stop_requests) = mpsc::channel(1);
        let inner = Inner {
            collector: Arc::new(collector(&components, &registry)),
            components,
            registry,
            provisioner,
            volume_operations,
            metadata,
            nvidia,
            registered: watch::Sender::new(false),
            stop_requests: stop_tx,
            stop: CancellationToken::new(),
            stop_link: CancellationToken::new(),
            tasks: TaskTracker::new(),
            link_tasks: TaskTracker::new(),
            started: clock::now(),
            readers: fs::ReadLimiter::default(),
            record_readers: Arc::new(tokio::sync::Semaphore::new(RECORD_READERS)),
            sampler: usage::Sampler::default(),
            sessions: exec::Sessions::default(),
        };
        inner.spawn_monitors(Fingerprints { devices, volumes, drivers });
        inner.spawn_server_sync(stop_requests);
        inner.spawn_networking(background);
        inner.collector.forwarders.configure(&inner.components.host.config.log_forwarders);
        inner.spawn_collectors();
        Ok(Client { inner: Arc::new(inner) })
    }
}

impl Inner {
    /// Spawns a task that is dropped when the agent stops.
    fn spawn(&self, work: Work, task: impl Future<Output: Send> + Send + 'static) {
        self.tasks.spawn(work.supervise(self.stop.clone().run_until_cancelled_owned(task)));
    }

    /// Spawns the monitors that keep the node's fingerprint current.
    fn spawn_monitors(&self, Fingerprints { devices, volumes, drivers }: Fingerprints) {
        let Inner { components, tasks, stop, .. } = self;
        let Host { config, paths, node, .. } = &*components.host;
        let driver_settings = (config.external_drivers.clone(), config.driver_filter.clone(), paths.shims().to_owned());
        tasks.spawn(Work::Reported("drivers").supervise(drivers::monitor(driver_settings, drivers, node.clone(), stop.clone())));
        self.spawn(Work::Reported("NixOS generation"), fingerprint::nixos::monitor(node.clone()));
        tasks.spawn(Work::Reported("host volumes").supervise(volumes::monitor(
            components.host_volumes.subscribe(),
            self.provisioner.dirs.clone(),
            volumes,
            node.clone(),
            stop.clone(),
        )));
        tasks.spawn(Work::Reported("usage history").supervise(components.processes.history.clone().run(stop.clone())));
        self.spawn(Work::Reported("OOM kills"), components.oom_kills.clone().monitor());
        self.spawn(Work::Reported("volume marks"), components.ledger.clone().monitor());
        self.spawn(Work::Reported("volume operations"), self.volume_operations.clone().monitor());
        let sources = (config.cdi_dirs.clone(), self.nvidia.clone());
        tasks.spawn(Work::Reported("devices").supervise(devices::monitor(
            sources,
            devices,
            devices::SCAN_INTERVAL,
            node.clone(),
            stop.clone(),
        )));
        self.spawn(Work::Reported("disk health"), disk_monitor::report_health(components.host.clone(), components.db.clone()));
    }

    /// Spawns the tasks for heartbeats, status reports and template data, and the allocation table with its stream of desired allocations.
    fn spawn_server_sync(&self, stop_requests: mpsc::Receiver<StopAll>) {
        let Inner { components, registry, registered, tasks, stop, link_tasks, stop_link, .. } = self;
        let Components { host, link, reporter, values, .. } = &**components;
        // Until the first heartbeat succeeds, count the node as disconnected since now.
        let (lease, lease_expiry) = watch::channel(clock::now());
        let (statuses, is_resend_due) = (reporter.clone(), Arc::new(Notify::new()));
        self.spawn(
            Work::Reported("archived statuses"),
            archive::resend_statuses(components.clone(), registry.clone(), is_resend_due.clone()),
        );
        let resend = move || {
            statuses.resend_all();
            is_resend_due.notify_one();
        };
        // Resend all statuses after registering: servers that did not know the node may also lack the statuses of its allocations.
        let on_registered = resend.clone();
        link_tasks.spawn(Work::Essential("heartbeats").supervise(link.clone().run_heartbeats(
            host.node.subscribe(),
            on_registered,
            (registered.clone(), lease),
            stop_link.clone(),
        )));
        link_tasks.spawn(Work::Essential("status reports").supervise(reporter.clone().run(link.clone(), stop_link.clone())));
        tasks.spawn(Work::Essential("template data").supervise(values.clone().sync_with_servers(link.clone(), stop.clone())));
        for (store, settings) in host.config.stores.clone() {
            tasks.spawn(Work::Reported("Vault and Consul data").supervise(values.clone().poll_store(store, settings, stop.clone())));
        }
        let ((desired_tx, desired_updates), known_indexes) =
            (mpsc::channel(DESIRED_UPDATES_CAPACITY), watch::Sender::new(registry.indexes()));
        // A recovery from lost quorum can lose reports that the servers had acknowledged.
        let on_reports_lost = resend;
        tasks.spawn(Work::Essential("desired allocations").supervise(link.clone().watch_desired(
            desired_tx,
            known_indexes.subscribe(),
            registered.subscribe(),
            on_reports_lost,
            stop.clone(),
        )));
        let (components, collector, registry) = (components.clone(), self.collector.clone(), registry.clone());
        let table = AllocTable {
            components,
            collector,
            registry,
            desired_updates,
            stop_requests,
            known_indexes,
            lease_expiry,
            disconnected: BTreeSet::new(),
        };
        tasks.spawn(Work::Essential("allocation table").supervise(table.run(stop.clone())));
    }

    fn spawn_networking(&self, services: floe_services::Background) {
        let Inner { components, registry, tasks, stop, .. } = self;
        tasks.spawn(Work::Reported("network monitor").supervise(networking::monitor(
            components.processes.filter.clone(),
            registry.clone(),
            services.problem.clone(),
            stop.clone(),
        )));
        self.spawn(Work::Essential("packet filter"), components.processes.filter.clone().follow());
        let (failures, failures_rx) = mpsc::channel(1);
        self.spawn(Work::Reported("Consul failures"), report_registration_failures(failures_rx, registry.clone()));
        services.start(&components.host.node, self.registered.subscribe(), failures, (tasks, stop));
    }

    /// Spawns the tasks that free volumes, disk space and images.
    fn spawn_collectors(&self) {
        let Inner { components, tasks, stop, .. } = self;
        let (csi, registry) = (components.csi.clone(), self.registry.clone());
        self.spawn(Work::Reported("CSI releases"), async move {
            csi.release_terminated(|alloc| registry.get(alloc).is_some_and(|entry| !entry.runner.is_finished())).await
        });
        self.spawn(Work::Reported("allocation GC"), self.collector.clone().sweep());
        tasks.spawn(Work::Reported("disk limits").supervise(disk_monitor::enforce_limits(
            components.host.clone(),
            self.registry.clone(),
            stop.clone(),
        )));
        tasks.spawn(Work::Reported("disk space").supervise(disk_monitor::reclaim_space(self.collector.clone(), stop.clone())));
        self.spawn(
            Work::Reported("closure GC"),
            components.closures.clone().collect_garbage(components.host.config.images.pulls.retention.delay),
        );
        if let Ok(images) = &components.images {
            tasks.spawn(Work::Reported("image GC").supervise(run_image_gc(images.clone(), stop.clone())));
        }
    }
}

/// Opens the database, and stops any running tasks that are not recorded in it.
async fn open_state(config: &ClientConfig, paths: &NodePaths, data_dir: &DataDir) -> Result<(Db, SavedState), StartError> {
    for dir in [paths.allocs(), paths.shims()] {
        let io = |source| StartError::Io { operation: format!("make {}", dir.display()), source };
        std::fs::DirBuilder::new().recursive(true).create(dir).map_err(io)?;
    }
    let state = LocalState::open(data_dir)?;
    recovery::prepare(&state, data_dir.path(), config.node_id.as_ref()).await?;
    let saved = restore::load_state(&state, paths, config.node_id.as_ref())?;
    let db = Db::start(state).map_err(|source| StartError::Io { operation: "start the client state thread".to_owned(), source })?;
    restore::reap_orphans(paths, &saved).await;
    crate::steps::unmount_orphaned_shares(paths, saved.allocs.iter().filter(|a| !saved.is_terminal(a)).map(|a| a.id.clone()).collect())
        .await;
    recovery::stop_orphans(paths, &config.cgroup_parent, saved.live_tasks()).await;
    secrets::unmount_many(paths, saved.allocs.iter().filter(|a| saved.is_terminal(a)).map(|a| a.id.clone()).collect()).await;
    Ok((db, saved))
}

/// Finds the node's host volumes and their plugins, and writes them into `node`.
async fn open_volumes(
    config: &ClientConfig,
    data_dir: &DataDir,
    saved: &mut SavedState,
    node: &mut Node,
) -> Result<(VolumeDirs, VolumeSet, volumes::Fingerprint), StartError> {
    let dirs = VolumeDirs::new(data_dir.path(), config.host_volumes_dir.as_deref(), config.host_volume_plugin_dir.as_deref());
    dirs.create_volumes_dir().map_err(|source| StartError::Io { operation: "create the host volumes directory".to_owned(), source })?;
    let dynamic = std::mem::take(&mut saved.volumes).into_iter().map(|(id, volume)| (id, dirs.resolve_stored(volume))).collect();
    let offered = VolumeSet { configured: config.host_volumes.clone(), dynamic };
    volumes::fingerprint_plugins(&dirs, node).await;
    let fingerprint = volumes::initial_scan(&offered, &dirs, node).await;
    Ok((dirs, offered, fingerprint))
}

async fn volume_operations(components: &Components, registry: &Registry, dirs: VolumeDirs) -> Arc<VolumeOperations> {
    let Components { host, link, host_volumes, .. } = components;
    let (registry, exe) = (registry.clone(), host.config.exe.clone());
    let allocs = registry.clone();
    let context = NodeContext {
        exe: exe.clone(),
        dirs,
        volumes: host_volumes.subscribe(),
        ledger: components.ledger.clone(),
        node: host.node.clone(),
        link: link.clone(),
        run_command: Box::new(move |invocation| Box::pin(volume_commands::run(registry.clone(), exe.clone(), invocation))),
        tasks_of: Box::new(move |volume| Box::pin(volume_commands::tasks_of(allocs.clone(), volume))),
        csi: components.csi.clone(),
    };
    VolumeOperations::new(context, host.config.backup.clone()).await
}

fn collector(Components { host, dirs_lock, reporter, db, images, .. }: &Components, registry: &Registry) -> Collector {
    let forwarders = forward::forwarders(registry.clone(), host.paths.clone(), (host.node.subscribe(), host.config.region.clone()));
    let (registry, reporter, dirs_lock) = (registry.clone(), reporter.clone(), dirs_lock.clone());
    let max_allocs = host.config.gc_max_allocs.into();
    Collector {
        host: host.clone(),
        registry,
        forwarders,
        reporter,
        dirs_lock,
        db: db.clone(),
        images: images.clone().ok(),
        max_allocs,
        reasons: Default::default(),
    }
}

/// Forwards Consul registration failures to the runners of the affected allocations, unless they have finished.
async fn report_registration_failures(mut failures: mpsc::Receiver<(AllocId, String)>, registry: Registry) {
    while let Some((alloc, message)) = failures.recv().await {
        if let Some(entry) = registry.get(&alloc) {
            send(&entry.runner.events, Event::RegistrationFailed(message)).await;
        }
    }
}

/// Periodically removes unused images until the agent stops.
async fn run_image_gc(images: Images, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(IMAGE_GC_INTERVAL))).await.is_some() {
        let images = images.clone();
        match floe_node::spawn_blocking(move || images.collect_garbage()).await {
            Ok(Ok(removed)) => removed.iter().for_each(|name| tracing::info!(image = %name, "removed an unused image")),
            Ok(Err(error)) => tracing::warn!(error = %floe_errors::chain(&error), "failed to remove unused images"),
            Err(error) => tracing::warn!(%error, "failed to remove unused images"),
        }
    }
}
