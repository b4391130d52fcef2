//! Archive metadata.

use super::{ArchiveError, MAX_INDEX};
use crate::{Digest, State, digest::DIGEST_VERSION};
use floe_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The metadata of an archive that cannot be derived from the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The ID of the source cluster.
    pub cluster_id: String,
    /// The Raft term at creation.
    pub term: u64,
    /// The creation time.
    pub created: Timestamp,
    /// The version of the build that wrote the archive.
    pub floe_version: String,
    /// The IDs of the cluster's servers. A cluster that is recovered without them revokes them.
    pub servers: Vec<String>,
    /// Whether potential secrets were removed.
    pub redacted: bool,
}

/// The metadata stored in an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    /// The ID of the source cluster.
    pub cluster_id: String,
    /// The index of the last applied entry.
    pub index: u64,
    /// The Raft term at creation.
    pub term: u64,
    /// The creation time.
    pub created: Timestamp,
    /// The version of the build that wrote the archive.
    pub floe_version: String,
    /// The IDs of the cluster's servers.
    pub servers: Vec<String>,
    /// The source cluster's version.
    pub cluster_version: u32,
    /// The row count of each table.
    pub counts: BTreeMap<String, u64>,
    /// The content digest, which a restore preserves.
    pub digest: Digest,
    /// The digest version: [`DIGEST_VERSION`] of the build that wrote the archive.
    pub digest_form: String,
    /// The uncompressed body size.
    pub body_bytes: u64,
    /// Whether potential secrets were removed. A redacted archive is meant for inspection, not for restoring.
    pub redacted: bool,
}

impl Metadata {
    pub(super) fn of(state: &State, origin: Origin, body_bytes: u64) -> Self {
        Self {
            cluster_id: origin.cluster_id,
            index: state.index(),
            term: origin.term,
            created: origin.created,
            floe_version: origin.floe_version,
            servers: origin.servers,
            cluster_version: state.cluster_version(),
            counts: state.counts(),
            digest: state.content_digest(),
            digest_form: DIGEST_VERSION.to_owned(),
            body_bytes,
            redacted: origin.redacted,
        }
    }

    /// The origin to use when re-encoding this archive.
    pub fn origin(&self) -> Origin {
        Origin {
            cluster_id: self.cluster_id.clone(),
            term: self.term,
            created: self.created,
            floe_version: self.floe_version.clone(),
            servers: self.servers.clone(),
            redacted: self.redacted,
        }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("invariant: numbers and texts encode, and writing to memory does not fail")
    }

    /// Checks that the metadata matches the state.
    pub(super) fn check(&self, state: &State) -> Result<(), ArchiveError> {
        if state.index() > MAX_INDEX || state.max_modify_index() > state.index() {
            return Err(ArchiveError::Damaged("its indexes make no sense"));
        }
        check_field("index", self.index, state.index())?;
        check_field("cluster version", self.cluster_version, state.cluster_version())?;
        let found = state.counts();
        for table in self.counts.keys().chain(found.keys()) {
            // A table that the writer did not know counts as empty.
            let rows = |counts: &BTreeMap<String, u64>| format!("{} {table}", counts.get(table).copied().unwrap_or(0));
            check_field("number of rows", rows(&self.counts), rows(&found))?;
        }
        Ok(())
    }
}

pub(super) fn check_field<T: PartialEq + ToString>(field: &'static str, claimed: T, found: T) -> Result<(), ArchiveError> {
    if claimed == found {
        Ok(())
    } else {
        Err(ArchiveError::MetadataMismatch { field, claimed: claimed.to_string(), found: found.to_string() })
    }
}
