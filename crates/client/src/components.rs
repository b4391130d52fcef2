//! The node-wide components that runners and their steps are built from.

use crate::{
    closures::Closures,
    db::Db,
    host::Host,
    packages::Packages,
    task::{oom::OomKills, process::Processes},
    writers::Writers,
};
use floe_images::Images;
use floe_inputs::values::Values;
use floe_node::{link::Link, report::Reporter};
use floe_services::Services;
use floe_storage::{
    csi::Csi,
    volumes::{Ledger, VolumeSet},
};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

/// A step never gets this struct, only handles to the components that it needs.
pub(crate) struct Components {
    pub(crate) host: Arc<Host>,
    pub(crate) db: Db,
    pub(crate) link: Link,
    pub(crate) reporter: Reporter,
    pub(crate) services: Services,
    /// The data that templates read.
    pub(crate) values: Values,
    pub(crate) processes: Arc<Processes>,
    pub(crate) oom_kills: OomKills,
    /// The store of archives, which a reload may change.
    pub(crate) archive: tokio::sync::watch::Sender<Option<crate::archive_store::ArchiveStore>>,
    /// The image store, or why it is unavailable.
    pub(crate) images: Result<Images, String>,
    /// The Nix package store, or why it is unavailable.
    pub(crate) packages: Arc<Result<Packages, String>>,
    pub(crate) closures: Closures,
    /// The host volumes that this node offers.
    pub(crate) host_volumes: watch::Sender<Arc<VolumeSet>>,
    pub(crate) writers: Writers,
    /// The record of the volumes' data.
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) csi: Arc<Csi>,
    /// Held while allocation directories are moved or removed, so that a removal never continues inside a moved directory.
    pub(crate) dirs_lock: Arc<Mutex<()>>,
}
