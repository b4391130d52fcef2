//! Partly delivered messages, and what a test notification checks.

use super::Cluster;
use floe_model::{
    Nanos,
    problem::{Notification, Severity, Silence},
};
use floe_problems::{
    Route,
    readiness::{Peer, Readiness},
};
use floe_state::{
    State, Table,
    problems::{ProblemChange, ProblemUpdate},
};

fn enqueue(cluster: &mut Cluster) -> String {
    let notify = vec![Notification { receiver: "r".to_owned(), time: cluster.world.now, ..Notification::default() }];
    let check_index = cluster.world.state.table_index(Table::Problems);
    cluster.change(ProblemChange::Update(ProblemUpdate { check_index, notify, ..ProblemUpdate::default() }));
    cluster.world.state.notifications().last().unwrap().id.clone()
}

fn readiness<'a>(cluster: &'a Cluster, namespaces: &[&str]) -> Readiness<'a> {
    let route = Route { receiver: "r".to_owned(), namespaces: namespaces.iter().map(|name| (*name).into()).collect(), ..Route::default() };
    let settings = [("r".to_owned(), "0001".to_owned())].into();
    Readiness { state: &cluster.world.state, now: cluster.world.now, has_leader: true, routes: vec![route], settings, peers: Vec::new() }
}

#[test]
fn pending_recipients_are_stored() {
    let mut cluster = Cluster::new(0);
    let change = ProblemChange::KeepFor { receiver: "r".to_owned(), id: enqueue(&mut cluster), pending: vec!["a@b".to_owned()] };
    cluster.change(change);
    assert_eq!(State::decode(&cluster.world.state.encode()).unwrap().notifications().next().unwrap().pending, ["a@b"]);
    assert!(readiness(&cluster, &[]).obstacle("r").unwrap().contains("holds earlier messages for a@b"));
}

#[test]
fn a_test_fails_while_the_queue_is_blocked() {
    let mut cluster = Cluster::new(0);
    enqueue(&mut cluster);
    assert_eq!(readiness(&cluster, &[]).obstacle("r"), None);
    cluster.world.advance_clock(121);
    assert!(readiness(&cluster, &[]).obstacle("r").unwrap().contains("has not delivered 1 message"));
    cluster.observed.receiver_errors.insert("r".to_owned(), "503".to_owned());
    cluster.pass(5);
    assert_eq!(readiness(&cluster, &[]).obstacle("r"), None, "the queue is empty");
    enqueue(&mut cluster);
    assert!(readiness(&cluster, &[]).obstacle("r").unwrap().contains("(503)"));
}

#[test]
fn a_test_fails_while_all_problems_of_its_receiver_are_silenced() {
    let mut cluster = Cluster::new(0);
    let silenced = |cluster: &Cluster| [&[][..], &["default"]].map(|namespaces| readiness(cluster, namespaces).obstacle("r").is_some());
    let end_time = cluster.world.now.plus(Nanos::from_mins(1));
    for (namespace, kind, expected) in [("", "disk-low", [false, false]), ("default", "", [false, true]), ("", "", [true, true])] {
        cluster.change(ProblemChange::Silence(Silence {
            namespace: namespace.into(),
            kind: kind.to_owned(),
            end_time,
            ..Silence::default()
        }));
        assert_eq!(silenced(&cluster), expected);
    }
    cluster.world.advance_clock(61);
    assert_eq!(silenced(&cluster), [false, false]);
}

#[test]
fn a_test_needs_a_leader_and_warns_of_followers_and_filters() {
    let cluster = Cluster::new(0);
    let mut ready = readiness(&cluster, &[]);
    assert!(Readiness { has_leader: false, ..ready.clone() }.obstacle("r").unwrap().contains("no leader"));
    let peers = [("a", Some(ready.settings.clone())), ("b", Some([].into())), ("c", None)];
    ready.peers = peers.map(|(name, settings)| Peer { name: name.to_owned(), is_leader: false, settings }).to_vec();
    let warnings = ready.peer_warnings(&["r"]);
    assert!(matches!(&warnings[..], [b, c] if b.contains("lacks \"r\"") && c.contains("not compared")), "{warnings:?}");
    assert_eq!((ready.obstacle("r"), ready.filter_warning()), (None, None));
    ready.routes[0].min_severity = Severity::Critical;
    assert!(ready.filter_warning().unwrap().contains("min_severity"));
    assert!(readiness(&cluster, &["default"]).filter_warning().unwrap().contains("sets namespaces"));
}
