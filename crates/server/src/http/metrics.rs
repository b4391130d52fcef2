//! Metrics, as JSON or in the Prometheus text format, computed on request.

use super::{
    Ctx,
    access::Principal,
    page::run_blocking,
    reply::{Failure, Reply},
};
use crate::core::{backup::SnapshotStatus, supervisor::Status};
use axum::{http::header, response::IntoResponse};
use floe_api::node::Sample;
use floe_control::traffic::Target;
use floe_model::{
    JobStatus, Namespace, NodeStatus, Timestamp,
    acl::Capability,
    problem::{Problem, Severity},
    traffic::{LATENCY_BOUNDS_MS, RequestCounts},
};
use floe_state::State;
use prometheus_client::{
    encoding::text::encode,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

type Gauges = Family<Vec<(String, String)>, Gauge<f64, AtomicU64>>;

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_prometheus = match ctx.query.get("format") {
        Some("prometheus") => true,
        None | Some("" | "json") => false,
        Some(other) => return Err(Failure::bad(format!("metrics format {other:?} must be json or prometheus"))),
    };
    // The route is public, so a failed authentication is not an error. It only hides the workload metrics.
    let principal = Principal::authenticate(&ctx.agent, ctx.credentials.clone()).await.unwrap_or(Principal::Unknown);
    let is_visible = |namespace: &Namespace| {
        ctx.agent.access.public_workload_metrics
            || principal.has_permission(|permissions| permissions.allows(namespace.as_str(), Capability::ReadJob))
    };
    let mut samples = Vec::new();
    if let Some(server) = &ctx.agent.server {
        samples.extend(state_samples(&server.view()));
        let counts = server.leader().counts().await;
        samples.extend([
            sample("nomad_nomad_broker_total_ready", "Evaluations ready for a scheduler worker", counts.broker.ready),
            sample("nomad_nomad_broker_total_unacked", "Evaluations being processed by scheduler workers", counts.broker.delivered),
            sample(
                "nomad_nomad_broker_total_pending",
                "Evaluations queued behind another evaluation of the same job",
                counts.broker.pending,
            ),
            sample("nomad_nomad_broker_total_waiting", "Evaluations delayed until a later time", counts.broker.waiting),
            sample("nomad_nomad_blocked_evals_total_blocked", "Evaluations blocked until capacity is available", counts.blocked),
            sample("nomad_nomad_heartbeat_active", "Nodes whose heartbeats this leader tracks", counts.watched_nodes),
        ]);
        samples.extend(server.snapshots().into_iter().flat_map(|(target, status)| snapshot_samples(target, status, server.now())));
        samples.extend(server.supervisor().statuses.all().into_iter().flat_map(controller_samples));
        let writes = server.writes();
        samples.push(sample(
            "nomad_raft_commitTime_count",
            "Writes that this server has committed for API callers and nodes",
            writes.count,
        ));
        samples.push(sample("nomad_raft_commitTime_sum", "Milliseconds that those writes took in total", writes.total.as_millis()));
        samples.push(sample("floe_root_keys", "Root keys in the keyring", server.view().root_keys().count()));
        samples.push(sample(
            "floe_root_keys_closed",
            "Root keys that this server cannot decrypt",
            server.root_keys().undecryptable().len(),
        ));
        let status = server.consensus().status();
        if status.leader.as_ref().is_some_and(|leader| leader.id == status.id) {
            samples.extend(run_blocking(|| summary_samples(&server.view(), is_visible)));
            samples.extend(problem_samples(&super::problems::open_problems(ctx, &server.view())?, is_visible));
            let traffic = server.observed().monitor.lock().traffic.clone();
            samples.extend(traffic.totals.iter().filter(|(target, _)| is_visible(&target.site.namespace)).flat_map(request_samples));
        }
        samples.push(sample("nomad_raft_appliedIndex", "Index of the last applied Raft log entry", server.view().log_index()));
        samples.push(sample("floe_raft_term", "Current Raft term", status.term));
        samples.push(sample(
            "floe_raft_is_leader",
            "1 if this server is the Raft leader, otherwise 0",
            u8::from(status.leader.is_some_and(|l| l.id == status.id)),
        ));
    }
    if let Some(node) = ctx.agent.node.get() {
        samples.extend(node.samples());
        samples.extend(node.usage_samples(&is_visible).await);
    }
    if !is_prometheus {
        return run_blocking(|| Reply::plain(&render_json(samples, ctx.agent.server.as_ref().map(crate::core::Server::writes))));
    }
    let text = run_blocking(|| render_prometheus(samples)).map_err(|e| Failure::internal(format!("write metrics: {e}")))?;
    Ok(Reply::Raw(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()))
}

fn sample<N: TryInto<u64>>(name: &'static str, help: &'static str, value: N) -> Sample {
    let value = value.try_into().unwrap_or(u64::MAX);
    // Values are exact up to 2^53, which is enough for monitoring.
    Sample { name, help, labels: Vec::new(), value: value as f64 }
}

