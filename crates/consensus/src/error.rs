//! Errors returned to callers.

use crate::{ChangeError, Divergence, ServerId, codec::EncodeError};
use floe_store::{LogError, SnapshotError};
use std::time::Duration;

/// The reason this server stopped participating in Raft.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The server was shut down.
    #[error("this server was shut down")]
    Closed,
    /// The disk failed or an entry could not be applied. Continuing would make the state diverge.
    #[error("{0}")]
    Failed(String),
    /// The server's state differs from the other servers'.
    #[error("{0}")]
    Diverged(Divergence),
}

/// The cluster version is newer than this server supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster runs version {cluster}, but this server supports versions up to {known}; upgrade floe on this server: an upgrade \
    cannot be rolled back once it is final"
)]
pub struct TooOld {
    /// The cluster's version.
    pub cluster: u32,
    /// The highest version that the server supports.
    pub known: u32,
}

impl TooOld {
    /// Fails if the cluster version is unsupported.
    pub(crate) fn check(cluster: u32, known: u32) -> Result<(), Self> {
        if cluster > known { Err(Self { cluster, known }) } else { Ok(()) }
    }
}

/// The server cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots cannot be opened.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A snapshot is intact but cannot be decoded.
    #[error("restore snapshot {index}-{term}")]
    Restore {
        /// Index of the snapshot's last entry.
        index: u64,
        /// Term of the snapshot's last entry.
        term: u64,
        /// The decoding error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Entries are missing between the snapshot and the start of the log.
    #[error(
        "open server: the log begins after entry {purged}, but the newest intact snapshot ends at {snapshot}; stop the agent and run \
         `floe operator reset -data-dir DIR`, which keeps host volumes and shows how to rejoin the cluster or restore a backup"
    )]
    LogGap {
        /// Index of the last purged entry.
        purged: u64,
        /// Index of the snapshot's last entry, or zero without a snapshot.
        snapshot: u64,
    },
    /// The log belongs to a different server than the key pair.
    #[error(
        "open server: the Raft log belongs to server {kept}, but this server's identity is {own}; restore the matching identity file, or remove \
         {kept} from its cluster, stop the agent and run `floe operator reset -data-dir DIR`"
    )]
    OtherServer {
        /// The ID stored in the log.
        kept: ServerId,
        /// The ID derived from the key pair.
        own: ServerId,
    },
    /// The configuration is invalid.
    #[error("open server: the configuration is not usable: {0}")]
    Config(String),
    /// The server had to stop during startup.
    #[error("open server: {0}")]
    Stopped(StopReason),
    /// A sole voter did not become leader in time.
    #[error("open server: it did not become ready within {0:?}; check the log for disk problems")]
    NotReady(Duration),
    /// The first entry of a new cluster could not be written.
    #[error("open server: write the cluster's version")]
    Bootstrap(#[source] Box<ProposeError>),
    /// A sole voter could not write its address into the membership.
    #[error("open server: write its address into the membership")]
    Announce(#[source] Box<ChangeError>),
    /// The cluster version is newer than this server supports.
    #[error("open server: {0}")]
    TooOld(#[from] TooOld),
    /// The runtime is shutting down and cannot run blocking work.
    #[error("open server: the runtime is shutting down")]
    Runtime,
}

/// A proposal failed, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// No leader accepted the command in time. It had no effect.
    #[error("propose {command}: no cluster leader; {advice}")]
    Unavailable {
        /// The command's name.
        command: &'static str,
        /// The unreachable servers and the suggested action.
        advice: String,
    },
    /// The command may only be proposed by the leader, and this server is not the leader. It had no effect.
    #[error("propose {command}: this server lost leadership, so its proposal was discarded")]
    NotLeading {
        /// The command's name.
        command: &'static str,
    },
    /// Some servers do not support the command yet. It had no effect.
    #[error(
        "propose {command}: this needs cluster version {needed}, and the cluster runs version {present}: {}", floe_state::command::upgrade_advice(*.present)
    )]
    NotYetSupported {
        /// The command's name.
        command: &'static str,
        /// The cluster version that the command requires.
        needed: u32,
        /// The current cluster version.
        present: u32,
    },
    /// Too many proposals are pending. The command had no effect.
    #[error("propose {command}: {limit} proposals are already pending and none finished within {after:?}; try again later")]
    Overloaded {
        /// The command's name.
        command: &'static str,
        /// Maximum number of pending proposals.
        limit: usize,
        /// Time spent waiting for a permit.
        after: Duration,
    },
    /// The command is too large. It had no effect.
    #[error("propose {command}: it has {bytes} bytes, but at most {limit} fit into one entry; split it")]
    TooLarge {
        /// The command's name.
        command: &'static str,
        /// The entry size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// No response arrived in time. The command may have been applied or may still be.
    #[error("propose {command}: no response within {after:?}; it may still be applied, so check before retrying")]
    Timeout {
        /// The command's name.
        command: &'static str,
        /// Time spent waiting.
        after: Duration,
    },
    /// The leader changed or became unreachable. The command may have been applied or may still be.
    #[error("propose {command}: the leader was lost; it may still be applied, so check before retrying")]
    OutcomeUnknown {
        /// The command's name.
        command: &'static str,
    },
    /// The command was committed, but this server has not applied it yet.
    #[error("propose {command}: it was committed as entry {index}, but this server has not applied it within {after:?}; do not retry")]
    Behind {
        /// The command's name.
        command: &'static str,
        /// The entry's log index.
        index: u64,
        /// Time spent waiting.
        after: Duration,
    },
    /// This server has stopped. The command had no effect.
    #[error("propose {command}: {reason}")]
    Stopped {
        /// The command's name.
        command: &'static str,
        /// The reason the server stopped.
        reason: StopReason,
    },
    /// This server stopped during the proposal. Other servers may have the entry, so the command may have been applied or may still be.
    #[error("propose {command}: {reason}; it may still be applied, so check before retrying")]
    Interrupted {
        /// The command's name.
        command: &'static str,
        /// The reason the server stopped.
        reason: StopReason,
    },
    /// The command cannot be encoded as MessagePack.
    #[error("propose {command}: it cannot be encoded")]
    Encode {
        /// The command's name.
        command: &'static str,
        /// The encoding error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ProposeError {
    pub(crate) fn encode(command: &'static str, source: EncodeError) -> Self {
        Self::Encode { command, source: Box::new(source) }
    }
}

/// A linearizable read or a snapshot request failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// No leader responded in time.
    #[error("{action}: no cluster leader; {advice}")]
    Unavailable {
        /// The requested operation.
        action: &'static str,
        /// The unreachable servers and the suggested action.
        advice: String,
    },
    /// No response arrived in time.
    #[error("{action}: no response within {after:?}; try again")]
    Timeout {
        /// The requested operation.
        action: &'static str,
        /// Time spent waiting.
        after: Duration,
    },
    /// This server has stopped.
    #[error("{action}: {reason}")]
    Stopped {
        /// The requested operation.
        action: &'static str,
        /// The reason the server stopped.
        reason: StopReason,
    },
}
