//! The interface between an agent's HTTP layer and the node in the same process. The client implements it, so the server does not depend on
//! how tasks are run.

mod checks;
mod error;
mod exec;
mod files;
mod logs;
mod metadata;
mod usage;
mod volumes;

pub use checks::{AllocCheck, AllocChecks};
pub use error::NodeError;
pub use exec::{ExecData, ExecInput, ExecOutput, ExecRequest, ExecResult, MAX_EXEC_FRAME_BYTES, TerminalSize};
pub use files::{AllocFileInfo, FileEvent, FilePath, FilePiece, FileRead, MAX_FOLDER_ENTRIES, MAX_PATH_BYTES};
pub use logs::{LOG_TIMES_HEADER, LogEvent, LogStart, TimedLogChunk};
pub use metadata::{NodeMetadata, NodeMetadataRequest};
pub use usage::{
    AllocResourceUsage, CpuStats, DeviceGroupStats, DeviceStats, HostCpuStats, HostDiskStats, HostMemoryStats, HostStats,
    LogForwarderStats, MemoryStats, ResourceUsage, StatObject, StatValue, TaskResourceUsage,
};

pub use volumes::MadeHostVolume;

use crate::types::PartHealth;
use bytes::Bytes;
use floe_model::{AllocId, HostVolume, NodeId, image_files::ImageFiles, phrase::Phrase};
use futures::{future::BoxFuture, stream::BoxStream};
use std::collections::BTreeMap;

/// The attribute of nodes that take `uid`, `gid` and `exec` in a `tmpfs` entry.
pub const TMPFS_OPTIONS_ATTRIBUTE: &str = "driver.docker.tmpfs_options";

/// The attribute of nodes that had no emulator for other architectures when their agent started.
pub const NATIVE_ONLY_ATTRIBUTE: &str = "driver.docker.native_only";

/// A task's output stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl LogKind {
    /// The name used in file names and queries.
    pub fn as_str(self) -> &'static str {
        match self {
            LogKind::Stdout => "stdout",
            LogKind::Stderr => "stderr",
        }
    }
}

/// A request to read a task's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRequest {
    /// The allocation.
    pub alloc: AllocId,
    /// The task.
    pub task: String,
    /// The output stream.
    pub kind: LogKind,
    /// Keep streaming new output until the reader disconnects or the task's output ends.
    pub follow: bool,
    /// Bytes to skip from the start, or from the end if `from_end` is set.
    pub offset: u64,
    /// Count `offset` back from the end.
    pub from_end: bool,
}

/// A chunk of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPiece {
    /// The log file that contains the chunk.
    pub file: String,
    /// Byte offset of the chunk's end in that file.
    pub offset: u64,
    /// The chunk's bytes.
    pub data: Bytes,
}

/// An operation on running tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskAction {
    /// Restart the tasks in place.
    Restart,
    /// Restart all tasks in lifecycle order, including prestart and poststart tasks that have exited.
    RestartAll,
    /// Send a signal, such as `SIGHUP`.
    Signal(String),
}

/// How long a restart request waits for the old processes to exit. Must stay below the timeout for forwarded requests.
pub const RESTART_WAIT: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// A request to restart or signal tasks; see [`NodeApi::act`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActRequest {
    /// The allocation.
    pub alloc: AllocId,
    /// The task, or `None` for all running tasks.
    pub task: Option<String>,
    /// The operation.
    pub action: TaskAction,
}

/// Why a restart or signal request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActError {
    /// The node does not have the allocation.
    #[error("allocation {0:?} is not on this node")]
    UnknownAlloc(AllocId),
    /// The allocation has no such task.
    #[error("task {task:?} not found in allocation {alloc:?}; its tasks are: {tasks}")]
    UnknownTask {
        /// The allocation.
        alloc: AllocId,
        /// The requested task.
        task: String,
        /// The allocation's tasks.
        tasks: String,
    },
    /// No matching task is running.
    #[error("{0}: nothing was done")]
    NotRunning(String),
    /// Unknown signal.
    #[error("invalid signal {0:?}: name one, such as SIGHUP")]
    InvalidSignal(String),
    /// The signal could not be delivered.
    #[error("signal task {task:?}: {why}")]
    Signal {
        /// The task.
        task: String,
        /// The cause.
        why: String,
    },
}

