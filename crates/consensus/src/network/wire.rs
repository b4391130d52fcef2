//! Request and response types beyond openraft's own. Everything is MessagePack with field names, so that later builds can add fields.

use crate::{
    ChangeError, ClusterId, Server, ServerAddress, ServerId,
    machine::ApplyResult,
    raft_types::{LogId, SnapshotResponse, Vote},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Envelope of an outgoing request.
#[derive(Serialize)]
pub(crate) struct Call<'a, Q> {
    pub(crate) cluster: Option<&'a ClusterId>,
    pub(crate) from: &'a ServerId,
    /// The target is a voter in the caller's membership.
    pub(crate) to_voter: bool,
    pub(crate) request: &'a Q,
}

/// Envelope of an incoming request.
#[derive(Deserialize)]
pub(crate) struct IncomingCall<Q> {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) from: ServerId,
    pub(crate) to_voter: bool,
    pub(crate) request: Q,
}

/// Envelope of a response.
#[derive(Serialize, Deserialize)]
pub(crate) enum Response<A> {
    /// The handler's result.
    Done(A),
    /// The caller was removed from the cluster.
    Removed,
}

/// Request of [`crate::Rpc::Propose`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Random ID of this attempt, used to detect duplicate delivery.
    pub(crate) id: (u64, u64),
    /// The caller's remaining timeout in milliseconds.
    pub(crate) within_ms: u64,
    /// An encoded [`floe_state::Command`], which is written to the log verbatim.
    pub(crate) command: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum ProposeResponse {
    Done {
        /// The entry's log index.
        log_index: u64,
        answered: ApplyResult,
    },
    /// The command was not appended and may be retried.
    NotTaken,
    /// The command was not appended because too many proposals are pending.
    Overloaded,
    /// The command may have been appended.
    Unknown,
}

/// Request of [`crate::Rpc::Candidacy`], sent by a follower that found that the leader has exited. The response is whether the target
/// agrees and would vote for the caller.
#[derive(Serialize, Deserialize)]
pub(crate) struct Candidacy {
    /// The exited leader's vote, which identifies the leader and its term.
    pub(crate) absent: Vote,
    /// The caller's last log ID.
    pub(crate) last: Option<LogId>,
}

/// Response to [`crate::Rpc::ReadIndex`]: the read index, or `None` if the server is not the leader.
pub(crate) type ReadIndexResponse = Option<u64>;

/// A membership change or leadership transfer, sent with [`crate::Rpc::Change`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    AddLearner {
        id: ServerId,
        address: ServerAddress,
    },
    /// Updates a member's address.
    Move {
        id: ServerId,
        address: ServerAddress,
    },
    Promote(ServerId),
    Remove(ServerId),
    Transfer(Option<ServerId>),
    /// Raises the cluster version, which must not overlap with the addition of a server.
    Finalize(u32),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeRequest {
    /// The caller's remaining timeout in milliseconds.
    pub(crate) within_ms: u64,
    pub(crate) change: Change,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum ChangeResponse {
    Done,
    /// Nothing was changed because this server is not the leader.
    NotLeader,
    /// The leader only transferred leadership. The caller must resend the change to the new leader.
    HandedOver,
    Failed(ChangeError),
}

/// Request of [`crate::Rpc::Snapshot`]: one chunk of a snapshot file. The file contains its own checksum.
#[derive(Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// Unique ID of the transfer.
    pub(crate) transfer: (u64, u64),
    /// The leader's vote.
    pub(crate) vote: Vote,
    /// Length of the file in bytes.
    pub(crate) total: u64,
    /// Offset of this chunk in the file.
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum ChunkResponse {
    /// The receiver expects the next chunk.
    More,
    /// The transfer is finished: the snapshot was installed, or the sender is no longer the leader.
    Over(SnapshotResponse),
    /// The transfer failed and must be restarted later.
    Refused(String),
}

/// Request of [`crate::Rpc::Removed`]: the leader's notice to a removed server.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemovalNotice {
    /// The sending leader.
    pub(crate) leader: Server,
}
