//! A node that reports a storage problem gets no placements until it recovers.

use crate::support::{World, job, node, service};
use floe_model::{JobType, Node, node::STORAGE_PROBLEM};

fn full_disk_node() -> Node {
    let mut node = node(1);
    node.attributes.insert(STORAGE_PROBLEM.to_owned(), "the disk is full".to_owned());
    node
}

#[test]
fn an_unhealthy_node_keeps_its_allocations_and_gets_new_ones_after_it_recovers() {
    let mut w = World::with_nodes(1).upgraded();
    w.register(&service(1));
    w.process_due_evals();
    w.add_node(full_disk_node());
    w.register(&job("logs", JobType::System, 1));
    w.process_due_evals();
    assert_eq!((w.live_allocs("web").len(), w.live_allocs("logs").len()), (1, 0));
    w.add_node(node(1));
    w.process_due_evals();
    assert_eq!(w.live_allocs("logs").len(), 1);
    let events = w.state.node(&node(1).id).unwrap().events.iter().filter(|event| event.subsystem == "Storage");
    assert_eq!(
        events.map(|event| event.message.as_str()).collect::<Vec<_>>(),
        ["Node is unhealthy: the disk is full", "Node is healthy again"]
    );
}

#[test]
fn a_failed_placement_counts_the_nodes_with_a_full_disk() {
    let mut w = World::with_nodes(1).upgraded();
    w.add_node(full_disk_node());
    w.register(&service(1));
    w.process_due_evals();
    let metric = w.state.evals_of_job(&service(1).key()).find_map(|eval| eval.failed_tg_allocs.get("g").cloned()).unwrap();
    let lines = floe_scheduler::explain(&metric, "g");
    assert!(lines.contains(&"* Nodes with missing disk space (see floe node status): 1 node excluded by filter".to_owned()), "{lines:?}");
}

#[test]
fn storage_problems_need_cluster_version_14() {
    let mut w = World::at(13, 0);
    w.add_node(full_disk_node());
    let node = w.state.node(&node(1).id).unwrap();
    assert!(node.is_schedulable() && node.events.len() == 1, "{node:?}");
}

#[test]
fn an_outdated_client_keeps_its_allocations_and_gets_no_new_ones() {
    use floe_model::{JobType, failover::FAILOVER_ATTRIBUTE};
    let (mut w, mut client) = (World::with_nodes(1), node(1));
    w.register(&crate::support::job("agent", JobType::System, 1));
    w.process_due_evals();
    client.attributes.insert("nomad.version".to_owned(), "0.4.0".to_owned());
    w.add_node(client.clone());
    w.register(&crate::support::service(1));
    w.process_due_evals();
    assert_eq!(["agent", "web"].map(|job| w.live_allocs(job).len()), [1, 0]);
    client.attributes.insert(FAILOVER_ATTRIBUTE.to_owned(), "true".to_owned());
    w.add_node(client);
    w.process_due_evals();
    w.process_blocked_evals();
    assert_eq!(["agent", "web"].map(|job| w.live_allocs(job).len()), [1, 1]);
}
