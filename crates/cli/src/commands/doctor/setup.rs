//! Advice on the optional parts of a cluster that are not set up.

use super::{Advice, cluster::Cluster, finding};
use floe_api::{
    ApiClient,
    apps::AppStatus,
    problems::{HAS_BACKUP_REPOSITORY_TAG, RECEIVERS_TAG},
    route::endpoint,
    types::VolumeOverview,
};
use floe_model::service::ingress::INGRESS_PORT;

/// Gives no advice on what it cannot read.
pub(super) fn missing(cluster: &Cluster) -> impl Iterator<Item = Advice> {
    let all_servers_report = |tag: &str, value: &str| {
        let mut values = cluster.members.iter().flatten().filter_map(|member| member.tags.get(tag)).peekable();
        values.peek().is_some() && values.all(|found| found == value)
    };
    let lacks_ingress = cluster.nodes.as_ref().is_ok_and(|nodes| nodes.iter().all(|node| !node.attributes.contains_key(INGRESS_PORT)));
    let ingress = lacks_ingress.then(|| advice("ingress", "no node serves host names", "hosts.NAME.ingress = true;", "client.ingress"));
    let backups = all_servers_report(HAS_BACKUP_REPOSITORY_TAG, "false").then(|| {
        let line = r#"cluster.backup = { repository = "sftp://USER@HOST:23/floe"; hostKey = "ssh-ed25519 KEY"; };"#;
        advice("backups", "volumes cannot be backed up", line, "backup")
    });
    let notifications = all_servers_report(RECEIVERS_TAG, "").then(|| {
        let line = r#"cluster.notifications.webhook.chat = { format = "slack"; urlFile = "slack-url"; };"#;
        advice("notifications", "problems are sent to no receiver", line, "notifications")
    });
    [ingress, backups, notifications].into_iter().flatten()
}

/// Likewise gives none if the volumes cannot be read.
pub(super) async fn unsaved_databases(client: &ApiClient) -> Vec<Advice> {
    let volumes = client.in_namespace("*").call(endpoint::VolumeOverviews, &[], &()).await.into_iter().flat_map(|all| all.value);
    let advise = |found: VolumeOverview| {
        let problem = format!("the database in volume {:?} of namespace {} is not backed up", found.volume.name, found.namespace);
        Advice {
            name: "backups",
            finding: finding(problem, "give the cluster a backup repository, and make sure that no backup block leaves the volume out"),
        }
    };
    volumes.filter(|found| found.is_unsaved_database).map(advise).collect()
}

/// The sites that a person has stopped in an app that was not removed. Likewise gives none if the apps cannot be read.
pub(super) async fn stopped_sites(client: &ApiClient) -> Vec<Advice> {
    let apps = client.in_namespace("*").call(endpoint::Apps, &[], &()).await.into_iter().flat_map(|all| all.value);
    let advise = |app: &AppStatus, id: &floe_model::JobId| {
        let problem = format!("the site {id:?} of app {:?} in namespace {} was stopped", app.name, app.namespace);
        Advice { name: "apps", finding: finding(problem, "deploy the app again, or remove it with floe app remove") }
    };
    apps.flat_map(|app| app.stopped_sites.iter().map(|id| advise(&app, id)).collect::<Vec<_>>()).collect()
}

fn advice(name: &'static str, consequence: &str, inventory_line: &str, block: &str) -> Advice {
    let fix = format!("configure the agents' {block} block, or add to the inventory: {inventory_line}");
    Advice { name, finding: finding(format!("not set up, so {consequence}"), fix) }
}
