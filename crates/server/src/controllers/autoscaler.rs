//! Runs the scaling policies on the leader: collects the metrics for their checks, and proposes the counts that `control` computes.

mod hcloud;
pub(crate) mod pools;
mod target;

pub use crate::controllers::hcloud::HcloudConfig;

use super::{Controller, HOUR, Next, Pass, Term, idle_unless};
use crate::core::{Environment, Server};
use bytes::Bytes;
use floe_api::node::AllocResourceUsage;
use floe_control::{
    Autoscaler,
    autoscaler::{CheckResult, Decision, DuePolicy},
};
use floe_errors::Backoff;
use floe_https::service::{Service, ServiceOptions};
use floe_model::{
    AllocClientStatus, Allocation, Node,
    scaling::{Aggregate, Metric, PoolPolicy, Query},
    wire,
};
use floe_state::{Command, State, scaling::ScaleJob};
use futures::{StreamExt, stream};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// How often to check which policies are due.
const TICK: Duration = Duration::from_secs(1);
/// Maximum number of groups evaluated concurrently.
const MAX_CONCURRENT_GROUPS: usize = 16;
/// Maximum number of concurrent node requests for one group's allocations.
const MAX_CONCURRENT_CALLS: usize = 8;
/// Timeout for a metrics request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 256 << 10;

/// Autoscaler configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AutoscalerConfig {
    /// The endpoint for checks whose source is `prometheus`.
    pub prometheus: Option<PrometheusConfig>,
    /// Node pool scaling policies.
    pub pools: Vec<PoolPolicy>,
    /// API access for `hcloud` targets.
    pub hcloud: Option<HcloudConfig>,
}

/// A Prometheus or Prometheus-compatible endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrometheusConfig {
    /// `scheme://host:port`, with a path prefix if it has one.
    pub address: String,
    /// The file with the bearer token, if one is required.
    pub token_file: Option<PathBuf>,
    /// The CA certificate to verify the endpoint with. Defaults to the system's trust store.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and the server name to verify.
    pub tls: floe_https::TlsOptions,
    /// The user name and password file for Basic authentication.
    pub basic_auth: Option<(String, PathBuf)>,
}

impl PrometheusConfig {
    fn service(&self) -> Result<Service, String> {
        let (username, password_file) = self.basic_auth.clone().unzip();
        let options = ServiceOptions {
            token_header: "authorization",
            token_file: password_file.or_else(|| self.token_file.clone()),
            headers: Vec::new(),
            connect_timeout: REQUEST_TIMEOUT,
            timeout: REQUEST_TIMEOUT,
            max_response_bytes: MAX_RESPONSE_BYTES,
            keep_alive: true,
        };
        Service::new(self.address.clone(), self.ca_file.as_deref(), &self.tls, options)
            .map(|service| service.with_username(username))
            .map_err(|e| e.to_string())
    }
}

pub(crate) struct GroupAutoscaler {
    scaler: Autoscaler,
    sources: MetricSources,
}

impl GroupAutoscaler {
    pub(crate) fn new(term: &Term, config: &AutoscalerConfig) -> Self {
        Self { scaler: Autoscaler::default(), sources: MetricSources::new(term, config) }
    }
}

impl Controller for GroupAutoscaler {
    type Context = Term;
    const NAME: &str = "autoscaler";
    const PERIOD: Duration = TICK;
    const BACKOFF: Backoff = Backoff::new(TICK, TICK);
    const DEADLINE: Duration = HOUR;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (scaler, sources, started) = (&mut self.scaler, &self.sources, Instant::now());
        let (view, mut errors) = (server.view(), Vec::new());
        let due = scaler.due(&view, server.now());
        let checks = due.into_iter().map(|due| async {
            let results = sources.run_checks(&view, &due).await;
            (due, results)
        });
        let mut checks = stream::iter(checks).buffer_unordered(MAX_CONCURRENT_GROUPS);
        while let Some((due, results)) = checks.next().await {
            let decision = scaler.evaluate(&server.view(), &due, &results, server.now());
            errors.extend(apply_decision(server, &due, decision).await.err());
        }
        server.observed().scaling_errors.lock().jobs = scaler.query_errors();
        idle_unless(&errors).map(|_| Next::After(TICK.saturating_sub(started.elapsed())))
    }

    async fn end(term: &Term) {
        term.server.observed().scaling_errors.lock().jobs.clear();
    }
}

