//! Where an allocation's folders are.
//!
//! ```text
//! <data>/alloc/<allocation>/            closed to everybody but root
//!   alloc/{data,logs,tmp}               shared by the tasks; NOMAD_ALLOC_DIR
//!   <task>/{local,secrets,private,tmp}  one task's; NOMAD_TASK_DIR is local
//! <data>/alloc/.fetched/<allocation>.<task>.fetch    artifacts that came before it was the task's turn
//! <data>/alloc/<allocation>/<task>/image    what a task wrote into its image; gone when it ends
//! <data>/client/images                      images of containers
//! <data>/client/logs/<forwarder>.json       how far it has sent the logs
//! <data>/client/nix/<allocation>.<task>     what keeps the task's packages in the Nix store
//! <data>/client/shims/<allocation>.<task>   the records of the task's shim; with .fetch behind it, of what downloads for it
//! ```

use floe_model::AllocId;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

/// Where the logs are below an allocation's folder.
pub(crate) const LOGS: &str = "alloc/logs";

/// The longest task name that is used as it is; it names files and a cgroup.
const MAX_PLAIN_NAME: usize = 80;

/// A task's name as part of a file name: itself when it is harmless, else a digest of it.
pub(crate) fn file_name(task: &str) -> String {
    let harmless = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    if !task.is_empty() && task.len() <= MAX_PLAIN_NAME && task.bytes().all(harmless) {
        return task.to_owned();
    }
    let digest = Sha256::digest(task.as_bytes());
    // A dot keeps digests apart from names.
    digest.iter().take(16).fold("t.".to_owned(), |name, byte| format!("{name}{byte:02x}"))
}

/// The folders of a node.
#[derive(Clone, Debug)]
pub(crate) struct NodePaths {
    allocs: PathBuf,
    shims: PathBuf,
    images: PathBuf,
    packages: PathBuf,
    forwarders: PathBuf,
}

impl NodePaths {
    /// The records of CNI attachments.
    pub(crate) fn cni(&self) -> PathBuf {
        self.shims.with_file_name("cni")
    }

    /// The catalog's journal, and the files of the DNS standby.
    pub(crate) fn catalog(&self) -> PathBuf {
        self.shims.with_file_name("catalog")
    }

    /// Copies of image archives that are being loaded.
    pub(crate) fn staged_archives(&self) -> PathBuf {
        self.shims.with_file_name("archives")
    }

    /// The named volumes of a namespace.
    pub(crate) fn named_volumes(&self, namespace: &str) -> PathBuf {
        self.allocs.with_file_name("named_volumes").join(file_name(namespace))
    }

    pub(crate) fn new(data: &Path) -> Self {
        let own = |name: &str| data.join("client").join(name);
        Self { allocs: data.join("alloc"), shims: own("shims"), images: own("images"), packages: own("nix"), forwarders: own("logs") }
    }
    /// The folder of all allocations.
    pub(crate) fn allocs(&self) -> &Path {
        &self.allocs
    }
    /// Where artifacts are that came before it was their task's turn. They can only be moved within this folder: it may be a mount.
    pub(crate) fn fetched(&self) -> PathBuf {
        self.allocs.join(".fetched")
    }
    /// The folder of all shims' records.
    pub(crate) fn shims(&self) -> &Path {
        &self.shims
    }
    /// The folder of all images.
    pub(crate) fn images(&self) -> &Path {
        &self.images
    }
    /// The folder of what tasks have of the Nix store.
    pub(crate) fn packages(&self) -> &Path {
        &self.packages
    }
    /// The folder of what forwarders of logs remember.
    pub(crate) fn forwarders(&self) -> &Path {
        &self.forwarders
    }
    /// The folders of one allocation.
    pub(crate) fn alloc(&self, id: &AllocId) -> AllocPaths {
        AllocPaths { root: self.allocs.join(id.as_str()) }
    }
    /// The records of a task's shim.
    pub(crate) fn shim(&self, id: &AllocId, task: &str) -> PathBuf {
        self.shims.join(shim_id(id, task))
    }
}

/// What downloads for a task is called by the runtime. No task has such a name.
pub(crate) fn fetcher_id(id: &AllocId, task: &str) -> String {
    format!("{}.fetch", shim_id(id, task))
}

/// What a task is called by the runtime.
pub(crate) fn shim_id(id: &AllocId, task: &str) -> String {
    format!("{id}.{}", file_name(task))
}

/// The folders of one allocation.
#[derive(Clone, Debug)]
pub(crate) struct AllocPaths {
    pub(crate) root: PathBuf,
}

impl AllocPaths {
    pub(crate) fn shared(&self) -> PathBuf {
        self.root.join("alloc")
    }
    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join(LOGS)
    }
    pub(crate) fn task(&self, task: &str) -> PathBuf {
        // Validation keeps a task from being called "alloc".
        self.root.join(file_name(task))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_tasks_are_safe_and_distinct() {
        assert_eq!(file_name("web-1_x"), "web-1_x");
        for odd in ["", "a b", "..", "a/b", "ü", &"x".repeat(MAX_PLAIN_NAME + 1)] {
            let name = file_name(odd);
            assert!(name.starts_with("t.") && name.len() == 34, "{odd:?} {name}");
        }
        assert_ne!(file_name("a b"), file_name("a  b"));
        assert_eq!(file_name(&"x".repeat(MAX_PLAIN_NAME)).len(), MAX_PLAIN_NAME);
    }
}
