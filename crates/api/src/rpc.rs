//! RPC between agents: HTTP/2 POST requests with MessagePack bodies, on the RPC port.
//!
//! | path | request | response |
//! |---|---|---|
//! | [`JOIN`] | [`Join`], from a machine without a certificate | [`Joined`] |
//! | [`BOOTSTRAP`] | [`Bootstrap`], from a server waiting to bootstrap a cluster | [`Bootstrap`] containing a [`Standing`] |
//! | [`ENROLL`] | [`Enroll`], from a machine with a host secret | [`Bootstrap`] containing a [`Standing`] |
//! | [`RENEW`] | [`Renew`] | [`Renewed`] |
//! | [`AUTHORITIES`] | [`AskAuthorities`] | [`Authorities`] |
//! | [`AUTHORITY_KEY`] | [`AskAuthorityKey`], from a server | [`AuthorityKey`] |
//! | [`SERVER`] | [`HereIsServer`] | [`Servers`] |
//! | [`RAFT`] + kind | an encoded Raft message for the server in [`TARGET_HEADER`] | bytes |
//! | [`RAFT_CALLS`] | a stream of Raft calls for the server in [`TARGET_HEADER`] | their responses |
//! | [`REGISTER`] | [`RegisterNode`] | [`Lease`] |
//! | [`HEARTBEAT`] | [`Heartbeat`] | [`Lease`] |
//! | [`RESTARTING`] | [`Heartbeat`] | empty |
//! | [`REPORT`] | [`Report`] | empty |
//! | [`TURN`] | [`AskTurn`] | [`Turn`] |
//! | [`DISK`] | [`FetchDisk`] | a streamed archive of directories; 409 until it is available |
//! | [`DISK_HERE`] + allocation (GET), from a server | empty | the same |
//! | [`BLOB`] | [`FetchBlob`] | the blob |
//! | [`BLOB_HERE`], from a server | [`ReadBlob`] | the same |
//! | [`COPY_UPLOAD`], from a server | an upload | empty; 202 until it is copied |
//! | [`VOLUME`], from a server | [`AskVolume`] | [`VolumeAnswer`] |
//! | [`VOLUME_COPY`] + node, operation and [`VolumeRead`] | a stream of bytes | a stream of bytes |
//! | [`VOLUME_COPY_HERE`] + [`ReadVolume`], from a server | a stream of bytes | a stream of bytes |
//! | [`CSI`] | [`AskCsi`] | [`CsiAnswer`] |
//! | [`DESIRED`] | [`WatchDesired`] | a stream of frames, each [`DesiredFrame`] or [`Desired`] |
//! | [`VALUES`] | [`AskValues`] | [`Values`] |
//! | [`CATALOG`] | [`WatchCatalog`] | a stream of frames, each [`CatalogFrame`](floe_model::service::feed::CatalogFrame) |
//! | [`CATALOG_APPLIED`] | [`CatalogApplied`] | empty |
//! | [`WITHDRAWN`] | [`AwaitWithdrawal`] | a boolean |
//! | [`DATABASE`] | [`DatabaseCall`] | [`DatabaseReply`] |
//! | [`PREDECESSOR`] | [`AskPredecessor`] | a description of the allocation to wait for, or nil |
//! | [`INGRESS`] | [`SyncIngress`] | [`IngressState`] |
//! | [`CONNECT`] + allocation and service, from any member | a stream of bytes | a stream of bytes |
//! | [`MAY_CONNECT`] | [`MayConnect`] | a boolean |
//! | [`PROXY`] + allocation and target, from a server | a stream of bytes | a stream of bytes |
//! | [`SIGN_IDENTITY`] | [`SignIdentity`] | [`SignedIdentity`]; 409 while this server cannot sign |
//! | [`AUTHENTICATE`] | a token in the usual header | empty, or 403 |
//!
//! A frame is a four-byte big-endian length followed by that many bytes of MessagePack. An empty frame is a keepalive.

mod catalog;
mod connect;
mod csi;
mod databases;
mod enroll;
mod identity;
mod ingress;
mod records;
mod uploads;
mod values;
mod volume_copy;
mod volume_steps;

