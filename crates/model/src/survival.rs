//! What the loss of one machine would cost.

use crate::{JobId, Namespace, NodeId, Timestamp};

/// The key in the `meta` of a job or group that says whether the leader moves instances apart that share a node.
pub const SPREAD_KEY: &str = "floe.spread";

string_enum! {
    /// How long visitors get no response, from best to worst.
    #[non_exhaustive]
    pub enum Outage {
        None = "none",
        Failover = "failover",
        Restart = "restart",
        Partial = "partial",
        Indefinite = "indefinite",
    }
}

wire! {
    /// What would happen if a machine died now.
    #[non_exhaustive]
    pub struct MachineLoss {
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
        /// Whether the other servers would have no quorum, so that nothing is rescheduled.
        "LosesQuorum" loses_quorum: bool,
        /// What happens to the way to all sites.
        "Ingress" ingress: Effect,
        /// The sites that stop, even for the visitors who reach a working ingress node.
        "Sites" sites: Vec<SiteLoss>,
        /// The volumes on it that jobs write.
        "Volumes" volumes: Vec<VolumeLoss>,
    }

    /// An outage, with its cause and what would prevent it.
    #[non_exhaustive]
    pub struct Effect {
        /// `failover` lasts until the floating IP has moved, and `restart` until an instance has started elsewhere. `partial` and
        /// `indefinite` last until the machine returns or a person acts, for some visitors or for all.
        "Outage" outage: Outage,
        /// For `failover` and `restart`, how long the servers may take to notice. The move or the start comes on top.
        "Seconds" seconds: u64,
        "Cause" cause: String,
        "Remedy" remedy: String,
    }

    /// A site that stops.
    #[non_exhaustive]
    pub struct SiteLoss {
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "Hostnames" hostnames: Vec<String>,
        "Effect" effect: Effect,
    }

    /// A volume that would have to be restored.
    #[non_exhaustive]
    pub struct VolumeLoss {
        "Namespace" namespace: Namespace,
        "Name" name: String,
        "JobIDs" job_ids: Vec<JobId>,
        /// The writes since then are at risk; all of them if it is unset.
        "LastBackupTime" last_backup_time: Timestamp,
    }
}

impl Effect {
    /// An effect with all of its fields.
    pub fn new(outage: Outage, seconds: u64, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { outage, seconds, cause: cause.into(), remedy: remedy.into() }
    }
}