fn controller_samples((name, status): (&'static str, Status)) -> [Sample; 4] {
    let is_healthy = status.fault(tokio::time::Instant::now()).is_none();
    let samples = [
        sample("floe_controller_healthy", "0 while the controller causes the problem controller-failed", u8::from(is_healthy)),
        sample("floe_controller_passes_total", "Passes since this server started", status.passes),
        sample("floe_controller_errors_total", "Failed passes since this server started", status.errors),
        sample("floe_controller_panics_total", "Panics since this server started", status.panics),
    ];
    samples.map(|sample| Sample { labels: vec![("controller", name.to_owned())], ..sample })
}

/// Snapshot agent metrics for one target. Only the leader knows the age of the newest snapshot.
fn snapshot_samples(target: &'static str, status: SnapshotStatus, now: Timestamp) -> Vec<Sample> {
    let mut samples = vec![
        sample("floe_snapshot_made_total", "Scheduled snapshots saved since this server started", status.saved),
        sample("floe_snapshot_failures_total", "Scheduled snapshots that failed since this server started", status.failures),
        sample("floe_snapshot_size_bytes", "Size of the last snapshot that this server saved", status.bytes),
    ];
    if let Some(last) = status.last {
        let age = u64::try_from(now.since(last).as_millis() / 1000).unwrap_or(0);
        samples.push(sample("floe_snapshot_age_seconds", "Age of the newest snapshot, reported by the leader", age));
        samples.push(sample("floe_snapshot_kept", "Retained snapshots, reported by the leader", status.retained));
    }
    samples.iter_mut().for_each(|sample| sample.labels.push(("target", target.to_owned())));
    samples
}

fn state_samples(state: &State) -> Vec<Sample> {
    let mut jobs = BTreeMap::from([(JobStatus::Pending, 0u64), (JobStatus::Running, 0), (JobStatus::Dead, 0)]);
    for job in state.jobs() {
        *jobs.entry(job.status).or_default() += 1;
    }
    let mut samples = Vec::new();
    for (status, count) in jobs {
        let (name, help) = match status {
            JobStatus::Pending => ("nomad_nomad_job_status_pending", "Jobs with status pending"),
            JobStatus::Running => ("nomad_nomad_job_status_running", "Jobs with status running"),
            JobStatus::Dead => ("nomad_nomad_job_status_dead", "Jobs with status dead"),
        };
        samples.push(sample(name, help, count));
    }
    let ready = state.nodes().filter(|n| n.status == NodeStatus::Ready).count();
    samples.push(sample("floe_nodes_ready", "Nodes with status ready", ready));
    samples.push(sample("floe_nodes", "Registered nodes in any status", state.nodes().count()));
    samples
}

/// Allocation counts by group. Finished child jobs are left out, because there can be thousands.
fn summary_samples(state: &State, is_visible: impl Fn(&Namespace) -> bool) -> Vec<Sample> {
    let mut samples = Vec::new();
    for job in state.jobs().filter(|job| is_visible(&job.namespace) && (job.parent_id.is_empty() || job.status != JobStatus::Dead)) {
        for (group, counts) in state.job_summary(&job.key()).unwrap_or_default().summary {
            let mut labels = vec![("job", job.id.to_string()), ("namespace", job.namespace.to_string()), ("task_group", group)];
            labels.extend((!job.parent_id.is_empty()).then(|| ("parent_id", job.parent_id.clone())));
            let group_samples = [
                sample("nomad_nomad_job_summary_queued", "Allocations of a group that wait for placement", counts.queued),
                sample("nomad_nomad_job_summary_starting", "Starting allocations of a group", counts.starting),
                sample("nomad_nomad_job_summary_running", "Running allocations of a group", counts.running),
                sample("nomad_nomad_job_summary_complete", "Complete allocations of a group", counts.complete),
                sample("nomad_nomad_job_summary_failed", "Failed allocations of a group", counts.failed),
                sample("nomad_nomad_job_summary_lost", "Lost allocations of a group", counts.lost),
                sample("nomad_nomad_job_summary_unknown", "Allocations of a group on disconnected nodes", counts.unknown),
            ];
            samples.extend(group_samples.map(|sample| Sample { labels: labels.clone(), ..sample }));
        }
    }
    samples
}

fn request_samples((Target { site, version }, requests): &(Target, RequestCounts)) -> Vec<Sample> {
    let mut labels =
        vec![("namespace", site.namespace.to_string()), ("hostname", site.hostname.clone()), ("service", site.service.clone())];
    labels.extend(version.iter().flat_map(|(job, version)| [("job", job.to_string()), ("version", version.to_string())]));
    let labelled = |label, sample| Sample { labels: [&labels[..], &[label]].concat(), ..sample };
    let classes = requests.classes().map(|(class, count)| {
        labelled(
            ("class", class.to_owned()),
            sample("floe_ingress_requests_total", "Requests by class: 2xx to 5xx, timeout or other", count),
        )
    });
    let bounds = LATENCY_BOUNDS_MS.iter().map(|ms| (f64::from(*ms) / 1e3).to_string()).chain(["+Inf".to_owned()]);
    let buckets = bounds.enumerate().map(|(at, bound)| {
        let count = requests.latency.iter().take(at + 1).copied().fold(0, u64::saturating_add);
        labelled(("le", bound), sample("floe_ingress_latency_seconds_bucket", "Requests whose response began within le seconds", count))
    });
    classes.into_iter().chain(buckets).collect()
}

/// Counts of the open problems, and one sample for each whose name the caller may see.
fn problem_samples(problems: &[Arc<Problem>], is_visible: impl Fn(&Namespace) -> bool) -> Vec<Sample> {
    let mut samples = Vec::new();
    for severity in Severity::ALL {
        let count = problems.iter().filter(|problem| problem.severity == *severity && !problem.silenced).count();
        let total = sample("floe_problems", "Open problems that are not silenced, by severity", count);
        samples.push(Sample { labels: vec![("severity", severity.to_string())], ..total });
    }
    let mut counts: BTreeMap<_, u64> = BTreeMap::new();
    for problem in problems {
        let is_named = problem.namespace.is_empty() || is_visible(&problem.namespace);
        let (namespace, object) = if is_named { (problem.namespace.as_str(), problem.object_name.as_str()) } else { ("", "") };
        let labels = [
            ("kind", problem.kind.as_str()),
            ("severity", problem.severity.as_str()),
            ("namespace", namespace),
            ("object", object),
            ("silenced", if problem.silenced { "true" } else { "false" }),
        ];
        *counts.entry(labels).or_default() += 1;
    }
    samples.extend(counts.into_iter().map(|(labels, count)| Sample {
        labels: labels.map(|(name, value)| (name, value.to_owned())).to_vec(),
        ..sample("floe_problem", "Open problems by kind, severity, namespace, object and whether they are silenced", count)
    }));
    samples
}

/// Name segments that are followed by an underscore instead of a dot in Nomad's dotted metric names.
const COMPOUNDS: [&str; 6] = ["job.", "total.", "used.", "inodes.", "throttled.", "nomad.blocked."];

fn dotted_name(name: &str) -> String {
    let Some(("nomad", _)) = name.split_once('_') else { return name.replacen('_', ".", 1) };
    COMPOUNDS.iter().fold(name.replace('_', "."), |name, word| name.replace(word, &format!("{}_", word.trim_end_matches('.'))))
}

/// The JSON form. Every metric is a gauge, and writes also appear as a counter and a timer, both since the agent started.
fn render_json(samples: Vec<Sample>, writes: Option<crate::core::server::WriteStats>) -> serde_json::Value {
    let gauge = |s: Sample| json!({ "Name": dotted_name(s.name), "Value": s.value, "Labels": BTreeMap::from_iter(s.labels) });
    let now = Timestamp(floe_os::unix_nanos());
    let gauges: Vec<_> = samples.into_iter().map(gauge).collect();
    let aggregate = |name: &str, count: u64, sum: f64| json!({"Name": name, "Count": count, "Sum": sum, "Mean": sum / count.max(1) as f64, "Labels": {}});
    let counters = Vec::from_iter(writes.map(|writes| aggregate("nomad.raft.apply", writes.count, writes.count as f64)));
    let timers = Vec::from_iter(writes.map(|writes| aggregate("nomad.raft.commitTime", writes.count, writes.total.as_secs_f64() * 1e3)));
    json!({ "Timestamp": now, "Gauges": gauges, "Points": [], "Counters": counters, "Samples": timers })
}

fn render_prometheus(samples: Vec<Sample>) -> Result<String, std::fmt::Error> {
    let mut registry = Registry::default();
    let mut families: BTreeMap<&'static str, Gauges> = BTreeMap::new();
    for s in samples {
        let family = families.entry(s.name).or_insert_with(|| {
            let family = Gauges::default();
            registry.register(s.name, s.help, family.clone());
            family
        });
        family.get_or_create(&s.labels.into_iter().map(|(k, v)| (k.to_owned(), v)).collect()).set(s.value);
    }
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn json_names_are_dotted_as_in_nomad() {
        for name in
            ["client.host.memory.total", "client.allocs.cpu.total_ticks", "nomad.blocked_evals.total_blocked", "nomad.job_summary.lost"]
        {
            let name = format!("nomad.{name}");
            assert_eq!(dotted_name(&name.replace('.', "_")), name);
        }
    }

    #[test]
    fn metrics_are_rendered_with_escaped_labels() {
        let labelled = Sample { name: "b", help: "help", labels: vec![("task", "a\"b{} 1".to_owned())], value: 1.5 };
        let text = render_prometheus(vec![sample("a", "first", 3u64), labelled]).unwrap();
        assert!(text.contains("a 3.0\n") && text.contains("# TYPE a gauge"), "{text}");
        assert!(text.contains(r#"b{task="a\"b{} 1"} 1.5"#), "{text}");
    }
}
