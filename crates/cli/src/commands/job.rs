//! `floe job ...`.

mod unchanged;

use super::{
    batch_outcome, block_on, client, monitor,
    monitor::{Monitor, Outcome},
    reasons, resolve, source,
};
use crate::{
    args::{Global, JobFileArgs, JobInspectArgs, JobRunArgs, JobStatusArgs, JobStopArgs},
    output::{self, Progress, columns, pairs},
};
use anyhow::bail;
use floe_api::{
    ApiClient, ApiError, Rows,
    types::{AllocationListStub, JobRegisterRequest},
};
use floe_model::{Deployment, EvalStatus, Evaluation, Job, job::JobSummary};
use std::{future::Future, io::BufRead, process::ExitCode};

/// Exit code when a submitted job fails to start.
const EXIT_NOT_STARTED: u8 = 2;
/// Prefix of the server's error when the job's modify index does not match the given one.
pub(super) const INDEX_MISMATCH_PREFIX: &str = "Enforcing job modify index";

pub(super) fn run(global: &Global, args: &JobRunArgs) -> anyhow::Result<ExitCode> {
    let source = source::read(&args.file)?;
    if args.output {
        let mut job = source.job;
        floe_model::canonical::mark_default_disks(&mut job);
        floe_model::canonical::canonicalize(&mut job);
        output::json(&serde_json::json!({ "Job": job }))?;
        return Ok(ExitCode::SUCCESS);
    }
    block_on(submit(client(global)?, source, args))
}

async fn submit(client: ApiClient, source: source::Source, args: &JobRunArgs) -> anyhow::Result<ExitCode> {
    let id = source.job.id.to_string();
    let client = client.in_namespace(source.job.namespace.as_str());
    client.narrow_namespace(floe_model::ids::DEFAULT_NAMESPACE);
    let launch_hint = source.job.is_template().then(|| super::batch::launch_hint(&client, &source.job));
    let image_hints = unchanged::image_hints(&source.job);
    let request = JobRegisterRequest {
        job: Some(source.job),
        submission: Some(source.submission),
        enforce_index: args.check_index.is_some(),
        job_modify_index: args.check_index.unwrap_or(0),
        preserve_counts: args.preserve_counts,
        eval_priority: args.eval_priority,
        ..JobRegisterRequest::default()
    };
    let response = client.register_job(&request).await.map_err(explain_index_mismatch)?;
    for warning in response.warnings.lines() {
        output::warning(warning);
    }
    let eval = response.eval_id.to_string();
    let mut progress = Progress::new();
    progress.done(&format!("job {id:?} submitted (job modify index {})", response.job_modify_index));
    if let Some(hint) = launch_hint {
        progress.println(&hint);
        return Ok(ExitCode::SUCCESS);
    }
    if eval.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    if args.detach {
        progress.println(&format!("evaluation id: {eval}"));
        return Ok(ExitCode::SUCCESS);
    }
    let outcome = Monitor::new(&client, &id, args.verbose, &mut progress).follow(&eval).await?;
    if outcome == Outcome::Success && !image_hints.is_empty() && unchanged::kept_all_allocations(&client, &id, &response).await? {
        image_hints.iter().for_each(|hint| progress.println(&format!("  {hint}")));
    }
    Ok(if outcome == Outcome::Success { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_STARTED) })
}

/// Adds a hint to the error that results when the job changed after its index was read.
fn explain_index_mismatch(error: ApiError) -> anyhow::Error {
    if error.to_string().starts_with(INDEX_MISMATCH_PREFIX) {
        anyhow::anyhow!("{error}; floe job plan shows the current diff and the index to use")
    } else {
        error.into()
    }
}

