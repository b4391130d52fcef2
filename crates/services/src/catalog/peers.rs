//! Probes the hosts that run service instances and routes traffic away from unresponsive ones. The decision logic is in
//! `floe_catalog::peers`.
//!
//! Sockets are read at the start of a round, not when they become ready, so a response counts even if this agent got no CPU time in
//! between.

use super::Writer;
use floe_catalog::{
    Catalog,
    peers::{DIAL_ROUNDS, DialOutcome, Peers, Probe, ProbeResults, ROUND},
};
use floe_network::{
    probe::{Pinger, TcpProbe},
    sockets::{self, Reset},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;

/// Retry delay after failing to open the probe sockets.
const OPEN_RETRY: Duration = Duration::from_secs(60);
/// When to reset the proxy's connections to an unreachable host, in rounds since it became unreachable. Without a reset, a request on a
/// pooled connection would hang for many minutes. The first delay allows for the proxy's next DNS lookup; the second lets WebSockets and
/// slow requests survive a short outage.
const RESETS: [(RangeInclusive<u64>, Reset); 2] = [(1..=4, Reset::Stalled), (20..=20, Reset::All)];
/// After a reset, the proxy repeats the request on its next idle connection to the same host, where it stalls again. So a round makes
/// several passes, at most one for each of the 32 idle connections that Caddy keeps.
const MAX_RESET_PASSES: usize = 32;
const RESET_PAUSE: Duration = Duration::from_millis(10);

/// Runs until dropped. Idle while no service spans two hosts.
pub(super) async fn run(writer: Arc<Writer>, is_current: watch::Receiver<bool>, has_ingress: bool) {
    let mut catalog = writer.catalog.subscribe();
    while catalog.wait_for(|catalog| catalog.peers().next().is_some()).await.is_ok() {
        match Pinger::open() {
            Ok(pinger) => Prober { pinger, peers: Peers::default(), dials: Vec::new(), has_ingress }.run(&writer, &is_current).await,
            Err(error) => {
                tracing::warn!(%error, "cannot probe other nodes, so a dead one gets traffic until the servers mark it down");
                tokio::time::sleep(OPEN_RETRY).await;
            }
        }
    }
}

struct Prober {
    pinger: Pinger,
    peers: Peers,
    /// Pending connection attempts, each with the round in which it ends. `None` if the attempt could not be started.
    dials: Vec<(u64, IpAddr, Option<TcpProbe>)>,
    has_ingress: bool,
}

impl Prober {
    /// Returns when no host is left to probe.
    async fn run(mut self, writer: &Writer, is_current: &watch::Receiver<bool>) {
        let (mut avoided, mut lost_at_round) = (BTreeSet::new(), BTreeMap::new());
        for round in 0.. {
            let (catalog, is_catalog_current) = (writer.catalog.borrow().clone(), *is_current.borrow());
            self.probe(round, &catalog, is_catalog_current);
            let unreachable = self.peers.unreachable();
            if unreachable != avoided {
                let lost: Vec<_> = unreachable.difference(&avoided).copied().collect();
                lost.iter().for_each(|host| tracing::warn!(%host, "a machine does not respond; avoiding its service instances"));
                for host in avoided.difference(&unreachable).filter(|host| catalog.probe_endpoint(**host).is_some()) {
                    tracing::info!(%host, "a machine responds again; using its service instances");
                }
                lost_at_round.retain(|host, _| unreachable.contains(host));
                lost_at_round.extend(lost.iter().map(|host| (*host, round)));
                writer.update(|catalog| catalog.set_unreachable(unreachable.clone())).await;
                if let Some(network) = &writer.network
                    && let Err(error) = network.flush_unreplied_conntrack(lost).await
                {
                    tracing::warn!(error = %floe_errors::chain(&error), "failed to reroute connections to an unreachable machine");
                }
                avoided = unreachable;
            }
            for (rounds, scope) in RESETS.into_iter().filter(|_| self.has_ingress) {
                let due = lost_at_round.iter().filter(|(_, since)| rounds.contains(&(round - **since)));
                reset_connections(due.flat_map(|(host, _)| catalog.ingress_endpoints_on(*host)).collect(), scope).await;
            }
            if catalog.peers().next().is_none() {
                return;
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    fn probe(&mut self, round: u64, catalog: &Catalog, is_catalog_current: bool) {
        let ended = self.dials.extract_if(.., |(end, ..)| *end <= round);
        let dialed = ended.map(|(_, host, dial)| (host, outcome(dial))).collect();
        let evidence = ProbeResults { replies: self.pinger.replies(), dialed, is_catalog_current };
        for probe in self.peers.round(catalog.peers(), &evidence) {
            match probe {
                Probe::Ping(host) => self.pinger.ping(host),
                Probe::Dial(host) => self.dials.push((
                    round + DIAL_ROUNDS,
                    host,
                    catalog.probe_endpoint(host).and_then(|address| TcpProbe::start(address).ok()),
                )),
            }
        }
    }
}

async fn reset_connections(ports: BTreeSet<SocketAddr>, scope: Reset) {
    if ports.is_empty() {
        return;
    }
    let result = floe_node::spawn_blocking(move || reset_until_none_is_left(&ports, scope)).await;
    match result.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(0) => {}
        Ok(count) => tracing::info!(count, "reset ingress connections to an unreachable machine"),
        Err(error) => tracing::warn!(error, "failed to reset ingress connections to an unreachable machine, so requests on them hang"),
    }
}

fn reset_until_none_is_left(ports: &BTreeSet<SocketAddr>, scope: Reset) -> Result<usize, String> {
    let mut total = 0;
    for _ in 0..MAX_RESET_PASSES {
        match sockets::reset(ports, scope).map_err(|error| floe_errors::chain(&error))? {
            0 => break,
            count => total += count,
        }
        std::thread::sleep(RESET_PAUSE);
    }
    Ok(total)
}

fn outcome(dial: Option<TcpProbe>) -> DialOutcome {
    match dial.map(TcpProbe::finish) {
        // A reset counts as accepted: an instance may close a connection on which nothing is sent.
        Some(Ok(()) | Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)) => DialOutcome::Accepted,
        // Do not treat running out of local sockets or ports as a dead peer.
        None | Some(Err(ErrorKind::ConnectionRefused | ErrorKind::AddrNotAvailable)) => DialOutcome::Refused,
        Some(Err(_)) => DialOutcome::NoResponse,
    }
}
