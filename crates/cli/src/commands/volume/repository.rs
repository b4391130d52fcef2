//! `floe volume repository`.

use super::text::time_and_age;
use crate::{
    args::{VolumeRepositoryCommand, VolumeWaitArgs},
    commands::outage::patiently,
    output::{self, Progress, View, pairs, when},
};
use anyhow::ensure;
use floe_api::{ApiClient, ApiError, route::endpoint, types::BackupRepositoryStatus};
use floe_model::Timestamp;
use std::time::Duration;

/// Each poll lists the repository's snapshots.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Selects the time and the error of the last check or prune.
type LastRun = fn(&BackupRepositoryStatus) -> (Timestamp, &str);

pub(super) async fn command(client: &ApiClient, command: &VolumeRepositoryCommand) -> anyhow::Result<View> {
    let before = client.call(endpoint::BackupRepository, &[], &()).await?.value;
    let (name, queued, wait, last_run): (_, _, _, LastRun) = match command {
        VolumeRepositoryCommand::Status { json } => {
            View::json_or(*json, &before, describe)?.print();
            ensure!(before.error.is_empty(), "{}", before.error);
            return Ok(View::default());
        }
        VolumeRepositoryCommand::Check { full, wait } => {
            let queued = client.call(endpoint::CheckBackupRepository, &[("full", full.to_string())], &()).await?;
            ("check", queued.value, *wait, |status| (status.last_check_time, &status.check_error))
        }
        VolumeRepositoryCommand::Prune { wait } => {
            let queued = client.call(endpoint::PruneBackupRepository, &[], &()).await?;
            ("prune", queued.value, *wait, |status| (status.last_prune_time, &status.prune_error))
        }
    };
    if wait.detach {
        return View::json_or(wait.json, &queued, describe);
    }
    let after = wait_until_idle(client, queued, wait).await?;
    View::json_or(wait.json, &after, describe)?.print();
    let (time, error) = last_run(&after);
    ensure!(time != last_run(&before).0, "the {name} did not finish, probably because the leader changed: run it again");
    ensure!(error.is_empty(), "the {name} failed: {error}");
    Ok(View::default())
}

async fn wait_until_idle(
    client: &ApiClient,
    mut status: BackupRepositoryStatus,
    wait: VolumeWaitArgs,
) -> Result<BackupRepositoryStatus, ApiError> {
    let mut progress = Progress::new();
    while !status.activity.is_empty() {
        if !wait.json {
            progress.waiting(format!("waiting for the {}; Ctrl-C does not stop it", status.activity));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let read = async || client.call(endpoint::BackupRepository, &[], &()).await;
        status = patiently(read, |error| output::note(&format!("Waiting for the cluster: {error}"))).await?.value;
    }
    Ok(status)
}

fn describe(status: &BackupRepositoryStatus) -> View {
    if status.repository.is_empty() {
        return View::line("No repository is configured: add a backup block to the configuration of the servers and clients");
    }
    pairs![
        ("Repository", status.repository),
        ("Snapshots", when(status.error.is_empty(), status.snapshots)),
        ("Activity", status.activity),
        ("Last Check", time_and_age(status.last_check_time)),
        ("Check Error", status.check_error),
        ("Last Prune", time_and_age(status.last_prune_time)),
        ("Prune Error", status.prune_error),
    ]
    .without_empty_values()
}
