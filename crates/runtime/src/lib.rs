//! Runs tasks. Provides the drivers `exec` (a container), `image` (a container on an image's layers), `raw_exec` (a plain process) and
//! `external` (delegated to an operator-provided service), along with one small shim process per task, cgroups and log files.
//!
//! Creating a container forks in ways that are only safe in a single-threaded process, so the multi-threaded agent never does it. Instead
//! it re-executes itself as `<exe> shim <dir>`, which must call `shim::main` before any thread exists, and `spawn` forks each shim from
//! that process ([`Zygote`]). The shim is the task's parent, outlives the agent, and records its state in files:
//!
//! | file | writer | content |
//! |---|---|---|
//! | `task.json` | agent | the `TaskSpec` |
//! | `handle.json` | shim | the `TaskHandle` |
//! | `started.json` | shim | `Started`: the task's process |
//! | `exit.json` | shim | `ExitStatus` |
//! | `limit-ooms` | shim | after a kill, how often the task's own limit called the OOM killer |
//! | `driver.json` | shim | the external driver that may hold resources for the task |
//!
//! Invariants: only `shim::main` and a [`Jail`] fork; no process is signalled by a bare PID; every mount lives in a mount namespace that is destroyed
//! with the shim and its container, except the tmpfs directories and shares that the agent requests; this crate knows nothing about jobs, servers or
//! cluster time.

mod allocator;
mod btrfs;
mod cgroup;
mod command;
mod devices;
mod enter;
mod error;
mod external;
mod ids;
mod image_data;
mod jail;
pub mod log_times;
mod logs;
mod mount;
mod mountinfo;
mod namespaces;
mod oom;
mod options;
mod orphans;
mod preflight;
mod process;
mod quota;
mod records;
mod seccomp;
mod secrets;
mod shares;
pub mod shim;
mod signal;
mod socket;
mod spec;
mod storage;
#[cfg(test)]
#[path = "../tests/it/support/swap.rs"]
mod swap;
mod task;
mod user;
mod volumes;
mod zygote;

pub use allocator::Allocator;
pub use btrfs::{create_btrfs_snapshot, delete_btrfs_snapshot};
pub use cgroup::{Cgroup, Hierarchy, Layout, REQUIRED_CONTROLLERS, TaskStats};
pub use devices::{DeviceEdits, DeviceMount, DeviceNode, Hook, NodeType};
pub use enter::{
    EXIT_MESSAGE_BYTES, EnterError, EnterRequest, EnterSession, MAX_ENTER_COMMAND_BYTES, Streams, exit_status, receive_descriptor, resize,
    send_descriptor,
};
pub use error::{SystemError, chain};
pub use external::{DriverError, DriverState, ExternalDriver, ExternalTask, clean_up_external_tasks};
pub use image_data::{changed_files, image_volume_dirs};
pub use jail::{JAILED_VOLUME, Jail};
pub use namespaces::HostNamespaces;
pub use oom::{OomCounts, Reservation};
pub use options::{ContainerOptions, JournalSpec};
pub use orphans::{stop_gracefully, stop_orphans};
pub use preflight::{Problem, image_preflight, preflight};
pub use process::{ProcessId, boot_id};
pub use quota::Project;
pub use records::{ExitStatus, Started, TaskHandle};
pub use secrets::{make_private_mount, make_shared_mount, mount_secrets, remove_private_mount, unmount_secrets};
pub use shares::{is_share_mounted, mount_share, unmount_share};
pub use signal::{Signal, UnknownSignal};
pub use socket::connect;
pub use spec::{
    Bind, CpuQuota, DEFAULT_CGROUP_PARENT, DEFAULT_EXEC_USER, DEFAULT_ID_RANGE_START, DEFAULT_IMAGE_USER, DEFAULT_PIDS, DEFAULT_SHM_BYTES,
    Driver, ID_RANGE_SIZE, ImageRoot, LogSpec, MAX_HOSTNAME_BYTES, MAX_ID_BYTES, MAX_IMAGE_LAYERS, MAX_LOG_FILES, MAX_OOM_SCORE_ADJ,
    MAX_STORE_PATHS, Resources, SHIMS_CGROUP, SpecError, TaskDirs, TaskSpec, Tmpfs, Ulimit, ViewEntry, VisibleDirs, default_host_view,
};
pub use storage::{MountTable, UnmappedPath, unmapped_paths};
pub use task::{Attached, CleanupReport, SignalError, SpawnError, TaskProcess, clear, destroy, destroy_unknown_tasks, reattach, spawn};
pub use user::resolve_ids;
pub use volumes::{Volume, VolumeError, open_volume, open_volume_source};
pub use zygote::Zygote;
