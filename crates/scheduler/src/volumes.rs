//! Chooses the node for a new host volume.

mod changes;
mod readers;
mod renames;
mod restart;
mod room;
mod target;
mod writers;

pub use changes::{data_left_behind, data_left_by_upgrade};
pub(crate) use readers::{DataNodes, of_reader};
pub use readers::{misplaced_reader, read_volumes};
pub(crate) use renames::expected_data;
pub use restart::check_restart;
pub use room::try_to_place;
pub use target::check_target;
pub use writers::{is_single_writer, late_refusal, second_writers};

use crate::feasible::{condition::Condition, pool_of};
use floe_model::{
    Node, NodeId,
    host_volume::{HostVolume, MKDIR, plugin_attribute},
    ids::ALL_NODE_POOL,
};
use floe_state::State;
use std::collections::BTreeMap;

/// Picks the feasible node with the fewest host volumes.
///
/// # Errors
/// If no node is feasible; the message lists each reason with its node count.
pub fn choose_node(view: &State, volume: &HostVolume) -> Result<NodeId, String> {
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    let mut best: Option<(usize, &NodeId)> = None;
    for node in view.nodes().filter(|n| volume.node_id.is_empty() || n.id == volume.node_id) {
        match filter_reason(view, volume, node) {
            Some(reason) => *reasons.entry(reason).or_default() += 1,
            None if best.is_none_or(|(fewest, _)| node.host_volumes.len() < fewest) => best = Some((node.host_volumes.len(), &node.id)),
            None => {}
        }
    }
    let reason = || reasons.iter().map(|(reason, nodes)| format!("{reason} ({nodes})")).collect::<Vec<_>>().join(", ");
    match best {
        Some((_, id)) => Ok(id.clone()),
        None if !volume.node_id.is_empty() && reasons.is_empty() => Err(format!("node {:?} not found", volume.node_id)),
        None if reasons.is_empty() => Err("there is no node".to_owned()),
        None => Err(format!("no node is feasible for the volume: {}", reason())),
    }
}

fn filter_reason(view: &State, volume: &HostVolume, node: &Node) -> Option<String> {
    let pool = volume.node_pool.as_str();
    if !node.is_schedulable() {
        return Some("is ineligible".to_owned());
    }
    if !pool.is_empty() && pool != ALL_NODE_POOL && pool != pool_of(node) {
        return Some(format!("is not in node pool {pool:?}"));
    }
    // Every node that supports dynamic volumes has the default plugin.
    let plugin = if volume.plugin_id.is_empty() { MKDIR } else { &volume.plugin_id };
    if !node.attributes.contains_key(&plugin_attribute(plugin)) {
        return Some(format!("has no plugin {plugin:?}"));
    }
    if let Some(condition) = volume.constraints.iter().filter_map(Condition::from_constraint).find(|c| !c.holds(node)) {
        return Some(format!("does not meet {condition}"));
    }
    // A volume with the same name is a conflict, unless it is this volume being recreated, or no longer exists in the state.
    let conflicts = |id: &str| id.is_empty() || (volume.id != *id && view.host_volume(&id.into()).is_some());
    node.host_volumes.get(&volume.name).filter(|info| conflicts(&info.id)).map(|_| format!("has another volume {:?}", volume.name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{group::Constraint, node::HostVolumeInfo};
    use floe_state::{Command, Entry, Stamp};

    fn view(nodes: Vec<Node>) -> State {
        let mut state = State::default();
        for (index, node) in (1..).zip(nodes) {
            state.apply(index, &Entry { stamp: Stamp::default(), command: Command::RegisterNode { node: Box::new(node) } });
        }
        state
    }

    fn node(id: &str, volumes: &[&str]) -> Node {
        let mut node = Node { id: id.into(), ..Node::default() };
        node.attributes.insert(plugin_attribute("mkdir"), "1".to_owned());
        node.host_volumes = volumes.iter().map(|name| ((*name).to_owned(), HostVolumeInfo::default())).collect();
        node
    }

    #[test]
    fn picks_the_node_with_the_fewest_volumes_or_explains_why_none_fits() {
        let volume = HostVolume { name: "data".to_owned(), plugin_id: "mkdir".to_owned(), ..HostVolume::default() };
        let mut pooled = node("d", &[]);
        pooled.node_pool = "gpu".to_owned();
        let state = view(vec![node("a", &["x", "y"]), node("b", &["x"]), node("c", &["data"]), pooled]);
        let on_node = |id: &str| choose_node(&state, &HostVolume { node_id: id.into(), ..volume.clone() });
        assert_eq!(choose_node(&state, &volume).unwrap(), "d");
        assert_eq!(on_node("a").unwrap(), "a");
        assert_eq!(on_node("c").unwrap_err(), "no node is feasible for the volume: has another volume \"data\" (1)");
        assert_eq!(on_node("x").unwrap_err(), "node \"x\" not found");
        assert_eq!(choose_node(&state, &HostVolume { node_pool: "default".to_owned(), ..volume.clone() }).unwrap(), "b");
        let constraint = Constraint { l_target: "${node.unique.id}".to_owned(), r_target: "a".to_owned(), operand: "=".to_owned() };
        assert_eq!(choose_node(&state, &HostVolume { constraints: vec![constraint], ..volume.clone() }).unwrap(), "a");
        let zfs = choose_node(&state, &HostVolume { plugin_id: "zfs".to_owned(), ..volume }).unwrap_err();
        assert_eq!(zfs, "no node is feasible for the volume: has no plugin \"zfs\" (4)");
    }
}