async fn apply_decision(server: &Server, due: &DuePolicy, decision: Decision) -> Result<(), String> {
    let (count, message) = match decision {
        Decision::Keep => return Ok(()),
        Decision::Scale { count, reason } => (Some(count), reason),
        Decision::ChecksFailed(reason) => (None, reason),
    };
    let (job, group) = (due.job.id.clone(), due.group.clone());
    match count {
        Some(count) => tracing::info!(%job, group, count, why = message, "scaled a group"),
        None => tracing::warn!(%job, group, why = message, "failed to apply a group's scaling policy"),
    }
    let request = ScaleJob {
        key: due.job.key(),
        group: due.group.clone(),
        count,
        message,
        error: count.is_none(),
        meta: BTreeMap::new(),
        enforce_index: Some(due.job.job_modify_index),
    };
    let proposed = server.propose(Command::ScaleJob(Box::new(request))).await;
    proposed.map(drop).map_err(|error| format!("failed to change the count of group {group:?} of job {job:?}: {error}"))
}

/// The metric sources for checks.
struct MetricSources {
    env: Arc<dyn Environment>,
    prometheus: Option<Result<Service, String>>,
}

impl MetricSources {
    /// Each term has a new Prometheus client, because its credential and certificate files may have changed.
    fn new(term: &Term, config: &AutoscalerConfig) -> Self {
        Self { env: term.env.clone(), prometheus: config.prometheus.as_ref().map(PrometheusConfig::service) }
    }

    /// Evaluates a policy's checks and returns the results in the same order.
    async fn run_checks(&self, view: &State, due: &DuePolicy) -> Vec<CheckResult> {
        let needs_usage = due.policy.checks.iter().any(|check| matches!(check.query, Query::Usage(..)));
        let (usage, error) = if needs_usage { self.usage(view, due).await } else { (Vec::new(), None) };
        let run_check = |query: Query| async {
            match query {
                Query::Usage(aggregate, metric) => {
                    let value = aggregate_values(aggregate, usage.iter().map(|usage| usage.value(metric)));
                    CheckResult { value, error: error.clone() }
                }
                Query::Prometheus(query) => self.query_prometheus(&query).await,
                Query::Pool(_) | Query::None => CheckResult::default(),
            }
        };
        futures::future::join_all(due.policy.checks.iter().map(|check| run_check(check.query.clone()))).await
    }

    /// Returns the resource usage of the group's running allocations, and the first error if any could not be measured.
    async fn usage(&self, view: &State, due: &DuePolicy) -> (Vec<Usage>, Option<String>) {
        let key = due.job.key();
        let is_running =
            |a: &&Arc<Allocation>| a.task_group == due.group && a.client_status == AllocClientStatus::Running && !a.is_terminal();
        let allocs: Vec<_> = view.allocs_of_job(&key).filter(is_running).cloned().collect();
        if allocs.is_empty() {
            return (Vec::new(), Some("the group has no running allocations to measure".to_owned()));
        }
        let fetch = |alloc: Arc<Allocation>| async move {
            let node = view.node(&alloc.node_id).ok_or_else(|| format!("node {} no longer exists", alloc.node_id))?;
            let usage = timeout(REQUEST_TIMEOUT, self.usage_of(node, &alloc))
                .await
                .unwrap_or_else(|_| Err("no response before the timeout".to_owned()));
            let usage = usage.map_err(|error| format!("allocation {} on node {}: {error}", alloc.id.short(), node.name))?;
            Ok(Usage::new(&alloc, &usage))
        };
        let results: Vec<Result<Usage, String>> =
            stream::iter(allocs.into_iter().map(fetch)).buffer_unordered(MAX_CONCURRENT_CALLS).collect().await;
        let (used, errors): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        (used.into_iter().flatten().collect(), errors.into_iter().find_map(Result::err))
    }

