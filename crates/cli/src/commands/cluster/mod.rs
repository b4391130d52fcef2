//! `floe cluster ...`: inventories and the clusters they declare.

mod apply;
mod files;
mod generations;
mod init;
mod jobs;
mod nix;
mod project;
mod query;
mod remote;
mod secrets;
mod show;

use crate::{
    args::{ClusterCommand, Global, InventoryArgs},
    output,
};
use anyhow::{Context, bail};
use files::Inventory;
use floe_api::ApiError;
use floe_inventory::{DeclaredCluster, Plan, Validation};
use std::{path::Path, process::ExitCode};

/// Exit code when the cluster differs from its inventory.
const EXIT_DIFFERENT: u8 = 2;

pub(super) fn command(global: &Global, command: &ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterCommand::Init(args) => init::command(args),
        ClusterCommand::Apply(args) => apply::command(args),
        ClusterCommand::Secrets(args) => secrets::command(args),
        ClusterCommand::Jobs(args) => super::block_on(jobs::command(super::client(global)?, args)),
        ClusterCommand::Check(args) => check(args),
        ClusterCommand::Diff(args) => {
            let (file, declared) = load_single(&args.path)?;
            super::block_on(diff(global, args.json, &file, &declared))
        }
        ClusterCommand::Plan { inventory, fresh } => {
            let (file, declared) = load_single(&inventory.path)?;
            super::block_on(plan(global, inventory.json, *fresh, &file, &declared))
        }
    }
}

/// The `ssh://` addresses of the servers in a cluster's flake, and the ssh options with which `cluster apply` reaches them.
pub(super) fn ssh_access(path: &Path) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let project = project::Project::open(&crate::args::ProjectArgs { path: path.to_owned(), secrets_dir: None })?;
    let addresses = project.declared.servers().map(|server| {
        let (user, host) = (&server.target_user, &server.target_host);
        let host = if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.clone() };
        format!("ssh://{user}@{host}{}", if user == "root" { "" } else { "?sudo=true" })
    });
    Ok((addresses.collect(), remote::ssh_options().split_whitespace().map(str::to_owned).collect()))
}

fn check(args: &InventoryArgs) -> anyhow::Result<ExitCode> {
    let inventories = files::read(&args.path)?;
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
    let is_usable = inventories.iter().all(|i| i.validation.as_ref().is_ok_and(|c| c.declared.is_some()));
    Ok(if is_usable { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Loads the inventory at `path`. Fails unless there is exactly one inventory and it is valid.
fn load_single(path: &Path) -> anyhow::Result<(String, DeclaredCluster)> {
    let mut inventories = files::read(path)?;
    if inventories.len() > 1 {
        let names: Vec<&str> = inventories.iter().map(|i| i.file.as_str()).collect();
        bail!("{} contains {} inventories: specify one ({})", path.display(), names.len(), names.join(", "));
    }
    let Some(Inventory { file, validation }) = inventories.pop() else { bail!("{}: no inventory", path.display()) };
    match validation {
        Ok(Validation { declared: Some(declared), warnings, .. }) => {
            warnings.iter().for_each(|w| output::warning(&format!("{file}: {w}")));
            Ok((file, declared))
        }
        Ok(Validation { errors, .. }) => bail!("{}", show::invalid_message(&file, &errors)),
        Err(error) => Err(error),
    }
}

/// Fails if a flag names a host that is not declared.
fn check_host_names(declared: &DeclaredCluster, flag: &str, names: &[String]) -> anyhow::Result<()> {
    match names.iter().find(|name| !declared.hosts.contains_key(*name)) {
        Some(name) => bail!("{flag} {name}: the inventory has no such host"),
        None => Ok(()),
    }
}

async fn diff(global: &Global, json: bool, file: &str, declared: &DeclaredCluster) -> anyhow::Result<ExitCode> {
    let client = super::client(global)?;
    let context = || format!("compare {file} with the cluster");
    let (running, attributes) = query::running_cluster(&client).await.with_context(context)?;
    let generations = generations::read(&client, &running, attributes).await.with_context(context)?;
    let differences = floe_inventory::diff(declared, &running);
    match json {
        true => output::json(&show::diff_json(file, client.address(), &differences, &generations))?,
        false => {
            show::diff(file, client.address(), declared, &differences);
            generations::show(&generations);
        }
    }
    Ok(if differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EXIT_DIFFERENT) })
}

async fn plan(global: &Global, json: bool, fresh: bool, file: &str, declared: &DeclaredCluster) -> anyhow::Result<ExitCode> {
    let existing = if fresh { None } else { plan_from_running(global, file, declared).await? };
    let is_first_start = existing.is_none();
    let plan = existing.unwrap_or_else(|| floe_inventory::bootstrap_plan(declared));
    match json {
        true => output::json(&show::plan_json(file, is_first_start, &plan))?,
        false => show::plan(file, is_first_start, &plan),
    }
    if !json && declared.cluster.secrets.is_some() && !plan.steps.is_empty() {
        output::note("\nfloe cluster apply makes these changes for you, without join tokens");
    }
    Ok(ExitCode::SUCCESS)
}

/// Plans against the running cluster. Warns and returns `None` if no agent is reachable.
async fn plan_from_running(global: &Global, file: &str, declared: &DeclaredCluster) -> anyhow::Result<Option<Plan>> {
    let client = super::client(global)?;
    match query::running_cluster(&client).await {
        Ok((running, _)) => Ok(Some(floe_inventory::plan(declared, &running).with_context(|| format!("plan from the cluster to {file}"))?)),
        Err(error) if error.downcast_ref::<ApiError>().is_some_and(ApiError::is_nobody_there) => {
            output::warning(&format!(
                "no agent is reachable at {}: this plan is for a NEW cluster. If the cluster is already running, do not follow it: query \
                 one of its agents (-address URL, or run this on one of its servers)",
                client.address()
            ));
            Ok(None)
        }
        Err(error) => Err(error.context(format!("plan from the cluster to {file}"))),
    }
}
