//! Warns when a job needs an attribute, CNI network or device that none of its nodes has, and says how a node gets it.
//!
//! These are not errors, because such a node may join later.

use crate::request::MAX_WARNINGS;
use floe_model::{Job, Node, container_network::cni_networks, device::DeviceName, group::Constraint, node::store_attribute};
use floe_state::State;
use std::collections::BTreeSet;

/// Something that a node must have to run a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Feature<'a> {
    Attribute(&'a str),
    Meta(&'a str),
    CniNetwork(&'a str),
    Device(&'a str),
}

/// The warnings for a canonical job. There are none without nodes, because placement already reports that.
pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let nodes = || crate::mentions::nodes(job, state);
    let features = required_features(job);
    if features.is_empty() || nodes().next().is_none() {
        return Vec::new();
    }
    features.into_iter().filter(|feature| !nodes().any(|node| feature.is_on(node))).take(MAX_WARNINGS).map(Feature::warning).collect()
}

fn required_features(job: &Job) -> BTreeSet<Feature<'_>> {
    let groups = job.task_groups.iter();
    let tasks = groups.clone().flat_map(|group| &group.tasks);
    let constraints = job
        .constraints
        .iter()
        .chain(groups.clone().flat_map(|group| &group.constraints))
        .chain(tasks.clone().flat_map(|task| &task.constraints));
    let devices =
        tasks.flat_map(|task| &task.resources).flat_map(|resources| &resources.devices).map(|device| Feature::Device(&device.name));
    constraints.filter_map(required_property).chain(groups.flat_map(cni_networks).map(Feature::CniNetwork)).chain(devices).collect()
}

/// The node property without which the constraint cannot hold.
fn required_property(constraint: &Constraint) -> Option<Feature<'_>> {
    if matches!(constraint.operand.as_str(), "!=" | "not" | "is_not_set" | "distinct_hosts") {
        return None;
    }
    match constraint.l_target.strip_prefix("${")?.strip_suffix('}')?.split_once('.')? {
        ("attr", name) => Some(Feature::Attribute(name)),
        ("meta", name) => Some(Feature::Meta(name)),
        _ => None,
    }
}

impl Feature<'_> {
    fn is_on(self, node: &Node) -> bool {
        let resources = &node.node_resources;
        match self {
            Self::Attribute(name) => node.attributes.contains_key(name),
            Self::Meta(name) => node.meta.contains_key(name),
            Self::CniNetwork(name) => resources.networks.iter().any(|network| network.mode.strip_prefix("cni/") == Some(name)),
            Self::Device(name) => DeviceName::parse(name).is_some_and(|name| resources.devices.iter().any(|group| name.matches(group))),
        }
    }

    fn warning(self) -> String {
        let (missing, remedy) = match self {
            Self::Attribute(name) if name == store_attribute("vault") => (
                "Vault".to_owned(),
                "add a vault block to a node's configuration, or keep the secrets in variables (floe var put) and read them with nomadVar",
            ),
            Self::Attribute(name) if name == store_attribute("consul") => (
                "Consul".to_owned(),
                "add a consul block to a node's configuration, or keep the values in variables (floe var put) and read them with nomadVar",
            ),
            Self::Attribute(floe_model::failover::ARCHIVE_ATTRIBUTE) => (
                "a store for archives".to_owned(),
                "add a backup.archive block to the nodes' configuration, or backups.archive to the inventory",
            ),
            Self::Attribute(floe_model::failover::FAILOVER_ATTRIBUTE) => ("role checks".to_owned(), "upgrade the nodes"),
            Self::Attribute(name) => {
                (format!("the attribute {name:?}"), "change the constraint; floe node status -verbose lists attributes")
            }
            Self::Meta(name) => (format!("the metadata key {name:?}"), "set it in a node's client.meta, or change the constraint"),
            Self::CniNetwork(name) => (
                format!("a CNI network named {name:?}"),
                "floe has no Docker networks, so define it in a node's client.cni_config_dir, or use the network mode \"bridge\"",
            ),
            Self::Device(name) => (
                format!("the device {name:?}"),
                "floe runs no device plugins, so describe it in a CDI file on the node, or name its path in the task's config.devices",
            ),
        };
        format!("the job needs a node with {missing}, and its datacenters and node pool have none: {remedy}")
    }
}
