//! `floe eval`.

use super::{confirm, follow, json};
use crate::{
    args::rollout::{EvalCommand, EvalListArgs, FollowArgs, OutputArgs},
    commands::resolve,
    output::{self, layout, pairs},
};
use floe_api::{ApiClient, route::endpoint, types::EvalDeleteRequest};
use floe_model::Evaluation;
use std::process::ExitCode;

pub(crate) async fn command(client: &ApiClient, command: &EvalCommand) -> anyhow::Result<ExitCode> {
    match command {
        EvalCommand::List(args) => list(client, args).await,
        EvalCommand::Status { eval, monitor: false, show } => status(client, &find(client, eval).await?, *show).await,
        EvalCommand::Status { eval, show, .. } => {
            let eval = find(client, eval).await?;
            follow(client, eval.job_id.as_str(), &eval.id, FollowArgs { detach: false, verbose: show.verbose }).await
        }
        EvalCommand::Delete { eval, filter, yes } => delete(client, eval.as_deref(), filter.clone().unwrap_or_default(), *yes).await,
    }
}

async fn find(client: &ApiClient, prefix: &str) -> anyhow::Result<Evaluation> {
    anyhow::ensure!(!prefix.is_empty(), "the evaluation ID is empty");
    let found = client.call(endpoint::Evaluations, &[("prefix", prefix.to_owned())], &()).await?.value;
    let id = resolve::unique_id("evaluation", prefix, found.iter().map(|eval| eval.id.to_string()).collect())?;
    let eval = client.call(endpoint::Evaluation(id), &[], &()).await?.value;
    client.narrow_namespace(eval.namespace.as_str());
    Ok(eval)
}

async fn list(client: &ApiClient, args: &EvalListArgs) -> anyhow::Result<ExitCode> {
    let query = [
        ("reverse", Some("true".to_owned())),
        ("job", args.job.clone()),
        ("status", args.status.map(|status| status.to_string())),
        ("filter", args.filter.clone()),
        // Request one extra row, which shows whether there is a next page and where it starts.
        ("per_page", args.per_page.map(|size| (size + 1).to_string())),
        ("next_token", args.page_token.clone()),
    ];
    let query: Vec<_> = query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let mut evals = client.call(endpoint::Evaluations, &query, &()).await?.value;
    let next = if args.per_page.is_some_and(|size| evals.len() > usize::from(size)) { evals.pop() } else { None };
    let row = |e: &Evaluation| {
        [
            ("ID", output::id(e.id.as_str(), args.show.verbose)),
            ("Priority", e.priority.to_string()),
            ("Triggered By", e.triggered_by.to_string()),
            ("Job ID", e.job_id.to_string()),
            ("Namespace", e.namespace.to_string()),
            ("Node ID", output::id(e.node_id.as_str(), args.show.verbose)),
            ("Status", output::status(e.status.as_str())),
            ("Placement Failures", (!e.failed_tg_allocs.is_empty()).to_string()),
        ]
    };
    if args.show.json {
        output::json(&evals)?;
    } else if evals.is_empty() {
        output::line(layout::pick("No evaluations found", "No evals found"));
    } else {
        let header = format!("ID, Priority, Triggered By, Job ID, Namespace, {}Status, Placement Failures", layout::pick("", "Node ID, "));
        output::line(layout::table(&header, evals.iter().map(row)));
    }
    if let Some(next) = next {
        output::note(&format!("For the next page, add -page-token {}.{}", next.create_index, next.id));
    }
    Ok(ExitCode::SUCCESS)
}

async fn status(client: &ApiClient, eval: &Evaluation, show: OutputArgs) -> anyhow::Result<ExitCode> {
    if show.json {
        return json(eval);
    }
    let id = |id: &str| output::id(id, show.verbose);
    let time = |nanos| if layout::is_nomad() && !show.verbose { output::ago(nanos, output::now_nanos()) } else { output::timestamp(nanos) };
    let only_nomad = |value: String| layout::pick(String::new(), value);
    let description =
        if eval.status_description.is_empty() { only_nomad(eval.status.to_string()) } else { eval.status_description.clone() };
    let mut rows = vec![
        ("ID", id(eval.id.as_str())),
        ("Create Time", time(eval.create_time)),
        ("Modify Time", only_nomad(time(eval.modify_time))),
        ("Status", output::status(eval.status.as_str())),
        (layout::pick("Description", "Status Description"), description),
        ("Type", eval.job_type.to_string()),
        (layout::pick("Triggered By", "TriggeredBy"), eval.triggered_by.to_string()),
        ("Job ID", eval.job_id.to_string()),
        ("Namespace", eval.namespace.to_string()),
        ("Priority", eval.priority.to_string()),
        ("Placement Failures", only_nomad((!eval.failed_tg_allocs.is_empty()).to_string())),
        ("Node ID", id(eval.node_id.as_str())),
        ("Deployment ID", id(eval.deployment_id.as_str())),
        ("Previous Eval", id(eval.previous_eval.as_str())),
        ("Next Eval", id(eval.next_eval.as_str())),
        ("Blocked Eval", id(eval.blocked_eval.as_str())),
    ];
    rows.extend((!eval.wait_until.is_never()).then(|| ("Wait Until", output::timestamp(eval.wait_until.0))));
    rows.retain(|(key, value)| !value.is_empty() || (layout::is_nomad() && key.ends_with(" Eval")));
    output::line(pairs(&rows));
    if layout::is_nomad() && !eval.failed_tg_allocs.is_empty() {
        output::title("Failed Placements");
    }
    for (group, metric) in &eval.failed_tg_allocs {
        if layout::is_nomad() {
            let plural = if metric.coalesced_failures > 0 { "s" } else { "" };
            output::line(format!("Task Group {group:?} (failed to place {} allocation{plural}):", metric.coalesced_failures + 1));
        } else {
            output::title(&format!("Placement Failure of Task Group {group:?}"));
        }
        floe_scheduler::explain(metric, group).iter().for_each(output::line);
    }
    output::title(layout::pick("Allocations", "Placed Allocations"));
    let allocs = client.call(endpoint::EvaluationAllocations(eval.id.to_string()), &[], &()).await?.value;
    crate::commands::job::show_allocations(allocs, show.verbose);
    Ok(ExitCode::SUCCESS)
}

async fn delete(client: &ApiClient, prefix: Option<&str>, filter: String, yes: bool) -> anyhow::Result<ExitCode> {
    let mut request = EvalDeleteRequest { eval_ids: Vec::new(), filter };
    if let Some(prefix) = prefix {
        request.eval_ids.push(find(client, prefix).await?.id);
    } else if !yes {
        let count = client.call(endpoint::CountEvaluations, &[("filter", request.filter.clone())], &()).await?.value.count;
        if !confirm(&format!("Delete up to {count} evaluations?"))? {
            output::line("Cancelled");
            return Ok(ExitCode::SUCCESS);
        }
    }
    output::line(format!("Evaluations deleted: {}", client.call(endpoint::DeleteEvaluations, &[], &request).await?.value.count));
    Ok(ExitCode::SUCCESS)
}
