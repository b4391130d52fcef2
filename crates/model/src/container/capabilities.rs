//! Resolves a task's `cap_add` and `cap_drop` against the node's allow-list of Linux capabilities.

use crate::task::{DEFAULT_CAPABILITIES, HOST_USER_CAPABILITIES, capability_name};
use std::collections::BTreeSet;

const ALL: &str = "ALL";
/// Allowed by default, but of no use in a user namespace.
const INEFFECTIVE_DEFAULTS: [&str; 3] = ["AUDIT_WRITE", "MKNOD", "NET_BIND_SERVICE"];
/// The Linux capabilities that are not allowed by default.
const RESTRICTED: &str = "AUDIT_CONTROL AUDIT_READ BLOCK_SUSPEND BPF CHECKPOINT_RESTORE DAC_READ_SEARCH IPC_LOCK IPC_OWNER LEASE \
    LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE NET_ADMIN NET_BROADCAST NET_RAW PERFMON SYSLOG SYS_ADMIN SYS_BOOT SYS_MODULE SYS_NICE \
    SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";

fn known() -> impl Iterator<Item = &'static str> {
    DEFAULT_CAPABILITIES.into_iter().chain(INEFFECTIVE_DEFAULTS).chain(RESTRICTED.split(' '))
}

/// Whether `name` is a Linux capability or `all`, in any spelling.
pub fn is_known(name: &str) -> bool {
    let name = capability_name(name);
    name == ALL || known().any(|known| known == name)
}

/// Whether a node must list the capability in `allow_caps`.
pub fn is_restricted(name: &str) -> bool {
    let name = capability_name(name);
    RESTRICTED.split(' ').any(|restricted| restricted == name)
}

/// The capabilities that a task requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    add: BTreeSet<String>,
    drop: BTreeSet<String>,
    host_users: bool,
}

/// The capabilities that a task is granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The capabilities, without `CAP_`.
    pub names: Vec<String>,
    /// Whether the task runs in the host's user namespace, the only one in which the kernel honours restricted capabilities.
    pub host_users: bool,
}

impl Request {
    /// `host_users` is whether the job sets `userns_mode = "host"`.
    pub fn new<S: AsRef<str>>(add: &[S], drop: &[S], host_users: bool) -> Self {
        let set = |names: &[S]| names.iter().map(|name| capability_name(name.as_ref())).collect();
        Self { add: set(add), drop: set(drop), host_users }
    }

    /// The first added capability that is not in the allow-list. An `allowed` of `None` means the default allow-list.
    pub fn first_denied(&self, allowed: Option<&str>) -> Option<&str> {
        self.add.iter().map(String::as_str).find(|name| *name != ALL && !(is_known(name) && self.allows(allowed, name)))
    }

    fn allows(&self, allowed: Option<&str>, name: &str) -> bool {
        match allowed {
            Some(list) => list.split(',').any(|entry| entry == name || entry == ALL),
            None => !is_restricted(name) || (self.host_users && HOST_USER_CAPABILITIES.contains(&name)),
        }
    }

    /// Computes the granted capabilities: the default set, minus `cap_drop`, plus `cap_add`, limited to the comma-separated list `allowed`.
    pub fn grant(&self, allowed: Option<&str>) -> Grant {
        let is_implied = |name: &str| (DEFAULT_CAPABILITIES.contains(&name) || self.add.contains(ALL)) && !self.drop.contains(name);
        let is_wanted = |name: &str| self.add.contains(name) || (is_implied(name) && !self.drop.contains(ALL));
        let mut names: Vec<&str> = known().filter(|name| is_wanted(name) && self.allows(allowed, name)).collect();
        // SYS_PTRACE does not need the host's user namespace: a task can trace its own processes without it.
        let host_users = self.host_users || names.iter().any(|name| is_restricted(name) && *name != "SYS_PTRACE");
        // Never grant MKNOD: in the host's user namespace it would give access to the node's disks.
        names.retain(|name| !INEFFECTIVE_DEFAULTS.contains(name) || (host_users && *name == "NET_BIND_SERVICE"));
        Grant { names: names.into_iter().map(str::to_owned).collect(), host_users }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allow_list_bounds_added_and_default_capabilities() {
        let vpn = Request::new(&["cap_net_admin"], &[], false);
        assert_eq!((vpn.first_denied(None), vpn.first_denied(Some("ALL"))), (Some("NET_ADMIN"), None));
        assert_eq!(vpn.grant(Some("KILL,NET_ADMIN")), Grant { names: vec!["KILL".into(), "NET_ADMIN".into()], host_users: true });
        assert_eq!(Request::default().grant(Some("ALL")).names, DEFAULT_CAPABILITIES);
        assert_eq!(Request::new(&["chown", "net_bind_service"], &["all"], false).grant(None).names, ["CHOWN"]);
        assert_eq!(Request::new(&["all"], &[], false).grant(None), Request::default().grant(None));
        assert!(!Request::new(&["sys_ptrace"], &[], false).grant(Some("ALL")).host_users);
        assert_eq!(known().count(), 41);
    }

    #[test]
    fn host_userns_allows_extra_capabilities_but_never_mknod() {
        let names = Request::new(&["all", "mknod"], &[], true).grant(None).names;
        assert!(names.join(" ").ends_with("SYS_CHROOT NET_BIND_SERVICE IPC_LOCK NET_ADMIN NET_RAW SYS_NICE"), "{names:?}");
        assert_eq!(Request::new(&["sys_admin"], &[], true).first_denied(None), Some("SYS_ADMIN"));
    }
}
