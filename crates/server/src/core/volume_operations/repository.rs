//! Lists and initializes the repository.

use super::Backups;
use crate::core::Server;
use floe_restic::{ErrorKind, Listing, Repository};
use std::time::Duration;
use tokio::time::Instant;

/// How long backups rely on an earlier look at the repository. Each look costs a key derivation.
const VERIFIED_FOR: Duration = Duration::from_secs(600);

impl Backups {
    /// Makes the next backup look at the repository again.
    pub(crate) fn distrust(&self) {
        if let Ok(mut verified) = self.verified.try_lock() {
            *verified = None;
        }
    }
}

/// The server's repository, or an error that says how to configure one.
pub(crate) fn configured(server: &Server) -> Result<Repository, String> {
    let name = &server.config().name;
    let missing = || format!("server {name} has no backup repository: add a `backup` block to the configuration of all agents");
    server.backups().repository().ok_or_else(missing)
}

/// Lists the snapshots. A repository that does not exist has none, unless the cluster has written to one.
pub(crate) async fn listing(server: &Server, repository: &Repository) -> Result<Listing, String> {
    match repository.listing().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => refuse_if_vanished(server, repository).map(|()| Listing::default()),
        listed => listed.map_err(|error| error.to_string()),
    }
}

/// Keeps an unmounted disk or a mistyped location from becoming a new, empty repository.
fn refuse_if_vanished(server: &Server, repository: &Repository) -> Result<(), String> {
    if server.view().volume_statuses().all(|status| status.last_backup.is_none()) {
        return Ok(());
    }
    Err(format!(
        "there is no repository at {}, although volumes were backed up: mount its disk or correct the location; to start a new one \
         there, run `restic init`",
        repository.location()
    ))
}

/// Lists the snapshots, after creating the repository if the store responds that there is none.
pub(crate) async fn ensure_initialized(server: &Server, repository: &Repository) -> Result<Listing, String> {
    let _initializing = server.backups().initializing.lock().await;
    match repository.listing().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => {
            refuse_if_vanished(server, repository)?;
            tracing::info!(repository = repository.location(), "initializing the backup repository");
            repository.init().await.map(|()| Listing::default())
        }
        listed => listed,
    }
    .map_err(|error| error.to_string())
}

/// Makes sure that the repository exists, and is this cluster's.
pub(crate) async fn prepare_for_backup(server: &Server) -> Result<(), String> {
    let repository = configured(server)?;
    let mut verified = server.backups().verified.lock().await;
    if verified.as_ref().is_some_and(|(known, time)| *known == repository && time.elapsed() < VERIFIED_FOR) {
        return Ok(());
    }
    check_owner(server, &ensure_initialized(server, &repository).await?)?;
    *verified = Some((repository, Instant::now()));
    Ok(())
}

pub(crate) fn check_owner(server: &Server, listing: &Listing) -> Result<(), String> {
    crate::core::backup::check_owner(server, &listing.snapshots).map_err(|error| error.to_string())
}
