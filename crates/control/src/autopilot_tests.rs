//! Autopilot tests.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use super::*;
use proptest::prelude::*;

const SECOND: i64 = 1_000_000_000;

fn at(seconds: i64) -> Timestamp {
    Timestamp(1_000 * SECOND + seconds * SECOND)
}

fn responsive(id: &'static str, is_voter: bool) -> ServerStats<&'static str> {
    let endpoint = (id.to_owned(), format!("{id}:4647"));
    ServerStats { id, endpoint, is_voter, last_contact: Some(Nanos::from_millis(100)), matched: Some(1000) }
}

fn unreachable(id: &'static str, is_voter: bool) -> ServerStats<&'static str> {
    ServerStats { last_contact: None, matched: None, ..responsive(id, is_voter) }
}

fn observation(now: Timestamp, servers: Vec<ServerStats<&'static str>>) -> Observation<&'static str> {
    Observation { now, leader: "a", last_index: 1000, servers }
}

fn fast_config() -> Config {
    Config { dead_after: Nanos::from_secs(60), ..Config::default() }
}

#[test]
fn learner_is_promoted_after_stabilization_time() {
    let mut autopilot = Autopilot::new(Config::default());
    let servers = || vec![responsive("a", true), responsive("b", false)];
    assert_eq!(autopilot.observe(&observation(at(0), servers())).1, None);
    assert_eq!(autopilot.observe(&observation(at(9), servers())).1, None);
    assert_eq!(autopilot.observe(&observation(at(10), servers())).1, Some(Action::Promote("b")));
}

#[test]
fn unhealthy_learner_restarts_stabilization() {
    let mut autopilot = Autopilot::new(Config::default());
    let servers = || vec![responsive("a", true), responsive("b", false)];
    autopilot.observe(&observation(at(0), servers()));
    autopilot.observe(&observation(at(5), vec![responsive("a", true), unreachable("b", false)]));
    let (health, action) = autopilot.observe(&observation(at(6), servers()));
    assert_eq!((action, health.servers[1].stable_since), (None, at(6)));
    assert_eq!(autopilot.observe(&observation(at(15), servers())).1, None);
    assert_eq!(autopilot.observe(&observation(at(16), servers())).1, Some(Action::Promote("b")));
}

#[test]
fn health_thresholds_are_inclusive() {
    let is_healthy = |last_contact_ms, matched| {
        let b = ServerStats { last_contact: Some(Nanos::from_millis(last_contact_ms)), matched: Some(matched), ..responsive("b", true) };
        Autopilot::new(Config::default()).observe(&observation(at(0), vec![responsive("a", true), b])).0.servers[1].healthy
    };
    assert!(is_healthy(200, 750));
    assert!(!is_healthy(201, 750));
    assert!(!is_healthy(200, 749));
}

#[test]
fn reports_failure_tolerance() {
    let tolerance = |servers: Vec<ServerStats<&'static str>>| {
        let (health, _) = Autopilot::new(Config::default()).observe(&observation(at(0), servers));
        (health.healthy, health.failure_tolerance)
    };
    assert_eq!(tolerance(vec![responsive("a", true)]), (true, 0));
    assert_eq!(tolerance(vec![responsive("a", true), responsive("b", true), responsive("c", true)]), (true, 1));
    assert_eq!(tolerance(vec![responsive("a", true), responsive("b", true), unreachable("c", true)]), (false, 0));
    assert_eq!(tolerance(vec![responsive("a", true), unreachable("b", true), unreachable("c", true)]), (false, 0));
    assert_eq!(
        tolerance(vec![responsive("a", true), responsive("b", true), responsive("c", true), responsive("d", false)]),
        (true, 1),
        "learners do not count"
    );
}

#[test]
fn replaced_server_is_removed() {
    let mut autopilot = Autopilot::new(Config::default());
    let replacement = |is_voter| ServerStats { endpoint: responsive("c", true).endpoint, ..responsive("d", is_voter) };
    let servers = |replacement| vec![responsive("a", true), responsive("b", true), unreachable("c", true), replacement];
    assert_eq!(autopilot.observe(&observation(at(0), servers(replacement(false)))).1, None);
    assert_eq!(autopilot.observe(&observation(at(10), servers(replacement(false)))).1, Some(Action::Promote("d")));
    assert_eq!(autopilot.observe(&observation(at(11), servers(replacement(true)))).1, Some(Action::Remove("c")));
    let elsewhere = ServerStats { endpoint: ("c".to_owned(), "elsewhere:4647".to_owned()), ..responsive("d", true) };
    assert_eq!(autopilot.observe(&observation(at(12), servers(elsewhere))).1, None, "it may be another server");
}

#[test]
fn dead_voter_is_removed_after_timeout() {
    let mut autopilot = Autopilot::new(fast_config());
    let servers = || vec![responsive("a", true), responsive("b", true), unreachable("c", true)];
    assert_eq!(autopilot.observe(&observation(at(0), servers())).1, None);
    assert_eq!(autopilot.observe(&observation(at(59), servers())).1, None);
    assert_eq!(autopilot.observe(&observation(at(60), servers())).1, Some(Action::Remove("c")));
}

#[test]
fn dead_timeout_starts_no_earlier_than_first_observation() {
    let mut autopilot = Autopilot::new(fast_config());
    let c = || ServerStats { last_contact: Some(Nanos::from_secs(30)), ..responsive("c", true) };
    autopilot.observe(&observation(at(0), vec![responsive("a", true), responsive("b", true), c()]));
    let later = |autopilot: &mut Autopilot<_>, now| {
        autopilot.observe(&observation(at(now), vec![responsive("a", true), responsive("b", true), unreachable("c", true)])).1
    };
    // The timer starts at the first observation, at 0. Contact from before that is not counted.
    assert_eq!(later(&mut autopilot, 59), None);
    assert_eq!(later(&mut autopilot, 60), Some(Action::Remove("c")));
}

#[test]
fn removal_respects_quorum_and_config() {
    let action = |config: Config, servers: Vec<ServerStats<&'static str>>| {
        let mut autopilot = Autopilot::new(config);
        autopilot.observe(&observation(at(0), servers.clone()));
        autopilot.observe(&observation(at(600), servers)).1
    };
    let three = || vec![responsive("a", true), responsive("b", true), unreachable("c", true)];
    assert_eq!(action(fast_config(), three()), Some(Action::Remove("c")));
    assert_eq!(action(Config { min_quorum: 3, ..fast_config() }, three()), None, "never fewer than min_quorum");
    assert_eq!(action(Config { min_quorum: 2, ..fast_config() }, three()), Some(Action::Remove("c")));
    assert_eq!(action(Config { cleanup_dead_servers: false, ..fast_config() }, three()), None);
    let two_of_four = vec![responsive("a", true), responsive("b", true), unreachable("c", true), unreachable("d", true)];
    assert_eq!(action(fast_config(), two_of_four), None, "the dead voters are not a minority");
    let two_of_five =
        vec![responsive("a", true), responsive("b", true), responsive("c", true), unreachable("d", true), unreachable("e", true)];
    assert_eq!(action(fast_config(), two_of_five), Some(Action::Remove("d")));
    let learner = vec![responsive("a", true), unreachable("b", true), unreachable("c", false)];
    assert_eq!(action(fast_config(), learner), Some(Action::Remove("c")), "removing a learner does not affect quorum");
}

#[test]
fn leader_is_always_healthy() {
    let (health, _) = Autopilot::new(fast_config()).observe(&observation(at(0), vec![unreachable("a", true)]));
    assert!(health.healthy && health.servers[0].is_leader);
}

/// A simulated member of a cluster that executes every action.
#[derive(Clone, Debug)]
struct Member {
    is_voter: bool,
    /// Intervals during which the member is up, in seconds since the start.
    up: Vec<(i64, i64)>,
}

impl Member {
    fn is_up(&self, now: i64) -> bool {
        self.up.iter().any(|(from, to)| (*from..*to).contains(&now))
    }
}

fn any_member() -> impl Strategy<Value = Member> {
    let span = (0_i64..400, 1_i64..400).prop_map(|(from, length)| (from, from + length));
    (any::<bool>(), prop::collection::vec(span, 0..3)).prop_map(|(is_voter, up)| Member { is_voter, up })
}

proptest! {
    /// For any pattern of outages, no action loses an existing quorum of healthy voters or goes below `min_quorum`.
    #[test]
    fn no_action_loses_quorum(
        mut members in prop::collection::btree_map(1_u8..9, any_member(), 0..8),
        min_quorum in 0_usize..5,
    ) {
        let config = Config { min_quorum, ..fast_config() };
        let mut autopilot = Autopilot::new(config.clone());
        members.insert(0, Member { is_voter: true, up: vec![(0, i64::MAX)] });
        for now in (0..400).step_by(5) {
            let servers = members.iter().map(|(id, state)| ServerStats {
                id: *id,
                // Some members replace another one at the same address.
                endpoint: ((id % 5).to_string(), String::new()),
                is_voter: state.is_voter,
                last_contact: state.is_up(now).then_some(Nanos::from_millis(10)),
                matched: state.is_up(now).then_some(5),
            });
            let observation = Observation { now: at(now), leader: 0, last_index: 5, servers: servers.collect() };
            let (health, action) = autopilot.observe(&observation);
            let healthy = |members: &BTreeMap<u8, Member>| members.values().filter(|m| m.is_voter && m.is_up(now)).count();
            let voters = |members: &BTreeMap<u8, Member>| members.values().filter(|m| m.is_voter).count();
            let before = (healthy(&members), voters(&members));
            let had_quorum = before.0 > before.1 / 2;
            prop_assert_eq!(health.failure_tolerance, before.0.saturating_sub(before.1 / 2 + 1));
            match action {
                None => continue,
                Some(Action::Promote(id)) => {
                    let member = members.get_mut(&id).unwrap();
                    prop_assert!(member.is_up(now) && !member.is_voter && had_quorum);
                    member.is_voter = true;
                }
                Some(Action::Remove(id)) => {
                    let member = members.remove(&id).unwrap();
                    prop_assert!(id != 0 && !member.is_up(now));
                    if member.is_voter {
                        prop_assert!(voters(&members) >= min_quorum.max(1));
                        prop_assert!(healthy(&members) > voters(&members) / 2, "a healthy quorum stays");
                    }
                }
            }
            if had_quorum {
                prop_assert!(healthy(&members) > voters(&members) / 2);
            }
        }
    }
}
