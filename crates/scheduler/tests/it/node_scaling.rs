//! The node autoscaler's decisions, with the real state and scheduler and an in-memory machine provider.

use crate::support::{World, constraint, job, node};
use floe_control::autoscaler::{
    CheckResult,
    machines::{ListedServer, Listing, Round, Step},
    pools::{self, PoolScaler},
    schedule,
};
use floe_model::{
    AllocClientStatus, Job, JobType, Node, NodeStatus,
    node::HostVolumeInfo,
    scaling::{MachineState, PoolPolicy, PoolScaling, Query},
};
use floe_scheduler::capacity::{extra_nodes, fits_without};
use floe_state::{
    Command, Outcome,
    command::Refusal,
    drain::DrainChange,
    machines::{MachineAction, MachineChange, MachineRefusal},
    tokens::JoinRole,
};
use serde_json::{Value, json};

const POOL: &str = "workers";

fn worker(i: usize) -> Node {
    Node { node_pool: POOL.to_owned(), ..node(i) }
}

/// A service whose allocations take `tenths` of a node's memory each.
fn sized_job(id: &str, count: i64, tenths: i64) -> Job {
    let mut job = Job { node_pool: POOL.to_owned(), ..job(id, JobType::Service, count) };
    job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = Some(800 * tenths);
    job
}

fn nodes_needed_check() -> Value {
    json!({ "query": "nodes-needed", "query_window": "10s", "strategy": { "pass-through": {} } })
}

fn fixed_value_check(value: u64) -> Value {
    json!({ "strategy": { "fixed-value": { "value": value } } })
}

fn policy(bounds: (usize, usize), check: Value, mut target: Value) -> PoolPolicy {
    target["command"] = json!("/bin/target");
    PoolPolicy::parse(POOL, bounds, json!({ "cooldown": "0s", "check": { "c": check }, "target": { "exec": target } })).unwrap()
}

/// An autoscaled node pool. Machine `i` is named `m{i}`, and its node `n{i}`. `servers` lists the machines that exist at the provider.
struct Pool {
    w: World,
    policy: PoolPolicy,
    scaler: PoolScaler,
    servers: Vec<String>,
    created: usize,
    reports: Vec<String>,
}

impl Pool {
    fn new(bounds: (usize, usize), check: Value) -> Self {
        let w = World::with_nodes(0).upgraded();
        Self { scaler: PoolScaler::new(w.now), w, policy: policy(bounds, check, json!({})), servers: vec![], created: 0, reports: vec![] }
    }

    /// A pool with `count` joined machines.
    fn with_machines(count: usize) -> Self {
        let mut pool = Self::new((0, 9), fixed_value_check(count as u64));
        pool.run_rounds(1);
        (1..=count).for_each(|i| pool.join(worker(i)));
        pool.run_rounds(1);
        pool
    }

    fn record(&self) -> PoolScaling {
        self.w.state.pool_scaling(POOL).map(|row| (**row).clone()).unwrap_or_default()
    }

    fn apply_action(&mut self, machine: &str, action: MachineAction) -> Outcome {
        let change = MachineChange { pool: POOL.to_owned(), machine: machine.to_owned(), action, message: String::new(), error: false };
        self.w.run(Command::Machine(Box::new(change)))
    }

    fn reserve(&mut self, name: &str, limit: usize) -> Outcome {
        let expires = self.w.now.plus(self.policy.join_timeout);
        self.apply_action(name, MachineAction::Reserve { limit, token_hash: name.to_owned(), expires })
    }

    fn join(&mut self, node: Node) {
        let (hash, id) = (node.id.as_str().replace('n', "m"), node.id.to_string());
        assert_eq!(self.w.run(Command::UseJoinToken { hash, role: JoinRole::Client, id }), Outcome::Done);
        self.w.add_node(node);
    }

    fn submit(&mut self, job: &Job) {
        self.w.register(job);
        self.w.process_due_evals();
    }

    fn plan(&mut self) -> Vec<Step> {
        let (view, now, record) = (&self.w.state, self.w.now, self.record());
        let servers = self.servers.iter().map(|name| ListedServer { id: name.clone(), machine: name.clone(), is_foreign: false }).collect();
        let active = schedule::in_effect(self.policy.policy.clone(), now);
        let extra = extra_nodes(view, POOL, Some(&worker(0)), 20, now);
        let value = |query: &Query| {
            if let Query::Pool(metric) = query { Ok(pools::measure(view, POOL, *metric, extra)).into() } else { CheckResult::default() }
        };
        let results: Vec<CheckResult> = active.checks.iter().map(|check| value(&check.query)).collect();
        let round = Round { view, policy: &self.policy, record: &record, listing: &Listing { at: now, servers }, now };
        self.scaler.plan(round, &active, &results, &|nodes| fits_without(view, nodes, now))
    }

