//! CSI volumes: placement, and the claims that keep a single-node volume on one node.

use crate::support::{World, job, node};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Node, NodeStatus, StringMap,
    backup_policy::{BackupPolicy, PROBES_ATTRIBUTE},
    container::requirements::EXTENDED_CONFIG,
    csi::{AttachmentState, CsiAccessMode, CsiCapability, CsiInfo, CsiNodeInfo, CsiVolume, Topology},
    volume::VolumeRequest,
    volume_operation::{DataOperation, OperationKind, OperationPhase, VolumeRef, claimant},
};
use floe_state::{
    Command, Outcome,
    csi::CsiAction,
    volume_operations::{Advance, DataChange, HoldAction},
};

fn zone(name: &str) -> Topology {
    Topology { segments: [("zone".to_owned(), name.to_owned())].into() }
}

fn with_plugin(i: usize, in_zone: &str, max_volumes: i64) -> Node {
    let (mut node, info) = (node(i), CsiNodeInfo { max_volumes, topology: zone(in_zone), ..CsiNodeInfo::default() });
    node.attributes.insert(EXTENDED_CONFIG.to_owned(), "true".to_owned());
    node.csi_node_plugins.insert("p".to_owned(), CsiInfo { healthy: true, node: Some(info), ..CsiInfo::default() });
    node
}

fn apply_action(w: &mut World, id: &str, action: CsiAction) -> String {
    match w.run(action.into_command(("default".into(), id.to_owned()))) {
        Outcome::Refused(refusal) => refusal.to_string(),
        _ => "done".to_owned(),
    }
}

fn register(w: &mut World, id: &str, edit: impl FnOnce(&mut CsiVolume)) {
    let capabilities = vec![CsiCapability { access_mode: CsiAccessMode::MultiNodeMultiWriter, ..CsiCapability::default() }];
    let mut volume = CsiVolume { namespace: "default".into(), id: id.to_owned(), capabilities, ..CsiVolume::default() };
    (volume.external_id, volume.plugin_id) = (id.to_owned(), "p".to_owned());
    edit(&mut volume);
    assert_eq!(apply_action(w, id, CsiAction::Put { volume: Box::new(volume), secrets: None }), "done");
}

fn csi_job(count: i64, access_mode: &str, per_alloc: bool) -> Job {
    let mut job = job("web", JobType::Service, count);
    let (volume_type, source, access_mode) = ("csi".to_owned(), "data".to_owned(), access_mode.to_owned());
    job.task_groups[0].volumes.insert("v".to_owned(), VolumeRequest { volume_type, source, access_mode, per_alloc, ..Default::default() });
    job
}

fn claim(w: &mut World, alloc: &Allocation) -> String {
    apply_action(w, "data", CsiAction::Claim { alloc: alloc.id.clone(), label: "v".to_owned() })
}

#[test]
fn the_access_mode_limits_allocations() {
    for (mode, allocs, one_node) in [
        ("single-node-writer", 1, true),
        ("single-node-reader-only", 3, true),
        ("multi-node-single-writer", 1, true),
        ("multi-node-reader-only", 3, false),
        ("multi-node-multi-writer", 3, false),
    ] {
        let mut w = World::default().upgraded();
        (1..=3).for_each(|i| w.add_node(with_plugin(i, "a", 0)));
        register(&mut w, "data", |_| {});
        w.register(&csi_job(3, mode, false));
        w.process_due_evals();
        let live = w.live_allocs("web");
        assert_eq!((live.len(), live.iter().all(|a| a.node_id == live[0].node_id)), (allocs, one_node), "{mode}");
        live.iter().for_each(|alloc| assert_eq!(claim(&mut w, alloc), "done", "{mode}"));
    }
}

#[test]
fn topology_and_the_volume_limit_choose_the_node() {
    let mut w = World::default().upgraded();
    w.add_node(with_plugin(1, "a", 0));
    w.add_node(with_plugin(2, "b", 2));
    w.add_node(Node { csi_node_plugins: Default::default(), ..with_plugin(3, "b", 0) });
    (0..3).for_each(|i| register(&mut w, &format!("data[{i}]"), |volume| volume.topologies = vec![zone("b")]));
    w.register(&csi_job(3, "single-node-writer", true));
    w.process_due_evals();
    assert_eq!(w.live_allocs("web").iter().map(|a| a.node_id.as_str()).collect::<Vec<_>>(), ["n2", "n2"]);
    for reason in ["limit of 2 volumes per node", "not accessible from the node's topology", "needs a healthy node plugin"] {
        assert!(w.log.contains(reason), "{reason}: {}", w.log);
    }
}

