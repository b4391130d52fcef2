//! CA rotation: finds the agents that have not completed the current step.

use floe_model::NodeStatus;
use floe_state::{State, ca::RotationStep};
use std::collections::BTreeSet;

/// A linked region's ID in a rotation is its name after this prefix.
pub const REGION_PREFIX: &str = "region:";

/// The IDs of the servers and live nodes that the current step waits for; `None` if no rotation is in progress. Down nodes are skipped:
/// they learn of the step when they return, or they rejoin. The first step also waits for the linked regions, reachable or not, because a
/// region that misses the next CA rejects this one's servers for good.
pub fn pending<'a>(state: &State, servers: impl IntoIterator<Item = &'a str>) -> Option<BTreeSet<String>> {
    let rotation = state.ca_state()?.rotation.as_ref()?;
    let nodes = state.nodes().filter(|node| node.status != NodeStatus::Down).map(|node| node.id.to_string());
    let regions = state.region_links().filter(|_| rotation.step == RotationStep::Trust).map(|link| format!("{REGION_PREFIX}{}", link.name));
    let all = servers.into_iter().map(str::to_owned).chain(nodes).chain(regions);
    Some(all.filter(|id| !rotation.done.contains(id)).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::Node;
    use floe_state::{Command, Entry, Stamp, command::NodeStatusUpdate};

    fn run(state: &mut State, command: Command) {
        state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
    }

    fn register(state: &mut State, id: &str) {
        run(state, Command::RegisterNode { node: Box::new(Node { id: id.into(), name: id.to_owned(), ..Node::default() }) });
    }

    fn pending_ids(state: &State) -> Option<Vec<String>> {
        pending(state, ["s1", "s2"]).map(|ids| ids.into_iter().collect())
    }

    #[test]
    fn linked_regions_are_waited_for_in_the_first_step_only() {
        use floe_state::regions::{RegionChange, RegionLink};
        let mut state = State::default();
        let link = RegionLink { name: "hel".to_owned(), ..RegionLink::default() };
        run(&mut state, Command::Regions(Box::new(RegionChange::Join { link, token: None })));
        run(&mut state, Command::BeginRotation { present: vec![1], next: vec![2] });
        assert_eq!(pending_ids(&state).unwrap(), ["region:hel", "s1", "s2"]);
        let round = state.ca_state().unwrap().round;
        run(&mut state, Command::NoteRotation { round, id: "region:hel".to_owned() });
        assert_eq!(pending_ids(&state).unwrap(), ["s1", "s2"]);
        run(&mut state, Command::AdvanceRotation { round });
        assert_eq!(pending_ids(&state).unwrap(), ["s1", "s2"]);
    }

    #[test]
    fn servers_and_live_nodes_are_waited_for_in_every_step() {
        let mut state = State::default();
        register(&mut state, "n1");
        register(&mut state, "n2");
        assert_eq!(pending_ids(&state), None);
        run(&mut state, Command::BeginRotation { present: vec![1], next: vec![2] });
        assert_eq!(pending_ids(&state).unwrap(), ["n1", "n2", "s1", "s2"]);
        let down = NodeStatusUpdate { id: "n2".into(), status: NodeStatus::Down, message: String::new() };
        run(&mut state, Command::UpdateNodeStatus { updates: vec![down] });
        for round in [state.ca_state().unwrap().round; 3].into_iter().zip(["n1", "s1", "s2"]) {
            run(&mut state, Command::NoteRotation { round: round.0, id: round.1.to_owned() });
        }
        assert!(pending_ids(&state).unwrap().is_empty(), "a node that is down is not waited for");
        register(&mut state, "n2");
        assert_eq!(pending_ids(&state).unwrap(), ["n2"], "a node that returns is waited for again");
        let round = state.ca_state().unwrap().round;
        run(&mut state, Command::AdvanceRotation { round });
        assert_eq!(pending_ids(&state).unwrap(), ["n1", "n2", "s1", "s2"]);
    }
}
