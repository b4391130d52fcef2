//! Static, dynamic and named volumes together: selecting one, and showing their size, backups and holds.

use super::text::{ago, last_drill, node_name, selection, time_and_age};
use crate::{
    commands::connect::namespace_column,
    output::{self, REGION, View, or_dash, pairs, row, table},
};
use anyhow::bail;
use floe_api::{
    ApiClient, ApiError,
    route::endpoint,
    types::{VolumeLocation, VolumeOverview},
};
use floe_model::{volume::HOST_VOLUME, volume_operation::VolumeKind};

/// The titles of the [`cells`].
pub(super) const COLUMNS: [&str; 3] = ["Size", "Last Backup", "Hold"];

/// Lists the volumes of the client's namespace. The list is empty if the token has no access to host volumes.
pub(super) async fn list(client: &ApiClient) -> Result<Vec<VolumeOverview>, ApiError> {
    list_with(client, &[]).await
}

/// The same for the CSI volumes that have a `backup` block or a backup.
pub(super) async fn of_csi_volumes(client: &ApiClient) -> Result<Vec<VolumeOverview>, ApiError> {
    let all = list_with(client, &[("csi", true.to_string())]).await?;
    Ok(all.into_iter().filter(|found| found.volume.kind == VolumeKind::Csi.as_str()).collect())
}

async fn list_with(client: &ApiClient, query: &[(&str, String)]) -> Result<Vec<VolumeOverview>, ApiError> {
    match client.call(endpoint::VolumeOverviews, query, &()).await {
        Err(ApiError::Refused { status: 403, .. }) => Ok(Vec::new()),
        response => Ok(response?.value),
    }
}

pub(super) fn is_dynamic(found: &VolumeOverview) -> bool {
    found.volume.kind == VolumeKind::Dynamic.as_str()
}

/// What the user typed to name a volume.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    /// A name, or the ID of a dynamic volume or a prefix of it.
    pub(super) name: &'a str,
    /// A node's name, ID or ID prefix.
    pub(super) node: Option<&'a str>,
    /// A kind of volume, or `host` for static and dynamic ones.
    pub(super) kind: Option<&'a str>,
}

pub(super) fn has_kind(volume: &VolumeLocation, kind: Option<&str>) -> bool {
    kind.is_none_or(|kind| kind == volume.kind || kind == HOST_VOLUME && volume.kind != VolumeKind::Named.as_str())
}

impl Query<'_> {
    /// The matching volumes. Names take precedence over ID prefixes, for volumes and for nodes.
    pub(super) fn matches(self, all: &[VolumeOverview]) -> Vec<&VolumeOverview> {
        let is_name = all.iter().any(|found| found.volume.name == self.name);
        let is_node_name = all.iter().any(|found| Some(found.volume.node_name.as_str()) == self.node);
        let has_name = |v: &VolumeLocation| match is_name {
            true => v.name == self.name,
            false => !self.name.is_empty() && v.volume_id.as_str().starts_with(self.name),
        };
        let is_on = |v: &VolumeLocation, node: &str| match is_node_name {
            true => v.node_name == node,
            false => !node.is_empty() && v.node_id.as_str().starts_with(node),
        };
        let is_match = |v: &VolumeLocation| has_name(v) && has_kind(v, self.kind) && self.node.is_none_or(|node| is_on(v, node));
        all.iter().filter(|found| is_match(&found.volume)).collect()
    }

    /// Picks the volume to show: a current copy rather than a stale one. `None` if the query is left to the lookup of dynamic volumes.
    pub(super) fn to_show(self, all: &[VolumeOverview]) -> anyhow::Result<Option<&VolumeOverview>> {
        let is_main_copy = |found: &VolumeOverview| found.main_copy.is_empty() || found.main_copy == found.volume.node_name;
        self.only(prefer(prefer(prefer(self.matches(all), |found| !found.moved), is_main_copy), is_dynamic))
    }

    /// Picks the volume to delete. A name that a stale copy shares with another volume is ambiguous: if the stale copy won, repeating the
    /// command would delete the data.
    pub(super) fn to_delete(self, all: &[VolumeOverview]) -> anyhow::Result<Option<&VolumeOverview>> {
        let found = self.matches(all);
        self.only(if found.iter().any(|found| found.moved) { found } else { prefer(found, is_dynamic) })
    }

    fn only(self, found: Vec<&VolumeOverview>) -> anyhow::Result<Option<&VolumeOverview>> {
        let may_be_dynamic = self.kind.is_none_or(|kind| kind == HOST_VOLUME || kind == VolumeKind::Dynamic.as_str());
        match (found.as_slice(), self.node) {
            ([only], _) => Ok(Some(only)),
            ([], None) if may_be_dynamic => Ok(None),
            ([], None) => bail!("no {} volume {:?} found", self.kind.unwrap_or_default(), self.name),
            ([], Some(node)) => bail!("no volume {:?} found on node {node:?}; floe volume status{REGION} lists the volumes", self.name),
            (many, _) => {
                let lines: Vec<String> = many.iter().map(|found| candidate(found)).collect();
                bail!("{:?} matches {} volumes; use the ID, or one of these:\n  {}", self.name, many.len(), lines.join("\n  "))
            }
        }
    }
}

