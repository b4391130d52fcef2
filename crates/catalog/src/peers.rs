//! Failure detector for the hosts that run service instances, based on this node's own probes.
//!
//! Each host is pinged. When replies stop, a TCP connection attempt to one of its instances decides whether the host is down. The kernel
//! responds to both, so a busy host passes. Time is counted in rounds actually run, so a busy local node causes no false positives either.
//!
//! | state | next | when |
//! |---|---|---|
//! | `Unconfirmed` | `Responding` | A ping is answered. Until then missing replies prove nothing: a firewall may drop pings. |
//! | `Responding` | `Suspect` | [`MISSED_PINGS`] in a row are not answered. |
//! | `Suspect` | `Responding`, `Unconfirmed`, `Unreachable` | Respectively: a ping is answered; only TCP responds; neither responds. |
//! | `Unreachable` | `Unconfirmed` | An instance accepts a connection, or the host responds at all while the catalog is current. |

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

/// The time between rounds.
pub const ROUND: Duration = Duration::from_millis(250);
/// Number of rounds after which the outcome of a [`Probe::Dial`] is reported.
pub const DIAL_ROUNDS: u64 = 2;
/// Maximum number of routine probes per round. With more than twice as many hosts, each is probed less often.
pub const MAX_ROUTINE_PROBES: usize = 50;
/// Number of rounds between routine probes of a host.
const ROUTINE_ROUNDS: u64 = 2;
const MISSED_PINGS: u8 = 2;

/// A probe to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// An echo request.
    Ping(IpAddr),
    /// A TCP connection to an instance on the host.
    Dial(IpAddr),
}

/// The outcome of a [`Probe::Dial`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialOutcome {
    /// The instance accepted the connection.
    Accepted,
    /// The host responded, but the port is closed.
    Refused,
    /// There was no response, or no route.
    NoResponse,
}

/// Probe results since the last round.
#[derive(Debug, Default)]
pub struct ProbeResults {
    /// The hosts that answered a ping.
    pub replies: BTreeSet<IpAddr>,
    /// The connection attempts that finished.
    pub dialed: BTreeMap<IpAddr, DialOutcome>,
    /// Whether a server keeps the catalog current. Otherwise a rebooted host stays listed with instances that it no longer runs.
    pub is_catalog_current: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unconfirmed,
    Responding {
        missed: u8,
    },
    Suspect,
    Unreachable {
        has_replied: bool,
    },
}

