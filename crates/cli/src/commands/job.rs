//! `floe job ...`.

mod region;
mod submit;
mod unchanged;

pub(super) use region::{ensure_same_region, job_client, own_region};
pub(super) use submit::{message_prefix, submit_all};

use super::{batch_outcome, block_on, client, deploy::Transfer, monitor, reasons, resolve, source};
use crate::{
    args::{Global, JobFileArgs, JobInspectArgs, JobRunArgs, JobStatusArgs, JobStopArgs},
    output::{self, Progress, columns, layout, pairs},
};
use anyhow::bail;
use floe_api::{ApiClient, ApiError, Rows, types::AllocationListStub};
use floe_model::{Deployment, EvalStatus, Evaluation, Job, job::JobSummary};
use std::{io::BufRead, process::ExitCode};

/// Prefix of the server's error when the job's modify index does not match the given one.
pub(super) const INDEX_MISMATCH_PREFIX: &str = "Enforcing job modify index";

pub(super) fn run(global: &Global, args: &JobRunArgs) -> anyhow::Result<ExitCode> {
    let sources = source::read_all(global, &args.file, None)?;
    if !args.output {
        let client = client(global)?;
        return block_on(submit_all(&client, sources, args));
    }
    let source = source::only(&sources, "-output")?;
    if !source.is_built {
        return print_json(source.job.clone());
    }
    let client = job_client(&client(global)?, &source.job);
    block_on(async { print_json(source.resolved_job(&client, Transfer::Skip).await?) })
}

