//! The observed state of a machine, and the system that was built for it.

use std::collections::BTreeMap;

/// A NixOS system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct System {
    /// Its store path.
    pub path: String,
    /// The store paths of its kernel, initrd and kernel modules.
    pub boot_parts: Vec<String>,
    /// Its kernel's command line.
    pub kernel_params: String,
    /// The text of its `floe.service`; empty if it has none.
    pub agent_unit: String,
    /// Its `system.switch.inhibitors`. NixOS refuses a live switch between systems that have different values for an inhibitor.
    pub inhibitors: BTreeMap<String, serde_json::Value>,
}

/// The system that a host should run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The system.
    pub system: System,
    /// The size of its kernel and initrd.
    pub boot_bytes: u64,
}

/// The state of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Whether NixOS is installed. An installer or a rescue system does not count.
    pub is_installed: bool,
    /// Whether the agent's data directory holds cluster membership state.
    pub has_joined: bool,
    /// Whether that state is a server's.
    pub has_server_state: bool,
    /// Whether systemd reports the agent as started.
    pub is_agent_active: bool,
    /// The cluster's name in its agent's configuration. Only servers have it.
    pub cluster_name: Option<String>,
    /// The name in its agent's configuration.
    pub agent_name: Option<String>,
    /// The hosts that the agent lets join, with their roles (`server.hosts` in its configuration).
    pub admitted_hosts: BTreeMap<String, String>,
    /// The running system.
    pub current: System,
    /// The system that boots next.
    pub default: System,
    /// The system that was booted.
    pub booted: System,
    /// The number of the generation that boots next.
    pub generation: Option<u64>,
    /// The free space in `/boot`.
    pub boot_free_bytes: Option<u64>,
    /// The system that an earlier run activated, and that is neither confirmed nor rolled back yet.
    pub unconfirmed_system: Option<String>,
    /// Whether an earlier run drained its node and has not made it eligible again.
    pub is_drained: bool,
    /// Whether secrets that the agent reads at startup must be copied to it.
    pub lacks_secrets: bool,
    /// Whether notification secrets must be copied to it. They need no restart.
    pub lacks_notification_secrets: bool,
}

/// Space for the boot loader's own files.
const BOOT_MARGIN_BYTES: u64 = 1 << 20;

impl Facts {
    /// Whether the machine runs `target`, and will boot into it next time.
    pub fn runs(&self, target: &Target) -> bool {
        let path = &target.system.path;
        self.current.path == *path && self.default.path == *path && !self.needs_reboot(target) && self.unconfirmed_system.is_none()
    }

    /// Whether activating `target` requires a reboot.
    pub fn needs_reboot(&self, target: &Target) -> bool {
        let (old, new) = (&self.booted, &target.system);
        old.boot_parts != new.boot_parts || old.kernel_params != new.kernel_params || self.inhibits_switch(target)
    }

    /// Whether NixOS refuses a live switch to `target`.
    pub(super) fn inhibits_switch(&self, target: &Target) -> bool {
        let inhibits = |(name, new)| self.current.inhibitors.get::<String>(name).is_some_and(|old| old != new);
        target.system.inhibitors.iter().any(inhibits)
    }

    /// Whether a switch to `target` restarts the agent, and does not just reload it.
    pub fn restarts_agent(&self, target: &Target) -> bool {
        fn restart_relevant_lines(unit: &str) -> impl Iterator<Item = &str> {
            unit.lines().filter(|line| !line.is_empty() && !line.starts_with("X-Reload-Triggers="))
        }
        !restart_relevant_lines(&self.current.agent_unit).eq(restart_relevant_lines(&target.system.agent_unit))
    }

    /// Whether `target` replaces the floe of a server that has data.
    pub fn upgrades_server(&self, target: &Target) -> bool {
        fn program(unit: &str) -> Option<&str> {
            unit.lines().find_map(|line| line.strip_prefix("ExecStart=")?.split(' ').next())
        }
        self.has_server_state && program(&self.current.agent_unit) != program(&target.system.agent_unit)
    }

    /// The space that `target` needs in `/boot`.
    pub fn boot_bytes_needed(&self, target: &Target) -> u64 {
        BOOT_MARGIN_BYTES + if self.default.boot_parts == target.system.boot_parts { 0 } else { target.boot_bytes }
    }
}
