//! What an agent's HTTP layer asks of the node that runs in the same process. The client part implements it; the server part never knows
//! how tasks are run.

mod checks;
mod error;
mod exec;
mod files;
mod metadata;
mod usage;
mod volumes;

pub use checks::{AllocCheck, AllocChecks};
pub use error::NodeError;
pub use exec::{ExecData, ExecInput, ExecOutput, ExecRequest, ExecResult, MAX_EXEC_FRAME_BYTES, TerminalSize};
pub use files::{AllocFileInfo, FileEvent, FilePath, FilePiece, FileRead, MAX_FOLDER_ENTRIES, MAX_PATH_BYTES};
pub use metadata::{NodeMetadata, NodeMetadataRequest};
pub use usage::{
    AllocResourceUsage, CpuStats, DeviceGroupStats, DeviceStats, HostCpuStats, HostDiskStats, HostMemoryStats, HostStats,
    LogForwarderStats, MemoryStats, ResourceUsage, StatObject, StatValue, TaskResourceUsage,
};

pub use volumes::MadeHostVolume;

use crate::types::PartHealth;
use bytes::Bytes;
use floe_model::{AllocId, HostVolume, NodeId};
use futures::{future::BoxFuture, stream::BoxStream};
use std::collections::BTreeMap;

/// Which of a task's two outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl LogKind {
    /// As it stands in file names and queries.
    pub fn as_str(self) -> &'static str {
        match self {
            LogKind::Stdout => "stdout",
            LogKind::Stderr => "stderr",
        }
    }
}

/// Which part of a task's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRequest {
    /// The allocation.
    pub alloc: AllocId,
    /// The task.
    pub task: String,
    /// Which output.
    pub kind: LogKind,
    /// Go on with what is written later, until the reader leaves or the task's output ends.
    pub follow: bool,
    /// Bytes to skip, counted from the beginning, or from the end when `from_end`.
    pub offset: u64,
    /// Count `offset` back from the end.
    pub from_end: bool,
}

/// A piece of output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPiece {
    /// The file that it stands in.
    pub file: String,
    /// Where in that file the piece ends, in bytes.
    pub offset: u64,
    /// The piece.
    pub data: Bytes,
}

/// What somebody wants of tasks that run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskAction {
    /// Start them anew, in place.
    Restart,
    /// Start all of them anew in their order, also prestart and poststart tasks that have ended.
    RestartAll,
    /// Send them this signal, such as `SIGHUP`.
    Signal(String),
}

/// How long a restart request waits for the old processes to exit. It is below the timeout of a forwarded request.
pub const RESTART_WAIT: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// See [`NodeApi::act`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActRequest {
    /// The allocation.
    pub alloc: AllocId,
    /// The task; all that run when there is none.
    pub task: Option<String>,
    /// What is wanted.
    pub action: TaskAction,
}

/// What was not done.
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
        /// The task that was asked for.
        task: String,
        /// The tasks that there are.
        tasks: String,
    },
    /// There is nobody to hear it.
    #[error("{0}: nothing was done")]
    NotRunning(String),
    /// No such signal.
    #[error("invalid signal {0:?}: name one, such as SIGHUP")]
    InvalidSignal(String),
    /// The process is not to be reached.
    #[error("signal task {task:?}: {why}")]
    Signal {
        /// The task.
        task: String,
        /// Why.
        why: String,
    },
}

/// Output that cannot be read.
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
        /// The task that was asked for.
        task: String,
        /// The tasks that there are.
        tasks: String,
    },
    /// The task has not started.
    #[error("task {task:?} of allocation {alloc:?} has no output yet: it has not started")]
    NotStarted {
        /// The allocation.
        alloc: AllocId,
        /// The task.
        task: String,
    },
    /// The allocation's directory is gone; the text says why.
    #[error("no logs: {0}")]
    Collected(String),
    /// The disk says no.
    #[error("read the output of task {task:?}")]
    Io {
        /// The task.
        task: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
}

/// What an allocation kept cannot be had.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// The node does not have the allocation.
    #[error("allocation {0:?} is not on this node")]
    UnknownAlloc(AllocId),
    /// Somebody may still write it.
    #[error("allocation {0:?} has not ended on its node")]
    StillRuns(AllocId),
}

