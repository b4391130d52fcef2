//! The NixOS generation of each host, for `floe cluster diff`.

use crate::output::{row, table};
use floe_api::{ApiClient, nixos, types::ServerMembers};
use floe_inventory::RunningCluster;
use floe_model::StringMap;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Generation {
    host: String,
    generation: Option<u64>,
    version: String,
    reboot_required: bool,
}

/// Returns the generations of the hosts that run NixOS. `nodes` holds the attributes of each live node, by name.
pub(super) async fn read(
    client: &ApiClient,
    running: &RunningCluster,
    mut nodes: BTreeMap<String, StringMap>,
) -> anyhow::Result<Vec<Generation>> {
    let members: ServerMembers = client.get("/v1/agent/members", &[]).await?.value;
    for member in members.members.into_iter().filter(|member| member.tags.contains_key(nixos::VERSION)) {
        let server = running.servers.iter().find(|server| member.tags.get("id") == Some(&server.id));
        nodes.extend(server.map(|server| (server.name.clone(), member.tags)));
    }
    let generation = |(host, values): (String, StringMap)| {
        Some(Generation {
            host,
            generation: values.get(nixos::GENERATION).and_then(|number| number.parse().ok()),
            version: values.get(nixos::VERSION)?.clone(),
            reboot_required: values.get(nixos::REBOOT_REQUIRED).is_some_and(|value| value == "true"),
        })
    };
    Ok(nodes.into_iter().filter_map(generation).collect())
}

pub(super) fn show(generations: &[Generation]) {
    let view = table(["Host", "Generation", "NixOS", "Reboot"], generations, |host| {
        let number = host.generation.map_or_else(|| "-".to_owned(), |number| number.to_string());
        row![host.host, number, host.version, if host.reboot_required { "required" } else { "-" }]
    });
    view.spaced().when(!generations.is_empty()).print();
}
