//! A simulated machine: a server and its disk, which survives restarts.

use crate::{executor::Owner, net::SimTransport, plan, world::World};
use floe_consensus::{
    Clock, Config, Consensus, Entropy, ServerAddress, ServerId, Start, Timings,
    config::{LOG_ENTRIES_KEPT, MAX_ENTRY_BYTES, SNAPSHOT_ENTRIES},
};
use floe_model::Timestamp;
use floe_server::Server;
use floe_state::{State, command::CLUSTER_VERSION};
use floe_store::{
    LogStore, SnapshotStore,
    fake_disk::{Dir, Disk, Fault, SeededRng, flip_bit},
    log::{LogWriter, TAIL_BYTES},
};
use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Wall-clock start time of every simulation, in nanoseconds (a day in 2023).
pub(crate) const EPOCH: i64 = 1_700_000_000_000_000_000;

/// Entries between state digest comparisons in the simulation.
const DIGEST_CHECK_INTERVAL: u64 = 64;

/// Permanent damage to a server's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskHealth {
    /// The disk is undamaged.
    Intact,
    /// A bit on the disk was flipped.
    BitFlipped,
    /// The server detected the damage and stays down.
    DamageDetected,
    /// The disk was replaced with an empty one.
    LostLog,
}

/// A simulated machine.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) start: Start,
    pub(crate) disk: Disk,
    pub(crate) snapshot_dir: Dir,
    /// Owner of the running server's tasks. `None` while the server is down.
    pub(crate) owner: Option<Owner>,
    /// `None` until the server has opened.
    pub(crate) server: Option<Consensus>,
    /// The control plane running on top of Raft, if the plan has nodes.
    pub(crate) agent: Option<Server>,
    pub(crate) log: Option<LogStore>,
    pub(crate) snapshots: Option<SnapshotStore>,
    pub(crate) health: DiskHealth,
    /// A disk fault was injected, so the server is allowed to stop.
    pub(crate) is_disk_faulty: bool,
    /// Whether, at the last power loss, the log would have detected corruption of any acknowledged write, including the last one.
    can_detect_corruption: bool,
    pub(crate) disk_ms: u64,
    /// Cluster generation: 0 in the original cluster, 1 in the cluster recovered after a permanent loss of quorum.
    pub(crate) generation: u32,
    /// Remaining task polls until a scheduled power loss, and the fault that caused it.
    pub(crate) polls_until_crash: Option<(u64, plan::Fault)>,
    /// Whether a power loss is armed for the arrival of a snapshot chunk, or shortly after it.
    pub(crate) crashes_in_install: bool,
    clock_offset_ns: Arc<AtomicI64>,
}

impl Host {
    pub(crate) fn new(name: &str, start: Start, disk_ms: u64) -> Self {
        Self {
            name: name.to_owned(),
            start,
            disk: Disk::new(Fault::None),
            snapshot_dir: Dir::new(Fault::None),
            owner: None,
            server: None,
            agent: None,
            log: None,
            snapshots: None,
            health: DiskHealth::Intact,
            is_disk_faulty: false,
            can_detect_corruption: true,
            disk_ms,
            generation: 0,
            polls_until_crash: None,
            crashes_in_install: false,
            clock_offset_ns: Arc::default(),
        }
    }

    pub(crate) fn id(&self) -> ServerId {
        id(&self.name)
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn reset_disk(&mut self) {
        (self.disk, self.snapshot_dir) = (Disk::new(Fault::None), Dir::new(Fault::None));
        self.start = Start::Join;
    }

    pub(crate) fn is_powered_off(&self) -> bool {
        self.disk.is_powered_off() || self.snapshot_dir.is_powered_off()
    }

    /// Sets a fault on both the log disk and the snapshot directory.
    pub(crate) fn set_fault(&mut self, fault: impl Fn(u64) -> Fault) {
        self.disk.set_fault(fault(self.disk.operations()));
        self.snapshot_dir.set_fault(fault(self.snapshot_dir.operations()));
    }

    /// Shifts the wall clock.
    pub(crate) fn shift_clock(&self, by_ns: i64) {
        self.clock_offset_ns.fetch_add(by_ns, Ordering::Relaxed);
    }
}

pub(crate) fn id(name: &str) -> ServerId {
    format!("id-{name}").into()
}

pub(crate) fn address(name: &str) -> ServerAddress {
    ServerAddress::new(name.to_owned(), format!("{name}.test:4647"))
}

/// Bootstrap settings for the given initial servers.
pub(crate) fn bootstrap(names: &[String]) -> Start {
    Start::Bootstrap { voters: names.iter().map(|name| (id(name), address(name))).collect::<BTreeMap<_, _>>() }
}

struct SimClock {
    start: Instant,
    offset_ns: Arc<AtomicI64>,
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let since = i64::try_from(self.start.elapsed().as_nanos()).unwrap_or(i64::MAX);
        Timestamp(EPOCH.saturating_add(since).saturating_add(self.offset_ns.load(Ordering::Relaxed)))
    }
}

