//! Creates, registers, persists and removes dynamic host volumes on this node.
//!
//! An operation runs to completion even if its caller goes away. A volume's record is written before the volume is advertised, and deleted
//! after its
//! directory, so repeating the request recovers from a crash in between.

use super::{Folders, MadeVolume, manifest, mkdir, plugin};
use crate::{
    crash,
    db::{Change, Db},
};
use floe_api::node::{MadeHostVolume, NodeError};
use floe_model::{HostVolume, NodeId, VolumeId, host_volume::MKDIR};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::watch;

/// Creates and removes volumes, allowing one request per volume at a time.
pub(crate) struct Maker {
    pub(crate) folders: Folders,
    node_id: NodeId,
    offered: watch::Sender<Arc<super::Offered>>,
    db: Db,
    busy: Mutex<BTreeSet<VolumeId>>,
}

/// Exclusive access to one volume, released on drop.
struct Turn<'a>(&'a Maker, VolumeId);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}

impl Maker {
    pub(crate) fn new(folders: Folders, node_id: NodeId, offered: watch::Sender<Arc<super::Offered>>, db: Db) -> Self {
        Self { folders, node_id, offered, db, busy: Mutex::default() }
    }

    fn turn(&self, id: &VolumeId) -> Result<Turn<'_>, NodeError> {
        let is_free = self.busy.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone());
        let busy = || NodeError::Busy(format!("volume {id:?} is being created or removed by another request: try again when that is done"));
        is_free.then(|| Turn(self, id.clone())).ok_or_else(busy)
    }
}

/// Creates a volume, or registers the directory that it names, and makes it available to tasks.
pub(crate) async fn make(maker: Arc<Maker>, volume: HostVolume) -> Result<MadeHostVolume, NodeError> {
    finish(async move {
        let _turn = maker.turn(&volume.id)?;
        let folders = &maker.folders;
        let (path, capacity_bytes) = match volume.plugin_id.as_str() {
            "" => (registered(folders, Path::new(&volume.host_path))?, volume.capacity_bytes),
            MKDIR => {
                let (volumes, wish) = (folders.volumes.clone(), volume.clone());
                (blocking(move || mkdir::make(&volumes, wish.id.as_str(), &wish.parameters)).await?, 0)
            }
            _ => {
                let created = plugin::create(folders, &volume).await.map_err(NodeError::Failed)?;
                (PathBuf::from(created.path), created.bytes)
            }
        };
        crash::point("volume: made");
        let made = MadeVolume { id: volume.id.clone(), name: volume.name.clone(), path };
        let host_path = made.path.display().to_string();
        if let Err(why) = offer(&maker, made).await {
            // Roll back a newly created volume, which no task has used yet.
            if volume.host_path.is_empty()
                && let Err(error) = unmake(folders, &HostVolume { host_path, ..volume.clone() }).await
            {
                tracing::warn!(volume = %volume.id, %error, "failed to remove an unusable volume");
            }
            return Err(why);
        }
        update_manifest(&maker).await;
        Ok(MadeHostVolume { host_path, capacity_bytes })
    })
    .await
}

/// Removes a volume and stops advertising it. The directory of a registered volume is kept.
pub(crate) async fn remove(maker: Arc<Maker>, volume: HostVolume) -> Result<(), NodeError> {
    finish(async move {
        let _turn = maker.turn(&volume.id)?;
        unmake(&maker.folders, &volume).await?;
        crash::point("volume: removed");
        write(&maker, vec![Change::NoVolume(volume.id.clone())]).await?;
        crash::point("volume: forgotten");
        maker.offered.send_modify(|offered| _ = Arc::make_mut(offered).made.remove(&volume.id));
        update_manifest(&maker).await;
        Ok(())
    })
    .await
}

async fn unmake(folders: &Folders, volume: &HostVolume) -> Result<(), NodeError> {
    match volume.plugin_id.as_str() {
        "" => Ok(()),
        MKDIR => {
            let (volumes, id) = (folders.volumes.clone(), volume.id.clone());
            blocking(move || mkdir::remove(&volumes, id.as_str())).await
        }
        _ => plugin::delete(folders, volume).await.map_err(NodeError::Failed),
    }
}

/// Runs `work` in its own task, so that it completes even if the caller is cancelled.
async fn finish<T: Send + 'static>(work: impl Future<Output = Result<T, NodeError>> + Send + 'static) -> Result<T, NodeError> {
    tokio::spawn(work).await.unwrap_or_else(|error| Err(NodeError::Failed(error.to_string())))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, NodeError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string()).flatten().map_err(NodeError::Failed)
}

/// API users can register a directory and mount it into a task, so only directories that the operator put in the volumes directory are
/// allowed.
fn registered(folders: &Folders, path: &Path) -> Result<PathBuf, NodeError> {
    if folders.is_for_volumes(path) {
        return Ok(path.to_owned());
    }
    Err(NodeError::Invalid(format!(
        "{} cannot be registered: this node only allows directories below {} (client.host_volumes_dir); declare others in its \
         configuration (client.host_volume)",
        path.display(),
        folders.volumes.display()
    )))
}

/// Checks the volume's directory, persists the volume and makes it available to tasks.
async fn offer(maker: &Maker, volume: MadeVolume) -> Result<(), NodeError> {
    let (folders, path) = (maker.folders.clone(), volume.path.clone());
    let kept = folders.kept(&volume);
    blocking(move || folders.look_at(&path)).await?;
    // Another volume with the same name must be one that the servers have deleted, because they keep names unique.
    let known = maker.offered.borrow().made.clone();
    let forgotten: Vec<VolumeId> = known.into_values().filter(|v| v.name == volume.name && v.id != volume.id).map(|v| v.id).collect();
    let changes = forgotten.iter().cloned().map(Change::NoVolume).chain([Change::Volume(kept)]);
    write(maker, changes.collect()).await?;
    crash::point("volume: remembered");
    maker.offered.send_modify(|offered| {
        let made = &mut Arc::make_mut(offered).made;
        made.retain(|id, _| !forgotten.contains(id));
        made.insert(volume.id.clone(), volume);
    });
    Ok(())
}

async fn write(maker: &Maker, changes: Vec<Change>) -> Result<(), NodeError> {
    maker.db.write(changes).await.map_err(|e| NodeError::Failed(format!("persist the volume: {e}")))
}

/// Saves the volumes that the node offers now.
async fn update_manifest(maker: &Arc<Maker>) {
    /// Keeps an older list from overwriting a newer one.
    static WRITER: Mutex<()> = Mutex::new(());
    let maker = maker.clone();
    let save = move || {
        let _writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let folders = &maker.folders;
        let volumes = maker.offered.borrow().made.values().map(|volume| folders.kept(volume)).collect();
        manifest::Manifest { node_id: maker.node_id.clone(), volumes }.save(&folders.data);
    };
    let _ = tokio::task::spawn_blocking(save).await;
}
