//! `floe volume ...`: dynamic host volumes and CSI volumes.

mod csi;

pub(super) use csi::plugin_command;

use super::{
    resolve,
    source::{read_file, read_stdin_source},
};
use crate::{
    args::{ClaimCommand, VolumeCommand, VolumeFileArgs, VolumeStatusArgs},
    files::write_atomic,
    output::{self, columns, pairs},
};
use anyhow::{anyhow, bail};
use floe_api::{
    ApiClient, Rows,
    route::endpoint,
    types::{HostVolumeDetails, HostVolumeStub},
};
use floe_jobspec::{Format, ParseInput, VolumeSpec, parse_any_volume, parse_volume};
use floe_model::{
    HostVolume,
    csi::CSI,
    host_volume::{HostVolumeState, VolumeClaim},
    volume::HOST_VOLUME,
};
use std::{path::Path, process::ExitCode};

const HCL: &str = include_str!("example.hcl");
const JSON: &str = include_str!("example.json");
const CSI_HCL: &str = include_str!("example.csi.hcl");
const CSI_JSON: &str = include_str!("example.csi.json");

pub(super) async fn command(client: &ApiClient, command: &VolumeCommand) -> anyhow::Result<ExitCode> {
    match command {
        VolumeCommand::Init { file, kind, json } => init(file.as_deref(), kind, *json)?,
        VolumeCommand::Create(args) => put(client, "create", args).await?,
        VolumeCommand::Register(args) => put(client, "register", args).await?,
        VolumeCommand::Status(args) => status(client, args).await?,
        VolumeCommand::Deregister { volume, force } => {
            let id = csi::find(client, volume).await?;
            client.call(endpoint::DeregisterCsiVolume(id.clone()), &[("force", force.to_string())], &()).await?;
            output::line(format!("Volume {id} is deregistered; its data is kept"));
        }
        VolumeCommand::Detach { volume, node } => csi::detach(client, volume, node).await?,
        VolumeCommand::Snapshot { command } => csi::snapshot(client, command).await?,
        VolumeCommand::Delete { volume, kind, force } if is_csi(client, kind.as_deref(), volume).await? => {
            if *force {
                bail!("-force is for host volumes: use floe volume deregister -force");
            }
            let id = csi::find(client, volume).await?;
            client.call(endpoint::DeleteCsiVolume(id.clone()), &[], &()).await?;
            output::line(format!("Volume {id} is deleted"));
        }
        VolumeCommand::Delete { volume, kind: _, force } => {
            let id = resolve::volume(client, volume).await?;
            // The claims are only needed for a warning, so continue if the token may not read them.
            let claims = match client.volume_claims(Rows::default(), &[]).await {
                Err(floe_api::ApiError::Refused { status: 403, .. }) => Vec::new(),
                claims => claims?,
            };
            client.delete_host_volume(&id, *force).await?;
            output::line(format!("Volume {id} is deleted"));
            for claim in claims.iter().filter(|claim| claim.volume_id.as_str() == id.as_str()) {
                output::warning(&format!("it had the data of {}, which will start on any other volume of that name", claim.alloc_name));
            }
        }
        VolumeCommand::Claim { command: ClaimCommand::List { job, group, volume_name, verbose, json } } => {
            let filters = [("job_id", job), ("task_group", group), ("volume_name", volume_name)];
            let filters: Vec<(&str, &str)> = filters.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
            let found = client.volume_claims(Rows::default(), &filters).await?;
            if *json { output::json(&found)? } else { show_claims(&found, *verbose) }
        }
        VolumeCommand::Claim { command: ClaimCommand::Delete { claim, yes: _ } } => {
            let found = client.volume_claims(Rows::with_prefix(claim), &[]).await?;
            let id = resolve::unique_id("volume claim", claim, found.into_iter().map(|c| c.id).collect())?;
            client.delete_volume_claim(&id).await?;
            output::line(format!("Volume claim {id} is deleted"));
            output::note(
                "the next replacement starts on another node, without the data, if it cannot stay on this one; floe alloc stop replaces an allocation now",
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn check_type(kind: &str) -> anyhow::Result<()> {
    if [HOST_VOLUME, CSI].contains(&kind) { Ok(()) } else { bail!("unknown volume type {kind:?}: use \"host\" or \"csi\"") }
}

/// Whether `query` refers to a CSI volume. Without a type, a full ID or name takes precedence over a prefix.
async fn is_csi(client: &ApiClient, kind: Option<&str>, query: &str) -> anyhow::Result<bool> {
    if let Some(kind) = kind {
        return check_type(kind).map(|()| kind == CSI);
    }
    // Treat errors as "no match": the token may allow only one volume type, and older servers do not support CSI.
    let found = csi::list(client, &[("prefix", query.to_owned())]).await.unwrap_or_default();
    if found.is_empty() {
        return Ok(false);
    }
    let hosts = client.host_volumes(Rows::default(), &[]).await.unwrap_or_default();
    let is_host = hosts.iter().any(|v| v.name == query || v.id == *query);
    match (found.iter().any(|v| v.volume.id == query), is_host) {
        (false, true) => Ok(false),
        (true, false) => Ok(true),
        (false, false) if hosts.iter().all(|v| !v.id.as_str().starts_with(query)) => Ok(true),
        _ => bail!("{query:?} matches a host volume and a CSI volume: choose with -type"),
    }
}

fn init(file: Option<&Path>, kind: &str, json: bool) -> anyhow::Result<()> {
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
    output::line(format!("Example written to {}", file.display()));
    Ok(())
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

async fn put(client: &ApiClient, verb: &str, args: &VolumeFileArgs) -> anyhow::Result<()> {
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
    if args.json {
        return output::json(&volume);
    }
    let action = if verb == "create" { "made" } else { "registered" };
    output::line(format!("Volume {:?} is {action} on node {}: {}", volume.name, volume.node_id, volume.host_path));
    output::line(pairs(&[("ID", volume.id.to_string()), ("State", volume.state.to_string())]));
    Ok(())
}

async fn status(client: &ApiClient, args: &VolumeStatusArgs) -> anyhow::Result<()> {
    let kind = args.kind.as_deref();
    kind.map(check_type).transpose()?;
    if let Some(volume) = &args.volume {
        if is_csi(client, kind, volume).await? {
            return csi::status(client, volume, args).await;
        }
        let found = client.host_volume(&resolve::volume(client, volume).await?).await?;
        if args.json {
            return output::json(&found);
        }
        show_volume(&found, args.verbose);
        return Ok(());
    }
    let node = match &args.node {
        Some(node) => resolve::node(client, node).await?.id.to_string(),
        None => String::new(),
    };
    let on_node = [("node_id", node.clone())];
    if kind == Some(CSI) {
        anyhow::ensure!(args.node_pool.is_none(), "-node-pool is for host volumes");
        let found = csi::list(client, &on_node).await?;
        if args.json {
            return output::json(&found);
        }
        if found.is_empty() {
            output::line("No CSI volumes found")
        } else {
            csi::print_list(client, &found)
        }
        return Ok(());
    }
    let filters = [("node_id", node.as_str()), ("node_pool", args.node_pool.as_deref().unwrap_or_default())];
    let found = client.host_volumes(Rows::default(), &filters).await?;
    if args.json {
        return output::json(&found);
    }
    let csi_volumes =
        if kind.is_none() && args.node_pool.is_none() { csi::list(client, &on_node).await.unwrap_or_default() } else { Vec::new() };
    if csi_volumes.is_empty() || !found.is_empty() {
        list(client, &found, args.verbose);
    }
    if !csi_volumes.is_empty() {
        output::title("CSI Volumes");
        csi::print_list(client, &csi_volumes);
    }
    Ok(())
}

fn state(state: HostVolumeState) -> String {
    output::status(state.as_str())
}

fn list(client: &ApiClient, found: &[HostVolumeStub], verbose: bool) {
    if found.is_empty() {
        return output::line("No dynamic host volumes found; floe node status shows a node's static volumes");
    }
    let mut rows = vec![["ID", "Name", "Plugin ID", "Node ID", "Node Pool", "State"].map(output::bold).to_vec()];
    for v in found {
        let (id, node) = (output::id(v.id.as_str(), verbose), output::id(v.node_id.as_str(), verbose));
        rows.push(vec![id, v.name.clone(), plugin(&v.plugin_id), node, v.node_pool.clone(), state(v.state)]);
    }
    super::tenancy::add_namespace_column(client, &mut rows, found.iter().map(|volume| &volume.namespace));
    output::line(columns(&rows));
}

fn plugin(id: &str) -> String {
    if id.is_empty() { "-".to_owned() } else { id.to_owned() }
}

fn show_volume(found: &HostVolumeDetails, verbose: bool) {
    let v = &found.volume;
    let size = |bytes: i64| u64::try_from(bytes).ok().filter(|b| *b > 0).map_or_else(|| "-".to_owned(), output::bytes);
    output::line(pairs(&[
        ("ID", v.id.to_string()),
        ("Name", v.name.clone()),
        ("Namespace", v.namespace.to_string()),
        ("Plugin ID", plugin(&v.plugin_id)),
        ("Node ID", v.node_id.to_string()),
        ("Node Pool", v.node_pool.clone()),
        ("Capacity", size(v.capacity_bytes)),
        ("State", state(v.state)),
        ("Host Path", v.host_path.clone()),
    ]));
    output::title("Capabilities");
    let mut rows = vec![["Access Mode", "Attachment Mode"].map(output::bold).to_vec()];
    rows.extend(v.capabilities.iter().map(|c| vec![c.access_mode.to_string(), c.attachment_mode.to_string()]));
    output::line(columns(&rows));
    output::title("Allocations");
    if found.allocations.is_empty() {
        return output::line("No allocations use this volume");
    }
    let mut rows = vec![["ID", "Job ID", "Task Group", "Status"].map(output::bold).to_vec()];
    for a in &found.allocations {
        let status = output::status(a.client_status.as_str());
        rows.push(vec![output::id(a.id.as_str(), verbose), a.job_id.to_string(), a.task_group.clone(), status]);
    }
    output::line(columns(&rows));
}

fn show_claims(found: &[VolumeClaim], verbose: bool) {
    if found.is_empty() {
        return output::line("No volume claims found");
    }
    let mut rows = vec![["ID", "Allocation", "Alloc ID", "Volume", "Volume ID", "Node"].map(output::bold).to_vec()];
    for c in found {
        let id = |id: &str| output::id(id, verbose);
        let volume = match (c.named_volume, c.volume_id.is_empty()) {
            (true, _) => "(named)".to_owned(),
            (false, true) => "(static)".to_owned(),
            (false, false) => id(c.volume_id.as_str()),
        };
        rows.push(vec![id(&c.id), c.alloc_name.clone(), id(c.alloc_id.as_str()), c.volume_name.clone(), volume, c.node_name.clone()]);
    }
    output::line(columns(&rows));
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
