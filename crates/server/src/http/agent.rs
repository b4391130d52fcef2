//! Agent endpoints: identity, health and cluster membership.

use super::{
    Agent, Ctx, builds, proxy,
    regions::members::{region_names, remote_members},
    reply::{Failure, Reply},
};
use crate::core::Server;
use axum::http::{Method, StatusCode};
use floe_api::types::{AgentHealth, AgentMember, AgentSelf, PartHealth, ServerMembers};
use floe_consensus::Server as Peer;
use floe_control::autopilot::Health;
use floe_model::StringMap;
use floe_pki::ClockLag;
use std::collections::BTreeMap;

pub(super) fn leader(ctx: &Ctx) -> Result<Reply, Failure> {
    let status = ctx.server()?.consensus().status();
    match status.leader {
        Some(leader) => Reply::plain(&leader.address.rpc),
        None => Err(Failure::internal("No cluster leader")),
    }
}

pub(super) fn peers(ctx: &Ctx) -> Result<Reply, Failure> {
    let status = ctx.server()?.consensus().status();
    Reply::plain(&status.peers.iter().map(|p| p.server.address.rpc.clone()).collect::<Vec<_>>())
}

pub(super) fn servers(ctx: &Ctx) -> Result<Reply, Failure> {
    let mut addresses = ctx.agent.servers.all();
    addresses.sort();
    Reply::plain(&addresses)
}

pub(super) fn regions(ctx: &Ctx) -> Result<Reply, Failure> {
    Reply::plain(&region_names(ctx.server()?))
}

/// Lists the servers of all regions. Liveness comes from the leader; without one, this server reports which peers respond.
pub(super) async fn members(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let status = server.consensus().status();
    let health = server.servers_health();
    let has_other_leader = status.leader.as_ref().is_some_and(|leader| leader.id != status.id);
    if has_other_leader && !ctx.forwarded {
        return proxy::to_leader(ctx, Method::GET, "/v1/agent/members").await.map(Reply::Raw);
    }
    let reported = builds::tags_of(&ctx.agent, &status.peers, &status.id).await;
    let members = status.peers.iter().map(|p| {
        let peer_tags = reported.get(&p.server.id);
        let status = liveness(&p.server, health.as_ref(), peer_tags.is_some()).to_owned();
        let mut member = member(server, &p.server, peer_tags.and_then(|tags| tags.get("build")).map_or("", String::as_str));
        member.tags = peer_tags.cloned().into_iter().flatten().chain(member.tags).collect();
        AgentMember { status, ..member }
    });
    let members = members.chain(remote_members(server)).collect();
    Reply::plain(&ServerMembers {
        server_name: server.config().name.clone(),
        server_region: server.config().region.clone(),
        server_dc: server.config().datacenter.clone(),
        members,
    })
}

fn liveness(peer: &Peer, health: Option<&Health<String>>, responded: bool) -> &'static str {
    let known = health.and_then(|h| h.servers.iter().find(|s| s.id == peer.id.as_str()));
    if known.map_or(responded, |server| server.healthy) { "alive" } else { "failed" }
}

fn member(server: &Server, peer: &Peer, version: &str) -> AgentMember {
    let config = server.config();
    let mut member = to_member(&MemberInfo {
        id: peer.id.as_str(),
        name: &peer.address.name,
        region: &config.region,
        datacenter: &config.datacenter,
        rpc_address: &peer.address.rpc,
        build: version,
    });
    // The newest command version that this member has reported to support.
    member.tags.insert("cluster_version".to_owned(), peer.address.supported_version().to_string());
    member
}

/// What is known about a server of any region.
pub(super) struct MemberInfo<'s> {
    pub(super) id: &'s str,
    pub(super) name: &'s str,
    pub(super) region: &'s str,
    pub(super) datacenter: &'s str,
    pub(super) rpc_address: &'s str,
    pub(super) build: &'s str,
}

pub(super) fn to_member(info: &MemberInfo<'_>) -> AgentMember {
    let (host, port) = info.rpc_address.rsplit_once(':').unwrap_or((info.rpc_address, ""));
    let tag = |k: &str, v: &str| (k.to_owned(), v.to_owned());
    AgentMember {
        name: format!("{}.{}", info.name, info.region),
        addr: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().unwrap_or(0),
        tags: StringMap::from([
            tag("role", "nomad"),
            tag("region", info.region),
            tag("dc", info.datacenter),
            tag("id", info.id),
            tag("build", info.build),
            tag("port", port),
            tag("raft_vsn", "3"),
        ]),
        status: "alive".to_owned(),
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        delegate_min: 2,
        delegate_max: 5,
        delegate_cur: 4,
    }
}

