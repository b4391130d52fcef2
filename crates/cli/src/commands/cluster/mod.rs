//! `floe cluster ...`: inventories and the clusters they declare.

mod add;
mod apply;
mod compare;
mod files;
mod generations;
mod init;
mod jobs;
mod nix;
mod notify;
mod objects;
mod placement;
mod project;
mod query;
mod recipient;
mod remote;
mod secrets;
mod show;

use crate::{
    args::{ClusterCommand, Global, InventoryArgs},
    output,
};
use anyhow::bail;
use files::Inventory;
use floe_inventory::{DeclaredCluster, Validation};
use std::{path::Path, process::ExitCode};

/// Exit code when the cluster differs from its inventory.
const EXIT_DIFFERENT: u8 = 2;

pub(super) fn command(global: &Global, command: &ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterCommand::Init(args) => init::command(args),
        ClusterCommand::Add(_) if global.address.as_ref().is_some_and(|address| !address.contains("://")) => {
            bail!("-address selects an agent, and this command contacts none: set the host's address with -ip")
        }
        ClusterCommand::Add(args) => add::command(args),
        ClusterCommand::Apply(args) => apply::command(args, global.region.as_deref()),
        ClusterCommand::Notify { path, failed, message } => {
            let mut report = floe_api::problems::UpdateReport::new(message.clone());
            report.has_failed = *failed;
            notify::send(&project::Project::open(path, global.region.as_deref())?, &[], &report).map(|()| ExitCode::SUCCESS)
        }
        ClusterCommand::Secrets(args) => secrets::command(args, global.region.as_deref()),
        ClusterCommand::Jobs(args) => super::block_on(jobs::command(super::client(global)?, args)),
        ClusterCommand::Place { file } => placement::command(file),
        ClusterCommand::Check(args) => check(args),
        ClusterCommand::Diff { inventory, jobs } => super::block_on(compare::diff(global, inventory, *jobs)),
        ClusterCommand::Plan { inventory, fresh } => super::block_on(compare::plan(global, inventory, *fresh)),
    }
}

/// The `ssh://` addresses of the servers in a cluster's flake, and the ssh options with which `cluster apply` reaches them. Of several
/// regions, those of the first: root there may operate the others if it is authoritative.
pub(super) fn ssh_access(path: &Path) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let project = project::Project::open_first(path)?;
    let addresses = project.declared.servers().map(|server| {
        let (user, host) = (&server.target_user, &server.target_host);
        let host = if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.clone() };
        format!("ssh://{user}@{host}{}", if user == "root" { "" } else { "?sudo=true" })
    });
    Ok((addresses.collect(), remote::ssh_options().split_whitespace().map(str::to_owned).collect()))
}

fn check(args: &InventoryArgs) -> anyhow::Result<ExitCode> {
    let mut inventories = files::read(&args.path)?;
    for Validation { regions, warnings, .. } in inventories.iter_mut().filter_map(|inventory| inventory.validation.as_mut().ok()) {
        for host in regions.iter().flat_map(|declared| declared.hosts.values()) {
            warnings.extend(floe_inventory::machine::placeholders(host).iter().map(|text| format!("hosts.{}.{text}", host.name)));
        }
    }
    if args.json {
        output::json(&show::validation_json(&inventories))?;
    } else {
        for (n, inventory) in inventories.iter().enumerate() {
            if n > 0 {
                output::line("");
            }
            show::validation(inventory);
        }
    }
    let is_usable = inventories.iter().all(|i| i.validation.as_ref().is_ok_and(|c| c.errors.is_empty()));
    Ok(if is_usable { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Loads the regions of the inventory at `path`. Fails unless there is exactly one inventory and it is valid.
fn load_single(path: &Path) -> anyhow::Result<(String, Vec<DeclaredCluster>)> {
    let mut inventories = files::read(path)?;
    if inventories.len() > 1 {
        let names: Vec<&str> = inventories.iter().map(|i| i.file.as_str()).collect();
        bail!("{} contains {} inventories: specify one ({})", path.display(), names.len(), names.join(", "));
    }
    let Some(Inventory { file, validation }) = inventories.pop() else { bail!("{}: no inventory", path.display()) };
    match validation {
        Ok(Validation { regions, warnings, errors }) if errors.is_empty() => {
            warnings.iter().for_each(|w| output::warning(&format!("{file}: {w}")));
            Ok((file, regions))
        }
        Ok(Validation { errors, .. }) => bail!("{}", show::invalid_message(&file, &errors)),
        Err(error) => Err(error),
    }
}

/// Keeps the region that `-region` names, or all without the flag.
fn select(mut regions: Vec<DeclaredCluster>, name: Option<&str>) -> anyhow::Result<Vec<DeclaredCluster>> {
    let Some(name) = name else { return Ok(regions) };
    let names = regions.iter().map(|declared| declared.cluster.region.as_str()).collect::<Vec<_>>().join(", ");
    regions.retain(|declared| declared.cluster.region == name);
    if regions.is_empty() {
        bail!("-region {name}: the inventory has no such region, only {names}");
    }
    Ok(regions)
}
