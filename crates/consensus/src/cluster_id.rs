//! Identifies the cluster that a log or an RPC belongs to.

use crate::ServerId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;

/// Number of hash bytes in an ID, enough to rule out accidental collisions.
const ID_BYTES: usize = 16;

/// A cluster ID: the hash of the initial servers' IDs. Servers that bootstrap together derive the same ID without communicating, and
/// unrelated clusters never do. The ID stays the same after all initial servers are gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(String);

impl ClusterId {
    /// Derives the ID from the initial servers, which must be distinct and in order.
    pub(crate) fn from_servers<'a>(servers: impl Iterator<Item = &'a ServerId>) -> Self {
        let mut hasher = Sha256::new();
        for id in servers {
            // The length prefix distinguishes ["ab"] from ["a", "b"].
            hasher.update((id.as_str().len() as u64).to_be_bytes());
            hasher.update(id.as_str());
        }
        Self(hex::encode(hasher.finalize().split_at(ID_BYTES).0))
    }

    /// The ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for ClusterId {
    fn from(id: String) -> Self {
        Self(id)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_initial_servers_yield_different_ids() {
        let cluster_id =
            |ids: &[&str]| ClusterId::from_servers(ids.iter().map(|id| ServerId::from((*id).to_owned())).collect::<Vec<_>>().iter());
        assert_eq!(cluster_id(&["a", "b"]), cluster_id(&["a", "b"]));
        assert_ne!(cluster_id(&["a", "b"]), cluster_id(&["ab"]));
        assert_ne!(cluster_id(&["a", "b"]), cluster_id(&["a"]));
        assert_eq!(cluster_id(&["a"]).as_str().len(), 2 * ID_BYTES);
    }
}