/// The health message of a healthy server. It mentions faulty controllers, undecryptable root keys and clock skew.
fn healthy_message(server: &Server, lag: Option<&ClockLag>) -> String {
    let undecryptable = server.root_keys().undecryptable();
    let mut warnings = server.controller_faults();
    if let Some((id, reason)) = undecryptable.iter().next() {
        warnings.push(format!("{} root keys cannot be decrypted on this server; the first, {id}: {reason}", undecryptable.len()));
    }
    warnings.extend(lag.map(ClockLag::to_string));
    if warnings.is_empty() { "ok".to_owned() } else { format!("ok, but {}", warnings.join("; and ")) }
}

/// The health message of an unhealthy agent, with any clock skew that may be the cause.
fn unhealthy_message(reason: &str, lag: Option<&ClockLag>) -> String {
    lag.map_or_else(|| reason.to_owned(), |lag| format!("{reason}; {lag}"))
}

/// Returns the health of the agent's client and server.
pub(super) fn health(agent: &Agent) -> AgentHealth {
    let lag = agent.security.clock_lag();
    let server = agent.server.as_ref().map(|s| match s.consensus().status().leader {
        Some(_) => PartHealth { ok: true, message: healthy_message(s, lag.as_ref()) },
        None => PartHealth { ok: false, message: unhealthy_message("No cluster leader", lag.as_ref()) },
    });
    let client = agent.node.get().map(|node| match node.health() {
        health if health.ok => health,
        health => PartHealth {
            message: agent.security.expiry_message().unwrap_or_else(|| unhealthy_message(&health.message, lag.as_ref())),
            ..health
        },
    });
    AgentHealth { client, server }
}

pub(super) fn health_reply(ctx: &Ctx) -> Result<Reply, Failure> {
    let mut health = health(&ctx.agent);
    match ctx.query.get("type") {
        Some("client") => health.server = None,
        Some("server") => health.client = None,
        Some("") | None => {}
        Some(other) => return Err(Failure::bad(format!("type {other:?} is neither client nor server"))),
    }
    let ok = [&health.client, &health.server].into_iter().flatten().all(|p| p.ok);
    let status = if ok { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    Ok(Reply::plain(&health)?.with_status(status))
}

/// Makes the agent reload its configuration.
pub(super) async fn reload(ctx: &Ctx) -> Result<Reply, Failure> {
    Reply::plain(&ctx.agent.reloads.request().await.map_err(Failure::bad)?)
}

pub(super) async fn about(ctx: &Ctx) -> Result<Reply, Failure> {
    let mut stats: BTreeMap<String, StringMap> = BTreeMap::new();
    let entry = |k: &str, v: String| (k.to_owned(), v);
    stats.insert(
        "floe".to_owned(),
        StringMap::from([entry("server", ctx.agent.server.is_some().to_string()), entry("version", ctx.agent.version.to_owned())]),
    );
    let mut about = AgentSelf { config: ctx.agent.config.read().clone(), ..AgentSelf::default() };
    if let Some(server) = &ctx.agent.server {
        let status = server.consensus().status();
        if let Some(me) = status.peers.iter().find(|p| p.server.id == status.id) {
            about.member = member(server, &me.server, ctx.agent.version);
            about.member.tags.extend(builds::own_tags(&ctx.agent).await);
        }
        stats.insert(
            "raft".to_owned(),
            StringMap::from([
                entry("term", status.term.to_string()),
                entry("applied_index", server.view().log_index().to_string()),
                entry("num_peers", status.peers.len().saturating_sub(1).to_string()),
                entry("leader", status.leader.as_ref().is_some_and(|l| l.id == status.id).to_string()),
            ]),
        );
        // `nomad check` recognizes a server by this section.
        stats.insert("nomad".to_owned(), StringMap::from([entry("server", true.to_string())]));
        let counts = server.leader().counts().await;
        stats.insert(
            "broker".to_owned(),
            StringMap::from([entry("ready", counts.broker.ready.to_string()), entry("blocked", counts.blocked.to_string())]),
        );
    }
    if let Some(node) = ctx.agent.node.get() {
        let known_servers = ctx.agent.servers.all().join(",");
        stats.insert(
            "client".to_owned(),
            StringMap::from([entry("node_id", node.node_id().to_string()), entry("known_servers", known_servers)]),
        );
    }
    about.stats = stats;
    Reply::plain(&about)
}
