//! The task specification used by the drivers: plain data that the agent writes to `task.json` and the shim reads.
//!
//! Nothing here touches the host. `TaskSpec::validate` rejects settings that a driver cannot honour instead of ignoring them.

mod validate;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::devices::DeviceEdits;
use crate::external::ExternalTask;
use crate::namespaces::HostNamespaces;
use crate::options::ContainerOptions;
use crate::signal::Signal;
use crate::volumes::Volume;

/// Maximum length of a task ID. It names a cgroup, and file names are limited to 255 bytes.
pub const MAX_ID_BYTES: usize = 128;
/// The kernel's maximum host name length.
pub const MAX_HOSTNAME_BYTES: usize = 64;
/// Default limit on a task's processes and threads.
pub const DEFAULT_PIDS: u64 = 4096;
/// Default parent cgroup of all tasks.
pub const DEFAULT_CGROUP_PARENT: &str = "floe.slice";
/// The shims' own cgroup, a sibling of the task cgroups. No task may have this ID.
pub const SHIMS_CGROUP: &str = "shims";
/// Default user of an `exec` task.
pub const DEFAULT_EXEC_USER: &str = "nobody";
/// Maximum number of rotated files per stream.
pub const MAX_LOG_FILES: u32 = 1000;
/// Default first host ID of the containers' ID range.
pub const DEFAULT_ID_RANGE_START: u32 = 100_000;
/// Size of an ID range: IDs 0 to 65535 exist in every container.
pub const ID_RANGE_SIZE: u32 = 65_536;
/// Maximum number of image layers. Their mount options must fit into one page.
pub const MAX_IMAGE_LAYERS: usize = 127;
/// The user of an `image` task when neither the job nor the image names one.
pub const DEFAULT_IMAGE_USER: &str = "0";
/// Maximum number of Nix store paths per task. Each is a mount and needs a mount point in the task's small root tmpfs.
pub const MAX_STORE_PATHS: usize = 3000;
/// The only path in `/dev` at which a job may mount a directory.
pub(crate) const SHM_DIR: &str = "/dev/shm";
/// Maximum `oom_score_adj`.
pub const MAX_OOM_SCORE_ADJ: u16 = 1000;
/// Default size of `/dev/shm`.
pub const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Which driver runs the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Driver {
    /// An isolated process with its own namespaces, resource limits and a read-only view of the host's programs.
    Exec,
    /// A plain host process, with a cgroup for accounting and for killing it as a whole.
    RawExec,
    /// Like `exec`, but on a container image's file system instead of the host's programs.
    Image,
    /// Delegated to an operator-provided driver service, which the shim calls.
    External,
}

