//! `floe server members`: the servers of all regions.

use crate::output::{self, layout};
use floe_api::{ApiClient, route::endpoint, types::AgentMember};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::Duration,
};

/// How long another region may take to name its leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the servers. The table exits with 1 if the leader of another region is unknown.
pub(in crate::commands) async fn members(client: &ApiClient, json: bool, verbose: bool) -> anyhow::Result<ExitCode> {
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
    if json {
        output::json(&members)?;
    } else {
        show(&members, verbose);
    }
    for (region, error) in leaders.iter().filter_map(|(region, leader)| Some((region, leader.as_ref().err()?))) {
        output::warning(&format!("the leader of region {region:?} is unknown: {error}"));
    }
    let are_others_led = leaders.iter().all(|(region, leader)| leader.is_ok() || *region == listed.server_region);
    Ok(if json || are_others_led { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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

fn show(members: &[AgentMember], verbose: bool) {
    let rows = members.iter().map(|member| {
        let tag = |name| tag(member, name).to_owned();
        [
            ("Name", member.name.clone()),
            ("Address", member.addr.clone()),
            ("Port", member.port.to_string()),
            ("Status", output::status(&member.status)),
            ("Leader", tag("Leader")),
            ("Raft Version", tag("raft_vsn")),
            ("Build", tag("build")),
            ("Datacenter", tag("dc")),
            ("Region", tag("region")),
            ("Revision", member.tags.get("revision").map_or("-", String::as_str).to_owned()),
        ]
    });
    let header = format!("Name, Address, Port, Status, Leader, {}Build, Datacenter, Region", layout::pick("", "Raft Version, "));
    let header = header + if verbose { ", Revision" } else { "" };
    output::line(layout::table(&header, rows));
}
