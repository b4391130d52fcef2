//! Backup storage in the restic repository, and the rule for which cluster may change that repository.
//!
//! A snapshot holds the archive as `cluster.snap`, and the blobs of its uploads in `uploads/`. Its tags name the cluster that wrote it. A
//! cluster may write only if the state lists all those clusters as its own or its predecessors. A new cluster that is pointed at the
//! repository of a lost one therefore neither expires the old backups nor hides them behind empty ones.

use super::target::{BackupScope, TargetError, run_blocking};
use crate::core::Server;
use floe_api::recovery::ClusterSnapshot;
use floe_control::snapshots::Backup;
use floe_model::Timestamp;
use floe_restic::{Repository, Snapshot, Source};
use floe_state::{Command, State, archive::Spooled, volume_operations::DataChange};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

pub(super) const ARCHIVE_FILE: &str = "cluster.snap";
pub(super) const UPLOADS_DIR: &str = "uploads";
const TAG: &str = "floe-cluster";
const CLUSTER_TAG: &str = "cluster=";
const REGION_TAG: &str = "region=";
/// The only tag of the snapshot that [`mark_takeover`] saves.
const TAKEOVER_TAG: &str = "floe-takeover=";
/// The file name that the other targets would use, which has the time and index.
const NAME_TAG: &str = "file=";

/// The repository holds the snapshots of a cluster that this one has not taken over from.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForeignRepository {
    #[error(
        "the backup repository belongs to another cluster ({0}), so this cluster does not change it; if that cluster still runs, give this \
         one a repository of its own; to bring it back, run `floe operator recover -from-repository` on a server; to keep this cluster's \
         state instead, add -keep-state"
    )]
    Cluster(String),
    #[error("the backup repository belongs to another cluster, the linked region {0:?}: give each region a repository of its own")]
    Region(String),
}

fn tag<'a>(snapshot: &'a Snapshot, prefix: &str) -> Option<&'a str> {
    let is_of_cluster = snapshot.tags.iter().any(|tag| tag == TAG);
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(prefix)).filter(|_| is_of_cluster)
}

/// The cluster snapshots among `all`, in the same order.
pub(super) fn cluster_snapshots(all: &[Snapshot]) -> Vec<ClusterSnapshot> {
    let describe = |s: &Snapshot| Some(ClusterSnapshot { id: s.id.clone(), time: s.time, cluster_id: tag(s, CLUSTER_TAG)?.to_owned() });
    all.iter().filter_map(describe).collect()
}

/// The clusters that have a snapshot among `all`.
pub(crate) fn clusters_in(all: &[Snapshot]) -> BTreeSet<&str> {
    all.iter().filter_map(|snapshot| tag(snapshot, CLUSTER_TAG)).collect()
}

/// The ID that the state must list as a writer because of this snapshot.
pub(super) fn writer_of(snapshot: &Snapshot) -> Option<&str> {
    tag(snapshot, CLUSTER_TAG).or_else(|| snapshot.tags.iter().find_map(|tag| tag.strip_prefix(TAKEOVER_TAG)))
}

/// The linked region of each cluster that is known to be one.
pub(super) fn linked_regions<'a>(state: &State, all: &'a [Snapshot]) -> BTreeMap<&'a str, &'a str> {
    let regions = all.iter().filter_map(|snapshot| tag(snapshot, CLUSTER_TAG).zip(tag(snapshot, REGION_TAG)));
    regions.filter(|(_, region)| state.region_link(region).is_some()).collect()
}

/// Checks that this cluster may add to the repository and delete from it. `all` is its complete listing.
pub(crate) fn check_owner(server: &Server, all: &[Snapshot]) -> Result<(), ForeignRepository> {
    let (state, own) = (server.view(), server.consensus().cluster().map(|id| id.to_string()));
    let mut writers = all.iter().rev().filter_map(writer_of);
    let Some(foreign) = writers.find(|id| own.as_deref() != Some(id) && !state.is_repository_writer(id)) else { return Ok(()) };
    let cluster = foreign.split_once('/').map_or(foreign, |(cluster, _)| cluster);
    Err(match linked_regions(&state, all).get(cluster) {
        Some(region) => ForeignRepository::Region((*region).to_owned()),
        None => ForeignRepository::Cluster(cluster.to_owned()),
    })
}

/// Makes the previous owner stop writing, if it may count this cluster as its predecessor: saves a writer's ID that only this one knows.
pub(super) async fn mark_takeover(server: &Server, repository: &Repository, all: &[Snapshot]) -> Result<(), TargetError> {
    let (own, clusters) = (server.consensus().cluster().map(|id| id.to_string()).unwrap_or_default(), clusters_in(all));
    if clusters.len() < 2 || !clusters.contains(own.as_str()) {
        return Ok(());
    }
    let id = format!("{own}/{}", uuid::Uuid::new_v4());
    record_writer(server, &id).await?;
    let _no_pruning = server.backups().shared().await;
    let (tags, source) = ([format!("{TAKEOVER_TAG}{id}")], Source::Stdin { name: "owner.txt", data: own.into() });
    repository.backup(&floe_restic::Backup { source, host: &server.config().name, tags: &tags }, &|_, _| {}).await?;
    Ok(())
}

/// The command that makes these clusters' snapshots count as this cluster's own.
pub(super) fn add_writers(clusters: Vec<String>) -> Command {
    Command::VolumeData(Box::new(DataChange::AddWriters(clusters)))
}

