//! The `floe doctor` checks that need only the HTTP API.

use super::{CheckResult, Finding, borrow_result, finding};
use crate::{
    commands::operator,
    output::{self, REGION},
};
use floe_api::{
    ApiClient, ApiError, CLOCK_TAG, INGRESS_WARNINGS_TAG, REQUESTED_NAME_ATTRIBUTE, Rows, SNAPSHOT_TAG, nixos,
    types::{AgentHealth, AgentMember, OperatorHealthReply, ServerMembers},
};
use floe_model::{
    Allocation, Nanos, Node, NodeStatus,
    container_network::{mapped_protocols, namespace_mode},
    host_network,
    network::NetworkMode,
};
use futures::{StreamExt, TryStreamExt, stream};
use std::{collections::BTreeSet, ops::RangeInclusive};

/// How many nodes are queried at once.
const CONCURRENCY: usize = 16;
/// How far a clock may differ from this machine's.
const MAX_SKEW: Nanos = Nanos::from_secs(2);

/// Cluster data that several checks share.
pub(super) struct Cluster {
    pub(super) members: anyhow::Result<Vec<AgentMember>>,
    /// This machine's clock before and after the members were read.
    window: RangeInclusive<i64>,
    pub(super) nodes: anyhow::Result<Vec<Node>>,
}

pub(super) fn explain(error: ApiError) -> anyhow::Error {
    match error {
        ApiError::Refused { status: 403, .. } => anyhow::anyhow!("permission denied: run this as root on a server, or set -token"),
        error if error.is_nobody_there() => anyhow::anyhow!("the agent is unreachable"),
        error => error.into(),
    }
}

pub(super) async fn agent(client: &ApiClient) -> CheckResult {
    let logs = "see systemctl status floe and journalctl -u floe";
    Ok(match client.agent_health().await {
        Ok(AgentHealth { client, server }) => {
            let parts = [("client", client), ("server", server)].into_iter().filter_map(|(name, part)| Some((name, part?)));
            parts.filter(|(_, part)| part.message != "ok").map(|(name, part)| finding(format!("{name}: {}", part.message), logs)).collect()
        }
        Err(error) if !cfg!(feature = "agent") => vec![finding(error.to_string(), "see floe context list, or run floe context add")],
        Err(error) => vec![finding(error.to_string(), logs)],
    })
}

pub(super) async fn quorum(client: &ApiClient) -> CheckResult {
    match operator::fetch_health(client).await.map_err(|error| error.downcast::<ApiError>()) {
        Ok(health) => Ok(quorum_findings(&health)),
        Err(Ok(error @ ApiError::Refused { status: 500.., .. })) => Ok(vec![finding(
            format!("the servers have no quorum: {error}"),
            "start the stopped servers; if most are lost for good, run floe operator recover",
        )]),
        Err(Ok(error)) => Err(explain(error)),
        Err(Err(error)) => Err(error),
    }
}

fn quorum_findings(health: &OperatorHealthReply) -> Vec<Finding> {
    let unhealthy = health.servers.iter().filter(|server| !server.healthy).map(|server| {
        finding(
            format!("server {} is unhealthy; {} more may fail", server.name, health.failure_tolerance),
            format!("start its agent, or remove it: floe operator raft remove-peer{REGION} -peer-id {}", server.id),
        )
    });
    let even = floe_control::autopilot::even_voters_warning(health.voters.len()).map(|warning| finding(warning, "add or remove a server"));
    unhealthy.chain(even).collect()
}

impl Cluster {
    pub(super) async fn read(client: &ApiClient) -> Self {
        let before = output::now_nanos();
        let members = client.get::<ServerMembers>("/v1/agent/members", &[]).await.map_err(explain).map(|response| {
            let ServerMembers { mut members, server_region, .. } = response.value;
            members.retain(|member| member.tags.get("region").is_none_or(|region| *region == server_region));
            members
        });
        let window = before..=output::now_nanos();
        let nodes = async {
            let stubs = client.nodes(Rows::default()).await?;
            stream::iter(stubs).map(async |stub| client.node(stub.id.as_str()).await).buffered(CONCURRENCY).try_collect::<Vec<_>>().await
        };
        Self { members, window, nodes: nodes.await.map_err(explain) }
    }

