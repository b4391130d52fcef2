//! Resource usage of allocations and hosts.

use super::{ApiClient, ApiError, escape};
use crate::node::{AllocResourceUsage, HostStats};

impl ApiClient {
    /// Reads the resource usage of an allocation's running tasks.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn alloc_usage(&self, alloc: &str) -> Result<AllocResourceUsage, ApiError> {
        Ok(self.get(&format!("/v1/client/allocation/{}/stats", escape(alloc)), &[]).await?.value)
    }

    /// Reads a node's host resource usage.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn host_usage(&self, node: &str) -> Result<HostStats, ApiError> {
        Ok(self.get("/v1/client/stats", &[("node_id", node.to_owned())]).await?.value)
    }
}
