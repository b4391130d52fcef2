//! Sites whose requests fail or are slow, and instances that ingress cannot reach.

use super::suspects;
use crate::{
    Finding, Kind, Observations,
    finding::Object,
    text::{duration, job_command, time},
};
use floe_control::traffic::{SiteHealth, TrafficSummary};
use floe_model::{
    Job, JobKey, Nanos, Timestamp,
    problem::{Hostname, ObjectType, Severity},
    service::{CheckStatus, routes::services},
    traffic::{RequestCounts, Site, latency_bound},
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// From this share of failed requests, a site counts as down.
const CRITICAL_RATE: f64 = 0.5;
/// What the sites of new jobs tolerate.
const DEFAULT_ERROR_PERCENT: i64 = 5;
const DEFAULT_LATENCY: Nanos = Nanos::from_secs(5);

pub(super) fn check(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let mut seen = BTreeSet::new();
    let sites = observed.hostnames.iter().filter(|host| seen.insert((&host.hostname, &host.service)));
    sites.filter_map(|host| of_site(state, host, &observed.traffic, now)).chain(unreachable(state, &observed.traffic)).collect()
}

/// The site's worst symptom.
fn of_site(state: &State, host: &Hostname, traffic: &TrafficSummary, now: Timestamp) -> Option<Finding> {
    let Hostname { hostname, namespace, job_id, service, .. } = host;
    let job = state.job(&JobKey::new(namespace.clone(), job_id.clone()))?;
    let id = format!("{hostname}/{service}");
    let object = Object { namespace: namespace.as_str(), id: &id, ..Object::named(ObjectType::Hostname, hostname) };
    let site = Site { namespace: namespace.clone(), hostname: hostname.clone(), service: service.clone() };
    let stated = services(job).find(|own| own.name == *service).and_then(|own| own.ingress.as_deref());
    let percent = stated.and_then(|block| block.tolerated_error_rate).unwrap_or(DEFAULT_ERROR_PERCENT);
    let latency = stated.and_then(|block| block.tolerated_latency).unwrap_or(DEFAULT_LATENCY);
    let trend = traffic.trends.get(&site);

    let mut symptoms = vec![
        (Symptom::Outage(percent), traffic.sites.get(&site).cloned()),
        (Symptom::Errors(percent), trend.map(|trend| trend.errors(percent))),
    ];
    if let Some(limit) = Some(latency).filter(|limit| *limit > Nanos::ZERO).and_then(latency_bound) {
        symptoms.push((Symptom::Slow(limit), trend.map(|trend| trend.latency(limit))));
    }
    symptoms.into_iter().find_map(|(symptom, health)| {
        let open = object.open_problem(state, symptom.kind());
        let (requests, age) = match health {
            Some(SiteHealth::Failing(requests, age)) => (requests, age),
            Some(SiteHealth::Working) => return None,
            // Visitors who stay away are no recovery.
            Some(SiteHealth::Unclear) | None => return open.map(Finding::repeat),
        };
        let mut finding = symptom.describe(object, job, service, &requests)?.cause(last_change(state, job, now.plus(Nanos(-age.0))));
        finding.problem.job_id = job_id.clone();
        let is_waiting = matches!(symptom, Symptom::Slow(_)) || requests.timeouts > requests.server_errors;
        if is_waiting && let Some(advice) = suspects::unchecked(state, job) {
            finding.problem.next_step.insert_str(0, &format!("{} ", crate::one_line(&advice)));
        }
        // The text keeps its first figures, because each change is a Raft write.
        if let Some(open) = open.filter(|open| open.severity >= finding.problem.severity) {
            finding = Finding::repeat(open);
        }
        Some(suspects::add(state, job, finding, now))
    })
}

/// Each has the site's tolerance.
#[derive(Clone, Copy)]
enum Symptom {
    Outage(i64),
    Errors(i64),
    Slow(Nanos),
}

impl Symptom {
    fn kind(self) -> Kind {
        match self {
            Self::Outage(_) => Kind::RequestsFailing,
            Self::Errors(_) => Kind::ErrorsElevated,
            Self::Slow(_) => Kind::RequestsSlow,
        }
    }

    /// `None` if the site tolerates these requests.
    fn describe(self, site: Object<'_>, job: &Job, service: &str, requests: &RequestCounts) -> Option<Finding> {
        let RequestCounts { server_errors, timeouts, .. } = requests;
        let verb = if timeouts > server_errors { "time out" } else { "fail" };
        let of_all = format!("of {} requests to service {service:?}", requests.conclusive());
        let mut figures = format!("{server_errors} {of_all} got status 5xx, and {timeouts} got no response");
        let mut severity = Severity::Warning;
        let (summary, end) = match self {
            Self::Outage(percent) if requests.error_rate() <= percent as f64 / 100.0 => return None,
            Self::Outage(_) => {
                if requests.error_rate() >= CRITICAL_RATE {
                    severity = Severity::Critical;
                }
                let amount = if severity == Severity::Critical { "Most" } else { "Many" };
                (format!("{amount} requests to {} {verb}", site.name), "This ends after 20 seconds of successful requests, at least five.")
            }
            Self::Errors(percent) => (
                format!("Over {percent}% of the requests to {} {verb}", site.name),
                "If that is normal for this site, raise ingress.tolerated_error_rate.",
            ),
            Self::Slow(limit) => {
                figures = format!("{} {of_all} took that long", requests.slower_than(limit));
                (
                    format!("Most requests to {} take over {limit}", site.name),
                    "floe top shows a lack of CPU or memory. If that is normal for this site, raise ingress.tolerated_latency.",
                )
            }
        };
        let undo = match job.app() {
            _ if job.version == 0 => "",
            Some(_) => "; if a bad change still runs, floe rollback undoes it",
            None => "; if a bad change still runs, floe job revert undoes it",
        };
        let next = format!("Look for the error in the job's logs{undo}. {end}");
        let finding = Finding::new(site, self.kind(), severity, &summary).cause(format!("When this began, {figures}."));
        Some(finding.next(&next, job_command("logs -requests -tail", job)))
    }
}

/// Names the latest release or job version. A release counts even if it failed, because its migration may have run.
fn last_change(state: &State, job: &Job, began: Timestamp) -> String {
    let when = |at: Timestamp| match duration(began.since(at)) {
        Nanos::ZERO => format!("at {}", time(at)),
        before => format!("at {}, {before} before these failures", time(at)),
    };
    let version = format!("Version {} of job {:?} was submitted {}.", job.version, job.id, when(Timestamp(job.submit_time)));
    let releases = job.app().into_iter().flat_map(|app| state.releases_of(&job.namespace, app));
    // An automatic rollback follows the failures.
    let deliberate = releases.filter(|release| release.person != floe_control::releases::AUTOMATIC);
    let Some(release) = deliberate.max_by_key(|release| release.number) else { return version };
    let commit = if release.commit.is_empty() { String::new() } else { format!(" (commit {:.8})", release.commit) };
    let text = format!("Release {} of app {:?}{commit} began {}.", release.number, release.app, when(release.create_time));
    if state.release(&job.namespace, &release.app, release.number + 1).is_some() {
        return format!("{text} It has already been rolled back.");
    }
    if release.is_running() || Timestamp(job.submit_time) <= release.end_time { text } else { format!("{version} {text}") }
}

fn unreachable(state: &State, traffic: &TrafficSummary) -> Vec<Finding> {
    let mut by_job: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, instances) in traffic.unreachable.iter().filter_map(|(id, instances)| Some((state.node(id)?, instances))) {
        for instance in instances {
            let passing = || state.service(&instance.site.namespace, &instance.site.service).filter(|s| s.health() == CheckStatus::Passing);
            let is_passing = passing().any(|registered| registered.alloc_id == instance.alloc_id);
            let Some(alloc) = state.alloc(&instance.alloc_id).filter(|alloc| is_passing && !alloc.is_terminal()) else { continue };
            let is_down = instances.iter().filter(|other| other.site == instance.site).count() >= passing().count();
            by_job.entry(alloc.job_key()).or_default().push((is_down, instance, node, alloc));
        }
    }
    let findings = by_job.iter().filter_map(|(key, all)| {
        let (is_down, worst, _, alloc) = all.iter().max_by_key(|(is_down, ..)| *is_down)?;
        let (severity, amount) = if *is_down { (Severity::Critical, "any instance") } else { (Severity::Warning, "some instances") };
        let causes = all.iter().map(|(_, instance, node, alloc)| {
            let symptom = if instance.is_refused { "refuses connections from" } else { "does not respond to" };
            format!(
                "Allocation {} on node {} ({}) {symptom} ingress on {}.",
                alloc.id.short(),
                alloc.node_name,
                instance.address,
                node.name
            )
        });
        let next = match worst.is_refused {
            true => {
                "Make the task listen on the service's port and on 0.0.0.0, not on loopback. A check keeps requests away until it does."
            }
            false => {
                "See whether that node is up. Check the firewall and the network between these nodes, and that the task does not hang."
            }
        };
        let summary = format!("Ingress cannot reach {amount} of {}", worst.site.hostname);
        let mut finding = Finding::new(Object::job(state.job(key)?), Kind::InstanceUnreachable, severity, &summary).causes(causes);
        if !worst.is_refused && all.iter().all(|(.., other)| other.node_id == alloc.node_id) {
            finding.problem.node_name.clone_from(&alloc.node_name);
        }
        Some(finding.next(next, format!("floe alloc status {}", alloc.id.short())))
    });
    findings.collect()
}
