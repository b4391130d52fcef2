//! `floe server members`: the servers of all regions.

use crate::output::{self, View, nomad_only, row, table, when};
use floe_api::{ApiClient, route::endpoint, types::AgentMember};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::Duration,
};

/// How long another region may take to name its leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Lists the servers. The table exits with 1 if the leader of another region is unknown.
pub(in crate::commands) async fn members(client: &ApiClient, json: bool, verbose: bool) -> anyhow::Result<View> {
    // Ask the agent's own region, which also responds while the selected one is down.
    let mut listed = client.clone().in_region(None).call(endpoint::AgentMembers, &[], &()).await?.value;
    if client.region().is_some_and(|region| listed.members.iter().all(|member| tag(member, "region") != region)) {
        // The server explains what is wrong with that region.
        listed = client.call(endpoint::AgentMembers, &[], &()).await?.value;
    }
    let regions: BTreeSet<String> = listed.members.iter().map(|member| tag(member, "region").to_owned()).collect();
    let queries = regions.iter().map(async |region| (region.as_str(), leader(client, region, &listed.server_region).await));
    let leaders: BTreeMap<_, _> = join_all(queries).await.into_iter().collect();
    let mut members = listed.members;
    members.sort_by(|a, b| tag(a, "region").cmp(tag(b, "region")));
    for member in &mut members {
        let is_leader = matches!(leaders.get(tag(member, "region")), Some(Ok(address)) if has_address(member, address));
        member.tags.insert("Leader".to_owned(), is_leader.to_string());
    }
    let unknown = leaders
        .iter()
        .filter_map(|(region, leader)| Some(format!("the leader of region {region:?} is unknown: {}", leader.as_ref().err()?)));
    let view = View::json_or(json, &members, |members| list(members, verbose))?.warnings(unknown);
    let are_others_led = leaders.iter().all(|(region, leader)| leader.is_ok() || *region == listed.server_region);
    Ok(if json || are_others_led { view } else { view.exit(ExitCode::FAILURE) })
}

/// The RPC address of a region's leader. `own` is the agent's region.
async fn leader(client: &ApiClient, region: &str, own: &str) -> anyhow::Result<String> {
    let query = [("region", region.to_owned())];
    let request = client.get("/v1/status/leader", &query);
    let response = if region == own {
        request.await
    } else {
        let timed = tokio::time::timeout(LEADER_TIMEOUT, request).await;
        timed.map_err(|_| anyhow::anyhow!("no response within {} s", LEADER_TIMEOUT.as_secs()))?
    };
    Ok(response?.value)
}

fn tag<'a>(member: &'a AgentMember, name: &str) -> &'a str {
    member.tags.get(name).map_or("", String::as_str)
}

fn has_address(member: &AgentMember, address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| host.trim_matches(['[', ']']) == member.addr && port == tag(member, "port"))
}

fn list(members: &[AgentMember], verbose: bool) -> View {
    let (raft, revision) = (nomad_only("Raft Version"), when(verbose, "Revision"));
    table(row!["Name", "Address", "Port", "Status", "Leader", raft, "Build", "Datacenter", "Region", revision], members, |m| {
        let [leader, raft, build, datacenter, region] = ["Leader", "raft_vsn", "build", "dc", "region"].map(|name| tag(m, name));
        let revision = m.tags.get("revision").map_or("-", String::as_str);
        row![m.name, m.addr, m.port, output::status(&m.status), leader, raft, build, datacenter, region, revision]
    })
}