#[test]
fn concurrent_plans_cannot_exceed_the_volume_limit() {
    let mut w = World::default().upgraded();
    w.add_node(with_plugin(1, "a", 2));
    for id in ["a", "b", "c"] {
        register(&mut w, id, |_| {});
        let mut job = job(id, JobType::Service, 1);
        job.task_groups[0].volumes = csi_job(1, "single-node-writer", false).task_groups.remove(0).volumes;
        job.task_groups[0].volumes.values_mut().for_each(|request| request.source = id.to_owned());
        w.register(&job);
    }
    let plans: Vec<_> = w.due_evals().iter().map(|eval| w.decide(eval).plan).collect();
    let outcomes: Vec<_> = plans.into_iter().map(|plan| w.run(floe_state::Command::Plan(Box::new(plan)))).collect();
    assert_eq!(outcomes, [vec![], vec![], vec!["n1".into()]].map(|rejected| Outcome::Plan { rejected }));
    w.process_due_evals();
    assert!(w.live_allocs("c").is_empty() && w.log.contains("limit of 2 volumes per node"), "{}", w.log);
}

/// A cluster where a writer allocation claimed its volume on n1, and n1 then went down.
fn with_lost_writer(controller_required: bool) -> World {
    let mut w = World::default().upgraded();
    w.add_node(with_plugin(1, "a", 0));
    register(&mut w, "data", |volume| volume.controller_required = controller_required);
    w.register(&csi_job(1, "single-node-writer", false));
    w.process_due_evals();
    let first = w.find_alloc("web.g[0]");
    assert_eq!(claim(&mut w, &first), "done");
    w.report_alloc(&first, AllocClientStatus::Running, Some(true));
    assert!(apply_action(&mut w, "data", CsiAction::Revoke { node: "n1".into(), force: true }).contains("is used by allocation"));
    w.add_node(with_plugin(2, "a", 0));
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    w
}

#[test]
fn a_claim_waits_until_the_controller_has_detached_the_volume() {
    let mut w = with_lost_writer(true);
    let second = w.live_allocs("web").remove(0);
    assert!(claim(&mut w, &second).contains("is claimed by allocation"));
    apply_action(&mut w, "data", CsiAction::Revoke { node: "n1".into(), force: false });
    let create_index = w.state.csi_volumes().next().unwrap().attachments["n1"].create_index;
    let report = |state, error: &str| CsiAction::Report {
        node: "n1".into(),
        create_index,
        state,
        context: StringMap::new(),
        error: error.to_owned(),
    };
    for incomplete in [report(AttachmentState::Attaching, ""), report(AttachmentState::Detaching, "timeout")] {
        apply_action(&mut w, "data", incomplete);
        assert!(claim(&mut w, &second).contains("is being detached"));
    }
    apply_action(&mut w, "data", report(AttachmentState::Detaching, ""));
    assert_eq!(claim(&mut w, &second), "done");
}

#[test]
fn a_failing_release_is_a_problem_until_it_succeeds() {
    let is_reported = |w: &World| {
        let found = floe_problems::find::in_cluster(&w.state, &floe_problems::Observations::default(), w.now);
        found.iter().any(|finding| finding.problem.kind == "volume-release-failed")
    };
    let mut w = World::default().upgraded();
    w.add_node(with_plugin(1, "a", 0));
    register(&mut w, "data", |volume| volume.controller_required = true);
    w.register(&csi_job(1, "single-node-writer", false));
    w.process_due_evals();
    let alloc = w.find_alloc("web.g[0]");
    assert_eq!(claim(&mut w, &alloc), "done");
    w.advance_clock(180);
    assert!(!is_reported(&w), "the volume is in use");
    w.report_alloc(&alloc, AllocClientStatus::Complete, None);
    assert!(!is_reported(&w), "the node is unmounting it");
    w.advance_clock(180);
    assert!(is_reported(&w));
    apply_action(&mut w, "data", CsiAction::Release { node: "n1".into(), alloc: alloc.id.clone() });
    assert!(!is_reported(&w), "the controller is detaching it");
    let create_index = w.state.csi_volumes().next().unwrap().attachments["n1"].create_index;
    for error in ["refused", ""] {
        let (state, context) = (AttachmentState::Detaching, StringMap::new());
        apply_action(&mut w, "data", CsiAction::Report { node: "n1".into(), create_index, state, context, error: error.to_owned() });
        assert_eq!(is_reported(&w), !error.is_empty());
    }
}

