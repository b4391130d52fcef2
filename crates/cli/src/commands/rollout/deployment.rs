//! `floe deployment`.

use super::{EXIT_NOT_STARTED, follow, json, table};
use crate::{
    args::rollout::{DeploymentCommand, DeploymentTarget, FollowArgs, OutputArgs},
    commands::{multiregion, resolve},
    output::{self, columns, layout, pairs},
};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest},
};
use floe_model::{
    Deployment, Nanos,
    deployment::{DeploymentState, DeploymentStatus},
};
use std::process::ExitCode;

pub(crate) async fn command(client: &ApiClient, command: &DeploymentCommand) -> anyhow::Result<ExitCode> {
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
    output::line(format!("Deployment {} {action}", output::id(deployment.id.as_str(), verbose)));
}

pub(super) async fn promote(
    client: &ApiClient,
    deployment: &Deployment,
    groups: &[String],
    options: FollowArgs,
) -> anyhow::Result<ExitCode> {
    let request = DeploymentPromoteRequest { deployment_id: deployment.id.clone(), all: groups.is_empty(), groups: groups.to_vec() };
    let response = client.call(endpoint::PromoteDeployment(deployment.id.to_string()), &[], &request).await?.value;
    report(deployment, "promoted", options.verbose);
    follow(client, deployment.job_id.as_str(), &response.eval_id, options).await
}

async fn fail(client: &ApiClient, target: &DeploymentTarget) -> anyhow::Result<ExitCode> {
    let deployment = find(client, &target.deployment).await?;
    let response = client.call(endpoint::FailDeployment(deployment.id.to_string()), &[], &()).await?.value;
    report(&deployment, "failed", target.follow.verbose);
    let Some(version) = response.reverted_job_version else { return Ok(ExitCode::SUCCESS) };
    output::line(format!("Rolling back to job version {version}"));
    follow(client, deployment.job_id.as_str(), &response.eval_id, target.follow).await
}

async fn set_paused(client: &ApiClient, target: &DeploymentTarget, pause: bool) -> anyhow::Result<ExitCode> {
    let deployment = find(client, &target.deployment).await?;
    let request = DeploymentPauseRequest { deployment_id: deployment.id.clone(), pause };
    let response = client.call(endpoint::PauseDeployment(deployment.id.to_string()), &[], &request).await?.value;
    report(&deployment, if pause { "paused" } else { "resumed" }, target.follow.verbose);
    if pause { Ok(ExitCode::SUCCESS) } else { follow(client, deployment.job_id.as_str(), &response.eval_id, target.follow).await }
}

async fn set_health(client: &ApiClient, prefix: &str, healthy: &[String], unhealthy: &[String]) -> anyhow::Result<ExitCode> {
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

async fn monitor(client: &ApiClient, prefix: &str, wait: Nanos, show: OutputArgs) -> anyhow::Result<ExitCode> {
    let mut deployment = find(client, prefix).await?;
    status_with_regions(client, &deployment, show).await?;
    while deployment.is_active() {
        let query = [("index", deployment.modify_index.to_string()), ("wait", wait.to_string())];
        let latest = client.call(endpoint::Deployment(deployment.id.to_string()), &query, &()).await?.value;
        if latest != deployment {
            output::line("");
            status_with_regions(client, &latest, show).await?;
        }
        deployment = latest;
    }
    Ok(if deployment.status == DeploymentStatus::Successful { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_STARTED) })
}

async fn list_all(client: &ApiClient, filter: Option<String>, show: OutputArgs) -> anyhow::Result<ExitCode> {
    let query = [("filter", filter.unwrap_or_default()), ("reverse", "true".to_owned())];
    list(&client.call(endpoint::Deployments, &query, &()).await?.value, show)
}

pub(super) fn list(deployments: &[Deployment], show: OutputArgs) -> anyhow::Result<ExitCode> {
    if show.json {
        return json(&deployments);
    }
    let row = |d: &Deployment| {
        let (id, status) = (output::id(d.id.as_str(), show.verbose), output::status(d.status.as_str()));
        [id, d.job_id.to_string(), d.job_version.to_string(), status, d.status_description.clone()]
    };
    if deployments.is_empty() {
        output::line("No deployments found");
    } else {
        table(["ID", "Job ID", "Job Version", "Status", "Description"], deployments.iter().map(row));
    }
    Ok(ExitCode::SUCCESS)
}

async fn status_with_regions(client: &ApiClient, deployment: &Deployment, show: OutputArgs) -> anyhow::Result<ExitCode> {
    let code = status(deployment, show)?;
    if !show.json {
        multiregion::show_deployment(client, deployment, show.verbose).await?;
    }
    Ok(code)
}

pub(super) fn status(deployment: &Deployment, show: OutputArgs) -> anyhow::Result<ExitCode> {
    if show.json {
        return json(deployment);
    }
    output::line(describe(deployment, show.verbose));
    show_groups(deployment);
    Ok(ExitCode::SUCCESS)
}

/// Formats a deployment's keys.
pub(crate) fn describe(deployment: &Deployment, verbose: bool) -> String {
    pairs(&[
        ("ID", output::id(deployment.id.as_str(), verbose)),
        ("Job ID", deployment.job_id.to_string()),
        ("Job Version", deployment.job_version.to_string()),
        ("Status", output::status(deployment.status.as_str())),
        ("Description", deployment.status_description.clone()),
    ])
}

/// Prints each group's progress. Columns for canaries and rollbacks appear only if a group uses them.
pub(crate) fn show_groups(deployment: &Deployment) {
    let groups = &deployment.task_groups;
    if deployment.is_multiregion && groups.is_empty() {
        return;
    }
    let (reverts, canaries) = (groups.values().any(|g| g.auto_revert), groups.values().any(|g| g.desired_canaries > 0));
    let unset = layout::pick("-", "N/A");
    let cells = |name: &str, g: &DeploymentState| {
        let deadline = if g.require_progress_by.is_never() { unset.to_owned() } else { output::timestamp(g.require_progress_by.0) };
        let all = [
            Some(("Task Group", name.to_owned())),
            reverts.then(|| ("Auto Revert", g.auto_revert.to_string())),
            canaries.then(|| ("Promoted", if g.desired_canaries > 0 { g.promoted.to_string() } else { unset.to_owned() })),
            Some(("Desired", g.desired_total.to_string())),
            canaries.then(|| ("Canaries", g.desired_canaries.to_string())),
            Some(("Placed", g.placed_allocs.to_string())),
            Some(("Healthy", g.healthy_allocs.to_string())),
            Some(("Unhealthy", g.unhealthy_allocs.to_string())),
            Some(("Progress Deadline", deadline)),
        ];
        all.into_iter().flatten()
    };
    let mut rows: Vec<Vec<String>> = vec![cells("", &DeploymentState::default()).map(|(title, _)| output::bold(title)).collect()];
    rows.extend(groups.iter().map(|(name, group)| cells(name, group).map(|(_, value)| value).collect::<Vec<_>>()));
    layout::nomad_title("Deployed");
    output::line(columns(&rows));
}