use crate::node::MadeHostVolume;
use bytes::{Buf, Bytes, BytesMut};
pub use catalog::{AwaitWithdrawal, CATALOG, CATALOG_APPLIED, CatalogApplied, WITHDRAWAL_WAIT_MS, WITHDRAWN, WatchCatalog};
pub use connect::{CONNECT, MAY_CONNECT, MayConnect, PROXY};
pub use csi::{AskCsi, CSI, ClaimRequest, CsiAnswer, CsiCall, CsiClaim, CsiError, CsiOperation, CsiReply};
pub use databases::{DATABASE, DatabaseCall, DatabaseReply, DatabaseRequest, MAX_DATABASE_WAIT_MS};
pub use enroll::{ENROLL, Enroll};
use floe_model::{AllocId, Allocation, HostVolume, Job, Node, NodeId, alloc::AllocUpdate, image_files::ImageFiles};
pub use identity::{AUTHENTICATE, SIGN_IDENTITY, SignIdentity, SignedIdentity};
pub use ingress::{INGRESS, IngressCertificate, IngressState, SyncIngress};
pub use records::{HistoryQuery, RECORDS, ReadRecords, Records, RequestLogQuery};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
pub use uploads::{BLOB, BLOB_HERE, COPY_UPLOAD, FetchBlob, ReadBlob};
pub use values::{
    AskValues, MAX_WAIT_MS, MAX_WANTS, SERVICE, SERVICES, ServiceTags, VALUES, VARIABLE, VARIABLE_TREE, VARIABLES, Value, Values,
    VariableValue, Want,
};
pub use volume_copy::{ReadVolume, VOLUME_COPY, VOLUME_COPY_HERE, VolumeRead};
pub use volume_steps::{
    BACKUP_PROBLEM_ATTRIBUTE, Guarded, Method, RESTIC_ATTRIBUTE, STEP_WAIT_MS, STEPS_ATTRIBUTE, StepBackup, StepCommand, StepProgress,
    StepRequest, StepResult, StepStatus, StepVolume, StepVolumeKind, VolumeStep,
};

/// A machine joins the cluster with a join token.
pub const JOIN: &str = "/rpc/v1/join";
/// Servers that bootstrap a cluster together exchange their bootstrap status.
pub const BOOTSTRAP: &str = "/rpc/v1/bootstrap";
/// A member renews its certificate.
pub const RENEW: &str = "/rpc/v1/renew";
/// An agent fetches the cluster's CAs and reports which ones it uses.
pub const AUTHORITIES: &str = "/rpc/v1/authorities";
/// A server fetches a CA's private key from another server.
pub const AUTHORITY_KEY: &str = "/rpc/v1/authority-key";
/// A server announces its address and, if it is not a Raft member, asks to be added.
pub const SERVER: &str = "/rpc/v1/server";
/// Raft calls between servers. The kind of call is appended to the path.
pub const RAFT: &str = "/rpc/v1/raft/";
/// Raft calls sent over one long-lived stream. Each call carries its kind.
pub const RAFT_CALLS: &str = "/rpc/v1/raft/calls";
/// The ID of the server that a call is meant for, because its address may have been reassigned to another server.
pub const TARGET_HEADER: &str = "x-floe-target";
/// Marks a node's call that a server forwarded to the leader. A call is forwarded only once.
pub const FORWARDED_HEADER: &str = "x-floe-forwarded";

/// A node registers.
pub const REGISTER: &str = "/rpc/v1/node/register";
/// A node sends a heartbeat.
pub const HEARTBEAT: &str = "/rpc/v1/node/heartbeat";
/// A node reports that its agent is stopping while its tasks keep running. The leader then allows extra time for the next heartbeat.
pub const RESTARTING: &str = "/rpc/v1/node/restarting";
/// A node reports the status of its allocations.
pub const REPORT: &str = "/rpc/v1/node/report";
/// A node watches the allocations assigned to it.
pub const DESIRED: &str = "/rpc/v1/node/desired";