    pub(super) fn ready_nodes(&self) -> anyhow::Result<impl Iterator<Item = &Node>> {
        Ok(borrow_result(&self.nodes)?.iter().filter(|node| node.status == NodeStatus::Ready))
    }

    pub(super) fn nodes(&self) -> CheckResult {
        let not_ready = borrow_result(&self.nodes)?.iter().filter(|node| node.status != NodeStatus::Ready);
        let other = self.ready_nodes()?.filter(|node| node.is_schedulable()).map(|node| &node.name).min();
        let fix = |node: &Node| {
            let removal = match other {
                Some(other) => format!("replace{REGION} -with {other}"),
                None => format!("revoke{REGION}"),
            };
            format!(
                "run floe doctor there; if it is gone for good: floe node {removal} {}; once it is revoked: floe system gc{REGION}",
                node.id
            )
        };
        let not_ready = not_ready.map(|node| finding(format!("node {} is {}", node.name, node.status), fix(node)));
        let unhealthy =
            borrow_result(&self.nodes)?.iter().filter(|node| node.status == NodeStatus::Ready && !node.status_description.is_empty());
        let unhealthy = unhealthy
            .map(|node| finding(format!("node {} is unhealthy: {}", node.name, node.status_description), "free or repair that disk"));
        let tags = self.members.iter().flatten().filter_map(|member| member.tags.get(INGRESS_WARNINGS_TAG));
        let ingress: BTreeSet<_> = tags.flat_map(|text| text.lines()).filter_map(|line| line.split_once("; ")).collect();
        let ingress = ingress.into_iter().map(|(problem, fix)| finding(problem, fix));
        Ok(not_ready.chain(unhealthy).chain(self.ready_nodes()?.filter_map(name_mismatch)).chain(ingress).collect())
    }

    pub(super) async fn clocks(&self, client: &ApiClient) -> CheckResult {
        let members = borrow_result(&self.members)?;
        let check_server = |member: &AgentMember| skew(member_name(member), member.tags.get(CLOCK_TAG)?.parse().ok()?, &self.window);
        let is_server = |node: &Node| members.iter().any(|member| member.tags.get("id").is_some_and(|id| id == node.id.as_str()));
        let check_node = async |node: &Node| {
            let before = output::now_nanos();
            // Skip a node that does not respond; other checks report it.
            let stats = client.host_usage(node.id.as_str()).await.ok()?;
            skew(&node.name, stats.timestamp, &(before..=output::now_nanos()))
        };
        let node_findings: Vec<_> =
            stream::iter(self.ready_nodes()?.filter(|node| !is_server(node))).map(check_node).buffered(CONCURRENCY).collect().await;
        Ok(members.iter().filter_map(check_server).chain(node_findings.into_iter().flatten()).collect())
    }

    pub(super) async fn exposed_ports(&self, client: &ApiClient) -> CheckResult {
        let check_node =
            async |node: &Node| client.node_allocations(node.id.as_str()).await.map(|allocs| exposed_ports_finding(node, &allocs));
        let found: Vec<_> = stream::iter(self.ready_nodes()?).map(check_node).buffered(CONCURRENCY).try_collect().await.map_err(explain)?;
        Ok(found.into_iter().flatten().collect())
    }

    pub(super) fn snapshots(&self, max_age: Nanos) -> CheckResult {
        let newest = borrow_result(&self.members)?.iter().filter_map(|member| member.tags.get(SNAPSHOT_TAG)?.parse::<i64>().ok()).max();
        let (now, failing) = (*self.window.end(), "see the leader's journal for the error, or shorten snapshot.interval");
        Ok(Vec::from_iter(match newest {
            None => Some(finding("no snapshots are scheduled", "set services.floe.snapshots, or a snapshot block, on the servers")),
            Some(0) => Some(finding("the leader has not saved a snapshot yet", failing)),
            Some(time) => {
                (now - time > max_age.0).then(|| finding(format!("the last snapshot was saved {}", output::ago(time, now)), failing))
            }
        }))
    }

