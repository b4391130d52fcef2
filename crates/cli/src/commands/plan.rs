//! `floe job plan`: shows what submitting a job would change.

use super::{block_on, client, source};
use crate::{
    args::{Global, JobPlanArgs},
    output::{self, diff},
};
use floe_api::{
    ApiClient,
    types::{JobPlanResponse, PlannedRollout},
};
use floe_model::{
    JobType,
    diff::{DesiredUpdates, DiffType, UpdateKind},
};
use std::process::ExitCode;

/// Exit code when submitting the job would change nothing.
const EXIT_NO_CHANGES: u8 = 0;
/// Exit code when it would change the job or any allocation.
const EXIT_CHANGES: u8 = 1;
/// Exit code on error. It is not 1, which scripts treat as a change.
pub(crate) const EXIT_ERROR: u8 = 255;

pub(super) fn command(global: &Global, args: &JobPlanArgs) -> ExitCode {
    let planned = source::read(&args.file).and_then(|source| block_on(plan(client(global)?, source, args)));
    planned.unwrap_or_else(|error| {
        output::error(&error);
        ExitCode::from(EXIT_ERROR)
    })
}

async fn plan(client: ApiClient, source: source::Source, args: &JobPlanArgs) -> anyhow::Result<ExitCode> {
    let (client, id) = (client.in_namespace(source.job.namespace.as_str()), source.job.id.clone());
    let job_type = source.job.job_type;
    let mut response = client.plan_job(source.job, true).await?;
    let code = if has_changes(&response) { EXIT_CHANGES } else { EXIT_NO_CHANGES };
    if !args.diff {
        response.diff = None;
    }
    if args.json_output {
        output::json(&response)?;
        return Ok(ExitCode::from(code));
    }
    response.warnings.lines().for_each(output::warning);
    super::unreachable::warn_for_job(&client, id.as_str()).await?;
    count_whole_rollouts(&mut response);
    show(&response, job_type, args);
    Ok(ExitCode::from(code))
}

/// Whether the job differs from the registered one. The plan must have been requested with a diff.
pub(super) fn differs(response: &JobPlanResponse) -> bool {
    response.diff.as_ref().is_none_or(|d| d.diff_type != DiffType::None)
}

/// Whether registering the job would change it or any allocation.
fn has_changes(response: &JobPlanResponse) -> bool {
    let mut desired = response.annotations.iter().flat_map(|a| a.desired_tg_updates.values());
    differs(response) || desired.any(|d| !d.is_noop())
}

/// Counts the allocations that later steps of an update replace as replaced. The API counts them as ignored.
pub(super) fn count_whole_rollouts(response: &mut JobPlanResponse) {
    let Some(annotations) = &mut response.annotations else { return };
    for (name, rollout) in &annotations.rollouts {
        let Some(desired) = annotations.desired_tg_updates.get_mut(name) else { continue };
        desired.destructive_update = rollout.replace;
        desired.ignore = desired.ignore.saturating_sub(rollout.deferred);
        if let Some(group) = response.diff.iter_mut().flat_map(|diff| &mut diff.task_groups).find(|group| group.name == *name) {
            group.updates = desired.counts().into_iter().filter(|(_, n)| *n > 0).map(|(kind, n)| (kind.to_string(), n)).collect();
        }
    }
}

fn show(response: &JobPlanResponse, job_type: JobType, args: &JobPlanArgs) {
    if let Some(found) = &response.diff {
        output::line(diff::job(found, job_type, args.verbose));
    }
    output::line(output::bold("Scheduler dry run"));
    for (group, desired) in response.annotations.iter().flat_map(|a| &a.desired_tg_updates) {
        let rollout = response.annotations.as_ref().and_then(|a| a.rollouts.get(group));
        output::line(format!("  Task Group {group:?}: {}", format_updates(desired, rollout)));
    }
    for (group, metric) in &response.failed_tg_allocs {
        output::line(format!("  Task Group {group:?}: failed to place {} allocation(s):", metric.coalesced_failures + 1));
        for line in floe_scheduler::explain(metric, group) {
            output::line(format!("    {line}"));
        }
    }
    if response.failed_tg_allocs.is_empty() {
        output::line("  All allocations can be placed.");
    }
    for alloc in response.annotations.iter().flat_map(|a| &a.preempted_allocs) {
        output::line(format!("  Preempts allocation {} ({})", output::id(alloc.id.as_str(), args.verbose), alloc.name));
    }
    if !response.next_periodic_launch.is_never() {
        output::line(format!("  Next periodic launch: {}", response.next_periodic_launch));
    }
    let (index, file) = (response.job_modify_index, args.file.file.display());
    output::line(format!("\n{} {index}", output::bold("Job Modify Index:")));
    output::line("To submit exactly this plan (rejected if the job changes in the meantime):");
    let variables = &args.file.variables;
    let vars_hint = if variables.vars.is_empty() && variables.var_file.is_empty() { "" } else { "  # with the same variables" };
    output::line(format!("\n  floe job run -check-index {index} {file}{vars_hint}"));
}

/// Formats update counts, as in `1 create, 3 create/destroy update (1 at a time)`.
fn format_updates(desired: &DesiredUpdates, rollout: Option<&PlannedRollout>) -> String {
    let format_count = |(kind, n): (UpdateKind, u64)| {
        let Some(rollout) = rollout.filter(|_| kind == UpdateKind::Destructive) else { return format!("{n} {kind}") };
        let pace = if rollout.max_parallel == 0 { "all at once".to_owned() } else { format!("{} at a time", rollout.max_parallel) };
        format!("{n} {kind} ({pace}{})", if desired.canary > 0 { ", after promotion" } else { "" })
    };
    let parts: Vec<String> = desired.counts().into_iter().filter(|(_, n)| *n > 0).map(format_count).collect();
    if parts.is_empty() { "nothing to do".to_owned() } else { parts.join(", ") }
}
