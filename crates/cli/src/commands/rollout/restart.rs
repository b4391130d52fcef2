//! `floe job restart`. The CLI drives the batches itself, so after an interruption the remaining allocations are not restarted.

mod health;

use super::confirm;
use crate::{
    args::rollout::{OnError, RestartArgs},
    commands::{failover, monitor::refresh_failing_checks, resolve},
    output::{self, REGION},
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient,
    types::{AllocRestartRequest, AllocationListStub},
};
use floe_model::role::{MemberRole, health_checks};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, Job, JobType, Nanos, alloc::TaskPhase, phrase::Phrase, service::CheckStatus,
};
use health::HealthWait;
use std::{process::ExitCode, time::Duration};
use tokio::time::Instant;

/// How long to wait for a restarted allocation to run again, in addition to the time that its tasks may take to stop.
const START_TIMEOUT: Duration = Duration::from_secs(600);
const QUERY_WAIT: Nanos = Nanos::from_secs(2);
const MIN_QUERY_WAIT: Nanos = Nanos::from_millis(100);

pub(super) async fn command(client: &ApiClient, args: &RestartArgs) -> anyhow::Result<ExitCode> {
    let pause = (args.batch_wait != "ask").then(|| Nanos::parse(&args.batch_wait)).transpose().context("-batch-wait")?;
    ensure!(pause.is_some() || args.yes || output::is_terminal(), "-batch-wait=ask needs a terminal or -yes");
    let id = resolve::job(client, &args.job).await?;
    let job = client.job(&id).await?;
    let all = client.job_allocations(&id, 0, QUERY_WAIT).await?.value;
    let (allocs, skipped): (Vec<_>, Vec<_>) =
        select(&job, all.clone(), args)?.into_iter().partition(|a| a.desired_status == AllocDesiredStatus::Run);
    for alloc in &skipped {
        let name = format!("allocation {} ({})", output::id(alloc.id.as_str(), args.verbose), alloc.name);
        output::warning(&format!("skipping {name}: it is stopping, or waits for its replacement; see floe job status{REGION} {}", job.id));
    }
    let size = batch_size(&args.batch_size, allocs.len())?;
    ensure!(id == args.job || args.yes || confirm(&format!("Restart job {id:?}?"))?, "cancelled");
    let (mut batches, mut failures) = (allocs.chunks(size).peekable(), 0);
    while let Some(batch) = batches.next() {
        if let [only] = batch {
            hand_over(client, &job, only).await;
        }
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
    // Any other skipped allocation ends by itself, so it is no failure.
    let kept: Vec<_> = skipped.iter().filter_map(|alloc| kept_for_secret(alloc, &all)).collect();
    if let Some(reason) = kept.first() {
        bail!(
            "{} of {} allocations were not restarted, and their replacements cannot start: {reason}",
            kept.len(),
            kept.len() + allocs.len()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Makes a database's primary a standby before it restarts, which pauses writes for less time.
async fn hand_over(client: &ApiClient, job: &Job, alloc: &AllocationListStub) {
    if MemberRole::of(&alloc.checks) == Some(MemberRole::Primary)
        && job.group(&alloc.task_group).is_some_and(|own| own.is_replicated_database())
    {
        match failover::switch_over(client, job.id.as_str(), Some(&alloc.task_group)).await {
            Ok(node) => output::line(format!("The primary is now on node {node}")),
            Err(error) => output::warning(&format!("the primary restarts without a switchover: {error:#}")),
        }
    }
}

/// What the allocation's newest replacement lacks, if a secret holds it back.
fn kept_for_secret<'a>(alloc: &AllocationListStub, all: &'a [AllocationListStub]) -> Option<&'a str> {
    let find = |id: &AllocId| all.iter().find(|other| other.id == *id);
    let replacements = std::iter::successors(find(&alloc.next_allocation), |current| find(&current.next_allocation));
    let newest = replacements.take(all.len()).last().filter(|newest| newest.desired_status == AllocDesiredStatus::Run)?;
    secret_error(newest).or_else(|| secret_wait(newest))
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
    allocs.retain(|a| a.client_status == AllocClientStatus::Running);
    allocs.retain(|a| is_selected(&args.group, &a.task_group) && a.task_states.keys().any(|task| is_selected(&args.task, task)));
    // Restart those with a failing check first: the others may be all that still serves. A primary comes last.
    allocs.sort_by_cached_key(|a| {
        let is_well = health_checks(&a.checks).all(|(_, check)| check.status == CheckStatus::Passing);
        (MemberRole::of(&a.checks) == Some(MemberRole::Primary), is_well, a.name.clone())
    });
    Ok(allocs)
}

/// Restarts the allocations and waits until they are healthy. Returns the number that failed.
async fn restart_batch(client: &ApiClient, job: &Job, batch: &[AllocationListStub], args: &RestartArgs) -> usize {
    let timeout = START_TIMEOUT + job.max_stop_duration().to_std();
    let restarts = batch.iter().map(|alloc| async move {
        let restart = async { if args.reschedule { reschedule(client, alloc, args).await } else { restart(client, alloc, args).await } };
        let result = tokio::time::timeout(timeout, restart).await.context("it is not running again").and_then(|result| result);
        let result = match result {
            Ok(running) if !args.no_health_wait => wait_until_healthy(client, &running).await,
            result => result.map(drop),
        };
        let name = format!("allocation {} ({})", output::id(alloc.id.as_str(), args.verbose), alloc.name);
        match &result {
            Ok(()) => output::line(format!("{} {name}", if args.reschedule { "Rescheduled" } else { "Restarted" })),
            Err(error) => output::warning(&format!("{name}: {error:#}")),
        }
        usize::from(result.is_err())
    });
    futures::future::join_all(restarts).await.into_iter().sum()
}

/// Returns the allocation's ID once its tasks run again.
async fn restart(client: &ApiClient, alloc: &AllocationListStub, args: &RestartArgs) -> anyhow::Result<AllocId> {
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
        Ok(has_restarted.then(|| alloc.id.clone()))
    })
    .await
}

