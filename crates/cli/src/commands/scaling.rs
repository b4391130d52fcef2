//! `floe job scale`, `floe job scaling-events` and `floe scaling ...`: group counts, scaling events and scaling policies.

use super::{monitor::Monitor, resolve};
use crate::{
    args::{JobScaleArgs, ScalingCommand, ScalingEventsArgs, ScalingPolicyCommand},
    output::{self, Progress, View, either, pairs, row, table},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{JobScaleRequest, TARGET_GROUP},
};
use floe_model::{StringMap, job::ScalingPolicy};
use std::process::ExitCode;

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
    let done =
        progress.format_done(&format!("group {group:?} of job {id:?} scaled to {count} (job modify index {})", response.job_modify_index));
    if args.detach {
        let floe = View::line(done).then(View::line(format!("evaluation id: {eval}")).when(!eval.is_empty()));
        return Ok(View::either(floe, View::line(format!("Job scale successful\nEvaluation ID: {eval}"))).finish());
    }
    progress.println(&done);
    Ok(if eval.is_empty() { ExitCode::SUCCESS } else { Monitor::new(client, &id, args.verbose, &mut progress).follow(&eval).await?.into() })
}

async fn only_group(client: &ApiClient, id: &str) -> anyhow::Result<String> {
    let job = client.job(id).await?;
    let groups: Vec<&str> = job.task_groups.iter().map(|group| group.name.as_str()).collect();
    match groups.as_slice() {
        [group] => Ok((*group).to_owned()),
        _ => bail!("job {id:?} has several groups ({}): name one before the count", groups.join(", ")),
    }
}

pub(super) async fn events(client: &ApiClient, args: &ScalingEventsArgs) -> anyhow::Result<View> {
    let id = resolve::job(client, &args.job).await?;
    let groups = client.job_scaling(&id).await?.task_groups;
    if args.json {
        return View::json(&groups.iter().map(|(name, group)| (name, &group.events)).collect::<std::collections::BTreeMap<_, _>>());
    }
    let mut events: Vec<_> = groups.iter().flat_map(|(name, group)| group.events.iter().map(move |event| (name, event))).collect();
    events.sort_by_key(|(_, event)| std::cmp::Reverse(event.time));
    let view = table(["Task Group", "Count", "PrevCount", "Date", "Message", "Result"], events, |(name, event)| {
        let count = event.count.map_or_else(|| "-".to_owned(), |count| count.to_string());
        let outcome = output::status(if event.error { "failed" } else { "" });
        row![name, count, event.previous_count, output::time(event.time), event.message, outcome]
    });
    Ok(view.or(format!("No group of job {id:?} was scaled")))
}

pub(super) async fn command(client: &ApiClient, command: &ScalingCommand) -> anyhow::Result<View> {
    let command = match command {
        ScalingCommand::Policy { command } => command,
        ScalingCommand::Pool { name, json } => return super::pool_scaling::show(client, name.as_deref(), *json).await,
    };
    match command {
        ScalingPolicyCommand::List { job, json } => list(client, job.as_deref(), *json).await,
        ScalingPolicyCommand::Info { id, json } => info(client, id, *json).await,
    }
}

async fn list(client: &ApiClient, job: Option<&str>, json: bool) -> anyhow::Result<View> {
    View::json_or(json, &client.scaling_policies("", job).await?, |all| {
        table(["ID", "Enabled", "Type", "Target"], all, |p| row![output::id(&p.id, false), p.enabled, p.policy_type, target(&p.target)])
            .or(either("No group has a scaling policy", "No policies found"))
    })
}

async fn info(client: &ApiClient, prefix: &str, json: bool) -> anyhow::Result<View> {
    let ids = client.scaling_policies(prefix, None).await?.into_iter().map(|policy| policy.id).collect();
    let policy: ScalingPolicy = client.scaling_policy(&resolve::unique_id("scaling policy", prefix, ids)?).await?;
    if json {
        return View::json(&policy);
    }
    let bound = |count: Option<i64>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
    let keys = pairs![
        ("ID", policy.id),
        ("Enabled", policy.enabled != Some(false)),
        ("Target", target(&policy.target)),
        ("Min", bound(policy.min)),
        ("Max", bound(policy.max)),
    ];
    Ok(keys.then(View::json(&policy.policy)?.titled("Policy").when(!policy.policy.is_empty())))
}

fn target(target: &StringMap) -> String {
    target.iter().map(|(key, value)| format!("{key}:{value}")).collect::<Vec<_>>().join(",")
}
