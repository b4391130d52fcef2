//! What the loss of a machine would cost, and how a site's instances move apart.

use crate::{
    releases::placement::{capable, three_nodes, writer},
    rollouts::{tick, with_group_fields},
    support::{World, constraint},
};
use floe_control::{
    releases::{self, Deploy},
    spread,
    survival::{self, Setup},
};
use floe_model::{
    AllocClientStatus, Job, NodeStatus,
    problem::by_cause,
    service::ingress::INGRESS_PORT,
    survival::{MachineLoss, Outage},
};
use floe_state::Command;
use serde_json::json;

fn site(count: i64, memory_mb: i64, volumes: &[&str]) -> Job {
    with_group_fields(
        &writer("web", count, memory_mb, volumes),
        json!({ "Services": [{ "Name": "web", "Hostnames": ["shop.example.com"] }] }),
    )
}

fn database() -> Job {
    with_group_fields(&writer("db", 1, 100, &["db"]), json!({ "Services": [{ "Name": "db" }] }))
}

fn settle(w: &mut World) {
    for _ in 0..3 {
        tick(w);
        ["web", "db"].iter().for_each(|id| w.report_running(id, Some(true)));
    }
    w.advance_clock(60);
    tick(w);
}

/// An app that was deployed on the node n1 alone, before n2 and n3 joined.
fn grown(jobs: Vec<Job>) -> World {
    let mut w = World::default().upgraded();
    w.add_node(capable(1));
    let deploy = Deploy { namespace: "default".into(), app: "shop".to_owned(), jobs, ..Deploy::default() };
    w.run(releases::begin(&w.state, releases::deploy(&w.state, &deploy).unwrap()).unwrap().into());
    settle(&mut w);
    (2..=3).for_each(|number| w.add_node(capable(number)));
    w
}

fn setup(voters: &[&str], holders: &[&str]) -> Setup {
    let floating_ip_holders = holders.iter().map(|name| (*name).to_owned()).collect();
    Setup { voters: voters.iter().map(|id| (*id).into()).collect(), floating_ip_holders, ..Setup::default() }
}

fn loss(w: &World, setup: &Setup, node: &str) -> MachineLoss {
    survival::loss(&w.state, setup, (&node.into(), node), w.now)
}

const ALL: &[&str] = &["n1", "n2", "n3"];

#[test]
fn the_prediction_agrees_with_the_loss() {
    let pinned = Job { constraints: vec![constraint("${node.unique.id}", "=", "n1")], ..site(1, 100, &[]) };
    for (jobs, expected, cause, remedy) in [
        (vec![site(1, 100, &[])], Outage::Restart, "its only instance", "count = 2"),
        (vec![site(2, 100, &[])], Outage::Restart, "all 2 instances", "the leader moves one"),
        (vec![pinned], Outage::Indefinite, "no other node can take one", "constraints"),
        (vec![site(1, 100, &["files"])], Outage::Indefinite, "volume \"files\"", "floe node replace"),
        (vec![site(2, 100, &[]), database()], Outage::Indefinite, "job \"db\"", "floe node replace"),
    ] {
        let ids: Vec<_> = jobs.iter().map(|job| job.id.to_string()).collect();
        let mut w = grown(jobs);
        let predicted = loss(&w, &setup(ALL, &[]), "n1");
        let effect = &predicted.sites[0].effect;
        assert!(effect.outage == expected && effect.cause.contains(cause) && effect.remedy.contains(remedy), "{effect:?}");
        assert_eq!(predicted.sites[0].hostnames, ["shop.example.com"]);
        assert_eq!(predicted.volumes.len(), usize::from(remedy == "floe node replace"));
        assert_eq!(loss(&w, &setup(ALL, &[]), "n2").sites, []);

        w.set_node_status("n1", NodeStatus::Down);
        settle(&mut w);
        assert_eq!(ids.iter().all(|id| !w.live_allocs(id).is_empty()), expected == Outage::Restart, "{effect:?}");
    }
}

