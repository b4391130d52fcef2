//! `floe namespace` and `floe node pool`.

use super::{resolve, source};
use crate::{
    args::tenancy::{ListArgs, MembersArgs, NamespaceCommand, PoolCommand},
    output::{self, Text, View, maybe, optional, pairs, row},
};
use anyhow::{Context, anyhow, ensure};
use floe_api::{
    ApiClient,
    client::escape,
    types::{JobListStub, NodeListStub},
};
use floe_jobspec::{Format, ParseErrors, ParseInput};
use floe_model::{
    Value,
    tenancy::{NamespaceSpec, NodePool},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{io::Write, path::Path};

const NAMESPACES: &str = "/v1/namespaces";
const POOLS: &str = "/v1/node/pools";
const POOL_HCL: &str = r#"node_pool "example" {
  description = "Example node pool"

  meta {
    owner = "platform"
  }

  # scheduler_config {
  #   scheduler_algorithm             = "spread"
  #   memory_oversubscription_enabled = false
  # }
}
"#;
const POOL_JSON: &str = r#"{
  "Name": "example",
  "Description": "Example node pool",
  "Meta": { "owner": "platform" }
}
"#;

pub(super) async fn namespace(client: &ApiClient, command: &NamespaceCommand) -> anyhow::Result<View> {
    match command {
        NamespaceCommand::Apply { input, description, json } => {
            let is_file = input == "-" || input.contains(['.', '/']) || *json;
            let specs = if is_file { read_namespaces(Path::new(input), *json)? } else { vec![namespace_or_default(client, input).await?] };
            for mut spec in specs {
                spec.description = description.clone().unwrap_or(spec.description);
                client.put_namespace(&spec).await?;
                output::line(format!("Applied namespace {:?}", spec.name));
            }
            Ok(View::default())
        }
        NamespaceCommand::Delete { name } => {
            client.delete_namespace(name).await?;
            Ok(View::line(format!("Deleted namespace {name:?}")))
        }
        NamespaceCommand::List(args) => {
            list(client, NAMESPACES, args, ["Name", "Description"], |n: &NamespaceSpec| row![n.name, n.description]).await
        }
        NamespaceCommand::Status(args) => View::json_or(args.json, &find_namespace(client, &args.name).await?, describe_namespace),
        NamespaceCommand::Inspect(args) => View::json(&find_namespace(client, &args.name).await?),
    }
}

pub(super) async fn pool(client: &ApiClient, command: &PoolCommand) -> anyhow::Result<View> {
    match command {
        PoolCommand::Apply { file, json } => {
            for pool in read(file, *json, floe_jobspec::parse_node_pools)? {
                client.put_node_pool(&pool).await?;
                output::line(format!("Applied node pool {:?}", pool.name));
            }
            Ok(View::default())
        }
        PoolCommand::Delete { name } => {
            client.delete_node_pool(name).await?;
            Ok(View::line(format!("Deleted node pool {name:?}")))
        }
        PoolCommand::Info(args) => View::json_or(args.json, &find_pool(client, &args.name).await?, describe_pool),
        PoolCommand::Init { file, out } => {
            let path = file.clone().unwrap_or_else(|| format!("pool.nomad.{out}").into());
            let text = if out == "json" { POOL_JSON } else { POOL_HCL };
            let written = std::fs::File::create_new(&path).and_then(|mut file| file.write_all(text.as_bytes()));
            written.with_context(|| format!("create {}", path.display()))?;
            Ok(View::line(format!("Wrote an example node pool to {}", path.display())))
        }
        PoolCommand::List(args) => list(client, POOLS, args, ["Name", "Description"], |p: &NodePool| row![p.name, p.description]).await,
        PoolCommand::Jobs(args) => {
            let row = |j: &JobListStub| row![j.id, j.namespace, j.job_type, output::status(j.status.as_str())];
            list(client, &members_path(client, args, "jobs").await?, &args.list, ["ID", "Namespace", "Type", "Status"], row).await
        }
        PoolCommand::Nodes(args) => {
            let row = |n: &NodeListStub| row![output::id(&n.id, false), n.datacenter, n.name, output::status(n.status.as_str())];
            list(client, &members_path(client, args, "nodes").await?, &args.list, ["ID", "DC", "Name", "Status"], row).await
        }
    }
}

/// Returns the existing namespace `name`, or a default specification with that name.
pub(super) async fn namespace_or_default(client: &ApiClient, name: &str) -> anyhow::Result<NamespaceSpec> {
    let all: Vec<NamespaceSpec> = client.get(NAMESPACES, &[]).await?.value;
    Ok(all.into_iter().find(|n| n.name == name).unwrap_or_else(|| NamespaceSpec { name: name.into(), ..NamespaceSpec::default() }))
}

/// Applies a namespace file if the cluster differs from it. Returns whether it differed.
pub(super) async fn sync_namespace(client: &ApiClient, file: &Path, dry_run: bool) -> anyhow::Result<bool> {
    let stored: Vec<NamespaceSpec> = client.get(NAMESPACES, &[]).await?.value;
    let mut specs = read_namespaces(file, false)?;
    specs.retain(|spec| {
        stored.iter().all(|n| *n != NamespaceSpec { create_index: n.create_index, modify_index: n.modify_index, ..spec.clone() })
    });
    for spec in specs.iter().filter(|_| !dry_run) {
        client.put_namespace(spec).await?;
    }
    Ok(!specs.is_empty())
}

