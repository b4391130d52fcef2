//! What a node asks the servers for a member of a database with failover or an archive.

use floe_model::{
    AllocId, NodeId,
    managed_database::{ArchiveHistory, ArchiveStatus, MemberOrder, MemberReport, StoreEntry, StoreOutcome, StoreWrite, Upstream},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Takes a [`DatabaseCall`], and returns a [`DatabaseReply`].
pub const DATABASE: &str = "/rpc/v1/node/database";

/// The request of [`DATABASE`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DatabaseCall {
    /// The calling node.
    pub node_id: NodeId,
    /// The member.
    pub alloc: AllocId,
    /// The generation in which its server runs; empty before that.
    pub generation: String,
    /// What it wants.
    pub request: DatabaseRequest,
}

impl DatabaseCall {
    /// A call for a member.
    pub fn new(node_id: NodeId, alloc: AllocId, generation: String, request: DatabaseRequest) -> Self {
        Self { node_id, alloc, generation, request }
    }
}

/// See [`DatabaseCall`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DatabaseRequest {
    /// Reports the member's data, and waits briefly for an order other than to wait.
    Join(MemberReport),
    /// Waits until the member must restart, for at most [`MAX_DATABASE_WAIT_MS`].
    Watch,
    /// Reads linearizably.
    Read {
        /// A key.
        key: String,
        /// Whether all keys are meant that start with it.
        is_prefix: bool,
        /// The index that the result must exceed, unless the wait is over.
        index: u64,
        /// How long to wait.
        wait_ms: u64,
    },
    /// Changes the sessions or keys.
    Write(StoreWrite),
    /// Asks whether the member is a primary that the standbys could replace.
    CanFailOver,
    /// Ends the member's sessions.
    Leave,
    /// Reports the state of the archive.
    Archived(ArchiveStatus),
    /// Asks which generations in the store are the database's own.
    History,
    /// Asks for the primary that the member should follow.
    Upstream,
    /// Asks for a new copy, because the member reaches this primary, and still gets none of its log.
    CopyAgain(u32),
    /// Says whether a standby finds its generation in the store, if that is a directory.
    SeesArchive(bool),
}

/// The longest time for which a server holds a request back.
pub const MAX_DATABASE_WAIT_MS: u64 = 60_000;

/// The response of [`DATABASE`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DatabaseReply {
    /// For `Join`: the order, and the password that the members share.
    Order(MemberOrder, String),
    /// For `Watch`, `CanFailOver` and `CopyAgain`.
    Flag(bool),
    /// For `History`.
    History(ArchiveHistory),
    /// For `Upstream`; `None` if there is no primary, or the member is that.
    Upstream(Option<Upstream>),
    /// For `Read`: the entries, and the index of their last change.
    Keys(BTreeMap<String, StoreEntry>, u64),
    /// For the others, and for a `Read` by a member that is superseded.
    Outcome(StoreOutcome),
}
