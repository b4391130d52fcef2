//! Creates, registers, persists and removes dynamic host volumes on this node.
//!
//! An operation runs to completion even if its caller goes away. A volume's record is written before the volume is advertised, and deleted
//! after its directory, so repeating the request recovers from a crash in between.

use super::{DynamicVolume, Ledger, VolumeDirs, manifest, mkdir, plugin};
use floe_api::node::{MadeHostVolume, NodeError};
use floe_model::{HostVolume, NodeId, VolumeId, host_volume::MKDIR};
use floe_node::crash;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::watch;

/// Durable storage for the records of dynamic volumes.
pub trait VolumeStore: Send + Sync {
    /// Removes and adds records in one transaction.
    fn write(&self, removed: Vec<VolumeId>, added: Option<DynamicVolume>) -> BoxFuture<'_, Result<(), String>>;
}

/// Creates and removes volumes, allowing one request per volume at a time.
pub struct Provisioner {
    /// Where volumes and their plugins are.
    pub dirs: VolumeDirs,
    node_id: NodeId,
    volume_set: watch::Sender<Arc<super::VolumeSet>>,
    store: Box<dyn VolumeStore>,
    ledger: Arc<Ledger>,
    busy: Mutex<BTreeSet<VolumeId>>,
}

/// Exclusive access to one volume, released on drop.
struct VolumeLock<'a>(&'a Provisioner, VolumeId);

impl Drop for VolumeLock<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().remove(&self.1);
    }
}

impl Provisioner {
    /// Creates a provisioner, which publishes each change in `volume_set` after `store` has persisted it.
    pub fn new(
        dirs: VolumeDirs,
        node_id: NodeId,
        volume_set: watch::Sender<Arc<super::VolumeSet>>,
        store: Box<dyn VolumeStore>,
        ledger: Arc<Ledger>,
    ) -> Self {
        Self { dirs, node_id, volume_set, store, ledger, busy: Mutex::default() }
    }

    fn lock(&self, id: &VolumeId) -> Result<VolumeLock<'_>, NodeError> {
        let is_free = self.busy.lock().insert(id.clone());
        let busy = || NodeError::Busy(format!("volume {id:?} is being created or removed by another request: try again when that is done"));
        is_free.then(|| VolumeLock(self, id.clone())).ok_or_else(busy)
    }
}

/// Creates a volume, or registers the directory that it names, and makes it available to tasks.
pub async fn create(provisioner: Arc<Provisioner>, volume: HostVolume) -> Result<MadeHostVolume, NodeError> {
    run_detached(async move {
        let _guard = provisioner.lock(&volume.id)?;
        let dirs = &provisioner.dirs;
        let (path, capacity_bytes) = match volume.plugin_id.as_str() {
            "" => (check_registrable(dirs, Path::new(&volume.host_path))?, volume.capacity_bytes),
            MKDIR => {
                let (volumes, request) = (dirs.volumes.clone(), volume.clone());
                (blocking(move || mkdir::create(&volumes, request.id.as_str(), &request.parameters)).await?, 0)
            }
            _ => {
                let created = plugin::create(dirs, &volume).await.map_err(NodeError::Failed)?;
                (PathBuf::from(created.path), created.bytes)
            }
        };
        crash::point("volume: made");
        let record = DynamicVolume { id: volume.id.clone(), name: volume.name.clone(), path };
        let host_path = record.path.display().to_string();
        if let Err(failure) = publish(&provisioner, record).await {
            // Roll back a newly created volume, which no task has used yet.
            if volume.host_path.is_empty()
                && let Err(error) = destroy(dirs, &HostVolume { host_path, ..volume.clone() }).await
            {
                tracing::warn!(volume = %volume.id, %error, "failed to remove an unusable volume");
            }
            return Err(failure);
        }
        provisioner.ledger.note_created(&HostVolume { capacity_bytes, ..volume });
        update_manifest(&provisioner).await;
        Ok(MadeHostVolume { host_path, capacity_bytes })
    })
    .await
}

