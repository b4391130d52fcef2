//! After any history, the derived indexes equal a full recount of the rows.

use crate::support::{StateMachine, alloc, job, key, node};
use floe_model::{
    AllocClientStatus, Allocation, Deployment, Job, JobType, NodeId, NodeStatus,
    alloc::AllocDeploymentStatus,
    deployment::DeploymentState,
    job::{JobSummary, TaskGroupSummary},
};
use floe_state::{
    Command, Plan, State,
    command::{AllocUpdate, NodeStatusUpdate},
    fit::Usage,
    plan::Stop,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

const STATUSES: [AllocClientStatus; 5] = [
    AllocClientStatus::Pending,
    AllocClientStatus::Running,
    AllocClientStatus::Complete,
    AllocClientStatus::Failed,
    AllocClientStatus::Unknown,
];

/// A generated event. Small numbers select nodes, jobs, ports and existing allocations.
#[derive(Clone, Debug)]
enum Event {
    Node { n: u8, reserved: &'static str },
    Down(u8),
    Purge(u8),
    Register { j: u8, count: i64 },
    Deregister { j: u8, purge: bool },
    Place { j: u8, n: u8, port: u8, two: bool, deploy: bool },
    Replace { nth: usize, n: u8, cpu: i64 },
    Stop { nth: usize, lost: bool },
    Report { nth: usize, status: usize, healthy: Option<bool> },
    Collect,
}

fn any_event() -> impl Strategy<Value = Event> {
    let nth = || 0..40usize;
    prop_oneof![
        2 => (0..3u8, prop::sample::select(vec!["", "20001", "20000-20001,22"])).prop_map(|(n, reserved)| Event::Node { n, reserved }),
        1 => (0..3u8).prop_map(Event::Down),
        1 => (0..3u8).prop_map(Event::Purge),
        2 => (0..2u8, 0..4i64).prop_map(|(j, count)| Event::Register { j, count }),
        1 => (0..2u8, any::<bool>()).prop_map(|(j, purge)| Event::Deregister { j, purge }),
        6 => (0..2u8, 0..3u8, 0..4u8, any::<bool>(), any::<bool>())
            .prop_map(|(j, n, port, two, deploy)| Event::Place { j, n, port, two, deploy }),
        2 => (nth(), 0..3u8, 0..500i64).prop_map(|(nth, n, cpu)| Event::Replace { nth, n, cpu }),
        3 => (nth(), any::<bool>()).prop_map(|(nth, lost)| Event::Stop { nth, lost }),
        6 => (nth(), 0..STATUSES.len(), any::<Option<bool>>()).prop_map(|(nth, status, healthy)| Event::Report { nth, status, healthy }),
        1 => Just(Event::Collect),
    ]
}

fn test_job(j: u8, count: i64) -> Job {
    let mut j = job(&format!("j{j}"), if j == 0 { JobType::Service } else { JobType::Batch });
    j.task_groups[0].count = Some(count);
    j
}

fn nth(m: &StateMachine, nth: usize) -> Option<Allocation> {
    let all: Vec<_> = m.state.allocs().collect();
    all.get(nth % all.len().max(1)).map(|a| (***a).clone())
}

fn apply_event(m: &mut StateMachine, event: &Event) {
    let command = match event {
        Event::Node { n, reserved } => {
            let mut node = node(&format!("n{n}"));
            node.reserved_resources.networks.reserved_host_ports = (*reserved).to_owned();
            Command::RegisterNode { node: Box::new(node) }
        }
        Event::Down(n) => {
            let update = NodeStatusUpdate { id: format!("n{n}").into(), status: NodeStatus::Down, message: String::new() };
            Command::UpdateNodeStatus { updates: vec![update] }
        }
        Event::Purge(n) => Command::DeleteNodes { ids: vec![format!("n{n}").into()] },
        Event::Register { j, count } => return drop(m.register(test_job(*j, *count))),
        Event::Deregister { j, purge } => Command::DeregisterJob { key: key(&format!("j{j}")), purge: *purge, no_shutdown_delay: false },
        Event::Place { j, n, port, two, deploy } => return place(m, *j, *n, *port, *two, *deploy),
        Event::Replace { nth: i, n, cpu } => {
            let Some(mut row) = nth(m, *i) else { return };
            // This may move the allocation to another node. No scheduler does that, but the old node's index must still drop the row.
            row.node_id = format!("n{n}").into();
            row.allocated_resources.tasks.get_mut("server").unwrap().cpu.cpu_shares = *cpu;
            Command::Plan(Box::new(Plan { placements: vec![row], ..Plan::default() }))
        }
        Event::Stop { nth: i, lost } => {
            let Some(row) = nth(m, *i) else { return };
            let stop = Stop { id: row.id, client_status: lost.then_some(AllocClientStatus::Lost), ..Stop::default() };
            Command::Plan(Box::new(Plan { stops: vec![stop], ..Plan::default() }))
        }
        Event::Report { nth: i, status, healthy } => {
            let Some(row) = nth(m, *i) else { return };
            let health = AllocDeploymentStatus { healthy: *healthy, ..AllocDeploymentStatus::default() };
            let update = AllocUpdate {
                id: row.id,
                node_id: row.node_id,
                client_status: STATUSES[*status],
                deployment_status: Some(health),
                ..AllocUpdate::default()
            };
            Command::UpdateAllocs { updates: vec![update] }
        }
        Event::Collect => {
            let (evals, allocs) = (m.state.evals().map(|e| e.id.clone()).collect(), m.state.allocs().map(|a| a.id.clone()).collect());
            Command::Collect { evals, allocs, jobs: m.state.jobs().map(|j| j.key()).collect(), deployments: vec![] }
        }
    };
    m.run(command);
}

/// Places one or two allocations, optionally in the job's deployment. The deployment never completes, because its desired total is
/// unreachable.
fn place(m: &mut StateMachine, j: u8, n: u8, port: u8, two: bool, deploy: bool) {
    let (job, at) = (test_job(j, 1), m.state.index());
    let id = format!("d{j}");
    let deployment = (deploy && m.state.deployment(&id.as_str().into()).is_none()).then(|| Deployment {
        id: id.as_str().into(),
        namespace: "default".into(),
        job_id: job.id.clone(),
        task_groups: [("web".to_owned(), DeploymentState { desired_total: i64::MAX, ..DeploymentState::default() })].into(),
        ..Deployment::default()
    });
    let build = |i: u32| Allocation {
        node_id: format!("n{n}").into(),
        deployment_id: if deploy { id.as_str().into() } else { "".into() },
        ..alloc(&format!("a{at}-{i}"), &job, u32::from(port) + i)
    };
    let placements = (0..=u32::from(two)).map(build).collect();
    let job = m.state.job(&job.key()).map(|j| Box::new((**j).clone()));
    m.run(Command::Plan(Box::new(Plan { job, placements, deployment, ..Plan::default() })));
}

/// Recomputes a node's usage from its allocations.
fn recount_usage(state: &State, id: &NodeId) -> Usage {
    let mut usage = state.node(id).map_or_else(Usage::default, |n| Usage::of_node(n));
    state.allocs().filter(|a| a.node_id == *id && !a.is_terminal()).for_each(|a| usage.add(a));
    usage
}

/// Recomputes a job's summary from its allocations, without queued counts.
fn recount_summary(state: &State, job: &Job) -> JobSummary {
    let mut groups: BTreeMap<String, TaskGroupSummary> = job.task_groups.iter().map(|g| (g.name.clone(), Default::default())).collect();
    let mut modify_index = job.modify_index;
    for alloc in state.allocs().filter(|a| a.job_id == job.id) {
        modify_index = modify_index.max(alloc.modify_index);
        let counts = groups.entry(alloc.task_group.clone()).or_default();
        match alloc.client_status {
            AllocClientStatus::Pending => counts.starting += 1,
            AllocClientStatus::Running => counts.running += 1,
            AllocClientStatus::Complete => counts.complete += 1,
            AllocClientStatus::Failed => counts.failed += 1,
            AllocClientStatus::Lost => counts.lost += 1,
            AllocClientStatus::Unknown => counts.unknown += 1,
        }
    }
    JobSummary {
        job_id: job.id.clone(),
        namespace: job.namespace.clone(),
        summary: groups,
        create_index: job.create_index,
        modify_index,
        children: Some(floe_model::job::JobChildrenSummary::default()),
    }
}

fn check(state: &State) {
    for id in ["n0", "n1", "n2"].map(NodeId::from) {
        assert_eq!(state.usage_of_node(&id).cloned().unwrap_or_default(), recount_usage(state, &id), "usage of {id}");
        let mut expected: Vec<_> = state.allocs().filter(|a| a.node_id == id).map(|a| a.id.clone()).collect();
        expected.sort();
        assert_eq!(state.allocs_of_node(&id).map(|a| a.id.clone()).collect::<Vec<_>>(), expected, "allocations of {id}");
    }
    for d in state.deployments().filter(|d| d.is_active()) {
        let healthy = state.allocs().filter(|a| a.deployment_id == d.id && a.is_healthy() && !a.is_terminal()).count();
        assert_eq!(usize::try_from(d.task_groups["web"].healthy_allocs), Ok(healthy), "healthy of {}", d.id);
    }
    for job in state.jobs() {
        assert_eq!(state.job_summary(&job.key()), Some(recount_summary(state, job)));
        assert_eq!(state.allocs_of_job(&job.key()).count(), state.allocs().filter(|a| a.job_id == job.id).count());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn derived_indexes_match_a_recount(events in prop::collection::vec(any_event(), 0..60)) {
        let mut m = StateMachine::default();
        for n in 0..2 {
            apply_event(&mut m, &Event::Node { n, reserved: "" });
            apply_event(&mut m, &Event::Register { j: n, count: 1 });
        }
        for event in &events {
            apply_event(&mut m, event);
            check(&m.state);
        }
        let decoded = State::decode(&m.state.encode()).unwrap();
        check(&decoded);
        assert_eq!(decoded.table_digests(), m.state.table_digests());
        assert_eq!(decoded.digest(), m.state.digest());
    }
}
