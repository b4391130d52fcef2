//! An in-process cluster with a directory per server, on a network that can drop, delay and duplicate RPCs.

use super::{register_node, wait_for};
use floe_consensus::{
    Config, Consensus, DataDir, Delivery, Leadership, Rpc, ServerAddress, ServerId, Start, Timings, Transport, TransportError,
};
use futures::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::time::sleep;

/// Short enough for tests, long enough for a loaded machine.
pub fn fast_timings() -> Timings {
    let ms = Duration::from_millis;
    Timings {
        heartbeat: ms(60),
        election_min: ms(250),
        election_max: ms(450),
        deadline: ms(6000),
        leader_wait: ms(1200),
        startup: Duration::from_secs(30),
    }
}

/// Timings for tests that expect no election after the first, even if the machine stalls briefly.
pub fn stable_timings() -> Timings {
    let ms = Duration::from_millis;
    Timings { heartbeat: ms(200), election_min: ms(700), election_max: ms(1200), leader_wait: ms(3000), ..fast_timings() }
}

/// Network faults to inject.
#[derive(Default)]
pub struct Faults {
    /// Blocked directions, as (sender, receiver) pairs.
    pub cut: BTreeSet<(String, String)>,
    /// RPCs whose responses are dropped, by target and kind.
    pub drop_response: BTreeSet<(String, &'static str)>,
    /// RPC kinds that are delivered twice.
    pub duplicate: BTreeSet<&'static str>,
    /// Delay added to every RPC.
    pub delay: Duration,
    /// Additional delay by target and kind.
    pub extra_delay: BTreeMap<(String, &'static str), Duration>,
    /// Blocked RPCs and dropped responses time out instead of failing with a connection error.
    pub is_blackhole: bool,
}

#[derive(Default)]
struct Shared {
    /// Listening servers by address.
    servers: BTreeMap<String, Consensus>,
    faults: Faults,
    call_count: BTreeMap<(String, &'static str), u64>,
}

/// The fake network.
#[derive(Clone, Default)]
pub struct Net {
    shared: Arc<Mutex<Shared>>,
}

impl Net {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap()
    }

    pub fn faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.lock().faults);
    }

    /// Blocks traffic between two servers in both directions.
    pub fn cut(&self, a: &str, b: &str) {
        self.faults(|f| f.cut.extend([(a.to_owned(), b.to_owned()), (b.to_owned(), a.to_owned())]));
    }

    /// Blocks traffic between one server and the others.
    pub fn isolate(&self, one: &str, others: &[&str]) {
        others.iter().for_each(|other| self.cut(one, other));
    }

    pub fn heal(&self) {
        self.faults(|f| *f = Faults::default());
    }

    /// Number of RPCs of this kind sent to a server.
    pub fn call_count(&self, to: &str, rpc: Rpc) -> u64 {
        self.lock().call_count.get(&(to.to_owned(), rpc.name())).copied().unwrap_or(0)
    }

    pub fn transport(&self, from: &str) -> Arc<dyn Transport> {
        Arc::new(NetTransport { from: from.to_owned(), net: self.clone() })
    }

    /// Binds the server to an address and releases its previous one.
    pub fn listen(&self, at: &str, server: &Consensus) {
        let mut shared = self.lock();
        shared.servers.retain(|_, other| other.id() != server.id());
        shared.servers.insert(at.to_owned(), server.clone());
    }

    pub fn unlisten(&self, server: &Consensus) {
        self.lock().servers.retain(|_, other| other.id() != server.id());
    }
}

/// One server's transport.
struct NetTransport {
    from: String,
    net: Net,
}

