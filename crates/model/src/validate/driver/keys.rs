//! The `config` keys of each built-in driver.

/// The type of a `config` value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    TextList,
    Integer,
    Flag,
    /// A number, or a string such as "64m".
    Size,
    TextMap,
    /// A map from labels to port numbers, which may be given as strings.
    Ports,
    /// A block, or a list of blocks.
    Blocks,
    /// Blocks, or strings such as "/dev/dri:/dev/dri:rw".
    Devices,
}

const EXEC: &[(&str, Kind)] = &[
    ("command", Kind::Text),
    ("args", Kind::TextList),
    ("work_dir", Kind::Text),
    ("pid_mode", Kind::Text),
    ("ipc_mode", Kind::Text),
    ("ulimit", Kind::TextMap),
    ("cpu_hard_limit", Kind::Flag),
    ("cpu_cfs_period", Kind::Integer),
    ("oom_score_adj", Kind::Integer),
    ("cap_add", Kind::TextList),
    ("cap_drop", Kind::TextList),
];

const RAW_EXEC: &[(&str, Kind)] = &[
    ("command", Kind::Text),
    ("args", Kind::TextList),
    ("work_dir", Kind::Text),
    ("cgroup_v2_override", Kind::Text),
    ("cgroup_v1_override", Kind::TextMap),
    ("oom_score_adj", Kind::Integer),
    ("denied_envvars", Kind::TextList),
];

/// The `java` driver: the keys of `exec`, with a JVM program instead of a command.
const JAVA: &[(&str, Kind)] = &[
    ("jar_path", Kind::Text),
    ("class", Kind::Text),
    ("class_path", Kind::Text),
    ("jvm_options", Kind::TextList),
    ("args", Kind::TextList),
    ("work_dir", Kind::Text),
    ("pid_mode", Kind::Text),
    ("ipc_mode", Kind::Text),
    ("ulimit", Kind::TextMap),
    ("cpu_hard_limit", Kind::Flag),
    ("cpu_cfs_period", Kind::Integer),
    ("oom_score_adj", Kind::Integer),
    ("cap_add", Kind::TextList),
    ("cap_drop", Kind::TextList),
];

/// The driver `wasm`.
const WASM: &[(&str, Kind)] = &[
    ("module", Kind::Text),
    ("http_port", Kind::Text),
    ("image", Kind::Text),
    ("auth", Kind::Blocks),
    ("force_pull", Kind::Flag),
    ("image_pull_timeout", Kind::Text),
    ("args", Kind::TextList),
    ("options", Kind::TextList),
];

/// The driver `wasm.spin`.
const SPIN: &[(&str, Kind)] = &[("app", Kind::Text), ("http_port", Kind::Text), ("options", Kind::TextList)];

/// The driver `qemu`.
const QEMU: &[(&str, Kind)] = &[
    ("image_path", Kind::Text),
    ("accelerator", Kind::Text),
    ("drive_interface", Kind::Text),
    ("machine_type", Kind::Text),
    ("emulator", Kind::Text),
    ("args", Kind::TextList),
    ("port_map", Kind::Ports),
    ("graceful_shutdown", Kind::Flag),
    ("guest_agent", Kind::Flag),
];
/// Valid values of the `qemu` driver's `accelerator`.
pub(super) const ACCELERATORS: &[&str] = &["tcg", "kvm"];
/// Valid values of the `qemu` driver's `drive_interface`.
pub(super) const DRIVE_INTERFACES: &[&str] = &["ide", "scsi", "sd", "mtd", "floppy", "pflash", "virtio", "none"];

/// The `nix` driver. Key names follow the community Nix drivers for Nomad; keys that only some of them have are listed so that they can be
/// rejected with advice.
const NIX: &[(&str, Kind)] = &[
    ("packages", Kind::TextList),
    ("command", Kind::Text),
    ("args", Kind::TextList),
    ("work_dir", Kind::Text),
    ("fetch_timeout", Kind::Text),
    ("closure", Kind::Text),
    ("mount", Kind::Blocks),
    ("nixpkgs", Kind::Text),
    ("bind", Kind::Blocks),
    ("bind_read_only", Kind::Blocks),
    ("pid_mode", Kind::Text),
    ("ipc_mode", Kind::Text),
    ("ulimit", Kind::TextMap),
    ("cpu_hard_limit", Kind::Flag),
    ("cpu_cfs_period", Kind::Integer),
    ("oom_score_adj", Kind::Integer),
    ("cap_add", Kind::TextList),
    ("cap_drop", Kind::TextList),
];

