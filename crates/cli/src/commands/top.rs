//! `floe top`.

use super::{problems::history_query, resolve};
use crate::{
    args::top::TopArgs,
    output::{self, View, bytes, row, table},
};
use floe_api::{ApiClient, history::History, route::endpoint::UsageHistory};
use floe_model::{
    Nanos,
    history::{Figures, SeriesKey, SeriesKind},
    ids::DEFAULT_NAMESPACE,
};
use std::collections::BTreeMap;

/// Without `-since`, peaks and suggestions cover this time.
const PEAK_TIME: &str = "24h";
const MAX_LISTED_GAPS: usize = 5;

/// A series: its figures for the means, and those for peaks and counts.
type Row<'a> = (&'a SeriesKey, &'a Figures, &'a Figures);

pub(super) async fn command(client: &ApiClient, args: &TopArgs) -> anyhow::Result<View> {
    let (mut query, is_known) = history_query(client, args.job.as_ref()).await;
    if let Some(node) = &args.node {
        query.push(("node_id", resolve::node(client, node).await?.id.to_string()));
    }
    query.extend(args.until.clone().map(|until| ("until", until)));
    let since = ("since", args.since.as_deref().unwrap_or(PEAK_TIME).to_owned());
    let range = client.call(UsageHistory, &[&query[..], &[since]].concat(), &()).await?.value;
    if range.series.is_empty() {
        is_known?;
    }
    let current = if args.since.is_none() { Some(client.call(UsageHistory, &query, &()).await?.value) } else { None };
    let shown = current.as_ref().unwrap_or(&range);
    let warnings: std::collections::BTreeSet<_> = range.warnings.iter().chain(&shown.warnings).collect();
    let mut earlier = History::default();
    if !args.json {
        query.retain(|(key, _)| *key != "until");
        query.extend([("since", "14d"), ("until", PEAK_TIME), ("kind", "task")].map(|(key, value)| (key, value.to_owned())));
        earlier = client.call(UsageHistory, &query, &()).await?.value;
    }
    Ok(View::json_or(args.json, shown, |_| view(current.as_ref(), &range, &earlier))?.warnings(warnings))
}

/// A size, if the figures cover a day. `earlier` has the tasks that ran before the last one.
fn suggestion(key: &SeriesKey, peak: &Figures, range: &History, earlier: &History) -> String {
    let covers_day = range.end.since(range.start).saturating_add(range.step) >= Nanos::from_hours(24);
    if peak.memory_peak_bytes == 0 {
        "-".to_owned()
    } else if covers_day && earlier.series.iter().any(|series| series.key == *key) {
        format!("cpu = {}, memory = {}", peak.suggested_cpu_mhz(), peak.suggested_memory_mb())
    } else {
        "needs a day".to_owned()
    }
}

fn view(current: Option<&History>, range: &History, earlier: &History) -> View {
    let (idle, mut all) = (Figures::default(), BTreeMap::new());
    all.extend(range.series.iter().map(|series| (&series.key, (if current.is_some() { &idle } else { &series.total }, &series.total))));
    for series in current.iter().flat_map(|current| &current.series) {
        all.entry(&series.key).or_insert((&idle, &series.total)).0 = &series.total;
    }
    let rows = |kind| all.iter().filter(|(key, _)| key.kind == kind).map(|(key, (mean, peak))| (*key, *mean, *peak)).collect::<Vec<_>>();
    let span = |start: i64, end: i64| format!("from {} to {}", output::timestamp(start), output::timestamp(end));
    let heading = match current {
        _ if all.is_empty() => "Nothing was measured. Nodes take a sample every 10 seconds.".to_owned(),
        Some(_) => format!("Usage now. Peaks, throttling, restarts, kills and suggestions cover the last {PEAK_TIME}."),
        None => format!("Usage {}", span(range.start.0, range.end.0)),
    };
    let gaps = range.gaps.iter().take(MAX_LISTED_GAPS).map(|gap| format!("{} lacks data {}", gap.node_name, span(gap.start.0, gap.end.0)));
    let more = (range.gaps.len() > MAX_LISTED_GAPS).then(|| format!("and {} more", range.gaps.len() - MAX_LISTED_GAPS));
    View::line(heading)
        .then(tasks(rows(SeriesKind::Task), range, earlier).titled_if_any("Tasks (per instance; mean / peak / reserved)"))
        .then(sites(rows(SeriesKind::Site)).titled_if_any("Sites"))
        .then(nodes(rows(SeriesKind::Node), &rows(SeriesKind::Disk)).titled_if_any("Nodes (mean / peak / total)"))
        .then(gaps.chain(more).map(View::line).collect::<View>().titled_if_any("Gaps").when(current.is_none()))
}