struct SimEntropy(Mutex<SeededRng>);

impl Entropy for SimEntropy {
    fn seed(&self) -> (u64, u64) {
        let mut rng = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (rng.next_u64(), rng.next_u64())
    }
}

/// floe's default timings with a shorter request deadline.
fn timings() -> Timings {
    Timings { deadline: Duration::from_secs(4), ..Timings::default() }
}

impl World {
    fn config(&self, host: &Host) -> Config {
        let interval = self.plan.snapshot_entries;
        debug_assert!(interval <= SNAPSHOT_ENTRIES && 2 * interval <= LOG_ENTRIES_KEPT && MAX_ENTRY_BYTES > 0);
        Config {
            id: host.id(),
            data: self.data.clone(),
            address: address(&host.name),
            start: host.start.clone(),
            timings: timings(),
            snapshot_entries: interval,
            log_entries_kept: 2 * interval,
            snapshot_chunk_bytes: self.plan.chunk_bytes,
            digest_check_interval: DIGEST_CHECK_INTERVAL,
            apply: State::apply,
            supported_version: CLUSTER_VERSION,
            finalize_delay: floe_consensus::config::FINALIZE_DELAY,
            transport: Arc::new(SimTransport { from: host.name.clone() }),
            clock: Arc::new(SimClock { start: self.start_time, offset_ns: Arc::clone(&host.clock_offset_ns) }),
            entropy: Arc::new(SimEntropy(Mutex::new(self.executor.fork_rng()))),
        }
    }

    /// Starts a stopped server. Returns once it has opened or is down again.
    pub(crate) async fn start(self: Rc<Self>, name: String) {
        let Some((owner, config, store, snapshots)) = self.power_on(&name) else { return };
        let has_nodes = self.plan.nodes > 0 || self.scenario.has_operations();
        let open = async move {
            let server = Consensus::open_with_stores(config, store, snapshots).await?;
            let agent = has_nodes.then(|| crate::world::current().start_agent(server.clone()));
            Ok::<_, floe_consensus::OpenError>((server, agent))
        };
        let opened = Rc::clone(&self.executor).run_as(owner, open).await;
        match opened {
            // The server crashed while opening.
            None => {}
            Some(Ok((server, agent))) => {
                self.trace.log(format_args!("{name} is open"));
                self.net.listen(&address(&name).rpc, owner, &name, server.clone());
                if let Some(host) = self.hosts.borrow_mut().get_mut(&name) {
                    (host.server, host.agent) = (Some(server), agent);
                }
            }
            Some(Err(error)) => self.on_open_failed(&name, &floe_errors::chain(&error)),
        }
    }

    /// Opens the stores and starts the log writer.
    fn power_on(self: &Rc<Self>, name: &str) -> Option<(Owner, Config, LogStore, SnapshotStore)> {
        let opened = {
            let mut hosts = self.hosts.borrow_mut();
            let host = hosts.get_mut(name).filter(|host| host.owner.is_none() && host.health != DiskHealth::DamageDetected)?;
            let tail = if self.plan.keeps_tail { TAIL_BYTES } else { 0 };
            let log = LogStore::open_without_writer_thread(host.disk.clone(), tail).map_err(|e| floe_errors::chain(&e));
            log.and_then(|log| {
                SnapshotStore::open_in(Arc::new(host.snapshot_dir.clone())).map(|s| (log, s)).map_err(|e| floe_errors::chain(&e))
            })
            .map(|((log, writer), snapshots)| {
                let owner = self.executor.owner(host.disk_ms);
                (host.owner, host.log, host.snapshots) = (Some(owner), Some(log.clone()), Some(snapshots.clone()));
                (owner, self.config(host), log, snapshots, writer)
            })
        };
        match opened {
            Ok((owner, config, log, snapshots, writer)) => {
                self.trace.log(format_args!("{name} starts"));
                self.executor.spawn(owner, run_log_writer(writer, owner));
                let generation = self.generation_of(name);
                self.on_log_opened(name, &log, generation);
                Some((owner, config, log, snapshots))
            }
            Err(reason) => {
                self.on_open_failed(name, &reason);
                None
            }
        }
    }

