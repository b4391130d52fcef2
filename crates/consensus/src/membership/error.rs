//! Why a change of the membership was not made.

use crate::ServerId;
use serde::{Deserialize, Serialize};

/// A change of the membership was not made, or nobody knows. It travels between servers, so causes are texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// The server is none of this cluster.
    #[error("{change}: {id} is not a member of this cluster; check the ID against the member list, or add it as a learner first")]
    NotMember {
        /// What was asked.
        change: String,
        /// The server.
        id: ServerId,
    },
    /// It has no vote, so it cannot lead.
    #[error("{change}: {id} is a learner; promote it first")]
    NotVoter {
        /// What was asked.
        change: String,
        /// The server.
        id: ServerId,
    },
    /// It does not know the commands that the cluster writes.
    #[error("{change}: it supports versions up to {known}, but the cluster runs version {cluster}; upgrade floe on that server first")]
    TooOld {
        /// What was asked.
        change: String,
        /// The newest version that the server knows.
        known: u32,
        /// The cluster's version.
        cluster: u32,
    },
    /// It would vote about entries that it does not have.
    #[error(
        "{change}: it is {behind} entries behind the leader, and at most {limit} are allowed; wait until it has caught up and try again"
    )]
    Behind {
        /// What was asked.
        change: String,
        /// How many entries it lacks.
        behind: u64,
        /// How many it may lack.
        limit: u64,
    },
    /// It has nothing to vote about.
    #[error("{change}: it has not replicated any entries yet; wait until it has caught up and try again")]
    Empty {
        /// What was asked.
        change: String,
    },
    /// The server does not answer.
    #[error("{change}: {server} does not respond; check that it is running and that the other servers can reach that address")]
    Silent {
        /// What was asked.
        change: String,
        /// The server.
        server: String,
    },
    /// Nobody would be left to vote.
    #[error("{change}: it is the only voter; promote another server first")]
    LastVoter {
        /// What was asked.
        change: String,
    },
    /// The voters after the change that answer would be no majority: the cluster would stand still.
    #[error(
        "{change}: would lose quorum: {here} of the resulting {voters} voters are reachable, {needed} required; first restore or remove: \
         {silent}"
    )]
    NoQuorum {
        /// What was asked.
        change: String,
        /// How many voters there would be.
        voters: usize,
        /// How many of them answer.
        here: usize,
        /// How many must.
        needed: usize,
        /// Those that do not answer.
        silent: String,
    },
    /// The other server did not come to lead.
    #[error("{change}: {to} did not become leader within {after_ms} ms; check its log, and try again or choose another server")]
    NotTakenOver {
        /// What was asked.
        change: String,
        /// Who should have.
        to: ServerId,
        /// How long it was waited for, in milliseconds.
        after_ms: u64,
    },
    /// Nobody leads. Nothing was changed.
    #[error("{change}: no cluster leader; {advice}")]
    NoLeader {
        /// What was asked.
        change: String,
        /// What to do.
        advice: String,
    },
    /// Earlier changes take too long. Nothing was changed.
    #[error("{change}: another membership change is in progress; try again when it is done")]
    Busy {
        /// What was asked.
        change: String,
    },
    /// No answer in time, or the leader changed meanwhile.
    #[error("{change}: the outcome is unknown; check the member list and retry if needed")]
    Unknown {
        /// What was asked.
        change: String,
    },
    /// This server stopped.
    #[error("{change}: {reason}")]
    Stopped {
        /// What was asked.
        change: String,
        /// Why.
        reason: String,
    },
}

impl ChangeError {
    /// Whether it rests on what the leader heard of others until now, so that a moment may mend it.
    pub(super) fn may_pass(&self) -> bool {
        matches!(self, Self::Behind { .. } | Self::Empty { .. } | Self::Silent { .. } | Self::NoQuorum { .. })
    }
}
