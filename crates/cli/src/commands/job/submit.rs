//! Submits the jobs of one file and follows them.

use super::{INDEX_MISMATCH_PREFIX, job_client, unchanged, warn_of_own_region};
use crate::{
    args::JobRunArgs,
    commands::{
        batch,
        build::Transfer,
        monitor::{Monitor, Outcome, exit_code},
        multiregion,
        source::{self, Source},
    },
    output::{self, Progress, View, either, when},
};
use anyhow::{anyhow, ensure};
use floe_api::{
    ApiClient, ApiError,
    types::{JobRegisterRequest, JobRegisterResponse},
};
use floe_model::Job;
use std::process::ExitCode;

/// A registered job.
struct Submitted<'a> {
    client: ApiClient,
    job: &'a Job,
    response: JobRegisterResponse,
}

/// Names the job in front of a message, if it is one of several.
pub(crate) fn message_prefix(job: &Job, job_count: usize) -> String {
    if job_count > 1 { format!("job {:?}: ", job.id.as_str()) } else { String::new() }
}

/// Uploads what the jobs need, validates them all, submits them all, and only then follows them: one may wait for another.
pub(crate) async fn submit_all(client: &ApiClient, mut sources: Vec<Source>, args: &JobRunArgs) -> anyhow::Result<ExitCode> {
    if args.check_index.is_some() {
        source::only(&sources, "-check-index")?;
    }
    for source in &mut sources {
        warn_of_own_region(client, &source.job);
        source.job = source.resolved_job(&job_client(client, &source.job), Transfer::Send).await?;
    }
    if sources.len() > 1 {
        validate(client, &sources).await?;
    }
    let mut progress = Progress::new();
    let mut submitted = Vec::new();
    for source in &sources {
        let (client, prefix) = (job_client(client, &source.job), message_prefix(&source.job, sources.len()));
        let response = register(&client, source, args).await.map_err(|error| match sources.get(submitted.len()..) {
            Some(rest) if sources.len() > 1 => anyhow!("{prefix}{error:#}\nnot submitted: {}", source::list_ids(rest)),
            _ => error,
        })?;
        source.new_warnings(&response.warnings).into_iter().for_each(|warning| output::warning(&format!("{prefix}{warning}")));
        let regions: Vec<&str> = response.regions.iter().map(|registered| registered.region.as_str()).collect();
        let done = progress.format_done(&match regions.as_slice() {
            [] => format!("job {:?} submitted (job modify index {})", source.job.id.as_str(), response.job_modify_index),
            _ => format!("job {:?} submitted to {}", source.job.id.as_str(), regions.join(", ")),
        });
        let is_followed = !args.detach && !source.job.is_template();
        progress.show(View::line(either(&done, if is_followed { done.as_str() } else { "Job registration successful" })));
        let eval = &response.eval_id;
        let eval = when(args.detach && !eval.is_empty(), either(format!("evaluation id: {eval}"), format!("Evaluation ID: {eval}")));
        progress.show(View::line(match source.job.periodic {
            Some(_) => batch::launch_hint(&client, &source.job).await,
            None if source.job.is_template() => either(batch::launch_hint(&client, &source.job).await, eval),
            None => eval,
        }));
        submitted.push(Submitted { client, job: &source.job, response });
    }
    if args.detach {
        return Ok(ExitCode::SUCCESS);
    }
    let code = follow_all(&submitted, args, &mut progress).await?;
    if code == ExitCode::SUCCESS {
        crate::commands::volume::probe_backups(client, sources.iter().map(|source| &source.job)).await;
    }
    Ok(code)
}

async fn validate(client: &ApiClient, sources: &[Source]) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    for Source { job, .. } in sources {
        let error = job_client(client, job).validate_job(job.clone()).await?.error;
        errors.extend((!error.is_empty()).then(|| format!("{}{error}", message_prefix(job, sources.len()))));
    }
    ensure!(errors.is_empty(), "{}\nno job was submitted", errors.join("\n"));
    Ok(())
}

async fn register(client: &ApiClient, source: &Source, args: &JobRunArgs) -> anyhow::Result<JobRegisterResponse> {
    let request = JobRegisterRequest {
        job: Some(source.job.clone()),
        submission: source.submission.clone(),
        enforce_index: args.check_index.is_some(),
        job_modify_index: args.check_index.unwrap_or(0),
        preserve_counts: args.preserve_counts,
        eval_priority: args.eval_priority,
        ..JobRegisterRequest::default()
    };
    client.register_job(&request).await.map_err(explain_index_mismatch)
}

/// Adds a hint to the error that results when the job changed after its index was read.
fn explain_index_mismatch(error: ApiError) -> anyhow::Error {
    if error.to_string().starts_with(INDEX_MISMATCH_PREFIX) {
        anyhow!("{error}; floe job plan shows the current diff and the index to use")
    } else {
        error.into()
    }
}

async fn follow_all(submitted: &[Submitted<'_>], args: &JobRunArgs, progress: &mut Progress) -> anyhow::Result<ExitCode> {
    let is_several = submitted.len() > 1;
    let mut failed: Vec<&Job> = Vec::new();
    let has_eval = |next: &Submitted<'_>| !next.response.eval_id.is_empty() || !next.response.regions.is_empty();
    for next in submitted.iter().filter(|next| !next.job.is_template() && has_eval(next)) {
        let (id, region) = (next.job.id.as_str(), output::region_flag(next.client.region()));
        if is_several {
            progress.println(&output::bold(&format!("Job {id:?}")));
        }
        let outcome = if let Some(dependency) = failed.iter().find(|other| source::depends_on(next.job, other)) {
            // A dependency has no deadline, so following this job might never end.
            progress.failed(&format!("not followed: it depends on job {:?}; see floe job status{region} {id}", dependency.id.as_str()));
            Outcome::Failure
        } else if !next.response.regions.is_empty() {
            multiregion::follow(&next.client, next.job, &next.response.regions, args.verbose, progress).await
        } else if is_several && next.client.job(id).await?.job_modify_index > next.response.job_modify_index {
            // The monitor follows the latest version, and would report a rollback that happened in the meantime as a success.
            progress.failed(&format!("the job was rolled back or changed again; see floe job status{region} {id}"));
            Outcome::Failure
        } else {
            follow(next, args, progress).await?
        };
        failed.extend((outcome == Outcome::Failure).then_some(next.job));
    }
    if is_several && !failed.is_empty() {
        let ids: Vec<String> = failed.iter().map(|job| format!("{:?}", job.id.as_str())).collect();
        progress.failed(&format!("{} of {} jobs did not start: {}", failed.len(), submitted.len(), ids.join(", ")));
    }
    Ok(exit_code(failed.is_empty()))
}

async fn follow(submitted: &Submitted<'_>, args: &JobRunArgs, progress: &mut Progress) -> anyhow::Result<Outcome> {
    let Submitted { client, job, response } = submitted;
    let outcome = Monitor::new(client, job.id.as_str(), args.verbose, progress).follow(response.eval_id.as_str()).await?;
    let image_hints = unchanged::image_hints(client, job);
    if outcome == Outcome::Success && !image_hints.is_empty() && unchanged::kept_all_allocations(client, job.id.as_str(), response).await? {
        image_hints.iter().for_each(|hint| progress.println(&format!("  {hint}")));
    }
    Ok(outcome)
}
