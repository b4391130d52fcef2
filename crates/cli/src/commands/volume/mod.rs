//! `floe volume ...`: host volumes, named volumes and CSI volumes.

mod backup;
mod csi;
mod database;
pub(super) mod operation;
mod overview;
mod relocate;
mod repository;
mod text;

pub(super) use csi::plugin_command;
pub(super) use database::probe_backups;
pub(super) use operation::{EXIT_INTERRUPTED, await_restores, awaited_by, show_scratch_output};
pub(super) use relocate::Moves;
pub(super) use text::{last_drill, namespace_flag};

use super::{
    connect::namespace_column,
    resolve,
    source::{read_file, read_stdin_source},
};
use crate::{
    args::{ClaimCommand, VolumeCommand, VolumeFileArgs, VolumeSnapshotCommand, VolumeStatusArgs},
    files::write_atomic,
    output::{self, REGION, View, or_dash, pairs, quote, row, table, when},
};
use anyhow::{anyhow, bail};
use floe_api::{
    ApiClient, Rows,
    route::endpoint,
    types::{HostVolumeDetails, HostVolumeStub, VolumeOverview, VolumePurgeRequest, VolumeSelector},
};
use floe_jobspec::{Format, ParseInput, VolumeSpec, parse_any_volume, parse_volume};
use floe_model::{HostVolume, csi::CSI, host_volume::VolumeClaim, volume::HOST_VOLUME, volume_operation::VolumeKind};
use overview::Query;
use std::path::Path;

const HCL: &str = include_str!("example.hcl");
const JSON: &str = include_str!("example.json");
const CSI_HCL: &str = include_str!("example.csi.hcl");
const CSI_JSON: &str = include_str!("example.csi.json");

pub(super) async fn command(client: &ApiClient, command: &VolumeCommand) -> anyhow::Result<View> {
    match command {
        VolumeCommand::Init { file, kind, json } => init(file.as_deref(), kind, *json),
        VolumeCommand::Create(args) => put(client, "create", args).await,
        VolumeCommand::Register(args) => put(client, "register", args).await,
        VolumeCommand::Status(args) => status(client, args).await,
        VolumeCommand::Deregister { volume, force } => {
            let id = csi::find(client, volume).await?;
            client.call(endpoint::DeregisterCsiVolume(id.clone()), &[("force", force.to_string())], &()).await?;
            Ok(View::line(format!("Volume {id} is deregistered; its data is kept")))
        }
        VolumeCommand::Detach { volume, node } => csi::detach(client, volume, node).await,
        VolumeCommand::Snapshot { command } => snapshot(client, command).await,
        VolumeCommand::Delete { volume, kind, node, force } => {
            delete(client, Query { name: volume, node: node.as_deref(), kind: kind.as_deref() }, *force).await
        }
        VolumeCommand::Backup(args) => Ok(View::default().exit(backup::backup(client, args).await?)),
        VolumeCommand::Backups(args) => backup::list(client, args).await,
        VolumeCommand::Restore(args) => Ok(View::default().exit(backup::restore(client, args).await?)),
        VolumeCommand::Drill { backup, wait } => database::drill(client, backup, *wait).await,
        VolumeCommand::Dump(args) => database::dump(client, args).await,
        VolumeCommand::Move(args) => Ok(View::default().exit(relocate::command(client, args).await?)),
        VolumeCommand::Accept { volume, select, yes } => backup::accept(client, volume, select, *yes).await,
        VolumeCommand::Operation { command } => operation::command(client, command).await,
        VolumeCommand::Repository { command } => repository::command(client, command).await,
        VolumeCommand::Claim { command: ClaimCommand::List { job, group, volume_name, verbose, json } } => {
            let filters = [("job_id", job), ("task_group", group), ("volume_name", volume_name)];
            let filters: Vec<(&str, &str)> = filters.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
            let found = client.volume_claims(Rows::default(), &filters).await?;
            View::json_or(*json, &found, |all| claim_table(all, *verbose))
        }
        VolumeCommand::Claim { command: ClaimCommand::Delete { claim, yes: _ } } => {
            let found = client.volume_claims(Rows::with_prefix(claim), &[]).await?;
            let id = resolve::unique_id("volume claim", claim, found.into_iter().map(|c| c.id).collect())?;
            client.delete_volume_claim(&id).await?;
            Ok(View::line(format!("Volume claim {id} is deleted")).note(
                "the next replacement starts on another node, without the data, if it cannot stay on this one; floe alloc stop replaces an allocation now",
            ))
        }
    }
}

