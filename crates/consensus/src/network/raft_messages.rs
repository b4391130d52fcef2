//! The Raft messages whose encoding between servers differs from that of openraft's types.

use crate::raft_types::{AppendError, AppendRequest, AppendResult, LogId, Vote, VoteRequest};
use serde::{Deserialize, Serialize};

/// Response to [`crate::Rpc::Append`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The follower has all entries of the request.
    Success,
    /// The follower lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    pub(crate) fn of(result: AppendResult) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// What it means for `request`; `None` for a conflict with the start of the log, which no follower can have.
    pub(crate) fn result_of(self, request: &AppendRequest) -> Option<AppendResult> {
        Some(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::Conflict => Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Request of [`crate::Rpc::Vote`] and [`crate::Rpc::PreVote`].
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteCall {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether a leader has asked for the election, so that its lease does not hold. The earlier releases know only this field.
    #[serde(default)]
    leadership_transfer: bool,
    /// The vote of that leader.
    #[serde(default)]
    leadership_transfer_from: Option<Vote>,
}

impl VoteCall {
    pub(crate) fn of(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest) -> Self {
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some(), leadership_transfer_from }
    }

    /// A transfer that does not name its leader counts as that of `own`, this voter's leader. Otherwise the voter would wait for the
    /// lease, and a leader that stops for its upgrade would leave the cluster without one.
    pub(crate) fn request(self, own: impl FnOnce() -> Vote) -> VoteRequest {
        let leadership_transfer_from = self.leadership_transfer_from.or_else(|| self.leadership_transfer.then(own));
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::codec::{decode, encode};

    /// As openraft 0.10.0-alpha.37 has it.
    #[derive(Serialize, Deserialize)]
    struct EarlierVoteCall {
        vote: Vote,
        last_log_id: Option<LogId>,
        leadership_transfer: bool,
    }

    fn vote(term: u64) -> Vote {
        Vote::new(term, "a".to_owned().into())
    }

    #[test]
    fn a_leadership_transfer_is_understood_in_both_directions() {
        for leader in [None, Some(vote(1))] {
            let request = VoteRequest { vote: vote(2), last_log_id: None, leadership_transfer_from: leader.clone() };
            let sent = encode("call", &VoteCall::of(request.clone())).unwrap();
            assert_eq!(decode::<VoteCall>("call", &sent).unwrap().request(|| vote(7)), request);
            let earlier: EarlierVoteCall = decode("call", &sent).unwrap();
            assert_eq!(earlier.leadership_transfer, leader.is_some());
            let received: VoteCall = decode("call", &encode("call", &earlier).unwrap()).unwrap();
            assert_eq!(received.request(|| vote(1)), request);
        }
    }
}
