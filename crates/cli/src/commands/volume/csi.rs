//! The CSI forms of `floe volume ...`, and `floe plugin status`.

use super::overview;
use super::text::capacity;
use crate::{
    args::{PluginCommand, VolumeFileArgs, VolumeSnapshotCommand, VolumeStatusArgs},
    commands::{connect::namespace_column, resolve},
    output::{self, REGION, View, pairs, row, table},
};
use anyhow::{Context, bail};
use floe_api::types::VolumeOverview;
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{CsiSnapshots, CsiVolumeDetails, CsiVolumes},
};
use floe_model::csi::{CsiSnapshot, CsiVolume};

pub(super) async fn put(client: &ApiClient, verb: &str, mut volume: CsiVolume, args: &VolumeFileArgs) -> anyhow::Result<View> {
    if let Some(id) = &args.id {
        volume.id.clone_from(id);
    }
    if volume.id.is_empty() {
        bail!("id is missing: set the name by which jobs request the volume");
    }
    let query: Vec<_> = (!volume.namespace.is_empty()).then(|| ("namespace", volume.namespace.to_string())).into_iter().collect();
    let (id, request) = (volume.id.clone(), CsiVolumes { volumes: vec![volume], ..CsiVolumes::default() });
    let (response, action) = match verb {
        "create" => (client.call(endpoint::CreateCsiVolume(id), &query, &request).await?, "created"),
        _ => (client.call(endpoint::RegisterCsiVolume(id), &query, &request).await?, "registered"),
    };
    let volume = response.value.volumes.first().context("the response has no volume")?;
    let keys = pairs![("External ID", volume.external_id), ("Capacity", capacity(volume.capacity_bytes))];
    View::json_or(args.json, volume, |volume| View::line(format!("Volume {:?} is {action}", volume.id)).then(keys))
}

pub(super) async fn list(client: &ApiClient, query: &[(&str, String)]) -> anyhow::Result<Vec<CsiVolumeDetails>> {
    Ok(client.call(endpoint::CsiVolumes, query, &()).await?.value)
}

/// Resolves a volume ID prefix. If the client's namespace is the wildcard, switches it to that volume's namespace.
pub(super) async fn find(client: &ApiClient, prefix: &str) -> anyhow::Result<String> {
    let found = list(client, &[("prefix", prefix.to_owned())]).await?;
    let id = resolve::unique_id("CSI volume", prefix, found.iter().map(|found| found.volume.id.clone()).collect())?;
    match found.iter().filter(|found| found.volume.id == id).collect::<Vec<_>>().as_slice() {
        [only] => client.narrow_namespace(only.volume.namespace.as_str()),
        _ => bail!("volume {id:?} exists in several namespaces: choose one with -namespace"),
    }
    Ok(id)
}

fn state(found: &CsiVolumeDetails) -> String {
    output::status(match &found.volume {
        volume if volume.deleting => "deleting",
        volume if !volume.is_ready() => "pending",
        _ if found.status.schedulable => "ready",
        _ => "unavailable",
    })
}

fn data_of<'d>(found: &CsiVolumeDetails, data: &'d [VolumeOverview]) -> Option<&'d VolumeOverview> {
    data.iter().find(|own| own.namespace == found.volume.namespace && own.volume.name == found.volume.id)
}

pub(super) fn listing(client: &ApiClient, all: &[CsiVolumeDetails], data: &[VolumeOverview]) -> View {
    let [_, backup, hold] = overview::COLUMNS.map(|title| output::when(!data.is_empty(), title));
    table(row!["ID", namespace_column(client), "Name", "Plugin ID", "Capacity", "State", "Access Mode", backup, hold], all, |found| {
        let CsiVolumeDetails { volume: v, status } = found;
        let [_, backup, hold] = data_of(found, data).map_or_else(|| ["-"; 3].map(str::to_owned), overview::cells);
        row![v.id, v.namespace, v.name, v.plugin_id, capacity(v.capacity_bytes), state(found), status.access_mode, backup, hold]
    })
}

pub(super) async fn status(client: &ApiClient, prefix: &str, args: &VolumeStatusArgs) -> anyhow::Result<View> {
    let found = client.call(endpoint::CsiVolume(find(client, prefix).await?), &[], &()).await?.value;
    if args.json {
        return View::json(&found);
    }
    let CsiVolumeDetails { volume: v, status } = &found;
    let segments =
        v.topologies.iter().map(|t| t.segments.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","));
    let capabilities = v.capabilities.iter().map(|c| format!("{} ({})", c.access_mode, c.attachment_mode));
    let keys = pairs![
        ("ID", v.id),
        ("Name", v.name),
        ("Namespace", v.namespace),
        ("External ID", v.external_id),
        ("Plugin ID", v.plugin_id),
        ("Capacity", capacity(v.capacity_bytes)),
        ("State", state(&found)),
        ("Controllers Healthy", format!("{}/{}", status.controllers_healthy, status.controllers_expected)),
        ("Nodes Healthy", format!("{}/{}", status.nodes_healthy, status.nodes_expected)),
        ("Capabilities", capabilities.collect::<Vec<_>>().join(", ")),
        ("Topologies", segments.collect::<Vec<_>>().join(" or ")),
    ];
    let attachments = table(["Node ID", "State", "Allocations", "Error"], &v.attachments, |(node, attachment)| {
        let allocs: Vec<String> = attachment.claims.keys().map(|id| output::id(id.as_str(), args.verbose)).collect();
        row![output::id(node, args.verbose), attachment.state, allocs.join(","), attachment.error]
    });
    let data = overview::of_csi_volumes(client).await?;
    let data = data_of(&found, &data).map(|own| overview::data(own, args.verbose)).unwrap_or_default();
    Ok(keys.then(attachments.or("No node has this volume").titled("Attachments")).then(data))
}

