//! `floe node drain` and `floe node eligibility`.

mod moves;
mod pinned;

pub(super) use pinned::pins;

use super::{
    node::local_node_id,
    outage::patiently,
    resolve,
    volume::{EXIT_INTERRUPTED, Moves},
};
use crate::{
    args::{NodeDrainArgs, NodeEligibilityArgs, NodeSelector, VolumeWaitArgs},
    output::{self, REGION, View, either},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{DrainSpec, NodeDrainRequest, NodeEligibilityRequest, NodeUpdateResponse},
};
use floe_model::{
    Allocation, Nanos, Node, NodeId, StringMap,
    node::{DrainStatus, SchedulingEligibility},
};
use std::{collections::BTreeSet, process::ExitCode, time::Duration};

/// The drain metadata key for the operator's message.
const MESSAGE_KEY: &str = "message";
/// Interval between polls of a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

async fn find_node(client: &ApiClient, selector: &NodeSelector) -> anyhow::Result<Node> {
    let id = match &selector.node {
        Some(name) => resolve::node(client, name).await?.id.to_string(),
        None => local_node_id(client).await?,
    };
    Ok(client.node(&id).await?)
}

pub(super) async fn eligibility(client: &ApiClient, args: &NodeEligibilityArgs) -> anyhow::Result<View> {
    let node = find_node(client, &args.which).await?;
    let wanted = if args.enable { SchedulingEligibility::Eligible } else { SchedulingEligibility::Ineligible };
    let body = NodeEligibilityRequest { node_id: node.id.clone(), eligibility: wanted.to_string() };
    let _: NodeUpdateResponse = client.put(&format!("/v1/node/{}/eligibility", node.id), &[], &body).await?.value;
    let floe = format!("Node {} ({}) is {wanted} for scheduling", node.name, node.id);
    Ok(View::line(either(floe, format!("Node \"{}\" scheduling eligibility set: {wanted} for scheduling", node.id))))
}

pub(super) async fn drain(client: &ApiClient, args: &NodeDrainArgs) -> anyhow::Result<ExitCode> {
    let node = find_node(client, &args.which).await?;
    if args.monitor {
        if !node.drain {
            output::line(format!("Node {} ({}) is not draining", node.name, node.id));
            return Ok(ExitCode::SUCCESS);
        }
        return watch(client, &node.id, &report_pinned(client, &node).await).await;
    }
    let deadline = match (args.force, args.no_deadline) {
        (true, _) => Nanos(-1),
        (_, true) => Nanos::ZERO,
        _ if args.deadline <= Nanos::ZERO => {
            bail!("the deadline must be above zero: -force stops all allocations immediately, -no-deadline never forces them to stop")
        }
        _ => args.deadline,
    };
    let volumes = match &args.move_volumes {
        Some(target) => {
            resolve::node(client, target).await.context("-move-volumes")?;
            moves::volumes(&moves::claims(client, &node).await.context("find the volumes to move")?, &node)
        }
        None => Vec::new(),
    };
    let planned = args.move_volumes.as_deref().map(|target| Moves { volumes: &volumes, target });
    if let Some(planned) = &planned {
        planned.check(client).await.context("the drain was not started")?;
    }
    let spec = DrainSpec { deadline, ignore_system_jobs: args.ignore_system };
    let body = NodeDrainRequest {
        node_id: node.id.clone(),
        drain_spec: args.enable.then_some(spec),
        mark_eligible: args.disable && !args.keep_ineligible,
        meta: meta(args)?,
    };
    let _: NodeUpdateResponse = client.put(&format!("/v1/node/{}/drain", node.id), &[], &body).await?.value;
    if args.disable {
        let eligibility = if args.keep_ineligible { "is still ineligible" } else { "is eligible again" };
        output::line(format!("Node {} ({}) stopped draining, keeps its remaining allocations, and {eligibility}", node.name, node.id));
        return Ok(ExitCode::SUCCESS);
    }
    output::line(format!("Node {} ({}) is draining", node.name, node.id));
    if let Some(planned) = planned {
        return move_and_watch(client, &node, &planned, args).await;
    }
    let pinned = report_pinned(client, &node).await;
    if args.detach { Ok(ExitCode::SUCCESS) } else { watch(client, &node.id, &pinned).await }
}

