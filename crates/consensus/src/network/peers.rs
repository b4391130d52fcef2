//! Peer addresses and reachability. Every outgoing RPC goes through [`Peers::call`].
//!
//! An address in the membership can be stale, so an address that a server reported for itself ([`Peers::learn_address`]) takes precedence
//! until the membership has a newer one. Reachability is derived from regular traffic: a leader contacts every peer with each heartbeat,
//! and a server without a leader requests votes from all of them.

use super::{Delivery, Rpc, Transport, catch_up::CatchUp, wire};
use crate::{ClusterId, Server, ServerAddress, ServerId, codec, raft_types::Membership};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};

/// A failed RPC.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// Nothing listens at the target's address, so the RPC had no effect.
    #[error("{0}")]
    Absent(String),
    /// The target did not act on the RPC.
    #[error("{0}")]
    Refused(String),
    /// The target may have acted on the RPC.
    #[error("{0}")]
    Unknown(String),
    /// The target reports that this server was removed.
    #[error("this server was removed from the cluster")]
    Removed,
}

/// An address book entry.
#[derive(Clone, Debug, Default)]
struct Peer {
    /// The address in the membership.
    member: Option<ServerAddress>,
    /// A newer address that the server reported itself.
    learned: Option<ServerAddress>,
    is_voter: bool,
    /// Time of the last response.
    last_response: Option<Instant>,
}

/// Address book and RPC client for the other servers.
pub(crate) struct Peers {
    own_id: ServerId,
    transport: Arc<dyn Transport>,
    cluster: OnceLock<ClusterId>,
    book: Mutex<BTreeMap<ServerId, Peer>>,
    opened_at: Instant,
    /// Time of the last contact with a leader.
    leader_contact: watch::Sender<Option<Instant>>,
    catch_up: Mutex<CatchUp>,
    is_removed: AtomicBool,
    is_replication_paused: AtomicBool,
    /// This server was permanently removed from its cluster, so it neither sends nor handles RPCs.
    is_suspended: AtomicBool,
    /// Limits outgoing snapshot transfers to one at a time.
    pub(super) snapshot_permit: Semaphore,
}

impl Peers {
    /// A known local problem that keeps this machine from reaching other servers.
    pub(crate) fn diagnosis(&self) -> Option<String> {
        self.transport.diagnosis()
    }

    pub(crate) fn new(own_id: ServerId, transport: Arc<dyn Transport>, cluster: Option<ClusterId>) -> Self {
        Self {
            own_id,
            transport,
            cluster: cluster.map_or_else(OnceLock::new, OnceLock::from),
            book: Mutex::default(),
            opened_at: Instant::now(),
            leader_contact: watch::Sender::default(),
            catch_up: Mutex::default(),
            is_removed: AtomicBool::new(false),
            is_replication_paused: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            snapshot_permit: Semaphore::new(1),
        }
    }

    /// This server's cluster ID.
    pub(crate) fn cluster(&self) -> Option<&ClusterId> {
        self.cluster.get()
    }