/// Removes a volume and stops advertising it. The directory of a registered volume is kept.
pub async fn remove(provisioner: Arc<Provisioner>, volume: HostVolume) -> Result<(), NodeError> {
    run_detached(async move {
        let _guard = provisioner.lock(&volume.id)?;
        destroy(&provisioner.dirs, &volume).await?;
        crash::point("volume: removed");
        persist(&provisioner, vec![volume.id.clone()], None).await?;
        crash::point("volume: forgotten");
        provisioner.volume_set.send_modify(|volume_set| _ = Arc::make_mut(volume_set).dynamic.remove(&volume.id));
        update_manifest(&provisioner).await;
        Ok(())
    })
    .await
}

async fn destroy(dirs: &VolumeDirs, volume: &HostVolume) -> Result<(), NodeError> {
    match volume.plugin_id.as_str() {
        "" => Ok(()),
        MKDIR => {
            let (volumes, id) = (dirs.volumes.clone(), volume.id.clone());
            blocking(move || mkdir::remove(&volumes, id.as_str())).await
        }
        _ => plugin::delete(dirs, volume).await.map_err(NodeError::Failed),
    }
}

/// Runs `work` in its own task, so that it completes even if the caller is cancelled.
async fn run_detached<T: Send + 'static>(work: impl Future<Output = Result<T, NodeError>> + Send + 'static) -> Result<T, NodeError> {
    floe_node::spawn(work).await.unwrap_or_else(|error| Err(NodeError::Failed(error.to_string())))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, NodeError> {
    floe_node::spawn_blocking(work).await.map_err(|e| e.to_string()).flatten().map_err(NodeError::Failed)
}

/// Allows registering only a directory that the operator put in the volumes directory. Otherwise an API user could register any host
/// directory and mount it into a task.
fn check_registrable(dirs: &VolumeDirs, path: &Path) -> Result<PathBuf, NodeError> {
    if dirs.is_in_volumes_dir(path) {
        return Ok(path.to_owned());
    }
    Err(NodeError::Invalid(format!(
        "{} cannot be registered: this node only allows directories below {} (client.host_volumes_dir); declare others in its \
         configuration (client.host_volume)",
        path.display(),
        dirs.volumes.display()
    )))
}

/// Checks the volume's directory, persists the volume and makes it available to tasks.
async fn publish(provisioner: &Provisioner, volume: DynamicVolume) -> Result<(), NodeError> {
    let (dirs, path) = (provisioner.dirs.clone(), volume.path.clone());
    let stored = dirs.to_stored(&volume);
    blocking(move || dirs.check(&path)).await?;
    // Drop any other volume with the same name. The servers keep names unique, so they must have deleted it.
    let known = provisioner.volume_set.borrow().dynamic.clone();
    let stale: Vec<VolumeId> = known.into_values().filter(|v| v.name == volume.name && v.id != volume.id).map(|v| v.id).collect();
    persist(provisioner, stale.clone(), Some(stored)).await?;
    crash::point("volume: remembered");
    provisioner.volume_set.send_modify(|volume_set| {
        let dynamic = &mut Arc::make_mut(volume_set).dynamic;
        dynamic.retain(|id, _| !stale.contains(id));
        dynamic.insert(volume.id.clone(), volume);
    });
    Ok(())
}

async fn persist(provisioner: &Provisioner, removed: Vec<VolumeId>, added: Option<DynamicVolume>) -> Result<(), NodeError> {
    provisioner.store.write(removed, added).await.map_err(|e| NodeError::Failed(format!("persist the volume: {e}")))
}

/// Writes the node's current dynamic volumes to the manifest.
async fn update_manifest(provisioner: &Arc<Provisioner>) {
    /// Keeps an older list from overwriting a newer one.
    static WRITER: Mutex<()> = Mutex::new(());
    let provisioner = provisioner.clone();
    let save = move || {
        let _writer = WRITER.lock();
        let dirs = &provisioner.dirs;
        let volumes = provisioner.volume_set.borrow().dynamic.values().map(|volume| dirs.to_stored(volume)).collect();
        manifest::Manifest { node_id: provisioner.node_id.clone(), volumes }.save(&dirs.data);
    };
    let _ = floe_node::spawn_blocking(save).await;
}
