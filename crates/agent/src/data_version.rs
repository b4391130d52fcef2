//! The cluster version that a build must support to open a data directory. It is in a file of its own, because a running agent locks its
//! databases.

use anyhow::{Context, ensure};
use floe_consensus::Consensus;
use floe_errors::IfExists;
use floe_os::Durability;
use floe_state::command::CLUSTER_VERSION;
use std::{path::Path, time::Duration};

const FILE: &str = "cluster-version";
/// A client has the file only if it stores something that the builds of version 15 cannot read.
const ROLES: [&str; 2] = ["server", "client"];
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Checks that this build can open a data directory, which may be missing or in use.
///
/// # Errors
/// If the data has a newer cluster version, or the version cannot be read.
pub fn check_data_version(data_dir: &Path) -> anyhow::Result<()> {
    for path in ROLES.map(|role| data_dir.join(role).join(FILE)) {
        let Some(text) = std::fs::read_to_string(&path).if_exists().with_context(|| format!("read {}", path.display()))? else { continue };
        let version: u32 =
            text.trim().parse().with_context(|| format!("{} has no version: restart the agent to write it", path.display()))?;
        ensure!(
            version <= CLUSTER_VERSION,
            "the data in {} has cluster version {version}, but this floe supports versions up to {CLUSTER_VERSION}: the upgrade is final, so \
             keep the newer floe",
            data_dir.display()
        );
    }
    Ok(())
}

/// Keeps a server's file current, until the cluster has this build's version.
pub(crate) async fn record(consensus: Consensus) {
    let mut states = consensus.watch();
    let mut recorded = 0;
    while recorded < CLUSTER_VERSION {
        let Ok(version) = states.wait_for(|state| state.cluster_version() > recorded).await.map(|state| state.cluster_version()) else {
            return;
        };
        match write(&consensus, version).await {
            Ok(()) => recorded = version,
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "failed to record the cluster version; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn write(consensus: &Consensus, version: u32) -> anyhow::Result<()> {
    let path = consensus.data_dir().server()?.join(FILE);
    let write = move || floe_os::write_atomic(&path, format!("{version}\n").as_bytes(), 0o600, Durability::SyncFileAndDir);
    Ok(tokio::task::spawn_blocking(write).await??)
}
