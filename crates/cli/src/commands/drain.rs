//! `floe node drain` and `floe node eligibility`.

mod pinned;

use super::{node::local_node_id, resolve};
use crate::{
    args::{NodeDrainArgs, NodeEligibilityArgs, NodeSelector},
    output,
};
use anyhow::bail;
use floe_api::{
    ApiClient,
    types::{DrainSpec, NodeDrainRequest, NodeEligibilityRequest, NodeUpdateResponse},
};
use floe_model::{
    Nanos, Node, NodeId, StringMap,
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

pub(super) async fn eligibility(client: &ApiClient, args: &NodeEligibilityArgs) -> anyhow::Result<ExitCode> {
    let node = find_node(client, &args.which).await?;
    let wanted = if args.enable { SchedulingEligibility::Eligible } else { SchedulingEligibility::Ineligible };
    let body = NodeEligibilityRequest { node_id: node.id.clone(), eligibility: wanted.to_string() };
    let _: NodeUpdateResponse = client.put(&format!("/v1/node/{}/eligibility", node.id), &[], &body).await?.value;
    output::line(format!("Node {} ({}) is {wanted} for scheduling", node.name, node.id));
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn drain(client: &ApiClient, args: &NodeDrainArgs) -> anyhow::Result<ExitCode> {
    let node = find_node(client, &args.which).await?;
    if args.monitor {
        if !node.drain {
            output::line(format!("Node {} ({}) is not draining", node.name, node.id));
            return Ok(ExitCode::SUCCESS);
        }
        return watch(client, &node.id).await;
    }
    let deadline = match (args.force, args.no_deadline) {
        (true, _) => Nanos(-1),
        (_, true) => Nanos::ZERO,
        _ if args.deadline <= Nanos::ZERO => {
            bail!("the deadline must be above zero: -force stops all allocations immediately, -no-deadline never forces them to stop")
        }
        _ => args.deadline,
    };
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
    if !args.detach {
        return watch(client, &node.id).await;
    }
    pinned::report(client, &node.id).await;
    Ok(ExitCode::SUCCESS)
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
async fn watch(client: &ApiClient, id: &NodeId) -> anyhow::Result<ExitCode> {
    let mut migrated = BTreeSet::new();
    let mut migrating = BTreeSet::new();
    let pinned = pinned::report(client, id).await;
    loop {
        // Read the node before its allocations, so that the last migration is printed before the drain's completion.
        let node = client.node(id.as_str()).await?;
        for alloc in client.node_allocations(id.as_str()).await? {
            let is_migrating = alloc.desired_transition.migrate == Some(true);
            if is_migrating && alloc.client_status.is_terminal() && migrated.insert(alloc.id.clone()) {
                output::line(format!("{} ({}) has left the node", alloc.name, output::id(alloc.id.as_str(), false)));
            } else if is_migrating && !alloc.is_terminal() && migrating.insert(alloc.id.clone()) {
                output::line(format!("{} ({}) is marked for migration", alloc.name, output::id(alloc.id.as_str(), false)));
            }
        }
        if !node.drain {
            let is_complete = node.last_drain.as_ref().is_some_and(|last| last.status == DrainStatus::Complete);
            output::line(if is_complete { "The drain is complete" } else { "The drain was cancelled" });
            if is_complete {
                pinned::report_stopped(client, &node, &pinned).await;
            }
            return Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
