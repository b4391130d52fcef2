//! `floe job revert`, `start`, `promote`, `tag`, `allocs`, `deployments` and `eval`, and the dependencies in `job status`.

use super::{deployment, follow, restart};
use crate::{
    args::rollout::{JobListing, JobRolloutCommand, JobTarget, TagCommand},
    commands::resolve,
    output::{self, REGION, View, row, table},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{EvalOptions, JobEvaluateRequest, JobRegisterRequest, JobRevertRequest, TagVersionRequest},
};
use floe_model::{Job, dependency::DependencyStatus, job::JobSubmission};

pub(crate) async fn command(client: &ApiClient, command: &JobRolloutCommand) -> anyhow::Result<View> {
    match command {
        JobRolloutCommand::Revert { target, to } => revert(client, target, to).await,
        JobRolloutCommand::Start(target) => start(client, target).await,
        JobRolloutCommand::Restart(args) => Ok(View::default().exit(restart::command(client, args).await?)),
        JobRolloutCommand::Tag(command) => tag(client, command).await,
        JobRolloutCommand::Allocs(listing) => allocs(client, listing).await,
        JobRolloutCommand::Promote { target, group } => {
            let id = resolve::job(client, &target.job).await?;
            let latest = client.job_deployment(&id).await?.with_context(|| format!("job {id:?} has no deployment to promote"))?;
            deployment::promote(client, &latest, group, target.follow).await
        }
        JobRolloutCommand::Deployments { listing, latest } => {
            let id = resolve::job(client, &listing.job).await?;
            let all = client.call(endpoint::JobDeployments(id), &[("all", listing.all.to_string())], &()).await?.value;
            match all.first().filter(|_| *latest) {
                Some(newest) => deployment::status(newest, listing.show),
                None if *latest && listing.show.json => View::json(&()),
                None => deployment::list(&all, listing.show),
            }
        }
        JobRolloutCommand::Eval { target, force_reschedule } => {
            let id = resolve::job(client, &target.job).await?;
            let request =
                JobEvaluateRequest { job_id: id.as_str().into(), eval_options: EvalOptions { force_reschedule: *force_reschedule } };
            let response = client.call(endpoint::EvaluateJob(id.clone()), &[], &request).await?.value;
            follow(client, &id, &response.eval_id, target.follow).await
        }
    }
}

async fn revert(client: &ApiClient, target: &JobTarget, to: &str) -> anyhow::Result<View> {
    let id = resolve::job(client, &target.job).await?;
    let versions = client.job_versions(&id, false).await?.versions;
    let numbered = versions.iter().find(|job| job.version.to_string() == to);
    let tagged = versions.iter().find(|job| job.version_tag.as_ref().is_some_and(|tag| tag.name == to));
    let job =
        numbered.or(tagged).with_context(|| format!("job {id:?} has no version or tag {to:?}; floe job history{REGION} lists them"))?;
    let request = JobRevertRequest { job_version: Some(job.version), ..JobRevertRequest::default() };
    let response = client.call(endpoint::RevertJob(id.clone()), &[], &request).await?.value;
    response.warnings.lines().for_each(output::warning);
    output::line(format!("Job {id:?} reverted to version {}{}", job.version, if job.stop { ", which is stopped" } else { "" }));
    follow(client, &id, &response.eval_id, target.follow).await
}

async fn start(client: &ApiClient, target: &JobTarget) -> anyhow::Result<View> {
    let id = resolve::job(client, &target.job).await?;
    let job = client.job(&id).await?;
    ensure!(job.stop, "job {id:?} is not stopped");
    // Reuse the job source (submission) of the previous version, because stopping the job created a version without one. A job submitted
    // through the API may have none at all.
    let path = format!("/v1/job/{}/submission", floe_api::client::escape(&id));
    let query = [("version", job.version.saturating_sub(1).to_string())];
    let submission: Option<JobSubmission> = client.get(&path, &query).await.ok().map(|reply| reply.value);
    let request = JobRegisterRequest {
        enforce_index: true,
        job_modify_index: job.job_modify_index,
        job: Some(Job { stop: false, ..job }),
        submission,
        ..JobRegisterRequest::default()
    };
    let response = client.register_job(&request).await?;
    response.warnings.lines().for_each(output::warning);
    output::line(format!("Job {id:?} started"));
    follow(client, &id, &response.eval_id, target.follow).await
}

async fn tag(client: &ApiClient, command: &TagCommand) -> anyhow::Result<View> {
    let (TagCommand::Apply { job, name, .. } | TagCommand::Unset { job, name }) = command;
    ensure!(!name.is_empty(), "the tag name is empty");
    let id = resolve::job(client, job).await?;
    if let TagCommand::Apply { description, version, .. } = command {
        let request =
            TagVersionRequest { version: *version, latest: version.is_none(), description: description.clone().unwrap_or_default() };
        client.call(endpoint::TagJobVersion(id.clone(), name.clone()), &[], &request).await?;
        Ok(View::line(format!("Tag {name:?} applied to job {id:?}")))
    } else {
        client.call(endpoint::UntagJobVersion(id.clone(), name.clone()), &[], &()).await?;
        Ok(View::line(format!("Tag {name:?} removed from job {id:?}")))
    }
}

async fn allocs(client: &ApiClient, args: &JobListing) -> anyhow::Result<View> {
    let id = resolve::job(client, &args.job).await?;
    let allocs = client.call(endpoint::JobAllocations(id), &[("all", args.all.to_string())], &()).await?.value;
    View::json_or(args.show.json, &allocs, |allocs| crate::commands::job::allocation_table(allocs, args.show.verbose))
}

/// Fetches the status of a job's dependencies. Skips the request if the job has none.
pub(crate) async fn dependencies(client: &ApiClient, job: &Job) -> anyhow::Result<Vec<DependencyStatus>> {
    if job.task_groups.iter().all(|group| group.depends_on.is_empty()) {
        return Ok(Vec::new());
    }
    Ok(client.call(endpoint::JobDependencies(job.id.to_string()), &[], &()).await?.value)
}

pub(crate) async fn dependency_table(client: &ApiClient, job: &Job) -> anyhow::Result<View> {
    let view = table(["Task Group", "Depends On", "Condition", "Status"], dependencies(client, job).await?, |d| {
        let status = match (d.met, d.blocking && job.status != floe_model::JobStatus::Dead) {
            (true, _) => "met".to_owned(),
            (false, true) => format!("waiting ({})", d.description),
            (false, false) => format!("not met ({})", d.description),
        };
        row![d.task_group, d.depends_on, d.depends_on.condition.map_or("-", |c| c.as_str()), status]
    });
    Ok(view.titled_if_any("Dependencies"))
}