/// Prints the allocations that cannot leave and how to move their data, and returns them.
async fn report_pinned(client: &ApiClient, node: &Node) -> Vec<Allocation> {
    let pinned = pinned::report(client, &node.id).await;
    moves::offer(client, node).await;
    pinned
}

async fn move_and_watch(client: &ApiClient, node: &Node, planned: &Moves<'_>, args: &NodeDrainArgs) -> anyhow::Result<ExitCode> {
    if planned.volumes.is_empty() {
        output::line("No job claims a volume on the node");
    }
    let moved = planned.run(client, VolumeWaitArgs { detach: args.detach, json: false }).await;
    if !matches!(moved, Ok(code) if code == ExitCode::SUCCESS) {
        output::note(&format!(
            "Node {0} takes no allocations, so those that were stopped stay down. To start them there again, run `floe node drain{REGION} -disable {0}`",
            node.name
        ));
        return moved;
    }
    moves::report_remaining(client, node).await;
    if args.detach {
        return moved;
    }
    // Following the moves has replaced the default action of Ctrl-C.
    tokio::select! {
        result = watch(client, &node.id, &[]) => result,
        _ = tokio::signal::ctrl_c() => Ok(ExitCode::from(EXIT_INTERRUPTED)),
    }
}

fn meta(args: &NodeDrainArgs) -> anyhow::Result<StringMap> {
    let mut meta = StringMap::new();
    for pair in &args.meta {
        let Some((key, value)) = pair.split_once('=').filter(|(key, _)| !key.is_empty()) else { bail!("-meta {pair:?} is not KEY=VALUE") };
        meta.insert(key.to_owned(), value.to_owned());
    }
    meta.extend(args.message.iter().map(|message| (MESSAGE_KEY.to_owned(), message.clone())));
    Ok(meta)
}

/// Prints allocations as they migrate, until the drain completes or is cancelled.
async fn watch(client: &ApiClient, id: &NodeId, pinned: &[Allocation]) -> anyhow::Result<ExitCode> {
    let mut migrated = BTreeSet::new();
    let mut awaited = BTreeSet::new();
    let mut migrating = BTreeSet::new();
    loop {
        // Read the node before its allocations, so that the last migration is printed before the drain's completion.
        let read = async || Ok((client.node(id.as_str()).await?, client.node_allocations(id.as_str()).await?));
        let (node, allocs) = patiently(read, |error| output::note(&format!("Waiting for the cluster: {error}"))).await?;
        for alloc in allocs {
            let is_migrating = alloc.desired_transition.migrate == Some(true);
            let is_replaced = alloc.is_server_terminal() && !alloc.client_status.is_terminal() && !alloc.next_allocation.is_empty();
            if is_migrating && alloc.client_status.is_terminal() && migrated.insert(alloc.id.clone()) {
                let states = alloc.task_states.unpack();
                let never_started = !states.is_empty() && states.values().all(|task| task.started_at.is_never());
                let outcome = if never_started { "was stopped before it started" } else { "has left the node" };
                output::line(format!("{} ({}) {outcome}", alloc.name, output::id(&alloc.id, false)));
            } else if is_migrating && !alloc.is_terminal() && migrating.insert(alloc.id.clone()) {
                output::line(format!("{} ({}) is marked for migration", alloc.name, output::id(&alloc.id, false)));
            } else if !is_migrating && is_replaced && awaited.insert(alloc.id.clone()) {
                let name = format!("{} ({})", alloc.name, output::id(&alloc.id, false));
                output::line(format!("{name} runs until its replacement is ready; see floe job status{REGION} {}", alloc.job_id));
            }
        }
        if !node.drain {
            let is_complete = node.last_drain.as_ref().is_some_and(|last| last.status == DrainStatus::Complete);
            output::line(if is_complete { "The drain is complete" } else { "The drain was cancelled" });
            if is_complete {
                pinned::report_stopped(client, &node, pinned).await;
            }
            return Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
