//! Mounts the NFS and CIFS shares of a task's `mount` blocks, once for each allocation.
//!
//! Mounts and unmounts run on threads of their own, because a server that does not respond can block them for minutes.

use super::step::{Cleanup, Hook, Launch, Step, TaskHook};
use crate::{
    events::{Event, send},
    host::Host,
    task::error::LaunchError,
};
use floe_model::{
    AllocId, Value,
    container::network_volume::{NetworkVolume, is_writable, network_mounts},
};
use floe_node::paths::{NodePaths, file_name};
use floe_runtime::Bind;
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use nix::errno::Errno;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::ToSocketAddrs,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// How long one start of a task waits for a share. Then the restart policy applies.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long cleanup waits for unmounts, which then continue in the background.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// A mount in progress. Its result is the share's description, if it was not mounted before.
type Attempt = Shared<BoxFuture<'static, Result<Option<String>, String>>>;

pub(super) struct NetworkVolumes {
    host: Arc<Host>,
    /// The latest attempt for each mount point. Tasks and restarts wait for a running one, so that a share has at most one thread.
    attempts: Mutex<BTreeMap<PathBuf, Attempt>>,
    cleaned_up: CancellationToken,
}

impl NetworkVolumes {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self { host, attempts: Mutex::default(), cleaned_up: CancellationToken::new() }
    }

    fn attempt(&self, share: &NetworkVolume, dir: &Path) -> Attempt {
        let mut attempts = self.attempts.lock();
        if let Some(running) = attempts.get(dir).filter(|attempt| (*attempt).clone().now_or_never().is_none()) {
            return running.clone();
        }
        let (paths, share, point, cleaned_up) = (self.host.paths.clone(), share.clone(), dir.to_owned(), self.cleaned_up.clone());
        let mounted = on_thread(move || {
            let result = mount(&paths, &share, &point);
            // Cleanup does not wait for this thread.
            if cleaned_up.is_cancelled() {
                unmount(&point);
            }
            result
        });
        let attempt = mounted.map(Result::flatten).boxed().shared();
        attempts.insert(dir.to_owned(), attempt.clone());
        attempt
    }
}

impl Step for NetworkVolumes {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            let blocks: Vec<Value> = network_mounts(&draft.task).cloned().collect();
            for block in blocks {
                let destination = draft.env.interpolate(block.get("target").and_then(Value::as_str).unwrap_or_default());
                let share = NetworkVolume::of(&block).and_then(|share| share.interpolate(|text| draft.env.interpolate(text)));
                let share = share.map_err(|reason| format!("config: mount at {destination}: {reason}"))?;
                let source = self.host.paths.shares().join(format!("{}.{}", alloc.id, file_name(&share.describe(share.host()))));
                let timed_out = |_| format!("mount {}: no response for {MOUNT_TIMEOUT:?}; check the server", share.describe(share.host()));
                let mounted = tokio::time::timeout(MOUNT_TIMEOUT, self.attempt(&share, &source)).await.map_err(timed_out).flatten();
                if let Some(description) = mounted.map_err(LaunchError::retryable)? {
                    send(events, Event::DriverMessage(draft.task.name.clone(), format!("Mounted {description}"))).await;
                }
                let (read_only, no_exec) = (!is_writable(&block), share.has_flag("noexec"));
                draft.spec.binds.push(Bind { source, destination: destination.into(), read_only, no_exec, ..Bind::default() });
            }
            Ok(())
        })
    }

    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        self.cleaned_up.cancel();
        let alloc = cleanup.alloc.clone();
        Box::pin(unmount_shares(self.host.paths.shares(), move |owner| *owner == alloc))
    }
}

/// Unmounts the shares that a previous agent left behind, except those of the `live` allocations.
pub(crate) async fn unmount_orphaned_shares(paths: &NodePaths, live: BTreeSet<AllocId>) {
    unmount_shares(paths.shares(), move |owner| !live.contains(owner)).await;
}

