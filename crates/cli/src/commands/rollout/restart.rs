//! `floe job restart`. The CLI drives the batches itself, so after an interruption the remaining allocations are not restarted.

use super::confirm;
use crate::{
    args::rollout::{OnError, RestartArgs},
    commands::resolve,
    output::{self, REGION},
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient,
    types::{AllocRestartRequest, AllocationListStub},
};
use floe_model::{AllocClientStatus, AllocDesiredStatus, Job, JobType, Nanos, alloc::TaskPhase};
use std::{process::ExitCode, time::Duration};

/// How long to wait for a restarted allocation to run again, in addition to the time that its tasks may take to stop.
const START_TIMEOUT: Duration = Duration::from_secs(600);
const QUERY_WAIT: Nanos = Nanos::from_secs(2);

pub(super) async fn command(client: &ApiClient, args: &RestartArgs) -> anyhow::Result<ExitCode> {
    let pause = (args.batch_wait != "ask").then(|| Nanos::parse(&args.batch_wait)).transpose().context("-batch-wait")?;
    ensure!(pause.is_some() || args.yes || output::is_terminal(), "-batch-wait=ask needs a terminal or -yes");
    let id = resolve::job(client, &args.job).await?;
    let job = client.job(&id).await?;
    let allocs = select(&job, client.job_allocations(&id, 0, QUERY_WAIT).await?.value, args)?;
    let size = batch_size(&args.batch_size, allocs.len())?;
    ensure!(id == args.job || args.yes || confirm(&format!("Restart job {id:?}?"))?, "cancelled");
    let (mut batches, mut failures) = (allocs.chunks(size).peekable(), 0);
    while let Some(batch) = batches.next() {
        let failed = restart_batch(client, &job, batch, args).await;
        failures += failed;
        if batches.peek().is_none() {
            break;
        }
        let should_prompt = (failed > 0 || pause.is_none()) && !args.yes;
        if (failed > 0 && args.on_error == OnError::Fail) || (should_prompt && !confirm("Continue with the next batch?")?) {
            bail!("the restart of job {id:?} stopped; allocations left alone: {}", batches.flatten().count());
        }
        tokio::time::sleep(pause.unwrap_or_default().to_std()).await;
    }
    ensure!(failures == 0, "{failures} of {} allocations failed to restart", allocs.len());
    output::line(format!("Allocations restarted: {}", allocs.len()));
    Ok(ExitCode::SUCCESS)
}

fn batch_size(text: &str, total: usize) -> anyhow::Result<usize> {
    let size = match text.strip_suffix('%') {
        Some(percent) => percent.parse::<usize>().ok().filter(|n| (1..=100).contains(n)).map(|n| (total * n).div_ceil(100).max(1)),
        None => text.parse::<usize>().ok().filter(|n| *n > 0),
    };
    size.with_context(|| format!("-batch-size {text:?}: use a positive number, or a percentage up to 100%"))
}

fn select(job: &Job, mut allocs: Vec<AllocationListStub>, args: &RestartArgs) -> anyhow::Result<Vec<AllocationListStub>> {
    ensure!(!args.reschedule || job.job_type != JobType::Sysbatch, "allocations of a sysbatch job cannot be rescheduled");
    let is_selected = |names: &[String], name: &String| names.is_empty() || names.contains(name);
    for name in &args.group {
        ensure!(job.group(name).is_some(), "job {:?} has no group {name:?}", job.id);
    }
    for name in &args.task {
        let exists = job.task_groups.iter().any(|group| is_selected(&args.group, &group.name) && group.task(name).is_some());
        ensure!(exists, "the selected groups of job {:?} have no task {name:?}", job.id);
    }
    allocs.retain(|a| a.desired_status == AllocDesiredStatus::Run && a.client_status == AllocClientStatus::Running);
    allocs.retain(|a| is_selected(&args.group, &a.task_group) && a.task_states.keys().any(|task| is_selected(&args.task, task)));
    allocs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(allocs)
}