fn print_json(mut job: Job) -> anyhow::Result<ExitCode> {
    floe_admission::prefill(&mut job);
    output::json(&serde_json::json!({ "Job": job }))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn validate(global: &Global, args: &JobFileArgs) -> anyhow::Result<ExitCode> {
    let sources = source::read_all(global, args, None)?;
    block_on(validate_all(client(global)?, sources))
}

async fn validate_all(client: ApiClient, sources: Vec<source::Source>) -> anyhow::Result<ExitCode> {
    let (mut errors, mut is_local) = (Vec::new(), false);
    for source in &sources {
        let target = job_client(&client, &source.job);
        let mut job = source.resolved_job(&target, Transfer::Skip).await?;
        // Prefer the server's validation, because it may run another version. Without a reachable agent, validate locally.
        let (warnings, error) = match client.validate_job(job.clone()).await {
            Ok(response) => (response.warnings, response.error),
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
        warnings.lines().for_each(|warning| output::warning(&format!("{prefix}{warning}")));
        errors.extend((!error.is_empty()).then(|| format!("{prefix}{error}")));
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    let jobs = if sources.len() > 1 { format!(" for {}", source::list_ids(&sources)) } else { String::new() };
    output::line(format!("Job validation successful{jobs}{}", if is_local { " (without an agent: none could be reached)" } else { "" }));
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn status(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<ExitCode> {
    let Some(prefix) = &args.job else { return list(client, args).await };
    let id = resolve::job(client, prefix).await?;
    let job = client.job(&id).await?;
    if args.json {
        let value = status_json(client, &job, args).await?;
        output::json(&if output::template::is_set() { serde_json::json!([value]) } else { value })?;
        return Ok(ExitCode::SUCCESS);
    }
    let allocs = allocations(client, &id, args).await?;
    let problems = super::problems::or_warn(super::problems::of_job(client, &job).await);
    show_header(client, &job).await?;
    if args.short {
        return Ok(ExitCode::SUCCESS);
    }
    super::problems::show_section(&problems);
    super::multiregion::show_job(client, &job, args.verbose).await;
    if job.is_template() {
        return super::batch::show_parent(client, &job, args.verbose).await;
    }
    summary(&client.job_summary(&id).await?, &allocs);
    let evals = client.job_evaluations(&id).await?;
    if args.evals || (args.verbose && layout::is_nomad()) {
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
        "LatestDeployment": client.job_deployment(id).await?,
        "Evaluations": client.job_evaluations(id).await?,
    }))
}

async fn list(client: &ApiClient, args: &JobStatusArgs) -> anyhow::Result<ExitCode> {
    let jobs = client.jobs(Rows::filtered(args.filter.as_deref())).await?;
    if output::template::is_set() {
        let mut all = Vec::new();
        for listed in &jobs {
            let client = client.in_namespace(listed.namespace.as_str());
            all.push(status_json(&client, &client.job(listed.id.as_str()).await?, args).await?);
        }
        output::json(&all)?;
    } else if args.json {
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

async fn show_header(client: &ApiClient, job: &Job) -> anyhow::Result<()> {
    let status = output::status(job.status.as_str());
    let mut rows = vec![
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
    ];
    if layout::is_nomad() {
        rows.retain(|(key, _)| *key != "Version");
        rows.extend(super::batch::launch_keys(client, job).await?);
    }
    output::line(pairs(&rows));
    if let Some(ui) = job.ui.as_ref().filter(|u| !u.description.is_empty()) {
        output::line(format!("\n{}", ui.description));
    }
    Ok(())
}

/// Prints the allocation counts per task group. The API counts interrupted batch allocations as complete; if there are any, this table
/// shows them in a separate column.
fn summary(summary: &JobSummary, allocs: &[AllocationListStub]) {
    output::title("Summary");
    let allocs: &[AllocationListStub] = if layout::is_nomad() { &[] } else { allocs };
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

pub(super) fn show_allocations(allocs: Vec<AllocationListStub>, verbose: bool) {
    let placement = layout::pick("Node ID, Node Name", if verbose { "Eval ID, Node ID, Node Name" } else { "Node ID" });
    show_allocations_with(allocs, placement, verbose);
}

/// Prints allocations, newest first. `placement` names the columns between the ID and the task group.
pub(super) fn show_allocations_with(mut allocs: Vec<AllocationListStub>, placement: &str, verbose: bool) {
    if allocs.is_empty() {
        output::line("No allocations placed");
        return;
    }
    let now = output::now_nanos();
    allocs.sort_by_key(|a| std::cmp::Reverse(a.create_index));
    let is_nomad = layout::is_nomad();
    let time = |nanos| if verbose && is_nomad { output::timestamp(nanos) } else { output::ago(nanos, now) };
    let row = |a: &AllocationListStub| {
        let is_canary = !is_nomad && a.deployment_status.as_ref().is_some_and(|s| s.canary);
        let is_interrupted = !is_nomad && batch_outcome::is_interrupted(a);
        [
            ("ID", output::id(a.id.as_str(), verbose)),
            ("Eval ID", output::id(a.eval_id.as_str(), verbose)),
            ("Node ID", output::id(a.node_id.as_str(), verbose)),
            ("Node Name", a.node_name.clone()),
            ("Task Group", a.task_group.clone()),
            ("Version", format!("{}{}", a.job_version, if is_canary { " (canary)" } else { "" })),
            ("Desired", a.desired_status.to_string()),
            ("Status", output::status(if is_interrupted { "interrupted" } else { a.client_status.as_str() })),
            ("Created", time(a.create_time)),
            ("Modified", time(a.modify_time)),
        ]
    };
    let header = format!("ID, {placement}, Task Group, Version, Desired, Status, Created, Modified");
    output::line(layout::table(&header, allocs.iter().map(row)));
    // Scripts written for Nomad read every line after the header as an allocation.
    if !is_nomad {
        reasons::show(&allocs, verbose);
    }
}

pub(super) async fn stop(client: &ApiClient, args: &JobStopArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    if id != args.job && !args.yes && !confirm_stop(&id)? {
        output::line("Cancelled");
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(code) = super::multiregion::stop(client, &id, args).await? {
        return Ok(code);
    }
    let query = [("purge", args.purge.to_string()), ("no_shutdown_delay", args.no_shutdown_delay.to_string())];
    let response = client.stop_job(&id, &query).await?;
    let mut progress = Progress::new();
    if args.detach && layout::is_nomad() {
        if !response.eval_id.is_empty() {
            output::line(response.eval_id.as_str());
        }
        return Ok(ExitCode::SUCCESS);
    }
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
    let job = client.job(&id).await?;
    if output::template::is_set() { output::json(&job) } else { output::json(&serde_json::json!({ "Job": job })) }?;
    Ok(ExitCode::SUCCESS)
}