fn check_type(kind: &str) -> anyhow::Result<()> {
    if [HOST_VOLUME, CSI].contains(&kind) { Ok(()) } else { bail!("unknown volume type {kind:?}: use \"host\" or \"csi\"") }
}

/// As [`check_type`], for commands that also find static and named volumes.
fn check_filter(kind: Option<&str>) -> anyhow::Result<()> {
    match kind.filter(|kind| check_type(kind).is_err() && VolumeKind::ALL.iter().all(|known| known.as_str() != *kind)) {
        Some(kind) => bail!("unknown volume type {kind:?}: use \"host\" or \"csi\", or \"static\", \"dynamic\" or \"named\""),
        None => Ok(()),
    }
}

async fn snapshot(client: &ApiClient, command: &VolumeSnapshotCommand) -> anyhow::Result<View> {
    if let VolumeSnapshotCommand::Create { volume, .. } = command {
        // Treat errors as "no match", and leave it to the CSI lookup to report them.
        let is_csi = csi::list(client, &[("prefix", volume.clone())]).await.is_ok_and(|found| !found.is_empty());
        let local = if is_csi { Vec::new() } else { overview::list(client).await.unwrap_or_default() };
        if !(Query { name: volume, node: None, kind: None }).matches(&local).is_empty() {
            bail!("{volume:?} is not a CSI volume, and only those have snapshots: use `floe volume backup{REGION} {}`", quote(volume));
        }
    }
    csi::snapshot(client, command).await
}

async fn delete(client: &ApiClient, query: Query<'_>, force: bool) -> anyhow::Result<View> {
    let all = overview::list(client).await?;
    if is_csi(client, query, &all).await? {
        if force {
            bail!("-force is for host volumes: use floe volume deregister{REGION} -force");
        }
        let id = csi::find(client, query.name).await?;
        client.call(endpoint::DeleteCsiVolume(id.clone()), &[], &()).await?;
        return Ok(View::line(format!("Volume {id} is deleted")));
    }
    let id = match query.to_delete(&all)? {
        Some(found) if !overview::is_dynamic(found) => return purge(client, found, force).await,
        Some(found) => found.volume.volume_id.to_string(),
        None => resolve::volume(client, query.name).await?,
    };
    // The claims are only needed for a warning, so continue if the token may not read them.
    let claims = match client.volume_claims(Rows::default(), &[]).await {
        Err(floe_api::ApiError::Refused { status: 403, .. }) => Vec::new(),
        claims => claims?,
    };
    client.delete_host_volume(&id, force).await?;
    let claims = claims.iter().filter(|claim| claim.volume_id.as_str() == id.as_str());
    let warnings =
        claims.map(|claim| format!("it had the data of {}, which will start on any other volume of that name", claim.alloc_name));
    Ok(View::line(format!("Volume {id} is deleted")).warnings(warnings))
}

/// Deletes a named volume, or empties the stale copy in a static one.
async fn purge(client: &ApiClient, found: &VolumeOverview, force: bool) -> anyhow::Result<View> {
    let volume = &found.volume;
    client.narrow_namespace(found.namespace.as_str());
    let selector = VolumeSelector { name: volume.name.clone(), kind: volume.kind.clone(), node: volume.node_id.to_string() };
    client.call(endpoint::PurgeVolume, &[("force", force.to_string())], &VolumePurgeRequest { volume: selector }).await?;
    Ok(View::line(match (force, volume.kind == VolumeKind::Static.as_str()) {
        (true, _) => format!("The record of {} is deleted, and its data too if the node was reachable", text::describe(volume)),
        (false, true) => format!("The old data in {} is deleted; the node still offers the empty volume", text::describe(volume)),
        (false, false) => format!("The {} is deleted", text::describe(volume)),
    }))
}

