//! Encoding of log entries, votes and snapshot metadata. Performs no I/O.
//!
//! An entry is one kind byte followed by MessagePack with field names, so that later builds can add fields. The store has already verified
//! the integrity of the bytes, so anything that fails to decode was written by a newer build.

use crate::{
    encoded_command::EncodedCommand,
    raft_types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, Vote, log_id, position},
};
use bytes::Bytes;
use floe_model::msgpack;
use floe_state::{Command, Stamp};
use floe_store::LogRecord;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// MessagePack marker for a map with two entries.
const MSGPACK_FIXMAP_2: u8 = 0x82;
/// Maximum size of a record excluding its command, in bytes.
pub(crate) const RECORD_OVERHEAD: usize = 64;

/// Data that this build cannot decode.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(
        "decode log entry {index}: its kind {kind} is not known here; it was written by a newer version, so upgrade floe on this server"
    )]
    UnknownKind { index: u64, kind: u8 },
    #[error(
        "decode log entry {index}: it is intact, but this build cannot decode it; it was written by a newer version, so upgrade floe on \
         this server"
    )]
    NewerEntry {
        index: u64,
        #[source]
        source: msgpack::Error,
    },
    #[error("decode log entry {index}: it is empty")]
    Empty { index: u64 },
    #[error("decode {what}: it was written by a newer version, so upgrade floe on this server")]
    Newer {
        what: &'static str,
        #[source]
        source: msgpack::Error,
    },
}

/// A value that cannot be encoded as MessagePack.
#[derive(Debug, thiserror::Error)]
#[error("encode {what}")]
pub(crate) struct EncodeError {
    what: &'static str,
    #[source]
    source: rmp_serde::encode::Error,
}

pub(crate) fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, EncodeError> {
    rmp_serde::to_vec_named(value).map_err(|source| EncodeError { what, source })
}

pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    msgpack::from_slice(bytes).map_err(|source| DecodeError::Newer { what, source })
}

/// Encodes a command.
pub(crate) fn encode_command(command: &mut Command) -> Result<Vec<u8>, EncodeError> {
    command.pack();
    msgpack::to_stored(command).map_err(|error| EncodeError { what: "command", source: serde::ser::Error::custom(error) })
}

/// Decodes the output of [`encode_command`], which another server has forwarded.
pub(crate) fn decode_forwarded(bytes: &[u8]) -> Result<Command, DecodeError> {
    msgpack::from_stored(bytes).map_err(|source| DecodeError::Newer { what: "command", source })
}

/// Whether a log record holds a command.
pub(crate) fn is_command(payload: &[u8]) -> bool {
    payload.first() == Some(&COMMAND)
}

/// Builds a record payload, an encoded [`floe_state::Entry`], from the leader's timestamp and random seed (`stamp`) and an already encoded
/// command.
pub(crate) fn command_record(stamp: Stamp, command: &[u8]) -> Result<Bytes, EncodeError> {
    let fail = |source| EncodeError { what: "log entry", source };
    let mut payload = Vec::with_capacity(command.len() + RECORD_OVERHEAD);
    payload.push(COMMAND);
    payload.push(MSGPACK_FIXMAP_2);
    let mut write = |key: &str, stamp: Option<Stamp>| {
        let mut serializer = rmp_serde::Serializer::new(&mut payload).with_struct_map();
        key.serialize(&mut serializer)?;
        stamp.map_or(Ok(()), |stamp| stamp.serialize(&mut serializer))
    };
    write("stamp", Some(stamp)).map_err(fail)?;
    write("command", None).map_err(fail)?;
    payload.extend_from_slice(command);
    Ok(payload.into())
}

/// Decodes the payload of a command record.
pub(crate) fn decode_command(index: u64, payload: &[u8]) -> Result<floe_state::Entry, DecodeError> {
    let (_, body) = payload.split_first().ok_or(DecodeError::Empty { index })?;
    msgpack::from_stored(body).map_err(|source| DecodeError::NewerEntry { index, source })
}

/// Converts an entry to a log record.
pub(crate) fn encode_entry(entry: &Entry) -> Result<LogRecord, EncodeError> {
    let payload = match &entry.payload {
        Payload::Blank => vec![BLANK].into(),
        Payload::Normal(command) => command.record(),
        Payload::Membership(membership) => {
            let mut payload = vec![MEMBERSHIP];
            let written = membership.serialize(&mut rmp_serde::Serializer::new(&mut payload).with_struct_map());
            written.map_err(|source| EncodeError { what: "log entry", source })?;
            payload.into()
        }
    };
    Ok(LogRecord { position: position(&entry.log_id), payload })
}

/// Converts a log record to an entry. Commands stay encoded.
pub(crate) fn decode_entry(record: &LogRecord) -> Result<Entry, DecodeError> {
    let index = record.index();
    let (kind, body) = record.payload.split_first().ok_or(DecodeError::Empty { index })?;
    let newer = |source| DecodeError::NewerEntry { index, source };
    let payload = match (*kind, EncodedCommand::from_record(&record.payload)) {
        (_, Some(command)) => Payload::Normal(command),
        (BLANK, None) => Payload::Blank,
        (MEMBERSHIP, None) => Payload::Membership(msgpack::from_slice(body).map_err(newer)?),
        (kind, None) => return Err(DecodeError::UnknownKind { index, kind }),
    };
    Ok(Entry { log_id: log_id(record.position), payload })
}

pub(crate) fn encode_vote(vote: &Vote) -> Result<Vec<u8>, EncodeError> {
    encode("vote", vote)
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, DecodeError> {
    decode("vote", bytes)
}

/// Metadata stored in a snapshot file next to the state.
#[derive(Serialize, Deserialize)]
struct Meta {
    last: Option<LogId>,
    membership: StoredMembership,
}

pub(crate) fn encode_meta(meta: &SnapshotMeta) -> Result<Vec<u8>, EncodeError> {
    encode("snapshot header", &Meta { last: meta.last_log_id, membership: meta.last_membership.clone() })
}

pub(crate) fn decode_meta(bytes: &[u8]) -> Result<SnapshotMeta, DecodeError> {
    let meta: Meta = decode("snapshot header", bytes)?;
    Ok(SnapshotMeta { last_log_id: meta.last, last_membership: meta.membership })
}