impl State {
    fn next(self, has_reply: bool, dialed: Option<DialOutcome>, is_catalog_current: bool) -> Self {
        match (self, dialed) {
            (Self::Unreachable { has_replied }, None) => Self::Unreachable { has_replied: has_replied || has_reply },
            (Self::Unreachable { has_replied }, Some(dialed)) => {
                let is_back =
                    dialed == DialOutcome::Accepted || (is_catalog_current && (has_replied || has_reply || dialed == DialOutcome::Refused));
                if is_back { Self::Unconfirmed } else { Self::Unreachable { has_replied: false } }
            }
            _ if has_reply => Self::Responding { missed: 0 },
            (Self::Suspect, Some(DialOutcome::NoResponse)) => Self::Unreachable { has_replied: false },
            (Self::Suspect, Some(_)) => Self::Unconfirmed,
            _ => self,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    state: State,
    /// The round from which its next routine probe is due.
    due: u64,
}

/// The state of all probed hosts.
#[derive(Debug, Default)]
pub struct Peers {
    round: u64,
    peers: BTreeMap<IpAddr, Peer>,
}

impl Peers {
    /// Applies the probe results and returns this round's probes. Peers that are not in `hosts` are dropped.
    pub fn round(&mut self, hosts: impl IntoIterator<Item = IpAddr>, results: &ProbeResults) -> Vec<Probe> {
        self.round += 1;
        self.peers = hosts.into_iter().map(|host| (host, self.peers.get(&host).copied().unwrap_or_default())).collect();
        let (mut urgent, mut routine) = (Vec::new(), Vec::new());
        for (host, peer) in &mut self.peers {
            peer.state = peer.state.next(results.replies.contains(host), results.dialed.get(host).copied(), results.is_catalog_current);
            match peer.state {
                State::Responding { missed: 1.. } | State::Suspect => urgent.push((*host, peer)),
                _ if peer.due <= self.round => routine.push((*host, peer)),
                _ => {}
            }
        }
        routine.sort_by_key(|(_, peer)| peer.due);
        let mut probes = Vec::new();
        for (host, peer) in urgent.into_iter().chain(routine.into_iter().take(MAX_ROUTINE_PROBES)) {
            peer.due = self.round + ROUTINE_ROUNDS;
            probes.push(Probe::Ping(host));
            match &mut peer.state {
                State::Responding { missed: MISSED_PINGS } => {
                    peer.state = State::Suspect;
                    probes.push(Probe::Dial(host));
                }
                State::Responding { missed } => *missed += 1,
                State::Unreachable { .. } => probes.push(Probe::Dial(host)),
                State::Unconfirmed | State::Suspect => {}
            }
        }
        probes
    }

    /// The hosts to avoid.
    pub fn unreachable(&self) -> BTreeSet<IpAddr> {
        self.peers.iter().filter(|(_, peer)| matches!(peer.state, State::Unreachable { .. })).map(|(host, _)| *host).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{DialOutcome::*, *};
    use std::net::Ipv4Addr;

    const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    /// A simulated host, with the probes in flight to it.
    #[derive(Default)]
    struct Simulation {
        peers: Peers,
        has_reply: bool,
        dials: BTreeMap<u64, DialOutcome>,
        dial_count: usize,
        is_catalog_current: bool,
    }

    impl Simulation {
        /// Runs rounds with the given host behaviour. Returns the number of rounds in which the host was avoided.
        fn run(&mut self, rounds: usize, answers_pings: bool, dialed: DialOutcome) -> usize {
            let mut avoided = 0;
            for _ in 0..rounds {
                let now = self.peers.round;
                let results = ProbeResults {
                    replies: self.has_reply.then_some(HOST).into_iter().collect(),
                    dialed: self.dials.remove(&now).map(|outcome| (HOST, outcome)).into_iter().collect(),
                    is_catalog_current: self.is_catalog_current,
                };
                let probes = self.peers.round([HOST], &results);
                self.has_reply = answers_pings && probes.contains(&Probe::Ping(HOST));
                if probes.contains(&Probe::Dial(HOST)) {
                    self.dials.insert(now + DIAL_ROUNDS, dialed);
                    self.dial_count += 1;
                }
                avoided += self.peers.unreachable().len();
            }
            avoided
        }
    }

    #[test]
    fn dead_host_is_avoided_within_six_rounds() {
        for (healthy_rounds, avoided) in [(9, 1), (10, 2)] {
            let mut sim = Simulation::default();
            assert_eq!((sim.run(healthy_rounds, true, Accepted), sim.dial_count), (0, 0));
            assert_eq!(sim.run(6, false, NoResponse), avoided);
        }
    }

    #[test]
    fn lost_or_filtered_pings_do_not_mark_host_unreachable() {
        let mut sim = Simulation::default();
        assert_eq!((sim.run(100, false, NoResponse), sim.dial_count), (0, 0), "the host never answered a ping");
        for _ in 0..10 {
            assert_eq!(sim.run(2, true, NoResponse) + sim.run(3, false, NoResponse), 0);
        }
        for outcome in [Accepted, Refused] {
            sim.run(10, true, outcome);
            sim.dial_count = 0;
            assert_eq!((sim.run(100, false, outcome), sim.dial_count), (0, 1));
        }
    }

    #[test]
    fn with_stale_catalog_host_recovers_only_when_instance_listens() {
        for (is_catalog_current, answers_pings, dialed, is_back) in [
            (false, true, Refused, false),
            (false, false, Accepted, true),
            (true, false, Refused, true),
            (true, true, NoResponse, true),
            (true, false, NoResponse, false),
        ] {
            let mut sim = Simulation { is_catalog_current, ..Simulation::default() };
            sim.run(4, true, Accepted);
            assert!(sim.run(10, false, NoResponse) > 0);
            sim.run(6, answers_pings, dialed);
            assert_eq!(sim.run(20, answers_pings, dialed), if is_back { 0 } else { 20 }, "{is_catalog_current} {answers_pings} {dialed:?}");
        }
    }

    #[test]
    fn routine_probes_rotate_through_many_hosts() {
        let (mut peers, mut pinged) = (Peers::default(), Vec::new());
        let hosts: Vec<IpAddr> = (0..).take(MAX_ROUTINE_PROBES * 4).map(|n| Ipv4Addr::from_bits(n).into()).collect();
        for _ in 0..4 {
            let probes = peers.round(hosts.clone(), &ProbeResults::default());
            assert_eq!(probes.len(), MAX_ROUTINE_PROBES);
            pinged.extend(probes);
        }
        assert_eq!(pinged, hosts.into_iter().map(Probe::Ping).collect::<Vec<_>>());
    }
}
