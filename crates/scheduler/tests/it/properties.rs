//! Invariants of every scheduling decision, for arbitrary clusters, jobs and histories.

use crate::support::{World, constraint, gpus, job, key, node, static_port, with_devices, with_new_env};
use floe_model::{
    AllocClientStatus, EvalStatus, Evaluation, Job, JobType, NodeStatus,
    group::{Spread, UpdateStrategy},
    node::SchedulingEligibility,
};
use floe_scheduler::{Decision, Request, schedule};
use floe_state::{Command, State, fit::Usage};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// An event in a cluster with one job.
#[derive(Clone, Debug)]
enum Event {
    Node { i: usize, cpu: i64, dc2: bool, windows: bool, eligible: bool, gpus: usize, all_healthy: bool },
    Down(usize),
    Purge(usize),
    Register(JobParams),
    Stop { purge: bool },
    Report { nth: usize, outcome: u8 },
    StopAlloc(usize),
    Wait(i64),
    Unblock,
    FailDeployment,
}

/// The parameters of a test job.
#[derive(Clone, Copy, Debug)]
struct JobParams {
    count: i64,
    version: u8,
    cpu: i64,
    max_parallel: i64,
    port: bool,
    distinct: bool,
    linux: bool,
    spread: bool,
    dc1: bool,
    gpus: u64,
}

impl JobParams {
    fn job(self, job_type: JobType) -> Job {
        let count = if job_type.is_system() { self.count.min(1) } else { self.count };
        let mut j = with_new_env(&job("web", job_type, count), &self.version.to_string());
        let group = &mut j.task_groups[0];
        group.tasks[0].resources.as_mut().unwrap().cpu = Some(self.cpu);
        if self.port {
            group.networks = vec![static_port("http", 8080)];
        }
        if self.distinct {
            group.constraints.push(constraint("", "distinct_hosts", "true"));
        }
        if self.linux {
            group.constraints.push(constraint("${attr.kernel.name}", "=", "linux"));
        }
        if self.spread && !job_type.is_system() {
            group.spreads.push(Spread { attribute: "${node.datacenter}".to_owned(), weight: Some(50), ..Spread::default() });
        }
        if self.dc1 {
            j.datacenters = vec!["dc1".to_owned()];
        }
        if self.gpus > 0 {
            j = with_devices(j, "nvidia/gpu", self.gpus);
        }
        if !job_type.is_batch() {
            j.update = Some(UpdateStrategy { max_parallel: Some(self.max_parallel), ..UpdateStrategy::default() });
        }
        j
    }
}

fn any_spec() -> impl Strategy<Value = JobParams> {
    let rare = || prop::bool::weighted(0.25);
    let cpu = prop_oneof![Just(300i64), Just(1500), Just(3000)];
    let gpus = prop_oneof![2 => Just(0u64), 1 => 1..3u64];
    ((0..7i64, 0..3u8, cpu, 0..4i64, gpus), (rare(), rare(), any::<bool>(), rare(), any::<bool>())).prop_map(
        |((count, version, cpu, max_parallel, gpus), (port, distinct, linux, spread, dc1))| JobParams {
            count,
            version,
            cpu,
            max_parallel,
            port,
            distinct,
            linux,
            spread,
            dc1,
            gpus,
        },
    )
}

fn any_event() -> impl Strategy<Value = Event> {
    let cpu = prop_oneof![Just(1000i64), Just(4000), Just(9000)];
    prop_oneof![
        3 => (1..6usize, cpu, any::<bool>(), prop::bool::weighted(0.2), prop::bool::weighted(0.8), 0..5usize, any::<bool>())
            .prop_map(|(i, cpu, dc2, windows, eligible, gpus, all_healthy)| Event::Node { i, cpu, dc2, windows, eligible, gpus, all_healthy }),
        1 => (1..6usize).prop_map(Event::Down),
        1 => (1..6usize).prop_map(Event::Purge),
        3 => any_spec().prop_map(Event::Register),
        1 => prop::bool::weighted(0.3).prop_map(|purge| Event::Stop { purge }),
        6 => (0..8usize, 0..6u8).prop_map(|(nth, outcome)| Event::Report { nth, outcome }),
        1 => (0..8usize).prop_map(Event::StopAlloc),
        2 => prop_oneof![Just(5i64), Just(60), Just(7200)].prop_map(Event::Wait),
        2 => Just(Event::Unblock),
        1 => Just(Event::FailDeployment),
    ]
}