/// Everything the shim needs to run a task on its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskSpec {
    /// Unique on this host, for instance the allocation ID and task name. Letters, digits, `.`, `_` and `-`; at most [`MAX_ID_BYTES`].
    pub id: String,
    /// The driver.
    pub driver: Driver,
    /// The program: an absolute path, a path relative to the task's directory (`local/app`), or a name that is looked up in `PATH`.
    pub command: String,
    /// Arguments, without the program's name.
    pub args: Vec<String>,
    /// The complete environment: not even `PATH` is added. Only `image` tasks get defaults, for `HOME` and `HOSTNAME`.
    pub env: BTreeMap<String, String>,
    /// Working directory. For `exec`, a path in the container, default `/`. For `raw_exec`, a host path, default the task directory.
    pub work_dir: Option<PathBuf>,
    /// `name`, `uid`, `name:group` or `uid:gid`. Default: [`DEFAULT_EXEC_USER`] for `exec`, the agent's user for `raw_exec`.
    pub user: Option<String>,
    /// The host name inside the container (not for `raw_exec`). Default: the ID, truncated to [`MAX_HOSTNAME_BYTES`].
    pub hostname: Option<String>,
    /// A network namespace to join, for instance `/run/netns/x`. Default: the host's network.
    pub netns: Option<PathBuf>,
    /// The task's directories on the host.
    pub dirs: TaskDirs,
    /// The [`crate::make_private_mount`] directory that contains `dirs`, if any. The shim unmounts it to drop the mounts of other tasks.
    #[serde(default)]
    pub allocs_mount: Option<PathBuf>,
    /// Additional files and directories to mount in the container (`exec` and `image`).
    pub binds: Vec<Bind>,
    /// Host volumes (not for `raw_exec`). A volume whose destination is below another's is mounted after it.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// Container edits that the task's devices require (`exec` and `image`).
    #[serde(default)]
    pub devices: DeviceEdits,
    /// Content of `/etc/resolv.conf` inside the container (not for `raw_exec`). Default: the host's file.
    pub resolv_conf: Option<String>,
    /// Content of `/etc/hosts` inside the container (not for `raw_exec`). Default: the host's file.
    pub hosts: Option<String>,
    /// Resource limits.
    pub resources: Resources,
    /// Per-process limits (`exec` and `image`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ulimits: Vec<Ulimit>,
    /// Ports below 1024 that a container in the node's network may bind (`exec` and `image`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub low_ports: Vec<u16>,
    /// Parent of the task's cgroup; a single path component.
    pub cgroup_parent: String,
    /// Log file settings.
    pub logs: LogSpec,
    /// Signal sent to the task when its shim receives SIGTERM, as at host shutdown.
    pub kill_signal: Signal,
    /// Capabilities such as `CAP_NET_BIND_SERVICE` (`exec` and `image`). Default: none.
    pub capabilities: Vec<String>,
    /// Whether setuid programs have no effect. Only an `image` task that is privileged or has its own user namespace may turn it off;
    /// default false for `raw_exec`.
    pub no_new_privs: bool,
    /// The read-only view of the host that an `exec` task gets. Entries missing on the host are skipped.
    pub host_view: Vec<ViewEntry>,
    /// Nix store paths, mounted read-only at their host paths (`exec` only); at most [`MAX_STORE_PATHS`]. A symlink stays a symlink, and
    /// dangles unless its target is listed too.
    #[serde(default)]
    pub store_paths: Vec<PathBuf>,
    /// Where the content of a store path is, if that is not the path itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub store_sources: BTreeMap<PathBuf, PathBuf>,
    /// First host ID of the range that container IDs 0 to 65535 map to (`exec` and `image`).
    pub id_range_start: u32,
    /// Namespaces shared with the host (`exec` and `image`).
    #[serde(default, skip_serializing_if = "HostNamespaces::is_none")]
    pub host_namespaces: HostNamespaces,
    /// The root file system. Only `image` tasks have this, and they have no `host_view`.
    #[serde(default)]
    pub image: Option<ImageRoot>,
    /// The driver and its configuration. Only `external` tasks have this, and they have no `command`.
    #[serde(default)]
    pub external: Option<ExternalTask>,
    /// Less common settings of a container.
    #[serde(default, skip_serializing_if = "ContainerOptions::is_default")]
    pub options: ContainerOptions,
}

/// The file system of an `image` task: immutable image layers below a writable layer.
///
/// Unknown fields are ignored, so that tasks started by older builds keep running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRoot {
    /// Layer directories in overlayfs format, lowest first; at most [`MAX_IMAGE_LAYERS`]. Their on-disk owners are the ones that the task
    /// sees.
    pub layers: Vec<PathBuf>,
    /// Directory for the writable layer. It is emptied when the task starts, except for `volumes` and named volumes in it.
    pub scratch: PathBuf,
    /// Whether the root is read-only, leaving only the task's directories and tmpfs mounts writable.
    pub read_only: bool,
    /// The size of `/dev/shm` in bytes.
    pub shm_bytes: u64,
    /// tmpfs mounts.
    pub tmpfs: Vec<Tmpfs>,
    /// Sysctls of the task's own namespaces, such as `net.core.somaxconn`.
    pub sysctls: BTreeMap<String, String>,
    /// Supplementary groups, as numbers or as names defined in the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Whether the task has full host root privileges: host user IDs, all capabilities and devices, and no seccomp filter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Whether the program itself runs as PID 1. It then reaps orphans, and receives only the signals that it handles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_init: bool,
    /// The directories that the image declares as volumes. They exist and are writable, even with `read_only`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PathBuf>,
}

/// A tmpfs mount. Its content counts towards the task's memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tmpfs {
    /// Absolute path in the container.
    pub destination: PathBuf,
    /// Size limit in bytes. With `None`, only the task's memory limit applies.
    pub bytes: Option<u64>,
    /// Permission bits.
    pub mode: u32,
}