impl Transport for NetTransport {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        Box::pin(async move {
            let to = address.name.clone();
            let fail = |reason: &str, delivery| TransportError { target: target.clone(), reason: reason.to_owned(), delivery };
            let (server, is_cut, is_blackhole, drop_response, deliveries, delay) = {
                let mut shared = self.net.lock();
                *shared.call_count.entry((to.clone(), rpc.name())).or_default() += 1;
                let faults = &shared.faults;
                (
                    shared.servers.get(&address.rpc).cloned(),
                    faults.cut.contains(&(self.from.clone(), to.clone())),
                    faults.is_blackhole,
                    faults.drop_response.contains(&(to.clone(), rpc.name())) || faults.cut.contains(&(to.clone(), self.from.clone())),
                    if faults.duplicate.contains(rpc.name()) { 2 } else { 1 },
                    faults.delay + faults.extra_delay.get(&(to.clone(), rpc.name())).copied().unwrap_or_default(),
                )
            };
            sleep(delay).await;
            if is_cut && is_blackhole {
                sleep(deadline).await;
                return Err(fail("no answer", Delivery::Unknown));
            }
            let Some(server) = server.filter(|_| !is_cut) else { return Err(fail("connection refused", Delivery::Absent)) };
            let mut response = server.handle(target, rpc, &body).await;
            for _ in 1..deliveries {
                drop(std::mem::replace(&mut response, server.handle(target, rpc, &body).await));
            }
            if drop_response {
                sleep(if is_blackhole { deadline } else { Duration::ZERO }).await;
                return Err(fail("the answer was lost", Delivery::Unknown));
            }
            response.map_err(|e| fail(&e.to_string(), Delivery::Refused))
        })
    }
}

/// A server and its data directory, which outlives restarts.
pub struct Host {
    pub name: String,
    pub config: Config,
    pub server: Option<Consensus>,
    pub dir: TempDir,
}

/// Servers on one network.
pub struct Cluster {
    pub net: Net,
    pub timings: Timings,
    pub hosts: BTreeMap<String, Host>,
}

pub fn address(name: &str) -> ServerAddress {
    ServerAddress::new(name.to_owned(), format!("{name}.test:4647"))
}

pub fn id(name: &str) -> ServerId {
    format!("id-{name}").into()
}

impl Cluster {
    pub fn empty() -> Self {
        Self { net: Net::default(), timings: fast_timings(), hosts: BTreeMap::new() }
    }

    /// Bootstraps a cluster of these servers, starting them in order.
    pub async fn bootstrap(names: &[&str]) -> Self {
        Self::with_timings(names, fast_timings()).await
    }

    /// Like [`Cluster::bootstrap`], with custom timings.
    pub async fn with_timings(names: &[&str], timings: Timings) -> Self {
        let mut cluster = Self { timings, ..Self::empty() };
        let voters: BTreeMap<ServerId, ServerAddress> = names.iter().map(|n| (id(n), address(n))).collect();
        for name in names {
            cluster.add(name, Start::Bootstrap { voters: voters.clone() }).await;
        }
        cluster
    }

    /// Adds and starts a server.
    pub async fn add(&mut self, name: &str, start: Start) {
        self.add_with(name, start, |_| {}).await;
    }

    pub async fn add_with(&mut self, name: &str, start: Start, change: impl FnOnce(&mut Config)) {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::single(id(name), DataDir::open(dir.path()).unwrap(), address(name));
        config.start = start;
        config.timings = self.timings.clone();
        config.transport = self.net.transport(name);
        change(&mut config);
        self.hosts.insert(name.to_owned(), Host { name: name.to_owned(), config, server: None, dir });
        self.start(name).await;
    }

    /// Starts a stopped server.
    pub async fn start(&mut self, name: &str) {
        let host = self.hosts.get_mut(name).unwrap();
        let server = Consensus::open(host.config.clone()).await.unwrap();
        self.net.listen(&host.config.address.rpc, &server);
        host.server = Some(server);
    }

    /// Isolates a server and then stops it, so that it cannot transfer leadership.
    pub async fn crash(&mut self, name: &str) {
        let server = self.hosts.get_mut(name).unwrap().server.take().unwrap();
        let others: Vec<String> = self.hosts.keys().filter(|n| *n != name).cloned().collect();
        self.net.unlisten(&server);
        others.iter().for_each(|other| self.net.cut(name, other));
        server.shutdown().await;
        self.net.faults(|f| f.cut.retain(|(a, b)| a != name && b != name));
    }

