//! Client state that persists across restarts: the node's identity, its allocations, task handles, networks, last reported statuses, and
//! host volumes.
//!
//! Every transaction is atomic, and durable when it returns. All methods block on disk I/O, so call them from a blocking thread. Values are
//! MessagePack with field names, so that later builds can add fields.

mod database;
mod error;

pub use error::LocalError;

use crate::DataDir;
use database::{Rows, Store};
use floe_model::alloc::AllocUpdate;
use floe_model::{AllocId, Allocation, NodeId, VolumeId};
use redb::StorageBackend;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, fmt, path::Path};

const IDENTITY: &str = "identity";
const ALLOCATIONS: &str = "allocations";
const TASK_HANDLES: &str = "task-handles";
const NETWORKS: &str = "networks";
const STATUSES: &str = "statuses";
const RENDERED: &str = "rendered";
const VOLUMES: &str = "volumes";
const METADATA: &str = "metadata";
/// All tables. [`Transaction::remove_allocation`] removes rows from the per-allocation ones.
const TABLES: [&str; 8] = [IDENTITY, ALLOCATIONS, TASK_HANDLES, NETWORKS, STATUSES, RENDERED, VOLUMES, METADATA];
/// Tables that may be missing from a database written by an older build.
const ADDED_TABLES: [&str; 3] = [RENDERED, VOLUMES, METADATA];

/// The node's identity. The secret is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The node's id.
    pub node_id: NodeId,
    /// The secret that authenticates the node.
    pub secret: String,
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

/// The client's local database.
#[derive(Debug)]
pub struct LocalState {
    store: Store,
}

impl LocalState {
    /// Opens or creates the database in the data directory, and verifies every record.
    ///
    /// # Errors
    /// If it cannot be opened, is in use, is corrupt, or was written by a newer build.
    pub fn open(data_dir: &DataDir) -> Result<Self, LocalError> {
        let path = data_dir.client()?.join("state.redb");
        Ok(Self { store: Store::open(&path, &TABLES, &ADDED_TABLES)? })
    }

    /// Opens the file at [`LocalState::path`] again. After a disk error, a database refuses all writes until it is dropped and reopened.
    ///
    /// # Errors
    /// As [`LocalState::open`], and when the file is missing.
    pub fn reopen(path: &Path) -> Result<Self, LocalError> {
        Ok(Self { store: Store::reopen(path, &TABLES, &ADDED_TABLES)? })
    }

    /// The database file.
    pub fn path(&self) -> &Path {
        self.store.path()
    }

    /// Opens the database on any storage backend, such as [`crate::fake_disk::Disk`].
    ///
    /// # Errors
    /// As [`LocalState::open`].
    pub fn open_on(disk: impl StorageBackend) -> Result<Self, LocalError> {
        Ok(Self { store: Store::open_on(disk, Path::new("state.redb"), &TABLES, &ADDED_TABLES)? })
    }

    /// Runs `change` in one durable transaction. If `change` or the disk fails, nothing is written.
    ///
    /// # Errors
    /// The error from `change`, or a disk failure.
    pub fn transaction<T, E: From<LocalError>>(&self, change: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>) -> Result<T, E> {
        self.store.write(|rows| change(&mut Transaction { rows }))
    }

