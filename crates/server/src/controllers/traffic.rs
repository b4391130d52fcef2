//! Collects the request counts of the ingress nodes, for problems, metrics and `update.max_error_rate`.

use super::{Controller, Pass, Term, idle_unless};
use floe_api::rpc::ReadRecords;
use floe_control::traffic::{Judge, Traffic};
use floe_model::{Nanos, NodeId, NodeStatus, Timestamp, history::KEEPS_HISTORY};
use futures::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Watcher {
    started: Option<Instant>,
    cursors: BTreeMap<NodeId, Timestamp>,
    traffic: Traffic,
    judge: Judge,
}

impl Controller for Watcher {
    type Context = Term;
    const NAME: &str = "traffic";
    const PERIOD: Duration = Duration::from_secs(2);
    const BACKOFF: floe_errors::Backoff = floe_errors::Backoff::new(Self::PERIOD, Self::PERIOD);

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let started = *self.started.get_or_insert_with(Instant::now);
        let mut nodes = server.ingress_nodes(&server.view());
        nodes.retain(|node| node.status == NodeStatus::Ready);
        let cursor = |id| self.cursors.get(id).copied().unwrap_or(Timestamp(0));
        let reads: Vec<_> = nodes.iter().map(|node| env.read_records(node, ReadRecords::Traffic(cursor(&node.id)))).collect();
        let now = Nanos::from_std(started.elapsed());
        let (reports, state, mut silent, mut errors) = (join_all(reads).await, server.view(), Vec::new(), Vec::new());
        for (node, report) in nodes.iter().zip(reports) {
            match report {
                Ok(records) => {
                    self.cursors.insert(node.id.clone(), records.traffic.cursor);
                    self.traffic.add(&state, &node.id, records.traffic, now);
                }
                Err(error) => {
                    silent.push(node.name.clone());
                    errors.extend(node.attributes.contains_key(KEEPS_HISTORY).then(|| format!("failed to read request counts: {error}")));
                }
            }
        }
        self.cursors.retain(|id, _| state.node(id).is_some());
        let ids: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
        server.observed().monitor.lock().traffic = Arc::new(self.traffic.summarize(&state, &ids, now));
        for verdict in self.judge.step(&state, &self.traffic, &silent, (server.now(), now)) {
            errors.extend(server.propose(verdict).await.err().map(|error| format!("failed to decide a deployment: {error}")));
        }
        idle_unless(&errors)
    }

    async fn end(term: &Term) {
        term.server.observed().monitor.lock().traffic = Arc::default();
    }
}
