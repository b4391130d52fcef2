//! `floe job dispatch`, `floe job periodic force`, and the status of periodic and parameterized jobs.

use super::monitor::{Monitor, Outcome, exit_code};
use crate::{
    args::batch::{DispatchArgs, LaunchArgs},
    output::{self, Layout, Progress, Text, ToText, View, either, nomad_only, optional, pairs, row, table},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError, Rows,
    client::escape,
    types::{JobDispatchRequest, JobDispatchResponse, JobListStub},
};
use floe_model::{Job, JobStatus, Nanos, Timestamp, child_job::MAX_PAYLOAD_BYTES};
use std::{io::Read, path::Path, process::ExitCode};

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
    if args.detach && !args.wait {
        let nomad = View::line(format!("Force periodic successful\nEvaluation ID: {}", response.eval_id));
        return Ok(View::either(launched("Launched Job ID", &response, args), nomad).finish());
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

fn launched(label: &str, response: &JobDispatchResponse, args: &LaunchArgs) -> View {
    pairs![(label, response.dispatched_job_id), ("Evaluation ID", optional(output::id(&response.eval_id, args.verbose)))]
}

async fn follow(client: &ApiClient, label: &str, response: &JobDispatchResponse, args: &LaunchArgs) -> anyhow::Result<ExitCode> {
    let (id, eval) = (response.dispatched_job_id.as_str(), response.eval_id.as_str());
    launched(label, response, args).print();
    let mut succeeded = args.detach
        || eval.is_empty()
        || Monitor::new(client, id, args.verbose, &mut Progress::new()).follow(eval).await? == Outcome::Success;
    if args.wait {
        succeeded = wait_until_dead(client, id).await?;
        output::line(format!("Job {id:?} {}", if succeeded { "completed" } else { "did not complete" }));
    }
    Ok(exit_code(succeeded))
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
pub(super) async fn next_launch(client: &ApiClient, job: &Job) -> Result<Option<Timestamp>, ApiError> {
    Ok(client.call(floe_api::route::endpoint::NextPeriodicLaunch(job.id.to_string()), &[], &()).await?.value.next_launch)
}

/// Describes how a periodic or parameterized job that was just submitted is launched. The submission has succeeded, so this cannot fail.
pub(super) async fn launch_hint(client: &ApiClient, job: &Job) -> Text {
    match if job.periodic.is_some() { next_launch(client, job).await } else { Ok(None) } {
        Ok(Some(next)) => {
            either(describe_launch(client, job, Some(next)), format!("Approximate next launch time: {}", format_launch(next)))
        }
        Ok(None) => describe_launch(client, job, None).to_text(),
        Err(error) => format!("Next periodic launch: unknown ({error})").to_text(),
    }
}

/// Formats a launch time and the wait until then.
pub(super) fn format_launch(next: Timestamp) -> String {
    format!("{next} ({} from now)", Nanos::from_secs(next.0.saturating_sub(output::now_nanos()).max(0) / 1_000_000_000))
}

/// The next launch in the header of `job status`.
pub(super) fn format_next_launch(job: &Job, next: Option<Timestamp>) -> String {
    next.map_or_else(|| if job.stop { "none (job stopped)" } else { "none" }.to_owned(), format_launch)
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
pub(super) async fn show_parent(client: &ApiClient, job: &Job, verbose: bool) -> anyhow::Result<View> {
    let next = Layout::Floe.fetch(next_launch(client, job)).await.transpose()?.flatten();
    View::line(describe_launch(client, job, next)).spaced().only(Layout::Floe).print();
    if let Some(config) = job.parameterized_job.as_ref().filter(|_| !job.dispatched) {
        let (required, optional) = (config.meta_required.join(", "), config.meta_optional.join(", "));
        let keys = pairs![("Payload", config.payload), ("Required Metadata", required), ("Optional Metadata", optional)];
        keys.titled(either("Parameters", "Parameterized Job")).print();
    }
    let (summary, title, missing) = match job.is_parameterized() {
        true => ("Parameterized Job Summary", "Dispatched Jobs", "\nNo dispatched instances of parameterized job found"),
        false => ("Children Job Summary", "Previously Launched Jobs", "\nNo instances of periodic job found"),
    };
    let counts = client.job_summary(job.id.as_str()).await?.children.unwrap_or_default();
    table(["Pending", "Running", "Dead"], [counts], |n| row![n.pending, n.running, n.dead]).titled(either("Children", summary)).print();
    let mut children = client.jobs(Rows::with_prefix(&format!("{}/", job.id))).await?;
    children.retain(|child| job.id == *child.parent_id);
    if children.is_empty() {
        return Ok(View::line(nomad_only(missing)));
    }
    let nomad = table(["ID", "Status"], &children, |child| row![child.id, output::status(child.status.as_str())]);
    View::either(View::line(""), nomad.titled(title)).print();
    Ok(Layout::Floe.fetch(runs(client, job, children, verbose)).await.transpose()?.unwrap_or_default())
}

/// The newest child jobs with their outcomes.
async fn runs(client: &ApiClient, job: &Job, mut children: Vec<JobListStub>, verbose: bool) -> anyhow::Result<View> {
    children.sort_by_key(|child| std::cmp::Reverse(child.submit_time));
    let shown = if verbose { children.len() } else { SHOWN_CHILDREN };
    let runs = client.call(floe_api::route::endpoint::JobRuns(job.id.to_string()), &[("all", verbose.to_string())], &()).await?.value;
    let outcomes: std::collections::BTreeMap<_, _> = runs.iter().map(|run| (&run.job_id, run.status.as_str())).collect();
    let view = table(["ID", "Status", "Failed Allocations", "Submit Date", "Outcome"], children.iter().take(shown), |child| {
        let failed: i64 = child.job_summary.iter().flat_map(|summary| summary.summary.values()).map(|group| group.failed).sum();
        let outcome = outcomes.get(&child.id).filter(|_| child.status == JobStatus::Dead).unwrap_or(&"-");
        row![child.id, output::status(child.status.as_str()), failed, output::time(child.submit_time), output::status(outcome)]
    });
    let older = children.len().saturating_sub(shown);
    Ok(view.then(View::line(format!("and {older} older; -verbose lists all")).when(older > 0)))
}
