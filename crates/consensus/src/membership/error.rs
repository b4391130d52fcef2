//! Membership change errors.

use crate::ServerId;
use serde::{Deserialize, Serialize};

/// A membership change failed, or its outcome is unknown. The error is sent between servers, so causes are strings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// The server is not a member of this cluster.
    #[error("{change}: {id} is not a member of this cluster; check the ID against the member list, or add it as a learner first")]
    NotMember {
        /// The requested change.
        change: String,
        /// The server's ID.
        id: ServerId,
    },
    /// The server is a learner, so it cannot become leader.
    #[error("{change}: {id} is a learner; promote it first")]
    NotVoter {
        /// The requested change.
        change: String,
        /// The server's ID.
        id: ServerId,
    },
    /// The server does not support the cluster version.
    #[error("{change}: it supports versions up to {known}, but the cluster runs version {cluster}; upgrade floe on that server first")]
    TooOld {
        /// The requested change.
        change: String,
        /// The highest version that the server supports.
        known: u32,
        /// The cluster's version.
        cluster: u32,
    },
    /// The learner lags too far behind to be promoted.
    #[error(
        "{change}: it is {behind} entries behind the leader, and at most {limit} are allowed; wait until it has caught up and try again"
    )]
    Behind {
        /// The requested change.
        change: String,
        /// The lag in entries.
        behind: u64,
        /// The maximum allowed lag.
        limit: u64,
    },
    /// The learner has not replicated any entries.
    #[error("{change}: it has not replicated any entries yet; wait until it has caught up and try again")]
    Empty {
        /// The requested change.
        change: String,
    },
    /// The server is unreachable.
    #[error("{change}: {server} does not respond; check that it is running and that the other servers can reach that address")]
    Silent {
        /// The requested change.
        change: String,
        /// The unreachable server.
        server: String,
    },
    /// The change would leave no voters.
    #[error("{change}: it is the only voter; promote another server first")]
    LastVoter {
        /// The requested change.
        change: String,
    },
    /// The reachable voters would not be a majority after the change, so the cluster would stall.
    #[error(
        "{change}: would lose quorum: {here} of the resulting {voters} voters are reachable, {needed} required; first restore or remove: \
         {silent}"
    )]
    NoQuorum {
        /// The requested change.
        change: String,
        /// Number of voters after the change.
        voters: usize,
        /// Number of those voters that are reachable.
        here: usize,
        /// The quorum size.
        needed: usize,
        /// The unreachable voters.
        silent: String,
    },
    /// The target of a leadership transfer did not become leader.
    #[error("{change}: {to} did not become leader within {after_ms} ms; check its log, and try again or choose another server")]
    NotTakenOver {
        /// The requested change.
        change: String,
        /// The transfer target.
        to: ServerId,
        /// Time spent waiting, in milliseconds.
        after_ms: u64,
    },
    /// There is no leader. Nothing was changed.
    #[error("{change}: no cluster leader; {advice}")]
    NoLeader {
        /// The requested change.
        change: String,
        /// The suggested action.
        advice: String,
    },
    /// An earlier change is still in progress. Nothing was changed.
    #[error("{change}: another membership change is in progress; try again when it is done")]
    Busy {
        /// The requested change.
        change: String,
    },
    /// The outcome is unknown: the request timed out or the leader changed.
    #[error("{change}: the outcome is unknown; check the member list and retry if needed")]
    Unknown {
        /// The requested change.
        change: String,
    },
    /// This server has stopped.
    #[error("{change}: {reason}")]
    Stopped {
        /// The requested change.
        change: String,
        /// The reason the server stopped.
        reason: String,
    },
    /// A server does not support the wanted cluster version.
    #[error("{change}: server {server} runs an older floe; upgrade or remove it first")]
    NotUpgraded {
        /// The requested change.
        change: String,
        /// The server's name.
        server: String,
    },
}

impl ChangeError {
    /// Whether the error reflects a peer's current reachability or lag, and so may clear shortly.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Behind { .. } | Self::Empty { .. } | Self::Silent { .. } | Self::NoQuorum { .. })
    }
}