#[test]
fn detaching_without_a_controller_requires_force() {
    let mut w = with_lost_writer(false);
    for force in [false, true] {
        apply_action(&mut w, "data", CsiAction::Revoke { node: "n1".into(), force });
        w.process_blocked_evals();
        assert_eq!(w.live_allocs("web").len(), usize::from(force), "{}", w.log);
    }
    assert!(w.log.contains("is held by an unreachable node"), "{}", w.log);
}

#[test]
fn a_node_without_csi_keeps_its_digest() {
    assert!(!serde_json::to_string(&node(1)).unwrap().contains("CSI"));
}

/// A cluster of two nodes that can mount the volume for an operation, with a running writer on the first.
fn with_backed_up_writer() -> (World, VolumeRef) {
    let mut w = World::default().upgraded();
    let capable = |i| {
        let mut node = with_plugin(i, "a", 0);
        node.attributes.insert(PROBES_ATTRIBUTE.to_owned(), "true".to_owned());
        node
    };
    w.add_node(capable(1));
    register(&mut w, "data", |volume| volume.controller_required = true);
    let mut job = csi_job(1, "single-node-writer", false);
    job.task_groups[0].backup = Some(BackupPolicy::default());
    w.register(&job);
    w.process_due_evals();
    let first = w.find_alloc("web.g[0]");
    assert_eq!(claim(&mut w, &first), "done");
    w.report_alloc(&first, AllocClientStatus::Running, Some(true));
    w.add_node(capable(2));
    let (volume, _) = w.state.volume_policies().remove(0);
    assert_eq!((volume.to_string(), volume.node_id.as_str()), ("CSI volume \"data\"".to_owned(), "n1"));
    (w, volume)
}

fn change(w: &mut World, change: DataChange) -> Outcome {
    w.run(Command::VolumeData(Box::new(change)))
}

#[test]
fn a_half_restored_csi_volume_is_kept_from_its_job_on_every_node() {
    let (mut w, volume) = with_backed_up_writer();
    let restore = |volume: &VolumeRef| {
        let operation =
            DataOperation { kind: OperationKind::Restore, volume: volume.clone(), job_id: "web".into(), ..DataOperation::default() };
        DataChange::start(vec![DataOperation { target: Some(volume.clone()), ..operation }], false)
    };
    let advance = |id: &str, to, action| DataChange::Advance(Advance { id: id.to_owned(), to, action, ..Advance::default() });
    let Outcome::Id(id) = change(&mut w, restore(&volume)) else { panic!("{}", w.log) };
    assert_eq!(apply_action(&mut w, "data", CsiAction::Claim { alloc: claimant(&id), label: String::new() }), "done");
    change(&mut w, advance(&id, OperationPhase::Prepare, HoldAction::Hold));
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    assert!(w.live_allocs("web").is_empty(), "{}", w.log);
    change(&mut w, advance(&id, OperationPhase::Done, HoldAction::AbandonTarget));
    w.process_blocked_evals();
    assert!(w.live_allocs("web").is_empty(), "{}", w.log);

    let elsewhere = w.state.known_volume(&volume.key()).unwrap().volume;
    assert_eq!(elsewhere.node_id.as_str(), "n2");
    let Outcome::Id(id) = change(&mut w, restore(&elsewhere)) else { panic!("{}", w.log) };
    assert_eq!(change(&mut w, advance(&id, OperationPhase::Done, HoldAction::Commit)), Outcome::Done);
    w.process_blocked_evals();
    assert_eq!(w.live_allocs("web").iter().map(|alloc| alloc.node_id.as_str()).collect::<Vec<_>>(), ["n2"]);
    assert_eq!(w.state.volume_status(&volume.key()).unwrap().volume.node_id.as_str(), "");
}
