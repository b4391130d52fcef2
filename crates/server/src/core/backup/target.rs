//! Backup targets, behind one interface for the snapshot agent.
//!
//! Every kind of target does four things:
//! - lists the backups that floe manages;
//! - stores a backup so that it appears only when complete, and verifies it;
//! - deletes backups beyond the retention limit, but nothing with another name;
//! - cleans up after a server that crashed while writing.

use super::{bucket, dir, repository::ForeignRepository};
use crate::core::{ServerError, uploads::StoreError};
use floe_control::snapshots::{Backup, Schedule};
use floe_model::Timestamp;
use floe_s3::Content;
use std::{fmt, path::PathBuf};

/// A storage location for backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A local directory. If missing, it is created with owner-only permissions.
    Dir(PathBuf),
    /// A bucket in an S3-compatible store.
    Bucket(Box<floe_s3::Config>),
}

/// An error while accessing a target.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error(transparent)]
    Dir(#[from] dir::DirError),
    #[error(transparent)]
    Bucket(#[from] floe_s3::S3Error),
    #[error(transparent)]
    Repository(#[from] floe_restic::Error),
    #[error(transparent)]
    Foreign(#[from] ForeignRepository),
    #[error("record this cluster as the owner of the backup repository")]
    Owner(#[from] Box<ServerError>),
    #[error(transparent)]
    Uploads(#[from] StoreError),
    #[error(transparent)]
    Save(#[from] super::SaveError),
    #[error("stage a snapshot in {}", .path.display())]
    Staging { path: PathBuf, source: std::io::Error },
    /// The server is shutting down.
    #[error("save a snapshot: this server is stopping")]
    Stopping,
}

/// Identifies one cluster's backups within a target.
#[derive(Clone, Debug)]
pub(crate) struct BackupScope {
    /// The naming scheme and retention.
    pub(crate) schedule: Schedule,
    /// The cluster ID.
    pub(crate) cluster: String,
}

impl BackupScope {
    /// Selects the cluster's backups from `names`, oldest first.
    pub(crate) fn backups<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<Backup> {
        self.schedule.backups(&self.cluster, names)
    }
}

impl Target {
    /// The target's name in the configuration and in metrics.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Target::Dir(_) => "local_storage",
            Target::Bucket(_) => "aws_storage",
        }
    }

    /// Lists the backups, oldest first. The newest is complete.
    pub(crate) async fn list(&self, scope: &BackupScope) -> Result<Vec<Backup>, TargetError> {
        let scope = scope.clone();
        match self.clone() {
            Target::Dir(path) => run_blocking(move || dir::list(&path, &scope.schedule, &scope.cluster)).await,
            Target::Bucket(config) => bucket::list(&open(*config).await?, &scope).await,
        }
    }

    /// Stores a backup and verifies it.
    pub(crate) async fn store(&self, name: &str, content: Content) -> Result<(), TargetError> {
        let name = name.to_owned();
        match self.clone() {
            Target::Dir(path) => run_blocking(move || dir::store(&path, &name, content.reader)).await,
            Target::Bucket(config) => Ok(open(*config).await?.put(&name, content).await?),
        }
    }

    /// Deletes backups beyond the retention limit, and returns the remaining ones.
    pub(crate) async fn prune(&self, scope: &BackupScope, now: Timestamp) -> Result<Vec<Backup>, TargetError> {
        let scope = scope.clone();
        match self.clone() {
            Target::Dir(path) => run_blocking(move || dir::prune(&path, &scope.schedule, &scope.cluster, now)).await,
            Target::Bucket(config) => bucket::prune(&open(*config).await?, &scope, now).await,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Dir(path) => write!(f, "{}", path.display()),
            Target::Bucket(config) => write!(f, "bucket {} at {}", config.bucket, config.endpoint),
        }
    }
}

/// Opens the store. Keys and certificates are read on every call, because they may have been replaced.
async fn open(config: floe_s3::Config) -> Result<floe_s3::Store, TargetError> {
    run_blocking(move || floe_s3::Store::open(config)).await
}

/// Runs file I/O on a blocking thread.
pub(super) async fn run_blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, TargetError>
where
    T: Send + 'static,
    E: Send + 'static,
    TargetError: From<E>,
{
    Ok(tokio::task::spawn_blocking(work).await.map_err(|_| TargetError::Stopping)??)
}
