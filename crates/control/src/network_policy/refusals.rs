//! The connections that the policy refuses, with the jobs at their ends and the line that allows each.

use super::callee;
use floe_model::{
    Allocation, Job, JobKey, Namespace, Node,
    container::compose::is_compose,
    disconnect::group_of,
    host_network,
    network_policy::{ALLOW_FROM_KEY, NamespaceKind, Party, Port, Refused, ports_of},
};
use floe_state::State;
use std::{collections::BTreeMap, net::IpAddr};

/// A kind of connection that is refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refusal {
    /// `None` for a machine outside the cluster.
    pub from: Option<Namespace>,
    /// The job that is called; `None` if the destination is not a task's.
    pub job: Option<JobKey>,
    /// Its service or port, or else the address.
    pub destination: String,
    /// Whether the caller is another app or an open namespace, so that one line in the callee's file allows it.
    pub is_between_apps: bool,
    /// What the user can do.
    pub remedy: String,
}

/// The connections that the nodes have seen, unless the callee's job allows them by now.
pub fn seen(state: &State) -> Vec<Refusal> {
    let reports = state
        .nodes()
        .filter(|node| !node.status.is_unreachable())
        .flat_map(|node| Refused::on(node).into_iter().filter_map(move |refused| of_report(state, node, &refused)));
    distinct(reports.collect())
}

/// Those, and the connections that the jobs' texts and ports suggest. It reads every job.
pub fn expected(state: &State) -> Vec<Refusal> {
    let mut all = seen(state);
    let mut by_name = BTreeMap::new();
    for alloc in state.jobs().flat_map(|job| state.allocs_of_job(&job.key())).filter(|alloc| !alloc.is_terminal()) {
        let Some((node, ports)) = state.node(&alloc.node_id).map(|node| (node, ports_of(alloc, node))) else {
            continue;
        };
        for port in ports {
            if is_published_database(alloc, node, &port) {
                all.extend(judge(state, None, alloc, Some(&port), port.host));
            }
            by_name.insert((port.service.to_ascii_lowercase(), alloc.namespace.to_string()), (alloc, port));
        }
    }
    for job in state.jobs().filter(|job| !job.stop && job.parent_id.is_empty()) {
        let is_stage = state.namespace_kind(&job.namespace) == NamespaceKind::Stage;
        for (service, namespace) in service_names(job) {
            let has_own = || by_name.contains_key(&(service.clone(), job.namespace.to_string()));
            let fallback = || (is_stage && !has_own()).then(|| floe_model::ids::DEFAULT_NAMESPACE.to_owned());
            let other = namespace.or_else(fallback).filter(|namespace| namespace != job.namespace.as_str());
            if let Some((alloc, port)) = other.and_then(|namespace| by_name.get(&(service.clone(), namespace))) {
                all.extend(judge(state, Some(&job.namespace), alloc, Some(port), port.host));
            }
        }
    }
    distinct(all)
}

fn distinct(mut all: Vec<Refusal>) -> Vec<Refusal> {
    all.sort();
    all.dedup();
    all
}

/// Whether the job gives a database's port a fixed number, on an address that the internet reaches.
fn is_published_database(alloc: &Allocation, node: &Node, port: &Port) -> bool {
    let mut declared = group_of(alloc).into_iter().flat_map(|group| &group.networks).flat_map(|network| network.ports());
    let is_public = |address: &IpAddr| host_network::is_public(&address.to_string()) && has_address(port, *address);
    port.is_private && declared.any(|own| own.value == i64::from(port.host)) && host_network::all_addresses(node).iter().any(is_public)
}

fn has_address(port: &Port, address: IpAddr) -> bool {
    port.address.is_empty() || port.address.parse() == Ok(address)
}

/// The services that the tasks' settings name, each with its namespace. That is `None` for a `.consul` name that may fall back.
fn service_names(job: &Job) -> Vec<(String, Option<String>)> {
    let mut names = Vec::new();
    for task in job.task_groups.iter().flat_map(|group| &group.tasks) {
        let config: Vec<String> = task.config.values().map(ToString::to_string).collect();
        let texts = task.env.values().chain(&config).chain(task.templates.iter().map(|template| &template.embedded_tmpl));
        for word in texts.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c))) {
            names.extend(match word.to_ascii_lowercase().split_terminator('.').collect::<Vec<_>>()[..] {
                [.., name, namespace, "service", "floe"] | [.., name, "service", namespace, "ns", "consul"] => {
                    Some((name.to_owned(), Some(namespace.to_owned())))
                }
                [.., name, "service", "consul"] | [.., name, "service", _, "consul"] => Some((name.to_owned(), None)),
                _ => None,
            });
        }
    }
    names
}

