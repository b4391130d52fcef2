//! Creates and enters named network namespaces without forking.
//!
//! A thread that enters a namespace must never return to other work, so each such operation runs on its own short-lived thread.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use floe_errors::IfExists;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{NSFS_MAGIC, fstatfs};

use crate::error::KernelError;
use crate::netlink::errno_error;
use crate::route_channel::{Reactor, RouteChannel};

/// The namespace of the calling thread. `/proc/self` would refer to the main thread's.
const THREAD_NETNS: &str = "/proc/thread-self/ns/net";
/// Maximum number of mounts removed from one file. Only other programs stack more than one.
const MAX_STACKED_MOUNTS: usize = 16;

/// A network namespace and a routing socket inside it.
pub(crate) struct Namespace {
    pub(crate) file: File,
    pub(crate) channel: RouteChannel,
}

/// Creates a namespace and bind-mounts it at `path`. Leaves nothing behind on failure.
pub(crate) fn create(path: &Path, reactor: &Reactor) -> Result<Namespace, KernelError> {
    let operation = || format!("create the network namespace {}", path.display());
    File::create_new(path).map_err(|e| KernelError::refused(operation(), e))?;
    let created = on_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|e| errno_error(&operation(), missing_feature(e), e as i32))?;
        mount(Some(THREAD_NETNS), path, None::<&str>, MsFlags::MS_BIND, None::<&str>).map_err(|e| KernelError::refused(operation(), e))?;
        let file = File::open(THREAD_NETNS).map_err(|e| KernelError::refused(operation(), e))?;
        Ok(Namespace { file, channel: RouteChannel::open(reactor)? })
    });
    if created.is_err()
        && let Err(error) = remove(path)
    {
        tracing::warn!(%error, "a namespace that could not be created could not be removed either");
    }
    created
}

/// Opens a named namespace. Returns `None` if the file is missing or is not a namespace, as after a reboot or if the agent was killed
/// halfway through creating it.
pub(crate) fn open(path: &Path, reactor: &Reactor) -> Result<Option<Namespace>, KernelError> {
    let operation = || format!("open the network namespace {}", path.display());
    let Some(file) = File::open(path).if_exists().map_err(|e| KernelError::refused(operation(), e))? else { return Ok(None) };
    let kind = fstatfs(&file).map_err(|e| KernelError::refused(operation(), e))?.filesystem_type();
    if kind != NSFS_MAGIC {
        return Ok(None);
    }
    let channel = on_thread(|| {
        setns(&file, CloneFlags::CLONE_NEWNET).map_err(|e| KernelError::refused(operation(), e))?;
        RouteChannel::open(reactor)
    })?;
    Ok(Some(Namespace { file, channel }))
}

/// Unmounts and removes a namespace's file. The kernel destroys the namespace and its links once no process or socket is left inside. A
/// missing file is not an error.
pub(crate) fn remove(path: &Path) -> Result<(), KernelError> {
    let operation = || format!("remove the network namespace {}", path.display());
    for _ in 0..MAX_STACKED_MOUNTS {
        match umount2(path, MntFlags::MNT_DETACH) {
            Ok(()) => {}
            // Not mounted, or missing.
            Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => break,
            Err(e) => return Err(KernelError::refused(operation(), e)),
        }
    }
    floe_os::remove_file(path).map_err(|e| KernelError::refused(operation(), e))
}

/// Lists the namespace directory; empty if it does not exist.
pub(crate) fn list(directory: &Path) -> Result<Vec<String>, KernelError> {
    let refused = |e| KernelError::refused(format!("list the namespaces in {}", directory.display()), e);
    let Some(entries) = std::fs::read_dir(directory).if_exists().map_err(refused)? else { return Ok(Vec::new()) };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<String> = names.collect::<io::Result<_>>().map_err(refused)?;
    names.sort();
    Ok(names)
}

/// Creates the namespace directory.
pub(crate) fn create_dir(directory: &Path) -> Result<(), KernelError> {
    std::fs::create_dir_all(directory).map_err(|e| KernelError::refused(format!("create the directory {}", directory.display()), e))
}

/// Moves the calling thread into the configured host namespace.
pub(crate) fn enter_host(path: &PathBuf) -> io::Result<()> {
    setns(File::open(path)?, CloneFlags::CLONE_NEWNET).map_err(io::Error::from)
}

fn missing_feature(errno: nix::errno::Errno) -> Option<&'static str> {
    (errno == nix::errno::Errno::EINVAL).then_some("CONFIG_NET_NS")
}

/// Runs `job` on a new thread and waits for it.
pub(crate) fn on_thread<T: Send>(job: impl FnOnce() -> Result<T, KernelError> + Send) -> Result<T, KernelError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("floe-netns".into()).spawn_scoped(scope, job);
        let thread = thread.map_err(|e| KernelError::refused("start a thread for a network namespace", e))?;
        let panicked = |_| KernelError::Malformed { operation: "work in a network namespace".into() };
        thread.join().map_err(panicked).flatten()
    })
}