/// Restarts the allocations and waits until they run again. Returns the number that failed.
async fn restart_batch(client: &ApiClient, job: &Job, batch: &[AllocationListStub], args: &RestartArgs) -> usize {
    let timeout = START_TIMEOUT + job.max_stop_duration().to_std();
    let restarts = batch.iter().map(|alloc| async move {
        let restart = async { if args.reschedule { reschedule(client, alloc, args).await } else { restart(client, alloc, args).await } };
        let result = tokio::time::timeout(timeout, restart).await.context("it is not running again").and_then(|result| result);
        let name = format!("allocation {} ({})", output::id(alloc.id.as_str(), args.verbose), alloc.name);
        match &result {
            Ok(()) => output::line(format!("{} {name}", if args.reschedule { "Rescheduled" } else { "Restarted" })),
            Err(error) => output::warning(&format!("{name}: {error:#}")),
        }
        usize::from(result.is_err())
    });
    futures::future::join_all(restarts).await.into_iter().sum()
}

async fn restart(client: &ApiClient, alloc: &AllocationListStub, args: &RestartArgs) -> anyhow::Result<()> {
    let id = alloc.id.as_str();
    let mut before = client.allocation(id).await?.task_states;
    before.retain(|name, state| if args.task.is_empty() { state.state == TaskPhase::Running } else { args.task.contains(name) });
    let names = if args.task.is_empty() { vec![String::new()] } else { before.keys().cloned().collect() };
    for task_name in names {
        client.restart_tasks(id, AllocRestartRequest { task_name, all_tasks: args.all_tasks }).await?;
    }
    wait_until(client, alloc, |all| {
        let current = all.iter().find(|other| other.id == alloc.id).context("it no longer exists")?;
        let has_restarted = before.iter().all(|(name, old)| {
            current.task_states.get(name).is_some_and(|new| new.restarts > old.restarts && new.pending_restart().is_none() && !new.failed)
        });
        ensure!(has_restarted || !current.client_status.is_terminal(), "it is {}", current.client_status);
        Ok(has_restarted)
    })
    .await
}

async fn reschedule(client: &ApiClient, alloc: &AllocationListStub, args: &RestartArgs) -> anyhow::Result<()> {
    let eval_id = client.stop_allocation(alloc.id.as_str(), args.no_shutdown_delay).await?.eval_id;
    let mut eval = client.evaluation(eval_id.as_str(), 0, QUERY_WAIT).await?;
    while !eval.value.is_terminal() {
        eval = client.evaluation(eval_id.as_str(), eval.index, QUERY_WAIT).await?;
    }
    let unplaced = eval.value.failed_tg_allocs.contains_key(&alloc.task_group);
    wait_until(client, alloc, |all| {
        let is_replacement = |new: &&AllocationListStub| {
            new.name == alloc.name
                && new.create_index > eval.value.create_index
                && (!alloc.job_type.is_system() || new.node_id == alloc.node_id)
        };
        let status = all.iter().find(|new| new.previous_allocation == alloc.id || is_replacement(new)).map(|new| new.client_status);
        ensure!(status.is_some() || !unplaced, "its replacement could not be placed; see floe eval status{REGION} {eval_id}");
        ensure!(!matches!(status, Some(AllocClientStatus::Failed | AllocClientStatus::Lost)), "its replacement failed");
        Ok(matches!(status, Some(AllocClientStatus::Running | AllocClientStatus::Complete)))
    })
    .await
}

/// Polls the allocations of the job that `alloc` belongs to until `is_done` returns true.
async fn wait_until(
    client: &ApiClient,
    alloc: &AllocationListStub,
    is_done: impl Fn(&[AllocationListStub]) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let mut response = client.job_allocations(alloc.job_id.as_str(), 0, QUERY_WAIT).await?;
    while !is_done(&response.value)? {
        response = client.job_allocations(alloc.job_id.as_str(), response.index, QUERY_WAIT).await?;
    }
    Ok(())
}
