//! A task's API socket, `secrets/api.sock`. The client accepts connections, and the agent serves them.

use floe_node::files::open_beneath;
use floe_tasks::env::API_SOCKET;
use nix::{fcntl::OFlag, sys::stat::Mode};
use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{FileTypeExt, PermissionsExt},
    },
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{UnixListener, UnixStream},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The maximum number of open connections per task. Further ones wait.
const MAX_CONNECTIONS: usize = 32;
/// The pause after a failed accept, such as when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A connection from a task.
pub struct TaskConnection {
    stream: UnixStream,
    task_ended: CancellationToken,
    _slot: OwnedSemaphorePermit,
}

impl TaskConnection {
    /// Runs `handler` on the connection until it returns or the task ends.
    pub async fn serve<F: Future<Output = ()>>(self, handler: impl FnOnce(UnixStream) -> F) {
        let TaskConnection { stream, task_ended, _slot } = self;
        task_ended.run_until_cancelled(handler(stream)).await;
    }
}

/// Listens in a task's secrets directory until the guard is dropped. Blocks on the file system.
pub(crate) fn listen(secrets: &Path, agent: mpsc::Sender<TaskConnection>) -> io::Result<DropGuard> {
    let (listener, stop) = (bind(secrets)?, CancellationToken::new());
    floe_node::spawn(stop.clone().run_until_cancelled_owned(accept(listener, agent, stop.clone())));
    Ok(stop.drop_guard())
}

/// Binds the socket without following symlinks, because the task owns the directory and may be running.
fn bind(secrets: &Path) -> io::Result<UnixListener> {
    let directory = nix::fcntl::open(secrets, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty())?;
    // Go through the directory's descriptor, because the real path may be too long for a socket address.
    let path = format!("/proc/self/fd/{}/{API_SOCKET}", directory.as_raw_fd());
    // Ignore errors: if an old socket remains, `bind` fails and reports that.
    drop(fs::remove_file(&path));
    let listener = UnixListener::bind(&path)?;
    let socket = File::from(open_beneath(&directory, API_SOCKET.as_ref(), OFlag::O_PATH, Mode::empty())?);
    if !socket.metadata()?.file_type().is_socket() {
        return Err(io::Error::other("the socket was replaced"));
    }
    // Make the socket world-writable. This is safe because only the task's user can enter the directory.
    fs::set_permissions(format!("/proc/self/fd/{}", socket.as_raw_fd()), Permissions::from_mode(0o666))?;
    Ok(listener)
}

async fn accept(listener: UnixListener, agent: mpsc::Sender<TaskConnection>, task_ended: CancellationToken) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => drop(agent.send(TaskConnection { stream, task_ended: task_ended.clone(), _slot: slot }).await),
            Err(error) => {
                tracing::warn!(%error, "failed to accept a task API connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn symlink_is_replaced_and_connections_are_limited() {
        let dir = tempfile::tempdir().unwrap();
        let (target, path) = (dir.path().join("victim"), dir.path().join(API_SOCKET));
        fs::write(&target, "").unwrap();
        let before = fs::metadata(&target).unwrap().permissions();
        std::os::unix::fs::symlink(&target, &path).unwrap();
        let (agent, mut connections) = mpsc::channel(1);
        let _listening = listen(dir.path(), agent).unwrap();
        assert_eq!(fs::metadata(&target).unwrap().permissions(), before);
        let mut open = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            open.push((UnixStream::connect(&path).await.unwrap(), connections.recv().await.unwrap()));
        }
        let _waiting = UnixStream::connect(&path).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(50), connections.recv()).await.is_err());
        open.pop();
        assert!(connections.recv().await.is_some());
    }
}
