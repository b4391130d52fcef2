//! `floe deployment`.

use super::follow;
use crate::{
    args::rollout::{DeploymentCommand, DeploymentTarget, FollowArgs, OutputArgs},
    commands::{monitor::exit_code, multiregion, resolve},
    output::{self, ToText, View, either, pairs, row, table, when},
};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest},
};
use floe_model::{Deployment, Nanos, deployment::DeploymentStatus};

pub(crate) async fn command(client: &ApiClient, command: &DeploymentCommand) -> anyhow::Result<View> {
    match command {
        DeploymentCommand::List { filter, show } => list_all(client, filter.clone(), *show).await,
        DeploymentCommand::Status { deployment: None, show, .. } => list_all(client, None, *show).await,
        DeploymentCommand::Status { deployment: Some(prefix), monitor: false, show, .. } => {
            status_with_regions(client, &find(client, prefix).await?, *show).await
        }
        DeploymentCommand::Status { deployment: Some(prefix), wait, show, .. } => monitor(client, prefix, *wait, *show).await,
        DeploymentCommand::Promote { target, group } => {
            promote(client, &find(client, &target.deployment).await?, group, target.follow).await
        }
        DeploymentCommand::Fail(target) => fail(client, target).await,
        DeploymentCommand::Pause(target) => set_paused(client, target, true).await,
        DeploymentCommand::Resume(target) => set_paused(client, target, false).await,
        DeploymentCommand::SetHealth { deployment, healthy, unhealthy } => set_health(client, deployment, healthy, unhealthy).await,
        DeploymentCommand::Unblock(target) => {
            let deployment = find(client, &target.deployment).await?;
            let response = client.call(endpoint::UnblockDeployment(deployment.id.to_string()), &[], &()).await?.value;
            report(&deployment, "unblocked", target.follow.verbose);
            follow(client, deployment.job_id.as_str(), &response.eval_id, target.follow).await
        }
    }
}

async fn find(client: &ApiClient, prefix: &str) -> anyhow::Result<Deployment> {
    anyhow::ensure!(!prefix.is_empty(), "the deployment ID is empty");
    let found = client.call(endpoint::Deployments, &[("prefix", prefix.to_owned())], &()).await?.value;
    let id = resolve::unique_id("deployment", prefix, found.iter().map(|d| d.id.to_string()).collect())?;
    let deployment = client.call(endpoint::Deployment(id), &[], &()).await?.value;
    client.narrow_namespace(deployment.namespace.as_str());
    Ok(deployment)
}

fn report(deployment: &Deployment, action: &str, verbose: bool) {
    output::line(format!("Deployment {} {action}", output::id(&deployment.id, verbose)));
}

pub(super) async fn promote(client: &ApiClient, deployment: &Deployment, groups: &[String], options: FollowArgs) -> anyhow::Result<View> {
    let request = DeploymentPromoteRequest { deployment_id: deployment.id.clone(), all: groups.is_empty(), groups: groups.to_vec() };
    let response = client.call(endpoint::PromoteDeployment(deployment.id.to_string()), &[], &request).await?.value;
    report(deployment, "promoted", options.verbose);
    follow(client, deployment.job_id.as_str(), &response.eval_id, options).await
}

async fn fail(client: &ApiClient, target: &DeploymentTarget) -> anyhow::Result<View> {
    let deployment = find(client, &target.deployment).await?;
    let response = client.call(endpoint::FailDeployment(deployment.id.to_string()), &[], &()).await?.value;
    report(&deployment, "failed", target.follow.verbose);
    let Some(version) = response.reverted_job_version else { return Ok(View::default()) };
    output::line(format!("Rolling back to job version {version}"));
    follow(client, deployment.job_id.as_str(), &response.eval_id, target.follow).await
}

async fn set_paused(client: &ApiClient, target: &DeploymentTarget, pause: bool) -> anyhow::Result<View> {
    let deployment = find(client, &target.deployment).await?;
    let request = DeploymentPauseRequest { deployment_id: deployment.id.clone(), pause };
    let response = client.call(endpoint::PauseDeployment(deployment.id.to_string()), &[], &request).await?.value;
    report(&deployment, if pause { "paused" } else { "resumed" }, target.follow.verbose);
    if pause { Ok(View::default()) } else { follow(client, deployment.job_id.as_str(), &response.eval_id, target.follow).await }
}

