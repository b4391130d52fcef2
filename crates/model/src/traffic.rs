//! The requests that ingress nodes have served.

use crate::{AllocId, Job, Namespace, Nanos, TaskGroup, Timestamp, group::UpdateStrategy};

/// The upper bounds of the latency histogram. One more bucket holds the rest.
pub const LATENCY_BOUNDS_MS: [u32; 13] = [2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000];
/// A request has timed out if its client leaves after this long without a response.
const TIMEOUT: Nanos = Nanos::from_secs(3);

wire! {
    /// One service under one declared host name.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Site {
        "Namespace" namespace: Namespace,
        "Hostname" hostname: String,
        "Service" service: String,
    }

    /// Requests by outcome.
    pub struct RequestCounts {
        /// Status 1xx and 2xx.
        "Successful" successful: u64,
        "Redirects" redirects: u64,
        "ClientErrors" client_errors: u64,
        "ServerErrors" server_errors: u64,
        /// The client left after 3 seconds or more without a response.
        "Timeouts" timeouts: u64,
        /// The client left sooner, or got the maintenance page, 501 or 505.
        "Other" other: u64,
        /// Counts up to 2, 5, 10, 25, 50, 100, 250 and 500 ms, 1, 2.5, 5, 10 and 30 s, and above. Final zeros are left out.
        "Latency" latency: Vec<u64>,
    }

    /// One line of the request log.
    pub struct LoggedRequest {
        /// When it ended.
        "Time" time: Timestamp,
        /// The ingress node.
        "NodeName" node_name: String,
        "Hostname" hostname: String,
        "Method" method: String,
        /// Without the query and `;` parameters.
        "Path" path: String,
        /// Zero if the client left before the response.
        "Status" status: u16,
        /// The time until the response began.
        "Latency" latency: Nanos,
        "Bytes" bytes: u64,
        "Client" client: String,
        "UserAgent" user_agent: String,
        /// The address of the last instance that was tried.
        "Upstream" upstream: String,
        /// Why ingress responded in place of an instance.
        "Error" error: String,
        "Maintenance" is_maintenance: bool,
    }

    /// What an ingress node has seen since the leader last asked.
    pub struct TrafficReport {
        /// Goes into the next request.
        "Cursor" cursor: Timestamp,
        /// Each with its age.
        "Rows" rows: Vec<(Nanos, TrafficRow)>,
        "Unreachable" unreachable: Vec<UnreachableInstance>,
    }

    /// The requests of about one second.
    pub struct TrafficRow {
        "Site" site: Site,
        /// Empty if they went to no instance.
        "AllocID" alloc_id: AllocId,
        "Requests" requests: RequestCounts,
    }

    /// A passing instance that accepts no connection from an ingress node.
    pub struct UnreachableInstance {
        "Site" site: Site,
        "AllocID" alloc_id: AllocId,
        "Address" address: String,
        /// Otherwise there was no response, or no route.
        "Refused" is_refused: bool,
    }
}

impl RequestCounts {
    /// Counts one request.
    pub fn count(&mut self, request: &LoggedRequest) {
        *match request.status {
            _ if request.is_maintenance => &mut self.other,
            0 if request.latency >= TIMEOUT => &mut self.timeouts,
            // Any client can cause 501 and 505.
            0 | 501 | 505 => &mut self.other,
            1..300 => &mut self.successful,
            300..400 => &mut self.redirects,
            400..=499 => &mut self.client_errors,
            _ => &mut self.server_errors,
        } += 1;
        let bucket = bucket_of(request.latency);
        self.latency.resize(self.latency.len().max(bucket + 1), 0);
        self.latency.iter_mut().skip(bucket).take(1).for_each(|count| *count += 1);
    }

