//! What a task is, as the drivers see it: plain data that the agent writes to `task.json` and the shim reads.
//!
//! Nothing here touches the machine; `TaskSpec::validate` refuses what a driver cannot honour instead of ignoring it.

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

/// The longest task id: it names a cgroup, and file names end at 255 bytes.
pub const MAX_ID_BYTES: usize = 128;
/// The longest host name that the kernel takes.
pub const MAX_HOSTNAME_BYTES: usize = 64;
/// Processes and threads that a task may have when the job does not say.
pub const DEFAULT_PIDS: u64 = 4096;
/// The cgroup under which all tasks live when the agent does not say.
pub const DEFAULT_CGROUP_PARENT: &str = "floe.slice";
/// The cgroup of the shims themselves, beside the tasks' cgroups. No task may have this id.
pub const SHIMS_CGROUP: &str = "shims";
/// The user of an `exec` task that names none.
pub const DEFAULT_EXEC_USER: &str = "nobody";
/// Rotated files that may be kept per stream.
pub const MAX_LOG_FILES: u32 = 1000;
/// The first host id of the range that containers get when the agent does not say.
pub const DEFAULT_ID_RANGE_START: u32 = 100_000;
/// Ids in a range: 0 to 65535 exist inside every container.
pub const ID_RANGE_SIZE: u32 = 65_536;
/// The most layers of an image: their mount options have to fit into a page.
pub const MAX_IMAGE_LAYERS: usize = 127;
/// The user of an `image` task when neither the job nor the image names one.
pub const DEFAULT_IMAGE_USER: &str = "0";
/// The most paths of a Nix store that a task may see: each is a mount, and has its place in the small file system below the task's.
pub const MAX_STORE_PATHS: usize = 3000;
/// The most that a task's inclination to be ended for want of memory can be.
pub const MAX_OOM_SCORE_ADJ: u16 = 1000;
/// The size of `/dev/shm` when nobody says another.
pub const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Which driver runs the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Driver {
    /// An isolated process: own namespaces, a read-only view of the host's programs, limits.
    Exec,
    /// A plain host process, with a cgroup so that it can be counted and killed as a whole.
    RawExec,
    /// As `exec`, on the file system of a container image instead of the host's programs.
    Image,
    /// Whatever a driver of the operator's makes of it: a service that the shim speaks with.
    External,
}

/// A task, complete: everything that the shim needs to run it without asking anybody.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskSpec {
    /// Unique on this machine, for instance allocation id and task name. Letters, digits, `.`, `_`, `-`; at most [`MAX_ID_BYTES`].
    pub id: String,
    /// The driver.
    pub driver: Driver,
    /// The program: an absolute path, a path relative to the task's directory (`local/app`), or a name that is looked up in `PATH`.
    pub command: String,
    /// Its arguments, without the program's name.
    pub args: Vec<String>,
    /// The environment, exactly: nothing is added, not even `PATH` or `HOME`.
    pub env: BTreeMap<String, String>,
    /// Where the program starts. `exec`: a path inside the container, default `/`. `raw_exec`: a host path, default the task's directory.
    pub work_dir: Option<PathBuf>,
    /// `name`, `uid`, `name:group` or `uid:gid`. Default: [`DEFAULT_EXEC_USER`] for `exec`, the agent's user for `raw_exec`.
    pub user: Option<String>,
    /// The host name inside the container (`exec` only). Default: the id, cut to [`MAX_HOSTNAME_BYTES`].
    pub hostname: Option<String>,
    /// A network namespace to join, for instance `/run/netns/x`. Default: the host's network.
    pub netns: Option<PathBuf>,
    /// The task's directories on the host.
    pub dirs: TaskDirs,
    /// The folder of [`crate::own_mount`] that `dirs` are in, if it is one: with it, the shim drops all that is mounted there for other tasks.
    #[serde(default)]
    pub allocs_mount: Option<PathBuf>,
    /// Further files and directories to show inside the container (`exec` only).
    pub binds: Vec<Bind>,
    /// Folders of the node (not for `raw_exec`). One whose destination is below another's comes after it.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// What devices bring along (`exec` only).
    #[serde(default)]
    pub devices: DeviceEdits,
    /// Content of `/etc/resolv.conf` inside the container (`exec` only). Default: the host's file.
    pub resolv_conf: Option<String>,
    /// Content of `/etc/hosts` inside the container (`exec` only). Default: the host's file.
    pub hosts: Option<String>,
    /// Limits.
    pub resources: Resources,
    /// Limits of each process (`exec` and `image`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ulimits: Vec<Ulimit>,
    /// Ports below 1024 that a container in the node's network may bind (`exec` and `image`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub low_ports: Vec<u16>,
    /// The cgroup that holds the task's own one; one path component.
    pub cgroup_parent: String,
    /// Where the output goes.
    pub logs: LogSpec,
    /// What the task gets when its shim is told to end (SIGTERM to the shim, as at machine shutdown).
    pub kill_signal: Signal,
    /// Capabilities such as `CAP_NET_BIND_SERVICE` (`exec` only). Default: none.
    pub capabilities: Vec<String>,
    /// Whether set-user-id programs are without effect. Always true in a container that is not privileged; default false for `raw_exec`.
    pub no_new_privs: bool,
    /// The read-only view of the host that an `exec` task gets; entries missing on the host are left out.
    pub host_view: Vec<ViewEntry>,
    /// Paths of a Nix store, which the task sees read-only where they are on the host (`exec` only); at most [`MAX_STORE_PATHS`]. One that is a
    /// link stays one, and leads nowhere if what it names is not here.
    #[serde(default)]
    pub store_paths: Vec<PathBuf>,
    /// The host ids that the container's ids 0 to 65535 stand for (`exec` and `image`).
    pub id_range_start: u32,
    /// What the container shares with the node (`exec` and `image`).
    #[serde(default, skip_serializing_if = "HostNamespaces::is_none")]
    pub host_namespaces: HostNamespaces,
    /// What an `image` task stands on; only such a task has it, and no `host_view`.
    #[serde(default)]
    pub image: Option<ImageRoot>,
    /// Who runs an `external` task, and with what; only such a task has it, and no `command`.
    #[serde(default)]
    pub external: Option<ExternalTask>,
    /// Less common settings of a container.
    #[serde(default, skip_serializing_if = "ContainerOptions::is_default")]
    pub options: ContainerOptions,
}

