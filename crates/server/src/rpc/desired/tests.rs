//! Follows one node through the feed and the encoder.
#![allow(clippy::unwrap_used)]

use super::{feed::MAX_QUEUED, *};
use floe_api::rpc::{Deframer, Desired, DesiredFrame};
use floe_model::{AllocClientStatus, AllocId, Allocation, Job, Node, TaskGroup, Timestamp, alloc::AllocUpdate, msgpack};
use floe_state::{Change, Command, Entry, Plan, Stamp, State, command::RegisterJob, plan::Stop};
use futures::FutureExt;

struct Cluster {
    state: State,
    feed: Arc<Feed>,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { state: State::default(), feed: Feed::new(State::default()) };
        for id in ["n", "other"] {
            cluster.apply(Command::RegisterNode { node: Box::new(Node { id: id.into(), ..Node::default() }) });
        }
        let job = Box::new(Job { id: "j".into(), task_groups: vec![TaskGroup::default()], ..Job::default() });
        cluster.apply(Command::RegisterJob(RegisterJob { job, submission: None, enforce_index: None, eval_priority: None }));
        cluster
    }

    fn apply(&mut self, command: Command) {
        let applied = self.state.apply(self.state.index() + 1, &Entry { stamp: Stamp::default(), command });
        self.feed.publish(&self.state, &applied.effects.changes);
    }

    fn place(&mut self, node: &str, ids: &[&str]) {
        let job = Job::clone(self.state.jobs().next().unwrap());
        let alloc = |id: &&str| Allocation { id: (*id).into(), node_id: node.into(), job_id: job.id.clone(), ..Allocation::default() };
        let placements = ids.iter().map(alloc).collect();
        self.apply(Command::Plan(Box::new(Plan { job: Some(Box::new(job)), placements, ..Plan::default() })));
    }

    fn report(&mut self, id: &str, client_status: AllocClientStatus) {
        let updates = vec![AllocUpdate { id: id.into(), node_id: "n".into(), client_status, ..AllocUpdate::default() }];
        self.apply(Command::UpdateAllocs { updates });
    }
}

fn decode_frames<T: serde::de::DeserializeOwned>(chunk: &[u8]) -> Vec<T> {
    let mut deframer = Deframer::default();
    deframer.push(chunk);
    std::iter::from_fn(|| deframer.next_frame().unwrap()).map(|frame| msgpack::from_slice(&frame).unwrap()).collect()
}

fn describe(frame: DesiredFrame) -> String {
    match frame {
        DesiredFrame { job: Some(job), .. } => format!("job {}", job.id),
        DesiredFrame { alloc: Some(alloc), .. } => format!("{} {}", alloc.desired_status, alloc.id),
        DesiredFrame { allocs: Some(allocs), .. } => format!("list of {}", allocs.len()),
        DesiredFrame { removed, .. } => format!("removed {removed:?}"),
    }
}

#[test]
fn only_changes_by_the_servers_wake_a_stream_and_are_sent() {
    let (mut cluster, node, encoder) = (Cluster::new(), NodeId::new("n"), Encoder::default());
    cluster.place("n", &["a", "b"]);
    let (inbox, mut sent) = (cluster.feed.subscribe(node.clone()), SentAllocs::new([("gone".into(), 1)].into(), 0));
    assert!(sent.compare_all(&cluster.state, &node, Timestamp(0)));
    let mut next = || {
        let (state, ids) = inbox.take();
        assert!(sent.compare_some(&state, &node, ids.unwrap(), Timestamp(0)));
        decode_frames(&encoder.encode(&mut sent, true).unwrap()).into_iter().map(describe).collect::<Vec<_>>()
    };
    assert_eq!(next(), ["job j", "run a", "run b", "list of 2"]);
    cluster.place("other", &["x"]);
    cluster.report("a", AllocClientStatus::Running);
    assert!(inbox.changed().now_or_never().is_none());
    cluster.apply(Command::Plan(Box::new(Plan { stops: vec![Stop { id: "a".into(), ..Stop::default() }], ..Plan::default() })));
    assert!(inbox.changed().now_or_never().is_some());
    assert_eq!(next(), ["job j", "stop a", "removed []"]);
    cluster.report("a", AllocClientStatus::Complete);
    cluster.apply(Command::Collect { evals: Vec::new(), allocs: vec!["a".into()], jobs: Vec::new(), deployments: Vec::new() });
    assert_eq!(next(), [r#"removed ["a"]"#]);
}

#[test]
fn a_released_client_gets_the_whole_list_and_each_job() {
    let (mut cluster, node) = (Cluster::new(), NodeId::new("n"));
    cluster.place("n", &["a"]);
    let known = [(AllocId::new("a"), cluster.state.index())].into();
    let mut sent = SentAllocs::new(known, cluster.state.index() + 1);
    assert!(!sent.compare_all(&cluster.state, &node, Timestamp(0)), "this server is behind the node");
    cluster.place("n", &["b"]);
    assert!(sent.compare_all(&cluster.state, &node, Timestamp(0)));
    let update: Desired = decode_frames(&Encoder::default().encode(&mut sent, false).unwrap()).pop().unwrap();
    assert_eq!((update.allocs.len(), update.changed), (2, vec![Allocation::clone(cluster.state.alloc(&"b".into()).unwrap())]));
}

#[test]
fn a_node_that_has_seen_lost_entries_gets_updates_after_a_rewind() {
    let (mut cluster, node) = (Cluster::new(), NodeId::new("n"));
    cluster.place("n", &["a"]);
    let mut sent = SentAllocs::new([].into(), cluster.state.index() + 100);
    assert!(sent.next_update(&cluster.state, &node, Timestamp(0)).is_none());
    sent.rewind_to(&cluster.state);
    let update = sent.next_update(&cluster.state, &node, Timestamp(0)).unwrap();
    assert_eq!((update.index, update.changed.len()), (cluster.state.index(), 1));
}

#[test]
fn a_stream_that_falls_behind_or_misses_entries_compares_everything() {
    let mut cluster = Cluster::new();
    let inbox = cluster.feed.subscribe("n".into());
    cluster.place("n", &["a"]);
    let mut queued_after = |changes: Vec<Change>| {
        inbox.take();
        let stops = vec![Stop { id: "a".into(), ..Stop::default() }];
        let mut state = cluster.state.clone();
        let command = Command::Plan(Box::new(Plan { stops, ..Plan::default() }));
        state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
        cluster.feed.publish(&state, &changes);
        let queued = inbox.take().1.map(|ids| ids.len());
        // The next entry stops the running allocation again.
        cluster.apply(Command::UpdateEvals { evals: Vec::new() });
        queued
    };
    assert_eq!(queued_after(vec![Change::Alloc("a".into()); MAX_QUEUED]), Some(MAX_QUEUED));
    assert_eq!(queued_after(vec![Change::Alloc("a".into()); MAX_QUEUED + 1]), None);
    assert_eq!(queued_after(vec![Change::Everything]), None);
}