    async fn usage_of(&self, node: &Node, alloc: &Allocation) -> Result<AllocResourceUsage, String> {
        if let Some(local) = self.env.local_node(&node.id) {
            return local.alloc_usage(alloc.id.clone()).await.map_err(|e| e.to_string());
        }
        let path = format!("/v1/client/allocation/{}/stats", floe_api::client::escape(alloc.id.as_str()));
        let body = self.env.read_node(node, &path, MAX_RESPONSE_BYTES).await?;
        wire::from_slice(&body).map(|decoded| decoded.value).map_err(|e| e.to_string())
    }

    async fn query_prometheus(&self, query: &str) -> CheckResult {
        self.try_query(query).await.unwrap_or_else(|error| CheckResult::from(Err(error)))
    }

    async fn try_query(&self, query: &str) -> Result<CheckResult, String> {
        let unconfigured = "no Prometheus is configured: add it to the server configuration (autoscaler { prometheus { address = ... } })";
        let service = self.prometheus.as_ref().ok_or(unconfigured)?.as_ref().map_err(Clone::clone)?;
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        let response =
            service.call(Method::GET, &path, Bytes::new()).await.map_err(|e| format!("Prometheus at {}: {e}", service.origin()))?;
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let describe = |describe: &str| format!("Prometheus at {}: {}", service.origin(), response.sanitize(describe));
        match json.get("status").and_then(Value::as_str) {
            Some("success") => Ok(CheckResult {
                value: Some(single_value(&json).map_err(|e| describe(&e))?),
                error: why_partial(&json).map(|reason| describe(&format!("the result may be partial: {reason}"))),
            }),
            Some(_) => Err(describe(json.get("error").and_then(Value::as_str).unwrap_or("it rejected the query without a reason"))),
            None => Err(describe(&format!("not a Prometheus response (status {}): check the address", response.status))),
        }
    }
}

/// Why a successful response may lack data. Prometheus and Thanos report a failed store in `warnings`, next to remarks on the query that
/// start with `PromQL`. VictoriaMetrics sets `isPartial`.
fn why_partial(json: &Value) -> Option<&str> {
    let mut warnings = json.get("warnings").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let is_partial = json.get("isPartial") == Some(&Value::Bool(true));
    let is_remark = |warning: &&str| warning.starts_with("PromQL ") || warning.ends_with("annotations omitted");
    warnings.find(|warning| !is_remark(warning)).or(is_partial.then_some("a storage node did not respond"))
}

/// Extracts the value from an instant query response: a scalar, or a vector with one element.
fn single_value(json: &Value) -> Result<f64, String> {
    let result = json.pointer("/data/result").and_then(Value::as_array).ok_or("its response has no result")?;
    let sample = match json.pointer("/data/resultType").and_then(Value::as_str) {
        Some("scalar") => Some(result),
        Some("vector") if result.is_empty() => return Err("the query returned no data".to_owned()),
        Some("vector") if result.len() > 1 => {
            return Err(format!("the query returned {} series, expected one: use sum(), avg() or max()", result.len()));
        }
        Some("vector") => result.first().and_then(|series| series.get("value")?.as_array()),
        _ => return Err("the query must return one value: an instant vector or a scalar".to_owned()),
    };
    let value = sample.and_then(|sample| sample.get(1)?.as_str()?.parse::<f64>().ok());
    value.filter(|value| value.is_finite()).ok_or_else(|| "the value is not a number".to_owned())
}

