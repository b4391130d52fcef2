//! The cluster version that a build must support to open a data directory. It is in a file of its own, because a running agent locks its
//! databases.

use anyhow::{Context, ensure};
use floe_consensus::{Consensus, DataDir};
use floe_errors::IfExists;
use floe_os::Durability;
use floe_state::command::{CLUSTER_VERSION, PREVIOUS_VERSION, upgrade_advice};
use std::{path::Path, time::Duration};

const FILE: &str = "cluster-version";
const SERVER: &str = "server";
/// A client has the file only if it stores something that the builds of version 15 cannot read.
const ROLES: [&str; 2] = [SERVER, "client"];
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Checks that this build can open a data directory, which may be missing or in use.
///
/// # Errors
/// If the data has a newer cluster version, or a running server's is too old for a rolling upgrade, or the version cannot be read.
pub fn check_data_version(data_dir: &Path) -> anyhow::Result<()> {
    for role in ROLES {
        let Some(version) = recorded(data_dir, role)? else { continue };
        ensure!(
            version <= CLUSTER_VERSION,
            "the data in {} has cluster version {version}, but this floe supports versions up to {CLUSTER_VERSION}: the upgrade is final, so \
             keep the newer floe",
            data_dir.display()
        );
    }
    // Servers before cluster version 16 did not record it.
    let version = recorded(data_dir, SERVER)?.unwrap_or_default();
    ensure!(
        version >= PREVIOUS_VERSION || !data_dir.join(SERVER).exists() || !DataDir::is_in_use(data_dir)?,
        "the server that runs on {} has a cluster version below {PREVIOUS_VERSION}: {}",
        data_dir.display(),
        upgrade_advice(version)
    );
    Ok(())
}

fn recorded(data_dir: &Path, role: &str) -> anyhow::Result<Option<u32>> {
    let path = data_dir.join(role).join(FILE);
    let text = std::fs::read_to_string(&path).if_exists().with_context(|| format!("read {}", path.display()))?;
    text.map(|text| text.trim().parse())
        .transpose()
        .with_context(|| format!("{} has no version: restart the agent to write it", path.display()))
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
