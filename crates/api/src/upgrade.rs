//! The state of an upgrade.

use crate::types::VolumeLocation;
use floe_model::Namespace;

floe_model::wire! {
    /// The cluster version, and the versions that the servers support.
    #[non_exhaustive]
    pub struct UpgradeStatus {
        /// The format of the cluster's data. A server can be rolled back to any release that supports it.
        "ClusterVersion" cluster_version: u32,
        /// The highest version that any server supports. The upgrade is final once the cluster has it.
        "TargetVersion" target_version: u32,
        /// The names of the servers that do not support the target version.
        "OutdatedServers" outdated_servers: Vec<String>,
        /// The names of the nodes whose client runs an earlier release than the server that responds.
        "OutdatedClients" outdated_clients: Vec<String>,
        /// What the cluster keeps from an earlier version until its operator acts, each with the action.
        "Warnings" warnings: Vec<String>,
        /// The volumes without a `backup` block, which are backed up once the upgrade is final. It has those that the token may list.
        "JoiningVolumes" joining_volumes: Vec<JoiningVolume>,
        /// The connections that are refused once the upgrade is final. It has those of the namespaces whose jobs the token may read.
        "RefusedConnections" refused_connections: Vec<RefusedConnection>,
    }

    /// A connection that a node has seen, or that a job's settings suggest.
    #[non_exhaustive]
    pub struct RefusedConnection {
        /// The caller's namespace; empty for a public address outside the cluster.
        "From" from: Namespace,
        /// The namespace of the job that is called; empty if the destination is not a task's.
        "Namespace" namespace: Namespace,
        /// That job.
        "JobID" job_id: floe_model::JobId,
        /// Its service or port, or else the address.
        "Destination" destination: String,
        /// How to allow it.
        "Remedy" remedy: String,
    }

    /// A volume that is backed up by default once the upgrade is final.
    #[non_exhaustive]
    pub struct JoiningVolume {
        /// The namespace of its job.
        "Namespace" namespace: Namespace,
        /// The volume and its node.
        "Volume" volume: VolumeLocation,
        /// A job that writes it.
        "JobID" job_id: floe_model::JobId,
        /// Its size; `null` if it has not been measured yet.
        "SizeBytes" size_bytes: Option<u64>,
    }

}

impl UpgradeStatus {
    /// Whether all servers are upgraded, and the upgrade is not final yet.
    pub fn can_finalize(&self) -> bool {
        self.cluster_version < self.target_version && self.outdated_servers.is_empty()
    }
}