/// A node requests an update slot. Slots limit how many allocations of a task group apply a shared change, such as a new template value, at
/// the same time.
pub const TURN: &str = "/rpc/v1/node/turn";
/// Interval in milliseconds at which a node polls for a slot, or reports the health of the allocation that holds one.
pub const TURN_EVERY_MS: u64 = 2_000;

/// A request for an update slot; see [`TURN`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskTurn {
    /// The calling node.
    pub node_id: NodeId,
    /// An allocation on that node.
    pub alloc: AllocId,
    /// `None` while the allocation waits for a slot. While it holds one, whether it is currently healthy.
    pub is_well: Option<bool>,
}

/// The response to an update slot request; see [`TURN`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Turn {
    /// Whether the allocation holds a slot.
    pub is_given: bool,
    /// Why the allocation must wait; empty if the wait is expected to be brief.
    pub why: String,
}

/// A node fetches the ephemeral disk of a previous allocation, for the replacement allocation that it runs.
pub const DISK: &str = "/rpc/v1/node/disk";
/// A server fetches an allocation's ephemeral disk from its node. The allocation ID is appended to the path.
pub const DISK_HERE: &str = "/rpc/v1/node/disk-of/";

/// A server asks a node to create, delete, back up or restore a volume.
pub const VOLUME: &str = "/rpc/v1/node/volume";

/// A volume request; see [`VOLUME`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AskVolume {
    /// Create the volume, or register an existing directory as the volume.
    Make(HostVolume),
    /// Delete the volume.
    Remove(HostVolume),
    /// Call a CSI plugin.
    Csi(Box<CsiCall>),
    /// Run a step of a backup, restore or move. Only nodes with [`STEPS_ATTRIBUTE`] know this request.
    Step(Box<StepRequest>),
    /// List the files that these allocations have in their images' own volumes. Only nodes with
    /// [`IMAGE_FILES_ATTRIBUTE`](floe_model::image_files::IMAGE_FILES_ATTRIBUTE) know this request and the next.
    FindImageFiles(Vec<AllocId>),
    /// Restart the task with the new named volume `kept_in` at the files' path, and with the files in it. The response does not wait.
    KeepImageFiles(Box<ImageFiles>),
}

/// A volume response; see [`VOLUME`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum VolumeAnswer {
    /// The operation succeeded.
    Done(MadeHostVolume),
    /// The result of a CSI call.
    Csi(Result<CsiReply, CsiError>),
    /// The node rejected the request.
    Refused(String),
    /// The state of a step.
    Step(StepStatus),
    /// The files that were found.
    ImageFiles(Vec<ImageFiles>),
}

/// Interval between a server's keepalives on a stream, in milliseconds.
pub const KEEPALIVE_MS: u64 = 5_000;

/// A request for a previous allocation's ephemeral disk; see [`DISK`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FetchDisk {
    /// The calling node.
    pub node_id: NodeId,
    /// The replacement allocation on that node.
    pub alloc: AllocId,
}

/// A request to join the cluster; see [`JOIN`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Join {
    /// The join token, as issued.
    pub token: String,
    /// Joins as a server rather than as a client.
    pub server: bool,
    /// The certificate signing request.
    pub request: Vec<u8>,
    /// The newest command version that the server supports; zero from builds that do not send it.
    pub version: u32,
}

/// The credentials of a new member; see [`JOIN`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Joined {
    /// The certificate.
    pub certificate: Vec<u8>,
    /// The cluster's CA certificates.
    pub authorities: Vec<Vec<u8>>,
    /// The CA's private key. Only servers receive it, because each of them admits new members.
    pub authority_key: Vec<u8>,
    /// The servers' addresses.
    pub servers: Vec<String>,
}

/// An encrypted request or response; see [`BOOTSTRAP`]. A request only identifies its sender. Decrypting it requires the servers' shared
/// secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Bootstrap {
    /// The sender's ID.
    pub from: String,
    /// Salt that makes this message's key unique.
    pub salt: Vec<u8>,
    /// The encrypted message.
    pub sealed: Vec<u8>,
}