fn apply_event(w: &mut World, job_type: JobType, event: &Event) {
    match event {
        Event::Node { i, cpu, dc2, windows, eligible, gpus: gpu_count, all_healthy } => {
            let mut n = node(*i);
            n.node_resources.devices = vec![gpus(*gpu_count, *all_healthy)];
            n.node_resources.cpu.cpu_shares = *cpu;
            n.datacenter = if *dc2 { "dc2" } else { "dc1" }.to_owned();
            n.attributes.insert("kernel.name".to_owned(), if *windows { "windows" } else { "linux" }.to_owned());
            n.scheduling_eligibility = if *eligible { SchedulingEligibility::Eligible } else { SchedulingEligibility::Ineligible };
            w.add_node(n);
        }
        Event::Down(i) => w.set_node_status(&format!("n{i}"), NodeStatus::Down),
        Event::Purge(i) => _ = w.run(Command::DeleteNodes { ids: vec![format!("n{i}").as_str().into()] }),
        Event::Register(spec) => w.register(&spec.job(job_type)),
        Event::Stop { purge } => w.deregister("web", *purge),
        Event::Report { nth, outcome } => {
            let allocs: Vec<_> = w.state.allocs_of_job(&key("web")).filter(|a| !a.client_status.is_terminal()).cloned().collect();
            let Some(alloc) = allocs.get(nth % allocs.len().max(1)) else { return };
            let (status, healthy) = match outcome {
                0 | 1 => (AllocClientStatus::Running, Some(true)),
                2 => (AllocClientStatus::Running, Some(false)),
                3 => (AllocClientStatus::Running, None),
                4 => (AllocClientStatus::Failed, None),
                _ => (AllocClientStatus::Complete, None),
            };
            w.report_alloc(&alloc.clone(), status, healthy);
        }
        Event::StopAlloc(nth) => {
            let live = w.live_allocs("web");
            if let Some(alloc) = live.get(nth % live.len().max(1)) {
                w.run(Command::StopAlloc { id: alloc.id.clone(), no_shutdown_delay: false });
            }
        }
        Event::Wait(seconds) => w.advance_clock(*seconds),
        Event::Unblock => unblock_all(w),
        Event::FailDeployment => {
            let active = w.state.latest_deployment(&key("web")).filter(|d| d.is_active()).map(|d| d.id.clone());
            if let Some(id) = active {
                let status = floe_model::deployment::DeploymentStatus::Failed;
                w.run(Command::UpdateDeployment { id, status, description: "test".to_owned() });
            }
        }
    }
}

fn unblock_all(w: &mut World) {
    let blocked: Vec<Evaluation> = w.state.evals().filter(|e| e.status == EvalStatus::Blocked).map(|e| (**e).clone()).collect();
    for eval in blocked {
        process_and_check(w, &eval);
    }
}

/// Processes an evaluation and checks all invariants of the decision.
fn process_and_check(w: &mut World, eval: &Evaluation) {
    let seed = w.seed();
    let decision = schedule(Request { view: &w.state, eval, now: w.now, seed });
    assert_eq!(decision, schedule(Request { view: &w.state, eval, now: w.now, seed }), "not deterministic");
    assert_eq!(decision, w.decide_with(eval, seed), "the decision depends on the cache");
    check_plan(&w.state, &decision);
    for blocked in decision.plan.on_commit.iter().filter(|e| e.status == EvalStatus::Blocked) {
        // A blocked evaluation must record the current index, or the servers would treat every earlier change as new and keep unblocking
        // it.
        assert_eq!(blocked.snapshot_index, w.state.index());
    }
    let before = w.state.clone();
    // Panics if a node is rejected: a plan made from the current state must always fit it.
    w.apply(&decision.plan);
    check_state(&before, &w.state);
    let again_seed = w.seed();
    let again = schedule(Request { view: &w.state, eval, now: w.now, seed: again_seed });
    let describe = |state, d| crate::support::transcript(state, eval, d, w.now);
    let is_noop = again.plan.is_empty() && again.plan.evals.is_empty();
    assert!(is_noop, "not idempotent:\n{}after\n{}", describe(&w.state, &again), describe(&before, &decision));
}

