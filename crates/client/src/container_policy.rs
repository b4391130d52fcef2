//! The container privileges that a node allows beyond the default sandbox.

use floe_model::{Node, container::requirements};

/// The socket of journald's native protocol.
pub(crate) const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// The privileges that containers may request. Those that a job asks for are published as node attributes, and checked both at placement
/// and when a task starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerPolicy {
    /// The capabilities that image tasks may have, in upper case without `CAP_`; `None` for the default.
    pub image_caps: Option<Vec<String>>,
    /// Like `image_caps`, for `exec`, `java` and `nix` tasks.
    pub exec_caps: Option<Vec<String>>,
    /// Whether `security_opt` may turn off the system call filter and path masking.
    pub unconfined: bool,
    /// Whether `runtime = "nvidia"` may use GPUs without reserving them.
    pub nvidia_runtime: bool,
    /// Whether a job may have the node mount an NFS or CIFS share.
    pub network_volumes: bool,
    /// Whether containers may run 32-bit x86 programs.
    pub programs_32_bit: bool,
    /// Whether image tasks in the node's network may bind privileged ports that their group does not declare.
    pub low_ports: bool,
    /// Whether setuid programs work in image tasks.
    pub setuid: bool,
}

/// Adds what the machine offers to containers.
pub(crate) fn describe_machine(node: &mut Node) {
    let flags = [
        (floe_api::node::TMPFS_OPTIONS_ATTRIBUTE, true),
        (floe_api::node::NATIVE_ONLY_ATTRIBUTE, !has_emulator()),
        (requirements::JOURNALD, std::path::Path::new(JOURNAL_SOCKET).exists()),
    ];
    node.attributes.extend(flags.map(|(name, value)| (name.to_owned(), value.to_string())));
}

/// Whether the kernel hands some ELF programs to an interpreter. Without the directory, it hands over none.
fn has_emulator() -> bool {
    let mut handlers = std::fs::read_dir("/proc/sys/fs/binfmt_misc").into_iter().flatten().flatten();
    handlers.any(|handler| std::fs::read_to_string(handler.path()).is_ok_and(|text| text.contains("magic 7f454c46")))
}
