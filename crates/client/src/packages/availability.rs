//! Finds out whether a task could get a store path, without fetching it.

use super::{Packages, RUN_OPTIONS};
use floe_api::node::NodeError;
use floe_model::upload::find_store_paths;
use floe_node::subprocess;
use tokio::{process::Command, sync::Semaphore};

/// Limits concurrent checks. They have their own permits, because Nix calls back for a lookup.
static PERMITS: Semaphore = Semaphore::const_new(4);

impl Packages {
    /// Whether the store or a binary cache has the path with this base name.
    pub(crate) async fn can_fetch(&self, name: &str) -> Result<bool, NodeError> {
        let path = format!("{}/{name}", self.store);
        if !find_store_paths(&self.store, &path).eq([path.as_str()]) {
            return Err(NodeError::NotFound(format!("{path:?} is not a store path")));
        }
        let _permit = PERMITS.acquire().await;
        let mut realise = Command::new(self.bin_dir.join("nix-store"));
        realise.args(["--option", "narinfo-cache-negative-ttl", "0", "--option", "download-attempts", "1"]);
        // A dry run checks no signatures, and what a switch copies to another node has none.
        if self.peer_cache.ends_with("trusted=true") {
            realise.args(["--option", "extra-substituters", &self.peer_cache]);
        }
        realise.args(["--realise", "--dry-run", &path]);
        let finished = subprocess::run(realise, RUN_OPTIONS, |_| {}).await;
        let finished = finished.map_err(|error| NodeError::Failed(format!("run nix-store: {error}")))?;
        if !finished.success {
            return Err(NodeError::Failed(super::PackageError::from_stderr(&finished.stderr).to_string()));
        }
        // Nix reports this in no other way.
        Ok(!finished.stderr.contains("don't know how to build these paths"))
    }
}
