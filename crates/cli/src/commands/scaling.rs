//! `floe job scale`, `floe job scaling-events` and `floe scaling ...`: group counts, scaling events and scaling policies.

use super::{
    monitor::{Monitor, Outcome},
    resolve,
};
use crate::{
    args::{JobScaleArgs, ScalingCommand, ScalingEventsArgs, ScalingPolicyCommand},
    output::{self, Progress, columns, pairs},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{JobScaleRequest, TARGET_GROUP},
};
use floe_model::{StringMap, job::ScalingPolicy};
use std::process::ExitCode;

/// Exit code when the scaled group failed to start.
const EXIT_NOT_STARTED: u8 = 2;

pub(super) async fn scale(client: &ApiClient, args: &JobScaleArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    let (group, count) = match args.target.as_slice() {
        [group, count] => (group.clone(), count),
        [count, ..] => (only_group(client, &id).await?, count),
        [] => bail!("COUNT is missing"),
    };
    let count: u32 = count.parse().with_context(|| format!("COUNT {count:?}: expected a number of allocations"))?;
    let request = JobScaleRequest {
        count: Some(i64::from(count)),
        target: StringMap::from([(TARGET_GROUP.to_owned(), group.clone())]),
        message: "scaled from the command line".to_owned(),
        job_modify_index: args.check_index.unwrap_or(0),
        ..JobScaleRequest::default()
    };
    let response = client.scale_job(&id, &request).await?;
    response.warnings.lines().for_each(output::warning);
    let (eval, mut progress) = (response.eval_id.to_string(), Progress::new());
    if args.detach && output::layout::is_nomad() {
        progress.println(&format!("Job scale successful\nEvaluation ID: {eval}"));
        return Ok(ExitCode::SUCCESS);
    }
    progress.done(&format!("group {group:?} of job {id:?} scaled to {count} (job modify index {})", response.job_modify_index));
    if eval.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    if args.detach {
        progress.println(&format!("evaluation id: {eval}"));
        return Ok(ExitCode::SUCCESS);
    }
    let outcome = Monitor::new(client, &id, args.verbose, &mut progress).follow(&eval).await?;
    Ok(if outcome == Outcome::Success { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_STARTED) })
}

async fn only_group(client: &ApiClient, id: &str) -> anyhow::Result<String> {
    let job = client.job(id).await?;
    let groups: Vec<&str> = job.task_groups.iter().map(|group| group.name.as_str()).collect();
    match groups.as_slice() {
        [group] => Ok((*group).to_owned()),
        _ => bail!("job {id:?} has several groups ({}): name one before the count", groups.join(", ")),
    }
}

pub(super) async fn events(client: &ApiClient, args: &ScalingEventsArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    let groups = client.job_scaling(&id).await?.task_groups;
    if args.json {
        output::json(&groups.iter().map(|(name, group)| (name, &group.events)).collect::<std::collections::BTreeMap<_, _>>())?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = Vec::new();
    for (name, event) in groups.iter().flat_map(|(name, group)| group.events.iter().map(move |event| (name, event))) {
        let count = event.count.map_or_else(|| "-".to_owned(), |count| count.to_string());
        let outcome = if event.error { output::status("failed") } else { String::new() };
        let cells = [name.clone(), count, event.previous_count.to_string(), output::timestamp(event.time), event.message.clone(), outcome];
        rows.push((event.time, cells.to_vec()));
    }
    if rows.is_empty() {
        output::line(format!("No group of job {id:?} was scaled"));
        return Ok(ExitCode::SUCCESS);
    }
    rows.sort_by_key(|(time, _)| std::cmp::Reverse(*time));
    let header = ["Task Group", "Count", "PrevCount", "Date", "Message", "Result"].map(output::bold).to_vec();
    output::line(columns(&std::iter::once(header).chain(rows.into_iter().map(|(_, cells)| cells)).collect::<Vec<_>>()));
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn command(client: &ApiClient, command: &ScalingCommand) -> anyhow::Result<ExitCode> {
    let command = match command {
        ScalingCommand::Policy { command } => command,
        ScalingCommand::Pool { name, json } => return super::pool_scaling::show(client, name.as_deref(), *json).await,
    };
    match command {
        ScalingPolicyCommand::List { job, json } => list(client, job.as_deref(), *json).await,
        ScalingPolicyCommand::Info { id, json } => info(client, id, *json).await,
    }
}

async fn list(client: &ApiClient, job: Option<&str>, json: bool) -> anyhow::Result<ExitCode> {
    let policies = client.scaling_policies("", job).await?;
    if json {
        output::json(&policies)?;
    } else if policies.is_empty() {
        output::line(output::layout::pick("No group has a scaling policy", "No policies found"));
    } else {
        let mut rows = vec![["ID", "Enabled", "Type", "Target"].map(output::bold).to_vec()];
        let row = |p: &floe_api::types::ScalingPolicyListStub| {
            vec![output::id(&p.id, false), p.enabled.to_string(), p.policy_type.clone(), target(&p.target)]
        };
        rows.extend(policies.iter().map(row));
        output::line(columns(&rows));
    }
    Ok(ExitCode::SUCCESS)
}

async fn info(client: &ApiClient, prefix: &str, json: bool) -> anyhow::Result<ExitCode> {
    let ids = client.scaling_policies(prefix, None).await?.into_iter().map(|policy| policy.id).collect();
    let policy: ScalingPolicy = client.scaling_policy(&resolve::unique_id("scaling policy", prefix, ids)?).await?;
    if json {
        output::json(&policy)?;
        return Ok(ExitCode::SUCCESS);
    }
    let bound = |count: Option<i64>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
    output::line(pairs(&[
        ("ID", policy.id.clone()),
        ("Enabled", (policy.enabled != Some(false)).to_string()),
        ("Target", target(&policy.target)),
        ("Min", bound(policy.min)),
        ("Max", bound(policy.max)),
    ]));
    if !policy.policy.is_empty() {
        output::title("Policy");
        output::json(&policy.policy)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn target(target: &StringMap) -> String {
    target.iter().map(|(key, value)| format!("{key}:{value}")).collect::<Vec<_>>().join(",")
}