pub(super) fn validate(global: &Global, args: &JobFileArgs) -> anyhow::Result<ExitCode> {
    let mut job = source::read(args)?.job;
    // Prefer the server's validation, because it may run another version. Without a reachable agent, validate locally.
    let (client, copy) = (client(global)?, job.clone());
    match block_on_request(async move { client.validate_job(copy).await }) {
        Ok(response) => {
            response.warnings.lines().for_each(output::warning);
            if !response.error.is_empty() {
                bail!("{}", response.error);
            }
            output::line("Job validation successful");
            return Ok(ExitCode::SUCCESS);
        }
        Err(ApiError::Unreachable { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let warnings = floe_admission::validate(&mut job, &[])?;
    warnings.iter().for_each(|w| output::warning(w));
    output::line("Job validation successful (without an agent: none could be reached)");
    Ok(ExitCode::SUCCESS)
}

/// Runs one request to completion, keeping its typed error so that the caller can match on it.
fn block_on_request<T>(request: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("invariant: building a current-thread runtime spawns no threads, so it cannot fail")
        .block_on(request)
}

pub(super) async fn status(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<ExitCode> {
    let Some(prefix) = &args.job else { return list(client, args).await };
    let id = resolve::job(client, prefix).await?;
    let job = client.job(&id).await?;
    let query = [("all", args.all_allocs.to_string())];
    let path = format!("/v1/job/{}/allocations", floe_api::client::escape(&id));
    let allocs: Vec<AllocationListStub> = client.get(&path, &query).await?.value;
    let problems = super::problems::or_warn(super::problems::of_job(client, &job).await);
    if args.json {
        let value = serde_json::json!({
            "Job": job,
            "Problems": problems,
            "Summary": client.job_summary(&id).await?,
            "Allocations": allocs,
            "Dependencies": super::rollout::job::dependencies(client, &job).await?,
            "LatestDeployment": client.job_deployment(&id).await?,
            "Evaluations": client.job_evaluations(&id).await?,
        });
        output::json(&value)?;
        return Ok(ExitCode::SUCCESS);
    }
    show_header(&job);
    if args.short {
        return Ok(ExitCode::SUCCESS);
    }
    super::problems::show_section(&problems);
    if job.is_template() {
        return super::batch::show_parent(client, &job, args.verbose).await;
    }
    summary(&client.job_summary(&id).await?, &allocs);
    let evals = client.job_evaluations(&id).await?;
    if args.evals {
        show_evaluations(&evals, args.verbose);
    }
    super::rollout::job::show_dependencies(client, &job).await?;
    show_failures(&evals);
    if let Some(deployment) = client.job_deployment(&id).await? {
        show_deployment(&deployment, args.verbose);
    }
    output::title("Allocations");
    show_allocations(allocs.clone(), args.verbose);
    super::unreachable::warn(client, &allocs).await?;
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<ExitCode> {
    let jobs = client.jobs(Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        output::json(&jobs)?;
    } else if jobs.is_empty() {
        output::line("No running jobs");
    } else {
        let mut rows = vec![header_row(&["ID", "Type", "Priority", "Status", "Submit Date"])];
        for job in &jobs {
            let status =
                if job.stop && job.status.as_str() == "dead" { "dead (stopped)".to_owned() } else { output::status(job.status.as_str()) };
            rows.push(vec![
                job.id.to_string(),
                format!(
                    "{}{}{}",
                    job.job_type,
                    if job.periodic { "/periodic" } else { "" },
                    if job.parameterized_job { "/parameterized" } else { "" }
                ),
                job.priority.to_string(),
                status,
                output::timestamp(job.submit_time),
            ]);
        }
        super::tenancy::add_namespace_column(client, &mut rows, jobs.iter().map(|job| &job.namespace));
        output::line(columns(&rows));
    }
    Ok(ExitCode::SUCCESS)
}

fn header_row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|c| output::bold(c)).collect()
}

fn show_header(job: &Job) {
    let status = output::status(job.status.as_str());
    output::line(pairs(&[
        ("ID", job.id.to_string()),
        ("Name", job.name.clone()),
        ("Submit Date", output::timestamp(job.submit_time)),
        ("Type", job.job_type.to_string()),
        ("Priority", job.priority().to_string()),
        ("Datacenters", job.datacenters.join(",")),
        ("Namespace", job.namespace.to_string()),
        ("Node Pool", job.node_pool.clone()),
        ("Version", job.version.to_string()),
        ("Status", if job.stop { format!("{status} (stopped)") } else { status }),
    ]));
    if let Some(ui) = job.ui.as_ref().filter(|u| !u.description.is_empty()) {
        output::line(format!("\n{}", ui.description));
    }
}

/// Prints the allocation counts per task group. The API counts interrupted batch allocations as complete; if there are any, this table
/// shows them in a separate column.
fn summary(summary: &JobSummary, allocs: &[AllocationListStub]) {
    output::title("Summary");
    let mut rows =
        vec![header_row(&["Task Group", "Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown", "Interrupted"])];
    for (group, s) in &summary.summary {
        let interrupted: i64 = allocs.iter().map(|a| i64::from(a.task_group == *group && batch_outcome::is_interrupted(a))).sum();
        let counts = [s.queued, s.starting, s.running, s.failed, (s.complete - interrupted).max(0), s.lost, s.unknown, interrupted];
        rows.push(std::iter::once(group.clone()).chain(counts.iter().map(i64::to_string)).collect());
    }
    if !allocs.iter().any(batch_outcome::is_interrupted) {
        rows.iter_mut().for_each(|cells| _ = cells.pop());
    }
    output::line(columns(&rows));
}

fn show_evaluations(evals: &[Evaluation], verbose: bool) {
    output::title("Evaluations");
    let mut rows = vec![header_row(&["ID", "Priority", "Triggered By", "Status", "Placement Failures"])];
    for e in evals {
        let failures = if e.failed_tg_allocs.is_empty() { "false" } else { "true" };
        rows.push(vec![
            output::id(e.id.as_str(), verbose),
            e.priority.to_string(),
            e.triggered_by.to_string(),
            output::status(e.status.as_str()),
            failures.to_owned(),
        ]);
    }
    output::line(columns(&rows));
}

/// Prints the placement failures of the newest evaluation that has any, if the job is still blocked.
fn show_failures(evals: &[Evaluation]) {
    let is_blocked = evals.iter().any(|e| e.status == EvalStatus::Blocked && !e.failed_tg_allocs.is_empty());
    let Some(eval) = evals.iter().filter(|e| !e.failed_tg_allocs.is_empty()).max_by_key(|e| e.modify_index).filter(|_| is_blocked) else {
        return;
    };
    output::title("Placement Failure");
    for (group, metric) in &eval.failed_tg_allocs {
        output::line(format!("Task Group {group:?}:"));
        for line in floe_scheduler::explain(metric, group) {
            output::line(format!("  {line}"));
        }
    }
}

fn show_deployment(deployment: &Deployment, verbose: bool) {
    output::title("Latest Deployment");
    output::line(pairs(&[
        ("ID", output::id(deployment.id.as_str(), verbose)),
        ("Status", output::status(deployment.status.as_str())),
        ("Description", deployment.status_description.clone()),
    ]));
    super::rollout::deployment::show_groups(deployment);
}

pub(super) fn show_allocations(mut allocs: Vec<AllocationListStub>, verbose: bool) {
    if allocs.is_empty() {
        output::line("No allocations placed");
        return;
    }
    let now = output::now_nanos();
    allocs.sort_by_key(|a| std::cmp::Reverse(a.create_index));
    let mut rows = vec![header_row(&["ID", "Node ID", "Node Name", "Task Group", "Version", "Desired", "Status", "Created", "Modified"])];
    for a in &allocs {
        rows.push(vec![
            output::id(a.id.as_str(), verbose),
            output::id(a.node_id.as_str(), verbose),
            a.node_name.clone(),
            a.task_group.clone(),
            format!("{}{}", a.job_version, if a.deployment_status.as_ref().is_some_and(|s| s.canary) { " (canary)" } else { "" }),
            a.desired_status.to_string(),
            output::status(if batch_outcome::is_interrupted(a) { "interrupted" } else { a.client_status.as_str() }),
            output::ago(a.create_time, now),
            output::ago(a.modify_time, now),
        ]);
    }
    output::line(columns(&rows));
    reasons::show(&allocs, verbose);
}

pub(super) async fn stop(client: &ApiClient, args: &JobStopArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    if id != args.job && !args.yes && !confirm_stop(&id)? {
        output::line("Cancelled");
        return Ok(ExitCode::SUCCESS);
    }
    let query = [("purge", args.purge.to_string()), ("no_shutdown_delay", args.no_shutdown_delay.to_string())];
    let response = client.stop_job(&id, &query).await?;
    let mut progress = Progress::new();
    // Periodic and parameterized jobs have no allocations of their own, so they get no evaluation.
    if response.eval_id.is_empty() {
        progress.done(&format!("job {id:?} is {}", if args.purge { "purged" } else { "stopped" }));
        return Ok(ExitCode::SUCCESS);
    }
    progress.done(&format!("job {id:?} is stopping (evaluation {})", output::id(response.eval_id.as_str(), args.verbose)));
    if args.detach {
        return Ok(ExitCode::SUCCESS);
    }
    monitor::wait_until_stopped(client, &id, &mut progress).await?;
    progress.done(&format!("all allocations of job {id:?} have stopped"));
    Ok(ExitCode::SUCCESS)
}

/// Asks the user to confirm stopping the job that an ID prefix resolved to.
fn confirm_stop(id: &str) -> anyhow::Result<bool> {
    if !output::is_terminal() {
        bail!("only a prefix of job ID {id:?} was given; use the full ID, or -yes");
    }
    output::raw(format!("Stop job {id:?}? [y/N] ").as_bytes());
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

pub(super) async fn inspect(client: &ApiClient, args: &JobInspectArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    output::json(&serde_json::json!({ "Job": client.job(&id).await? }))?;
    Ok(ExitCode::SUCCESS)
}
