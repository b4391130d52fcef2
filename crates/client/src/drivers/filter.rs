//! `client.allow_drivers` and `client.deny_drivers`: the drivers that a node offers to the scheduler.

use floe_model::Node;

/// The names of one container driver. Denying one denies all, or a job could get around the list by using another.
const CONTAINER_DRIVERS: [&str; 3] = ["docker", "podman", "oci"];

/// Limits the drivers that a node offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriverFilter {
    /// If not empty, only these drivers are offered.
    pub allow: Vec<String>,
    /// These drivers are never offered.
    pub deny: Vec<String>,
}

impl DriverFilter {
    fn allows(&self, driver: &str) -> bool {
        // A variant such as `wasm.spin` counts as its driver.
        let driver = driver.split('.').next().unwrap_or(driver);
        let is_alias = |name: &str| CONTAINER_DRIVERS.contains(&name) && CONTAINER_DRIVERS.contains(&driver);
        (self.allow.is_empty() || self.allow.iter().any(|name| name == driver))
            && !self.deny.iter().any(|name| name == driver || is_alias(name))
    }

    /// Marks the other drivers as undetected, and removes their attributes.
    pub(crate) fn apply(&self, node: &mut Node) {
        node.attributes.retain(|key, _| key.strip_prefix("driver.").is_none_or(|driver| self.allows(driver)));
        for (_, info) in node.drivers.iter_mut().filter(|(name, _)| !self.allows(name)) {
            (info.detected, info.healthy) = (false, false);
            "disabled by client.allow_drivers or client.deny_drivers".clone_into(&mut info.health_description);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_wins_and_covers_every_name_of_the_container_driver() {
        let offered = |allow: &[&str], deny: &[&str]| {
            let names = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect();
            let filter = DriverFilter { allow: names(allow), deny: names(deny) };
            ["docker", "exec", "podman", "wasm.spin"].into_iter().filter(|driver| filter.allows(driver)).collect::<Vec<_>>()
        };
        assert_eq!(offered(&["docker", "wasm"], &[]), ["docker", "wasm.spin"]);
        assert_eq!(offered(&[], &["docker"]), ["exec", "wasm.spin"]);
        assert_eq!(offered(&["exec", "wasm"], &["wasm"]), ["exec"]);
    }
}