/// Whether `query` refers to a CSI volume. Without a type, a full ID or name takes precedence over a prefix.
async fn is_csi(client: &ApiClient, query: Query<'_>, local: &[VolumeOverview]) -> anyhow::Result<bool> {
    check_filter(query.kind)?;
    anyhow::ensure!(query.kind != Some(CSI) || query.node.is_none(), "-node selects among host and named volumes, not CSI volumes");
    if query.kind.is_some() || query.node.is_some() {
        return Ok(query.kind == Some(CSI));
    }
    let query = query.name;
    // Treat errors as "no match": the token may allow only one volume type.
    let found = csi::list(client, &[("prefix", query.to_owned())]).await.unwrap_or_default();
    if found.is_empty() {
        return Ok(false);
    }
    let hosts = client.host_volumes(Rows::default(), &[]).await.unwrap_or_default();
    let is_host = hosts.iter().any(|v| v.name == query || v.id == *query);
    match (found.iter().any(|v| v.volume.id == query), is_host) {
        (false, true) => Ok(false),
        (true, false) => Ok(true),
        (false, false) if local.iter().any(|found| found.volume.name == query) => Ok(false),
        (false, false) if hosts.iter().all(|v| !v.id.as_str().starts_with(query)) => Ok(true),
        _ => bail!("{query:?} matches a host volume and a CSI volume: choose with -type"),
    }
}

fn init(file: Option<&Path>, kind: &str, json: bool) -> anyhow::Result<View> {
    check_type(kind)?;
    let (name, text) = match (kind == CSI, json) {
        (false, false) => ("volume.host.hcl", HCL),
        (false, true) => ("volume.host.json", JSON),
        (true, false) => ("volume.csi.hcl", CSI_HCL),
        (true, true) => ("volume.csi.json", CSI_JSON),
    };
    let file = file.unwrap_or(Path::new(name));
    if file.exists() {
        bail!("{} already exists: choose another file, or remove it", file.display());
    }
    write_atomic(file, text.as_bytes(), false)?;
    Ok(View::line(format!("Example written to {}", file.display())))
}

pub(super) fn read_spec(path: &Path) -> anyhow::Result<HostVolume> {
    read(path, parse_volume)
}

