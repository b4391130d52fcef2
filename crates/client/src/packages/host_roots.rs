//! GC roots for the store paths behind the host directories that a task sees. On NixOS a container keeps using the system generation that
//! was current when it started. Without these roots, the first garbage collection after a switch to a new generation would remove its
//! executables and CA bundle.

use super::{PackageError, Packages, blocking, run_nix};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::process::Command;

/// How long a task's start waits for its GC roots to be added.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Packages {
    /// Adds GC roots for the store paths that these host paths resolve to, until `owner` is released. Nix is not called if there are none.
    pub(crate) async fn add_host_roots(&self, owner: &str, host_paths: Vec<PathBuf>) -> Result<(), PackageError> {
        let (store, dir) = (PathBuf::from(&self.store), self.dir.join(owner));
        let root = dir.join("host");
        let paths = blocking(move || {
            let paths: BTreeSet<PathBuf> = host_paths.iter().filter_map(|path| store_path(&store, path)).collect();
            if !paths.is_empty() {
                let created = floe_os::create_private_dir(&dir);
                created.map_err(|source| PackageError::Io { operation: format!("create {}", dir.display()), source })?;
            }
            Ok(paths)
        })
        .await?;
        if paths.is_empty() {
            return Ok(());
        }
        let mut command = Command::new(self.bin_dir.join("nix-store"));
        command.args(["--option", "substitute", "false", "--realise", "--add-root"]).arg(root).args(paths);
        let added = tokio::time::timeout(TIMEOUT, run_nix(command, |_| {})).await;
        added.map_err(|elapsed| PackageError::Io { operation: "run nix-store".to_owned(), source: elapsed.into() })?.map(drop)
    }
}

/// The store path that contains what `path` resolves to.
fn store_path(store: &Path, path: &Path) -> Option<PathBuf> {
    Some(store.join(path.canonicalize().ok()?.strip_prefix(store).ok()?.iter().next()?))
}