/// A per-process resource limit, as set by `ulimit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ulimit {
    /// Resource name, such as `nofile`.
    pub name: String,
    /// Soft limit.
    pub soft: u64,
    /// Hard limit.
    pub hard: u64,
}

/// The task's directories on the host. Inside an `exec` container they are `/alloc`, `/local`, `/secrets` and `/tmp`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskDirs {
    /// Shared by all tasks of the allocation.
    pub alloc: PathBuf,
    /// Private to the task.
    pub local: PathBuf,
    /// The task's secrets; a tmpfs that the agent mounted.
    pub secrets: PathBuf,
    /// The task's `/tmp`.
    pub tmp: PathBuf,
}

impl TaskDirs {
    /// The task directory, which contains `local`, `secrets` and `tmp`.
    pub(crate) fn task(&self) -> &Path {
        self.local.parent().unwrap_or(&self.local)
    }
}

/// A bind mount of a host file or directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bind {
    /// Path on the host.
    pub source: PathBuf,
    /// If set, a base directory in which `source` is resolved as if the base were `/`, and created if it is missing. Used for the task's
    /// own directories, where the task may have placed symlinks that point outside.
    #[serde(default)]
    pub below: Option<PathBuf>,
    /// Absolute path in the container.
    pub destination: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether the mount is `noexec`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_exec: bool,
    /// Whether later host mounts below the source appear in the task (`rslave`). `read_only` does not apply to them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_node: bool,
    /// Whether a missing host source is created as a directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
}

/// One entry of the read-only host view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewEntry {
    /// Path on the host.
    pub host: PathBuf,
    /// Absolute path in the container.
    pub container: PathBuf,
}

/// A task's resource limits. `raw_exec` tasks only get accounting and CPU pinning, as is traditional for that driver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// CPU share in MHz, which applies under contention.
    pub cpu_shares: u64,
    /// Hard CPU limit. Default: none.
    pub cpu_quota: Option<CpuQuota>,
    /// Reserved memory, which is also the hard limit unless `memory_max_bytes` is set.
    pub memory_bytes: u64,
    /// The hard limit, not below `memory_bytes`.
    pub memory_max_bytes: Option<u64>,
    /// Maximum number of processes and threads.
    pub pids: u64,
    /// The CPUs that the task may run on, by kernel number. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cpus: Vec<u16>,
    /// OOM killer preference when the host runs out of memory, from 0 (neutral) to [`MAX_OOM_SCORE_ADJ`] (killed first).
    /// A task that can exceed its reservation may get a higher one; see `crate::oom`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub oom_score_adj: u16,
}

/// CPU time allowed per period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuQuota {
    /// Microseconds of CPU time per period.
    pub quota_us: u64,
    /// The period in microseconds, 1,000 to 1,000,000.
    pub period_us: u64,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            cpu_shares: 100,
            cpu_quota: None,
            memory_bytes: 300 << 20,
            memory_max_bytes: None,
            pids: DEFAULT_PIDS,
            cpus: Vec::new(),
            oom_score_adj: 0,
        }
    }
}

/// Where a task's output goes: `<dir>/<stem>.stdout.N` and `<dir>/<stem>.stderr.N`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogSpec {
    /// The directory.
    pub dir: PathBuf,
    /// File name prefix: the task's name.
    pub stem: String,
    /// Files kept per stream, 1 to [`MAX_LOG_FILES`].
    pub max_files: u32,
    /// Maximum size of a file, in bytes.
    pub max_file_bytes: u64,
    /// Whether the output is discarded.
    pub disabled: bool,
}

impl LogSpec {
    /// Ten files of ten megabytes per stream.
    pub fn new(dir: impl Into<PathBuf>, stem: impl Into<String>) -> Self {
        Self { dir: dir.into(), stem: stem.into(), max_files: 10, max_file_bytes: 10_000_000, disabled: false }
    }
}

/// The task's directories as it sees them: the values of `NOMAD_ALLOC_DIR`, `NOMAD_TASK_DIR` and `NOMAD_SECRETS_DIR`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisibleDirs {
    /// `NOMAD_ALLOC_DIR`.
    pub alloc: PathBuf,
    /// `NOMAD_TASK_DIR`.
    pub local: PathBuf,
    /// `NOMAD_SECRETS_DIR`.
    pub secrets: PathBuf,
}

