//! Warns about host names that Consul's DNS resolves and floe's does not.

use crate::mentions;
use floe_model::{Job, Task, TaskGroup, container::config_strings, service::routes::services};
use floe_state::State;
use std::collections::BTreeSet;

/// The warnings for a canonical job. There are none for a group that always runs beside a real Consul.
pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let own: BTreeSet<&str> = services(job).map(|service| service.name.as_str()).collect();
    let other_domain = |(host, _): (&str, u16)| {
        let (service, domain) = mentions::service_and_domain(host).filter(|(_, domain)| !mentions::is_served(domain))?;
        (own.contains(service) || mentions::is_registered(job, state, service)).then(|| {
            format!(
                "floe does not resolve services in the domain {domain:?}; unless another DNS server does, write {service}.service.consul"
            )
        })
    };
    mentions::per_task(job, |group, task| {
        let problem = mentions::lines(task)
            .find_map(|line| mentions::names(line).find_map(other_kind).or_else(|| mentions::addresses(line).find_map(other_domain)));
        problem.filter(|_| !has_own_resolver(group, task) && !mentions::always_has_consul(job, group, state))
    })
}

/// Recognizes `NAME.KIND[.DATACENTER].consul` for the kinds other than `service`.
fn other_kind(host: &str) -> Option<String> {
    let (_, scope) = host.strip_suffix(".consul").filter(|_| !host.contains(".service."))?.split_once('.')?;
    scope.rsplit('.').take(3).find_map(|kind| {
        let remedy = match kind {
            "node" => "use ${attr.unique.network.ip-address} for the task's own node, or the template function nodes for others",
            "query" => "use NAME.service.consul",
            "connect" | "virtual" => "declare the service as an upstream, and use the upstream's local port",
            "ingress" => "publish the service with hostnames",
            _ => return None,
        };
        Some(format!("names in {kind}.consul do not resolve without a real Consul; {remedy}"))
    })
}

fn has_own_resolver(group: &TaskGroup, task: &Task) -> bool {
    group.networks.iter().flat_map(|network| &network.dns).any(|dns| !dns.servers.is_empty())
        || !config_strings(task, "dns_servers").is_empty()
}
