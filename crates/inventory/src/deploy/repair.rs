//! Plans the repair of a cluster that has no leader.

use super::{Machine, Step};
use crate::{DeclaredCluster, declared::majority};
use std::collections::BTreeMap;

/// The steps that may give a cluster its leader back, one for each server that is stopped, lacks a secret or is outdated. Stopped ones
/// come first, because they may be enough. Empty if too few servers still have their data for any of this to help.
pub fn repair(declared: &DeclaredCluster, machines: &BTreeMap<String, Machine>) -> Vec<Step> {
    let is_this_server = |(name, Machine { facts, .. }): &(&String, &Machine)| {
        facts.is_installed
            && facts.has_server_state
            && facts.agent_name.as_ref().is_none_or(|own| own == *name)
            && facts.cluster_name.as_ref().is_none_or(|own| *own == declared.cluster.name)
    };
    let mut servers: Vec<_> = declared.servers().filter_map(|host| machines.get_key_value(&host.name)).filter(is_this_server).collect();
    // The inventory may have grown or shrunk since the servers were deployed.
    let deployed = servers.iter().map(|(_, machine)| machine.facts.admitted_hosts.values().filter(|role| *role == "server").count());
    if servers.len() < majority(deployed.filter(|count| *count > 0).min().unwrap_or(declared.servers().count())) {
        return Vec::new();
    }
    servers
        .retain(|(_, Machine { facts, target })| !facts.is_agent_active || facts.lacks_secrets || facts.current.path != target.system.path);
    servers.sort_by_key(|(_, machine)| (machine.facts.is_agent_active, !machine.facts.lacks_secrets));
    // No node can be drained yet, so a new kernel waits for the plan that follows.
    servers
        .into_iter()
        .map(|(host, Machine { facts, target })| Step::Repair { host: host.clone(), reboot: facts.inhibits_switch(target) })
        .collect()
}
