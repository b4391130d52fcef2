//! Detects service settings that older servers and clients would ignore.

pub use crate::deprecated::service_requirements::*;

use super::{PROVIDER_CONSUL, Service, ServiceCheck};
use crate::TaskGroup;

/// Node attribute set by clients that report check statuses and support every feature that [`version_13_feature`] can return.
pub const SERVICE_HEALTH: &str = "floe.service_health";

/// Node attribute set by clients that acknowledge each service catalog update. A stopping service instance waits for these
/// acknowledgements.
pub const ACKNOWLEDGES_CATALOG: &str = "floe.acknowledges_catalog";

/// The services of a group and of its tasks.
pub fn group_services(group: &TaskGroup) -> impl Iterator<Item = &Service> {
    group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services))
}

/// Names the first setting in the group's services that requires both cluster version 13 and a version 13 client.
pub fn version_13_feature(group: &TaskGroup) -> Option<&'static str> {
    group_services(group).find_map(|service| service_feature(service).or_else(|| service.checks.iter().find_map(check_feature)))
}

/// Whether a service or a check uses the allocation's IPv6 address.
pub fn uses_ipv6(group: &TaskGroup) -> bool {
    let mut modes = group_services(group).flat_map(|s| s.checks.iter().map(|check| &check.address_mode).chain([&s.address_mode]));
    modes.any(|mode| mode == "alloc_ipv6")
}

fn service_feature(s: &Service) -> Option<&'static str> {
    first_used([
        (s.provider == PROVIDER_CONSUL, "service provider \"consul\""),
        (!s.meta.is_empty() || !s.canary_meta.is_empty(), "service meta"),
        (!s.tagged_addresses.is_empty(), "service tagged_addresses"),
        (s.connect.is_some(), "connect"),
        (!s.hostnames.is_empty(), "service hostnames"),
        (s.weights.is_some(), "service weights"),
        (is_version_13_mode(&s.address_mode), "this service address_mode"),
    ])
}

fn check_feature(c: &ServiceCheck) -> Option<&'static str> {
    first_used([
        (c.check_type == "grpc", "a grpc check"),
        (c.check_type == "script", "a script check"),
        (c.protocol == "https", "an https check"),
        (is_version_13_mode(&c.address_mode), "this check address_mode"),
        (!c.initial_status.is_empty(), "check initial_status"),
        (c.success_before_passing != 0 || c.failures_before_critical != 0 || c.failures_before_warning != 0, "a check threshold"),
        (c.on_update.starts_with("ignore"), "check on_update"),
    ])
}

fn is_version_13_mode(mode: &str) -> bool {
    matches!(mode, "driver" | "alloc_ipv6")
}

fn first_used<const N: usize>(features: [(bool, &'static str); N]) -> Option<&'static str> {
    features.into_iter().find_map(|(is_used, name)| is_used.then_some(name))
}
