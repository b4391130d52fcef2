//! RPCs between servers. A transport carries the bytes; this module defines the messages.
//!
//! | module | contents |
//! |---|---|
//! | `wire` | request and response types beyond openraft's own |
//! | `released` | two of openraft's messages, as earlier releases encode them |
//! | `peers` | peer addresses, last-contact times, and the function that sends every outgoing RPC |
//! | `peer_client` | openraft's network traits on top of `peers` |
//! | `handler` | handlers for incoming RPCs |
//! | `snapshot_sender`, `snapshot_receiver` | chunked snapshot transfer |
//!
//! A transport implements [`Transport`] and passes incoming RPCs to [`crate::Consensus::handle`]. It must carry up to [`MAX_CALL_BYTES`] in
//! each direction. Each RPC names its cluster and sender. RPCs from another cluster or for another server are rejected.

mod catch_up;
pub(crate) mod handler;
pub(crate) mod peer_client;
pub(crate) mod peers;
mod raft_messages;
pub(crate) mod snapshot_receiver;
mod snapshot_sender;
pub(crate) mod wire;

#[cfg(doc)]
use crate::config::MAX_CALL_BYTES;
use crate::{ClusterId, ServerAddress, ServerId, StopReason};
use futures::future::BoxFuture;
use std::time::Duration;

/// The kinds of RPC between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rpc {
    /// Appends entries, or acts as a heartbeat.
    Append,
    /// Requests a vote.
    Vote,
    /// Asks whether the target would grant a vote.
    PreVote,
    /// Transfers leadership.
    TransferLeader,
    /// Sends a snapshot chunk. The snapshot is installed after the last chunk.
    Snapshot,
    /// Forwards a command to the leader.
    Propose,
    /// Requests the read index for a linearizable read.
    ReadIndex,
    /// Probes a leader that missed heartbeats. The response is the term in which the target is the leader, if any.
    Leads,
    /// Asks whether the target agrees that the leader has exited, and would vote for the caller.
    Candidacy,
    /// Forwards a membership change or leadership transfer to the leader.
    Change,
    /// Notifies the target that it was removed.
    Removed,
}

impl Rpc {
    /// All RPC kinds, for transports that route each one by name.
    pub const ALL: [Rpc; 11] = [
        Rpc::Append,
        Rpc::Vote,
        Rpc::PreVote,
        Rpc::TransferLeader,
        Rpc::Snapshot,
        Rpc::Propose,
        Rpc::ReadIndex,
        Rpc::Leads,
        Rpc::Candidacy,
        Rpc::Change,
        Rpc::Removed,
    ];

    /// The RPC's wire name, for example as a path segment.
    pub fn name(self) -> &'static str {
        match self {
            Rpc::Append => "append",
            Rpc::Vote => "vote",
            Rpc::PreVote => "pre-vote",
            Rpc::TransferLeader => "transfer-leader",
            Rpc::Snapshot => "snapshot",
            Rpc::Propose => "propose",
            Rpc::ReadIndex => "read-index",
            Rpc::Leads => "leads",
            Rpc::Candidacy => "candidacy",
            Rpc::Change => "change",
            Rpc::Removed => "removed",
        }
    }
}

/// Delivery status of a failed RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The target's machine reported that nothing listens at the address. The RPC definitely had no effect.
    Absent,
    /// The RPC definitely had no effect: no connection was made, or the target's [`crate::Consensus::handle`] returned an error.
    Refused,
    /// The RPC was or may have been sent, and the target may have acted on it.
    Unknown,
}

/// An RPC failed in the transport.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("call server {target}: {reason}")]
pub struct TransportError {
    /// The target server.
    pub target: ServerId,
    /// The cause of the failure.
    pub reason: String,
    /// Whether the target may have acted on the RPC. Use [`Delivery::Unknown`] when in doubt, because refused writes are retried.
    pub delivery: Delivery,
}

/// Carries RPCs between servers. An implementation must pass the intended target to the receiver. It should give up connecting well before
/// the deadline, so that the caller has time to try elsewhere.
pub trait Transport: Send + Sync + 'static {
    /// Sends `body` to the target's [`crate::Consensus::handle`] and returns the response within `deadline`. `address` is the newest known
    /// address; connections to other addresses must not be reused.
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>>;

    /// Describes a known local problem that keeps this machine from reaching other servers. Included in "no leader" errors.
    fn diagnosis(&self) -> Option<String> {
        None
    }
}

/// A transport that reaches no server, for single-server clusters.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        _address: &'a ServerAddress,
        _rpc: Rpc,
        _body: Vec<u8>,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        let reason = "this server was started as a single-server cluster; set an RPC address that other servers can reach".to_owned();
        Box::pin(std::future::ready(Err(TransportError { target: target.clone(), reason, delivery: Delivery::Refused })))
    }
}

/// An incoming RPC was rejected and had no effect.
#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    /// The RPC is for another server, so the caller has a stale address.
    #[error("handle Raft RPC: it is for server {target}, but this is {own}")]
    WrongTarget {
        /// The intended target.
        target: ServerId,
        /// This server's ID.
        own: ServerId,
    },
    /// The caller is in another cluster.
    #[error(
        "handle Raft RPC: it is from server {from} of cluster {theirs}, but this server is in cluster {own}; two clusters have each \
         other's addresses, so correct their join addresses"
    )]
    ForeignCluster {
        /// The caller.
        from: ServerId,
        /// The caller's cluster.
        theirs: String,
        /// This server's cluster.
        own: ClusterId,
    },
    /// The cluster lists this server as a voter, but it has no log, so the entries it acknowledged are lost.
    #[error(
        "answer call: server {own} is a voter, but has no log; a server that lost its log must not vote under its old id: remove {own} from \
         the cluster, give this server a new key pair, and let it join"
    )]
    LostLog {
        /// This server's ID.
        own: ServerId,
    },
    /// This build cannot decode the body.
    #[error("handle Raft RPC {rpc:?}: cannot decode its body")]
    Malformed {
        /// The RPC kind.
        rpc: Rpc,
        /// The decoding error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// This server was permanently removed from its cluster.
    #[error("handle Raft RPC: server {0} was permanently removed from its cluster")]
    PermanentlyRemoved(ServerId),
    /// This server has stopped.
    #[error("handle Raft RPC: {0}")]
    Stopped(StopReason),
}