    /// Sets this server's cluster ID. Only the first call has an effect.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        if self.cluster.set(cluster).is_err() {
            tracing::debug!("this server is in a cluster already");
        }
    }

    /// Records an address that a server reported for itself.
    pub(crate) fn learn_address(&self, id: ServerId, address: ServerAddress) {
        self.book.lock().entry(id).or_default().learned = Some(address);
    }

    /// Updates the address book from the effective membership.
    pub(crate) fn set_membership(&self, membership: &Membership) {
        let mut book = self.book.lock();
        let voters: Vec<ServerId> = membership.voter_ids().collect();
        // Drop former members, but keep servers that have not become members yet.
        book.retain(|id, peer| peer.member.is_none() || membership.get_node(id).is_some());
        for (id, address) in membership.nodes() {
            let peer = book.entry(id.clone()).or_default();
            peer.is_voter = voters.contains(id);
            if peer.member.as_ref() != Some(address) {
                // A changed membership address supersedes the self-reported one, unless it is the server's first membership address.
                peer.learned = peer.learned.take().filter(|_| peer.member.is_none());
                peer.member = Some(address.clone());
            }
        }
    }

    /// The newest address of a server, or `fallback`.
    pub(crate) fn address(&self, id: &ServerId, fallback: &ServerAddress) -> ServerAddress {
        let known = self.book.lock().get(id).and_then(|peer| peer.learned.clone().or_else(|| peer.member.clone()));
        known.unwrap_or_else(|| fallback.clone())
    }

    /// Whether a server responded within the given time. Always true for this server.
    pub(crate) fn is_reachable(&self, id: &ServerId, within: Duration) -> bool {
        *id == self.own_id || self.last_contact(id).is_some_and(|ago| ago <= within)
    }

    /// Time since a server last responded.
    pub(crate) fn last_contact(&self, id: &ServerId) -> Option<Duration> {
        self.book.lock().get(id).and_then(|peer| peer.last_response).map(|at| at.elapsed())
    }

    /// Records contact with a leader that this server follows, and that has committed up to `committed`. After `timeout` without contact,
    /// this server has to catch up.
    pub(crate) fn record_leader_contact(&self, committed: u64, timeout: Duration) {
        let silence = self.since_leader_contact();
        self.catch_up.lock().record_contact(committed, silence, timeout);
        self.leader_contact.send_replace(Some(Instant::now()));
        self.is_removed.store(false, Ordering::Relaxed);
    }

    /// See [`Peers::record_leader_contact`].
    pub(crate) fn catch_up_index(&self) -> u64 {
        self.catch_up.lock().index()
    }

    /// Notifies on every contact with a leader.
    pub(crate) fn watch_leader_contact(&self) -> watch::Receiver<Option<Instant>> {
        self.leader_contact.subscribe()
    }

    /// Time since the last contact with a leader.
    pub(crate) fn since_leader_contact(&self) -> Option<Duration> {
        self.leader_contact.borrow().map(|at| at.elapsed())
    }

    /// Whether `id` is the first voter other than this server. Used only by an injected bug.
    pub(crate) fn is_first_other_voter(&self, id: &ServerId) -> bool {
        let first = self.book.lock().iter().find(|(other, peer)| peer.is_voter && **other != self.own_id).map(|(first, _)| first.clone());
        first.as_ref() == Some(id)
    }

    /// Time since the last contact with a leader, or since startup if there was none.
    pub(crate) fn time_without_leader(&self) -> Duration {
        self.since_leader_contact().unwrap_or_else(|| self.opened_at.elapsed())
    }

    /// Records an authoritative report that this server was removed.
    pub(crate) fn set_removed(&self) {
        if !self.is_removed.swap(true, Ordering::Relaxed) {
            tracing::warn!("this server was removed from the cluster");
        }
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Marks this server as permanently removed. It neither sends nor handles RPCs until [`Peers::resume_as_member`] is called.
    pub(crate) fn suspend_as_removed(&self) {
        self.set_removed();
        self.is_suspended.store(true, Ordering::Relaxed);
    }

    /// Resumes RPCs after the cluster has readmitted this server.
    pub(crate) fn resume_as_member(&self) {
        self.is_suspended.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    /// Sets whether this server, as a leader without a quorum, stops sending entries and snapshots.
    pub(crate) fn set_replication_paused(&self, is_paused: bool) {
        self.is_replication_paused.store(is_paused, Ordering::Relaxed);
    }

    /// See [`Peers::set_replication_paused`].
    pub(crate) fn is_replication_paused(&self) -> bool {
        self.is_replication_paused.load(Ordering::Relaxed)
    }

    /// Sends an RPC and waits for the response until the deadline.
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: &Server,
        rpc: Rpc,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, CallError> {
        if self.is_suspended() {
            return Err(CallError::Removed);
        }
        let to_voter = self.book.lock().get(&target.id).is_some_and(|peer| peer.is_voter);
        let call = wire::Call { cluster: self.cluster(), from: &self.own_id, to_voter, request };
        let body = codec::encode("call", &call).map_err(|e| CallError::Refused(e.to_string()))?;
        let address = self.address(&target.id, &target.address);
        let response = timeout(deadline, self.transport.call(&target.id, &address, rpc, body, deadline)).await;
        let response = match response {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                tracing::debug!(at = address.rpc, "{error}");
                return Err(match error.delivery {
                    Delivery::Absent => CallError::Absent(error.reason),
                    Delivery::Refused => CallError::Refused(error.reason),
                    Delivery::Unknown => CallError::Unknown(error.reason),
                });
            }
            Err(_) => return Err(CallError::Unknown(format!("no response within {deadline:?}"))),
        };
        self.book.lock().entry(target.id.clone()).or_default().last_response = Some(Instant::now());
        match codec::decode("answer", &response).map_err(|e| CallError::Unknown(e.to_string()))? {
            wire::Response::Done(response) => Ok(response),
            wire::Response::Removed => {
                self.set_removed();
                Err(CallError::Removed)
            }
        }
    }
}
