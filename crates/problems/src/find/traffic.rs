//! Sites whose requests fail, and instances that ingress cannot reach.

use crate::{
    Finding, Kind, Observations,
    finding::Object,
    text::{duration, job_command, time},
};
use floe_control::traffic::{SiteHealth, TrafficSummary};
use floe_model::{
    Job, JobKey, Nanos, Timestamp,
    problem::{Hostname, ObjectType, Severity},
    service::CheckStatus,
    traffic::Site,
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// From this share of failed requests, a site counts as down.
const CRITICAL_RATE: f64 = 0.5;

pub(super) fn check(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let mut seen = BTreeSet::new();
    let sites = observed.hostnames.iter().filter(|host| seen.insert((&host.hostname, &host.service)));
    sites.filter_map(|host| failing(state, host, &observed.traffic, now)).chain(unreachable(state, &observed.traffic)).collect()
}

fn failing(state: &State, host: &Hostname, traffic: &TrafficSummary, now: Timestamp) -> Option<Finding> {
    let Hostname { hostname, namespace, job_id, service, .. } = host;
    let (job, id) = (state.job(&JobKey::new(namespace.clone(), job_id.clone()))?, format!("{hostname}/{service}"));
    let object = Object { namespace: namespace.as_str(), id: &id, ..Object::named(ObjectType::Hostname, hostname) };
    let open = object.open_problem(state, Kind::RequestsFailing);
    let (requests, age) =
        match traffic.sites.get(&Site { namespace: namespace.clone(), hostname: hostname.clone(), service: service.clone() }) {
            Some(SiteHealth::Failing(requests, age)) => (requests, age),
            Some(SiteHealth::Working) => return None,
            // Visitors who stay away are no recovery.
            Some(SiteHealth::Unclear) | None => return open.map(Finding::repeat),
        };
    let (severity, amount) =
        if requests.error_rate() >= CRITICAL_RATE { (Severity::Critical, "Most") } else { (Severity::Warning, "Many") };
    // The text keeps its first figures, because each change is a Raft write.
    if let Some(open) = open.filter(|open| open.severity >= severity) {
        return Some(Finding::repeat(open));
    }
    let verb = if requests.timeouts > requests.server_errors { "time out" } else { "fail" };
    let (errors, timeouts, count) = (requests.server_errors, requests.timeouts, requests.conclusive());
    let mut finding = Finding::new(object, Kind::RequestsFailing, severity, &format!("{amount} requests to {hostname} {verb}"))
        .cause(format!(
            "When this began, {errors} of {count} requests to service {service:?} got status 5xx, and {timeouts} got no response."
        ))
        .cause(last_change(state, job, now.plus(Nanos(-age.0))));
    finding.problem.job_id = job_id.clone();
    let undo = if job.app().is_some() { "floe rollback" } else { "floe job revert" };
    let next = format!(
        "Look for the error in the job's logs; if a bad change still runs, {undo} undoes it. \
         This ends after 20 seconds of successful requests, at least five."
    );
    Some(finding.next(&next, job_command("logs -requests -tail", job)))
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
            false => "Check the firewall and the network between these nodes, and that the task does not hang.",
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