async fn set_health(client: &ApiClient, prefix: &str, healthy: &[String], unhealthy: &[String]) -> anyhow::Result<View> {
    let deployment = find(client, prefix).await?;
    let mut request = DeploymentAllocHealthRequest::default();
    for (prefixes, ids) in [(healthy, &mut request.healthy), (unhealthy, &mut request.unhealthy)] {
        for prefix in prefixes {
            ids.push(resolve::alloc(client, prefix).await?.id);
        }
    }
    client.call(endpoint::SetAllocationHealth(deployment.id.to_string()), &[], &request).await?;
    status(&find(client, deployment.id.as_str()).await?, OutputArgs { json: false, verbose: false })
}

async fn monitor(client: &ApiClient, prefix: &str, wait: Nanos, show: OutputArgs) -> anyhow::Result<View> {
    let mut deployment = find(client, prefix).await?;
    status_with_regions(client, &deployment, show).await?.print();
    while deployment.is_active() {
        let query = [("index", deployment.modify_index.to_string()), ("wait", wait.to_string())];
        let latest = client.call(endpoint::Deployment(deployment.id.to_string()), &query, &()).await?.value;
        if latest != deployment {
            output::line("");
            status_with_regions(client, &latest, show).await?.print();
        }
        deployment = latest;
    }
    Ok(View::default().exit(exit_code(deployment.status == DeploymentStatus::Successful)))
}

async fn list_all(client: &ApiClient, filter: Option<String>, show: OutputArgs) -> anyhow::Result<View> {
    let query = [("filter", filter.unwrap_or_default()), ("reverse", "true".to_owned())];
    list(&client.call(endpoint::Deployments, &query, &()).await?.value, show)
}

pub(super) fn list(deployments: &[Deployment], show: OutputArgs) -> anyhow::Result<View> {
    View::json_or(show.json, &deployments, |all| {
        table(["ID", "Job ID", "Job Version", "Status", "Description"], *all, |d| {
            row![output::id(&d.id, show.verbose), d.job_id, d.job_version, output::status(d.status.as_str()), d.status_description]
        })
        .or("No deployments found")
    })
}

async fn status_with_regions(client: &ApiClient, deployment: &Deployment, show: OutputArgs) -> anyhow::Result<View> {
    status(deployment, show)?.print();
    Ok(if show.json { View::default() } else { multiregion::deployment_regions(client, deployment, show.verbose).await? })
}

pub(super) fn status(deployment: &Deployment, show: OutputArgs) -> anyhow::Result<View> {
    View::json_or(show.json, deployment, |deployment| describe(deployment, show.verbose).then(groups(deployment)))
}

/// A deployment's keys.
pub(crate) fn describe(deployment: &Deployment, verbose: bool) -> View {
    pairs![
        ("ID", output::id(&deployment.id, verbose)),
        ("Job ID", deployment.job_id),
        ("Job Version", deployment.job_version),
        ("Status", output::status(deployment.status.as_str())),
        ("Description", deployment.status_description),
    ]
}

/// Each group's progress. Columns for canaries and rollbacks appear only if a group uses them.
pub(crate) fn groups(deployment: &Deployment) -> View {
    let groups = &deployment.task_groups;
    let reverts = when(groups.values().any(|g| g.auto_revert), "Auto Revert");
    let [promoted, canaries] = ["Promoted", "Canaries"].map(|title| when(groups.values().any(|g| g.desired_canaries > 0), title));
    let header = row!["Task Group", reverts, promoted, "Desired", canaries, "Placed", "Healthy", "Unhealthy", "Progress Deadline"];
    let view = table(header, groups, |(name, g)| {
        let promoted = if g.desired_canaries > 0 { g.promoted.to_text() } else { either("-", "N/A") };
        let (canaries, deadline) = (g.desired_canaries, output::time(g.require_progress_by.0));
        row![name, g.auto_revert, promoted, g.desired_total, canaries, g.placed_allocs, g.healthy_allocs, g.unhealthy_allocs, deadline]
    });
    // Scripts written for floe may count lines, so they get no title.
    View::either(View::line(""), View::title("Deployed")).then(view).when(!deployment.is_multiregion || !groups.is_empty())
}