/// Checks that placements are feasible, and that the update respects `max_parallel`.
fn check_plan(state: &State, decision: &Decision) {
    let plan = &decision.plan;
    let job = plan.job.as_deref();
    for p in plan.placements.iter().filter(|p| state.alloc(&p.id).is_none()) {
        let (job, node) = (p.job.as_deref().or(job).unwrap(), state.node(&p.node_id).unwrap());
        let requested = job.task_groups[0].tasks[0].resources.as_ref().unwrap().devices.iter().filter_map(|d| d.count).sum::<u64>();
        let assigned: Vec<_> = p.allocated_resources.tasks["task"].devices.iter().flat_map(|d| &d.device_ids).collect();
        assert_eq!(assigned.len() as u64, requested, "wrong number of devices");
        let is_healthy = |id: &String| node.node_resources.devices.iter().flat_map(|d| &d.instances).any(|i| i.id == *id && i.healthy);
        assert!(assigned.iter().all(|id| is_healthy(id)), "assigned a missing or unhealthy device");
        assert!(node.is_schedulable(), "placed on an unschedulable node");
        assert!(job.datacenters.iter().any(|dc| dc == "*" || *dc == node.datacenter), "placed outside the job's datacenters");
        let constraints = &job.group(&p.task_group).unwrap().constraints;
        if constraints.iter().any(|c| c.l_target.contains("kernel")) {
            assert_eq!(node.attributes["kernel.name"], "linux", "placed against a constraint");
        }
    }
    if let Some(max) = job.filter(|j| j.job_type == JobType::Service).and_then(|j| j.task_groups[0].update.as_ref()?.max_parallel)
        && max > 0
    {
        let replaced = plan.stops.iter().filter(|s| s.description.starts_with("replaced by")).count();
        assert!(i64::try_from(replaced).unwrap() <= max, "{replaced} replaced at once, {max} allowed");
    }
    for stop in &plan.stops {
        assert!(state.alloc(&stop.id).is_some(), "stops an unknown allocation");
    }
}

/// Checks that no node is overcommitted, and that the group stays within its count and has unique names.
fn check_state(before: &State, state: &State) {
    for node in state.nodes() {
        // Recompute the usage, so that the check does not rely on the state's own accounting.
        let count = |s: &State| {
            let mut usage = Usage::of_node(node);
            s.allocs_of_node(&node.id).filter(|a| !a.is_terminal()).for_each(|a| usage.add(a));
            usage
        };
        let (usage_before, usage_after) = (count(before), count(state));
        // A node that shrank may be overcommitted, but no plan may make that worse.
        if usage_after.check(node).is_err() {
            assert!(usage_before.check(node).is_err() && usage_after.count() <= usage_before.count(), "made node {} overfull", node.id);
        }
    }
    let Some(job) = state.job(&key("web")).filter(|j| !j.stop) else { return };
    let live: Vec<_> = state.allocs_of_job(&key("web")).filter(|a| !a.is_terminal()).collect();
    let names: BTreeSet<_> = live.iter().map(|a| if job.job_type.is_system() { a.node_id.to_string() } else { a.name.clone() }).collect();
    assert_eq!(names.len(), live.len(), "a name is used twice: {:#?}", live.iter().map(|a| &a.name).collect::<Vec<_>>());
    if !job.job_type.is_system() {
        assert!(live.len() <= job.task_groups[0].count() as usize, "{} live, {} wanted", live.len(), job.task_groups[0].count());
    }
}

proptest! {
    #[test]
    fn every_decision_in_a_random_history_keeps_the_invariants(
        seed in any::<u64>(),
        job_type in prop::sample::select(JobType::ALL),
        events in prop::collection::vec(any_event(), 1..40),
    ) {
        let mut w = World::with_nodes(3).seeded(seed).upgraded();
        for event in &events {
            apply_event(&mut w, job_type, event);
            let mut remaining = 100;
            while let Some(eval) = w.due_evals().first().cloned() {
                process_and_check(&mut w, &eval);
                remaining -= 1;
                prop_assert!(remaining > 0, "the cluster does not converge");
            }
        }
    }

    #[test]
    fn indexes_are_the_lowest_when_nothing_fails(counts in prop::collection::vec(0..12i64, 1..8)) {
        let mut w = World::with_nodes(4);
        for count in counts {
            w.register(&crate::support::service(count));
            w.process_due_evals();
            w.report_running("web", Some(true));
            w.process_due_evals();
            let mut indexes: Vec<_> = w.live_allocs("web").iter().map(|a| a.index().unwrap()).collect();
            indexes.sort_unstable();
            prop_assert_eq!(indexes, (0..u32::try_from(count).unwrap()).collect::<Vec<_>>());
        }
    }
}

