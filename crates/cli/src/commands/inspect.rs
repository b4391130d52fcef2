//! Commands that inspect one agent: `agent-info`, `check`, `monitor`, `operator api`, `operator metrics` and `operator autopilot get-config`.

use crate::{
    args::inspect::{ApiArgs, CheckArgs, MetricsArgs, MonitorArgs},
    output::{self, View, pairs},
};
use anyhow::{Context, ensure};
use floe_api::{ApiClient, Method, client::escape, route::endpoint};
use futures::StreamExt;
use std::{
    io::Read,
    os::{fd::AsFd, unix::fs::FileTypeExt},
    process::ExitCode,
};

/// The exit code that monitoring systems treat as critical.
const EXIT_CRITICAL: u8 = 2;

pub(super) async fn agent_info(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    let entry = |(name, value): (&String, &String)| View::line(format!("  {name} = {value}"));
    View::json_or(json, &client.agent_self().await?, |agent| {
        agent.stats.iter().map(|(section, values)| View::line(output::bold(section)).then(values.iter().map(entry).collect())).collect()
    })
}

async fn verify(client: &ApiClient, args: &CheckArgs) -> anyhow::Result<()> {
    let health = client.agent_health().await?;
    for part in [health.server, health.client].into_iter().flatten() {
        ensure!(part.ok, "{}", part.message);
    }
    let stats = client.agent_self().await?.stats;
    if let Some(peers) = stats.get("raft").and_then(|raft| raft.get("num_peers")?.parse::<usize>().ok()) {
        ensure!(peers >= args.min_peers, "the server has {peers} peers, fewer than {}", args.min_peers);
    } else {
        let servers = client.call(endpoint::AgentServers, &[], &()).await?.value.len();
        ensure!(servers >= args.min_servers, "the client knows {servers} servers, fewer than {}", args.min_servers);
    }
    Ok(())
}

pub(super) async fn check(client: &ApiClient, args: &CheckArgs) -> anyhow::Result<ExitCode> {
    Ok(verify(client, args).await.inspect_err(output::error).map_or(ExitCode::from(EXIT_CRITICAL), |()| ExitCode::SUCCESS))
}

async fn print_response(client: &ApiClient, method: Method, target: &str, body: Vec<u8>) -> anyhow::Result<ExitCode> {
    let mut chunks = client.clone().with_user_agent("floe").raw(method, target, body).await?;
    while let Some(chunk) = chunks.next().await {
        output::raw(&chunk?);
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn monitor(client: &ApiClient, args: &MonitorArgs) -> anyhow::Result<ExitCode> {
    let target = format!("/v1/agent/monitor?plain=true&log_level={}&log_json={}", escape(&args.log_level), args.json);
    print_response(client, Method::Get, &target, Vec::new()).await
}

pub(super) async fn metrics(client: &ApiClient, args: &MetricsArgs) -> anyhow::Result<ExitCode> {
    let query = if args.format == "prometheus" { "format=prometheus".to_owned() } else { format!("pretty={}", args.pretty) };
    print_response(client, Method::Get, &format!("/v1/metrics?{query}"), Vec::new()).await
}

/// Standard input, if it is a pipe or a file.
fn piped_input() -> anyhow::Result<Vec<u8>> {
    let (input, mut body) = (std::fs::File::from(std::io::stdin().as_fd().try_clone_to_owned()?), Vec::new());
    let (kind, limit) = (input.metadata()?.file_type(), floe_api::MAX_SNAPSHOT_BODY_BYTES);
    if kind.is_fifo() || kind.is_file() {
        input.take(limit as u64 + 1).read_to_end(&mut body)?;
    }
    ensure!(body.len() <= limit, "it has more than {limit} bytes");
    Ok(body)
}

pub(super) async fn api(client: &ApiClient, args: &ApiArgs) -> anyhow::Result<ExitCode> {
    // Accept only a path: a full URL would send the token to another host.
    ensure!(args.path.starts_with('/'), "{:?} is not a path such as /v1/jobs; select the agent with -address", args.path);
    let parse =
        |name: &String| Method::parse(&name.to_uppercase()).with_context(|| format!("method {name:?} is not GET, PUT, POST or DELETE"));
    let method = args.method.as_ref().map(parse).transpose()?;
    let body = if method == Some(Method::Get) { Vec::new() } else { piped_input().context("read standard input")? };
    let method = method.unwrap_or(if body.is_empty() { Method::Get } else { Method::Put });
    let separator = if args.path.contains('?') { '&' } else { '?' };
    let filter = args.filter.as_ref().map(|filter| format!("{separator}filter={}", escape(filter))).unwrap_or_default();
    print_response(client, method, &format!("{}{filter}", args.path), body).await
}

pub(super) async fn autopilot_config(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    let config = client.call(endpoint::AutopilotConfiguration, &[], &()).await?.value;
    if json {
        return View::json(&config);
    }
    Ok(pairs![
        ("CleanupDeadServers", config.cleanup_dead_servers),
        ("LastContactThreshold", config.last_contact_threshold.0),
        ("MaxTrailingLogs", config.max_trailing_logs),
        ("MinQuorum", config.min_quorum),
        ("ServerStabilizationTime", config.server_stabilization_time.0),
        ("DeadServerTimeout", config.dead_server_timeout.0),
    ])
}
