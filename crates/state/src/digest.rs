//! 128-bit state digests. Two servers with the same rows have the same digest, regardless of their history.
//!
//! Each table keeps the sum of its row hashes ([`crate::table::Rows`]), so the cost is proportional to the changes rather than the size of
//! the state, and insertion order does not matter. The digest detects memory faults, disk faults and bugs. It does not resist deliberately
//! constructed collisions.

use crate::state::State;
use floe_model::msgpack::pack;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

/// Identifies how rows are hashed. Digests are comparable only if their versions match: another release may encode a row differently, for
/// example with an additional field. The prefix does not follow floe's version, so that releases with the same encoding check each other.
pub const DIGEST_VERSION: &str = "0.1.0/5";

/// The initial buffer size. Most rows are smaller.
const ROW_BYTES: usize = 4096;

/// A 128-bit hash of a table or a state. Displayed as 32 hex digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Digest(u128);

impl Digest {
    /// Hashes a value in its snapshot encoding: MessagePack with field names.
    pub fn of(value: &impl Serialize) -> Self {
        let mut bytes = Vec::with_capacity(ROW_BYTES);
        pack(value, &mut bytes);
        Self(XxHash3_128::oneshot(&bytes))
    }

    /// Hashes raw bytes.
    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self(XxHash3_128::oneshot(bytes))
    }

    pub(crate) fn plus(self, row: Digest) -> Self {
        Self(self.0.wrapping_add(row.0))
    }

    pub(crate) fn minus(self, row: Digest) -> Self {
        Self(self.0.wrapping_sub(row.0))
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<(u64, u64)> for Digest {
    fn from((high, low): (u64, u64)) -> Self {
        Self(u128::from(high) << 64 | u128::from(low))
    }
}

impl From<Digest> for (u64, u64) {
    #[allow(clippy::cast_possible_truncation, reason = "splits the value into its two 64-bit halves")]
    fn from(digest: Digest) -> Self {
        ((digest.0 >> 64) as u64, digest.0 as u64)
    }
}

impl State {
    /// The digest of the whole replicated state, including the index and the table indexes. Servers at the same index have the same digest.
    /// The cost does not depend on the size of the state.
    pub fn digest(&self) -> Digest {
        let staging = self.staging.as_ref().map(|s| (&s.id, s.total, s.staged(), s.touched));
        let indexes = (self.log_index, self.offset, self.stored_table_indexes());
        Digest::of(&(indexes, self.cluster_version, &self.restored, staging, self.table_digests()))
    }

    /// The name and digest of each table, always in the same order. Tables introduced after cluster version 12 are left out while empty.
    pub fn table_digests(&self) -> Vec<(&'static str, Digest)> {
        self.listed_tables().map(|(table, rows)| (table.name, rows.checksum())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_round_trips() {
        let digest = Digest::of(&("a", 1));
        assert_ne!(digest, Digest::of(&("a", 2)));
        let bytes = rmp_serde::to_vec(&digest).expect("encode");
        assert_eq!(rmp_serde::from_slice::<Digest>(&bytes).expect("decode"), digest);
        assert_eq!(digest.to_string().len(), 32);
        assert_eq!(Digest::default().plus(digest).minus(digest), Digest::default());
    }
}