    /// The node's identity, or `None` if it was never written.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub fn identity(&self) -> Result<Option<NodeIdentity>, LocalError> {
        self.store.get(IDENTITY, ("", ""))
    }

    /// Every allocation.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn allocations(&self) -> Result<Vec<Allocation>, LocalError> {
        Ok(self.store.all(ALLOCATIONS)?.into_iter().map(|(_, row)| row).collect())
    }

    /// Passes each allocation to `visit`, without holding all of them in memory.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn for_each_allocation(&self, visit: impl FnMut(Allocation)) -> Result<(), LocalError> {
        self.store.for_each(ALLOCATIONS, visit)
    }

    /// One allocation.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub fn allocation(&self, id: &AllocId) -> Result<Option<Allocation>, LocalError> {
        self.store.get(ALLOCATIONS, (id.as_str(), ""))
    }

    /// The handles for reattaching to an allocation's tasks, by task name.
    ///
    /// # Errors
    /// When a record cannot be read, or is not an `H`.
    pub fn task_handles<H: DeserializeOwned>(&self, id: &AllocId) -> Result<BTreeMap<String, H>, LocalError> {
        Ok(self.store.rows_with_prefix(TASK_HANDLES, id.as_str())?.into_iter().collect())
    }

    /// The network of an allocation.
    ///
    /// # Errors
    /// When the record cannot be read, or is not an `N`.
    pub fn network<N: DeserializeOwned>(&self, id: &AllocId) -> Result<Option<N>, LocalError> {
        self.store.get(NETWORKS, (id.as_str(), ""))
    }

    /// The networks of all allocations.
    ///
    /// # Errors
    /// When a record cannot be read, or is not an `N`.
    pub fn networks<N: DeserializeOwned>(&self) -> Result<BTreeMap<AllocId, N>, LocalError> {
        Ok(self.store.all(NETWORKS)?.into_iter().map(|(id, row)| (id.into(), row)).collect())
    }

    /// The rendered-template records of an allocation's tasks, by task name.
    ///
    /// # Errors
    /// When a record cannot be read, or is not an `R`.
    pub fn rendered<R: DeserializeOwned>(&self, id: &AllocId) -> Result<BTreeMap<String, R>, LocalError> {
        Ok(self.store.rows_with_prefix(RENDERED, id.as_str())?.into_iter().collect())
    }

    /// The host volumes that were created or registered on this node, by ID.
    ///
    /// # Errors
    /// When a record cannot be read, or is not a `V`.
    pub fn volumes<V: DeserializeOwned>(&self) -> Result<BTreeMap<VolumeId, V>, LocalError> {
        Ok(self.store.all(VOLUMES)?.into_iter().map(|(id, row)| (id.into(), row)).collect())
    }

    /// The node metadata that was set at runtime, if any.
    ///
    /// # Errors
    /// When the record cannot be read, or is not an `M`.
    pub fn metadata<M: DeserializeOwned>(&self) -> Result<Option<M>, LocalError> {
        self.store.get(METADATA, ("", ""))
    }

    /// The last reported status of one allocation.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub fn status(&self, id: &AllocId) -> Result<Option<AllocUpdate>, LocalError> {
        self.store.get(STATUSES, (id.as_str(), ""))
    }

    /// The last reported status of each allocation.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn statuses(&self) -> Result<BTreeMap<AllocId, AllocUpdate>, LocalError> {
        Ok(self.store.all(STATUSES)?.into_iter().map(|(id, row)| (id.into(), row)).collect())
    }
}

/// An atomic set of changes.
pub struct Transaction<'a> {
    rows: &'a mut Rows,
}

impl Transaction<'_> {
    /// Stores the node's identity.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn put_identity(&mut self, identity: &NodeIdentity) -> Result<(), LocalError> {
        self.rows.put(IDENTITY, ("", ""), identity)
    }

    /// Stores an allocation, replacing any previous version.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn put_allocation(&mut self, allocation: &Allocation) -> Result<(), LocalError> {
        self.rows.put(ALLOCATIONS, (allocation.id.as_str(), ""), allocation)
    }

    /// Removes an allocation with its task handles, network, status and rendered-template records.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn remove_allocation(&mut self, id: &AllocId) -> Result<(), LocalError> {
        [ALLOCATIONS, TASK_HANDLES, NETWORKS, STATUSES, RENDERED].into_iter().try_for_each(|table| self.rows.remove_all(table, id.as_str()))
    }

    /// Stores the handle for reattaching to a task.
    ///
    /// # Errors
    /// When the handle cannot be encoded or the disk fails.
    pub fn put_task_handle<H: Serialize>(&mut self, id: &AllocId, task: &str, handle: &H) -> Result<(), LocalError> {
        self.rows.put(TASK_HANDLES, (id.as_str(), task), handle)
    }

    /// Stores a task's rendered-template record.
    ///
    /// # Errors
    /// When the record cannot be encoded or the disk fails.
    pub fn put_rendered<R: Serialize>(&mut self, id: &AllocId, task: &str, record: &R) -> Result<(), LocalError> {
        self.rows.put(RENDERED, (id.as_str(), task), record)
    }

    /// Stores an allocation's network.
    ///
    /// # Errors
    /// When the network cannot be encoded or the disk fails.
    pub fn put_network<N: Serialize>(&mut self, id: &AllocId, network: &N) -> Result<(), LocalError> {
        self.rows.put(NETWORKS, (id.as_str(), ""), network)
    }

    /// Removes an allocation's network.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn remove_network(&mut self, id: &AllocId) -> Result<(), LocalError> {
        self.rows.remove(NETWORKS, (id.as_str(), ""))
    }

    /// Stores a host volume.
    ///
    /// # Errors
    /// When the volume cannot be encoded or the disk fails.
    pub fn put_volume<V: Serialize>(&mut self, id: &VolumeId, volume: &V) -> Result<(), LocalError> {
        self.rows.put(VOLUMES, (id.as_str(), ""), volume)
    }

    /// Removes a host volume.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn remove_volume(&mut self, id: &VolumeId) -> Result<(), LocalError> {
        self.rows.remove(VOLUMES, (id.as_str(), ""))
    }

    /// Stores the node metadata that was set at runtime.
    ///
    /// # Errors
    /// When it cannot be encoded or the disk fails.
    pub fn put_metadata<M: Serialize>(&mut self, metadata: &M) -> Result<(), LocalError> {
        self.rows.put(METADATA, ("", ""), metadata)
    }

    /// Stores an allocation's reported status.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn put_status(&mut self, status: &AllocUpdate) -> Result<(), LocalError> {
        self.rows.put(STATUSES, (status.id.as_str(), ""), status)
    }
}