/// The file system of an `image` task: layers of its image, which nobody changes, and above them what the task writes.
///
/// What older builds wrote beside these fields is passed over: their tasks run on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRoot {
    /// Folders as overlayfs wants them, the lowest first; at most [`MAX_IMAGE_LAYERS`]. Their owners are those that the task sees.
    pub layers: Vec<PathBuf>,
    /// A folder for what the task writes. It is emptied when the task starts.
    pub scratch: PathBuf,
    /// Whether the task may write nowhere but in its directories and tmpfs.
    pub read_only: bool,
    /// The size of `/dev/shm` in bytes.
    pub shm_bytes: u64,
    /// File systems in memory.
    pub tmpfs: Vec<Tmpfs>,
    /// Kernel parameters of the task's own namespaces, as in `net.core.somaxconn`.
    pub sysctls: BTreeMap<String, String>,
    /// Groups that the user belongs to beside its own: names of the image, or numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Whether the task may do what the node's root may: user ids are the node's, it has all capabilities and devices, and no system call is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Whether the program is process 1 itself: it collects orphans, and gets only the signals that it handles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_init: bool,
    /// The directories that the image declares as volumes. They exist and are writable, also with `read_only`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PathBuf>,
}

/// A file system in memory, whose content counts as the task's memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tmpfs {
    /// Where; absolute.
    pub destination: PathBuf,
    /// How large it may become, in bytes; as much as the task's memory allows when it is `None`.
    pub bytes: Option<u64>,
    /// Its permissions.
    pub mode: u32,
}

/// A limit of each process, as `ulimit` sets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ulimit {
    /// Such as `nofile`.
    pub name: String,
    /// Where the process stops.
    pub soft: u64,
    /// As far as it may raise that itself.
    pub hard: u64,
}

/// The task's directories on the host. Inside an `exec` container they are `/alloc`, `/local`, `/secrets` and `/tmp`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskDirs {
    /// Shared by all tasks of the allocation.
    pub alloc: PathBuf,
    /// The task's own.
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

/// A host file or directory inside the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bind {
    /// On the host.
    pub source: PathBuf,
    /// A folder that the source is looked for in as if it were `/`, and made in if it is missing: for folders of the task itself, in which
    /// it may have put links that lead elsewhere.
    #[serde(default)]
    pub below: Option<PathBuf>,
    /// Inside; absolute.
    pub destination: PathBuf,
    /// Whether writes are refused.
    pub read_only: bool,
    /// Whether programs in it cannot be executed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_exec: bool,
    /// Whether later host mounts below the source appear in the task (`rslave`). `read_only` does not apply to them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_node: bool,
    /// Whether a missing host source is created as a directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
}