fn candidate(found: &VolumeOverview) -> String {
    let id = if is_dynamic(found) { format!(", ID {}", found.volume.volume_id) } else { String::new() };
    let copy = if found.moved { ", a stale copy" } else { "" };
    format!("{} (namespace {}{id}{copy})", selection(&found.volume), found.namespace)
}

/// Keeps the volumes that satisfy `is_preferred`, if there are any.
fn prefer(mut found: Vec<&VolumeOverview>, is_preferred: fn(&VolumeOverview) -> bool) -> Vec<&VolumeOverview> {
    if found.iter().any(|found| is_preferred(found)) {
        found.retain(|found| is_preferred(found));
    }
    found
}

fn size(found: &VolumeOverview) -> String {
    if found.size_time.is_never() { "-".to_owned() } else { output::bytes(found.size_bytes) }
}

/// A volume's values for [`COLUMNS`].
pub(super) fn cells(found: &VolumeOverview) -> [String; 3] {
    let backup = match (found.last_error.is_empty(), found.last_backup_time.is_never()) {
        (true, _) => ago(found.last_backup_time),
        (false, true) => output::status("failed"),
        (false, false) => format!("{}, then {}", ago(found.last_backup_time), output::status("failed")),
    };
    let hold = match (found.moved, found.hold.is_empty()) {
        (true, _) => "moved",
        (false, false) => "held",
        (false, true) => "-",
    };
    [size(found), backup, hold.to_owned()]
}

pub(super) fn listing(client: &ApiClient, all: &[&VolumeOverview]) -> View {
    let listed = all.iter().filter(|found| !found.is_abandoned);
    table(row!["Name", namespace_column(client), "Type", "Node", "Jobs", COLUMNS[0], COLUMNS[1], COLUMNS[2]], listed, |found| {
        let [size, backup, hold] = cells(found);
        row![found.volume.name, found.namespace, found.volume.kind, node_name(&found.volume), jobs(found), size, backup, hold]
    })
}

fn jobs(found: &VolumeOverview) -> String {
    or_dash(&found.jobs.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

/// What identifies a static or named volume.
pub(super) fn identity(found: &VolumeOverview) -> View {
    pairs![
        ("Name", found.volume.name),
        ("Type", found.volume.kind),
        ("Namespace", found.namespace),
        ("Node ID", found.volume.node_id),
        ("Node Name", found.volume.node_name),
        ("Jobs", jobs(found)),
    ]
}

/// A volume's size, backups, hold and running operation.
pub(super) fn data(found: &VolumeOverview, verbose: bool) -> View {
    let measured = if found.size_time.is_never() { String::new() } else { format!(" (measured {})", ago(found.size_time)) };
    let keys = pairs![
        ("Size", size(found) + &measured),
        ("Backup Schedule", or_dash(&found.schedule)),
        ("Next Backup", output::time(found.next_backup_time.0)),
        ("Last Backup", time_and_age(found.last_backup_time)),
        ("Backup", output::id(&found.last_backup_id, verbose)),
        ("Consistency", found.last_consistency),
        ("Backup Warning", found.last_warning),
        ("Backup Error", found.last_error),
        ("Archive", found.archive.as_ref().map(crate::commands::failover::range).unwrap_or_default()),
        ("Archive Error", found.archive.clone().unwrap_or_default().error),
        ("Last Drill", last_drill(found.drill.as_ref())),
        ("Drill Error", found.drill.clone().unwrap_or_default().error),
        ("Hold", found.hold),
        ("Operation", output::id(&found.operation_id, verbose)),
    ];
    keys.without_empty_values().titled("Data")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn volume(kind: &str, node: &str, moved: bool) -> VolumeOverview {
        let volume_id = if kind == "dynamic" { format!("{node}1234") } else { String::new() };
        let (kind, name, node_name) = (kind.to_owned(), "db".to_owned(), node.to_owned());
        let volume = VolumeLocation { kind, name, volume_id: volume_id.into(), node_id: format!("id-{node}").into(), node_name };
        VolumeOverview { volume, moved, ..VolumeOverview::default() }
    }

    fn node(found: anyhow::Result<Option<&VolumeOverview>>) -> &str {
        &found.unwrap().unwrap().volume.node_name
    }

    const DB: Query<'static> = Query { name: "db", node: None, kind: None };

    #[test]
    fn name_means_the_dynamic_volume_unless_narrowed() {
        let all = [volume("static", "a", false), volume("dynamic", "b", false), volume("named", "c", false)];
        assert_eq!((node(DB.to_show(&all)), node(DB.to_delete(&all))), ("b", "b"));
        assert_eq!(node(Query { kind: Some("named"), ..DB }.to_delete(&all)), "c");
        assert_eq!(node(Query { node: Some("id-a"), ..DB }.to_show(&all)), "a");
        assert_eq!(node(Query { name: "b12", ..DB }.to_show(&all)), "b");
        assert!(Query { name: "", ..DB }.to_delete(&all).unwrap().is_none());
        assert!(Query { node: Some("d"), ..DB }.to_delete(&all).is_err());
    }

    #[test]
    fn deleting_after_a_move_needs_the_node() {
        let all = [volume("static", "a", true), volume("dynamic", "b", false)];
        assert_eq!(node(DB.to_show(&all)), "b");
        let error = DB.to_delete(&all).unwrap_err().to_string();
        assert!(error.contains("-type static -node a db") && error.contains("a stale copy"), "{error}");
        assert_eq!(node(Query { node: Some("a"), ..DB }.to_delete(&all)), "a");
    }
}
