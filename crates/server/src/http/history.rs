//! Usage history, which a server reads from the nodes and merges.

use super::{
    Ctx,
    page::run_blocking,
    reply::{Failure, Reply},
    viewer::{Guard, READ_JOB, Viewer},
};
use crate::core::Environment;
use floe_api::{
    history::{History, HistoryGap, Series},
    rpc::{HistoryQuery, ReadRecords},
};
use floe_model::{
    JobKey, Nanos, Node, Timestamp,
    history::{Figures, RETENTION, SeriesKey, SeriesKind, interval_start, resolution},
    service::ingress::{INGRESS_PORT, claimed_hostnames},
};
use floe_state::State;
use futures::{StreamExt, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const CONCURRENCY: usize = 32;
/// One request asks at most this many nodes.
const MAX_NODES: usize = 500;

/// Reads a parameter that is a time or an age.
pub(super) fn time_parameter(ctx: &Ctx, name: &str, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
    let text = ctx.query.get(name).filter(|text| !text.is_empty());
    text.map(|text| Timestamp::parse_past(text, now).map_err(|error| Failure::bad(format!("{name}: {error}")))).transpose()
}

/// The services that have host names in any stored version of a job.
pub(super) fn public_services(state: &State, key: &JobKey) -> Vec<String> {
    let versions = state.job_versions(key);
    let names: BTreeSet<_> = versions.iter().flat_map(|job| claimed_hostnames(job)).map(|(_, service)| service.to_owned()).collect();
    names.into_iter().collect()
}

fn parse_query(ctx: &Ctx, state: &State) -> Result<HistoryQuery, Failure> {
    let (now, key) = (ctx.server()?.now(), JobKey::new(ctx.query.namespace(), ctx.query.get("job").unwrap_or_default()));
    let (since, until, step) = match (time_parameter(ctx, "since", now)?, time_parameter(ctx, "until", now)?) {
        (None, None) => (now, now, Nanos::ZERO),
        (None, Some(_)) => return Err(Failure::bad("until needs since")),
        (Some(since), until) => {
            let (since, until) = (since.max(now.plus(Nanos(-RETENTION.0))), until.unwrap_or(now).min(now));
            if since > until {
                return Err(Failure::bad("the range must begin before it ends, and lie within the last 14 days"));
            }
            let step = resolution(since, until, now);
            let end = interval_start(until.plus(Nanos(-1)).max(since), step).plus(step);
            (interval_start(since, step), end.min(now), step)
        }
    };
    if key.namespace == "*" && !key.id.is_empty() {
        return Err(Failure::bad("job needs one namespace"));
    }
    let kinds = ctx.query.get("kind").unwrap_or_default().split(',').filter(|kind| !kind.is_empty()).map(str::parse);
    Ok(HistoryQuery {
        since,
        until,
        step,
        kinds: kinds.collect::<Result<_, String>>().map_err(|error| Failure::bad(format!("kind: {error}")))?,
        namespace: Some(key.namespace.clone()).filter(|namespace| *namespace != "*").unwrap_or_default(),
        services: public_services(state, &key),
        job: key.id,
        has_points: ctx.query.flag("points").map_err(Failure::bad)?,
    })
}

/// The nodes that may have the series, the likeliest first. A job may have run on any.
fn nodes_to_ask(ctx: &Ctx, state: &State, query: &HistoryQuery) -> Result<Vec<Arc<Node>>, Failure> {
    if let Some(id) = ctx.query.get("node_id").filter(|id| !id.is_empty()) {
        return Ok(vec![state.node(&id.into()).ok_or_else(|| Failure::not_found("node"))?.clone()]);
    }
    if query.kinds == [SeriesKind::Site] {
        return Ok(ctx.server()?.ingress_nodes(state));
    }
    let key = JobKey::new(query.namespace.clone(), query.job.clone());
    let used: BTreeSet<_> = state.allocs_of_job(&key).map(|alloc| &alloc.node_id).collect();
    let mut nodes: Vec<_> = state.nodes().filter(|node| !state.is_agent_revoked(node.id.as_str())).cloned().collect();
    nodes.sort_by_key(|node| (!node.attributes.contains_key(INGRESS_PORT), !used.contains(&node.id)));
    Ok(nodes)
}

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    let (viewer, has_job) = (Viewer::new(ctx), ctx.query.get("job").is_some_and(|job| !job.is_empty()));
    viewer.check_any([READ_JOB].into_iter().chain((!has_job).then_some(Guard::Node)), ctx.query.namespace().as_str())?;
    let state = ctx.current_state().await?;
    let query = parse_query(ctx, &state)?;
    let nodes = nodes_to_ask(ctx, &state, &query)?;
    let mut history = History { start: query.since, end: query.until, step: query.step, ..History::default() };
    history.warnings.extend((nodes.len() > MAX_NODES).then(|| format!("only {MAX_NODES} of {} nodes are included", nodes.len())));
    let is_visible =
        |key: &SeriesKey| viewer.can_see(if key.namespace.is_empty() { Guard::Node } else { READ_JOB }, key.namespace.as_str(), "");
    let reads: Vec<_> =
        nodes.iter().take(MAX_NODES).map(|node| ctx.agent.read_records(node, ReadRecords::History(query.clone()))).collect();
    let (mut responses, mut merged) = (stream::iter(reads).buffered(CONCURRENCY).zip(stream::iter(&nodes)), BTreeMap::new());
    while let Some((response, node)) = responses.next().await {
        let gaps = match response {
            Ok(records) => {
                let History { mut series, gaps, warnings, .. } = records.history;
                series.retain(|series| is_visible(&series.key));
                let gaps = if series.is_empty() { Vec::new() } else { gaps };
                series.into_iter().for_each(|series| merge(&mut merged, node, series));
                history.warnings.extend(warnings.iter().map(|warning| format!("node {}: {warning}", node.name)));
                gaps
            }
            Err(error) => {
                history.warnings.push(error);
                vec![HistoryGap { start: query.since, end: query.until, ..HistoryGap::default() }]
            }
        };
        history.gaps.extend(gaps.into_iter().map(|gap| HistoryGap { node_name: node.name.clone(), ..gap }));
    }
    history.series = merged.into_iter().map(|(key, series)| with_current_job(&state, Series { key, ..series })).collect();
    run_blocking(|| Reply::plain(&history))
}