fn of_report(state: &State, reporter: &Node, refused: &Refused) -> Option<Refusal> {
    let (address, from) = (refused.address.parse::<IpAddr>().ok()?, Some(&refused.from).filter(|name| !name.as_str().is_empty()));
    let live = |node: &Node| state.allocs_of_node(&node.id).filter(|alloc| !alloc.client_status.is_terminal()).collect::<Vec<_>>();
    let is_on_bridge = |alloc: &Allocation| {
        alloc.network_status.as_ref().is_some_and(|own| [&own.address, &own.address_ipv6].iter().any(|own| own.parse() == Ok(address)))
    };
    if let Some(alloc) = live(reporter).into_iter().find(|alloc| is_on_bridge(alloc)) {
        let ports = ports_of(alloc, reporter);
        return judge(state, from, alloc, ports.iter().find(|port| port.inner == refused.port), refused.port);
    }
    // Any other address is one of the reporter's own, such as that of its loopback or its bridge.
    let owner =
        state.nodes().map(|node| &**node).find(|node| !address.is_loopback() && host_network::all_addresses(node).contains(&address));
    let node = owner.unwrap_or(reporter);
    for alloc in live(node) {
        let ports = ports_of(alloc, node);
        if let Some(port) = ports.iter().find(|port| port.host == refused.port && has_address(port, address)) {
            return judge(state, from, alloc, Some(port), refused.port);
        }
    }
    let is_stage = state.namespace_kind(from?) == NamespaceKind::Stage;
    let (destination, remedy) = (std::net::SocketAddr::new(address, refused.port).to_string(), STAGE_REMEDY.to_owned());
    is_stage.then(|| Refusal { from: from.cloned(), job: None, destination, is_between_apps: false, remedy })
}

const STAGE_REMEDY: &str = "A stage reaches only itself, ingress and the outside. Give it a service of its own, or call a host name.";

/// `None` if the connection is allowed.
fn judge(state: &State, from: Option<&Namespace>, alloc: &Allocation, port: Option<&Port>, number: u16) -> Option<Refusal> {
    let (group, node) = (group_of(alloc)?, state.node(&alloc.node_id)?);
    let callee = callee(alloc, node, state.namespace_kind(&alloc.namespace))?.party;
    let caller = from.map(|name| Party { namespace: name.clone(), kind: state.namespace_kind(name), ..Party::default() });
    let service = port.map(|port| port.service.as_str()).filter(|name| !name.is_empty());
    let (mut is_between_apps, job) = (false, &alloc.job_id);
    let remedy = match &caller {
        None if port.is_some_and(|port| port.host > 0 && !port.is_private) => return None,
        None if is_compose(group) => "Publish the port, and give the project: x-floe.host_network: public".to_owned(),
        None => "Call a port of the node, and give that port: host_network = \"public\"".to_owned(),
        Some(caller)
            if caller.namespace == callee.namespace || (callee.kind == NamespaceKind::Open && caller.kind != NamespaceKind::Stage) =>
        {
            if callee.networks.is_empty() {
                return None;
            }
            "Put both Compose services into one network.".to_owned()
        }
        Some(caller) if caller.may_call(&callee, port) => return None,
        Some(caller) if caller.kind == NamespaceKind::Stage => STAGE_REMEDY.to_owned(),
        Some(caller) => {
            is_between_apps = true;
            let earlier = port.into_iter().flat_map(|port| &port.allow_from).map(String::as_str);
            let all: Vec<&str> = earlier.chain([caller.namespace.as_str()]).collect();
            match service {
                _ if is_compose(group) => {
                    format!("Give the Compose service {}: x-floe: {{ allow_from: [{}] }}", group.name, all.join(", "))
                }
                Some(name) => format!(
                    "Give the service {name:?} of job {job:?}: meta {{ {ALLOW_FROM_KEY} = {:?} }}, or in the short form: allow_from = [ \"{}\" ];",
                    all.join(","),
                    all.join("\" \"")
                ),
                None => format!("Give job {job:?} a service for that port, with: meta {{ {ALLOW_FROM_KEY} = {:?} }}", all.join(",")),
            }
        }
    };
    let destination = service.map_or_else(|| format!("port {number}"), |name| format!("service {name}"));
    let job = Some(alloc.job_key());
    Some(Refusal { from: from.cloned(), job, destination, is_between_apps, remedy })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn service_names_are_found_in_variables_arguments_and_templates() {
        let task = json!({
            "Env": { "URL": "postgresql://app@DB.shop.service.floe:5432/app", "OWN": "redis.service.floe" },
            "Config": { "args": ["--cache=cache.service.consul"] },
            "Templates": [{ "EmbeddedTmpl": "host: v2.api.service.blog.ns.consul." }],
        });
        let job = floe_model::wire::from_value(json!({ "TaskGroups": [{ "Tasks": [task] }] })).unwrap().value;
        let expected = [("db", Some("shop")), ("cache", None), ("api", Some("blog"))];
        assert_eq!(service_names(&job), expected.map(|(name, namespace)| (name.to_owned(), namespace.map(str::to_owned))));
    }
}
