//! What a group's services need of a node.

use super::Service;
use crate::TaskGroup;

/// Node attribute set by clients that report check statuses.
pub const SERVICE_HEALTH: &str = "floe.service_health";

/// Node attribute set by clients that acknowledge each service catalog update. A stopping service instance waits for these
/// acknowledgements.
pub const ACKNOWLEDGES_CATALOG: &str = "floe.acknowledges_catalog";

/// The services of a group and of its tasks.
pub fn group_services(group: &TaskGroup) -> impl Iterator<Item = &Service> {
    group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services))
}

/// Whether a service or a check uses the allocation's IPv6 address.
pub fn uses_ipv6(group: &TaskGroup) -> bool {
    let mut modes = group_services(group).flat_map(|s| s.checks.iter().map(|check| &check.address_mode).chain([&s.address_mode]));
    modes.any(|mode| mode == "alloc_ipv6")
}