pub(super) async fn detach(client: &ApiClient, volume: &str, node: &str) -> anyhow::Result<View> {
    let id = find(client, volume).await?;
    let attachments = client.call(endpoint::CsiVolume(id.clone()), &[], &()).await?.value.volume.attachments;
    // Match the volume's attachments first, because the node may have been purged from the node list.
    let node = match attachments.keys().filter(|id| id.as_str().starts_with(node)).collect::<Vec<_>>().as_slice() {
        [only] if node.len() >= 8 => (*only).clone(),
        _ => resolve::node(client, node).await?.id,
    };
    if !attachments.contains_key(&node) {
        bail!("volume {id:?} is not attached to node {node}");
    }
    client.call(endpoint::DetachCsiVolume(id.clone()), &[("node", node.to_string())], &()).await?;
    Ok(View::line(format!("Volume {id:?} is being detached; floe volume status{REGION} shows the progress")))
}

fn key_values(flag: &str, all: &[String]) -> anyhow::Result<floe_model::StringMap> {
    let pair = |text: &String| text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    all.iter().map(pair).collect::<Option<_>>().with_context(|| format!("-{flag} must have the form KEY=VALUE"))
}

pub(super) async fn snapshot(client: &ApiClient, command: &VolumeSnapshotCommand) -> anyhow::Result<View> {
    let (snapshots, json) = match command {
        VolumeSnapshotCommand::Create { volume, name, parameter, secret, json } => {
            let spec = CsiSnapshot {
                source_volume_id: find(client, volume).await?,
                name: name.clone().unwrap_or_default(),
                parameters: key_values("parameter", parameter)?,
                secrets: key_values("secret", secret)?,
                ..CsiSnapshot::default()
            };
            let request = CsiSnapshots { snapshots: vec![spec], ..CsiSnapshots::default() };
            (client.call(endpoint::CreateCsiSnapshot, &[], &request).await?.value.snapshots, json)
        }
        VolumeSnapshotCommand::List { plugin, json } => {
            let (mut all, mut token) = (Vec::new(), String::new());
            loop {
                let page =
                    client.call(endpoint::CsiSnapshots, &[("plugin_id", plugin.clone()), ("next_token", token.clone())], &()).await?.value;
                all.extend(page.snapshots);
                if page.next_token.is_empty() || page.next_token == token {
                    break (all, json);
                }
                token = page.next_token;
            }
        }
        VolumeSnapshotCommand::Delete { plugin, snapshot } => {
            client.call(endpoint::DeleteCsiSnapshot, &[("plugin_id", plugin.clone()), ("snapshot_id", snapshot.clone())], &()).await?;
            return Ok(View::line(format!("Snapshot {snapshot} is deleted")));
        }
    };
    View::json_or(*json, &snapshots, |all| {
        table(["Snapshot ID", "External Volume ID", "Size", "Created", "Ready"], all, |s| {
            let created = output::time(s.create_time.saturating_mul(1_000_000_000));
            row![s.id, s.external_source_volume_id, capacity(s.size_bytes), created, s.is_ready]
        })
    })
}

pub(crate) async fn plugin_command(client: &ApiClient, command: &PluginCommand) -> anyhow::Result<View> {
    let PluginCommand::Status { plugin, kind: _, verbose, json } = command;
    let mut all = client.call(endpoint::CsiPlugins, &[("prefix", plugin.clone().unwrap_or_default())], &()).await?.value;
    if let Some(prefix) = plugin {
        let id = resolve::unique_id("plugin", prefix, all.into_iter().map(|plugin| plugin.id).collect())?;
        all = vec![client.call(endpoint::CsiPlugin(id), &[], &()).await?.value];
    }
    let selected = all.first().filter(|_| plugin.is_some());
    if *json {
        return selected.map_or_else(|| View::json(&all), View::json);
    }
    let plugins = table(["ID", "Provider", "Version", "Controllers Healthy", "Nodes Healthy"], &all, |p| {
        let controllers = format!("{}/{}", p.controllers_healthy, p.controllers_expected);
        row![p.id, p.provider, p.version, controllers, format!("{}/{}", p.nodes_healthy, p.nodes_expected)]
    });
    let Some(plugin) = selected else { return Ok(plugins.or("No CSI plugins are running")) };
    let tasks = plugin.controllers.iter().map(|task| ("controller", task)).chain(plugin.nodes.iter().map(|task| ("node", task)));
    let tasks = table(["Node ID", "Alloc ID", "Role", "Health"], tasks, |(role, (node, info))| {
        row![output::id(node, *verbose), output::id(&info.alloc_id, *verbose), role, info.health_description]
    });
    Ok(plugins.then(tasks.titled("Tasks")))
}