/// Returns the replacement's ID once it runs.
async fn reschedule(client: &ApiClient, alloc: &AllocationListStub, args: &RestartArgs) -> anyhow::Result<AllocId> {
    let eval_id = client.stop_allocation(alloc.id.as_str(), args.no_shutdown_delay, true).await?.eval_id;
    let mut eval = client.evaluation(eval_id.as_str(), 0, QUERY_WAIT).await?;
    while !eval.value.is_terminal() {
        eval = client.evaluation(eval_id.as_str(), eval.index, QUERY_WAIT).await?;
    }
    let unplaced = eval.value.failed_tg_allocs.contains_key(&alloc.task_group);
    let mut has_warned = false;
    wait_until(client, alloc, |all| {
        let is_replacement = |new: &&AllocationListStub| {
            new.name == alloc.name
                && new.create_index > eval.value.create_index
                && (!alloc.job_type.is_system() || new.node_id == alloc.node_id)
        };
        let replacement = all.iter().find(|new| new.previous_allocation == alloc.id || is_replacement(new));
        if let Some(error) = replacement.and_then(secret_error) {
            bail!("its replacement cannot start: {error}");
        }
        if let Some(reason) = replacement.and_then(secret_wait).filter(|_| !has_warned) {
            has_warned = true;
            output::warning(&format!("the replacement of {} is waiting: {reason}", alloc.name));
        }
        let status = replacement.map(|new| new.client_status);
        ensure!(status.is_some() || !unplaced, "its replacement could not be placed; see floe eval status{REGION} {eval_id}");
        ensure!(!matches!(status, Some(AllocClientStatus::Failed | AllocClientStatus::Lost)), "its replacement failed");
        let has_started = matches!(status, Some(AllocClientStatus::Running | AllocClientStatus::Complete));
        Ok(replacement.filter(|_| has_started).map(|new| new.id.clone()))
    })
    .await
}

/// The fault of a secret that keeps the allocation from starting.
fn secret_error(alloc: &AllocationListStub) -> Option<&str> {
    alloc.task_states.values().find_map(|task| task.secret_error())
}

/// The node's report of the secrets that a replacement waits for, because they do not exist or Vault does not return them.
fn secret_wait(alloc: &AllocationListStub) -> Option<&str> {
    let latest = alloc.task_states.values().filter_map(|task| task.events.last());
    latest.map(|event| event.driver_error.as_str()).find(|error| Phrase::MissingInput.starts(error))
}

pub(in crate::commands) async fn wait_until_healthy(client: &ApiClient, id: &AllocId) -> anyhow::Result<()> {
    let alloc = client.allocation(id.as_str()).await?;
    let Some(mut health) = HealthWait::new(&alloc) else { return Ok(()) };
    let (started, mut index, mut wait) = (Instant::now(), 0, QUERY_WAIT);
    loop {
        let response = client.job_allocations(alloc.job_id.as_str(), index, wait).await?;
        let mut current = response.value.into_iter().find(|other| other.id == *id).context("it no longer exists")?;
        refresh_failing_checks(client, &mut current).await;
        let Some(left) = health.observe(&current, started.elapsed())? else { return Ok(()) };
        (index, wait) = (response.index, i64::try_from(left.as_nanos()).map_or(QUERY_WAIT, Nanos).clamp(MIN_QUERY_WAIT, QUERY_WAIT));
    }
}

/// Polls the allocations of the job that `alloc` belongs to until `find` returns one.
async fn wait_until(
    client: &ApiClient,
    alloc: &AllocationListStub,
    mut find: impl FnMut(&[AllocationListStub]) -> anyhow::Result<Option<AllocId>>,
) -> anyhow::Result<AllocId> {
    let mut response = client.job_allocations(alloc.job_id.as_str(), 0, QUERY_WAIT).await?;
    loop {
        if let Some(id) = find(&response.value)? {
            return Ok(id);
        }
        response = client.job_allocations(alloc.job_id.as_str(), response.index, QUERY_WAIT).await?;
    }
}
