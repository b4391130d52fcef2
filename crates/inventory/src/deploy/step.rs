//! The steps of a deployment.

use serde::Serialize;
use std::fmt;

/// The activation of a new system on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Activation {
    /// The host.
    pub host: String,
    /// Its agent's ID; `None` if it has not joined yet.
    #[serde(rename = "ID")]
    pub id: Option<String>,
    /// Whether its allocations are migrated first.
    pub drain: bool,
    /// Whether the host reboots into the new system instead of switching to it live.
    pub reboot: bool,
    /// Whether its agent restarts.
    pub restarts_agent: bool,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "Do", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum Step {
    /// Erase the machine's disks and install NixOS.
    Install {
        /// The host.
        host: String,
    },
    /// Activate the new system, and roll back unless the host becomes healthy.
    Activate(Activation),
    /// Give a server of a cluster without a leader its secrets and the new system, and restart its agent.
    Repair {
        /// The host.
        host: String,
        /// Whether the new system cannot be activated without a reboot.
        reboot: bool,
    },
    /// Wait until a new host is a healthy member.
    Join {
        /// The host.
        host: String,
    },
    /// Restore the scheduling eligibility of a node that an interrupted run left drained.
    Undrain {
        /// The host.
        host: String,
        /// The node ID.
        #[serde(rename = "ID")]
        id: String,
    },
    /// Remove a member permanently.
    Remove {
        /// Its agent's name.
        host: String,
        /// Its agent's ID.
        #[serde(rename = "ID")]
        id: String,
        /// Whether it is a Raft member.
        is_server: bool,
        /// Whether its allocations are migrated first.
        drain: bool,
    },
    /// Raise the cluster version, if the servers support a higher one.
    Finalize,
    /// Submit the cluster's declared jobs, and wait for them.
    Jobs,
}

impl Step {
    /// The host that the step affects.
    pub fn host(&self) -> Option<&str> {
        match self {
            Step::Activate(Activation { host, .. })
            | Step::Install { host }
            | Step::Repair { host, .. }
            | Step::Join { host }
            | Step::Undrain { host, .. }
            | Step::Remove { host, .. } => Some(host),
            Step::Finalize | Step::Jobs => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = |drain: bool| if drain { "drain, " } else { "" };
        match self {
            Step::Install { host } => write!(f, "{host}: ERASE its disks and install NixOS"),
            Step::Activate(Activation { host, drain, reboot: true, .. }) => {
                write!(f, "{host}: {}reboot into the new generation", prefix(*drain))
            }
            Step::Activate(Activation { host, drain, id, restarts_agent, .. }) => {
                let agent = if *restarts_agent && id.is_some() { " (the agent restarts)" } else { "" };
                write!(f, "{host}: {}switch to the new generation{agent}", prefix(*drain))
            }
            Step::Repair { host, reboot } => {
                let action = if *reboot { "reboot into" } else { "restart the agent on" };
                write!(f, "{host}: copy missing secrets, {action} the new generation")
            }
            Step::Join { host } => write!(f, "{host}: join the cluster"),
            Step::Undrain { host, .. } => write!(f, "{host}: make the node eligible again"),
            Step::Remove { host, id, is_server, drain } => {
                let role = if *is_server { "server" } else { "client" };
                write!(f, "{host}: {}remove {role} {}", prefix(*drain), floe_model::ids::short(id))
            }
            Step::Finalize => f.write_str("finalize the upgrade of floe, after which an earlier floe version may not start"),
            Step::Jobs => f.write_str("submit the declared jobs"),
        }
    }
}
