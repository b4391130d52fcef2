//! `floe node meta ...`.

use super::resolve;
use crate::{
    args::NodeMetaCommand,
    output::{self, View, row, table},
};
use anyhow::bail;
use floe_api::{
    ApiClient,
    node::{NodeMetadata, NodeMetadataRequest},
};
use floe_model::NodeId;

const PATH: &str = "/v1/client/metadata";

pub(super) async fn run(client: &ApiClient, command: &NodeMetaCommand) -> anyhow::Result<View> {
    match command {
        NodeMetaCommand::Apply { node_id, unset, pairs } => {
            let mut meta = std::collections::BTreeMap::new();
            for pair in pairs {
                let Some((key, value)) = pair.split_once('=') else { bail!("{pair:?} is not KEY=VALUE; use -unset to remove keys") };
                meta.insert(key.to_owned(), Some(value.to_owned()));
            }
            meta.extend(unset.iter().map(|key| (key.clone(), None)));
            let request = NodeMetadataRequest { node_id: resolve_node_id(client, node_id.as_deref()).await?, meta };
            Ok(describe(&client.put(PATH, &[], &request).await?.value))
        }
        NodeMetaCommand::Read { node_id, json } => {
            let id = resolve_node_id(client, node_id.as_deref()).await?;
            View::json_or(*json, &client.get(PATH, &[("node_id", id.to_string())]).await?.value, describe)
        }
    }
}

/// Resolves the node ID. An empty ID selects the node of the queried agent.
async fn resolve_node_id(client: &ApiClient, name: Option<&str>) -> anyhow::Result<NodeId> {
    Ok(match name {
        Some(name) => resolve::node(client, name).await?.id,
        None => NodeId::default(),
    })
}

/// The effective metadata and the source of each key.
fn describe(meta: &NodeMetadata) -> View {
    let source = |key: &String| if meta.dynamic.contains_key(key) { "floe node meta" } else { "the configuration" };
    let floe = table(["Key", "Value", "From"], &meta.meta, |(key, value)| row![key, value, source(key)]).or("This node has no metadata");
    let hidden: Vec<&str> = meta.dynamic.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str()).collect();
    let hidden = View::line(format!("Unset, overriding the configuration: {}", hidden.join(", "))).when(!hidden.is_empty());
    let nomad = View::line(output::bold("All Meta"))
        .then(View::pairs(&meta.meta))
        .then(View::pairs(meta.dynamic.iter().map(|(key, value)| (key, value.as_deref().unwrap_or("<unset>")))).titled("Dynamic Meta"))
        .then(View::pairs(&meta.configured).titled("Static Meta"));
    View::either(floe.then(hidden), nomad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unset_key_shows_in_both_layouts() {
        let (dynamic, configured) = ([("rack".to_owned(), None)].into(), [("rack".to_owned(), "r1".to_owned())].into());
        let [floe, nomad] = describe(&NodeMetadata { dynamic, configured, ..NodeMetadata::default() }).plain();
        assert_eq!(floe, "This node has no metadata\nUnset, overriding the configuration: rack");
        assert_eq!(nomad, "All Meta\n\n\nDynamic Meta\nrack = <unset>\n\nStatic Meta\nrack = r1");
    }
}