/// One piece of the read-only view of the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewEntry {
    /// On the host.
    pub host: PathBuf,
    /// Inside; absolute.
    pub container: PathBuf,
}

/// Limits of a task. `raw_exec` tasks are only counted, as the driver has always worked, and kept to their processors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// The share of the processor in MHz: what the task gets when all want more than there is.
    pub cpu_shares: u64,
    /// A hard limit. Default: none.
    pub cpu_quota: Option<CpuQuota>,
    /// What is reserved, and the hard limit unless `memory_max_bytes` is set.
    pub memory_bytes: u64,
    /// The hard limit, not below `memory_bytes`.
    pub memory_max_bytes: Option<u64>,
    /// Processes and threads.
    pub pids: u64,
    /// The processors on which it runs, by the kernel's numbers. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cpus: Vec<u16>,
    /// How much sooner than others the task is ended when the node has no memory left: 0, as others, to [`MAX_OOM_SCORE_ADJ`], first of all.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub oom_score_adj: u16,
}

/// Processor time per period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuQuota {
    /// Microseconds of processor time per period.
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
    /// The task's name.
    pub stem: String,
    /// Files kept per stream, 1 to [`MAX_LOG_FILES`].
    pub max_files: u32,
    /// A file ends before this size in bytes is passed.
    pub max_file_bytes: u64,
    /// Whether the output is thrown away.
    pub disabled: bool,
}

impl LogSpec {
    /// Ten files of ten megabytes per stream.
    pub fn new(dir: impl Into<PathBuf>, stem: impl Into<String>) -> Self {
        Self { dir: dir.into(), stem: stem.into(), max_files: 10, max_file_bytes: 10_000_000, disabled: false }
    }
}

/// Where the task finds its directories: the values of `NOMAD_ALLOC_DIR`, `NOMAD_TASK_DIR` and `NOMAD_SECRETS_DIR`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenDirs {
    /// `NOMAD_ALLOC_DIR`.
    pub alloc: PathBuf,
    /// `NOMAD_TASK_DIR`.
    pub local: PathBuf,
    /// `NOMAD_SECRETS_DIR`.
    pub secrets: PathBuf,
}

/// A specification that no driver can honour.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A field's value is outside its bounds.
    #[error("task {id:?}: {field} {problem}")]
    Invalid {
        /// The task, cut to a printable length.
        id: String,
        /// The field.
        field: &'static str,
        /// What is wrong, and what would be right.
        problem: String,
    },
    /// A field that this driver cannot honour.
    #[error("task {id:?}: {field} is not supported by the raw_exec driver: remove it or use the exec driver")]
    NotForRawExec {
        /// The task.
        id: String,
        /// The field.
        field: &'static str,
    },
}

impl TaskSpec {
    /// A task with every default; the caller changes the public fields it cares about.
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
            id_range_start: DEFAULT_ID_RANGE_START,
            host_namespaces: HostNamespaces::default(),
            image: None,
            external: None,
            options: ContainerOptions::default(),
        }
    }

    /// Whether the task may do what the node's root may, in a container nevertheless.
    pub fn is_privileged(&self) -> bool {
        self.image.as_ref().is_some_and(|image| image.privileged)
    }

    /// Whether the container's user ids are others than the node's.
    pub(crate) fn has_own_users(&self) -> bool {
        !self.is_privileged() && !self.host_namespaces.user
    }

    /// The node's id that the container's root has.
    pub(crate) fn first_id(&self) -> u32 {
        if self.has_own_users() { self.id_range_start } else { 0 }
    }

    /// The directories as the task sees them: inside the container for `exec`, on the host for `raw_exec` and `external`.
    pub fn seen_dirs(&self) -> SeenDirs {
        match self.driver {
            Driver::Exec | Driver::Image => SeenDirs { alloc: "/alloc".into(), local: "/local".into(), secrets: "/secrets".into() },
            Driver::RawExec | Driver::External => {
                SeenDirs { alloc: self.dirs.alloc.clone(), local: self.dirs.local.clone(), secrets: self.dirs.secrets.clone() }
            }
        }
    }

    /// The directory that relative paths start from, as the task sees it.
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

