//! `floe job dispatch`, `floe job periodic force`, and the status of periodic and parameterized jobs.

use super::monitor::{Monitor, Outcome};
use crate::{
    args::batch::{DispatchArgs, LaunchArgs},
    output::{self, Progress, columns, layout, pairs},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError, Rows,
    client::escape,
    types::{JobDispatchRequest, JobDispatchResponse, JobListStub},
};
use floe_model::{Job, JobStatus, Nanos, Timestamp, child_job::MAX_PAYLOAD_BYTES};
use std::{io::Read, path::Path, process::ExitCode};

/// Exit code when the child job was created but did not start or succeed.
const EXIT_CHILD_FAILED: u8 = 2;
/// How many child jobs `job status` lists without `-verbose`.
const SHOWN_CHILDREN: usize = 25;

pub(super) async fn dispatch(client: &ApiClient, args: &DispatchArgs) -> anyhow::Result<ExitCode> {
    let payload = args.payload.as_deref().map(read_payload).transpose()?.unwrap_or_default();
    let mut request = JobDispatchRequest::with_payload(&payload);
    for pair in &args.meta {
        let (key, value) = pair.split_once('=').with_context(|| format!("-meta {pair:?}: write -meta KEY=VALUE"))?;
        request.meta.insert(key.to_owned(), value.to_owned());
    }
    request.job_id = resolve_parent(client, &args.launch.job, |job| job.parameterized_job && job.parent_id.is_empty()).await?.into();
    request.id_prefix_template = args.id_prefix_template.clone().unwrap_or_default();
    request.priority = args.priority;
    let response = client.dispatch_job(&request, args.idempotency_token.as_deref()).await?;
    follow(client, "Dispatched Job ID", &response, &args.launch).await
}

pub(super) async fn force(client: &ApiClient, args: &LaunchArgs) -> anyhow::Result<ExitCode> {
    let id = resolve_parent(client, &args.job, |job| job.periodic).await?;
    let response = client.force_periodic_job(&id).await?;
    if layout::is_nomad() && args.detach && !args.wait {
        output::line(format!("Force periodic successful\nEvaluation ID: {}", response.eval_id));
        return Ok(ExitCode::SUCCESS);
    }
    follow(client, "Launched Job ID", &response, args).await
}

/// Resolves an ID prefix to a periodic or parameterized job. If nothing matches, or the token may not list jobs, returns the prefix
/// unchanged, and the launch request reports any error.
async fn resolve_parent(client: &ApiClient, prefix: &str, is_parent: fn(&JobListStub) -> bool) -> anyhow::Result<String> {
    if client.job_summary(prefix).await.is_ok() {
        return Ok(prefix.to_owned());
    }
    let mut jobs = client.jobs(Rows::with_prefix(prefix)).await.unwrap_or_default();
    jobs.retain(|job| is_parent(job) || job.id == prefix);
    if jobs.is_empty() { Ok(prefix.to_owned()) } else { super::resolve::job_among(client, prefix, &jobs) }
}

fn read_payload(path: &Path) -> anyhow::Result<Vec<u8>> {
    if path != Path::new("-") {
        return crate::files::read_bounded(path, MAX_PAYLOAD_BYTES).with_context(|| format!("read the payload {}", path.display()));
    }
    let mut payload = Vec::new();
    std::io::stdin().take(MAX_PAYLOAD_BYTES as u64 + 1).read_to_end(&mut payload).context("read the payload")?;
    ensure!(payload.len() <= MAX_PAYLOAD_BYTES, "the payload is larger than {MAX_PAYLOAD_BYTES} bytes: pass a reference to the data");
    Ok(payload)
}

async fn follow(client: &ApiClient, label: &str, response: &JobDispatchResponse, args: &LaunchArgs) -> anyhow::Result<ExitCode> {
    let (id, eval) = (response.dispatched_job_id.as_str(), response.eval_id.as_str());
    let mut rows = vec![(label, id.to_owned())];
    rows.extend((!eval.is_empty()).then(|| ("Evaluation ID", output::id(eval, args.verbose))));
    output::line(pairs(&rows));
    let mut succeeded = args.detach
        || eval.is_empty()
        || Monitor::new(client, id, args.verbose, &mut Progress::new()).follow(eval).await? == Outcome::Success;
    if args.wait {
        succeeded = wait_until_dead(client, id).await?;
        output::line(format!("Job {id:?} {}", if succeeded { "completed" } else { "did not complete" }));
    }
    Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::from(EXIT_CHILD_FAILED) })
}

/// Waits until the job is dead, including any reschedules. Returns whether it succeeded.
async fn wait_until_dead(client: &ApiClient, id: &str) -> anyhow::Result<bool> {
    let mut job = client.job(id).await?;
    ensure!(!job.is_template(), "cannot wait for job {id:?}: it is periodic and does not finish");
    while job.status != JobStatus::Dead {
        job = client.get_after(&format!("/v1/job/{}", escape(id)), &[], job.modify_index, Nanos::from_secs(20)).await?.value;
    }
    let allocs = client.job_allocations(id, 0, Nanos::ZERO).await?.value;
    Ok(super::batch_outcome::has_succeeded(&job, &allocs))
}

/// The next launch of the stored job, by the server's clock.
async fn next_launch(client: &ApiClient, job: &Job) -> Result<Option<Timestamp>, ApiError> {
    match client.call(floe_api::route::endpoint::NextPeriodicLaunch(job.id.to_string()), &[], &()).await {
        Ok(status) => Ok(status.value.next_launch),
        // Older servers lack this route.
        Err(error) if error.is_not_found() => Ok(floe_control::cron::next_launch(job, Timestamp(output::now_nanos()))),
        Err(error) => Err(error),
    }
}