/// An invalid task specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A field's value is outside its bounds.
    #[error("task {id:?}: {field} {problem}")]
    Invalid {
        /// Task ID, truncated for display.
        id: String,
        /// Field name.
        field: &'static str,
        /// What is wrong, and what is allowed.
        problem: String,
    },
    /// A field that `raw_exec` does not support.
    #[error("task {id:?}: {field} is not supported by the raw_exec driver: remove it or use the exec driver")]
    NotForRawExec {
        /// Task ID.
        id: String,
        /// Field name.
        field: &'static str,
    },
}

impl TaskSpec {
    /// Creates a spec with default settings, which the caller adjusts through the public fields.
    pub fn new(id: impl Into<String>, driver: Driver, command: impl Into<String>, dirs: TaskDirs, logs: LogSpec) -> Self {
        Self {
            id: id.into(),
            driver,
            command: command.into(),
            args: Vec::new(),
            env: BTreeMap::new(),
            work_dir: None,
            user: None,
            hostname: None,
            netns: None,
            dirs,
            allocs_mount: None,
            binds: Vec::new(),
            volumes: Vec::new(),
            devices: DeviceEdits::default(),
            resolv_conf: None,
            hosts: None,
            resources: Resources::default(),
            ulimits: Vec::new(),
            low_ports: Vec::new(),
            cgroup_parent: DEFAULT_CGROUP_PARENT.to_owned(),
            logs,
            kill_signal: Signal::INTERRUPT,
            capabilities: Vec::new(),
            no_new_privs: driver != Driver::RawExec,
            host_view: if driver == Driver::Image { Vec::new() } else { default_host_view() },
            store_paths: Vec::new(),
            store_sources: BTreeMap::new(),
            id_range_start: DEFAULT_ID_RANGE_START,
            host_namespaces: HostNamespaces::default(),
            image: None,
            external: None,
            options: ContainerOptions::default(),
        }
    }

    /// Whether the container has full host root privileges.
    pub fn is_privileged(&self) -> bool {
        self.image.as_ref().is_some_and(|image| image.privileged)
    }

    /// Whether the container has its own user namespace.
    pub fn has_user_namespace(&self) -> bool {
        !self.is_privileged() && !self.host_namespaces.user
    }

    /// Whether the task runs under the seccomp allowlist.
    pub(crate) fn is_filtered(&self) -> bool {
        matches!(self.driver, Driver::Exec | Driver::Image) && !self.is_privileged() && !self.options.no_seccomp
    }

    /// Whether the seccomp filter lets 32-bit programs run.
    pub(crate) fn runs_32_bit(&self) -> bool {
        self.options.allow_32_bit && cfg!(target_arch = "x86_64")
    }

    /// Whether the shim handles the task's `bind` calls.
    pub(crate) fn brokers_binds(&self) -> bool {
        let has_capability = !self.has_user_namespace() && self.capabilities.iter().any(|name| name.ends_with("NET_BIND_SERVICE"));
        let is_restricted = self.netns.is_none() && !self.is_privileged() && !has_capability;
        !self.options.moved_ports.is_empty() || (is_restricted && (!self.low_ports.is_empty() || self.options.reports_denied_ports))
    }

    /// Whether a bind mount or volume replaces the task's own shared memory directory.
    pub(crate) fn mounts_shm(&self) -> bool {
        let mut destinations = self.binds.iter().map(|bind| &bind.destination).chain(self.volumes.iter().map(|volume| &volume.destination));
        destinations.any(|path| path == std::path::Path::new(SHM_DIR))
    }

    /// The host ID of the container's root user.
    pub(crate) fn host_root_id(&self) -> u32 {
        if self.has_user_namespace() { self.id_range_start } else { 0 }
    }

    /// The directories as the task sees them: inside the container for `exec`, on the host for `raw_exec` and `external`.
    pub fn visible_dirs(&self) -> VisibleDirs {
        match self.driver {
            Driver::Exec | Driver::Image => VisibleDirs { alloc: "/alloc".into(), local: "/local".into(), secrets: "/secrets".into() },
            Driver::RawExec | Driver::External => {
                VisibleDirs { alloc: self.dirs.alloc.clone(), local: self.dirs.local.clone(), secrets: self.dirs.secrets.clone() }
            }
        }
    }

