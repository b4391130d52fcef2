//! Exposes this node's allocations to the log forwarders.

use crate::{registry::Registry, task::config::labels};
use floe_api::node::{LogForwarderStats, Sample};
use floe_forward::{Allocations, Forwarders, LogSource, Outputs, Status, TaskOutput};
use floe_model::{AllocId, Node};
use floe_node::paths::{LOGS, NodePaths, file_name};
use floe_tasks::env::{Paths, Source, TaskEnv};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// How long removal of a terminal allocation's directories waits for forwarders to send its remaining logs.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

struct NodeAllocations {
    registry: Registry,
    paths: NodePaths,
    node: watch::Receiver<Arc<Node>>,
    region: String,
}

/// Creates the forwarder set for the registry's allocations, without starting any forwarder.
pub(crate) fn forwarders(registry: Registry, paths: NodePaths, (node, region): (watch::Receiver<Arc<Node>>, String)) -> Forwarders {
    let dir = paths.forwarders().to_owned();
    Forwarders::new(Arc::new(NodeAllocations { registry, paths, node, region }), dir)
}

impl Allocations for NodeAllocations {
    fn all(&self) -> BTreeMap<AllocId, bool> {
        self.registry.read().iter().map(|(id, entry)| (id.clone(), entry.runner.is_finished())).collect()
    }

    fn outputs(&self, alloc: &AllocId) -> Option<Outputs> {
        let alloc = self.registry.get(alloc)?.alloc;
        let job = alloc.job.as_deref()?;
        let group = job.group(&alloc.task_group)?;
        let node = self.node.borrow().clone();
        let source = |task| Source { node: &node, alloc: &alloc, job, group, task, region: &self.region, path: "" };
        let tasks = group.tasks.iter().map(|task| output(source(task))).collect();
        let root = self.paths.alloc(&alloc.id).root;
        Some(Outputs { root, log_dir: LOGS.into(), tasks })
    }
}

fn output(source: Source<'_>) -> TaskOutput {
    let Source { node, alloc, task, .. } = source;
    let labels = if task.config.contains_key("labels") { labels(task, &TaskEnv::new(source, &Paths::default())) } else { BTreeMap::new() };
    let log_source = LogSource {
        node: node.name.clone(),
        namespace: alloc.namespace.to_string(),
        job: alloc.submitted_job_id().to_string(),
        group: alloc.task_group.clone(),
        task: task.name.clone(),
        alloc: alloc.id.clone(),
        labels,
    };
    let max_file_bytes = crate::task::spec::max_log_file_bytes(task);
    TaskOutput { stem: file_name(&task.name), max_file_bytes, source: Arc::new(log_source) }
}

/// Lets the forwarders send the remaining logs of terminal allocations (all, or `only` one) before their directories are removed.
pub(crate) async fn flush(forwarders: &Forwarders, registry: &Registry, only: Option<&AllocId>) {
    let is_selected = |id: &AllocId| only.is_none_or(|only| only == id);
    let terminal: Vec<AllocId> =
        registry.read().iter().filter(|(id, entry)| is_selected(id) && entry.runner.is_finished()).map(|(id, _)| id.clone()).collect();
    forwarders.wait_until_sent(&terminal, FLUSH_TIMEOUT).await;
}

/// A forwarder's status as metrics.
pub(crate) fn samples(status: Status) -> Vec<Sample> {
    let metrics = [
        ("floe_log_forwarder_up", "1 if the destination accepts logs, otherwise 0", u64::from(status.problem.is_none())),
        ("floe_log_forwarder_sent_lines", "Lines delivered since the forwarder started", status.sent_lines),
        ("floe_log_forwarder_refused_lines", "Lines permanently rejected since the forwarder started", status.refused_lines),
        ("floe_log_forwarder_lost_bytes", "Log bytes deleted before they were forwarded", status.lost_bytes),
        ("floe_log_forwarder_behind_bytes", "Log bytes waiting to be forwarded", status.behind_bytes),
    ];
    let labels = vec![("forwarder", status.name)];
    metrics.into_iter().map(|(name, help, value)| Sample { name, help, labels: labels.clone(), value: value as f64 }).collect()
}

/// A forwarder's status for the node stats API.
pub(crate) fn stats(status: Status) -> LogForwarderStats {
    LogForwarderStats {
        name: status.name,
        sent_lines: status.sent_lines,
        refused_lines: status.refused_lines,
        lost_bytes: status.lost_bytes,
        behind_bytes: status.behind_bytes,
        problem: status.problem.unwrap_or_default(),
    }
}