/// Why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The node does not have the allocation.
    #[error("allocation {0:?} is not on this node")]
    UnknownAlloc(AllocId),
    /// The allocation has no such task.
    #[error("task {task:?} not found in allocation {alloc:?}; its tasks are: {tasks}")]
    UnknownTask {
        /// The allocation.
        alloc: AllocId,
        /// The requested task.
        task: String,
        /// The allocation's tasks.
        tasks: String,
    },
    /// The task has not started.
    #[error("task {task:?} of allocation {alloc:?} has no output yet: {}", Phrase::NotStarted)]
    NotStarted {
        /// The allocation.
        alloc: AllocId,
        /// The task.
        task: String,
    },
    /// The allocation directory was removed; the message gives the reason.
    #[error("no logs: {0}")]
    Collected(String),
    /// An I/O error.
    #[error("read the output of task {task:?}")]
    Io {
        /// The task.
        task: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// Why an allocation's ephemeral disk cannot be fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// The node does not have the allocation.
    #[error("allocation {0:?} is not on this node")]
    UnknownAlloc(AllocId),
    /// The allocation is still running and may write to the disk.
    #[error("allocation {0:?} has not ended on its node")]
    StillRuns(AllocId),
}

/// A file of the binary cache served from the node's Nix store. Store paths are identified by their hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PackageFile {
    /// The store path's metadata (`HASH.narinfo`).
    About(String),
    /// The store path's archive (`HASH.nar`).
    Archive(String),
}

/// A metric sample.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The metric name, such as `nomad_client_uptime`.
    pub name: &'static str,
    /// The help text, including the unit.
    pub help: &'static str,
    /// The labels.
    pub labels: Vec<(&'static str, String)>,
    /// The value.
    pub value: f64,
}

/// One direction of a connection.
pub type ByteStream = BoxStream<'static, std::io::Result<Bytes>>;

/// The read buffer size at both ends of a `floe proxy` connection.
pub const PROXY_CHUNK_BYTES: usize = 64 << 10;
/// How often each end pings an idle `floe proxy` connection.
pub const PROXY_PING_INTERVAL: std::time::Duration = std::time::Duration::from_secs(15);

