//! `floe operator upgrade ...`

use crate::{
    args::{Global, upgrade::UpgradeCommand},
    commands::{block_on, client},
    output::{self, REGION, View, row, table},
};
use floe_api::{
    ApiClient,
    route::endpoint,
    upgrade::{JoiningVolume, RefusedConnection, UpgradeStatus},
};
use floe_state::command::{CLUSTER_VERSION, is_too_old, upgrade_advice};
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
    let status = client.call(endpoint::UpgradeStatus, &[], &()).await?.value;
    status.warnings.iter().for_each(|warning| output::warning(warning));
    View::json_or(json, &status, |status| {
        describe(status).then(joining_volumes(&status.joining_volumes)).then(refused_connections(&status.refused_connections))
    })
}

fn refused_connections(all: &[RefusedConnection]) -> View {
    let rows = table(["From", "To", "Remedy"], all, |own| {
        let (from, to) = ends(own);
        row![from, to, own.remedy]
    });
    rows.titled_if_any("Connections That Are Refused Once the Upgrade Is Final")
}

/// The caller and the callee, in words.
pub(in crate::commands) fn ends(RefusedConnection { from, namespace, job_id, destination, .. }: &RefusedConnection) -> (String, String) {
    let from = if from.as_str().is_empty() { "a public address".to_owned() } else { format!("namespace {from}") };
    (from, if job_id.as_str().is_empty() { destination.clone() } else { format!("{destination} of job {job_id} in {namespace}") })
}

fn joining_volumes(all: &[JoiningVolume]) -> View {
    let rows = table(["Namespace", "Volume", "Node", "Job", "Size"], all, |own| {
        let size = own.size_bytes.map_or_else(|| "not measured yet".to_owned(), output::bytes);
        row![own.namespace, own.volume.name, output::or_dash(&own.volume.node_name), own.job_id, size]
    });
    let advice = "These are backed up daily once the upgrade is final. To leave one out, give its group: backup { schedule = \"manual\" }";
    rows.titled_if_any("Volumes That Join the Backups").then(View::line(advice).when(!all.is_empty()))
}

async fn finalize(client: &ApiClient) -> anyhow::Result<View> {
    Ok(describe(&client.call(endpoint::FinalizeUpgrade, &[], &()).await?.value))
}

fn describe(status: &UpgradeStatus) -> View {
    let UpgradeStatus { cluster_version, target_version, outdated_servers, outdated_clients, .. } = status;
    let next = if is_too_old(*cluster_version) {
        format!("This floe has version {CLUSTER_VERSION}, and the cluster has {cluster_version}: {}.", upgrade_advice(*cluster_version))
    } else if status.can_finalize() {
        format!("The upgrade to version {target_version} becomes final within a day, or with: floe operator upgrade finalize{REGION}")
    } else if outdated_servers.is_empty() {
        "No upgrade is pending.".to_owned()
    } else {
        format!("The upgrade to version {target_version} waits for these servers: {}", outdated_servers.join(", "))
    };
    View::line(format!("The cluster has version {cluster_version}. Its servers need a floe version that supports it."))
        .then(View::line(next))
        .then(
            View::line(format!("These clients run an earlier floe version: {}", outdated_clients.join(", ")))
                .when(!outdated_clients.is_empty()),
        )
}