/// Like [`sync_namespace`], for a file of node pools.
pub(super) async fn sync_pools(client: &ApiClient, file: &Path, dry_run: bool) -> anyhow::Result<bool> {
    let stored: Vec<NodePool> = client.get(POOLS, &[]).await?.value;
    let mut pools = read(file, false, floe_jobspec::parse_node_pools)?;
    pools.retain(|pool| {
        stored.iter().all(|p| *p != NodePool { create_index: p.create_index, modify_index: p.modify_index, ..pool.clone() })
    });
    for pool in pools.iter().filter(|_| !dry_run) {
        client.put_node_pool(pool).await?;
    }
    Ok(!pools.is_empty())
}

fn read_namespaces(path: &Path, json: bool) -> anyhow::Result<Vec<NamespaceSpec>> {
    read(path, json, |input| floe_jobspec::parse_namespace(input).map(|spec| vec![spec]))
}

/// Reads a specification in HCL, JSON or Nix. JSON with a top-level `Name` key is decoded as an API object instead.
fn read<T: DeserializeOwned>(path: &Path, json: bool, parse: fn(&ParseInput<'_>) -> Result<Vec<T>, ParseErrors>) -> anyhow::Result<Vec<T>> {
    let name = path.to_string_lossy();
    let text = if name == "-" { source::read_stdin_source()? } else { source::read_file(path)? };
    let text = text.as_str();
    if serde_json::from_str::<Value>(text).is_ok_and(|value| value.get("Name").is_some()) {
        let decoded = floe_model::tenancy::decode(text.as_bytes()).map_err(|error| anyhow!("{name}: {error}"))?;
        return Ok(vec![decoded]);
    }
    let guessed = if name == "-" { Format::sniff(text) } else { Format::from_path(&name) };
    let specs = parse(&ParseInput::text(text, &name, if json { Format::Json } else { guessed })).map_err(|error| anyhow!("{error}"))?;
    ensure!(!specs.is_empty(), "{name} contains no specification");
    Ok(specs)
}

async fn list<T: DeserializeOwned + Serialize, const N: usize>(
    client: &ApiClient,
    path: &str,
    args: &ListArgs,
    header: [&str; N],
    row: impl Fn(&T) -> [Text; N],
) -> anyhow::Result<View> {
    let items: Vec<floe_api::types::Listed<T>> = client.get(path, &[("filter", args.filter.clone().unwrap_or_default())]).await?.value;
    View::json_or(args.json, &items, |items| super::replicated::list(header, items, row))
}

async fn find_namespace(client: &ApiClient, prefix: &str) -> anyhow::Result<NamespaceSpec> {
    let found: Vec<NamespaceSpec> = client.get(NAMESPACES, &[("prefix", prefix.to_owned())]).await?.value;
    let name = resolve::unique_id("namespace", prefix, found.iter().map(|n| n.name.to_string()).collect())?;
    found.into_iter().find(|n| n.name == *name).context("namespace not found")
}

async fn find_pool(client: &ApiClient, prefix: &str) -> anyhow::Result<NodePool> {
    let found: Vec<NodePool> = client.get(POOLS, &[("prefix", prefix.to_owned())]).await?.value;
    let name = resolve::unique_id("node pool", prefix, found.iter().map(|pool| pool.name.clone()).collect())?;
    found.into_iter().find(|pool| pool.name == name).context("node pool not found")
}

async fn members_path(client: &ApiClient, args: &MembersArgs, kind: &str) -> anyhow::Result<String> {
    Ok(format!("/v1/node/pool/{}/{kind}", escape(&find_pool(client, &args.name).await?.name)))
}

fn describe_namespace(namespace: &NamespaceSpec) -> View {
    let (rules, pools) = (namespace.capabilities.clone().unwrap_or_default(), namespace.node_pools.clone().unwrap_or_default());
    let enabled = |list: &[String]| if list.is_empty() { "*".to_owned() } else { list.join(",") };
    let keys = pairs![
        ("Name", namespace.name),
        ("Description", namespace.description),
        ("Enabled Drivers", enabled(&rules.enabled_task_drivers)),
        ("Disabled Drivers", rules.disabled_task_drivers.join(",")),
        ("Enabled Network Modes", enabled(&rules.enabled_network_modes)),
        ("Disabled Network Modes", rules.disabled_network_modes.join(",")),
        ("Default Node Pool", namespace.default_pool()),
        ("Allowed Node Pools", pools.allowed.map_or_else(|| "*".to_owned(), |list| list.join(","))),
        ("Denied Node Pools", pools.denied.join(",")),
    ];
    keys.then(View::pairs(&namespace.meta).titled_if_any("Metadata"))
}

fn describe_pool(pool: &NodePool) -> View {
    let scheduler = pool.scheduler.clone().unwrap_or_default();
    let keys = pairs![
        ("Name", pool.name),
        ("Description", pool.description),
        ("Scheduler Algorithm", optional(scheduler.algorithm)),
        ("Memory Oversubscription", maybe(scheduler.memory_oversubscription))
    ];
    keys.then(View::pairs(&pool.meta).titled_if_any("Metadata"))
}
