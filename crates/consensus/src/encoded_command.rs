//! Commands in serialized form. A command is encoded once by its proposer and decoded once on each server when it is applied. Performs no
//! I/O.
//!
//! The log and the RPCs carry the proposer's bytes unchanged and treat them as an opaque command.

use crate::codec::{self, DecodeError, EncodeError};
use bytes::Bytes;
use floe_state::{Command, Entry, Stamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A command together with its encoding, before the leader adds a timestamp and random seed.
#[derive(Clone, Debug)]
pub(crate) struct PreparedCommand {
    pub(crate) command: Command,
    pub(crate) bytes: Bytes,
}

impl PreparedCommand {
    pub(crate) fn new(mut command: Command) -> Result<Self, EncodeError> {
        let bytes = codec::encode_command(&mut command)?.into();
        Ok(Self { command, bytes })
    }

    /// Decodes a command forwarded by another server.
    pub(crate) fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self { command: codec::decode_forwarded(&bytes)?, bytes })
    }
}

/// An encoded command with the leader's timestamp and random seed: the payload of its log record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub(crate) struct EncodedCommand(Bytes);

impl EncodedCommand {
    pub(crate) fn new(stamp: Stamp, command: &PreparedCommand) -> Result<Self, EncodeError> {
        codec::command_record(stamp, &command.bytes).map(Self)
    }

    /// Wraps a log record's payload, or returns `None` if it is not a command.
    pub(crate) fn from_record(payload: &Bytes) -> Option<Self> {
        codec::is_command(payload).then(|| Self(payload.clone()))
    }

    /// The payload to store in the log.
    pub(crate) fn record(&self) -> Bytes {
        self.0.clone()
    }

    /// The size of the payload.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Decodes the command. `index` is its log index, used in errors.
    pub(crate) fn decode(&self, index: u64) -> Result<Entry, DecodeError> {
        codec::decode_command(index, &self.0)
    }
}

impl TryFrom<Bytes> for EncodedCommand {
    type Error = &'static str;
    fn try_from(payload: Bytes) -> Result<Self, &'static str> {
        Self::from_record(&payload).ok_or("a command entry does not contain a valid command")
    }
}

/// Required by openraft for its logging.
impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a command of {} bytes", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::Timestamp;

    fn command() -> Command {
        Command::RefuseAgent { id: "a".to_owned() }
    }

    #[test]
    fn encoding_matches_that_of_a_whole_entry() {
        let stamp = Stamp { now: Timestamp(-7), seed: (u64::MAX, 1) };
        let encoded = EncodedCommand::new(stamp, &PreparedCommand::new(command()).unwrap()).unwrap();
        let entry = Entry { stamp, command: command() };
        assert_eq!(encoded.record().split_first().unwrap().1, rmp_serde::to_vec_named(&entry).unwrap());
        assert_eq!(encoded.decode(1).unwrap(), entry);
    }

    #[test]
    fn allocations_are_packed_and_the_plain_form_still_decodes() {
        let task_states = [("t".to_owned(), floe_model::alloc::TaskState::default())].into();
        let report = Command::UpdateAllocs { updates: vec![floe_model::alloc::AllocUpdate { task_states, ..Default::default() }] };
        let [old, new] = [rmp_serde::to_vec_named(&report).unwrap().into(), PreparedCommand::new(report.clone()).unwrap().bytes];
        assert!(new.len() < old.len());
        assert_eq!([old, new].map(|bytes| PreparedCommand::from_bytes(bytes).unwrap().command), [report.clone(), report]);
    }

    #[test]
    fn record_overhead_covers_any_stamp() {
        let command = PreparedCommand::new(command()).unwrap();
        for (now, seed) in [(i64::MIN, (u64::MAX, u64::MAX)), (i64::MAX, (0, u64::MAX)), (0, (0, 0))] {
            let encoded = EncodedCommand::new(Stamp { now: Timestamp(now), seed }, &command).unwrap();
            assert!(encoded.record().len() <= command.bytes.len() + codec::RECORD_OVERHEAD);
        }
    }

    #[test]
    fn only_command_payloads_deserialize() {
        let encoded = EncodedCommand::new(Stamp::default(), &PreparedCommand::new(command()).unwrap()).unwrap();
        let sent = codec::encode("wish", &encoded).unwrap();
        assert_eq!(codec::decode::<EncodedCommand>("wish", &sent).unwrap(), encoded);
        for payload in [&[][..], &[0], &[2, 0x80]] {
            let sent = codec::encode("wish", &Bytes::copy_from_slice(payload)).unwrap();
            assert!(codec::decode::<EncodedCommand>("wish", &sent).is_err());
        }
    }
}