/// Describes how a periodic or parameterized job that was just submitted is launched. The submission has succeeded, so this cannot fail.
pub(super) async fn launch_hint(client: &ApiClient, job: &Job) -> String {
    if job.periodic.is_none() {
        return describe_launch(client, job, None);
    }
    match next_launch(client, job).await {
        Ok(Some(next)) if layout::is_nomad() => format!("Approximate next launch time: {}", format_launch(next)),
        Ok(next) => describe_launch(client, job, next),
        Err(error) => format!("Next periodic launch: unknown ({error})"),
    }
}

/// Formats a launch time and the wait until then.
pub(super) fn format_launch(next: Timestamp) -> String {
    format!("{next} ({} from now)", Nanos::from_secs(next.0.saturating_sub(output::now_nanos()).max(0) / 1_000_000_000))
}

/// The keys that end the header of `job status` in Nomad's layout.
pub(super) async fn launch_keys(client: &ApiClient, job: &Job) -> anyhow::Result<Vec<(&'static str, String)>> {
    let is_periodic = job.periodic.is_some();
    let mut keys = vec![("Periodic", is_periodic.to_string()), ("Parameterized", job.is_parameterized().to_string())];
    if is_periodic && !job.is_parameterized() {
        let none = if job.stop { "none (job stopped)" } else { "none" };
        keys.push(("Next Periodic Launch", next_launch(client, job).await?.map_or_else(|| none.to_owned(), format_launch)));
    }
    Ok(keys)
}

fn describe_launch(client: &ApiClient, job: &Job, next: Option<Timestamp>) -> String {
    let flag = client.namespace().map(|name| format!("-namespace {name} ")).unwrap_or_default();
    match next {
        Some(next) => format!("Next periodic launch: {next}"),
        None if job.is_parameterized() && !job.stop => {
            format!("Run it with: floe job dispatch{} {flag}{}", output::region_flag(client.region()), job.id)
        }
        None => "No launch is scheduled".to_owned(),
    }
}

/// The body of `job status` for a periodic or parameterized job.
pub(super) async fn show_parent(client: &ApiClient, job: &Job, verbose: bool) -> anyhow::Result<ExitCode> {
    if !layout::is_nomad() {
        output::line(format!("\n{}", describe_launch(client, job, next_launch(client, job).await?)));
    }
    if let Some(config) = job.parameterized_job.as_ref().filter(|_| !job.dispatched) {
        output::title(layout::pick("Parameters", "Parameterized Job"));
        let (required, optional) = (config.meta_required.join(", "), config.meta_optional.join(", "));
        output::line(pairs(&[("Payload", config.payload.clone()), ("Required Metadata", required), ("Optional Metadata", optional)]));
    }
    let counts = client.job_summary(job.id.as_str()).await?.children.unwrap_or_default();
    output::title(layout::pick("Children", if job.is_parameterized() { "Parameterized Job Summary" } else { "Children Job Summary" }));
    let header = ["Pending", "Running", "Dead"].map(output::bold).to_vec();
    output::line(columns(&[header, [counts.pending, counts.running, counts.dead].map(|n| n.to_string()).to_vec()]));
    let mut children = client.jobs(Rows::with_prefix(&format!("{}/", job.id))).await?;
    children.retain(|child| job.id == *child.parent_id);
    if children.is_empty() {
        if layout::is_nomad() {
            let missing = if job.is_parameterized() { "dispatched instances of parameterized" } else { "instances of periodic" };
            output::line(format!("\nNo {missing} job found"));
        }
        return Ok(ExitCode::SUCCESS);
    }
    layout::nomad_title(if job.is_parameterized() { "Dispatched Jobs" } else { "Previously Launched Jobs" });
    if layout::is_nomad() {
        let row = |child: &JobListStub| [("ID", child.id.to_string()), ("Status", output::status(child.status.as_str()))];
        output::line(layout::table("ID, Status", children.iter().map(row)));
    } else {
        show_runs(client, job, children, verbose).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the newest child jobs with their outcomes.
async fn show_runs(client: &ApiClient, job: &Job, mut children: Vec<JobListStub>, verbose: bool) -> anyhow::Result<()> {
    children.sort_by_key(|child| std::cmp::Reverse(child.submit_time));
    let shown = if verbose { children.len() } else { SHOWN_CHILDREN };
    let runs = match client.call(floe_api::route::endpoint::JobRuns(job.id.to_string()), &[("all", verbose.to_string())], &()).await {
        // Older servers lack this route.
        Err(error) if error.is_not_found() => Vec::new(),
        response => response?.value,
    };
    let outcomes: std::collections::BTreeMap<_, _> = runs.iter().map(|run| (&run.job_id, run.status.as_str())).collect();
    let mut rows = vec![["ID", "Status", "Failed Allocations", "Submit Date", "Outcome"].map(output::bold).to_vec()];
    for child in children.iter().take(shown) {
        let failed: i64 = child.job_summary.iter().flat_map(|summary| summary.summary.values()).map(|group| group.failed).sum();
        rows.push(vec![
            child.id.to_string(),
            output::status(child.status.as_str()),
            failed.to_string(),
            output::timestamp(child.submit_time),
            output::status(outcomes.get(&child.id).filter(|_| child.status == JobStatus::Dead).unwrap_or(&"-")),
        ]);
    }
    output::line(columns(&rows));
    if children.len() > shown {
        output::line(format!("and {} older; -verbose lists all", children.len() - shown));
    }
    Ok(())
}
