//! `floe node meta ...`.

use super::resolve;
use crate::{
    args::NodeMetaCommand,
    output::{self, columns},
};
use anyhow::bail;
use floe_api::{
    ApiClient,
    node::{NodeMetadata, NodeMetadataRequest},
};
use floe_model::{NodeId, StringMap};
use std::process::ExitCode;

const PATH: &str = "/v1/client/metadata";

pub(super) async fn run(client: &ApiClient, command: &NodeMetaCommand) -> anyhow::Result<ExitCode> {
    match command {
        NodeMetaCommand::Apply { node_id, unset, pairs } => {
            let mut meta = std::collections::BTreeMap::new();
            for pair in pairs {
                let Some((key, value)) = pair.split_once('=') else { bail!("{pair:?} is not KEY=VALUE; use -unset to remove keys") };
                meta.insert(key.to_owned(), Some(value.to_owned()));
            }
            meta.extend(unset.iter().map(|key| (key.clone(), None)));
            let request = NodeMetadataRequest { node_id: resolve_node_id(client, node_id.as_deref()).await?, meta };
            let metadata: NodeMetadata = client.put(PATH, &[], &request).await?.value;
            show(&metadata);
        }
        NodeMetaCommand::Read { node_id, json } => {
            let id = resolve_node_id(client, node_id.as_deref()).await?;
            let metadata: NodeMetadata = client.get(PATH, &[("node_id", id.to_string())]).await?.value;
            if *json { output::json(&metadata)? } else { show(&metadata) }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Resolves the node ID. An empty ID selects the node of the queried agent.
async fn resolve_node_id(client: &ApiClient, name: Option<&str>) -> anyhow::Result<NodeId> {
    Ok(match name {
        Some(name) => resolve::node(client, name).await?.id,
        None => NodeId::default(),
    })
}

/// Prints the effective metadata and the source of each key.
fn show(meta: &NodeMetadata) {
    if output::layout::is_nomad() {
        let dynamic: StringMap =
            meta.dynamic.iter().map(|(key, value)| (key.clone(), value.clone().unwrap_or_else(|| "<unset>".to_owned()))).collect();
        let section = |(title, values): (&str, &StringMap)| {
            let rows: Vec<(&str, String)> = values.iter().map(|(key, value)| (key.as_str(), value.clone())).collect();
            format!("{}\n{}", output::bold(title), output::pairs(&rows))
        };
        output::line([("All Meta", &meta.meta), ("Dynamic Meta", &dynamic), ("Static Meta", &meta.configured)].map(section).join("\n\n"));
        return;
    }
    let mut rows = vec![["Key", "Value", "From"].map(output::bold).to_vec()];
    let source = |key: &String| if meta.dynamic.contains_key(key) { "floe node meta" } else { "the configuration" };
    rows.extend(meta.meta.iter().map(|(key, value)| vec![key.clone(), value.clone(), source(key).to_owned()]));
    output::line(if meta.meta.is_empty() { "This node has no metadata".to_owned() } else { columns(&rows) });
    let hidden: Vec<&str> = meta.dynamic.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str()).collect();
    if !hidden.is_empty() {
        output::line(format!("Unset, overriding the configuration: {}", hidden.join(", ")));
    }
}
