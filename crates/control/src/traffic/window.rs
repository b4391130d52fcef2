//! The latest requests of a site, and whether they show that it fails. A quiet site is judged over a longer time than a busy one.

use floe_model::{Nanos, traffic::RequestCounts};
use std::collections::BTreeMap;

/// Requests within this time share a bucket.
const BUCKET: Nanos = Nanos::from_secs(2);
/// Five minutes of a busy site.
const MAX_BUCKETS: usize = 150;
/// A sample covers at least this time.
const SAMPLE_TIME: Nanos = Nanos::from_secs(20);
/// A site fails if, of at least this many latest requests,
const FAILING_SAMPLE: u64 = 20;
/// this many and this share have failed,
const FAILING: (u64, f64) = (10, 0.25);
/// over at least this time. One broken page with its assets is no outage.
const FAILING_TIME: Nanos = Nanos::from_secs(10);
/// A site works if, of at least this many latest requests, less than this share has failed.
const WORKING: (u64, f64) = (5, 0.1);

/// A span covers at least this time,
const SPAN_TIME: Nanos = Nanos::from_mins(1);
/// and this many requests to tell their share of errors,
const ERROR_SPAN: u64 = 40;
/// or their latency.
const LATENCY_SPAN: u64 = 5;
/// A symptom lasts if it shows in this many spans in a row.
const SPANS: usize = 3;
/// Fewer failures in a span are chance.
const MIN_SPAN_FAILURES: u64 = 3;

/// A site's latest requests in consecutive spans, newest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Trend {
    errors: Vec<Span>,
    latency: Vec<Span>,
}

/// Requests, and the age of the first.
type Span = (RequestCounts, Nanos);

impl Trend {
    /// Whether more than `percent` of the requests keep failing. A span with an outage does not count, or its end would look like this.
    pub fn errors(&self, percent: i64) -> SiteHealth {
        let limit = percent as f64 / 100.0;
        if self.errors.len() == SPANS && self.errors.iter().all(|(span, _)| span.error_rate() <= limit) {
            return SiteHealth::Working;
        }
        judge(
            &self.errors,
            |span| span.error_rate() > limit && span.error_rate() < FAILING.1 && span.failed() >= MIN_SPAN_FAILURES,
            |span| span.failed() == 0 || span.error_rate() < limit / 2.0,
        )
    }

    /// Whether most requests keep taking longer than `limit`.
    pub fn latency(&self, limit: Nanos) -> SiteHealth {
        judge(
            &self.latency,
            |span| span.slower_than(limit) > span.total() / 2 && span.error_rate() < FAILING.1,
            |span| span.slower_than(limit) <= span.total() / 4,
        )
    }
}

fn judge(spans: &[Span], is_bad: impl Fn(&RequestCounts) -> bool, is_good: impl Fn(&RequestCounts) -> bool) -> SiteHealth {
    match spans {
        [(latest, _), ..] if is_good(latest) => SiteHealth::Working,
        [.., (_, age)] if spans.len() == SPANS && spans.iter().all(|(span, _)| is_bad(span)) => {
            let mut sum = RequestCounts::default();
            spans.iter().for_each(|(span, _)| sum.add(span));
            SiteHealth::Failing(sum, *age)
        }
        _ => SiteHealth::Unclear,
    }
}

/// What a site's latest requests show.
#[derive(Clone, Debug, PartialEq)]
pub enum SiteHealth {
    /// Nearly all succeed.
    Working,
    /// Too few to tell, or between the two. An open problem stays open.
    Unclear,
    /// These requests, in which the failures began this long ago.
    Failing(RequestCounts, Nanos),
}

#[derive(Debug, Default)]
pub(super) struct Window(BTreeMap<Nanos, RequestCounts>);

impl Window {
    pub(super) fn add(&mut self, time: Nanos, requests: &RequestCounts) {
        let bucket = self.0.entry(Nanos(time.0.div_euclid(BUCKET.0).saturating_mul(BUCKET.0))).or_default();
        bucket.add(requests);
        if self.0.len() > MAX_BUCKETS {
            self.0.pop_first();
        }
    }

    pub(super) fn last_time(&self) -> Nanos {
        self.0.keys().next_back().copied().unwrap_or_default()
    }

    /// The buckets that end after `time`.
    pub(super) fn since(&self, time: Nanos) -> impl Iterator<Item = &RequestCounts> {
        self.0.range(Nanos(time.0.saturating_sub(BUCKET.0 - 1))..).map(|(_, requests)| requests)
    }

