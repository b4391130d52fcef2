//! Whether the sites that the inventory names would survive the loss of any one host. The prediction is that of `floe doctor`.

use super::{Declaration, Findings, Model, host::node_id};
use crate::{dependencies, request::key_of};
use floe_control::survival::{Setup, loss, serves_data};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, TaskState,
    alloc::{AllocUpdate, TaskPhase},
    disconnect::group_of,
    survival::{Effect, Outage},
};
use floe_state::Command;
use std::collections::BTreeMap;

fn started(alloc: &Allocation) -> AllocUpdate {
    let running = TaskState { state: TaskPhase::Running, ..TaskState::default() };
    let tasks = group_of(alloc).into_iter().flat_map(|group| &group.tasks).map(|task| (task.name.clone(), running.clone()));
    AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: AllocClientStatus::Running,
        task_states: tasks.collect::<BTreeMap<_, _>>().into(),
        ..AllocUpdate::default()
    }
}

/// The model's jobs have neither dependencies nor an app.
fn needs(declared: &Declaration, job: &Job) -> Vec<JobId> {
    let app = |job: &Job| declared.apps.get(&key_of(job));
    let databases = declared.jobs.iter().filter(|other| app(job).is_some() && app(other) == app(job) && serves_data(other));
    dependencies::external(job).map(|dependency| JobId::new(&dependency.job)).chain(databases.map(|other| other.id.clone())).collect()
}

/// `placed` has the allocations of all declared services.
pub(super) fn check(declared: &Declaration, mut placed: Model) -> Result<Findings, String> {
    let updates = placed.state.allocs().map(|alloc| started(alloc)).collect();
    placed.apply(Command::UpdateAllocs { updates })?;
    let hosts = || declared.hosts.iter().zip((1..).map(node_id));
    let setup = Setup {
        voters: hosts().filter(|(host, _)| host.is_server()).map(|(_, id)| id).collect(),
        floating_ip_holders: hosts().flat_map(|(host, _)| host.floating_ip_holders().cloned()).collect(),
        dependencies: declared.jobs.iter().map(|job| (key_of(job), needs(declared, job))).collect(),
        ..Setup::default()
    };
    let mut findings = Findings::new();
    for (host, id) in hosts() {
        let loss = loss(&placed.state, &setup, (&id, &host.name), placed.now);
        // The few seconds in which the floating IP moves are the best that any cluster does.
        let is_outage = |effect: &&Effect| match effect.outage {
            Outage::None | Outage::Failover => false,
            Outage::Partial => !host.is_behind_balancer(),
            _ => true,
        };
        for key in &declared.surviving {
            let own = loss.sites.iter().filter(|site| (&site.namespace, &site.job_id) == (&key.namespace, &key.id));
            for Effect { cause, remedy, .. } in own.map(|site| &site.effect).chain([&loss.ingress]).filter(is_outage) {
                let line =
                    format!("cluster.survive names it, and it stops if {} dies, because {cause}\nTo limit that: {remedy}", host.name);
                findings.entry(key.clone()).or_default().push(line);
            }
        }
    }
    Ok(findings)
}
