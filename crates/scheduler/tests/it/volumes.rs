//! Host volumes: allocations are placed on the nodes that have them, including `per_alloc` volumes, and missing volumes are explained.

mod claims;
pub(crate) mod operations;

use crate::support::{World, job, node};
use floe_model::{
    HostVolume, Job, JobType, Node, NodeStatus,
    host_volume::{AccessMode, Capability},
    node::HostVolumeInfo,
    volume::VolumeRequest,
};
use floe_state::{Command, Outcome, host_volumes::HostVolumeChange};

fn with_volume(i: usize, name: &str) -> Node {
    let mut node = node(i);
    node.host_volumes.insert(name.to_owned(), HostVolumeInfo { path: "/srv/data".to_owned(), ..HostVolumeInfo::default() });
    node
}

fn volume_job(count: i64, per_alloc: bool) -> Job {
    let mut job = job("web", JobType::Service, count);
    let request = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), per_alloc, ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("v".to_owned(), request);
    job
}

fn placed(w: &World) -> Vec<(String, String)> {
    let live = w.state.allocs().filter(|a| !a.is_terminal());
    let mut placed: Vec<_> = live.map(|a| (a.name.clone(), a.node_id.to_string())).collect();
    placed.sort();
    placed
}

fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect()
}

#[test]
fn per_alloc_volumes_place_each_allocation_by_index() {
    let mut w = World::default();
    // List the volumes out of order, so that the expected placements cannot occur by accident.
    for (i, name) in [(1, "other"), (2, "data[1]"), (3, "data"), (4, "data[0]")] {
        w.add_node(with_volume(i, name));
    }
    w.register(&volume_job(3, true));
    w.process_due_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n4"), ("web.g[1]", "n2")]));
    assert!(w.log.contains("Nodes with missing host volume \"data[2]\": 4 nodes excluded by filter"), "{}", w.log);
    // A node with the missing volume joins, and the queued allocation is placed.
    w.add_node(with_volume(5, "data[2]"));
    w.process_blocked_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n4"), ("web.g[1]", "n2"), ("web.g[2]", "n5")]));
    // Replacements stay on the nodes with their volumes.
    let mut changed = volume_job(3, true);
    changed.task_groups[0].tasks[0].env.insert("A".to_owned(), "b".to_owned());
    changed.task_groups[0].update = None;
    changed.update = None;
    w.register(&changed);
    w.process_due_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n4"), ("web.g[1]", "n2"), ("web.g[2]", "n5")]));
}

#[test]
fn missing_volume_is_explained() {
    let mut w = World::default();
    let mut read_only = with_volume(1, "data");
    read_only.host_volumes.values_mut().for_each(|v| v.read_only = true);
    w.add_node(read_only);
    w.add_node(node(2));
    w.register(&volume_job(1, false));
    w.process_due_evals();
    assert!(w.log.contains("Nodes with missing host volume \"data\" with write access: 1 node excluded by filter"), "{}", w.log);
    assert!(w.log.contains("Nodes with missing host volume \"data\": 1 node excluded by filter"), "{}", w.log);
}

/// Creates a dynamic host volume `data` on a node.
fn create_volume(w: &mut World, i: usize) -> String {
    let volume = HostVolume {
        name: "data".to_owned(),
        node_id: node(i).id,
        namespace: "default".into(),
        capabilities: vec![Capability::default(), Capability { access_mode: AccessMode::SingleWriter, ..Capability::default() }],
        ..HostVolume::default()
    };
    let outcome = w.run(Command::HostVolume(Box::new(HostVolumeChange::Begin(Box::new(volume)))));
    let Outcome::HostVolume(id) = outcome else { panic!("{outcome:?}") };
    let done = HostVolumeChange::Finish { id: id.clone(), host_path: "/v".to_owned(), capacity_bytes: 0 };
    w.run(Command::HostVolume(Box::new(done)));
    let mut offering = with_volume(i, "data");
    offering.host_volumes.values_mut().for_each(|v| v.id = id.to_string());
    w.add_node(offering);
    id.to_string()
}

fn volume_request(job: &mut Job) -> &mut VolumeRequest {
    job.task_groups[0].volumes.get_mut("v").unwrap()
}

#[test]
fn static_volume_has_a_single_writer_from_version_15() {
    for (version, expected) in [(14, pairs(&[])), (15, pairs(&[("web.g[0]", "n1")]))] {
        let mut w = World::at(version, 0);
        w.add_node(with_volume(1, "data"));
        let mut job = volume_job(2, false);
        volume_request(&mut job).access_mode = "single-node-single-writer".to_owned();
        w.register(&job);
        w.process_due_evals();
        assert_eq!(placed(&w), expected, "{version}");
    }
}

#[test]
fn dynamic_volume_enforces_its_access_modes() {
    let mut w = World::with_nodes(2);
    create_volume(&mut w, 1);
    let mut job = volume_job(2, false);
    volume_request(&mut job).access_mode = "single-node-single-writer".to_owned();
    w.register(&job);
    w.process_due_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n1")]), "a second writer is not allowed");
    assert!(w.log.contains("Nodes with missing host volume \"data\" that nobody else writes: 1 node excluded"), "{}", w.log);
    create_volume(&mut w, 2);
    w.process_blocked_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n1"), ("web.g[1]", "n2")]));
    // A replacement may take over from the current writer.
    job.task_groups[0].tasks[0].env.insert("A".to_owned(), "b".to_owned());
    (job.update, job.task_groups[0].update) = (None, None);
    w.register(&job);
    w.process_due_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n1"), ("web.g[1]", "n2")]));
    volume_request(&mut job).access_mode = "single-node-multi-writer".to_owned();
    w.register(&job);
    w.process_due_evals();
    assert!(w.log.contains("missing host volume \"data\" with access mode single-node-multi-writer"), "{}", w.log);
}

#[test]
fn sticky_allocation_returns_to_its_volume_or_waits() {
    let mut w = World::with_nodes(3);
    create_volume(&mut w, 1);
    let mut job = volume_job(1, false);
    volume_request(&mut job).sticky = true;
    w.register(&job);
    w.process_due_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n1")]));
    // Another node has a volume of the same name, and more free capacity.
    create_volume(&mut w, 2);
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    assert_eq!(placed(&w), []);
    assert!(w.log.contains("missing host volume \"data\" of claim "), "{}", w.log);
    let recovered = w.state.node(&"n1".into()).unwrap().clone();
    w.add_node((*recovered).clone());
    w.process_blocked_evals();
    assert_eq!(placed(&w), pairs(&[("web.g[0]", "n1")]));
}

#[test]
fn static_volume_cannot_be_sticky() {
    let mut w = World::default();
    w.add_node(with_volume(1, "data"));
    let mut job = volume_job(1, false);
    volume_request(&mut job).sticky = true;
    w.register(&job);
    w.process_due_evals();
    assert_eq!(placed(&w), []);
    assert!(w.log.contains("missing host volume \"data\" that was made or registered through the API"), "{}", w.log);
}
