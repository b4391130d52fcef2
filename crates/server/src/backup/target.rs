//! Backup targets, behind one interface for the snapshot agent.
//!
//! Every kind of target does four things:
//! - lists the backups that floe manages;
//! - stores a backup so that it appears only when complete, and verifies it;
//! - deletes backups beyond the retention limit, but nothing with another name;
//! - cleans up after a server that crashed while writing.

use super::{bucket, folder};
use bytes::Bytes;
use floe_control::snapshots::{Kept, Schedule};
use floe_model::Timestamp;
use std::{fmt, path::PathBuf};

/// A storage location for backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A local directory. If missing, it is created with owner-only permissions.
    Folder(PathBuf),
    /// A bucket in an S3-compatible store.
    Bucket(Box<floe_s3::Config>),
}

/// An error while accessing a target.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error(transparent)]
    Folder(#[from] folder::KeepError),
    #[error(transparent)]
    Bucket(#[from] floe_s3::S3Error),
    /// The server is shutting down.
    #[error("save a snapshot: this server is stopping")]
    Stopping,
}

/// Identifies one cluster's backups within a target.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    /// The naming scheme and retention.
    pub(crate) schedule: Schedule,
    /// The cluster ID.
    pub(crate) cluster: String,
}

impl Own {
    /// Selects the cluster's backups from `names`, oldest first.
    pub(crate) fn kept<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<Kept> {
        self.schedule.kept(&self.cluster, names)
    }
}

impl Target {
    /// The target's name in the configuration and in metrics.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Target::Folder(_) => "local_storage",
            Target::Bucket(_) => "aws_storage",
        }
    }

    /// Lists the backups, oldest first. The newest is complete.
    pub(crate) async fn list(&self, own: &Own) -> Result<Vec<Kept>, TargetError> {
        let own = own.clone();
        match self.clone() {
            Target::Folder(path) => aside(move || folder::list(&path, &own.schedule, &own.cluster)).await,
            Target::Bucket(config) => bucket::list(&open(*config).await?, &own).await,
        }
    }

    /// Stores a backup and verifies it.
    pub(crate) async fn keep(&self, name: &str, bytes: Bytes) -> Result<(), TargetError> {
        let name = name.to_owned();
        match self.clone() {
            Target::Folder(path) => aside(move || folder::keep(&path, &name, &bytes)).await,
            Target::Bucket(config) => Ok(open(*config).await?.put(&name, bytes).await?),
        }
    }

    /// Deletes backups beyond the retention limit, and returns the remaining ones.
    pub(crate) async fn tidy(&self, own: &Own, now: Timestamp) -> Result<Vec<Kept>, TargetError> {
        let own = own.clone();
        match self.clone() {
            Target::Folder(path) => aside(move || folder::tidy(&path, &own.schedule, &own.cluster, now)).await,
            Target::Bucket(config) => bucket::tidy(&open(*config).await?, &own, now).await,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Folder(path) => write!(f, "{}", path.display()),
            Target::Bucket(config) => write!(f, "bucket {} at {}", config.bucket, config.endpoint),
        }
    }
}

/// Opens the store. Keys and certificates are read on every call, because they may have been replaced.
async fn open(config: floe_s3::Config) -> Result<floe_s3::Store, TargetError> {
    aside(move || floe_s3::Store::open(config)).await
}

/// Runs file I/O on a blocking thread.
async fn aside<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, TargetError>
where
    T: Send + 'static,
    E: Send + 'static,
    TargetError: From<E>,
{
    Ok(tokio::task::spawn_blocking(work).await.map_err(|_| TargetError::Stopping)??)
}
