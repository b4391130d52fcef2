//! A job's request log, which a server reads from the ingress nodes and merges.

use super::{
    Ctx,
    history::{public_services, time_parameter},
    reply::{Failure, Reply},
};
use crate::core::Environment;
use floe_api::{
    history::{MAX_LOGGED_REQUESTS, RequestLog},
    rpc::{ReadRecords, RequestLogQuery},
};
use floe_model::{JobKey, Timestamp, ids::short, traffic::LoggedRequest};
use futures::future::join_all;
use std::collections::BTreeMap;

const DEFAULT_LIMIT: u64 = 1_000;

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    let (server, state) = (ctx.server()?, ctx.current_state().await?);
    let key = JobKey::new(ctx.query.namespace(), ctx.query.get("job").ok_or_else(|| Failure::bad("name a job: job"))?);
    state.job(&key).ok_or_else(|| Failure::not_found("job"))?;
    let limit = usize::try_from(ctx.query.number("limit").map_err(Failure::bad)?.unwrap_or(DEFAULT_LIMIT)).unwrap_or(usize::MAX);
    let (services, nodes) = (public_services(&state, &key), server.ingress_nodes(&state));
    if limit > MAX_LOGGED_REQUESTS {
        return Err(Failure::bad(format!("at most {MAX_LOGGED_REQUESTS} requests can be read at once")));
    } else if services.is_empty() {
        return Err(Failure::bad(format!("job {:?} has no service with hostnames, so ingress serves no requests for it", key.id)));
    } else if nodes.is_empty() {
        return Err(Failure::bad("the cluster has no ingress node"));
    }
    let since = time_parameter(ctx, "since", server.now())?.unwrap_or(Timestamp(0));
    let query = RequestLogQuery { namespace: key.namespace, services, since, limit, cursor: String::new() };
    // The cursor is `NODE:POSITION,...`. A node that does not respond keeps its position.
    let cursors = ctx.query.get("cursor").unwrap_or_default().split(',').filter_map(|part| part.split_once(':'));
    let mut cursors: BTreeMap<_, _> = cursors.map(|(node, position)| (node, position.to_owned())).collect();
    let request = |node: &str| RequestLogQuery { cursor: cursors.get(short(node)).cloned().unwrap_or_default(), ..query.clone() };
    let reads: Vec<_> = nodes.iter().map(|node| ctx.agent.read_records(node, ReadRecords::RequestLog(request(node.id.as_str())))).collect();
    let mut merged = RequestLog::default();
    for (response, node) in join_all(reads).await.into_iter().zip(&nodes) {
        let Ok(log) = response.map(|records| records.log).map_err(|error| merged.warnings.push(error)) else { continue };
        merged.requests.extend(log.requests.into_iter().map(|request| LoggedRequest { node_name: node.name.clone(), ..request }));
        merged.warnings.extend(log.warnings.iter().map(|warning| format!("node {}: {warning}", node.name)));
        merged.is_truncated |= log.is_truncated;
        cursors.insert(short(node.id.as_str()), log.cursor);
    }
    if cursors.is_empty() {
        return Err(Failure::text(axum::http::StatusCode::BAD_GATEWAY, merged.warnings.join("; ")));
    }
    merged.requests.sort_by_key(|request| request.time);
    merged.is_truncated |= merged.requests.drain(..merged.requests.len().saturating_sub(limit)).count() > 0;
    merged.cursor = cursors.iter().map(|(node, position)| format!("{node}:{position}")).collect::<Vec<_>>().join(",");
    Reply::plain(&merged)
}
