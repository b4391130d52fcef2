//! All series of a node for one interval, and the response that a range of them gives.

use floe_api::{
    history::{History, HistoryGap, Series, SeriesPoint},
    rpc::HistoryQuery,
};
use floe_model::{
    Timestamp,
    history::{Figures, SeriesKey, SeriesKind},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of points in a response.
const MAX_POINTS: usize = 50_000;

/// One stored record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Frame {
    pub(super) start: Timestamp,
    /// For how long requests were counted. A site without a row had none in that time.
    pub(super) ingress_ms: u64,
    /// In order of key.
    pub(super) rows: Vec<(SeriesKey, Figures)>,
    /// Whether rows were dropped to fit the record.
    pub(super) is_truncated: bool,
}

impl Frame {
    pub(super) fn add_row(&mut self, key: &SeriesKey, figures: &Figures) {
        let at = self.rows.partition_point(|(other, _)| other < key);
        match self.rows.get_mut(at).filter(|(other, _)| other == key) {
            Some((_, sum)) => sum.add(figures),
            None => self.rows.insert(at, (key.clone(), figures.clone())),
        }
    }

    pub(super) fn add(&mut self, more: &Self) {
        (self.ingress_ms, self.is_truncated) = (self.ingress_ms + more.ingress_ms, self.is_truncated || more.is_truncated);
        more.rows.iter().for_each(|(key, figures)| self.add_row(key, figures));
    }

    /// Drops the eighth of the rows that matters least: the quietest sites and the smallest tasks, unless something failed.
    pub(super) fn truncate(&mut self) {
        self.rows.sort_by_key(|(key, figures)| {
            let has_failed = figures.restarts + figures.oom_kills + figures.requests.failed() > 0;
            std::cmp::Reverse((key.namespace.is_empty(), has_failed, (figures.memory_peak_bytes >> 20) + figures.requests.total()))
        });
        self.rows.truncate(self.rows.len() * 7 / 8);
        self.rows.sort_by(|a, b| a.0.cmp(&b.0));
        self.is_truncated = true;
    }
}

fn selects(query: &HistoryQuery, key: &SeriesKey) -> bool {
    (query.kinds.is_empty() || query.kinds.contains(&key.kind))
        && (query.namespace.is_empty() || key.namespace.is_empty() || key.namespace == query.namespace)
        && (query.job.is_empty() || key.job_id == query.job || (key.kind == SeriesKind::Site && query.services.contains(&key.service)))
}

/// Builds the response from consecutive frames, of which one at a time is in memory. A frame that covers less than half of its interval is a gap.
pub(super) fn collect(query: &HistoryQuery, frames: impl Iterator<Item = Frame>) -> Result<History, String> {
    let (mut history, mut all, mut counted, mut points) = (History::default(), BTreeMap::<_, Series>::new(), Vec::new(), 0);
    let too_many = || format!("the response has over {MAX_POINTS} points; select a job, a kind or a shorter time");
    for Frame { start, ingress_ms, rows, is_truncated } in frames {
        let is_brief =
            |(key, node): &(SeriesKey, Figures)| key.kind == SeriesKind::Node && node.millis < query.step.as_millis().unsigned_abs() / 2;
        let is_over = start.plus(query.step).since(query.until).0 <= 1;
        let is_gap = rows.first().is_none_or(|row| is_over && is_brief(row));
        match history.gaps.last_mut() {
            _ if !is_gap => {}
            Some(gap) if gap.end == start => gap.end = start.plus(query.step),
            _ => history.gaps.push(HistoryGap { start, end: start.plus(query.step), ..HistoryGap::default() }),
        }
        if is_truncated && history.warnings.is_empty() {
            history.warnings.push("it has too many series, so the smallest are incomplete".to_owned());
        }
        counted.extend((ingress_ms > 0).then_some((start, ingress_ms)));
        for (key, figures) in rows.into_iter().filter(|(key, _)| selects(query, key)) {
            points += usize::from(query.has_points);
            let series = all.entry(key).or_default();
            series.total.add(&figures);
            series.points.extend(query.has_points.then_some(SeriesPoint { time: start, figures }));
        }
        if points > MAX_POINTS {
            return Err(too_many());
        }
    }
    for (key, mut series) in all {
        if key.kind == SeriesKind::Site {
            points -= series.points.len();
            fill_idle_times(&mut series, &counted);
            points += series.points.len();
        }
        if points > MAX_POINTS {
            return Err(too_many());
        }
        history.series.push(Series { key, ..series });
    }
    Ok(history)
}

/// Gives a site its measured times, and a point of zero wherever requests were counted and it had none.
fn fill_idle_times(series: &mut Series, counted: &[(Timestamp, u64)]) {
    series.total.millis = counted.iter().map(|(_, millis)| millis).sum();
    let mut busy: BTreeMap<_, _> = series.points.drain(..).map(|point| (point.time, point.figures)).collect();
    if !busy.is_empty() {
        let point = |&(time, millis)| SeriesPoint { time, figures: Figures { millis, ..busy.remove(&time).unwrap_or_default() } };
        series.points = counted.iter().map(point).collect();
    }
}