#[test]
fn nothing_restarts_without_a_quorum_or_spare_capacity() {
    let mut w = grown(vec![site(1, 3_000, &[])]);
    let outage = |w: &World, voters| {
        let found = loss(w, &setup(voters, &[]), "n1");
        (found.loses_quorum, found.sites[0].effect.outage)
    };
    assert_eq!(outage(&w, ALL), (false, Outage::Restart));
    assert_eq!(outage(&w, &["n2"]), (false, Outage::Restart));
    assert_eq!(outage(&w, &["n1"]), (true, Outage::Indefinite));
    assert_eq!(outage(&w, &["n1", "n2"]), (true, Outage::Indefinite));
    w.register(&writer("tenant", 2, 6_000, &[]));
    tick(&mut w);
    assert_eq!(outage(&w, ALL), (false, Outage::Indefinite));
    w.set_node_status("n3", NodeStatus::Down);
    assert!(outage(&w, ALL).0);
}

#[test]
fn visitors_need_another_ingress_node_and_a_way_to_it() {
    for (ingress, voters, holders, expected) in [
        (&[1][..], ALL, &[][..], Outage::Indefinite),
        (&[2], ALL, &[], Outage::None),
        (&[1, 2], ALL, &[], Outage::Partial),
        (&[1, 2], ALL, &["node-1", "node-2"], Outage::Failover),
        (&[1, 2], ALL, &["node-1", "node-3"], Outage::Indefinite),
        (&[1, 2], &["n1"], &["node-1", "node-2"], Outage::Indefinite),
    ] {
        let mut w = three_nodes();
        for mut node in ingress.iter().map(|number| capable(*number)) {
            node.attributes.insert(INGRESS_PORT.to_owned(), "80".to_owned());
            w.add_node(node);
        }
        w.register(&site(2, 100, &[]));
        settle(&mut w);
        let found = loss(&w, &setup(voters, holders), "n1");
        assert_eq!((found.ingress.outage, found.sites.len()), (expected, 0), "{ingress:?} {voters:?} {holders:?}");
    }
}

#[test]
fn one_of_a_sites_stacked_instances_moves() {
    let with_key = |job: Job, value: &str| Job { meta: [(floe_model::survival::SPREAD_KEY.to_owned(), value.to_owned())].into(), ..job };
    let pinned = Job { constraints: vec![constraint("${node.unique.id}", "=", "n1")], ..site(2, 100, &[]) };
    for (name, job, moves) in [
        ("a site", site(3, 100, &[]), true),
        ("one instance", site(1, 100, &[]), false),
        ("turned off", with_key(site(2, 100, &[]), "false"), false),
        ("a worker", writer("web", 2, 100, &[]), false),
        ("turned on", with_key(writer("web", 2, 100, &[]), "true"), true),
        ("data", with_key(site(2, 100, &["shared"]), "true"), false),
        ("no other node", pinned, false),
    ] {
        let mut w = grown(vec![job]);
        let due: Vec<_> = spread::due(&w.state, w.now).iter().map(|alloc| alloc.id.clone()).collect();
        assert_eq!(due.len(), usize::from(moves), "{name}");
        for id in due {
            w.run(Command::StopAlloc { id, no_shutdown_delay: false });
            assert!(spread::due(&w.state, w.now).is_empty(), "{name}: the last instance would follow");
            settle(&mut w);
            assert_eq!(w.live_allocs("web").iter().filter(|alloc| alloc.node_id != "n1").count(), 1, "{name}");
            assert!(spread::due(&w.state, w.now).is_empty(), "{name}");
        }
    }
}

#[test]
fn no_instance_moves_while_another_is_unhealthy() {
    let mut w = grown(vec![site(2, 100, &[])]);
    w.report_alloc(&w.live_allocs("web")[0].clone(), AllocClientStatus::Pending, None);
    assert!(spread::due(&w.state, w.now).is_empty());
}

#[test]
fn a_dead_node_is_one_problem() {
    let mut w = grown(vec![site(1, 100, &["files"]), database()]);
    w.register(&writer("huge", 1, 90_000, &[]));
    w.set_node_status("n1", NodeStatus::Down);
    tick(&mut w);
    let found = [floe_problems::find::in_jobs(&w.state, w.now), floe_problems::find::in_cluster(&w.state, &Default::default(), w.now)];
    let problems: Vec<_> = found.into_iter().flatten().map(|found| found.problem).collect();
    let folded = by_cause(&problems);
    assert_eq!(folded[0].0.kind, "node-down");
    assert!(["db", "web"].iter().all(|id| folded[0].1.iter().any(|effect| effect.job_id == *id)), "{folded:#?}");
    assert!(folded.len() > 1 && folded[1..].iter().all(|(other, _)| other.job_id == "huge"), "{folded:#?}");
}