    /// Runs `count` autoscaler rounds, ten seconds apart. Nodes without allocations finish draining in between.
    fn run_rounds(&mut self, count: usize) {
        for _ in 0..count {
            self.w.advance_clock(10);
            for step in self.plan() {
                match step {
                    Step::Change(apply_action) => assert_eq!(self.w.run(Command::Machine(Box::new(apply_action))), Outcome::Done),
                    Step::Report { message, .. } => self.reports.push(message),
                    Step::Delete(id) => self.servers.retain(|name| *name != id),
                    Step::Create { limit, .. } => {
                        self.created += 1;
                        let name = format!("m{}", self.created);
                        assert_eq!(self.reserve(&name, limit), Outcome::Done);
                        self.apply_action(&name, MachineAction::Created { server_id: name.clone() });
                        self.servers.push(name);
                    }
                }
            }
            floe_control::drain::steps(&self.w.state, self.w.now).into_iter().for_each(|command| drop(self.w.run(command)));
        }
    }

    fn has_reported(&self, text: &str) -> bool {
        self.reports.iter().any(|report| report.contains(text))
    }
}

#[test]
fn blocked_placements_create_the_needed_machines_once() {
    let mut pool = Pool::new((0, 9), nodes_needed_check());
    pool.submit(&sized_job("web", 5, 4));
    pool.run_rounds(5);
    assert_eq!(pool.created, 3);
    // The scheduler has not seen the new nodes yet.
    for i in 1..=3 {
        pool.join(worker(i));
        pool.run_rounds(2);
    }
    pool.w.process_blocked_evals();
    pool.run_rounds(3);
    assert_eq!((pool.created, pool.w.live_allocs("web").len(), pool.servers.len()), (3, 5, 3));
}

#[test]
fn infeasible_work_creates_no_machines() {
    let mut pool = Pool::new((0, 9), nodes_needed_check());
    pool.submit(&sized_job("huge", 1, 11));
    pool.submit(&Job { constraints: vec![constraint("${attr.kernel.name}", "=", "plan9")], ..sized_job("picky", 1, 1) });
    pool.submit(&Job { node_pool: "other".to_owned(), ..sized_job("elsewhere", 1, 1) });
    pool.submit(&Job { job_type: JobType::System, ..sized_job("daemon", 1, 3) });
    pool.submit(&sized_job("too-big-beside-the-daemon", 1, 8));
    pool.run_rounds(2);
    assert_eq!(pool.created, 0);
}

#[test]
fn allocated_capacity_counts_booting_machines() {
    let mut pool = Pool::with_machines(2);
    pool.submit(&sized_job("web", 2, 9));
    let check = json!({ "query": "percentage-allocated_memory", "strategy": { "target-value": { "target": 60 } } });
    pool.policy = policy((0, 9), check, json!({}));
    pool.run_rounds(5);
    assert_eq!(pool.created, 3);
}

#[test]
fn max_counts_every_machine_and_unrecorded_server() {
    let mut pool = Pool::new((0, 3), fixed_value_check(9));
    pool.servers.push("by-hand".to_owned());
    pool.reserve("of-an-earlier-leader", 1);
    pool.run_rounds(3);
    assert!(pool.created == 1 && pool.has_reported("at its max of 3"));
    assert_eq!(pool.reserve("late", 2), Outcome::Refused(Refusal::Machine(MachineRefusal::Limit(2))));
    // An earlier leader's create request completes after its machine was abandoned.
    pool.run_rounds(20);
    assert!(!pool.record().machines.contains_key("of-an-earlier-leader"));
    pool.servers.push("of-an-earlier-leader".to_owned());
    pool.run_rounds(1);
    assert_eq!(pool.servers, ["by-hand", "m1", "m2"]);
}

#[test]
fn machines_that_never_join_are_deleted_and_scale_out_backs_off() {
    let mut pool = Pool::new((1, 1), nodes_needed_check());
    pool.run_rounds(63);
    assert!(pool.servers.is_empty() && pool.w.state.join_token("m1").is_none() && pool.has_reported("not scaling out for 10m"));
    pool.run_rounds(60);
    assert_eq!(pool.servers, ["m2"]);
    pool.join(Node { node_pool: "default".to_owned(), ..node(2) });
    pool.run_rounds(6);
    assert!(pool.servers.is_empty() && pool.has_reported("not scaling out for 20m"), "{:?}", pool.reports);
}

