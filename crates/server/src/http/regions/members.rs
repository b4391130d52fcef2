//! The other regions and their servers, from what this server last learned over its links.

use crate::{
    core::Server,
    http::agent::{MemberInfo, to_member},
};
use floe_api::types::AgentMember;

/// The names of this region and all linked ones, sorted.
pub(in crate::http) fn region_names(server: &Server) -> Vec<String> {
    let mut names: Vec<String> = server.view().region_links().map(|link| link.name.clone()).collect();
    names.push(server.config().region.clone());
    names.sort();
    names
}

/// The servers of all linked regions.
pub(in crate::http) fn remote_members(server: &Server) -> Vec<AgentMember> {
    let mut members = Vec::new();
    for region in server.federation().regions().iter().filter(|region| region.linked) {
        members.extend(region.servers.iter().map(|remote| {
            let member = to_member(&MemberInfo {
                id: &remote.id,
                name: &remote.name,
                region: &region.name,
                datacenter: &remote.datacenter,
                rpc_address: &remote.rpc_address,
                build: &remote.version,
            });
            AgentMember { status: if region.reachable && remote.healthy { "alive" } else { "failed" }.to_owned(), ..member }
        }));
    }
    members
}
