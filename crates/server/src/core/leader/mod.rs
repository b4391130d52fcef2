//! The handle through which workers and endpoints reach the leader control loop.

pub(crate) mod heartbeats;

use super::ServerConfig;
use floe_api::rpc::{AskTurn, Turn};
use floe_control::{Delivery, broker::BrokerCounts};
use floe_model::{EvalId, Evaluation, JobKey, JobType, NodeId};
use floe_state::State;
use heartbeats::HeartbeatInbox;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicU64},
};
use tokio::sync::{mpsc, oneshot, watch};

/// A request to the leader control loop.
pub(crate) enum Request {
    Dequeue { types: Arc<[JobType]>, reply: oneshot::Sender<Delivery> },
    Ack { eval: EvalId, token: u64 },
    Reblock { eval: Arc<Evaluation>, token: u64 },
    Nack { eval: EvalId, token: u64 },
    IsOutstanding { eval: EvalId, token: u64, reply: oneshot::Sender<bool> },
    RollingPermit { view: Box<State>, request: AskTurn, reply: oneshot::Sender<Turn> },
    Counts { reply: oneshot::Sender<Counts> },
}

/// Statistics of the leader control loop.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) broker: BrokerCounts,
    pub(crate) blocked: usize,
    pub(crate) watched_nodes: usize,
}

/// Handle for sending requests to the leader control loop.
#[derive(Clone)]
pub(crate) struct LeaderHandle {
    /// The queue of the latest loop. It is closed while none runs.
    pub(crate) requests: watch::Sender<mpsc::Sender<Request>>,
    pub(crate) heartbeats: HeartbeatInbox,
    /// How many loops have started.
    pub(crate) rounds: Arc<AtomicU64>,
    /// The jobs with a proposed plan whose outcome is not known.
    pub(crate) plans_in_doubt: Arc<Mutex<BTreeSet<JobKey>>>,
}

impl LeaderHandle {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        Self {
            requests: watch::Sender::new(mpsc::channel(1).0),
            heartbeats: HeartbeatInbox::new(config.heartbeat),
            rounds: Arc::default(),
            plans_in_doubt: Arc::default(),
        }
    }

    fn queue(&self) -> mpsc::Sender<Request> {
        self.requests.borrow().clone()
    }

    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, reply_rx) = oneshot::channel();
        let queue = self.queue();
        queue.send(request(reply)).await.ok()?;
        // A request that arrives while the loop ends may stay in the closed queue.
        tokio::select! {
            biased;
            reply = reply_rx => reply.ok(),
            () = queue.closed() => None,
        }
    }

    /// Waits for the next evaluation. Returns `None` if leadership changed; the caller should retry.
    pub(crate) async fn dequeue(&self, types: Arc<[JobType]>) -> Option<Delivery> {
        self.call(|reply| Request::Dequeue { types, reply }).await
    }
    pub(crate) async fn ack(&self, delivery: &Delivery) {
        let _ = self.queue().send(Request::Ack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
    }
    pub(crate) async fn reblock(&self, eval: Arc<Evaluation>, token: u64) {
        let _ = self.queue().send(Request::Reblock { eval, token }).await;
    }
    pub(crate) async fn nack(&self, delivery: &Delivery) {
        let _ = self.queue().send(Request::Nack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
    }
    /// True while the worker still holds the evaluation, so that its plan may be proposed.
    pub(crate) async fn is_outstanding(&self, delivery: &Delivery) -> bool {
        let (eval, token) = (delivery.eval.id.clone(), delivery.token);
        self.call(|reply| Request::IsOutstanding { eval, token, reply }).await.unwrap_or(false)
    }
    /// Records a node's heartbeat, and returns its TTL in milliseconds.
    pub(crate) fn heartbeat(&self, node: NodeId) -> u64 {
        u64::try_from(self.heartbeats.record(node).as_millis()).unwrap_or(0)
    }
    /// Requests a rolling-update slot, which an allocation needs before it applies a change that affects its whole group. Returns `None` if
    /// this server is not the leader.
    pub(crate) async fn rolling_permit(&self, view: State, request: AskTurn) -> Option<Turn> {
        self.call(|reply| Request::RollingPermit { view: Box::new(view), request, reply }).await
    }
    pub(crate) async fn counts(&self) -> Counts {
        self.call(|reply| Request::Counts { reply }).await.unwrap_or_default()
    }
}

/// Random bits, for uses outside the replicated state.
pub(crate) fn seed() -> (u64, u64) {
    uuid::Uuid::new_v4().as_u64_pair()
}
