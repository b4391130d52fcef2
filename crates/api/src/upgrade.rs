//! The state of an upgrade of the servers.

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
    }
}

impl UpgradeStatus {
    /// Whether all servers are upgraded, and the upgrade is not final yet.
    pub fn can_finalize(&self) -> bool {
        self.cluster_version < self.target_version && self.outdated_servers.is_empty()
    }
}
