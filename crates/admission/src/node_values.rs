//! Warns about `${attr.NAME}` and `${meta.NAME}` that none of the job's nodes has. The task would get the reference as text.

use crate::{agent_api::USE_TASK_API, docker_engine::BRIDGE_ATTRIBUTE, mentions, request::MAX_WARNINGS};
use floe_model::{Job, Node, service::routes::services};
use floe_state::State;
use std::collections::BTreeSet;

/// Nomad's old and new name for the address of a node's HTTP API.
const API_ATTRIBUTES: [&str; 2] = ["attr.nomad.advertise.address", "attr.unique.advertise.address"];

/// The warnings for a canonical job. There are none without nodes.
pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let is_absent = |name: &&str| mentions::nodes(job, state).next().is_some() && !mentions::nodes(job, state).any(|node| has(node, name));
    references(job).into_iter().filter(is_absent).take(MAX_WARNINGS).map(warning).collect()
}

fn references(job: &Job) -> BTreeSet<&str> {
    let tasks = || job.task_groups.iter().flat_map(|group| &group.tasks);
    let sources = tasks().flat_map(|task| &task.artifacts).map(|artifact| &artifact.getter_source);
    let registered = services(job).flat_map(|s| [&s.name, &s.address].into_iter().chain(&s.tags).chain(s.meta.values()));
    let texts = tasks().flat_map(mentions::settings).chain(sources.chain(registered).map(String::as_str));
    let names = texts.flat_map(|text| text.split("${").skip(1)).filter_map(|rest| Some(rest.split_once('}')?.0));
    let names = names.filter(|name| (name.starts_with("attr.") || name.starts_with("meta.")) && name.chars().all(mentions::is_name_char));
    // Docker's bridge has its own warning.
    let mut names: BTreeSet<&str> = names.filter(|name| *name != BRIDGE_ATTRIBUTE).collect();
    // A template may test whether a value is set, so only those that every Nomad node has count there.
    let is_read = |name: &str| tasks().flat_map(|task| &task.templates).any(|template| template.embedded_tmpl.contains(name));
    names.extend(API_ATTRIBUTES.into_iter().filter(|name| is_read(name)));
    names
}

fn has(node: &Node, reference: &str) -> bool {
    reference.strip_prefix("attr.").is_some_and(|name| node.attributes.contains_key(name))
        || reference.strip_prefix("meta.").is_some_and(|name| node.meta.contains_key(name))
}

fn warning(reference: &str) -> String {
    let remedy = if API_ATTRIBUTES.contains(&reference) {
        USE_TASK_API
    } else if reference.starts_with("meta.") {
        "set it in a node's client.meta, or write ${NOMAD_META_key} for the job's own metadata"
    } else {
        "floe node status -verbose lists the attributes"
    };
    format!("${{{reference}}} gets no value, because no node in the job's datacenters and node pool has it: {remedy}")
}