    /// The base directory for relative paths, as the task sees it.
    pub fn task_root(&self) -> PathBuf {
        match self.driver {
            Driver::Exec => PathBuf::from("/"),
            Driver::Image => self.work_dir.clone().unwrap_or_else(|| PathBuf::from("/")),
            Driver::RawExec | Driver::External => self.dirs.task().to_owned(),
        }
    }

    /// The cgroup of the task, relative to the hierarchy's root.
    pub fn cgroup(&self) -> PathBuf {
        Path::new(&self.cgroup_parent).join(&self.id)
    }
}

/// The default host view of an `exec` task: programs, libraries, and the few files in `/etc` that programs need to start. It never includes
/// all of `/etc`, so the host's keys and configuration stay hidden.
pub fn default_host_view() -> Vec<ViewEntry> {
    const PATHS: &[&str] = &[
        "/bin",
        "/sbin",
        "/lib",
        "/lib32",
        "/lib64",
        "/usr",
        "/nix/store",
        "/run/current-system",
        "/run/resolvconf",
        "/run/systemd/resolve",
        "/etc/alternatives",
        "/etc/ca-certificates",
        "/etc/group",
        "/etc/ld.so.cache",
        "/etc/localtime",
        "/etc/nsswitch.conf",
        "/etc/os-release",
        "/etc/passwd",
        "/etc/pki/ca-trust",
        "/etc/pki/tls/certs",
        "/etc/protocols",
        "/etc/services",
        "/etc/ssl/certs",
        "/etc/ssl/openssl.cnf",
        "/etc/static/pki/tls/certs",
        "/etc/static/ssl/certs",
    ];
    PATHS.iter().map(|path| ViewEntry { host: path.into(), container: path.into() }).collect()
}

