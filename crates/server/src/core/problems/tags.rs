//! The member tags in which a server reports on itself.

use super::self_test;
use crate::core::Server;
use floe_api::problems::{HAS_BACKUP_REPOSITORY_TAG, RECEIVERS_TAG};
use floe_model::{StringMap, host_network::LISTEN_ERRORS};
use floe_problems::find::controllers::FAULTS_TAG;
use std::path::Path;

/// The member tags with a server's data directory and its usage, the number of root keys that it cannot decrypt, and the cluster's name.
pub(crate) const DISK_TAG: &str = "disk_usage";
pub(crate) const ROOT_KEYS_TAG: &str = "unavailable_root_keys";
const CLUSTER_NAME_TAG: &str = "cluster_name";
/// The member tag with the uploads that a server failed to copy.
pub(crate) const UPLOADS_TAG: &str = "missing_uploads";

/// The tags in which a server reports what the leader's checks need.
pub(crate) async fn own_tags(server: &Server, data_dir: Option<String>) -> StringMap {
    let config = server.notification_config();
    let receivers: Vec<_> = config.receivers.iter().map(|receiver| receiver.route.receiver.as_str()).collect();
    let disk = tokio::task::spawn_blocking(move || disk_tag(&data_dir?)).await.ok().flatten();
    let owned = config.clone();
    let settings = tokio::task::spawn_blocking(move || self_test::settings_tag(&owned)).await.ok();
    let tags = [
        (self_test::SETTINGS_TAG, settings),
        (DISK_TAG, disk),
        (ROOT_KEYS_TAG, Some(server.root_keys().undecryptable().len().to_string())),
        (UPLOADS_TAG, server.uploads().ok().and_then(|uploads| uploads.problem())),
        (LISTEN_ERRORS, server.federation().port_error()),
        (RECEIVERS_TAG, Some(receivers.join(", "))),
        (HAS_BACKUP_REPOSITORY_TAG, Some(server.backups().repository().is_some().to_string())),
        (CLUSTER_NAME_TAG, Some(config.cluster_name.clone()).filter(|name| !name.is_empty())),
    ];
    tags.into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .chain(server.observed().host_health.lock().clone())
        .chain(faults_tag(server))
        .collect()
}

/// The member tag with this server's faulty controllers, if it has any.
pub(crate) fn faults_tag(server: &Server) -> StringMap {
    let faults = server.controller_faults();
    StringMap::from_iter((!faults.is_empty()).then(|| (FAULTS_TAG.to_owned(), faults.join("\n"))))
}

/// The percentages of used space and inodes, as `df` computes them.
fn disk_tag(data_dir: &str) -> Option<String> {
    let stat = nix::sys::statvfs::statvfs(Path::new(data_dir)).ok()?;
    let percent = |used: u64, available: u64| used.saturating_mul(100).checked_div(used.saturating_add(available)).unwrap_or(0);
    let blocks = percent(stat.blocks().saturating_sub(stat.blocks_free()), stat.blocks_available());
    Some(format!("{blocks} {}", percent(stat.files().saturating_sub(stat.files_free()), stat.files_available())))
}