/// A server's bootstrap status, as reported to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The server is waiting for its peers.
    Waiting {
        /// The expected number of servers, including this one.
        expect: u16,
        /// The ID of the server that it voted for as the initial server; empty if it has not voted yet.
        supports: String,
    },
    /// The server is in a cluster and admits the peer.
    Member {
        /// A join token that is only valid for that peer.
        token: String,
    },
    /// The server is in a cluster and rejects the peer.
    Refused {
        /// The reason.
        why: String,
    },
    /// The server is in a cluster but cannot currently decide whether to admit the peer.
    NotNow {
        /// The reason.
        why: String,
    },
}

/// A certificate renewal request; see [`RENEW`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renew {
    /// The certificate signing request, for the same key.
    pub request: Vec<u8>,
}

/// A renewed certificate; see [`RENEW`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renewed {
    /// The certificate, issued by the current signing CA. Trusted CAs are fetched separately.
    pub certificate: Vec<u8>,
}

/// A request for the cluster's CAs; see [`AUTHORITIES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskAuthorities {
    /// Fingerprints of the CAs that the agent trusts.
    pub trusts: Vec<String>,
    /// Fingerprint of the CA that signed the agent's certificate.
    pub signer: String,
}

/// The cluster's CAs; see [`AUTHORITIES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Authorities {
    /// The revision of the CA set; zero if it never changed. A response with an older revision is ignored.
    pub round: u64,
    /// The CA certificates to trust. The first belongs to the CA that should have signed the agent's certificate.
    pub certificates: Vec<Vec<u8>>,
    /// Milliseconds until the agent should poll again.
    pub again_ms: u64,
}

/// A request for a CA's private key; see [`AUTHORITY_KEY`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskAuthorityKey {
    /// The CA certificate.
    pub certificate: Vec<u8>,
}

/// A CA's private key; see [`AUTHORITY_KEY`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorityKey {
    /// The CA's private key.
    pub key: Vec<u8>,
}

/// A server's announcement of itself; see [`SERVER`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HereIsServer {
    /// The server's display name.
    pub name: String,
    /// The server's RPC address.
    pub rpc: String,
    /// The newest command version that the server supports; zero from builds that do not send it.
    pub version: u32,
    /// The Raft cluster that the server's log belongs to. Empty if it has no log yet, and from builds that do not send it.
    pub cluster: String,
}

/// The response to a server's announcement; see [`SERVER`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Servers {
    /// The responding server's ID.
    pub id: String,
    /// The responding server's name and address.
    pub own: HereIsServer,
    /// Whether the caller is a Raft member at the address that it announced.
    pub is_member: bool,
}

/// A node registration; see [`REGISTER`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegisterNode {
    /// The node.
    pub node: Node,
}

/// The response to a registration or heartbeat: how long the server considers the node alive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lease {
    /// Milliseconds until the next heartbeat is due.
    pub ttl_ms: u64,
    /// The server does not know the node, which must register again.
    pub unknown: bool,
    /// The current server addresses.
    pub servers: Vec<String>,
}

/// A node heartbeat; see [`HEARTBEAT`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// The node.
    pub node_id: NodeId,
}

/// A node's allocation status report; see [`REPORT`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The node.
    pub node_id: NodeId,
    /// Allocation status updates, at most [`MAX_REPORTED`].
    pub allocs: Vec<AllocUpdate>,
}

/// Maximum number of allocations in one report.
pub const MAX_REPORTED: usize = 256;

/// A request to watch a node's assigned allocations; see [`DESIRED`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WatchDesired {
    /// The node.
    pub node_id: NodeId,
    /// The index of the last update that the node received. A server that is behind it first catches up with the leader.
    pub index: u64,
    /// The server-side index of each allocation that the node already has, so that unchanged ones are not sent again.
    pub known: BTreeMap<AllocId, u64>,
    /// The node reads [`DesiredFrame`]. Otherwise each frame is a whole [`Desired`].
    pub incremental: bool,
}

/// The calls from whose refusal a node learns that it is revoked.
pub const MEMBERSHIP_CALLS: [&str; 3] = [REGISTER, HEARTBEAT, DESIRED];

/// Finds an allocation that must exit before another may start.
pub const PREDECESSOR: &str = "/rpc/v1/node/predecessor";

