//! `floe scaling pool`: the machines that the autoscaler created, and its decisions.

use crate::output::{self, columns};
use anyhow::ensure;
use floe_api::ApiClient;
use floe_model::scaling::{Machine, PoolEvent, PoolScaling};
use std::process::ExitCode;

pub(super) async fn show(client: &ApiClient, name: Option<&str>, json: bool) -> anyhow::Result<ExitCode> {
    let mut pools: Vec<PoolScaling> = client.get("/v1/scaling/pools", &[]).await?.value;
    if let Some(name) = name {
        pools.retain(|pool| pool.pool == name);
        ensure!(!pools.is_empty(), "the autoscaler has made no decision about node pool {name:?}");
    }
    if json {
        output::json(&pools)?;
    } else if pools.is_empty() {
        output::line("The autoscaler has made no decision about a node pool");
    } else {
        pools.iter().for_each(print);
    }
    Ok(ExitCode::SUCCESS)
}

fn print(pool: &PoolScaling) {
    let machine = |(name, machine): (&String, &Machine)| {
        let server = machine.server_id.clone().unwrap_or_default();
        vec![
            name.clone(),
            machine.state.to_string(),
            server,
            output::id(machine.node_id.as_str(), false),
            output::timestamp(machine.created.0),
        ]
    };
    output::title(&format!("Machines of {}", pool.pool));
    table(&["Name", "State", "Server", "Node", "Created"], pool.machines.iter().map(machine).collect());
    let event = |event: &PoolEvent| {
        let result = if event.error { output::status("failed") } else { String::new() };
        vec![output::timestamp(event.time.0), event.machine.clone(), result, event.message.clone()]
    };
    output::title(&format!("Events of {}", pool.pool));
    table(&["Date", "Machine", "Result", "Message"], pool.events.iter().map(event).collect());
}

fn table(header: &[&str], mut rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return output::line("None");
    }
    rows.insert(0, header.iter().copied().map(output::bold).collect());
    output::line(columns(&rows));
}