async fn unmount_shares(parent: PathBuf, is_wanted: impl Fn(&AllocId) -> bool + Send + 'static) {
    let list = move || {
        let owner = |entry: &fs::DirEntry| AllocId::from(entry.file_name().to_string_lossy().split('.').next().unwrap_or_default());
        // The directory exists only on nodes that have mounted a share.
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        entries.filter(|entry| is_wanted(&owner(entry))).map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let dirs = floe_node::spawn_blocking(list).await.unwrap_or_default();
    let unmounts = futures::future::join_all(dirs.into_iter().map(|dir| on_thread(move || unmount(&dir))));
    match tokio::time::timeout(UNMOUNT_TIMEOUT, unmounts).await.map(|results| results.into_iter().find_map(Result::err)) {
        Ok(None) => {}
        Ok(Some(error)) => tracing::warn!(%error, "failed to unmount a share"),
        Err(_) => tracing::warn!("a share's server does not respond; its unmount continues in the background"),
    }
}

/// Starts `work` on a new thread. Unlike the runtime's blocking threads, it does not delay the agent's exit.
fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BoxFuture<'static, Result<T, String>> {
    let (sender, receiver) = oneshot::channel();
    // The receiver is gone if the caller has timed out.
    let started = std::thread::Builder::new().name("floe-share".to_owned()).spawn(move || drop(sender.send(work()))).map(drop);
    Box::pin(async move {
        started.map_err(|error| format!("start a thread: {error}"))?;
        receiver.await.map_err(|_| "the mount thread panicked".to_owned())
    })
}

fn mount(paths: &NodePaths, share: &NetworkVolume, dir: &Path) -> Result<Option<String>, String> {
    // Below the private mount, the share does not stay in the namespaces of other tasks' shims.
    floe_runtime::make_private_mount(paths.allocs()).map_err(|error| floe_errors::chain(&error))?;
    let create = |dir: &Path| match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(format!("create {}: {error}", dir.display())),
        _ => Ok(()),
    };
    create(&paths.shares())?;
    if floe_runtime::is_share_mounted(dir).map_err(|error| floe_errors::chain(&error))? {
        return Ok(None);
    }
    create(dir)?;
    let unresolved = |cause: String| format!("mount {}: resolve {:?}: {cause}", share.describe(share.host()), share.host());
    let addresses = (share.host(), 0).to_socket_addrs().map_err(|error| unresolved(error.to_string()))?;
    // Prefer IPv4, as Docker does.
    let address = addresses.min_by_key(|address| address.is_ipv6()).ok_or_else(|| unresolved("no address".to_owned()))?.ip().to_string();
    match floe_runtime::mount_share(&share.fs_type, &share.device, dir, &share.flags, &share.mount_data(&address)) {
        Ok(()) => Ok(Some(share.describe(&address))),
        Err(error) => Err(format!("mount {}: {error}; {}", share.describe(&address), advice(&error, &share.fs_type))),
    }
}

fn advice(error: &io::Error, fs_type: &str) -> String {
    match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENODEV) => format!("the node's kernel does not support {fs_type}"),
        Some(Errno::EACCES | Errno::EPERM) => "check the credentials, and that the server exports the share to this node".to_owned(),
        Some(Errno::ENOENT) => "check the path in device".to_owned(),
        Some(Errno::EINVAL | Errno::EPROTONOSUPPORT | Errno::EOPNOTSUPP) => {
            "check vers and the other options, and the node's kernel log".to_owned()
        }
        _ if fs_type == "nfs" => "check the server; NFS 3, the default, also needs nolock unless the node runs rpc.statd".to_owned(),
        _ => "check the server".to_owned(),
    }
}

fn unmount(dir: &Path) {
    if let Err(error) = floe_runtime::unmount_share(dir) {
        tracing::warn!(error = %floe_errors::chain(&error), "failed to unmount a share");
    }
}
