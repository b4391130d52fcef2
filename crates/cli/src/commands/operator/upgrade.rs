//! `floe operator upgrade ...`

use crate::{
    args::{Global, upgrade::UpgradeCommand},
    commands::{block_on, client},
    output::{REGION, View},
};
use floe_api::{ApiClient, route::endpoint, upgrade::UpgradeStatus};
use std::process::ExitCode;

pub(in crate::commands) fn command(global: &Global, command: &UpgradeCommand) -> anyhow::Result<ExitCode> {
    match command {
        UpgradeCommand::Status { json } => block_on(status(&client(global)?, *json)),
        UpgradeCommand::Finalize => block_on(finalize(&client(global)?)),
        #[cfg(feature = "agent")]
        UpgradeCommand::Check { data_dir } => floe_agent::check_data_version(data_dir).map(|()| ExitCode::SUCCESS),
        #[cfg(not(feature = "agent"))]
        UpgradeCommand::Check { .. } => crate::agent::refuse(),
    }
}

async fn status(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    View::json_or(json, &client.call(endpoint::UpgradeStatus, &[], &()).await?.value, describe)
}

async fn finalize(client: &ApiClient) -> anyhow::Result<View> {
    Ok(describe(&client.call(endpoint::FinalizeUpgrade, &[], &()).await?.value))
}

fn describe(status: &UpgradeStatus) -> View {
    let UpgradeStatus { cluster_version, target_version, outdated_servers, .. } = status;
    let next = if status.can_finalize() {
        format!("The upgrade to version {target_version} becomes final within a day, or with: floe operator upgrade finalize{REGION}")
    } else if outdated_servers.is_empty() {
        "No upgrade is pending.".to_owned()
    } else {
        format!("The upgrade to version {target_version} waits for these servers: {}", outdated_servers.join(", "))
    };
    View::line(format!("The cluster has version {cluster_version}. Its servers need a release that supports at least that version."))
        .then(View::line(next))
}
