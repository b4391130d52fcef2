//! The leader's view of the requests of all ingress nodes. Times are monotonic, since the leader's term began.

mod rollouts;
mod window;

pub use rollouts::Judge;
pub use window::{SiteHealth, Trend};

use floe_model::{
    JobId, Nanos, NodeId,
    service::CheckStatus,
    traffic::{RequestCounts, Site, TrafficReport, TrafficRow, UnreachableInstance},
};
use floe_state::State;
use std::collections::BTreeMap;
use window::Window;

/// How long the counts of a replaced version or a removed service outlive their last request.
const IDLE_TIME: Nanos = Nanos::from_hours(1);
/// The state does not tell whether a service had instances at the time of older requests.
const FRESH_TIME: Nanos = Nanos::from_secs(5);

/// Where requests went.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The host name and the service.
    pub site: Site,
    /// The job and its version, if they went to an instance.
    pub version: Option<(JobId, u64)>,
}

/// The recent requests, and the instances that ingress cannot reach.
#[derive(Debug, Default)]
pub struct Traffic {
    sites: BTreeMap<Site, Window>,
    /// Each with its total in this term.
    targets: BTreeMap<Target, (Window, RequestCounts)>,
    /// By the ingress nodes that have reported.
    unreachable: BTreeMap<NodeId, Vec<UnreachableInstance>>,
}

/// What [`Traffic`] shows at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrafficSummary {
    /// The sites that have had requests.
    pub sites: BTreeMap<Site, SiteHealth>,
    /// The same sites over a longer time.
    pub trends: BTreeMap<Site, Trend>,
    /// The requests in this term, for metrics.
    pub totals: Vec<(Target, RequestCounts)>,
    /// By ingress node.
    pub unreachable: BTreeMap<NodeId, Vec<UnreachableInstance>>,
}

impl Traffic {
    /// Adds a node's report.
    pub fn add(&mut self, state: &State, node: &NodeId, report: TrafficReport, now: Nanos) {
        self.unreachable.insert(node.clone(), report.unreachable);
        for (age, TrafficRow { site, alloc_id, requests }) in report.rows {
            let time = Nanos(now.0.saturating_sub(age.0.max(0)));
            let alloc = state.alloc(&alloc_id).filter(|alloc| alloc.namespace == site.namespace);
            // A service without instances has a problem of its own, which knows whether the stop is planned.
            let is_up = state.service(&site.namespace, &site.service).any(|instance| instance.health() == CheckStatus::Passing);
            if is_up && (alloc.is_some() || age < FRESH_TIME) {
                self.sites.entry(site.clone()).or_default().add(time, &requests);
            }
            let version = alloc.map(|alloc| (alloc.job_id.clone(), alloc.job_version()));
            let (window, total) = self.targets.entry(Target { site, version }).or_default();
            window.add(time, &RequestCounts { latency: Vec::new(), ..requests });
            // The previous leader has exported the earlier ones.
            if time >= Nanos::ZERO {
                total.add(&requests);
            }
        }
    }

    /// Drops what is outdated, and evaluates the rest. `nodes` are the ingress nodes that are ready.
    pub fn summarize(&mut self, state: &State, nodes: &[NodeId], now: Nanos) -> TrafficSummary {
        let is_recent = |window: &Window| now.0.saturating_sub(window.last_time().0) < IDLE_TIME.0;
        let exists = |site: &Site| state.service(&site.namespace, &site.service).next().is_some();
        let is_current = |Target { site, version }: &Target| {
            let has = |(id, version): &(JobId, u64)| {
                state.job(&floe_model::JobKey::new(site.namespace.clone(), id.clone())).is_some_and(|job| job.version == *version)
            };
            exists(site) && version.as_ref().is_none_or(has)
        };
        self.unreachable.retain(|node, _| nodes.contains(node));
        self.sites.retain(|site, window| is_recent(window) || exists(site));
        self.targets.retain(|target, (window, _)| is_recent(window) || is_current(target));
        TrafficSummary {
            sites: self.sites.iter().map(|(site, window)| (site.clone(), window.health(now))).collect(),
            trends: self.sites.iter().map(|(site, window)| (site.clone(), window.trend(now))).collect(),
            totals: self.targets.iter().map(|(target, (_, total))| (target.clone(), total.clone())).collect(),
            unreachable: self.unreachable.clone(),
        }
    }
}