/// The drivers that run container images. Each has its own key names for the same settings.
pub(super) const IMAGE_DRIVERS: [&str; 3] = ["docker", "podman", "oci"];

/// The keys of all image drivers combined. `support` decides which of them floe supports.
const IMAGE: &[(&str, Kind)] = &[
    ("image", Kind::Text),
    ("command", Kind::Text),
    ("args", Kind::TextList),
    ("entrypoint", Kind::TextList),
    ("work_dir", Kind::Text),
    ("working_dir", Kind::Text),
    ("hostname", Kind::Text),
    ("labels", Kind::TextMap),
    ("readonly_rootfs", Kind::Flag),
    ("cap_add", Kind::TextList),
    ("cap_drop", Kind::TextList),
    ("ulimit", Kind::TextMap),
    ("shm_size", Kind::Size),
    ("sysctl", Kind::TextMap),
    ("tmpfs", Kind::TextList),
    ("volumes", Kind::TextList),
    ("mount", Kind::Blocks),
    ("mounts", Kind::Blocks),
    ("dns", Kind::TextList),
    ("dns_servers", Kind::TextList),
    ("dns_search_domains", Kind::TextList),
    ("dns_options", Kind::TextList),
    ("extra_hosts", Kind::TextList),
    ("ports", Kind::TextList),
    ("auth", Kind::Blocks),
    ("auth_soft_fail", Kind::Flag),
    ("image_pull_timeout", Kind::Text),
    ("force_pull", Kind::Flag),
    ("network_mode", Kind::Text),
    ("privileged", Kind::Flag),
    ("init", Kind::Flag),
    ("init_path", Kind::Text),
    ("interactive", Kind::Flag),
    ("tty", Kind::Flag),
    ("load", Kind::Text),
    ("logging", Kind::Blocks),
    ("devices", Kind::Devices),
    ("apparmor_profile", Kind::Text),
    ("arch", Kind::Text),
    ("advertise_ipv6_address", Kind::Flag),
    ("cgroupns", Kind::Text),
    ("compose", Kind::Blocks),
    ("container_exists_attempts", Kind::Integer),
    ("cpu_cfs_period", Kind::Integer),
    ("cpu_hard_limit", Kind::Flag),
    ("cpuset_cpus", Kind::Text),
    ("group_add", Kind::TextList),
    ("healthchecks", Kind::Blocks),
    ("ipc_mode", Kind::Text),
    ("ipv4_address", Kind::Text),
    ("ipv6_address", Kind::Text),
    ("isolation", Kind::Text),
    ("mac_address", Kind::Text),
    ("memory_hard_limit", Kind::Integer),
    ("memory_reservation", Kind::Size),
    ("memory_swap", Kind::Size),
    ("memory_swappiness", Kind::Integer),
    ("network_aliases", Kind::TextList),
    ("oom_score_adj", Kind::Integer),
    ("os", Kind::Text),
    ("pid_mode", Kind::Text),
    ("pids_limit", Kind::Integer),
    ("port_map", Kind::Blocks),
    ("runtime", Kind::Text),
    ("security_opt", Kind::TextList),
    ("selinux_opts", Kind::TextList),
    ("socket", Kind::Text),
    ("static_ips", Kind::TextList),
    ("static_mac", Kind::Text),
    ("storage_opt", Kind::TextMap),
    ("userns", Kind::Text),
    ("userns_mode", Kind::Text),
    ("uts_mode", Kind::Text),
    ("variant", Kind::Text),
    ("volume_driver", Kind::Text),
];

/// The keys of a driver; `None` for an external driver, which validates them itself.
pub(super) fn for_driver(driver: &str) -> Option<&'static [(&'static str, Kind)]> {
    Some(match driver {
        "exec" => EXEC,
        "raw_exec" => RAW_EXEC,
        "nix" => NIX,
        "java" => JAVA,
        "qemu" => QEMU,
        "wasm" => WASM,
        "wasm.spin" => SPIN,
        driver if IMAGE_DRIVERS.contains(&driver) => IMAGE,
        _ => return None,
    })
}
