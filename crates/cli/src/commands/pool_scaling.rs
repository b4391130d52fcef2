//! `floe scaling pool`: the machines that the autoscaler created, and its decisions.

use crate::output::{self, View, row, table};
use anyhow::ensure;
use floe_api::ApiClient;
use floe_model::scaling::PoolScaling;

pub(super) async fn show(client: &ApiClient, name: Option<&str>, json: bool) -> anyhow::Result<View> {
    let mut pools: Vec<PoolScaling> = client.get("/v1/scaling/pools", &[]).await?.value;
    if let Some(name) = name {
        pools.retain(|pool| pool.pool == name);
        ensure!(!pools.is_empty(), "the autoscaler has made no decision about node pool {name:?}");
    }
    View::json_or(json, &pools, |all| {
        all.iter().map(describe).collect::<View>().or("The autoscaler has made no decision about a node pool")
    })
}

fn describe(pool: &PoolScaling) -> View {
    let machines = table(["Name", "State", "Server", "Node", "Created"], &pool.machines, |(name, m)| {
        row![name, m.state, m.server_id.as_deref().unwrap_or_default(), output::id(&m.node_id, false), output::time(m.created.0)]
    });
    let events = table(["Date", "Machine", "Result", "Message"], &pool.events, |e| {
        row![output::time(e.time.0), e.machine, output::status(if e.error { "failed" } else { "" }), e.message]
    });
    machines.or("None").titled(format!("Machines of {}", pool.pool)).then(events.or("None").titled(format!("Events of {}", pool.pool)))
}
