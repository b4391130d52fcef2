//! Bootstrap tests: single decisions, and simulations with crashes, lost messages and lost disks.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use super::*;
use proptest::prelude::*;

/// Returns the next step of server 1 of three, given the server that it supports and the poll results for addresses b and c.
fn step(supports: Option<u32>, b: PeerStatus<u32>, c: PeerStatus<u32>) -> Step<u32> {
    let own = WaitingServer { id: 1, expect: 3, supports };
    own.step(&[("a", PeerStatus::Waiting(own.clone())), ("b", b), ("c", c)].map(|(address, polled)| (address.to_owned(), polled)).into())
}

fn waiting_peer(id: u32, supports: Option<u32>) -> PeerStatus<u32> {
    PeerStatus::Waiting(WaitingServer { id, expect: 3, supports })
}

fn unreachable() -> PeerStatus<u32> {
    PeerStatus::Unreachable("connection refused".to_owned())
}

/// The wait reasons, as messages.
fn wait_messages(step: Step<u32>) -> Vec<String> {
    let Step::Wait(reasons) = step else { panic!("{step:?}") };
    reasons.iter().map(WaitReason::to_string).collect()
}

#[test]
fn lowest_id_bootstraps_once_all_support_it() {
    assert_eq!(step(None, waiting_peer(3, None), waiting_peer(2, None)), Step::Support(1));
    assert_eq!(step(None, waiting_peer(3, None), waiting_peer(0, None)), Step::Support(0));
    assert_eq!(wait_messages(step(Some(1), waiting_peer(3, Some(1)), waiting_peer(2, None))), ["1 will bootstrap the cluster"]);
    assert_eq!(step(Some(1), waiting_peer(3, Some(1)), waiting_peer(2, Some(1))), Step::Bootstrap([1, 2, 3].into()));
    assert_eq!(wait_messages(step(Some(0), waiting_peer(3, Some(0)), waiting_peer(0, Some(0)))), ["0 will bootstrap the cluster"]);
}

#[test]
fn existing_cluster_is_always_joined() {
    assert_eq!(step(None, unreachable(), PeerStatus::Member), Step::Join("c".to_owned()));
    assert_eq!(step(Some(1), PeerStatus::Member, waiting_peer(2, Some(1))), Step::Join("b".to_owned()));
    assert_eq!(step(Some(9), waiting_peer(3, Some(7)), PeerStatus::Member), Step::Join("c".to_owned()));
}

#[test]
fn waits_until_every_address_responds() {
    assert_eq!(wait_messages(step(None, unreachable(), waiting_peer(2, None))), ["b does not respond: connection refused"]);
    assert_eq!(wait_messages(step(Some(1), unreachable(), unreachable())).len(), 2);
}

#[test]
fn mismatched_configurations_are_reported() {
    let other = PeerStatus::Waiting(WaitingServer { id: 3, expect: 5, supports: None });
    assert_eq!(
        wait_messages(step(None, other, waiting_peer(2, None))),
        ["b has bootstrap_expect = 5, but this server has 3: set the same value on all servers"]
    );
    assert!(
        wait_messages(step(None, waiting_peer(2, None), waiting_peer(2, None)))[0].starts_with("only 2 servers are named in retry_join")
    );
    let own = WaitingServer { id: 1, expect: 2, supports: None };
    let second = PeerStatus::Waiting(WaitingServer { id: 2, expect: 2, supports: None });
    let third = PeerStatus::Waiting(WaitingServer { id: 3, expect: 2, supports: None });
    assert!(wait_messages(own.step(&[("b".to_owned(), second), ("c".to_owned(), third)].into()))[0].starts_with("3 servers respond"));
}

#[test]
fn missing_initial_server_is_reported() {
    let messages = wait_messages(step(Some(1), waiting_peer(3, Some(9)), waiting_peer(2, Some(1))));
    assert!(messages[0].starts_with("b waits for server 9") && messages[0].contains("floe operator reset"), "{messages:?}");
    assert!(wait_messages(step(Some(9), waiting_peer(3, Some(3)), waiting_peer(2, None)))[0].starts_with("this server waits for server 9"));
}

/// A simulated server with its disk.
#[derive(Clone)]
struct Machine {
    own: WaitingServer<u32>,
    /// The initial server of its cluster, and the servers allowed to join it.
    cluster: Option<(u32, BTreeSet<u32>)>,
    is_up: bool,
    /// The addresses that it polls.
    peers: Vec<usize>,
    /// This round's poll results; lost in a crash.
    polled: BTreeMap<String, PeerStatus<u32>>,
}

#[derive(Clone, Debug)]
enum Event {
    /// A poll response arrives.
    Poll(usize, usize),
    /// A round ends.
    Decide(usize),
    Stop(usize),
    Start(usize),
    /// The disk is lost.
    Wipe(usize),
}

struct Simulation {
    machines: Vec<Machine>,
    next_id: u32,
}

impl Simulation {
    fn new(expect: u16, ids: &[u32], peer_lists: Vec<Vec<usize>>) -> Self {
        let machine = |(id, peers): (&u32, Vec<usize>)| Machine {
            own: WaitingServer { id: *id, expect, supports: None },
            cluster: None,
            is_up: true,
            peers,
            polled: BTreeMap::new(),
        };
        let machines = ids.iter().zip(peer_lists).map(machine).collect();
        Simulation { machines, next_id: 1 }
    }