/// An allocation's resource usage and allocated resources.
#[derive(Clone, Copy, Debug)]
struct Usage {
    cpu_percent: f64,
    cpu_mhz: f64,
    memory_bytes: f64,
    allocated_mhz: f64,
    allocated_bytes: f64,
}

impl Usage {
    fn new(alloc: &Allocation, usage: &AllocResourceUsage) -> Self {
        let resources = alloc.allocated_resources.unpack();
        let tasks = || resources.tasks.values();
        Usage {
            cpu_percent: usage.resource_usage.cpu.percent,
            cpu_mhz: usage.resource_usage.cpu.total_ticks,
            memory_bytes: usage.resource_usage.memory.usage as f64,
            allocated_mhz: tasks().map(|t| t.cpu.cpu_shares).sum::<i64>() as f64,
            allocated_bytes: tasks().map(|t| t.memory.memory_mb).sum::<i64>() as f64 * f64::from(1 << 20),
        }
    }

    fn value(&self, metric: Metric) -> f64 {
        match metric {
            Metric::Cpu => self.cpu_percent,
            Metric::Memory => self.memory_bytes,
            Metric::CpuAllocated => 100.0 * self.cpu_mhz / self.allocated_mhz.max(1.0),
            Metric::MemoryAllocated => 100.0 * self.memory_bytes / self.allocated_bytes.max(1.0),
        }
    }
}

/// Aggregates the values. Returns `None` if there are none.
fn aggregate_values(aggregate: Aggregate, values: impl ExactSizeIterator<Item = f64>) -> Option<f64> {
    let count = values.len() as f64;
    match aggregate {
        _ if count == 0.0 => None,
        Aggregate::Sum => Some(values.sum()),
        Aggregate::Avg => Some(values.sum::<f64>() / count),
        Aggregate::Min => values.reduce(f64::min),
        Aggregate::Max => values.reduce(f64::max),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn response_must_have_exactly_one_value() {
        let parse = |kind: &str, result: Value| single_value(&json!({"data": {"resultType": kind, "result": result}}));
        assert_eq!(parse("scalar", json!([1.5, "3.25"])), Ok(3.25));
        let series = json!({"metric": {}, "value": [1.5, "7"]});
        assert_eq!(parse("vector", json!([series])), Ok(7.0));
        for (kind, result, expected) in [
            ("vector", json!([]), "returned no data"),
            ("vector", json!([series, series]), "returned 2 series"),
            ("matrix", json!([]), "must return one value"),
            ("scalar", json!([1.5, "NaN"]), "not a number"),
            ("scalar", json!(null), "no result"),
        ] {
            let error = parse(kind, result).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn allocation_metrics_are_aggregated() {
        let aggregated = |kind| aggregate_values(kind, [1.0, 2.0, 6.0].into_iter()).unwrap();
        assert_eq!([Aggregate::Sum, Aggregate::Avg, Aggregate::Min, Aggregate::Max].map(aggregated), [9.0, 3.0, 1.0, 6.0]);
        let usage = Usage { cpu_percent: 150.0, cpu_mhz: 300.0, memory_bytes: 64.0, allocated_mhz: 200.0, allocated_bytes: 256.0 };
        assert_eq!(
            [Metric::Cpu, Metric::Memory, Metric::CpuAllocated, Metric::MemoryAllocated].map(|m| usage.value(m)),
            [150.0, 64.0, 150.0, 25.0]
        );
    }

    #[test]
    fn a_failed_store_makes_a_result_partial_but_a_remark_does_not() {
        let remark = "PromQL info: metric might not be a counter";
        assert_eq!(why_partial(&json!({"warnings": [remark], "isPartial": false})), None);
        assert_eq!(why_partial(&json!({"warnings": [remark, "remote_read: refused"]})), Some("remote_read: refused"));
        assert!(why_partial(&json!({"isPartial": true})).is_some());
    }
}
