//! `floe job plan`: shows what submitting a job would change.

use super::{
    block_on,
    build::Transfer,
    client,
    job::message_prefix,
    reasons,
    source::{self, Source, job_client},
};
use crate::{
    args::{Global, JobPlanArgs},
    output::{self, View, diff, either, floe_only, nomad_only},
};
use floe_api::{
    ApiClient,
    types::{JobPlanResponse, PlannedRollout, RegionPlan},
};
use floe_model::{
    Job, JobType,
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
    let planned = source::read_all(global, &args.file, None).and_then(|mut sources| {
        let client = client(global)?;
        block_on(async {
            let own = sources.first().map_or_else(|| client.clone(), |first| source::job_client(&client, &first.job));
            drop(super::staging::guard(global, &own, &mut sources, false).await?);
            plan(client, &sources, args).await
        })
    });
    planned.unwrap_or_else(|error| {
        output::error(&error);
        ExitCode::from(EXIT_ERROR)
    })
}

async fn plan(client: ApiClient, sources: &[Source], args: &JobPlanArgs) -> anyhow::Result<ExitCode> {
    if args.json_output {
        source::only(sources, "-json-output")?;
    }
    super::short_form::require_app(&client, sources).await?;
    let mut code = EXIT_NO_CHANGES;
    for (position, source) in sources.iter().enumerate() {
        let mut response = request(&client, source, sources.len()).await?;
        if has_changes(&response) {
            code = EXIT_CHANGES;
        }
        if !args.diff {
            response.diff = None;
            response.regions.iter_mut().for_each(|region| region.plan.diff = None);
        }
        if args.json_output {
            output::json(&response)?;
            continue;
        }
        if position > 0 {
            output::line("");
        }
        show(&client, &source.job, sources.len(), &mut response, args.verbose).await?;
        let selector = (sources.len() > 1 || !args.file.jobs.is_empty()).then_some(source.job.id.as_str());
        // Each region has its own modify index.
        if response.regions.is_empty() {
            show_submit_command(response.job_modify_index, selector, args);
        }
    }
    Ok(ExitCode::from(code))
}

async fn request(client: &ApiClient, source: &Source, job_count: usize) -> anyhow::Result<JobPlanResponse> {
    let client = job_client(client, &source.job);
    let job = source.resolved_job(&client, Transfer::Skip).await?;
    // A multiregion job is submitted to all of its regions, so it is planned in all of them.
    let client = if job.multiregion.is_some() { client.in_region(None) } else { client };
    client.plan_job(job, true).await.map_err(|error| match job_count {
        1 => error.into(),
        _ => anyhow::Error::from(error).context(format!("job {:?}", source.job.id.as_str())),
    })
}

/// Prints a plan's warnings and changes.
async fn show(client: &ApiClient, job: &Job, job_count: usize, response: &mut JobPlanResponse, verbose: bool) -> anyhow::Result<()> {
    let prefix = message_prefix(job, job_count);
    response.warnings.lines().for_each(|warning| output::warning(&format!("{prefix}{warning}")));
    let client = job_client(client, job);
    if response.regions.is_empty() {
        return show_region(&client, job, job_count, response, verbose).await;
    }
    for (position, RegionPlan { region, plan }) in response.regions.iter_mut().enumerate() {
        output::line(output::bold(&format!("{}Region {region:?}", if position > 0 { "\n" } else { "" })));
        show_region(&client.clone().in_region(Some(region.clone())), job, job_count, plan, verbose).await?;
    }
    Ok(())
}

async fn show_region(client: &ApiClient, job: &Job, job_count: usize, response: &mut JobPlanResponse, verbose: bool) -> anyhow::Result<()> {
    super::unreachable::warn_for_job(client, job.id.as_str()).await?;
    count_whole_rollouts(response);
    if job_count > 1 && response.diff.is_none() {
        output::line(format!("Job: {:?}", job.id.as_str()));
    }
    show_changes(response, job.job_type, verbose);
    Ok(())
}

/// Whether the job differs from the registered one. The plan must have been requested with a diff.
pub(super) fn differs(response: &JobPlanResponse) -> bool {
    response.diff.as_ref().is_none_or(|d| d.diff_type != DiffType::None)
}

/// Whether registering the job would change it or any allocation.
pub(super) fn has_changes(response: &JobPlanResponse) -> bool {
    let mut desired = response.annotations.iter().flat_map(|a| a.desired_tg_updates.values());
    differs(response) || desired.any(|d| !d.is_noop()) || response.regions.iter().any(|region| has_changes(&region.plan))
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

/// Prints the diff and the scheduler's dry run.
pub(super) fn show_changes(response: &JobPlanResponse, job_type: JobType, verbose: bool) {
    if let Some(found) = &response.diff {
        output::line(diff::job(found, job_type, verbose));
    }
    let verdict = match (response.failed_tg_allocs.is_empty(), job_type) {
        (true, _) => "- All tasks successfully allocated.",
        (false, JobType::System) => "- WARNING: Failed to place allocations on all nodes.",
        (false, _) => "- WARNING: Failed to place all allocations.",
    };
    View::line(either(output::bold("Scheduler dry run"), output::bold("Scheduler dry-run:"))).then(View::line(nomad_only(verdict))).print();
    for (group, desired) in response.annotations.iter().flat_map(|a| &a.desired_tg_updates) {
        let rollout = response.annotations.as_ref().and_then(|a| a.rollouts.get(group));
        output::line(format!("  Task Group {group:?}: {}", format_updates(desired, rollout)));
        if desired.canary > 0 {
            output::line("    Old and new allocations will overlap: canaries run beside the old allocations until promotion.");
        }
        if response.annotations.iter().any(|a| a.start_first.contains(group)) {
            output::line("    Old and new allocations will overlap: a replacement that fits starts before the old allocation stops.");
            output::line("    If only one instance may run, set order = \"stop_first\" in the update block.");
        }
    }
    let failures = response.failed_tg_allocs.iter().map(|(group, metric)| {
        let floe = format!("  Task Group {group:?}: failed to place {} allocation(s):", metric.coalesced_failures + 1);
        View::line(either(floe, format!("  {}", reasons::nomad_unplaced(metric, group)))).then(reasons::unplaced(metric, group, "    "))
    });
    failures.collect::<View>().or(floe_only("  All allocations can be placed.")).print();
    for alloc in response.annotations.iter().flat_map(|a| &a.preempted_allocs) {
        output::line(format!("  Preempts allocation {} ({})", output::id(&alloc.id, verbose), alloc.name));
    }
    if !response.next_periodic_launch.is_never() {
        output::line(format!("  Next periodic launch: {}", response.next_periodic_launch));
    }
}

/// Prints the command that submits exactly the planned job. `selector` is its ID if the file holds others.
fn show_submit_command(index: u64, selector: Option<&str>, args: &JobPlanArgs) {
    let (selector, file) = (selector.map(|id| format!("-job {id} ")).unwrap_or_default(), args.file.file.display());
    output::line(format!("\n{} {index}", output::bold("Job Modify Index:")));
    output::line("To submit exactly this plan (rejected if the job changes in the meantime):");
    let variables = &args.file.variables;
    let vars_hint = if variables.vars.is_empty() && variables.var_file.is_empty() { "" } else { "  # with the same variables" };
    let command = format!("job run -check-index {index}{} {selector}{file}{vars_hint}", output::REGION);
    View::line(either(format!("  floe {command}"), format!("nomad {command}"))).spaced().print();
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
