//! Checks that a node offers a group's host volumes. A `per_alloc` volume is looked up by the allocation's index.
//!
//! The state decides whether an allocation may claim an offered volume, because it tracks the volumes created through the API.

use floe_model::{
    Node, TaskGroup,
    ids::alloc_index,
    volume::{HOST_VOLUME, VolumeRequest},
};

/// Why `node` cannot provide the volumes that all allocations of the group share.
pub(super) fn obstacle(group: &TaskGroup, node: &Node) -> Option<String> {
    group.volumes.values().filter(|v| !v.per_alloc).find_map(|v| missing(v, &v.source, node))
}

/// Why `node` cannot provide the `per_alloc` volumes of the allocation with this name.
pub(crate) fn own_obstacle(group: &TaskGroup, alloc: &str, node: &Node) -> Option<String> {
    group.volumes.values().filter(|v| v.per_alloc).find_map(|v| missing(v, &v.source_of(alloc_index(alloc)), node))
}

/// Whether a node that is infeasible for one allocation of the group may be feasible for another.
pub(crate) fn are_own(group: &TaskGroup) -> bool {
    group.volumes.values().any(|v| v.per_alloc || v.sticky) || group.has_csi_volumes()
}

fn missing(request: &VolumeRequest, source: &str, node: &Node) -> Option<String> {
    if request.volume_type != HOST_VOLUME {
        return None;
    }
    match node.host_volumes.get(source) {
        None => Some(format!("missing host volume {source:?}")),
        Some(found) if found.read_only && !request.read_only => Some(format!("missing host volume {source:?} with write access")),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::node::HostVolumeInfo;

    fn asking(per_alloc: bool) -> TaskGroup {
        let request =
            VolumeRequest { volume_type: HOST_VOLUME.to_owned(), source: "data".to_owned(), per_alloc, ..VolumeRequest::default() };
        TaskGroup { volumes: [("v".to_owned(), request)].into(), ..TaskGroup::default() }
    }

    fn having(names: &[&str]) -> Node {
        let volumes = names.iter().map(|n| ((*n).to_owned(), HostVolumeInfo::default()));
        Node { host_volumes: volumes.collect(), ..Node::default() }
    }

    #[test]
    fn an_allocation_finds_the_volume_of_its_index_and_no_other() {
        let (own, node) = (asking(true), having(&["data", "data[1]"]));
        assert_eq!(obstacle(&own, &node), None);
        assert_eq!(own_obstacle(&own, "web.front[1]", &node), None);
        assert_eq!(own_obstacle(&own, "web.front[0]", &node).as_deref(), Some("missing host volume \"data[0]\""));
        assert!(are_own(&own) && !are_own(&asking(false)));
        assert_eq!(own_obstacle(&asking(false), "web.front[0]", &having(&[])), None);
    }

    #[test]
    fn a_volume_that_is_there_and_read_only_is_said_to_be_so() {
        let (mut group, mut node) = (asking(false), having(&["data"]));
        node.host_volumes.values_mut().for_each(|v| v.read_only = true);
        assert_eq!(obstacle(&group, &node).as_deref(), Some("missing host volume \"data\" with write access"));
        group.volumes.values_mut().for_each(|v| v.read_only = true);
        assert_eq!(obstacle(&group, &node), None);
    }
}
