//! Dynamic host volumes: unique names per node, deletion of volumes in use, and sticky claims.

use crate::support::{NODE, StateMachine, alloc, job, key, node};
use floe_model::{
    AllocClientStatus, HostVolume, Job, JobType, Node, NodeStatus, VolumeId,
    host_volume::{AccessMode, Capability, HostVolumeState},
    node::HostVolumeInfo,
    volume::VolumeRequest,
};
use floe_state::{
    Command, Outcome, State,
    command::{NodeStatusUpdate, Refusal},
    host_volumes::{HostVolumeChange, HostVolumeRefusal, MAX_NODE_VOLUMES},
};

fn change(m: &mut StateMachine, change: HostVolumeChange) -> Outcome {
    m.run(Command::HostVolume(Box::new(change))).outcome
}

fn spec(name: &str) -> HostVolume {
    let capabilities = vec![Capability::default(), Capability { access_mode: AccessMode::SingleWriter, ..Capability::default() }];
    let plugin_id = "mkdir".to_owned();
    HostVolume {
        name: name.to_owned(),
        plugin_id,
        node_id: NODE.into(),
        namespace: "default".into(),
        capabilities,
        ..HostVolume::default()
    }
}

fn begin(m: &mut StateMachine, spec: HostVolume) -> VolumeId {
    match change(m, HostVolumeChange::Begin(Box::new(spec))) {
        Outcome::HostVolume(id) => id,
        other => panic!("{other:?}"),
    }
}

/// Registers the node with these volumes, given as name and ID.
fn offer(m: &mut StateMachine, volumes: &[(&str, &str)]) {
    let info = |id: &str| HostVolumeInfo { id: id.to_owned(), ..HostVolumeInfo::default() };
    let host_volumes = volumes.iter().map(|(name, id)| ((*name).to_owned(), info(id))).collect();
    m.run(Command::RegisterNode { node: Box::new(Node { host_volumes, ..node(NODE) }) });
}

fn finish(m: &mut StateMachine, id: &VolumeId) {
    let done = HostVolumeChange::Finish { id: id.clone(), host_path: "/v".to_owned(), capacity_bytes: 7 };
    assert_eq!(change(m, done), Outcome::Done);
}

/// Creates a ready volume that its node offers.
fn create_ready(m: &mut StateMachine, name: &str) -> VolumeId {
    let id = begin(m, spec(name));
    finish(m, &id);
    offer(m, &[(name, id.as_str())]);
    id
}

fn job_with_volume(id: &str, edit: impl FnOnce(&mut VolumeRequest)) -> Job {
    let mut job = job(id, JobType::Service);
    let mut request = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), ..VolumeRequest::default() };
    edit(&mut request);
    job.task_groups[0].volumes.insert("v".to_owned(), request);
    job
}

fn refusal(outcome: Outcome) -> String {
    match outcome {
        Outcome::Refused(refusal) => refusal.to_string(),
        other => panic!("{other:?}"),
    }
}

fn rejects(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Plan { rejected } if !rejected.is_empty())
}

#[test]
fn volume_is_pending_until_created_and_ready_while_offered() {
    let mut m = StateMachine::with_node();
    let id = begin(&mut m, spec("data"));
    let effective_state = |m: &StateMachine| m.state.effective_volume_state(m.state.host_volume(&id).unwrap());
    assert_eq!(effective_state(&m), HostVolumeState::Pending);
    finish(&mut m, &id);
    assert_eq!(effective_state(&m), HostVolumeState::Unavailable, "the node does not offer it yet");
    offer(&mut m, &[("data", id.as_str())]);
    assert_eq!(effective_state(&m), HostVolumeState::Ready);
    let update = NodeStatusUpdate { id: NODE.into(), status: NodeStatus::Down, message: String::new() };
    m.run(Command::UpdateNodeStatus { updates: vec![update] });
    assert_eq!(effective_state(&m), HostVolumeState::Unavailable);
    offer(&mut m, &[("data", "another")]);
    assert_eq!(effective_state(&m), HostVolumeState::Unavailable, "a different volume with the same name");
    // An update keeps the node-reported fields, and the volume stays ready.
    begin(&mut m, HostVolume { id: id.clone(), max_bytes: 9, ..spec("data") });
    let row = m.state.host_volume(&id).unwrap();
    assert_eq!((row.max_bytes, row.capacity_bytes, row.host_path.as_str(), row.state), (9, 7, "/v", HostVolumeState::Ready));
    let moved = HostVolumeChange::Begin(Box::new(HostVolume { id: id.clone(), plugin_id: "zfs".to_owned(), ..spec("data") }));
    assert!(refusal(change(&mut m, moved)).contains("cannot be changed"));
}

#[test]
fn volume_names_are_unique_per_node() {
    let mut m = StateMachine::with_node();
    let id = create_ready(&mut m, "data");
    let again = HostVolumeChange::Begin(Box::new(spec("data")));
    assert!(refusal(change(&mut m, again.clone())).contains(&format!("has a host volume \"data\" already ({id})")));
    offer(&mut m, &[("config", ""), ("data", id.as_str()), ("old", "forgotten")]);
    let taken = change(&mut m, HostVolumeChange::Begin(Box::new(spec("config"))));
    assert!(refusal(taken).contains("(in its configuration)"));
    begin(&mut m, spec("old"));
    let nowhere = HostVolume { node_id: "nowhere".into(), ..spec("x") };
    assert!(matches!(change(&mut m, HostVolumeChange::Begin(Box::new(nowhere))), Outcome::Refused(Refusal::NodeNotFound(_))));
}

