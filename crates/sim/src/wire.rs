//! Partial decoding of messages and log entries: only the fields that the invariants need.

use floe_consensus::Rpc;
use floe_store::LogRecord;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// A vote in its serialized form.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Vote {
    pub(crate) leader_id: LeaderId,
    #[serde(default)]
    pub(crate) committed: bool,
}

/// The term and candidate of a vote.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct LeaderId {
    pub(crate) term: u64,
    pub(crate) voted_for: Option<String>,
}

#[derive(Deserialize)]
struct Call<Q> {
    request: Q,
}

#[derive(Deserialize)]
enum Response<A> {
    Done(A),
    Removed,
}

#[derive(Deserialize)]
struct VoteRequest {
    vote: Vote,
}

#[derive(Deserialize)]
struct VoteResponse {
    vote_granted: bool,
}

#[derive(Deserialize)]
struct AppendRequest {
    prev_log_id: Option<LogIndex>,
    entries: Vec<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct LogIndex {
    index: u64,
}

#[derive(Deserialize)]
enum AppendResponse {
    Success,
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct MembershipEntry {
    configs: Vec<BTreeSet<String>>,
    nodes: BTreeMap<String, serde::de::IgnoredAny>,
}

/// A membership as stored in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) configs: Vec<BTreeSet<String>>,
    pub(crate) nodes: BTreeSet<String>,
}

impl Membership {
    pub(crate) fn voters(&self) -> BTreeSet<String> {
        self.configs.iter().flatten().cloned().collect()
    }
}

/// The decoded content of a log entry.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Blank,
    Command(Box<floe_state::Entry>),
    Membership(Membership),
    Unknown,
}

pub(crate) fn content(record: &LogRecord) -> Content {
    match record.payload.split_first() {
        Some((0, _)) => Content::Blank,
        Some((1, body)) => floe_model::msgpack::from_stored(body).map_or(Content::Unknown, |entry| Content::Command(Box::new(entry))),
        Some((2, body)) => rmp_serde::from_slice::<MembershipEntry>(body).map_or(Content::Unknown, |found| {
            Content::Membership(Membership { configs: found.configs, nodes: found.nodes.into_keys().collect() })
        }),
        _ => Content::Unknown,
    }
}

pub(crate) fn vote(bytes: &[u8]) -> Option<Vote> {
    rmp_serde::from_slice(bytes).ok()
}

/// The vote that a server granted, if any.
pub(crate) fn granted_vote(request: &[u8], response: &[u8]) -> Option<Vote> {
    match rmp_serde::from_slice::<Response<VoteResponse>>(response).ok()? {
        Response::Done(VoteResponse { vote_granted: true }) => {}
        Response::Done(_) | Response::Removed => return None,
    }
    rmp_serde::from_slice::<Call<VoteRequest>>(request).ok().map(|call| call.request.vote)
}

/// The name of the forwarded command, if the RPC is a proposal.
pub(crate) fn proposed_command(rpc: Rpc, request: &[u8]) -> Option<&'static str> {
    #[derive(Deserialize)]
    struct Proposal {
        command: bytes::Bytes,
    }
    if rpc != Rpc::Propose {
        return None;
    }
    let proposal = rmp_serde::from_slice::<Call<Proposal>>(request).ok()?.request;
    floe_model::msgpack::from_stored::<floe_state::Command>(&proposal.command).ok().map(|command| command.name())
}

/// The last index that a follower acknowledged, if the append succeeded.
pub(crate) fn acknowledged_index(request: &[u8], response: &[u8]) -> Option<u64> {
    match rmp_serde::from_slice::<Response<AppendResponse>>(response).ok()? {
        Response::Done(AppendResponse::Success) => {}
        Response::Done(AppendResponse::Other) | Response::Removed => return None,
    }
    let request = rmp_serde::from_slice::<Call<AppendRequest>>(request).ok()?.request;
    let entries = request.entries.len() as u64;
    match request.prev_log_id {
        Some(prev) => Some(prev.index + entries),
        None => entries.checked_sub(1),
    }
}

/// The log index and voters of the membership in a snapshot's header.
pub(crate) fn snapshot_membership(meta: &[u8]) -> Option<(Option<u64>, BTreeSet<String>)> {
    #[derive(Deserialize)]
    struct Meta {
        membership: Stored,
    }
    #[derive(Deserialize)]
    struct Stored {
        log_id: Option<LogIndex>,
        membership: MembershipEntry,
    }
    let meta: Meta = rmp_serde::from_slice(meta).ok()?;
    Some((meta.membership.log_id.map(|id| id.index), meta.membership.membership.configs.into_iter().flatten().collect()))
}