fn in_namespace(key: &SeriesKey, name: &str) -> String {
    if key.namespace == DEFAULT_NAMESPACE { name.to_owned() } else { format!("{name}@{}", key.namespace) }
}

/// The CPU and memory columns. What is not running has no mean.
fn usage(mean: &Figures, peak: &Figures) -> [String; 2] {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let [cpu, memory] =
        [format!("{:.0}", mean.cpu_mhz), mib(mean.memory_bytes).to_string()].map(|text| if mean.millis > 0 { text } else { "-".into() });
    [
        format!("{cpu} / {:.0} / {}", peak.cpu_peak_mhz.max(mean.cpu_mhz), peak.cpu_reserved_mhz),
        format!("{memory} / {} / {}", mib(peak.memory_peak_bytes.max(mean.memory_bytes)), mib(peak.memory_reserved_bytes)),
    ]
}

fn tasks(mut rows: Vec<Row<'_>>, range: &History, earlier: &History) -> View {
    rows.sort_by_key(|(_, mean, peak)| std::cmp::Reverse((mean.memory_bytes, peak.memory_peak_bytes)));
    table(["Job", "Task", "CPU MHz", "Memory MiB", "Throttled", "Restarts", "OOM Kills", "Suggested"], rows, |(key, mean, peak)| {
        let task = if key.group == key.name || key.job_id == *key.group { key.name.clone() } else { format!("{}.{}", key.group, key.name) };
        let ([cpu, memory], throttled) = (usage(mean, peak), (peak.throttled_ms as f64 / peak.millis.max(1) as f64).min(1.0) * 100.0);
        let suggested = suggestion(key, peak, range, earlier);
        row![
            in_namespace(key, key.job_id.as_str()),
            task,
            cpu,
            memory,
            format!("{throttled:.0}%"),
            peak.restarts,
            peak.oom_kills,
            suggested
        ]
    })
}

fn sites(rows: Vec<Row<'_>>) -> View {
    table(["Host Name", "Service", "Requests", "Per Second", "4xx", "5xx", "Time-outs", "Median", "p95"], rows, |(key, figures, _)| {
        let (all, service) = (&figures.requests, in_namespace(key, &key.service));
        let rate = format!("{:.1}", all.total() as f64 * 1e3 / figures.millis.max(1) as f64);
        let [median, high] = [0.5, 0.95].map(|share| all.latency_ms(share).map_or_else(|| "-".to_owned(), |ms| format!("~{ms:.0}ms")));
        row![key.name, service, all.total(), rate, all.client_errors, all.server_errors, all.timeouts, median, high]
    })
}

fn nodes(rows: Vec<Row<'_>>, disks: &[Row<'_>]) -> View {
    table(["Node", "CPU MHz", "Memory MiB", "Disks"], rows, |(key, mean, peak)| {
        let own = disks.iter().filter(|(disk, figures, _)| disk.node_id == key.node_id && figures.disk_size_bytes > 0);
        let own =
            own.map(|(disk, figures, _)| format!("{} {} of {}", disk.name, bytes(figures.disk_used_bytes), bytes(figures.disk_size_bytes)));
        let [cpu, memory] = usage(mean, peak);
        row![key.node_name, cpu, memory, own.collect::<Vec<_>>().join(", ")]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_needs_an_old_task_and_a_long_range() {
        let peak = Figures { memory_peak_bytes: 64 << 20, ..Figures::default() };
        let suggest = |hours, earlier| {
            let range = History { end: floe_model::Timestamp(Nanos::from_hours(hours).0), ..History::default() };
            suggestion(&SeriesKey::default(), &peak, &range, &History { series: vec![Default::default(); earlier], ..History::default() })
        };
        assert_eq!([suggest(24, 1), suggest(24, 0), suggest(1, 1)], ["cpu = 50, memory = 80", "needs a day", "needs a day"]);
    }
}
