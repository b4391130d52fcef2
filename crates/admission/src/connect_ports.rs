//! Warns about callers that would use the listed address of a `connect` service. The service passes its checks, but that port is closed.

use crate::{
    mentions,
    request::{MAX_WARNINGS, key_of},
};
use floe_model::{
    Job, TaskGroup,
    network::NetworkResource,
    service::{
        Service,
        connect::{public_labels, upstreams},
        routes::services,
    },
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Prefixes of the tags by which Traefik, Fabio, Caddy and Prometheus select services.
const DISCOVERY_TAGS: [&str; 4] = ["traefik.", "urlprefix-", "caddy", "prometheus"];

/// Warns about closed services with the tags of a proxy or scraper. The job must be canonical.
pub(crate) fn tag_warnings(job: &Job) -> Vec<String> {
    let closed = job.task_groups.iter().flat_map(|group| closed_services(group).into_iter().map(move |service| (group, service)));
    let warnings = closed.filter_map(|(group, service)| {
        // A tag's value may be a credential.
        let tag = discovery_tag(group, service)?.split(['=', ' ']).next()?;
        Some(format!(
            "group {:?} -> service {:?}: it has the tag {tag:?}, but no proxy or scraper that reads the catalog can reach it, because \
             connect closes its port; publish it with hostnames, or move the tags to a service without connect on a port of the network block",
            group.name, service.name
        ))
    });
    warnings.take(MAX_WARNINGS).collect()
}

/// Warns about the other closed services, unless a job in the namespace, even a stopped one, has them as an upstream.
/// The job must be canonical.
pub(crate) fn unused_warnings(job: &Job, state: &State) -> Vec<String> {
    let closed = job.task_groups.iter().flat_map(|group| closed_services(group).into_iter().map(move |service| (group, service)));
    let mut unused: Vec<_> =
        closed.filter(|(group, service)| !service.port_label.is_empty() && discovery_tag(group, service).is_none()).collect();
    if unused.is_empty() {
        return Vec::new();
    }
    let others = state.jobs_with_upstreams().filter(|other| other.namespace == job.namespace && other.id != job.id);
    let groups = others.flat_map(|other| &other.task_groups).chain(&job.task_groups);
    let used: BTreeSet<&str> = groups.flat_map(upstreams).map(|upstream| upstream.destination_name.as_str()).collect();
    unused.retain(|(_, service)| !used.contains(service.name.as_str()));
    unused.into_iter().map(|(group, service)| unused_warning(group, service)).take(MAX_WARNINGS).collect()
}

pub(crate) fn unused_warning(group: &TaskGroup, service: &Service) -> String {
    format!(
        "group {:?} -> service {:?}: connect closes the port that the catalog lists, and no job has the service as an upstream yet; \
         declare it as one, or publish it with hostnames",
        group.name, service.name
    )
}

/// Warns about tasks that look up a closed service of this job or of a running one. The job must be canonical.
pub(crate) fn caller_warnings(job: &Job, state: &State) -> Vec<String> {
    let namespace = key_of(job).namespace;
    let mut own: BTreeMap<&str, bool> = services(job).map(|service| (service.name.as_str(), false)).collect();
    own.extend(job.task_groups.iter().flat_map(closed_services).map(|service| (service.name.as_str(), true)));
    let is_closed = |name: &&str| match own.get(name) {
        Some(is_closed) => *is_closed,
        None => state.service(&namespace, name).next().is_some_and(|instance| instance.connect.is_some() && instance.routing.is_none()),
    };
    mentions::per_task(job, |_, task| {
        let listed = ["service", "nomadService"].into_iter().flat_map(|function| mentions::lookups(task, function, ".Port"));
        // A `.consul` name gives the node's address, where the task may use another port.
        let resolved = mentions::lines(task).flat_map(mentions::names).filter_map(|host| host.strip_suffix(".service.floe"));
        let name = listed.filter_map(|query| query.rsplit('.').next()).chain(resolved).find(is_closed)?;
        Some(format!(
            "it looks up the service {name:?}, whose listed port is closed by its connect block; declare the service as an upstream, \
             and use the upstream's local port"
        ))
    })
}

/// The services whose listed port will be among the allocation's `connect::private_ports`.
fn closed_services(group: &TaskGroup) -> Vec<&Service> {
    let ports = group.networks.iter().flat_map(NetworkResource::ports);
    let numbers: BTreeMap<&str, i64> = ports.map(|port| (port.label.as_str(), if port.to > 0 { port.to } else { port.value })).collect();
    // A dynamic port without `to` has no number yet, so its label stands for it.
    let inner = |label: &str| numbers.get(label).filter(|number| **number > 0).map_or_else(|| label.to_owned(), i64::to_string);
    let public: BTreeSet<String> = public_labels(group).into_iter().map(inner).collect();
    let is_closed = |service: &&Service| {
        let Some(connect) = &service.connect else { return false };
        let proxy = connect.sidecar_service.as_ref().and_then(|sidecar| sidecar.proxy.as_ref());
        let listed = inner(&service.port_label);
        let is_forwarded = proxy.is_none_or(|proxy| proxy.local_service_port == 0 || proxy.local_service_port.to_string() == listed);
        is_forwarded && service.address.is_empty() && !public.contains(&listed)
    };
    group.services.iter().filter(is_closed).collect()
}

fn discovery_tag<'a>(group: &TaskGroup, service: &'a Service) -> Option<&'a str> {
    let tags = || service.tags.iter().chain(&service.canary_tags).map(String::as_str);
    let has_other_port = group.networks.iter().flat_map(NetworkResource::ports).any(|port| port.label != service.port_label);
    let opts_out = |tag: &str| tag.ends_with(".enable=false") || tag.ends_with("scrape=false") || (has_other_port && tag.contains("port="));
    DISCOVERY_TAGS.into_iter().find_map(|prefix| {
        let own = || tags().filter(|tag| tag.starts_with(prefix));
        own().next().filter(|_| !own().any(opts_out))
    })
}
