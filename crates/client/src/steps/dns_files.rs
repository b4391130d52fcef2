//! Generates a task's `resolv.conf` and hosts file.

use super::step::{Launch, Step, TaskHook};
use crate::{host::Host, task::spec::Draft};
use floe_model::{
    TaskGroup, container,
    container_network::{is_isolated, namespace_mode},
    disconnect::group_of,
    network::{DnsConfig, NetworkMode},
};
use floe_runtime::Driver;
use floe_services::dns::{
    Dns, Resolver,
    files::{self, Network},
};
use std::sync::Arc;

pub(super) struct DnsFiles {
    pub(super) host: Arc<Host>,
    pub(super) dns: Arc<Dns>,
}

impl Step for DnsFiles {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, .. } = launch;
            let Some(group) = group_of(alloc) else { return Ok(()) };
            let resolver = match &draft.spec.netns {
                None if matches!(draft.spec.driver, Driver::Exec | Driver::Image) => self.dns.for_host_network(&alloc.namespace)?,
                _ => self.dns.for_bridge().filter(|_| namespace_mode(group) == NetworkMode::Bridge),
            };
            let status = alloc.network_status.as_ref();
            let address = if draft.spec.netns.is_some() { status.map(|status| status.address.clone()) } else { Some(self.host.address()) };
            let address = address.filter(|address| !address.is_empty()).unwrap_or_else(|| "127.0.0.1".to_owned());
            let cni_dns = status.and_then(|status| status.dns.clone()).filter(|_| is_isolated(group, &draft.task));
            configure(draft, group, &address, (cni_dns, resolver));
            Ok(())
        })
    }
}

/// Sets the host name and both files. The task's DNS settings override its group's, and those override `cni_dns`. The task's own host name
/// resolves to `address`.
fn configure(draft: &mut Draft, group: &TaskGroup, address: &str, (cni_dns, resolver): (Option<DnsConfig>, Option<Resolver>)) {
    let Draft { spec, env, dns, .. } = draft;
    let network = if spec.netns.is_some() { Network::Isolated } else { Network::Host };
    if spec.driver == Driver::RawExec || (spec.driver == Driver::External && network == Network::Host) {
        return;
    }
    let hostname = group.network().map(|n| env.substitute(&n.hostname)).filter(|name| !name.is_empty());
    spec.hostname = spec.hostname.take().or(hostname);
    let mut group_dns = group.network().and_then(|network| network.dns.clone()).or(cni_dns);
    for value in group_dns.iter_mut().flat_map(|dns| [&mut dns.servers, &mut dns.searches, &mut dns.options]).flatten() {
        *value = env.substitute(value);
    }
    let mut dns = dns.take().or(group_dns).or_else(|| (network == Network::Isolated || resolver.is_some()).then(DnsConfig::default));
    if let (Some(dns), Some(resolver)) = (&mut dns, resolver) {
        resolver.apply_to(&mut dns.servers);
    }
    spec.resolv_conf = dns.map(|dns| files::resolv_conf(&dns, network));
    if spec.hostname.is_none() && !spec.host_namespaces.uts {
        spec.resolv_conf.iter_mut().for_each(files::prevent_implied_search);
    }
    let aliases = group.tasks.iter().flat_map(|task| container::config_strings(task, "network_aliases")).map(|name| env.interpolate(name));
    let aliases = aliases.filter(|name| network == Network::Isolated && container::is_valid_name(name));
    let extra: String = spec.hosts.take().into_iter().chain(aliases.map(|name| format!("{address} {name}\n"))).collect();
    spec.hosts = files::hosts(network, (address, &spec.container_hostname()), &extra);
}
