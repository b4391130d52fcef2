//! `floe job ...`.

mod region;
mod submit;
mod unchanged;

pub(super) use region::{ensure_same_region, warn_of_own_region};
pub(super) use submit::{message_prefix, submit_all};
pub(super) use unchanged::image_hints;

use super::{
    batch_outcome, block_on,
    build::Transfer,
    client,
    connect::namespace_column,
    monitor, reasons, resolve,
    source::{self, job_client},
};
use crate::{
    args::{Global, JobFileArgs, JobInspectArgs, JobRunArgs, JobStatusArgs, JobStopArgs},
    output::{self, Layout, Progress, Text, View, either, floe_only, maybe, nomad_only, optional, pairs, row, table, when},
};
use anyhow::bail;
use floe_api::{
    ApiClient, ApiError, Rows,
    route::endpoint,
    types::{AllocationListStub, JobValidateRequest},
};
use floe_model::{Deployment, EvalStatus, Evaluation, Job, job::JobSummary, phrase::Phrase};
use std::process::ExitCode;

/// Prefix of the server's error when the job's modify index does not match the given one.
pub(super) const INDEX_MISMATCH_PREFIX: &str = Phrase::IndexMismatch.as_str();

pub(super) fn run(global: &Global, args: &JobRunArgs) -> anyhow::Result<ExitCode> {
    let mut sources = source::read_all(global, &args.file, None)?;
    if !args.output {
        let global = &super::connect::for_app(global, source::common_app(&sources)?.as_deref())?;
        let client = client(global)?;
        return block_on(async {
            super::short_form::require_app(&client, &sources).await?;
            if let Some(first) = sources.first() {
                super::scope::before_run(global, &job_client(&client, &first.job), &sources, &args.file.file).await?;
                super::staging::name_original_hosts(global, &sources);
                let own = job_client(&client, &first.job);
                let guarded = super::staging::guard(global, &own, &mut sources, false).await?;
                guarded.explain();
                guarded.store(&own).await?;
            }
            super::generated::Secrets::of(&client, &sources).create().await?.into_iter().for_each(output::line);
            submit_all(&client, sources, args).await
        });
    }
    let source = source::only(&sources, "-output")?;
    if !source.is_built {
        return as_json(source.job.clone()).map(View::finish);
    }
    let client = job_client(&client(global)?, &source.job);
    block_on(async { as_json(source.resolved_job(&client, Transfer::Skip).await?) })
}

fn as_json(mut job: Job) -> anyhow::Result<View> {
    floe_admission::prefill(&mut job);
    View::json(&serde_json::json!({ "Job": job }))
}

pub(super) fn validate(global: &Global, args: &JobFileArgs) -> anyhow::Result<ExitCode> {
    let mut sources = source::read_all(global, args, None)?;
    for source in &mut sources {
        super::build::Dockerfiles::default().take(&mut source.job, source.app.as_deref(), &args.file)?;
    }
    super::short_form::validate(&sources)?;
    block_on(validate_all(client(global)?, sources))
}