    /// Adds other requests.
    pub fn add(&mut self, more: &Self) {
        self.latency.resize(self.latency.len().max(more.latency.len()).min(LATENCY_BOUNDS_MS.len() + 1), 0);
        let Self { successful, redirects, client_errors, server_errors, timeouts, other, latency } = self;
        let sums = [successful, redirects, client_errors, server_errors, timeouts, other].into_iter().chain(latency);
        for (sum, count) in sums.zip(more.classes().map(|(_, count)| count).iter().chain(&more.latency)) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// The count of each outcome, with its metric label.
    pub fn classes(&self) -> [(&'static str, u64); 6] {
        [
            ("2xx", self.successful),
            ("3xx", self.redirects),
            ("4xx", self.client_errors),
            ("5xx", self.server_errors),
            ("timeout", self.timeouts),
            ("other", self.other),
        ]
    }

    /// All requests.
    pub fn total(&self) -> u64 {
        self.classes().iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// The requests that show whether the service works.
    pub fn conclusive(&self) -> u64 {
        self.total() - self.other
    }

    /// Server errors and time-outs.
    pub fn failed(&self) -> u64 {
        self.server_errors.saturating_add(self.timeouts)
    }

    /// The failed share of the conclusive requests, from 0 to 1.
    pub fn error_rate(&self) -> f64 {
        self.failed() as f64 / self.conclusive().max(1) as f64
    }

    /// The requests that took longer than the [`latency_bound`] of `limit`.
    pub fn slower_than(&self, limit: Nanos) -> u64 {
        self.latency.iter().skip(bucket_of(limit) + 1).fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The latency that this share of the requests stayed below, interpolated within its bucket. `None` without requests.
    pub fn latency_ms(&self, share: f64) -> Option<f64> {
        let (mut rank, mut lower) = (self.total() as f64 * share, 0.0);
        for (count, upper) in self.latency.iter().map(|count| *count as f64).zip(LATENCY_BOUNDS_MS.map(f64::from)) {
            if count > 0.0 && rank <= count {
                return Some(lower + (upper - lower) * rank / count);
            }
            (rank, lower) = (rank - count, upper);
        }
        (self.total() > 0).then_some(lower)
    }
}

impl TaskGroup {
    /// Whether a failed deployment of the group reverts the job. A limit on its requests implies `auto_revert`.
    pub fn auto_reverts(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.auto_revert == Some(true)) || self.has_request_limit()
    }

    /// `update.max_error_rate`, if the group has host names for it to apply to.
    pub fn max_error_rate(&self) -> Option<i64> {
        self.public_update()?.max_error_rate
    }

    /// The same for `update.max_success_drop`.
    pub fn max_success_drop(&self) -> Option<i64> {
        self.public_update()?.max_success_drop
    }

    /// Whether requests decide its deployments.
    pub fn has_request_limit(&self) -> bool {
        self.max_error_rate().or(self.max_success_drop()).is_some()
    }

    fn public_update(&self) -> Option<&UpdateStrategy> {
        let is_public = crate::service::requirements::group_services(self).any(|service| service.all_hostnames().next().is_some());
        if is_public { self.update.as_ref() } else { None }
    }
}

/// The first of [`LATENCY_BOUNDS_MS`] that is at least `limit`.
pub fn latency_bound(limit: Nanos) -> Option<Nanos> {
    LATENCY_BOUNDS_MS.into_iter().map(|ms| Nanos::from_millis(ms.into())).find(|bound| *bound >= limit)
}

fn bucket_of(latency: Nanos) -> usize {
    LATENCY_BOUNDS_MS.partition_point(|bound| Nanos::from_millis((*bound).into()) < latency)
}

impl Job {}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(requests: &[(u16, i64)]) -> RequestCounts {
        let mut counts = RequestCounts::default();
        for &(status, ms) in requests {
            counts.count(&LoggedRequest { status, latency: Nanos::from_millis(ms), ..LoggedRequest::default() });
        }
        counts
    }

    #[test]
    fn only_server_errors_and_long_waits_fail() {
        let mut all = counts(&[(101, 1), (200, 9_000), (304, 1), (404, 1), (501, 1), (502, 1), (0, 2_999), (0, 3_000)]);
        all.count(&LoggedRequest { status: 503, is_maintenance: true, ..LoggedRequest::default() });
        assert_eq!(all.classes().map(|(_, count)| count), [2, 1, 1, 1, 1, 3]);
        assert_eq!((all.failed(), all.conclusive()), (2, 6));
    }

    #[test]
    fn percentiles_survive_merging() {
        let mut all = counts(&[(200, 60); 10]);
        assert_eq!(all.latency_ms(0.5), Some(75.0));
        all.add(&counts(&[(200, 600_000); 10]));
        assert_eq!([0.5, 0.95].map(|share| all.latency_ms(share)), [Some(100.0), Some(30_000.0)]);
        assert_eq!(counts(&[]).latency_ms(0.5), None);
    }
}