/// The IDs of this cluster's snapshots that are beyond the retention limit. Deleting needs the repository's exclusive lock, so it happens
/// along with that of volume backups. A predecessor's snapshots never expire.
pub(crate) fn expired_snapshots(server: &Server, all: &[Snapshot]) -> Vec<String> {
    let Some((schedule, cluster)) = server.snapshot_agents().schedule().zip(server.consensus().cluster()) else { return Vec::new() };
    let scopes = [schedule.after_migrations(), schedule].map(|schedule| BackupScope { schedule, cluster: cluster.to_string() });
    let surplus: Vec<_> = scopes.iter().flat_map(|scope| scope.schedule.to_prune(&backups(all, scope), server.now())).collect();
    let is_surplus = |s: &&Snapshot| surplus.iter().any(|backup| tag(s, NAME_TAG) == Some(backup.name.as_str()));
    all.iter().filter(is_surplus).map(|snapshot| snapshot.id.clone()).collect()
}

fn backups(all: &[Snapshot], scope: &BackupScope) -> Vec<Backup> {
    let mut backups = scope.backups(all.iter().filter_map(|snapshot| tag(snapshot, NAME_TAG)));
    backups.dedup();
    backups
}

/// Lists all snapshots. A repository that does not exist yet has none.
pub(super) async fn snapshots(repository: &Repository) -> Result<Vec<Snapshot>, floe_restic::Error> {
    match repository.snapshots().await {
        Err(error) if error.kind == floe_restic::ErrorKind::NotInitialized => Ok(Vec::new()),
        listed => listed,
    }
}

/// Lists the cluster's backups, oldest first. Fails if the repository is another cluster's.
pub(crate) async fn list(server: &Server, repository: &Repository, scope: &BackupScope) -> Result<Vec<Backup>, TargetError> {
    let all = snapshots(repository).await?;
    check_owner(server, &all)?;
    Ok(backups(&all, scope))
}

/// Records this cluster as a writer. Its ID changes with a recovery from quorum loss, and its snapshots must still be its own then.
async fn record_writer(server: &Server, cluster: &str) -> Result<(), TargetError> {
    if !server.view().is_repository_writer(cluster) {
        server.propose(add_writers(vec![cluster.to_owned()])).await.map_err(Box::new)?;
    }
    Ok(())
}

/// Saves the current state with the blobs of its uploads. Returns the backup's name and the archive's size.
pub(crate) async fn store(
    server: &Server,
    repository: &Repository,
    scope: &BackupScope,
    now: Timestamp,
) -> Result<(String, u64), TargetError> {
    record_writer(server, &scope.cluster).await?;
    let _no_pruning = server.backups().shared().await;
    let initialized = crate::core::volume_operations::repository::ensure_initialized(server, repository).await;
    let listing = initialized.map_err(|message| floe_restic::Error { kind: floe_restic::ErrorKind::Other, message })?;
    let uploads = server.uploads()?.clone();
    // Without an earlier snapshot from this host, restic reads every file again.
    if !listing.snapshots.iter().any(|s| s.hostname == server.config().name && tag(s, CLUSTER_TAG) == Some(scope.cluster.as_str())) {
        uploads.forget_verified();
    }
    uploads.verify(&server.view()).await?;
    // Only after the slow steps, during which garbage collection could delete the blobs that the state lists.
    let (state, origin) = super::capture(server, false).await?;
    let name = scope.schedule.name(&scope.cluster, now, state.index());
    let (staging, size) = run_blocking(move || {
        let staging = Staging::create(uploads.sibling("snapshot.saving"))?;
        let failed = |source| TargetError::Staging { path: staging.path().to_owned(), source };
        let missing = uploads.link_into(&state, &staging.path().join(UPLOADS_DIR)).map_err(failed)?;
        if missing > 0 {
            tracing::warn!(missing, "the snapshot lacks blobs of uploads that this server does not have");
        }
        let spool = tempfile::tempfile_in(staging.path()).map_err(failed)?;
        let mut archive = Spooled::new(&state, origin, spool).and_then(Spooled::into_reader).map_err(super::SaveError::from)?;
        let mut file = fs::File::create(staging.path().join(ARCHIVE_FILE)).map_err(failed)?;
        let size = io::copy(&mut archive, &mut file).map_err(failed)?;
        Ok::<_, TargetError>((staging, size))
    })
    .await?;
    let mut tags = vec![TAG.to_owned(), format!("{CLUSTER_TAG}{}", scope.cluster), format!("{NAME_TAG}{name}")];
    // Only a region with such a name can be linked, and another might not be a valid tag.
    let region = &server.config().region;
    tags.extend(floe_state::regions::check_region_name(region).is_ok().then(|| format!("{REGION_TAG}{region}")));
    let backup = floe_restic::Backup { source: Source::Directory(staging.path()), host: &server.config().name, tags: &tags };
    repository.backup(&backup, &|_, _| {}).await?;
    Ok((name, size))
}

/// A directory with the content of one snapshot, which is deleted on drop. After a crash, its next use deletes it.
pub(super) struct Staging(PathBuf);

impl Staging {
    /// Blocks.
    pub(super) fn create(path: PathBuf) -> Result<Self, TargetError> {
        let created = floe_os::remove_dir_all(&path).and_then(|()| fs::DirBuilder::new().mode(0o700).create(&path));
        match created {
            Ok(()) => Ok(Self(path)),
            Err(source) => Err(TargetError::Staging { path, source }),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Staging {
    // Not on another thread, where it could delete the next attempt's directory. That holds only links and one file.
    fn drop(&mut self) {
        if let Err(error) = floe_os::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a snapshot's staging directory");
        }
    }
}