/// Adds one node's share of a series.
fn merge(merged: &mut BTreeMap<SeriesKey, Series>, node: &Node, Series { mut key, total, points }: Series) {
    if key.namespace.is_empty() {
        (key.node_id, key.node_name) = (node.id.clone(), node.name.clone());
    }
    // Ingress nodes serve a site side by side, so their times do not add up.
    let is_site = key.kind == SeriesKind::Site;
    let add = |sum: &mut Figures, more: &Figures| {
        let longest = sum.millis.max(more.millis);
        sum.add(more);
        sum.millis = if is_site { longest } else { sum.millis };
    };
    let series = merged.entry(key).or_default();
    add(&mut series.total, &total);
    for point in points {
        let at = series.points.partition_point(|known| known.time < point.time);
        match series.points.get_mut(at).filter(|known| known.time == point.time) {
            Some(known) => add(&mut known.figures, &point.figures),
            None => series.points.insert(at, point),
        }
    }
}

/// Names a site's job, and gives a task its current reservations.
fn with_current_job(state: &State, mut series: Series) -> Series {
    let Series { key, total, .. } = &mut series;
    if let Some(instance) = state.service(&key.namespace, &key.service).next().filter(|_| key.kind == SeriesKind::Site) {
        key.job_id = instance.job_id.clone();
    }
    let job = state.job(&JobKey::new(key.namespace.clone(), key.job_id.clone()));
    if let Some(resources) = job.and_then(|job| job.group(&key.group)?.task(&key.name)?.resources.as_ref()) {
        let positive = |value: Option<i64>| value.filter(|value| *value > 0).map(i64::unsigned_abs);
        total.cpu_reserved_mhz = positive(resources.cpu).unwrap_or(total.cpu_reserved_mhz);
        total.memory_reserved_bytes = positive(resources.memory_mb).map_or(total.memory_reserved_bytes, |mb| mb << 20);
    }
    series
}