    fn clusters(&self) -> BTreeSet<u32> {
        self.machines.iter().filter_map(|m| m.cluster.as_ref()).map(|(initial, _)| *initial).collect()
    }

    fn run(&mut self, event: &Event) {
        match *event {
            Event::Poll(i, j) => self.poll(i, j),
            Event::Decide(i) => self.decide(i),
            Event::Stop(i) => {
                self.machines[i].is_up = false;
                self.machines[i].polled.clear();
            }
            Event::Start(i) => self.machines[i].is_up = true,
            Event::Wipe(i) => {
                let m = &mut self.machines[i];
                m.own = WaitingServer { id: self.next_id * 7_919 % 100_003, expect: m.own.expect, supports: None };
                m.cluster = None;
                m.polled.clear();
                self.next_id += 1;
            }
        }
    }

    fn poll(&mut self, i: usize, j: usize) {
        let other = &self.machines[j];
        if !other.is_up || !self.machines[i].peers.contains(&j) {
            return;
        }
        let response = if other.cluster.is_some() { PeerStatus::Member } else { PeerStatus::Waiting(other.own.clone()) };
        self.machines[i].polled.insert(j.to_string(), response);
    }

    fn decide(&mut self, i: usize) {
        let machine = &mut self.machines[i];
        if !machine.is_up || machine.cluster.is_some() {
            return;
        }
        let mut polled = std::mem::take(&mut machine.polled);
        for j in &machine.peers {
            polled.entry(j.to_string()).or_insert_with(unreachable);
        }
        let own = machine.own.clone();
        match own.step(&polled) {
            Step::Wait(_) => {}
            Step::Support(initial) => machine.own.supports = Some(initial),
            Step::Bootstrap(members) => machine.cluster = Some((own.id, members)),
            Step::Join(address) => {
                let member = self.machines[address.parse::<usize>().unwrap()].clone();
                let admits = |(_, members): &(u32, BTreeSet<u32>)| member.is_up && members.contains(&own.id);
                self.machines[i].cluster = member.cluster.filter(admits);
            }
        }
    }

    /// Starts all servers and runs five polling rounds without message loss.
    fn run_without_faults(&mut self) {
        let all = 0..self.machines.len();
        all.clone().for_each(|i| self.run(&Event::Start(i)));
        for _ in 0..5 {
            for i in all.clone() {
                all.clone().for_each(|j| self.poll(i, j));
                self.decide(i);
            }
        }
    }
}

fn event(servers: usize, with_disk_loss: bool) -> impl Strategy<Value = Event> {
    let server = 0..servers;
    prop_oneof![
        20 => (server.clone(), server.clone()).prop_map(|(i, j)| Event::Poll(i, j)),
        8 => server.clone().prop_map(Event::Decide),
        1 => server.clone().prop_map(Event::Stop),
        2 => server.clone().prop_map(Event::Start),
        u32::from(with_disk_loss) => server.prop_map(Event::Wipe),
    ]
}

/// Shuffled IDs and a sequence of events, for 2 to [`MAX_EXPECT`] servers.
fn scenario(with_disk_loss: bool) -> impl Strategy<Value = (Vec<u32>, Vec<Event>)> {
    (2..=usize::from(MAX_EXPECT)).prop_flat_map(move |servers| {
        let ids = Just((50_000..50_000 + u32::try_from(servers).unwrap()).collect::<Vec<_>>()).prop_shuffle();
        (ids, proptest::collection::vec(event(servers, with_disk_loss), 0..servers * 80))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn all_servers_converge_on_one_cluster((ids, events) in scenario(false)) {
        let all: Vec<usize> = (0..ids.len()).collect();
        let mut sim = Simulation::new(u16::try_from(ids.len()).unwrap(), &ids, vec![all; ids.len()]);
        for event in &events {
            sim.run(event);
            prop_assert!(sim.clusters().len() <= 1);
        }
        sim.run_without_faults();
        prop_assert!(sim.machines.iter().all(|m| m.cluster.as_ref().is_some_and(|(_, members)| members.len() == ids.len())));
        prop_assert_eq!(sim.clusters().len(), 1);
    }

    #[test]
    fn lost_disks_never_create_a_second_cluster((ids, events) in scenario(true)) {
        let all: Vec<usize> = (0..ids.len()).collect();
        let mut sim = Simulation::new(u16::try_from(ids.len()).unwrap(), &ids, vec![all; ids.len()]);
        for event in &events {
            sim.run(event);
            prop_assert!(sim.clusters().len() <= 1, "{:?}", sim.clusters());
        }
    }

    #[test]
    fn inconsistent_peer_lists_create_at_most_one_cluster(
        seed in proptest::collection::vec((0usize..5, 0usize..5), 5),
        events in proptest::collection::vec(event(5, false), 0..400),
    ) {
        // Five servers that expect three, each configured with two others.
        let peers = |(i, (a, b)): (usize, &(usize, usize))| vec![i, *a, *b];
        let peer_lists = seed.iter().enumerate().map(peers).collect();
        let mut sim = Simulation::new(3, &[4, 2, 0, 1, 3], peer_lists);
        for event in &events {
            sim.run(event);
            prop_assert!(sim.clusters().len() <= 1);
        }
        sim.run_without_faults();
        prop_assert!(sim.clusters().len() <= 1);
    }
}