/// The in-process node.
pub trait NodeApi: Send + Sync + 'static {
    /// The node ID.
    fn node_id(&self) -> NodeId;
    /// The node's health.
    fn health(&self) -> PartHealth;
    /// The node's metrics.
    fn samples(&self) -> Vec<Sample>;
    /// Samples resource usage metrics for the host, and for tasks in the namespaces that `is_visible` accepts.
    fn usage_samples(&self, _is_visible: &dyn Fn(&floe_model::Namespace) -> bool) -> BoxFuture<'static, Vec<Sample>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// Streams a task's log.
    fn logs(&self, request: LogRequest) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError>>;

    /// Streams a task's log with its times, from `start` instead of the request's offset.
    fn timed_logs(
        &self,
        request: LogRequest,
        _start: LogStart,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogEvent, LogError>>, LogError>> {
        Box::pin(std::future::ready(Err(LogError::Io { task: request.task, source: std::io::ErrorKind::Unsupported.into() })))
    }

    /// Streams a terminal allocation's ephemeral disk as an archive.
    fn disk(&self, alloc: AllocId) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, DiskError>>;

    /// Connects to a `connect` service of an allocation and returns the service's output stream. `caller` is the connecting node; it is
    /// `None` only for loopback connections without TLS.
    fn connect(
        &self,
        _caller: Option<NodeId>,
        alloc: AllocId,
        _service: String,
        _input: ByteStream,
    ) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAlloc(alloc))))
    }

    /// Connects to a port of a running allocation for `floe proxy`, and returns its output stream. An error in `input` resets the connection.
    fn proxy(
        &self,
        alloc: AllocId,
        _target: floe_model::service::proxy::ProxyTarget,
        _input: ByteStream,
    ) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAlloc(alloc))))
    }

    /// Streams a file of the binary cache served from the node's Nix store.
    fn package(&self, file: PackageFile) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, NodeError>>;

    /// Whether the node's store or one of its binary caches has the store path with this base name.
    fn can_fetch_package(&self, _name: String) -> BoxFuture<'static, Result<bool, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::NotFound("this node has no Nix store".to_owned()))))
    }

    /// Restarts or signals running tasks. Returns once the operation has started.
    fn act(&self, request: ActRequest) -> BoxFuture<'static, Result<(), ActError>>;

    /// Lists a directory of an allocation, sorted by name.
    fn list_files(&self, dir: FilePath) -> BoxFuture<'static, Result<Vec<AllocFileInfo>, NodeError>>;

    /// Reads the metadata of a file or directory of an allocation.
    fn file_info(&self, file: FilePath) -> BoxFuture<'static, Result<AllocFileInfo, NodeError>>;

    /// Streams a file of an allocation.
    fn read_file(&self, read: FileRead) -> BoxFuture<'static, Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError>>;

    /// The resource usage of an allocation's running tasks.
    fn alloc_usage(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocResourceUsage, NodeError>>;

    /// The latest results of an allocation's checks.
    fn alloc_checks(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocChecks, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAlloc(alloc))))
    }

    /// The host's resource usage.
    fn host_usage(&self) -> BoxFuture<'static, Result<HostStats, NodeError>>;

    /// Runs a command in a task and returns its output stream once it has started. `input` ends when the caller disconnects. The process is
    /// then terminated, as it is when the output stream is dropped.
    fn exec(
        &self,
        request: ExecRequest,
        input: BoxStream<'static, ExecInput>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, ExecOutput>, NodeError>>;

    /// Creates a host volume, or registers an existing directory as one, and makes it available to tasks. Idempotent.
    fn make_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<MadeHostVolume, NodeError>>;

    /// Deletes a host volume. The directory is kept if the volume was registered rather than created. A missing volume is not an error.
    fn remove_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<(), NodeError>>;

    /// Starts a step of a backup, restore or move, or reports on it if it was started before.
    fn run_volume_step(&self, _request: crate::rpc::StepRequest) -> BoxFuture<'static, crate::rpc::StepStatus> {
        Box::pin(std::future::ready(crate::rpc::StepStatus::Failed("this node runs no volume operations".to_owned())))
    }

    /// Lists the files that the allocations' tasks have written into their images' own volumes.
    fn find_image_files(&self, _allocs: Vec<AllocId>) -> BoxFuture<'static, Result<Vec<ImageFiles>, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node runs no images".to_owned()))))
    }

    /// Restarts a task with such files in a new named volume.
    fn keep_image_files(&self, _files: ImageFiles) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node runs no images".to_owned()))))
    }

    /// Serves one session of a move from this node's volume, and returns its output stream.
    fn read_volume(&self, _request: crate::rpc::ReadVolume, _input: ByteStream) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node runs no volume operations".to_owned()))))
    }

    /// Reads the node's usage history, request counts or request log.
    fn read_records(&self, _request: crate::rpc::ReadRecords) -> BoxFuture<'static, Result<crate::rpc::Records, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("it keeps no history".to_owned()))))
    }

    /// Calls a CSI plugin that runs on the node.
    fn call_csi(&self, _call: crate::rpc::CsiCall) -> BoxFuture<'static, Result<crate::rpc::CsiReply, crate::rpc::CsiError>> {
        Box::pin(std::future::ready(Err(crate::rpc::CsiError::refused("this node runs no CSI plugins"))))
    }

    /// Applies `updates` to the node's dynamic metadata and returns the result. A `None` value unsets a key.
    fn metadata(&self, updates: BTreeMap<String, Option<String>>) -> BoxFuture<'static, Result<NodeMetadata, NodeError>>;

    /// Removes the directory of the given terminal allocation, or of all terminal allocations. Returns the number removed.
    fn collect_folders(&self, only: Option<AllocId>) -> BoxFuture<'static, Result<usize, NodeError>>;

    /// Removes the cached images that no task uses. The default is for a node without a cache.
    fn collect_images(&self) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(async { Ok(()) })
    }
}
