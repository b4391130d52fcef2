//! The response of `/v1/operator/snapshot/status`.

use floe_model::{Timestamp, wire};

wire! {
    /// The scheduled snapshots in one storage target.
    pub struct SnapshotTargetStatus {
        /// The kind of storage.
        "Target" target: String,
        /// When the newest snapshot was saved.
        "LastSnapshotTime" last_snapshot_time: Option<Timestamp>,
        /// How many snapshots are retained.
        "Retained" retained: u64,
        /// Why the last attempt failed; empty if it succeeded.
        "Error" error: String,
    }
}