/// The request of [`PREDECESSOR`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskPredecessor {
    /// The calling node.
    pub node_id: NodeId,
    /// The allocation that is about to start there.
    pub alloc: AllocId,
    /// The node's other allocations that write one of its volumes.
    pub writers: Vec<AllocId>,
    /// The previous response. While it still applies, the server waits briefly for a change.
    pub known: Option<String>,
}

/// The response header of [`DESIRED`] with the ID of the Raft cluster. It changes with a recovery from quorum loss, which can lose reports.
pub const CLUSTER_HEADER: &str = "x-floe-cluster";

floe_model::wire! {
    /// One frame of an update: a job, an allocation, or the end of the update. A [`Desired`] also decodes as the end of an update.
    pub struct DesiredFrame {
        /// The job of the allocations that follow in this update.
        "job" job: Option<Box<Job>>,
        /// An allocation that is new to the node or newer than its copy, without its job and its placement metrics.
        "alloc" alloc: Option<Box<Allocation>>,
        /// See [`Desired::index`].
        "index" index: u64,
        /// See [`Desired::allocs`]. If it is absent, the list of the previous update applies, with this update's changes.
        "allocs" allocs: Option<BTreeMap<AllocId, u64>>,
        /// See [`Desired::changed`].
        "changed" changed: Vec<Allocation>,
        /// The allocations that have left the list.
        "removed" removed: Vec<AllocId>,
    }
}

/// The allocations assigned to a node, as of an index.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Desired {
    /// The state index that this update reflects.
    pub index: u64,
    /// All of the node's allocations in the server state, with the index at which the servers last changed each. The node may
    /// garbage-collect any that is not listed.
    pub allocs: BTreeMap<AllocId, u64>,
    /// The allocations that are new to the node, or newer than its copy.
    pub changed: Vec<Allocation>,
}

/// A framing error.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// Longer than [`crate::MAX_RPC_FRAME_BYTES`].
    #[error("rpc frame of {0} bytes is longer than the limit of {limit}", limit = crate::MAX_RPC_FRAME_BYTES)]
    TooLong(usize),
}

/// Encodes a message as a frame.
///
/// # Errors
/// If the message is too long.
pub fn frame(message: &[u8]) -> Result<Bytes, FrameError> {
    if message.len() > crate::MAX_RPC_FRAME_BYTES {
        return Err(FrameError::TooLong(message.len()));
    }
    let mut out = Vec::with_capacity(message.len() + 4);
    out.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend(message);
    Ok(out.into())
}

/// Splits a chunked byte stream into frames.
#[derive(Debug, Default)]
pub struct Deframer {
    buffer: BytesMut,
}

impl Deframer {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the message of the next complete frame.
    ///
    /// # Errors
    /// If the frame's length exceeds the limit. The stream is then unusable.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(head) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let len = u32::from_be_bytes(*head) as usize;
        if len > crate::MAX_RPC_FRAME_BYTES {
            return Err(FrameError::TooLong(len));
        }
        if self.buffer.len() < len + 4 {
            return Ok(None);
        }
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn frames_survive_any_chunking(messages in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..50), 0..10), chunk_size in 1usize..20) {
            let stream: Vec<u8> = messages.iter().flat_map(|m| frame(m).unwrap()).collect();
            let mut deframer = Deframer::default();
            let mut received = Vec::new();
            for chunk in stream.chunks(chunk_size) {
                deframer.push(chunk);
                while let Some(m) = deframer.next_frame().unwrap() {
                    received.push(m.to_vec());
                }
            }
            prop_assert_eq!(received, messages);
        }
    }

    #[test]
    fn length_is_checked_before_buffering() {
        let mut deframer = Deframer::default();
        deframer.push(&u32::try_from(crate::MAX_RPC_FRAME_BYTES).unwrap().to_be_bytes());
        assert!(deframer.next_frame().unwrap().is_none());
        let mut deframer = Deframer::default();
        deframer.push(&(u32::try_from(crate::MAX_RPC_FRAME_BYTES).unwrap() + 1).to_be_bytes());
        assert!(deframer.next_frame().is_err());
        assert!(frame(&vec![0; crate::MAX_RPC_FRAME_BYTES + 1]).is_err());
    }
}