async fn validate_all(client: ApiClient, sources: Vec<source::Source>) -> anyhow::Result<View> {
    let (mut errors, mut is_local, secrets) = (Vec::new(), false, super::generated::Secrets::of(&client, &sources));
    for source in &sources {
        let target = job_client(&client, &source.job);
        let mut job = source.resolved_job(&target, Transfer::Skip).await?;
        // Prefer the server's validation, because it may run another version. Without a reachable agent, validate locally.
        let request = JobValidateRequest { job: Some(job.clone()), ..JobValidateRequest::default() };
        let query = Vec::from_iter(source.app.clone().map(|app| ("app", app)));
        let (warnings, error) = match client.call(endpoint::ValidateJob, &query, &request).await {
            Ok(response) => (response.value.warnings, response.value.error),
            Err(ApiError::Unreachable { .. }) => {
                is_local = true;
                match floe_admission::validate(&mut job, &[]) {
                    Ok(warnings) => (warnings.join("\n"), String::new()),
                    Err(rejection) => (String::new(), rejection.to_string()),
                }
            }
            Err(error) => return Err(error.into()),
        };
        let prefix = message_prefix(&job, sources.len());
        let warnings = warnings.lines().filter(|warning| !secrets.explains(warning));
        warnings.for_each(|warning| output::warning(&super::short_form::rename(&format!("{prefix}{warning}"), &sources)));
        errors.extend((!error.is_empty()).then(|| format!("{prefix}{error}")));
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    let jobs = if sources.len() > 1 { format!(" for {}", source::list_ids(&sources)) } else { String::new() };
    Ok(View::line(format!("Job validation successful{jobs}{}", if is_local { " (without an agent: none could be reached)" } else { "" })))
}

pub(super) async fn status(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<View> {
    let Some(prefix) = &args.job else { return list(client, args).await };
    let resolved = resolve::job(client, prefix).await;
    // The prefix may also be the whole ID of a job that is not registered yet.
    if !resolved.as_ref().is_ok_and(|id| id == prefix)
        && let Ok(job) = newest_version(client, prefix).await
        && is_waiting(&job)
    {
        return if args.json { json_view(unregistered_json(&job)) } else { Ok(header(&job, None)) };
    }
    let id = resolved?;
    let job = newest_version(client, &id).await?;
    if args.json {
        return json_view(status_json(client, &job, args).await?);
    }
    let allocs = allocations(client, &id, args).await?;
    let problems = super::problems::or_warn(super::problems::of_job(client, &job).await);
    let has_launches = job.periodic.is_some() && !job.is_parameterized();
    let next_launch = if has_launches { Layout::Nomad.fetch(super::batch::next_launch(client, &job)).await.transpose()? } else { None };
    header(&job, next_launch.map(|next| super::batch::format_next_launch(&job, next))).print();
    if args.short {
        return Ok(View::default());
    }
    super::problems::section(&problems).print();
    super::multiregion::job_regions(client, &job, args.verbose).await.print();
    if job.is_template() {
        return super::batch::show_parent(client, &job, args.verbose).await;
    }
    summary(&client.job_summary(&id).await?, &allocs).print();
    super::failover::of_job(client, &job).await?.print();
    let evals = client.job_evaluations(&id).await?;
    View::either(evaluations(&evals, args.verbose).when(args.evals), evaluations(&evals, args.verbose).when(args.evals || args.verbose))
        .print();
    super::rollout::job::dependency_table(client, &job).await?.then(failures(&evals)).print();
    let deployment =
        client.job_deployment(&id).await?.filter(|_| !is_waiting(&job)).map(|deployment| latest_deployment(&deployment, args.verbose));
    deployment.unwrap_or_default().then(allocation_table(&allocs, args.verbose).titled("Allocations")).print();
    super::unreachable::warn(client, &allocs).await?;
    Ok(View::default())
}

/// Includes a version that waits in a release, so that a script does not take the old version's health for that of the new one.
async fn newest_version(client: &ApiClient, id: &str) -> Result<Job, ApiError> {
    Ok(client.call(floe_api::route::endpoint::Job(id.to_owned()), &[("waiting", "true".to_owned())], &()).await?.value)
}

fn is_waiting(job: &Job) -> bool {
    job.job_modify_index == 0
}

fn json_view(value: serde_json::Value) -> anyhow::Result<View> {
    View::json(&if output::template::is_set() { serde_json::json!([value]) } else { value })
}

fn unregistered_json(job: &Job) -> serde_json::Value {
    let summary = job.task_groups.iter().map(|group| (group.name.clone(), Default::default())).collect();
    serde_json::json!({
        "Job": job,
        "Problems": [],
        "Summary": JobSummary { job_id: job.id.clone(), namespace: job.namespace.clone(), summary, ..JobSummary::default() },
        "Allocations": [],
        "Dependencies": [],
        "LatestDeployment": null,
        "Evaluations": [],
    })
}

async fn allocations(client: &ApiClient, id: &str, args: &JobStatusArgs) -> Result<Vec<AllocationListStub>, ApiError> {
    let path = format!("/v1/job/{}/allocations", floe_api::client::escape(id));
    Ok(client.get(&path, &[("all", args.all_allocs.to_string())]).await?.value)
}

async fn status_json(client: &ApiClient, job: &Job, args: &JobStatusArgs) -> anyhow::Result<serde_json::Value> {
    let id = job.id.as_str();
    Ok(serde_json::json!({
        "Job": job,
        "Problems": super::problems::or_warn(super::problems::of_job(client, job).await),
        "Summary": client.job_summary(id).await?,
        "Allocations": allocations(client, id, args).await?,
        "Dependencies": super::rollout::job::dependencies(client, job).await?,
        "LatestDeployment": client.job_deployment(id).await?.filter(|_| !is_waiting(job)),
        "Evaluations": client.job_evaluations(id).await?,
    }))
}

async fn list(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<View> {
    let jobs = client.jobs(Rows::filtered(args.filter.as_deref())).await?;
    if output::template::is_set() {
        let mut all = Vec::new();
        for listed in &jobs {
            let client = client.in_namespace(listed.namespace.as_str());
            all.push(status_json(&client, &client.job(listed.id.as_str()).await?, args).await?);
        }
        return View::json(&all);
    }
    View::json_or(args.json, &jobs, |jobs| {
        table(row!["ID", namespace_column(client), "Type", "Priority", "Status", "Submit Date"], jobs, |job| {
            let status = if job.stop && job.status.as_str() == "dead" { "dead (stopped)" } else { job.status.as_str() };
            let periodic = if job.periodic { "/periodic" } else { "" };
            let kind = format!("{}{periodic}{}", job.job_type, if job.parameterized_job { "/parameterized" } else { "" });
            row![job.id, job.namespace, kind, job.priority, output::status(status), output::time(job.submit_time)]
        })
        .or("No running jobs")
    })
}

fn header(job: &Job, next_launch: Option<String>) -> View {
    let status = output::status(job.status.as_str());
    let keys = pairs![
        ("ID", job.id),
        ("Name", job.name),
        ("Submit Date", output::time(job.submit_time)),
        ("Type", job.job_type),
        ("Priority", job.priority()),
        ("Datacenters", job.datacenters.join(",")),
        ("Namespace", job.namespace),
        ("Node Pool", job.node_pool),
        (floe_only("Version"), job.version),
        ("Status", if job.stop { format!("{status} (stopped)") } else { status }),
        (nomad_only("Periodic"), job.periodic.is_some()),
        (nomad_only("Parameterized"), job.is_parameterized()),
        (nomad_only("Next Periodic Launch"), maybe(next_launch)),
    ];
    let keys = keys.then(View::line(format!("This version {}.", job.status_description)).spaced().when(is_waiting(job)));
    keys.then(job.ui.iter().filter(|ui| !ui.description.is_empty()).map(|ui| View::line(&ui.description).spaced()).collect())
}

/// The allocation counts per task group. The API counts interrupted batch allocations as complete; if there are any, this table
/// shows them in a separate column.
fn summary(summary: &JobSummary, allocs: &[AllocationListStub]) -> View {
    let last = when(allocs.iter().any(batch_outcome::is_interrupted), floe_only("Interrupted"));
    let header = row!["Task Group", "Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown", last];
    table(header, &summary.summary, |(group, s)| {
        let interrupted: i64 = allocs.iter().map(|a| i64::from(a.task_group == *group && batch_outcome::is_interrupted(a))).sum();
        let complete = either((s.complete - interrupted).max(0), s.complete.max(0));
        row![group, s.queued, s.starting, s.running, s.failed, complete, s.lost, s.unknown, interrupted]
    })
    .titled("Summary")
}

fn evaluations(evals: &[Evaluation], verbose: bool) -> View {
    table(["ID", "Priority", "Triggered By", "Status", "Placement Failures"], evals, |e| {
        row![output::id(&e.id, verbose), e.priority, e.triggered_by, output::status(e.status.as_str()), !e.failed_tg_allocs.is_empty()]
    })
    .titled("Evaluations")
}

/// The placement failures of the newest evaluation that has any, if the job is still blocked.
fn failures(evals: &[Evaluation]) -> View {
    let is_blocked = evals.iter().any(|e| e.status == EvalStatus::Blocked && !e.failed_tg_allocs.is_empty());
    let eval = evals.iter().filter(|e| is_blocked && !e.failed_tg_allocs.is_empty()).max_by_key(|e| e.modify_index);
    let groups = eval.into_iter().flat_map(|eval| &eval.failed_tg_allocs);
    let groups = groups.map(|(group, metric)| View::line(format!("Task Group {group:?}:")).then(reasons::unplaced(metric, group, "  ")));
    groups.collect::<View>().titled_if_any("Placement Failure")
}

fn latest_deployment(deployment: &Deployment, verbose: bool) -> View {
    let (id, status) = (output::id(&deployment.id, verbose), output::status(deployment.status.as_str()));
    let keys = pairs![("ID", id), ("Status", status), ("Description", deployment.status_description)];
    keys.titled("Latest Deployment").then(super::rollout::deployment::groups(deployment))
}

pub(super) fn allocation_table(allocs: &[AllocationListStub], verbose: bool) -> View {
    allocation_table_with(allocs, either("Node Name", when(verbose, "Node Name")), verbose)
}

/// Allocations, newest first. `node_name` is the title of that column.
pub(super) fn allocation_table_with(allocs: &[AllocationListStub], node_name: Text, verbose: bool) -> View {
    let mut allocs = allocs.to_vec();
    allocs.sort_by_key(|a| std::cmp::Reverse(a.create_index));
    let eval = when(verbose, nomad_only("Eval ID"));
    let header = row!["ID", eval, "Node ID", node_name, "Task Group", "Version", "Desired", "Status", "Created", "Modified"];
    let view = table(header, &allocs, |a| {
        let [id, eval, node] = [a.id.as_str(), a.eval_id.as_str(), a.node_id.as_str()].map(|id| output::id(id, verbose));
        let canary = if a.deployment_status.as_ref().is_some_and(|s| s.canary) { " (canary)" } else { "" };
        let version = either(format!("{}{canary}", a.job_version), a.job_version);
        let status = output::status(a.client_status.as_str());
        let status = either(if batch_outcome::is_interrupted(a) { "interrupted" } else { status.as_str() }, &status);
        let [created, modified] = [a.create_time, a.modify_time].map(|time| output::age_or_time(time, verbose));
        row![id, eval, node, a.node_name, a.task_group, version, a.desired_status, status, created, modified]
    });
    // Scripts written for Nomad read every line after the header as an allocation.
    view.or("No allocations placed").then(reasons::list(&allocs, verbose).only(Layout::Floe))
}

pub(super) async fn stop(client: &ApiClient, args: &JobStopArgs) -> anyhow::Result<View> {
    let id = resolve::job(client, &args.job).await?;
    if id != args.job && !args.yes && !confirm_stop(&id)? {
        return Ok(View::line("Cancelled"));
    }
    if let Some(code) = super::multiregion::stop(client, &id, args).await? {
        return Ok(View::default().exit(code));
    }
    let query = [("purge", args.purge.to_string()), ("no_shutdown_delay", args.no_shutdown_delay.to_string())];
    let response = client.stop_job(&id, &query).await?;
    let mut progress = Progress::new();
    // Periodic and parameterized jobs have no allocations of their own, so they get no evaluation.
    let done = progress.format_done(&match response.eval_id.as_str() {
        "" => format!("job {id:?} is {}", if args.purge { "purged" } else { "stopped" }),
        eval => format!("job {id:?} is stopping (evaluation {})", output::id(eval, args.verbose)),
    });
    if args.detach {
        return Ok(View::line(either(done, optional(response.eval_id))));
    }
    progress.println(&done);
    if !response.eval_id.is_empty() {
        monitor::wait_until_stopped(client, &id, &mut progress).await?;
        progress.done(&format!("all allocations of job {id:?} have stopped"));
    }
    Ok(View::default())
}

/// Asks the user to confirm stopping the job that an ID prefix resolved to.
fn confirm_stop(id: &str) -> anyhow::Result<bool> {
    if !output::is_terminal() {
        bail!("only a prefix of job ID {id:?} was given; use the full ID, or -yes");
    }
    Ok(output::ask(&format!("Stop job {id:?}?"))?)
}

pub(super) async fn inspect(client: &ApiClient, args: &JobInspectArgs) -> anyhow::Result<View> {
    let id = resolve::job(client, &args.job).await?;
    let job = client.job(&id).await?;
    if output::template::is_set() { View::json(&job) } else { View::json(&serde_json::json!({ "Job": job })) }
}

/// Registers a job that was read from the cluster.
pub(super) async fn replace_job(client: &ApiClient, job: floe_model::Job) -> anyhow::Result<()> {
    let request = floe_api::types::JobRegisterRequest { job: Some(job), ..Default::default() };
    client.register_job(&request).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::{AllocClientStatus, AllocDesiredStatus};

    #[test]
    fn only_floes_layout_explains_failed_allocations() {
        let alloc = AllocationListStub {
            id: "aaaaaaaa-1".into(),
            node_name: "n1".to_owned(),
            task_group: "web".to_owned(),
            desired_status: AllocDesiredStatus::Run,
            client_status: AllocClientStatus::Failed,
            client_description: "no disk".to_owned(),
            ..AllocationListStub::default()
        };
        let floe = [
            "ID        Node ID  Node Name  Task Group  Version  Desired  Status  Created  Modified",
            "aaaaaaaa           n1         web         0        run      failed  -        -",
            "",
            "ID        Task  Restarts  Last Reason",
            "aaaaaaaa  -     -         no disk",
        ];
        let nomad = [
            "ID        Node ID  Task Group  Version  Desired  Status  Created  Modified",
            "aaaaaaaa  <none>   web         0        run      failed  -        -",
        ];
        assert_eq!(allocation_table(&[alloc], false).plain(), [floe.join("\n"), nomad.join("\n")]);
        assert_eq!(allocation_table(&[], false).plain(), ["No allocations placed"; 2]);
    }
}