#[test]
fn giving_up_fails_the_evaluation_and_leaves_a_blocked_one() {
    let mut w = World::with_nodes(1);
    // 500 MHz each: eight of nine fit on the node.
    w.register(&crate::support::service(9));
    let eval = w.due_evals().first().cloned().unwrap();
    let pending = w.decide(&eval).plan;
    let evals = floe_scheduler::give_up(&eval, &pending, (1, 2));
    let [failed, blocked] = evals.as_slice() else { panic!("{evals:?}") };
    assert_eq!((failed.status, &failed.id, &failed.blocked_eval), (EvalStatus::Failed, &eval.id, &blocked.id));
    assert_eq!(failed.status_description, "gave up after 5 plan conflicts");
    assert_eq!(
        (blocked.status, blocked.triggered_by.as_str(), &blocked.previous_eval),
        (EvalStatus::Blocked, "max-plan-attempts", &eval.id)
    );
    assert_eq!((&blocked.queued_allocations, blocked.snapshot_index), (&[("g".to_owned(), 9)].into(), w.state.index()));
    let queued = |w: &World| w.state.job_summary(&key("web")).unwrap().summary["g"].queued;
    w.run(Command::UpdateEvals { evals });
    assert_eq!(queued(&w), 9, "nothing is placed yet");
    w.process_blocked_evals();
    assert_eq!((w.live_allocs("web").len(), queued(&w)), (8, 1));
}

#[test]
fn a_system_update_continues_when_the_node_of_its_batch_goes_down() {
    let spec = JobParams {
        count: 1,
        version: 0,
        cpu: 300,
        max_parallel: 1,
        port: false,
        distinct: false,
        linux: false,
        spread: false,
        dc1: false,
        gpus: 0,
    };
    let mut w = World::with_nodes(3).upgraded();
    w.register(&spec.job(JobType::System));
    w.process_due_evals();
    w.report_running("web", Some(true));
    w.register(&JobParams { version: 1, ..spec }.job(JobType::System));
    w.process_due_evals();
    let updated = |w: &World| w.live_allocs("web").iter().find(|a| a.job.as_ref().unwrap().version == 1).map(|a| a.node_id.clone());
    let first = updated(&w).unwrap();
    w.set_node_status(first.as_str(), NodeStatus::Down);
    w.process_due_evals();
    assert!(updated(&w).is_some_and(|next| next != first));
}

#[test]
fn the_version_before_a_failed_update_is_replaced_in_its_own_datacenters() {
    let spec = JobParams {
        count: 2,
        version: 0,
        cpu: 300,
        max_parallel: 1,
        port: false,
        distinct: false,
        linux: false,
        spread: false,
        dc1: true,
        gpus: 0,
    };
    let mut w = World::with_nodes(1).upgraded();
    w.add_node(floe_model::Node { datacenter: "dc2".to_owned(), ..node(5) });
    w.register(&spec.job(JobType::Service));
    w.process_due_evals();
    w.report_running("web", Some(true));
    w.register(&Job { datacenters: vec!["dc2".to_owned()], ..JobParams { version: 1, ..spec }.job(JobType::Service) });
    w.process_due_evals();
    apply_event(&mut w, JobType::Service, &Event::FailDeployment);
    w.process_due_evals();
    let old = |w: &World| w.live_allocs("web").into_iter().filter(|a| a.job.as_ref().unwrap().version == 0).collect::<Vec<_>>();
    let stopped = old(&w)[0].id.clone();
    w.run(Command::StopAlloc { id: stopped.clone(), no_shutdown_delay: false });
    w.process_due_evals();
    let replacement = old(&w).into_iter().find(|a| a.previous_allocation == stopped).unwrap();
    assert_eq!(w.state.node(&replacement.node_id).unwrap().datacenter, "dc1");
}
