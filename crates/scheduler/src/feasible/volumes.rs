//! Checks that a node offers a group's host volumes. A `per_alloc` volume is looked up by the allocation's index.
//!
//! The state decides whether an allocation may claim an offered volume, because it tracks the volumes created through the API.

use floe_model::{
    Node, TaskGroup,
    ids::alloc_index,
    volume::{HOST_VOLUME, VolumeRequest},
    volume_operation::VolumeHold,
};

/// Why `node` cannot provide the volumes that all allocations of the group share.
pub(super) fn filter_reason(group: &TaskGroup, node: &Node) -> Option<String> {
    group.volumes.values().filter(|v| !v.per_alloc).find_map(|v| missing_volume(v, &v.source, node))
}

/// Why `node` cannot provide the `per_alloc` volumes of the allocation with this name.
pub(crate) fn per_alloc_filter_reason(group: &TaskGroup, alloc: &str, node: &Node) -> Option<String> {
    group.volumes.values().filter(|v| v.per_alloc).find_map(|v| missing_volume(v, &v.source_of(alloc_index(alloc)), node))
}

/// The filter reason of a node on which `hold` blocks an allocation.
pub(crate) fn hold_reason(hold: &VolumeHold) -> String {
    format!("missing volume access ({hold})")
}

/// Whether a node that is infeasible for one allocation of the group may be feasible for another.
pub(crate) fn vary_per_alloc(group: &TaskGroup) -> bool {
    group.volumes.values().any(|v| v.per_alloc || v.sticky) || group.has_csi_volumes()
}

fn missing_volume(request: &VolumeRequest, source: &str, node: &Node) -> Option<String> {
    if request.volume_type != HOST_VOLUME {
        return None;
    }
    match node.host_volumes.get(source) {
        None => Some(format!("missing host volume {source:?}")),
        Some(volume) if volume.read_only && !request.read_only => Some(format!("missing host volume {source:?} with write access")),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::node::HostVolumeInfo;

    fn group_with_volume(per_alloc: bool) -> TaskGroup {
        let request =
            VolumeRequest { volume_type: HOST_VOLUME.to_owned(), source: "data".to_owned(), per_alloc, ..VolumeRequest::default() };
        TaskGroup { volumes: [("v".to_owned(), request)].into(), ..TaskGroup::default() }
    }

    fn node_with_volumes(names: &[&str]) -> Node {
        let volumes = names.iter().map(|n| ((*n).to_owned(), HostVolumeInfo::default()));
        Node { host_volumes: volumes.collect(), ..Node::default() }
    }

    #[test]
    fn per_alloc_volume_is_matched_by_index() {
        let (per_alloc, node) = (group_with_volume(true), node_with_volumes(&["data", "data[1]"]));
        assert_eq!(filter_reason(&per_alloc, &node), None);
        assert_eq!(per_alloc_filter_reason(&per_alloc, "web.front[1]", &node), None);
        assert_eq!(per_alloc_filter_reason(&per_alloc, "web.front[0]", &node).as_deref(), Some("missing host volume \"data[0]\""));
        assert!(vary_per_alloc(&per_alloc) && !vary_per_alloc(&group_with_volume(false)));
        assert_eq!(per_alloc_filter_reason(&group_with_volume(false), "web.front[0]", &node_with_volumes(&[])), None);
    }

    #[test]
    fn read_only_volume_is_reported_as_not_writable() {
        let (mut group, mut node) = (group_with_volume(false), node_with_volumes(&["data"]));
        node.host_volumes.values_mut().for_each(|v| v.read_only = true);
        assert_eq!(filter_reason(&group, &node).as_deref(), Some("missing host volume \"data\" with write access"));
        group.volumes.values_mut().for_each(|v| v.read_only = true);
        assert_eq!(filter_reason(&group, &node), None);
    }
}