fn read<T>(path: &Path, parse: fn(&ParseInput<'_>) -> Result<T, floe_jobspec::ParseErrors>) -> anyhow::Result<T> {
    let name = path.to_string_lossy().into_owned();
    let text = if name == "-" { read_stdin_source()? } else { read_file(path)? };
    let format = if name == "-" { Format::sniff(&text) } else { Format::from_path(&name) };
    parse(&ParseInput::text(&text, &name, format)).map_err(|e| anyhow!("{e}"))
}

async fn put(client: &ApiClient, verb: &str, args: &VolumeFileArgs) -> anyhow::Result<View> {
    let mut spec = match read(&args.file, parse_any_volume)? {
        VolumeSpec::Host(volume) => *volume,
        VolumeSpec::Csi(volume) => return csi::put(client, verb, *volume, args).await,
    };
    if let Some(id) = &args.id {
        spec.id = resolve::volume(client, id).await?.into();
    }
    if !spec.node_id.is_empty() {
        spec.node_id = resolve::node(client, spec.node_id.as_str()).await?.id;
    }
    let response = client.put_host_volume(verb, spec).await?;
    if !response.warnings.is_empty() {
        output::warning(&response.warnings);
    }
    let volume = response.volume;
    let action = if verb == "create" { "made" } else { "registered" };
    let done = View::line(format!("Volume {:?} is {action} on node {}: {}", volume.name, volume.node_id, volume.host_path));
    View::json_or(args.json, &volume, |volume| done.then(pairs![("ID", volume.id), ("State", volume.state)]))
}

async fn status_of(client: &ApiClient, query: Query<'_>, args: &VolumeStatusArgs) -> anyhow::Result<View> {
    let all = overview::list(client).await?;
    if is_csi(client, query, &all).await? {
        return csi::status(client, query.name, args).await;
    }
    let data = query.to_show(&all)?;
    let section = data.map(|found| overview::data(found, args.verbose)).unwrap_or_default();
    let id = match data {
        Some(found) if args.json && args.all => return View::json(found),
        Some(found) if !overview::is_dynamic(found) => {
            return View::json_or(args.json, found, |found| overview::identity(found).then(section));
        }
        Some(found) => found.volume.volume_id.to_string(),
        None => resolve::volume(client, query.name).await?,
    };
    View::json_or(args.json, &client.host_volume(&id).await?, |found| describe(found, args.verbose).then(section))
}

/// Lists the volumes with their size and backups, on the node with this ID if it is not empty.
async fn overviews(client: &ApiClient, node: &str, args: &VolumeStatusArgs) -> anyhow::Result<Vec<VolumeOverview>> {
    let mut all = overview::list(client).await?;
    all.retain(|found| {
        overview::has_kind(&found.volume, args.kind.as_deref()) && (node.is_empty() || found.volume.node_id.as_str() == node)
    });
    if let Some(pool) = &args.node_pool {
        // A token without node access sees only the dynamic volumes, which record their pool.
        let nodes = match client.nodes(Rows::default()).await {
            Err(floe_api::ApiError::Refused { status: 403, .. }) if !args.all => Vec::new(),
            nodes => nodes?,
        };
        all.retain(|found| match nodes.iter().find(|node| node.id == found.volume.node_id) {
            Some(node) => node.node_pool == *pool,
            None => !args.json && overview::is_dynamic(found),
        });
    }
    Ok(all)
}

async fn status(client: &ApiClient, args: &VolumeStatusArgs) -> anyhow::Result<View> {
    let kind = args.kind.as_deref();
    check_filter(kind)?;
    anyhow::ensure!(!args.all || kind != Some(CSI), "-all is for host and named volumes");
    if let Some(name) = &args.volume {
        return status_of(client, Query { name, node: args.node.as_deref(), kind }, args).await;
    }
    let node = match &args.node {
        Some(node) => resolve::node(client, node).await?.id.to_string(),
        None => String::new(),
    };
    let on_node = [("node_id", node.clone())];
    if kind == Some(CSI) {
        anyhow::ensure!(args.node_pool.is_none(), "-node-pool is for host volumes");
        return View::json_or(args.json, &csi::list(client, &on_node).await?, |all| {
            csi::listing(client, all, &[]).or("No CSI volumes found")
        });
    }
    // Without -all, the JSON and the table of `-type host` are what scripts written for Nomad expect.
    let has_dynamic = kind.is_none_or(|kind| kind == HOST_VOLUME || kind == VolumeKind::Dynamic.as_str());
    let is_plain = has_dynamic && !args.all && (args.json || kind == Some(HOST_VOLUME));
    let data = if is_plain { Vec::new() } else { overviews(client, &node, args).await? };
    if args.json && !is_plain {
        return View::json(&data);
    }
    let others: Vec<_> = data.iter().filter(|found| !overview::is_dynamic(found)).collect();
    if !has_dynamic {
        return Ok(overview::listing(client, &others).or("No volumes found"));
    }
    let filters = [("node_id", node.as_str()), ("node_pool", args.node_pool.as_deref().unwrap_or_default())];
    let found = client.host_volumes(Rows::default(), &filters).await?;
    if args.json {
        return View::json(&found);
    }
    let csi_volumes =
        if kind.is_none() && args.node_pool.is_none() { csi::list(client, &on_node).await.unwrap_or_default() } else { Vec::new() };
    let csi_data = if csi_volumes.is_empty() { Vec::new() } else { overview::of_csi_volumes(client).await? };
    let dynamic = list(client, &found, &data, args.verbose).when(csi_volumes.is_empty() || !found.is_empty());
    let others = overview::listing(client, &others).titled_if_any("Static and Named Volumes");
    Ok(dynamic.then(csi::listing(client, &csi_volumes, &csi_data).titled_if_any("CSI Volumes")).then(others))
}

fn list(client: &ApiClient, found: &[HostVolumeStub], data: &[VolumeOverview], verbose: bool) -> View {
    let [size, backup, hold] = overview::COLUMNS.map(|title| when(!data.is_empty(), title));
    table(row!["ID", namespace_column(client), "Name", "Plugin ID", "Node ID", "Node Pool", "State", size, backup, hold], found, |v| {
        let (id, node) = (output::id(&v.id, verbose), output::id(&v.node_id, verbose));
        let data = data.iter().find(|found| found.volume.volume_id == v.id);
        let [size, backup, hold] = data.map_or_else(|| ["-"; 3].map(str::to_owned), overview::cells);
        row![id, v.namespace, v.name, or_dash(&v.plugin_id), node, v.node_pool, output::status(v.state.as_str()), size, backup, hold]
    })
    .or("No dynamic host volumes found")
}

fn describe(found: &HostVolumeDetails, verbose: bool) -> View {
    let v = &found.volume;
    let keys = pairs![
        ("ID", v.id),
        ("Name", v.name),
        ("Namespace", v.namespace),
        ("Plugin ID", or_dash(&v.plugin_id)),
        ("Node ID", v.node_id),
        ("Node Pool", v.node_pool),
        ("Capacity", text::capacity(v.capacity_bytes)),
        ("State", output::status(v.state.as_str())),
        ("Host Path", v.host_path),
    ];
    let capabilities = table(["Access Mode", "Attachment Mode"], &v.capabilities, |c| row![c.access_mode, c.attachment_mode]);
    let allocs = table(["ID", "Job ID", "Task Group", "Status"], &found.allocations, |a| {
        row![output::id(&a.id, verbose), a.job_id, a.task_group, output::status(a.client_status.as_str())]
    });
    keys.then(capabilities.titled("Capabilities")).then(allocs.or("No allocations use this volume").titled("Allocations"))
}

fn claim_table(found: &[VolumeClaim], verbose: bool) -> View {
    table(["ID", "Allocation", "Alloc ID", "Volume", "Volume ID", "Node"], found, |c| {
        let id = |id: &str| output::id(id, verbose);
        let volume = match (c.named_volume, c.volume_id.is_empty()) {
            (true, _) => "(named)".to_owned(),
            (false, true) => "(static)".to_owned(),
            (false, false) => id(c.volume_id.as_str()),
        };
        row![id(&c.id), c.alloc_name, id(c.alloc_id.as_str()), c.volume_name, volume, c.node_name]
    })
    .or("No volume claims found")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::host_volume::VolumeOperation;

    #[test]
    fn host_examples_are_equal_and_valid() {
        let [hcl, json] = [(HCL, Format::Hcl2), (JSON, Format::Json)].map(|(text, format)| {
            let mut volume = parse_volume(&ParseInput::text(text, "example", format)).unwrap();
            volume.canonicalize(VolumeOperation::Create);
            volume.check(VolumeOperation::Create).unwrap();
            volume
        });
        assert_eq!(hcl, json);
    }

    #[test]
    fn csi_examples_are_equal_and_valid() {
        let parse = |text, format| parse_any_volume(&ParseInput::text(text, "example", format)).unwrap();
        let hcl = parse(CSI_HCL, Format::Hcl2);
        assert_eq!(hcl, parse(CSI_JSON, Format::Json));
        assert!(matches!(hcl, VolumeSpec::Csi(volume) if volume.check().is_ok()));
    }
}