#[test]
fn per_node_volume_limit_is_enforced() {
    let mut m = StateMachine::with_node();
    (0..MAX_NODE_VOLUMES).for_each(|i| drop(begin(&mut m, spec(&i.to_string()))));
    let more = change(&mut m, HostVolumeChange::Begin(Box::new(spec("more"))));
    assert_eq!(more, Outcome::Refused(HostVolumeRefusal::TooManyOnNode(NODE.into()).into()));
}

#[test]
fn volume_in_use_cannot_be_deleted() {
    let mut m = StateMachine::with_node();
    let id = create_ready(&mut m, "data");
    let job = job_with_volume("web", |_| {});
    m.register(job.clone());
    assert!(!rejects(&m.place(vec![alloc("a", &job, 0)], &job)));
    let close = HostVolumeChange::Close { id: id.clone() };
    assert!(refusal(change(&mut m, close.clone())).contains("is used by allocation a (web.web[0]): stop those allocations first"));
    assert!(refusal(change(&mut m, HostVolumeChange::Delete { id: id.clone() })).contains("is used by"));
    m.report("a", AllocClientStatus::Complete);
    let early = change(&mut m, HostVolumeChange::Delete { id: id.clone() });
    assert_eq!(
        early,
        Outcome::Refused(HostVolumeRefusal::NotClosed(id.clone()).into()),
        "the volume is not closed, so it could still be scheduled"
    );
    assert_eq!(change(&mut m, close.clone()), Outcome::Done);
    assert!(rejects(&m.place(vec![alloc("b", &job, 0)], &job)), "a closed volume is rejected even for a stale plan");
    assert_eq!(change(&mut m, HostVolumeChange::Delete { id: id.clone() }), Outcome::Done);
    assert!(matches!(change(&mut m, close), Outcome::Refused(Refusal::HostVolume(HostVolumeRefusal::NotFound(_)))));
}

#[test]
fn single_writer_excludes_other_writers() {
    let mut m = StateMachine::with_node();
    create_ready(&mut m, "data");
    let exclusive = job_with_volume("alone", |v| v.access_mode = "single-node-single-writer".to_owned());
    let (other, reader) = (job_with_volume("other", |_| {}), job_with_volume("reader", |v| v.read_only = true));
    [&exclusive, &other, &reader].into_iter().for_each(|j| drop(m.register(j.clone())));
    let twice = vec![alloc("a", &exclusive, 0), alloc("b", &exclusive, 1)];
    assert!(rejects(&m.place(twice, &exclusive)), "two writers in one plan");
    assert!(!rejects(&m.place(vec![alloc("a", &exclusive, 0)], &exclusive)));
    assert!(rejects(&m.place(vec![alloc("c", &other, 2)], &other)));
    assert!(!rejects(&m.place(vec![alloc("d", &reader, 3)], &reader)));
    m.report("a", AllocClientStatus::Failed);
    assert!(!rejects(&m.place(vec![alloc("c", &other, 2)], &other)));
}

#[test]
fn an_allocation_and_its_successors_claim_one_volume_until_the_job_is_purged() {
    let mut m = StateMachine::with_node();
    let first = create_ready(&mut m, "data");
    let job = job_with_volume("web", |v| v.sticky = true);
    m.register(job.clone());
    m.place(vec![alloc("a", &job, 0)], &job);
    let claim = |m: &StateMachine| m.state.volume_claims().next().cloned();
    let first_claim = claim(&m).unwrap();
    assert_eq!((first_claim.alloc_id.as_str(), first_claim.alloc_name.as_str(), &first_claim.volume_id), ("a", "web.web[0]", &first));
    m.report("a", AllocClientStatus::Failed);
    // Create another volume with the same name on a second node.
    let second = {
        offer(&mut m, &[]);
        change(&mut m, HostVolumeChange::Close { id: first.clone() });
        let decoded = State::decode(&m.state.encode()).unwrap();
        assert_eq!((decoded.volume_claims().count(), decoded.digest()), (1, m.state.digest()), "claims survive a snapshot");
        let mut other = m.clone();
        change(&mut other, HostVolumeChange::Delete { id: first.clone() });
        assert_eq!(other.state.volume_claims().count(), 0, "deleting a volume removes its claims");
        m.run(Command::RegisterNode { node: Box::new(node("other")) });
        let id = begin(&mut m, HostVolume { node_id: "other".into(), ..spec("data") });
        finish(&mut m, &id);
        id
    };
    let mut elsewhere = Node { ..node("other") };
    elsewhere.host_volumes.insert("data".to_owned(), HostVolumeInfo { id: second.to_string(), ..HostVolumeInfo::default() });
    m.run(Command::RegisterNode { node: Box::new(elsewhere) });
    let on_other = |id: &str, index| floe_model::Allocation { node_id: "other".into(), ..alloc(id, &job, index) };
    assert!(rejects(&m.place(vec![on_other("b", 0)], &job)), "the claim is for a different volume");
    assert!(!rejects(&m.place(vec![on_other("c", 1)], &job)), "an allocation without a claim can use any volume");
    assert_eq!(change(&mut m, HostVolumeChange::DeleteClaim { id: first_claim.id.clone() }), Outcome::Done);
    assert!(refusal(change(&mut m, HostVolumeChange::DeleteClaim { id: first_claim.id.clone() })).contains("not found"));
    assert!(!rejects(&m.place(vec![on_other("b", 0)], &job)));
    assert_eq!(m.state.volume_claims().count(), 2);
    m.run(Command::DeregisterJob { key: key("web"), purge: true, no_shutdown_delay: false });
    assert_eq!(m.state.volume_claims().count(), 0);
}
