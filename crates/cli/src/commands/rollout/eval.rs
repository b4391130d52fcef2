//! `floe eval`.

use super::{confirm, follow};
use crate::{
    args::rollout::{EvalCommand, EvalListArgs, FollowArgs, OutputArgs},
    commands::{job, reasons, resolve},
    output::{self, View, either, maybe, nomad_only, optional, pairs, row, table, when},
};
use floe_api::{ApiClient, route::endpoint, types::EvalDeleteRequest};
use floe_model::Evaluation;

pub(crate) async fn command(client: &ApiClient, command: &EvalCommand) -> anyhow::Result<View> {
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

async fn list(client: &ApiClient, args: &EvalListArgs) -> anyhow::Result<View> {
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
    let view = View::json_or(args.show.json, &evals, |evals| {
        let header = row!["ID", "Priority", "Triggered By", "Job ID", "Namespace", nomad_only("Node ID"), "Status", "Placement Failures"];
        table(header, evals, |e| {
            let (id, node) = (output::id(&e.id, args.show.verbose), output::id(&e.node_id, args.show.verbose));
            let status = output::status(e.status.as_str());
            row![id, e.priority, e.triggered_by, e.job_id, e.namespace, node, status, !e.failed_tg_allocs.is_empty()]
        })
        .or(either("No evaluations found", "No evals found"))
    })?;
    Ok(view.note(maybe(next.map(|next| format!("For the next page, add -page-token {}.{}", next.create_index, next.id)))))
}

async fn status(client: &ApiClient, eval: &Evaluation, show: OutputArgs) -> anyhow::Result<View> {
    if show.json {
        return View::json(eval);
    }
    let id = |id: &str| output::id(id, show.verbose);
    let link = |eval: &str| either(optional(id(eval)), id(eval));
    let time = |nanos| either(output::time(nanos), output::age_or_time(nanos, show.verbose));
    let description = if eval.status_description.is_empty() { nomad_only(eval.status) } else { optional(&eval.status_description) };
    let keys = pairs![
        ("ID", id(eval.id.as_str())),
        ("Create Time", time(eval.create_time)),
        (nomad_only("Modify Time"), time(eval.modify_time)),
        ("Status", output::status(eval.status.as_str())),
        (either("Description", "Status Description"), description),
        ("Type", optional(eval.job_type)),
        (either("Triggered By", "TriggeredBy"), optional(eval.triggered_by)),
        ("Job ID", optional(&eval.job_id)),
        ("Namespace", optional(&eval.namespace)),
        ("Priority", eval.priority),
        (nomad_only("Placement Failures"), !eval.failed_tg_allocs.is_empty()),
        ("Node ID", optional(id(eval.node_id.as_str()))),
        ("Deployment ID", optional(id(eval.deployment_id.as_str()))),
        ("Previous Eval", link(eval.previous_eval.as_str())),
        ("Next Eval", link(eval.next_eval.as_str())),
        ("Blocked Eval", link(eval.blocked_eval.as_str())),
        ("Wait Until", when(!eval.wait_until.is_never(), output::time(eval.wait_until.0)))
    ];
    let failures = eval.failed_tg_allocs.iter().map(|(group, metric)| {
        let title = View::title(format!("Placement Failure of Task Group {group:?}"));
        View::either(title, View::line(reasons::nomad_unplaced(metric, group))).then(reasons::unplaced(metric, group, ""))
    });
    let failures = failures.collect::<View>().titled_if_any(nomad_only("Failed Placements"));
    keys.then(failures).then(View::title(either("Allocations", "Placed Allocations"))).print();
    let allocs = client.call(endpoint::EvaluationAllocations(eval.id.to_string()), &[], &()).await?.value;
    Ok(job::allocation_table(&allocs, show.verbose))
}

async fn delete(client: &ApiClient, prefix: Option<&str>, filter: String, yes: bool) -> anyhow::Result<View> {
    let mut request = EvalDeleteRequest { eval_ids: Vec::new(), filter };
    if let Some(prefix) = prefix {
        request.eval_ids.push(find(client, prefix).await?.id);
    } else if !yes {
        let count = client.call(endpoint::CountEvaluations, &[("filter", request.filter.clone())], &()).await?.value.count;
        if !confirm(&format!("Delete up to {count} evaluations?"))? {
            return Ok(View::line("Cancelled"));
        }
    }
    Ok(View::line(format!("Evaluations deleted: {}", client.call(endpoint::DeleteEvaluations, &[], &request).await?.value.count)))
}
