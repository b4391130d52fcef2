//! The layout of the client's directories.
//!
//! ```text
//! <data>/alloc/<allocation>/            accessible only to root
//!   alloc/{data,logs,tmp}               shared by the tasks; NOMAD_ALLOC_DIR
//!   <task>/{local,secrets,private,tmp}  per task; NOMAD_TASK_DIR is local
//! <data>/alloc/.fetched/<allocation>.<task>.fetch    prefetched artifacts
//! <data>/alloc/.shares/<allocation>.<digest>         mount points of NFS and CIFS shares
//! <data>/alloc/<allocation>/<task>/image    the image's writable layer; removed at cleanup
//! <data>/client/closures                    the store paths of uploaded closures
//! <data>/client/collected/<allocation>      why the allocation's directory was garbage-collected
//! <data>/client/images                      container images
//! <data>/client/kept/<allocation>.<task>    a link for each named volume that has taken the place of a VOLUME of the task's image
//! <data>/client/logs/<forwarder>.json       the forwarder's position in the logs
//! <data>/client/nix/<allocation>.<task>     the Nix GC roots of the task's packages
//! <data>/client/requests                    the request log, copied from Caddy's spool
//! <data>/client/revoked.<node>              exists if the servers have refused that node ID as revoked
//! <data>/client/shims/<allocation>.<task>   the records of the task's shim; with the suffix .fetch, of its artifact fetcher
//! ```

use floe_model::AllocId;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

/// The log directory, relative to the allocation directory.
pub const LOGS: &str = "alloc/logs";

/// The longest task name that is used verbatim in file and cgroup names.
const MAX_PLAIN_NAME: usize = 80;

/// A task's name for use in file names: the name itself if it is safe, otherwise its digest.
pub fn file_name(task: &str) -> String {
    let is_safe = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    if !task.is_empty() && task.len() <= MAX_PLAIN_NAME && task.bytes().all(is_safe) {
        return task.to_owned();
    }
    let digest = Sha256::digest(task.as_bytes());
    // The dot prevents collisions with verbatim names.
    format!("t.{:.32}", hex::encode(digest))
}

/// The node's directories.
#[derive(Clone, Debug)]
pub struct NodePaths {
    allocs: PathBuf,
    shims: PathBuf,
    images: PathBuf,
    packages: PathBuf,
    forwarders: PathBuf,
}

impl NodePaths {
    /// The directory of CNI attachment records.
    pub fn cni(&self) -> PathBuf {
        self.shims.with_file_name("cni")
    }

    /// The file of the usage history.
    pub fn history(&self) -> PathBuf {
        self.shims.with_file_name("history.redb")
    }

    /// The directory of the service catalog's journal and the standby DNS process's files.
    pub fn catalog(&self) -> PathBuf {
        self.shims.with_file_name("catalog")
    }

    /// The directory to which the request log is copied from Caddy's spool.
    pub fn requests(&self) -> PathBuf {
        self.shims.with_file_name("requests")
    }

    /// The empty file that says that this node ID is revoked.
    pub fn revocation(&self, node: &floe_model::NodeId) -> PathBuf {
        self.shims.with_file_name(format!("revoked.{node}"))
    }

    /// The unpacked store paths of uploaded closures.
    pub fn closures(&self) -> PathBuf {
        self.shims.with_file_name("closures")
    }

    /// Copies of image archives that are being loaded.
    pub fn staged_archives(&self) -> PathBuf {
        self.shims.with_file_name("archives")
    }

    /// The file that says why an allocation's directory was garbage-collected.
    pub fn gc_reason(&self, id: &AllocId) -> PathBuf {
        self.shims.with_file_name("collected").join(id.as_str())
    }

    /// The named volumes of a namespace.
    pub fn named_volumes(&self, namespace: &str) -> PathBuf {
        self.allocs.with_file_name("named_volumes").join(file_name(namespace))
    }

    /// The agent's data directory.
    pub fn data_dir(&self) -> &Path {
        self.allocs.parent().unwrap_or(&self.allocs)
    }

    /// The layout below the agent's data directory.
    pub fn new(data: &Path) -> Self {
        let client_dir = |name: &str| data.join("client").join(name);
        Self {
            allocs: data.join("alloc"),
            shims: client_dir("shims"),
            images: client_dir("images"),
            packages: client_dir("nix"),
            forwarders: client_dir("logs"),
        }
    }
    /// The parent of all allocation directories.
    pub fn allocs(&self) -> &Path {
        &self.allocs
    }
    /// Prefetched artifacts. They are inside the allocations directory, which may be a mount, so that they can be moved by renaming.
    pub fn prefetched(&self) -> PathBuf {
        self.allocs.join(".fetched")
    }
    /// The mount points of network volumes. They are outside the allocations' own directories, which are measured and deleted.
    pub fn shares(&self) -> PathBuf {
        self.allocs.join(".shares")
    }
    /// The directory of shim records.
    pub fn shims(&self) -> &Path {
        &self.shims
    }
    /// The image store.
    pub fn images(&self) -> &Path {
        &self.images
    }
    /// The directory of the tasks' Nix GC roots.
    pub fn packages(&self) -> &Path {
        &self.packages
    }
    /// The state directory of the log forwarders.
    pub fn forwarders(&self) -> &Path {
        &self.forwarders
    }
    /// The directories of one allocation.
    pub fn alloc(&self, id: &AllocId) -> AllocPaths {
        AllocPaths { root: self.allocs.join(id.as_str()) }
    }
    /// The record of the named volumes that a task has at the paths of its image's own. A job can write to its allocation's directory.
    pub fn kept_volumes(&self, id: &AllocId, task: &str) -> PathBuf {
        self.shims.with_file_name("kept").join(shim_id(id, task))
    }
    /// The record directory of a task's shim.
    pub fn shim(&self, id: &AllocId, task: &str) -> PathBuf {
        self.shims.join(shim_id(id, task))
    }
}

/// The runtime ID of a task's artifact fetcher. It cannot collide with a task's ID.
pub fn fetcher_id(id: &AllocId, task: &str) -> String {
    format!("{}.fetch", shim_id(id, task))
}

/// The runtime ID of a task.
pub fn shim_id(id: &AllocId, task: &str) -> String {
    format!("{id}.{}", file_name(task))
}

/// The directories of one allocation.
#[derive(Clone, Debug)]
pub struct AllocPaths {
    /// The allocation directory.
    pub root: PathBuf,
}

impl AllocPaths {
    /// The directory that its tasks share.
    pub fn shared(&self) -> PathBuf {
        self.root.join("alloc")
    }
    /// The directory of its tasks' log files.
    pub fn logs(&self) -> PathBuf {
        self.root.join(LOGS)
    }
    /// A task's own directory.
    pub fn task(&self, task: &str) -> PathBuf {
        // Validation rejects tasks named "alloc".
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