    pub(super) fn pending_reboots(&self) -> CheckResult {
        let servers = borrow_result(&self.members)?.iter().map(|member| (member_name(member), &member.tags));
        let hosts = servers.chain(self.ready_nodes()?.map(|node| (node.name.as_str(), &node.attributes)));
        let names: BTreeSet<&str> = hosts
            .filter(|(_, values)| values.get(nixos::REBOOT_REQUIRED).is_some_and(|value| value == "true"))
            .map(|(name, _)| name)
            .collect();
        let fix = "floe cluster apply drains and reboots it";
        Ok(names
            .into_iter()
            .map(|name| finding(format!("{name} has a new kernel, initrd or kernel command line that it has not booted"), fix))
            .collect())
    }
}

/// A member's name without its region.
pub(super) fn member_name(member: &AgentMember) -> &str {
    member.tags.get("region").and_then(|region| member.name.strip_suffix(region)?.strip_suffix('.')).unwrap_or(&member.name)
}

/// Reports clock skew if `time`, which a host read during the local time range `window`, is too far outside that range.
fn skew(host: &str, time: i64, window: &RangeInclusive<i64>) -> Option<Finding> {
    let (ahead, behind) = (time.saturating_sub(*window.end()), window.start().saturating_sub(time));
    let (nanos, direction) = if ahead > behind { (ahead, "ahead of") } else { (behind, "behind") };
    (nanos > MAX_SKEW.0).then(|| {
        let problem = format!("the clock of {host} is {} s {direction} this machine's", nanos / 1_000_000_000);
        finding(problem, "enable NTP on both (services.timesyncd), and check timedatectl")
    })
}

/// Reports ports that are reachable beyond the private network although their job did not request that.
fn exposed_ports_finding(node: &Node, allocs: &[Allocation]) -> Option<Finding> {
    // A task in host network mode binds the node's advertised address. Report a public one only if the node also has a private address.
    let advertises_public = node.attributes.contains_key(host_network::EXPOSED_ADDRESS) && host_network::has_public_default(node);
    let mut ports = Vec::new();
    for alloc in allocs.iter().filter(|alloc| !alloc.is_terminal()) {
        let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
        let is_host_mode = group.is_some_and(|group| namespace_mode(group) == NetworkMode::Host);
        let private: Vec<_> = floe_model::network_policy::ports_of(alloc, node).into_iter().filter(|port| port.is_private).collect();
        for (port, protocols) in
            mapped_protocols(alloc).into_iter().filter(|(port, _)| private.iter().all(|own| port.value != i64::from(own.host)))
        {
            let is_mapped_publicly =
                !protocols.is_empty() && host_network::mapped_address(alloc, node, port).is_none_or(host_network::is_public);
            if (is_mapped_publicly || is_host_mode && advertises_public) && host_network::is_default(&host_network::name_of(alloc, port)) {
                ports.push(format!("{} (job {})", port.value, alloc.job_id));
            }
        }
    }
    let location = if host_network::binds_wildcard(node) { "on all addresses" } else { "on a public address" };
    let problem = format!("{} maps ports {location}, past the firewall: {}", node.name, ports.join(", "));
    (!ports.is_empty()).then(|| finding(problem, host_network::private_ports_advice(node)))
}

/// Reports a client whose configured name differs from the name stored on the servers.
fn name_mismatch(node: &Node) -> Option<Finding> {
    let requested = node.attributes.get(REQUESTED_NAME_ATTRIBUTE)?;
    let fix = format!("set name = {:?} on it, or reset it (floe operator reset) and join again", node.name);
    Some(finding(format!("node {} is configured as {requested:?}, but keeps the name under which it joined", node.name), fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_response_is_not_skew() {
        let second = 1_000_000_000;
        let at = |seconds: i64| skew("a", seconds * second, &(100 * second..=110 * second)).map(|found| found.problem);
        assert_eq!([at(98), at(105), at(112)], [None, None, None]);
        assert_eq!(at(97).as_deref(), Some("the clock of a is 3 s behind this machine's"));
        assert_eq!(at(140).as_deref(), Some("the clock of a is 30 s ahead of this machine's"));
    }
}
