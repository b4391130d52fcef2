//! The on-disk encoding of a log entry.

use crate::frame;
use bytes::Bytes;

/// An entry's position: its index, and the term of the leader that created it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Position {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
}

impl Position {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.term.to_be_bytes(), self.index.to_be_bytes()].concat()
    }
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (term, rest) = bytes.split_first_chunk::<8>()?;
        let index: &[u8; 8] = rest.try_into().ok()?;
        Some(Self { term: u64::from_be_bytes(*term), index: u64::from_be_bytes(*index) })
    }
}

/// A log entry with an opaque payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The entry's term and index.
    pub position: Position,
    /// The entry's content.
    pub payload: Bytes,
}

/// Size of the checksum and the term.
const HEADER_BYTES: usize = frame::HEADER_BYTES + 8;

impl LogRecord {
    /// The entry's index.
    pub fn index(&self) -> u64 {
        self.position.index
    }
    /// The encoded size, also used for memory accounting.
    pub(crate) fn bytes(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }
    /// Writes the checksum, term and payload to `out`, which must be [`LogRecord::bytes`] bytes long.
    pub(crate) fn write(&self, out: &mut [u8]) {
        let term = self.position.term.to_be_bytes();
        let sum = frame::checksum(&self.position.index.to_be_bytes(), &[&term, &self.payload]);
        let Some((to_sum, rest)) = out.split_first_chunk_mut() else { return };
        let Some((to_term, to_payload)) = rest.split_first_chunk_mut() else { return };
        (*to_sum, *to_term) = (sum, term);
        to_payload.copy_from_slice(&self.payload);
    }
    /// Decodes the output of [`LogRecord::write`] for the entry at `index`. Returns `None` if it is corrupt.
    pub(crate) fn read(index: u64, bytes: &[u8]) -> Option<Self> {
        let (position, payload) = verify(index, bytes)?;
        Some(Self { position, payload: Bytes::copy_from_slice(payload) })
    }
    /// As [`LogRecord::read`], but returns only the position.
    pub(crate) fn check(index: u64, bytes: &[u8]) -> Option<Position> {
        verify(index, bytes).map(|(position, _)| position)
    }
}

fn verify(index: u64, bytes: &[u8]) -> Option<(Position, &[u8])> {
    let body = frame::decode(&index.to_be_bytes(), bytes)?;
    let (term, payload) = body.split_first_chunk::<8>()?;
    Some((Position { term: u64::from_be_bytes(*term), index }, payload))
}