    /// Stops a server gracefully.
    pub async fn stop(&mut self, name: &str) {
        let server = self.hosts.get_mut(name).unwrap().server.take().unwrap();
        server.shutdown().await;
        self.net.unlisten(&server);
    }

    pub fn get(&self, name: &str) -> Consensus {
        self.hosts[name].server.clone().unwrap()
    }

    pub fn running(&self) -> Vec<(String, Consensus)> {
        self.hosts.values().filter_map(|h| h.server.clone().map(|s| (h.name.clone(), s))).collect()
    }

    /// Waits until one of these servers is the leader and returns its name.
    pub async fn leader_among(&self, names: &[&str]) -> String {
        wait_for("a leader", || names.iter().find(|n| self.get(n).leadership().borrow().is_leader).map(|n| (*n).to_owned())).await
    }

    /// Registers a node through whichever of these servers is the leader. Retries, because leadership may change again on a busy machine.
    pub async fn write_via(&self, names: &[&str], node: &str) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while let Err(error) = self.get(&self.leader_among(names).await).propose(register_node(node)).await {
            assert!(Instant::now() < deadline, "{error}");
        }
    }

    /// Waits until all running servers know the leader and returns its name.
    pub async fn leader(&self) -> String {
        let running = self.running();
        // Look up the leader again on every poll, because it may change while waiting.
        wait_for("a leader known to all servers", || {
            let (name, _) = running.iter().find(|(_, server)| server.leadership().borrow().is_leader)?;
            let is_known = |l: &Leadership| l.leader.as_ref().is_some_and(|s| s.id == id(name));
            running.iter().all(|(_, server)| is_known(&server.leadership().borrow())).then(|| name.clone())
        })
        .await
    }

    /// All running servers except `name`.
    pub fn others(&self, name: &str) -> Vec<String> {
        self.running().into_iter().map(|(n, _)| n).filter(|n| n != name).collect()
    }

    /// Waits until these servers have byte-identical states.
    pub async fn converge(&self, names: &[&str]) {
        wait_for("the servers to converge", || {
            let states: BTreeSet<Vec<u8>> = names.iter().map(|n| self.get(n).view().encode()).collect();
            (states.len() == 1).then_some(())
        })
        .await;
    }

    /// Waits until these servers have reached the first one's current index.
    pub async fn catch_up(&self, names: &[&str]) {
        let index = self.get(names[0]).view().index();
        wait_for("the servers to catch up", || names.iter().all(|n| self.get(n).view().index() >= index).then_some(())).await;
    }

    pub async fn close(mut self) {
        self.net.heal();
        for name in self.hosts.keys().cloned().collect::<Vec<_>>() {
            if self.hosts[&name].server.is_some() {
                self.stop(&name).await;
            }
        }
    }
}

/// Writes continuously in the background and records the acknowledged writes.
pub struct Writer {
    task: tokio::task::JoinHandle<(Vec<String>, u64)>,
    stop: tokio::sync::watch::Sender<bool>,
}

impl Writer {
    /// Registers nodes with this prefix, round-robin across the servers.
    pub fn start(prefix: &str, servers: Vec<Consensus>) -> Self {
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let prefix = prefix.to_owned();
        let task = tokio::spawn(async move {
            let (mut acknowledged, mut failed) = (Vec::new(), 0);
            for (n, server) in (0..).zip(servers.iter().cycle()) {
                if *stopped.borrow() {
                    break;
                }
                let id = format!("{prefix}-{n}");
                match server.propose_within(register_node(&id), Duration::from_secs(4)).await {
                    Ok(_) => acknowledged.push(id),
                    Err(_) => failed += 1,
                }
                sleep(Duration::from_millis(1)).await;
            }
            (acknowledged, failed)
        });
        Self { task, stop }
    }

    /// Stops writing and returns the acknowledged IDs and the number of failed writes.
    pub async fn finish(self) -> (Vec<String>, u64) {
        self.stop.send(true).unwrap();
        self.task.await.unwrap()
    }
}