/// What an `exec` task sees of the host: programs and libraries, and the few files of `/etc` that programs need to start.
/// Never `/etc` as a whole, so that keys and configuration of the host stay out of sight.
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

    fn refused(change: impl FnOnce(&mut TaskSpec)) -> String {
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
    fn ids_at_the_bound_and_past_it() {
        let mut at = spec(Driver::Exec);
        at.id = "a".repeat(MAX_ID_BYTES);
        at.validate().unwrap();
        for id in ["", ".", "..", "a/b", "a b", SHIMS_CGROUP, &"a".repeat(MAX_ID_BYTES + 1)] {
            assert!(refused(|spec| spec.id = id.to_owned()).contains(": id "));
        }
    }

    #[test]
    fn numbers_at_their_bounds_and_past_them() {
        let mut at = spec(Driver::Exec);
        at.logs.max_files = MAX_LOG_FILES;
        at.resources.memory_max_bytes = Some(at.resources.memory_bytes);
        at.resources.cpu_quota = Some(CpuQuota { quota_us: 1_000, period_us: 1_000_000 });
        at.id_range_start = ID_RANGE_SIZE;
        at.hostname = Some("h".repeat(MAX_HOSTNAME_BYTES));
        at.validate().unwrap();
        assert!(refused(|spec| spec.logs.max_files = MAX_LOG_FILES + 1).contains("logs"));
        assert!(refused(|spec| spec.logs.max_files = 0).contains("logs"));
        assert!(refused(|spec| spec.resources.memory_max_bytes = Some(spec.resources.memory_bytes - 1)).contains("memory_max_bytes"));
        assert!(refused(|spec| spec.resources.cpu_quota = Some(CpuQuota { quota_us: 999, period_us: 1_000 })).contains("cpu_quota"));
        assert!(refused(|spec| spec.resources.cpu_quota = Some(CpuQuota { quota_us: 1_000, period_us: 1_000_001 })).contains("cpu_quota"));
        assert!(refused(|spec| spec.id_range_start = ID_RANGE_SIZE - 1).contains("id_range_start"));
        assert!(refused(|spec| spec.id_range_start = u32::MAX - ID_RANGE_SIZE + 1).contains("id_range_start"));
        assert!(refused(|spec| spec.hostname = Some("h".repeat(MAX_HOSTNAME_BYTES + 1))).contains("hostname"));
        assert!(refused(|spec| spec.resources.memory_bytes = u64::MAX).contains("memory_bytes"));
    }

    #[test]
    fn destinations_cannot_reach_kernel_interfaces_or_climb() {
        for destination in ["/", "/proc", "/proc/sys", "/sys/fs", "/dev/sda", "relative", "/a/../etc"] {
            let bind = Bind { source: "/srv".into(), destination: destination.into(), ..Bind::default() };
            assert!(refused(|spec| spec.binds.push(bind)).contains("binds"), "{destination}");
        }
    }

    #[test]
    fn paths_of_a_nix_store_have_a_bound_and_are_for_exec_alone() {
        let paths = |n: usize| (0..n).map(|i| PathBuf::from(format!("/nix/store/{i}"))).collect::<Vec<_>>();
        let mut at = spec(Driver::Exec);
        at.store_paths = paths(MAX_STORE_PATHS);
        at.validate().unwrap();
        assert!(refused(|spec| spec.store_paths = paths(MAX_STORE_PATHS + 1)).contains("at most 3000 are allowed"));
        assert!(refused(|spec| spec.store_paths = vec!["/nix/../etc".into()]).contains("store_paths"));
        let mut raw = spec(Driver::RawExec);
        raw.store_paths = paths(1);
        assert!(raw.validate().unwrap_err().to_string().contains("store_paths is not supported by the raw_exec driver"));
    }

    #[test]
    fn environment_and_arguments_are_checked() {
        assert!(refused(|spec| drop(spec.env.insert("A=B".into(), "x".into()))).contains("env"));
        assert!(refused(|spec| drop(spec.env.insert(String::new(), "x".into()))).contains("env"));
        assert!(refused(|spec| spec.args.push("a\0b".into())).contains("command"));
        assert!(refused(|spec| spec.command.clear()).contains("command"));
        assert!(refused(|spec| spec.no_new_privs = false).contains("no_new_privs"));
    }

    #[test]
    fn raw_exec_refuses_what_it_cannot_honour() {
        let mut raw = spec(Driver::RawExec);
        raw.capabilities.push("CAP_KILL".into());
        assert!(raw.validate().unwrap_err().to_string().contains("capabilities is not supported by the raw_exec driver"));
    }

    #[test]
    fn seen_directories_depend_on_the_driver() {
        assert_eq!(spec(Driver::Exec).seen_dirs().local, Path::new("/local"));
        assert_eq!(spec(Driver::RawExec).seen_dirs().local, Path::new("/a/web/local"));
        assert_eq!(spec(Driver::RawExec).task_root(), Path::new("/a/web"));
    }
}
