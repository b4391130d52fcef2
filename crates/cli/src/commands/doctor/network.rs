//! The `floe doctor` checks for the network between this machine and the other agents.

use super::{
    CheckResult, Finding, borrow_result,
    cluster::{Cluster, member_name},
    finding,
    machine::LocalAgent,
};
use anyhow::Context;
use floe_api::RPC_ADDRESS_ATTRIBUTE;
use floe_model::host_network::NETWORK_PROBLEMS;
use futures::{StreamExt, TryStreamExt, stream};
use std::{collections::BTreeMap, io::ErrorKind, net::SocketAddr, process::Stdio, time::Duration};
use tokio::{net::TcpStream, process::Command};

const CONCURRENCY: usize = 16;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The names of the agents that this agent connects to, by RPC address.
type Peers = BTreeMap<SocketAddr, String>;

pub(super) fn peers(cluster: &Cluster, local: &anyhow::Result<LocalAgent>) -> anyhow::Result<Peers> {
    let is_server = borrow_result(local)?.is_server;
    let servers = borrow_result(&cluster.members)?
        .iter()
        .filter_map(|m| Some((SocketAddr::new(m.addr.parse().ok()?, m.port), member_name(m).to_owned())));
    let nodes = cluster.ready_nodes()?.filter(|_| is_server);
    Ok(nodes
        .filter_map(|node| Some((node.attributes.get(RPC_ADDRESS_ATTRIBUTE)?.parse().ok()?, node.name.clone())))
        .chain(servers)
        .collect())
}

pub(super) async fn firewall(cluster: &Cluster, peers: &anyhow::Result<Peers>) -> CheckResult {
    let connect = async |(address, name): (&SocketAddr, &String)| {
        let blocked = "allow this machine's address there: switch it to the current inventory, or set services.floe.firewallPeers";
        let (reason, fix) = match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(*address)).await {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                (error.to_string(), "start its agent, and check its bind address")
            }
            Ok(Err(error)) => (error.to_string(), blocked),
            Err(_) => ("no response".to_owned(), blocked),
        };
        Some(finding(format!("the RPC port of {name} ({address}) is unreachable: {reason}"), fix))
    };
    let mut findings: Vec<Option<Finding>> = stream::iter(borrow_result(peers)?).map(connect).buffered(CONCURRENCY).collect().await;
    for node in cluster.ready_nodes()? {
        let problems = node.attributes.get(NETWORK_PROBLEMS).into_iter().flat_map(|problems| problems.lines());
        findings.extend(
            problems
                .map(|problem| Some(finding(format!("{}: {problem}", node.name), "change that node's firewall or network as described"))),
        );
    }
    Ok(findings.into_iter().flatten().collect())
}

/// Detects network paths that drop full-size packets. On such a path, connections open and then stall.
pub(super) async fn mtu(peers: &anyhow::Result<Peers>) -> CheckResult {
    let check = async |(address, name): (&SocketAddr, &String)| {
        let ip = address.ip().to_string();
        let (interface, mtu) = route(&ip).await?;
        let headers = if address.is_ipv6() { 48 } else { 28 };
        // Report the path only if a small ping succeeds: a peer that ignores all pings reveals nothing about the MTU.
        let is_dropped = interface != "lo" && !ping(&ip, mtu.saturating_sub(headers)).await? && ping(&ip, 56).await?;
        let fix = format!("lower the MTU of {interface} to that of the path: 1450 in a Hetzner private network, 1400 with a vSwitch");
        anyhow::Ok(
            is_dropped.then(|| finding(format!("packets of {mtu} bytes, the MTU of {interface}, do not reach {name}; small ones do"), fix)),
        )
    };
    let findings: Vec<_> = stream::iter(borrow_result(peers)?).map(check).buffered(CONCURRENCY).try_collect().await?;
    Ok(findings.into_iter().flatten().collect())
}

/// The interface that leads to `ip`, and the MTU of the route.
async fn route(ip: &str) -> anyhow::Result<(String, u32)> {
    let run_ip = async |arguments: &[&str]| {
        let output = Command::new("ip").arg("-json").args(arguments).output().await.context("run ip")?;
        anyhow::Ok(serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap_or_default())
    };
    let route = run_ip(&["route", "get", ip]).await?;
    let interface = route.pointer("/0/dev").and_then(|name| name.as_str()).with_context(|| format!("there is no route to {ip}"))?;
    let link = run_ip(&["link", "show", "dev", interface]).await?;
    // Prefer the route's MTU to the link's: the kernel lowers it when a router reports a smaller one, and connections then work.
    let mtu = route.pointer("/0/metrics/0/mtu").or(link.pointer("/0/mtu")).and_then(|mtu| u32::try_from(mtu.as_u64()?).ok());
    Ok((interface.to_owned(), mtu.with_context(|| format!("read the MTU of {interface}"))?))
}

async fn ping(ip: &str, payload_bytes: u32) -> anyhow::Result<bool> {
    let mut ping = Command::new("ping");
    ping.args(["-n", "-c", "2", "-i", "0.2", "-W", "1", "-M", "do", "-s", &payload_bytes.to_string(), ip]);
    Ok(ping.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().await.context("run ping")?.success())
}