#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(n: &u16) -> bool {
    *n == 0
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn spec(driver: Driver) -> TaskSpec {
        let dirs =
            TaskDirs { alloc: "/a/alloc".into(), local: "/a/web/local".into(), secrets: "/a/web/secrets".into(), tmp: "/a/web/tmp".into() };
        TaskSpec::new("a1-web", driver, "/bin/true", dirs, LogSpec::new("/a/alloc/logs", "web"))
    }

    fn error_for(change: impl FnOnce(&mut TaskSpec)) -> String {
        let mut spec = spec(Driver::Exec);
        change(&mut spec);
        spec.validate().unwrap_err().to_string()
    }

    #[test]
    fn defaults_are_valid_and_survive_json() {
        for driver in [Driver::Exec, Driver::RawExec] {
            let spec = spec(driver);
            spec.validate().unwrap();
            assert_eq!(serde_json::from_str::<TaskSpec>(&serde_json::to_string(&spec).unwrap()).unwrap(), spec);
        }
    }

    #[test]
    fn records_without_mount_options_or_image_volumes_round_trip() {
        let bind = r#"{"source":"/a","below":null,"destination":"/b","read_only":true}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Bind>(bind).unwrap()).unwrap(), bind);
        let image = r#"{"layers":["/l"],"scratch":"/s","read_only":false,"shm_bytes":1,"tmpfs":[],"sysctls":{}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ImageRoot>(image).unwrap()).unwrap(), image);
    }

    #[test]
    fn options_may_be_missing_or_unknown() {
        assert_eq!(serde_json::from_str::<ContainerOptions>(r#"{"later":1}"#).unwrap(), ContainerOptions::default());
        assert!(!serde_json::to_string(&ContainerOptions::default()).unwrap().contains("tmpfs"));
    }

    #[test]
    fn id_limits_are_enforced() {
        let mut at_limit = spec(Driver::Exec);
        at_limit.id = "a".repeat(MAX_ID_BYTES);
        at_limit.validate().unwrap();
        for id in ["", ".", "..", "a/b", "a b", SHIMS_CGROUP, &"a".repeat(MAX_ID_BYTES + 1)] {
            assert!(error_for(|spec| spec.id = id.to_owned()).contains(": id "));
        }
    }

    #[test]
    fn numeric_limits_are_enforced() {
        let mut at_limit = spec(Driver::Exec);
        at_limit.logs.max_files = MAX_LOG_FILES;
        at_limit.resources.memory_max_bytes = Some(at_limit.resources.memory_bytes);
        at_limit.resources.cpu_quota = Some(CpuQuota { quota_us: 1_000, period_us: 1_000_000 });
        at_limit.id_range_start = ID_RANGE_SIZE;
        at_limit.hostname = Some("h".repeat(MAX_HOSTNAME_BYTES));
        at_limit.validate().unwrap();
        assert!(error_for(|spec| spec.logs.max_files = MAX_LOG_FILES + 1).contains("logs"));
        assert!(error_for(|spec| spec.logs.max_files = 0).contains("logs"));
        assert!(error_for(|spec| spec.resources.memory_max_bytes = Some(spec.resources.memory_bytes - 1)).contains("memory_max_bytes"));
        assert!(error_for(|spec| spec.resources.cpu_quota = Some(CpuQuota { quota_us: 999, period_us: 1_000 })).contains("cpu_quota"));
        assert!(
            error_for(|spec| spec.resources.cpu_quota = Some(CpuQuota { quota_us: 1_000, period_us: 1_000_001 })).contains("cpu_quota")
        );
        assert!(error_for(|spec| spec.id_range_start = ID_RANGE_SIZE - 1).contains("id_range_start"));
        assert!(error_for(|spec| spec.id_range_start = u32::MAX - ID_RANGE_SIZE + 1).contains("id_range_start"));
        assert!(error_for(|spec| spec.hostname = Some("h".repeat(MAX_HOSTNAME_BYTES + 1))).contains("hostname"));
        assert!(error_for(|spec| spec.resources.memory_bytes = u64::MAX).contains("memory_bytes"));
    }

    #[test]
    fn reserved_and_escaping_destinations_are_rejected() {
        for destination in ["/", "/proc", "/proc/sys", "/sys/fs", "/dev/sda", "relative", "/a/../etc"] {
            let bind = Bind { source: "/srv".into(), destination: destination.into(), ..Bind::default() };
            assert!(error_for(|spec| spec.binds.push(bind)).contains("binds"), "{destination}");
        }
    }

    #[test]
    fn store_paths_are_limited_and_exec_only() {
        let paths = |n: usize| (0..n).map(|i| PathBuf::from(format!("/nix/store/{i}"))).collect::<Vec<_>>();
        let mut at_limit = spec(Driver::Exec);
        at_limit.store_paths = paths(MAX_STORE_PATHS);
        at_limit.validate().unwrap();
        assert!(error_for(|spec| spec.store_paths = paths(MAX_STORE_PATHS + 1)).contains("at most 3000 are allowed"));
        assert!(error_for(|spec| spec.store_paths = vec!["/nix/../etc".into()]).contains("store_paths"));
        let mut raw = spec(Driver::RawExec);
        raw.store_paths = paths(1);
        assert!(raw.validate().unwrap_err().to_string().contains("store_paths is not supported by the raw_exec driver"));
    }

    #[test]
    fn store_sources_are_stored_only_if_set() {
        let stored = serde_json::to_string(&spec(Driver::Exec)).unwrap();
        assert!(!stored.contains("store_sources"), "{stored}");
        assert!(serde_json::from_str::<TaskSpec>(&stored).unwrap().store_sources.is_empty());
    }

    #[test]
    fn environment_and_arguments_are_checked() {
        assert!(error_for(|spec| drop(spec.env.insert("A=B".into(), "x".into()))).contains("env"));
        assert!(error_for(|spec| drop(spec.env.insert(String::new(), "x".into()))).contains("env"));
        assert!(error_for(|spec| spec.args.push("a\0b".into())).contains("command"));
        assert!(error_for(|spec| spec.command.clear()).contains("command"));
        assert!(error_for(|spec| spec.no_new_privs = false).contains("no_new_privs"));
    }

    #[test]
    fn raw_exec_rejects_unsupported_fields() {
        let mut raw = spec(Driver::RawExec);
        raw.capabilities.push("CAP_KILL".into());
        assert!(raw.validate().unwrap_err().to_string().contains("capabilities is not supported by the raw_exec driver"));
    }

    #[test]
    fn visible_dirs_depend_on_the_driver() {
        assert_eq!(spec(Driver::Exec).visible_dirs().local, Path::new("/local"));
        assert_eq!(spec(Driver::RawExec).visible_dirs().local, Path::new("/a/web/local"));
        assert_eq!(spec(Driver::RawExec).task_root(), Path::new("/a/web"));
    }
}