    /// Simulates a power loss: drops the server's tasks and randomly decides which unsynced data survives.
    pub(crate) fn crash(self: &Rc<Self>, name: &str) {
        self.observer.borrow_mut().before_crash(self, name);
        let (owner, handles) = {
            let mut hosts = self.hosts.borrow_mut();
            let Some(host) = hosts.get_mut(name) else { return };
            let mut rng = self.executor.fork_rng();
            let ((log, unsynced), files) = (host.disk.after_crash_with_stats(&mut rng), host.snapshot_dir.after_crash(&mut rng));
            let outcomes = [("unsynced kept", unsynced.kept), ("unsynced lost", unsynced.lost), ("unsynced torn", unsynced.torn)];
            outcomes.into_iter().filter(|(_, times)| *times > 0).for_each(|(what, _)| self.trace.count(what));
            self.trace.count(if host.is_powered_off() { "crash on disk" } else { "crash" });
            self.trace.log(format_args!("{name} crashes; {} bytes of log and {} snapshots are left", log.len(), files.len()));
            host.agent.iter().for_each(|agent| self.check_controllers(agent));
            host.set_fault(|_| Fault::PowerCut { at: 0 });
            host.can_detect_corruption = host.log.as_ref().is_none_or(LogStore::both_commit_slots_current);
            host.disk = Disk::with_content(log, Fault::None);
            host.snapshot_dir = Dir::with_content(files, Fault::None);
            (host.is_disk_faulty, host.polls_until_crash) = (false, None);
            (host.owner.take(), (host.server.take(), host.agent.take(), host.log.take(), host.snapshots.take()))
        };
        drop(handles);
        if let Some(owner) = owner {
            self.net.unlisten(owner);
            self.executor.kill(owner);
        }
    }

    /// Flips a bit on a stopped server's disk. If the power failed right after a write, opens the log once first, because damage to its
    /// last commit would otherwise be indistinguishable from a torn write.
    pub(crate) fn corrupt_bit(&self, name: &str) {
        let mut hosts = self.hosts.borrow_mut();
        let Some(host) = hosts.get_mut(name).filter(|host| host.owner.is_none()) else { return };
        let mut rng = self.executor.fork_rng();
        if !host.can_detect_corruption {
            let Ok(opened) = LogStore::open_without_writer_thread(host.disk.clone(), 0) else { return };
            host.disk = Disk::with_content(host.disk.after_crash(&mut rng), Fault::None);
            drop(opened);
        }
        let mut files = host.snapshot_dir.after_crash(&mut rng);
        let file = files.values_mut().next_back().filter(|_| rng.below(2) == 0);
        let (what, at) = match file {
            Some(file) => ("snapshot", flip_bit(file, &mut rng)),
            None => {
                let mut log = host.disk.content();
                let at = flip_bit(&mut log, &mut rng);
                host.disk = Disk::with_content(log, Fault::None);
                ("log", at)
            }
        };
        host.snapshot_dir = Dir::with_content(files, Fault::None);
        host.health = DiskHealth::BitFlipped;
        self.trace.log(format_args!("a bit flips in the {what} of {name} at {at:?}"));
    }

    /// Replaces a stopped server's disk with an empty one.
    pub(crate) fn wipe(&self, name: &str) {
        let mut hosts = self.hosts.borrow_mut();
        let Some(host) = hosts.get_mut(name).filter(|host| host.owner.is_none()) else { return };
        host.reset_disk();
        host.health = DiskHealth::LostLog;
        self.trace.log(format_args!("{name} loses its log"));
    }
}

/// Runs a server's log writer, with the latency of its simulated disk.
pub(crate) async fn run_log_writer(mut writer: LogWriter, owner: Owner) {
    while let Some(first) = writer.next().await {
        sleep(crate::executor::current().disk_delay(owner)).await;
        let written = writer.write(first);
        sleep(crate::executor::current().disk_delay(owner)).await;
        if !written.notify() {
            break;
        }
    }
    writer.finish();
}