    /// At least `count` latest requests if there are as many, with the times of their first and last failure.
    fn sample(&self, count: u64, now: Nanos) -> (RequestCounts, Option<(Nanos, Nanos)>) {
        let (mut sum, mut failures) = (RequestCounts::default(), None);
        for (time, requests) in self.0.iter().rev() {
            if sum.conclusive() >= count && now.0.saturating_sub(time.0) > SAMPLE_TIME.0 {
                break;
            }
            sum.add(requests);
            if requests.failed() > 0 {
                failures = Some((*time, failures.map_or(*time, |(_, last)| last)));
            }
        }
        (sum, failures)
    }

    pub(super) fn trend(&self, now: Nanos) -> Trend {
        Trend { errors: self.spans(ERROR_SPAN, now), latency: self.spans(LATENCY_SPAN, now) }
    }

    fn spans(&self, count: u64, now: Nanos) -> Vec<Span> {
        let mut spans = Vec::new();
        let mut sum = RequestCounts::default();
        let mut end = self.last_time();
        for (time, requests) in self.0.iter().rev() {
            sum.add(requests);
            if sum.conclusive() >= count && time.saturating_add(SPAN_TIME) <= end {
                spans.push((std::mem::take(&mut sum), Nanos(now.0.saturating_sub(time.0))));
                end = *time;
            }
            if spans.len() == SPANS {
                break;
            }
        }
        spans
    }

    pub(super) fn health(&self, now: Nanos) -> SiteHealth {
        let (latest, _) = self.sample(WORKING.0, now);
        if latest.conclusive() >= WORKING.0 && latest.error_rate() < WORKING.1 {
            // A scanner's 404s do not show that the pages work.
            return if latest.successful > 0 || latest.redirects > 0 { SiteHealth::Working } else { SiteHealth::Unclear };
        }
        match self.sample(FAILING_SAMPLE, now) {
            (sum, Some((first, last)))
                if sum.failed() >= FAILING.0 && sum.error_rate() >= FAILING.1 && last.0.saturating_sub(first.0) >= FAILING_TIME.0 =>
            {
                SiteHealth::Failing(sum, Nanos(now.0.saturating_sub(first.0)))
            }
            _ => SiteHealth::Unclear,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays phases of (repetitions, seconds between them, status counts as 2xx, 4xx and 5xx). Returns each change of health and its second.
    fn changes(phases: &[(i64, i64, [u64; 3])]) -> String {
        let (mut window, mut second, mut changes) = (Window::default(), 0, Vec::new());
        for &(repetitions, pause, [successful, client_errors, server_errors]) in phases {
            for _ in 0..repetitions {
                window.add(Nanos::from_secs(second), &RequestCounts { successful, client_errors, server_errors, ..Default::default() });
                for _ in 0..pause {
                    match window.health(Nanos::from_secs(second)) {
                        SiteHealth::Working => changes.push(("working", second)),
                        SiteHealth::Failing(..) => changes.push(("failing", second)),
                        SiteHealth::Unclear => {}
                    }
                    second += 1;
                }
            }
        }
        changes.dedup_by_key(|(health, _)| *health);
        changes.iter().map(|(health, second)| format!("{health} {second}")).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn an_outage_shows_on_busy_and_on_quiet_sites() {
        assert_eq!(changes(&[(100, 1, [50, 0, 0]), (100, 1, [0, 0, 50]), (100, 1, [50, 0, 0])]), "working 0, failing 110, working 218");
        assert_eq!(changes(&[(30, 60, [1, 0, 0]), (10, 60, [0, 0, 1]), (5, 60, [1, 0, 0])]), "working 240, failing 2340, working 2640");
    }

    #[test]
    fn a_tolerance_just_above_the_errors_ends_their_problem() {
        let mut window = Window::default();
        for second in 0..200 {
            window.add(Nanos::from_secs(second), &RequestCounts { successful: 86, server_errors: 14, ..Default::default() });
        }
        let trend = window.trend(Nanos::from_secs(200));
        assert!(matches!([13, 15].map(|percent| trend.errors(percent)), [SiteHealth::Failing(..), SiteHealth::Working]));
    }

    #[test]
    fn neither_silence_nor_a_scanner_ends_an_outage() {
        assert_eq!(changes(&[(20, 1, [0, 0, 1]), (1, 9_000, [0, 0, 0]), (50, 1, [0, 9, 0])]), "failing 10");
    }

    #[test]
    fn scanners_bursts_and_a_few_errors_are_no_outage() {
        for phase in [(100, 1, [0, 100, 1]), (1, 9_000, [0, 0, 80]), (9, 30, [0, 0, 1]), (8, 1, [0, 0, 500]), (900, 1, [9, 0, 1])] {
            assert_eq!(changes(&[phase]), "", "{phase:?}");
        }
    }
}
