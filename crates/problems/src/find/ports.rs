//! Ports that an agent cannot listen on, and keeps running without.

use super::machines::node_object;
use crate::{Finding, Kind, Observations, finding::Object};
use floe_model::{
    host_network::LISTEN_ERRORS,
    problem::{ObjectType, Severity},
};
use floe_state::State;

pub(super) fn check(state: &State, observed: &Observations) -> Vec<Finding> {
    let nodes = state.nodes().filter(|node| !node.status.is_unreachable() && !state.is_agent_revoked(node.id.as_str()));
    let nodes = nodes.map(|node| (node_object(node), &node.attributes));
    let servers = observed.machines.iter();
    let servers = servers.map(|(id, machine)| (Object { id, ..Object::named(ObjectType::Server, &machine.name) }, &machine.tags));
    nodes.chain(servers).filter_map(|(agent, facts)| Some(failed(agent, facts.get(LISTEN_ERRORS)?))).collect()
}

fn failed(agent: Object<'_>, errors: &str) -> Finding {
    Finding::new(agent, Kind::ListenFailed, Severity::Warning, &format!("The agent on {} cannot open a port", agent.name))
        .causes(errors.lines())
        .next("Free the port on that machine, or change the agent's configuration. For DNS, then restart the agent.", "ss -lntup")
}
