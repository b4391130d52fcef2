//! The CSI forms of `floe volume ...`, and `floe plugin status`.

use crate::{
    args::{PluginCommand, VolumeFileArgs, VolumeSnapshotCommand, VolumeStatusArgs},
    commands::{resolve, tenancy::add_namespace_column},
    output::{self, REGION, columns, pairs},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{CsiSnapshots, CsiVolumeDetails, CsiVolumes},
};
use floe_model::csi::{CsiSnapshot, CsiVolume};
use std::process::ExitCode;

fn header<const N: usize>(names: [&str; N]) -> Vec<Vec<String>> {
    vec![names.map(output::bold).to_vec()]
}

fn size(bytes: i64) -> String {
    u64::try_from(bytes).ok().filter(|bytes| *bytes > 0).map_or_else(|| "-".to_owned(), output::bytes)
}

pub(super) async fn put(client: &ApiClient, verb: &str, mut volume: CsiVolume, args: &VolumeFileArgs) -> anyhow::Result<()> {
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
    if args.json {
        return output::json(volume);
    }
    output::line(format!("Volume {:?} is {action}", volume.id));
    output::line(pairs(&[("External ID", volume.external_id.clone()), ("Capacity", size(volume.capacity_bytes))]));
    Ok(())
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

pub(super) fn print_list(client: &ApiClient, all: &[CsiVolumeDetails]) {
    let mut rows = header(["ID", "Name", "Plugin ID", "Capacity", "State", "Access Mode"]);
    for found @ CsiVolumeDetails { volume: v, status } in all {
        rows.push(vec![
            v.id.clone(),
            v.name.clone(),
            v.plugin_id.clone(),
            size(v.capacity_bytes),
            state(found),
            status.access_mode.clone(),
        ]);
    }
    add_namespace_column(client, &mut rows, all.iter().map(|found| &found.volume.namespace));
    output::line(columns(&rows));
}

pub(super) async fn status(client: &ApiClient, prefix: &str, args: &VolumeStatusArgs) -> anyhow::Result<()> {
    let found = client.call(endpoint::CsiVolume(find(client, prefix).await?), &[], &()).await?.value;
    if args.json {
        return output::json(&found);
    }
    let CsiVolumeDetails { volume: v, status } = &found;
    let segments =
        v.topologies.iter().map(|t| t.segments.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","));
    let capabilities = v.capabilities.iter().map(|c| format!("{} ({})", c.access_mode, c.attachment_mode));
    output::line(pairs(&[
        ("ID", v.id.clone()),
        ("Name", v.name.clone()),
        ("Namespace", v.namespace.to_string()),
        ("External ID", v.external_id.clone()),
        ("Plugin ID", v.plugin_id.clone()),
        ("Capacity", size(v.capacity_bytes)),
        ("State", state(&found)),
        ("Controllers Healthy", format!("{}/{}", status.controllers_healthy, status.controllers_expected)),
        ("Nodes Healthy", format!("{}/{}", status.nodes_healthy, status.nodes_expected)),
        ("Capabilities", capabilities.collect::<Vec<_>>().join(", ")),
        ("Topologies", segments.collect::<Vec<_>>().join(" or ")),
    ]));
    output::title("Attachments");
    let mut rows = header(["Node ID", "State", "Allocations", "Error"]);
    for (node, attachment) in &v.attachments {
        let allocs: Vec<String> = attachment.claims.keys().map(|id| output::id(id.as_str(), args.verbose)).collect();
        rows.push(vec![output::id(node.as_str(), args.verbose), attachment.state.to_string(), allocs.join(","), attachment.error.clone()]);
    }
    output::line(if v.attachments.is_empty() { "No node has this volume".to_owned() } else { columns(&rows) });
    Ok(())
}

pub(super) async fn detach(client: &ApiClient, volume: &str, node: &str) -> anyhow::Result<()> {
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
    output::line(format!("Volume {id:?} is being detached; floe volume status{REGION} shows the progress"));
    Ok(())
}

fn key_values(flag: &str, all: &[String]) -> anyhow::Result<floe_model::StringMap> {
    let pair = |text: &String| text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    all.iter().map(pair).collect::<Option<_>>().with_context(|| format!("-{flag} must have the form KEY=VALUE"))
}

pub(super) async fn snapshot(client: &ApiClient, command: &VolumeSnapshotCommand) -> anyhow::Result<()> {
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
            output::line(format!("Snapshot {snapshot} is deleted"));
            return Ok(());
        }
    };
    if *json {
        return output::json(&snapshots);
    }
    let mut rows = header(["Snapshot ID", "External Volume ID", "Size", "Created", "Ready"]);
    for s in snapshots {
        let created = output::timestamp(s.create_time.saturating_mul(1_000_000_000));
        rows.push(vec![s.id, s.external_source_volume_id, size(s.size_bytes), created, s.is_ready.to_string()]);
    }
    output::line(columns(&rows));
    Ok(())
}

pub(crate) async fn plugin_command(client: &ApiClient, command: &PluginCommand) -> anyhow::Result<ExitCode> {
    let PluginCommand::Status { plugin, kind: _, verbose, json } = command;
    let mut all = client.call(endpoint::CsiPlugins, &[("prefix", plugin.clone().unwrap_or_default())], &()).await?.value;
    if let Some(prefix) = plugin {
        let id = resolve::unique_id("plugin", prefix, all.into_iter().map(|plugin| plugin.id).collect())?;
        all = vec![client.call(endpoint::CsiPlugin(id), &[], &()).await?.value];
    }
    let selected = all.first().filter(|_| plugin.is_some());
    if *json {
        selected.map_or_else(|| output::json(&all), output::json)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = header(["ID", "Provider", "Version", "Controllers Healthy", "Nodes Healthy"]);
    for p in &all {
        let (controllers, nodes) =
            (format!("{}/{}", p.controllers_healthy, p.controllers_expected), format!("{}/{}", p.nodes_healthy, p.nodes_expected));
        rows.push(vec![p.id.clone(), p.provider.clone(), p.version.clone(), controllers, nodes]);
    }
    output::line(if all.is_empty() { "No CSI plugins are running".to_owned() } else { columns(&rows) });
    if let Some(plugin) = selected {
        output::title("Tasks");
        let mut rows = header(["Node ID", "Alloc ID", "Role", "Health"]);
        for (role, tasks) in [("controller", &plugin.controllers), ("node", &plugin.nodes)] {
            for (node, info) in tasks {
                let [node, alloc] = [node.as_str(), info.alloc_id.as_str()].map(|id| output::id(id, *verbose));
                rows.push(vec![node, alloc, role.to_owned(), info.health_description.clone()]);
            }
        }
        output::line(columns(&rows));
    }
    Ok(ExitCode::SUCCESS)
}