/// A file of the binary cache that the node's Nix store is. Paths are named by the hash that their names begin with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PackageFile {
    /// What is known of a path (`HASH.narinfo`).
    About(String),
    /// The path as an archive (`HASH.nar`).
    Archive(String),
}

/// A figure for monitoring.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Its name, for example `nomad_client_uptime`.
    pub name: &'static str,
    /// What it says, with its unit.
    pub help: &'static str,
    /// What tells it from others of the name.
    pub labels: Vec<(&'static str, String)>,
    /// The value.
    pub value: f64,
}

/// One direction of a connection.
pub type ByteStream = BoxStream<'static, std::io::Result<Bytes>>;

/// The node in the same process.
pub trait NodeApi: Send + Sync + 'static {
    /// Its id.
    fn node_id(&self) -> NodeId;
    /// Whether it is well.
    fn health(&self) -> PartHealth;
    /// Figures for monitoring.
    fn samples(&self) -> Vec<Sample>;
    /// Measures the host, and the tasks of the namespaces that `is_visible` accepts.
    fn usage_samples(&self, _is_visible: &dyn Fn(&floe_model::Namespace) -> bool) -> BoxFuture<'static, Vec<Sample>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// A task's output, as it comes.
    fn logs(&self, request: LogRequest) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError>>;

    /// What an allocation that has ended kept, as an archive.
    fn disk(&self, alloc: AllocId) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, DiskError>>;

    /// Connects to a `connect` service of an allocation, and returns what it sends. `caller` is `None` only without TLS, on loopback.
    fn connect(
        &self,
        _caller: Option<NodeId>,
        alloc: AllocId,
        _service: String,
        _input: ByteStream,
    ) -> BoxFuture<'static, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAlloc(alloc))))
    }

    /// A file of the binary cache that the node's Nix store is.
    fn package(&self, wanted: PackageFile) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, NodeError>>;

    /// Does something to tasks that run; returns when it was begun.
    fn act(&self, request: ActRequest) -> BoxFuture<'static, Result<(), ActError>>;

    /// What is in a folder of an allocation, by name.
    fn list_files(&self, folder: FilePath) -> BoxFuture<'static, Result<Vec<AllocFileInfo>, NodeError>>;

    /// What is known of a file or folder of an allocation.
    fn file_info(&self, file: FilePath) -> BoxFuture<'static, Result<AllocFileInfo, NodeError>>;

    /// A file of an allocation, as it comes.
    fn read_file(&self, read: FileRead) -> BoxFuture<'static, Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError>>;

    /// What the tasks of an allocation use that run.
    fn alloc_usage(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocResourceUsage, NodeError>>;

    /// The latest results of an allocation's checks.
    fn alloc_checks(&self, alloc: AllocId) -> BoxFuture<'static, Result<AllocChecks, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAlloc(alloc))))
    }

    /// What the machine uses.
    fn host_usage(&self) -> BoxFuture<'static, Result<HostStats, NodeError>>;

    /// Runs a program beside a task's; gives its output once it runs. `input` is what its user sends, and ends when they leave: then the program is
    /// ended, as when nobody reads its output.
    fn exec(
        &self,
        request: ExecRequest,
        input: BoxStream<'static, ExecInput>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, ExecOutput>, NodeError>>;

    /// Makes a host volume, or takes the folder that it names, and offers it to tasks. Asked again it does the same.
    fn make_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<MadeHostVolume, NodeError>>;

    /// Removes a host volume; of one that was registered the folder stays. It is no fault if there is none.
    fn remove_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<(), NodeError>>;

    /// Calls a CSI plugin that runs on the node.
    fn call_csi(&self, _call: crate::rpc::CsiCall) -> BoxFuture<'static, Result<crate::rpc::CsiReply, crate::rpc::CsiError>> {
        Box::pin(std::future::ready(Err(crate::rpc::CsiError::refused("this node runs no CSI plugins"))))
    }

    /// What jobs see of the node as its meta, once `more` is said of it, too; `None` takes a key back.
    fn metadata(&self, more: BTreeMap<String, Option<String>>) -> BoxFuture<'static, Result<NodeMetadata, NodeError>>;

    /// Removes the folders of this allocation, which must have ended, or of all that have; gives how many there were.
    fn collect_folders(&self, only: Option<AllocId>) -> BoxFuture<'static, Result<usize, NodeError>>;
}
