//! Probes the machines with service instances, and keeps traffic away from those that do not respond. `floe_catalog::peers` decides.
//!
//! Sockets are read when a round begins, not when they become ready. So a response counts even if this agent got no CPU time in between.

use super::Writer;
use floe_catalog::{
    Catalog,
    peers::{DIAL_ROUNDS, Dialed, Evidence, Peers, Probe, ROUND},
};
use floe_network::probe::{Dial, Pinger};
use std::{collections::BTreeSet, io::ErrorKind, net::IpAddr, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The wait after the sockets could not be opened.
const OPEN_RETRY: Duration = Duration::from_secs(60);

/// Runs until it is dropped. It does nothing while no service spans two machines.
pub(super) async fn run(writer: Arc<Writer>, is_current: watch::Receiver<bool>) {
    let mut catalog = writer.catalog.subscribe();
    while catalog.wait_for(|catalog| catalog.peers().next().is_some()).await.is_ok() {
        match Pinger::open() {
            Ok(pinger) => Prober { pinger, peers: Peers::default(), dials: Vec::new() }.run(&writer, &is_current).await,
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
    /// Each attempt with the round in which it ends. `None` if it could not be made.
    dials: Vec<(u64, IpAddr, Option<Dial>)>,
}

impl Prober {
    /// Returns when no machine is left to probe.
    async fn run(mut self, writer: &Writer, is_current: &watch::Receiver<bool>) {
        let mut avoided = BTreeSet::new();
        for round in 0.. {
            let (catalog, is_catalog_current) = (writer.catalog.borrow().clone(), *is_current.borrow());
            self.probe(round, &catalog, is_catalog_current);
            let unreachable = self.peers.unreachable();
            if unreachable != avoided {
                let lost: Vec<_> = unreachable.difference(&avoided).copied().collect();
                lost.iter().for_each(|host| tracing::warn!(%host, "a machine does not respond; avoiding its service instances"));
                for host in avoided.difference(&unreachable).filter(|host| catalog.port_on(**host).is_some()) {
                    tracing::info!(%host, "a machine responds again; using its service instances");
                }
                writer.update(|catalog| catalog.set_unreachable(unreachable.clone())).await;
                if let Some(network) = &writer.network
                    && let Err(error) = network.reroute_from(lost).await
                {
                    tracing::warn!(error = %floe_errors::chain(&error), "failed to reroute connections to an unreachable machine");
                }
                avoided = unreachable;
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
        let evidence = Evidence { replies: self.pinger.replies(), dialed, is_catalog_current };
        for probe in self.peers.round(catalog.peers(), &evidence) {
            match probe {
                Probe::Ping(host) => self.pinger.ping(host),
                Probe::Dial(host) => {
                    self.dials.push((round + DIAL_ROUNDS, host, catalog.port_on(host).and_then(|to| Dial::start(to).ok())))
                }
            }
        }
    }
}

fn outcome(dial: Option<Dial>) -> Dialed {
    match dial.map(Dial::finish) {
        // An instance may close a connection on which nothing is sent.
        Some(Ok(()) | Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)) => Dialed::Accepted,
        // This node's lack of sockets or ports is no evidence against the other.
        None | Some(Err(ErrorKind::ConnectionRefused | ErrorKind::AddrNotAvailable)) => Dialed::Refused,
        Some(Err(_)) => Dialed::Silent,
    }
}