#[test]
fn selectors_choose_the_node_to_drain() {
    for (selector, drained) in [("least_busy", "m2"), ("oldest_create_index", "m1"), ("newest_create_index", "m3"), ("empty", "")] {
        let mut pool = Pool::with_machines(3);
        // Each job starts on the only node that is eligible.
        for (i, tenths) in [(1, 2), (2, 1), (3, 3)] {
            for n in 1..=3 {
                pool.w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: worker(n).id, eligible: n == i })));
            }
            pool.submit(&sized_job(&format!("job{i}"), 1, tenths));
        }
        (1..=3).for_each(|n| drop(pool.w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: worker(n).id, eligible: true })))));
        pool.policy = policy((0, 9), fixed_value_check(2), json!({ "node_selector_strategy": selector }));
        pool.run_rounds(3);
        let draining: String =
            pool.record().machines.into_iter().filter(|(_, m)| m.state == MachineState::Draining).map(|(n, _)| n).collect();
        assert_eq!((draining.as_str(), pool.servers.len()), (drained, 3), "{selector}");
    }
}

#[test]
fn node_stays_while_its_work_fits_nowhere_else() {
    let mut pool = Pool::with_machines(2);
    pool.submit(&sized_job("web", 2, 6));
    pool.w.report_running("web", Some(true));
    pool.policy = policy((1, 9), fixed_value_check(0), json!({}));
    pool.run_rounds(3);
    assert!(pool.record().active() == 2 && pool.has_reported("would not fit"));
    pool.w.deregister("web", false);
    let allocs = pool.w.live_allocs("web");
    pool.w.process_due_evals();
    allocs.iter().for_each(|alloc| pool.w.report_alloc(alloc, AllocClientStatus::Complete, None));
    pool.run_rounds(6);
    assert_eq!((pool.servers.len(), pool.w.state.nodes().count()), (1, 1));
    assert!(pool.w.state.is_agent_revoked("n1"));
}

#[test]
fn a_node_with_a_host_volume_is_never_deleted() {
    let with_volume = Node { host_volumes: [("data".to_owned(), HostVolumeInfo::default())].into(), ..worker(1) };
    let mut pool = Pool::with_machines(1);
    pool.policy = policy((0, 9), fixed_value_check(0), json!({}));
    pool.run_rounds(1);
    // The volume appears after the drain, while the delete command is in flight.
    pool.w.add_node(with_volume);
    let refusal = Outcome::Refused(Refusal::Machine(MachineRefusal::HasVolume("data".to_owned())));
    assert_eq!(pool.apply_action("m1", MachineAction::Delete { timed_out: false }), refusal);
    pool.run_rounds(3);
    assert!(pool.w.state.node(&"n1".into()).unwrap().is_schedulable() && pool.has_reported("has the host volume"));
    pool.w.set_node_status("n1", NodeStatus::Down);
    pool.w.advance_clock(7200);
    pool.run_rounds(3);
    pool.w.run(Command::DeleteNodes { ids: vec!["n1".into()] });
    pool.run_rounds(3);
    assert!(pool.servers == ["m1"] && pool.has_reported("its host volumes are unknown"));
}

#[test]
fn down_nodes_are_replaced_and_unlabelled_servers_left_alone() {
    let mut pool = Pool::with_machines(2);
    pool.w.set_node_status("n1", NodeStatus::Down);
    pool.run_rounds(3);
    assert_eq!(pool.servers, ["m1", "m2", "m3"]);
    pool.join(worker(3));
    pool.w.advance_clock(3600);
    pool.run_rounds(6);
    assert_eq!(pool.servers, ["m2", "m3"]);
    pool.servers.clear();
    pool.policy = policy((0, 9), fixed_value_check(0), json!({}));
    pool.run_rounds(6);
    assert_eq!(pool.record().count(&[MachineState::Ready]), 2);
}

#[test]
fn a_cancelled_drain_and_a_dry_run_delete_nothing() {
    let mut pool = Pool::with_machines(1);
    pool.policy = policy((0, 9), fixed_value_check(0), json!({ "dry_run": true }));
    pool.run_rounds(3);
    assert!(pool.record().active() == 1 && pool.has_reported("dry run: would remove m1"));
    let drain = MachineAction::Drain { keep: 0, deadline: pool.policy.drain_deadline, ignore_system_jobs: false };
    assert_eq!(pool.apply_action("m1", drain), Outcome::Done);
    pool.w.run(Command::Drain(Box::new(DrainChange::Cancel { node: "n1".into(), eligible: false, meta: Default::default() })));
    pool.policy.dry_run = false;
    pool.run_rounds(4);
    assert!(pool.servers == ["m1"] && pool.record().active() == 1);
}
