//! Asks nodes whether they have the store paths of jobs, so that declared jobs can wait for hosts that are switched later.

use super::{
    Ctx, proxy,
    reply::{Failure, Reply},
};
use crate::core::Environment;
use axum::http::StatusCode;
use floe_api::{
    nixos,
    node::{NodeError, PackageFile},
    packages::{MissingPackage, MissingPackagesRequest, STORE_ATTRIBUTE},
};
use floe_model::{
    Job, Node, NodeStatus, Task, Value,
    upload::{UploadRef, find_store_paths},
};
use floe_state::State;
use futures::{StreamExt, stream};
use std::{collections::BTreeSet, time::Duration};

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_CONCURRENT_NODES: usize = 16;
const MAX_RESPONSE_BYTES: usize = 4096;

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    let mut missing = Vec::new();
    for mut job in ctx.decode::<MissingPackagesRequest>()?.value.jobs.into_iter().filter(|job| !job.stop) {
        floe_model::canonical::canonicalize(&mut job);
        for group in std::mem::take(&mut job.task_groups) {
            job.task_groups = vec![group];
            missing.extend(of_group(ctx, &state, &job).await);
        }
    }
    Reply::plain(&missing)
}

/// Checks a job with one group. Nodes that no switch reaches are listed only while no node has the packages.
async fn of_group(ctx: &Ctx, state: &State, job: &Job) -> Vec<MissingPackage> {
    let nodes = candidates(state, job);
    let queries: Vec<_> = nodes.iter().map(|node| first_missing(ctx, job, node)).collect();
    let results: Vec<_> = stream::iter(queries).buffered(MAX_CONCURRENT_NODES).collect().await;
    let is_nowhere = results.iter().all(Option::is_some);
    let is_autoscaled =
        |node: &Node| state.scaled_pools().flat_map(|pool| pool.machines.values()).any(|machine| machine.node_id == node.id);
    let is_host = |node: &Node| node.attributes.contains_key(nixos::SYSTEM) && !is_autoscaled(node);
    let key = job.key();
    let in_use: BTreeSet<_> = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal()).map(|alloc| &alloc.node_id).collect();
    let is_spare = |node: &Node| !is_nowhere && !job.job_type.is_system() && !in_use.contains(&node.id);
    let listed = nodes.into_iter().zip(results).filter(|(node, _)| is_nowhere || is_host(node));
    listed
        .filter_map(|(node, missing)| {
            let mut missing = missing?;
            missing.is_spare = is_spare(node);
            Some(missing)
        })
        .collect()
}

/// The nodes with Nix on which the job may be placed. Those that are down or ineligible count only if all nodes are.
fn candidates<'s>(state: &'s State, job: &Job) -> Vec<&'s Node> {
    let meets_constraints = floe_scheduler::constraint_filter(job);
    let has_usable_node = state.nodes().any(|node| node.is_schedulable());
    let nodes = state.nodes().map(|node| &**node).filter(|node| node.is_schedulable() || !has_usable_node);
    let with_nix = nodes.filter(|node| node.attributes.contains_key("driver.nix"));
    with_nix.filter(|node| floe_scheduler::is_in_datacenter_and_pool(job, node) && meets_constraints(node)).collect()
}

async fn first_missing(ctx: &Ctx, job: &Job, node: &Node) -> Option<MissingPackage> {
    let store = node.attributes.get(STORE_ATTRIBUTE);
    for task in job.task_groups.iter().flat_map(|group| &group.tasks) {
        for path in required_paths(task, store.map_or("/nix/store", String::as_str)) {
            let name = path.rsplit('/').next().unwrap_or_default();
            let query = async {
                if node.status != NodeStatus::Ready {
                    Err(format!("it is {}", node.status))
                } else if task.driver == "nix" && store.is_some() {
                    can_fetch(ctx, node, name).await
                } else {
                    has_path(ctx, node, name).await
                }
            };
            let error = match tokio::time::timeout(QUERY_TIMEOUT, query).await {
                Ok(Ok(true)) => continue,
                Ok(Ok(false)) => String::new(),
                Ok(Err(error)) => error,
                Err(_) => "it or a binary cache does not respond".to_owned(),
            };
            let mut missing = MissingPackage::default();
            missing.namespace = job.namespace.clone();
            missing.job_id = job.id.clone();
            missing.node_name = node.name.clone();
            missing.path = path.to_owned();
            missing.error = error;
            return Some(missing);
        }
    }
    None
}

/// The store paths without which a task cannot start.
fn required_paths<'t>(task: &'t Task, store: &str) -> BTreeSet<&'t str> {
    let mut texts = Vec::from_iter(task.config.get("command").and_then(Value::as_str));
    match task.driver.as_str() {
        "nix" if UploadRef::of(task).is_none() => {
            let lists = ["packages", "args"].into_iter().filter_map(|key| task.config.get(key)?.as_array());
            texts.extend(lists.flatten().filter_map(Value::as_str));
            texts.extend(task.env.values().map(String::as_str));
            texts.extend(task.templates.iter().map(|template| template.embedded_tmpl.as_str()));
        }
        "exec" | "raw_exec" => {}
        // A container's command is in its image, which may be an archive from `dockerTools`.
        _ => texts = Vec::from_iter(task.config.get("image").and_then(Value::as_str)),
    }
    texts.into_iter().flat_map(|text| find_store_paths(store, text)).collect()
}

async fn can_fetch(ctx: &Ctx, node: &Node, name: &str) -> Result<bool, String> {
    if let Some(local) = ctx.agent.local_node(&node.id) {
        return local.can_fetch_package(name.to_owned()).await.map_err(|error| error.to_string());
    }
    let path = format!("/v1/client/nix/available/{}", name.replace('?', "%3F"));
    serde_json::from_slice(&ctx.agent.read_node(node, &path, MAX_RESPONSE_BYTES).await?).map_err(|error| error.to_string())
}

async fn has_path(ctx: &Ctx, node: &Node, name: &str) -> Result<bool, String> {
    let hash = name.split('-').next().unwrap_or_default();
    if let Some(local) = ctx.agent.local_node(&node.id) {
        return match local.package(PackageFile::About(hash.to_owned())).await {
            Ok(_) => Ok(true),
            Err(NodeError::NotFound(_)) => Ok(false),
            Err(error) => Err(error.to_string()),
        };
    }
    match proxy::to_agent(&ctx.agent, node, &format!("/v1/client/nix/{hash}.narinfo"), None).await.map_err(Failure::into_message)?.status()
    {
        StatusCode::OK => Ok(true),
        StatusCode::NOT_FOUND => Ok(false),
        status => Err(format!("it responds with {status}")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_container_needs_its_image_archive_and_not_its_command() {
        let archive = format!("/nix/store/{}-shop.tar.gz", "a".repeat(32));
        let config = serde_json::json!({ "image": format!("docker-archive:{archive}"), "command": archive.replace("shop.tar.gz", "sh") });
        let task: Task = serde_json::from_value(serde_json::json!({ "Driver": "docker", "Config": config })).unwrap();
        assert_eq!(required_paths(&task, "/nix/store"), BTreeSet::from([archive.as_str()]));
    }
}
