//! The standby: a process that serves DNS queries while no agent runs.
//!
//! | phase | ends when |
//! |---|---|
//! | Holds the sockets and sleeps. | The agent kills it, or closes its end of the control socket. |
//! | Serves from the catalog's journal. | The next agent has taken the sockets and sends [`QUIT`], or no task is left. |

use super::{Context, MoveRequest, serve::Server, sockets::Sockets};
use crate::journal;
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    process::Child,
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// The standby runs as `floe dns-standby DIR`.
pub const STANDBY_COMMAND: &str = "dns-standby";
const QUIT: &[u8] = b"q";
const CONTEXT_FILE: &str = "dns.json";
/// How long an agent waits for an earlier standby's sockets.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a serving standby checks for tasks, and the delay before an exited standby is replaced.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a standby serves the host when no task is left.
const HOST_GRACE: Duration = Duration::from_secs(60);
/// How long a standby waits for a stopped Caddy to start again.
const CADDY_GRACE: Duration = Duration::from_secs(30);

/// The standby's socket path. It goes through a descriptor, because the data directory's path may be too long for a socket.
fn socket_path(dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}/standby.sock", dir.as_raw_fd()).into()
}

/// Loads the context that the last agent saved for its standby.
pub(super) fn saved_context(dir: &Path) -> io::Result<Context> {
    Ok(serde_json::from_slice(&fs::read(dir.join(CONTEXT_FILE))?)?)
}

/// The standby of an earlier agent.
pub(super) struct PreviousStandby(UnixStream);

impl PreviousStandby {
    /// Receives the sockets of a running standby, if there is one. The standby keeps serving until it is told to quit.
    pub(super) fn connect(dir: &Path) -> Option<(Self, Sockets)> {
        let dir = File::open(dir).ok()?;
        let stream = floe_runtime::connect(&socket_path(&dir), HANDOVER_TIMEOUT).ok()?;
        stream.set_read_timeout(Some(HANDOVER_TIMEOUT)).ok()?;
        let sockets = Sockets::receive(&stream).ok()?;
        Some((Self(stream), sockets))
    }
}

/// Keeps a standby running while tasks or the host depend on the server.
pub(super) struct Supervisor<'a> {
    sockets: &'a Sockets,
    dir: PathBuf,
    exe: PathBuf,
    standby: Option<(Child, UnixStream)>,
    saved: Vec<u8>,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(sockets: &'a Sockets, dir: PathBuf, exe: PathBuf) -> Self {
        Self { sockets, dir, exe, standby: None, saved: Vec::new() }
    }

    /// Supervises the standby. Returns `None` after `stop`, at which point the control socket closes and the standby takes over. If a
    /// request to move the sockets arrives, kills the standby so that it no longer holds them, and returns the request.
    pub(super) async fn run(
        mut self,
        mut context: watch::Receiver<Context>,
        mut predecessor: Option<PreviousStandby>,
        moves: &mut mpsc::Receiver<MoveRequest>,
        stop: &CancellationToken,
    ) -> Option<MoveRequest> {
        loop {
            let (is_last, current) = (stop.is_cancelled(), context.borrow_and_update().clone());
            if let Err(error) = self.reconcile(&current).await {
                tracing::warn!(%error, "failed to start the DNS standby; lookups may fail during an agent restart");
            }
            if let Some(PreviousStandby(mut stream)) = predecessor.take() {
                // Ignore write errors: the previous standby may already have exited.
                drop(stream.write_all(QUIT));
            }
            if is_last {
                return None;
            }
            let exited = futures::future::OptionFuture::from(self.standby.as_mut().map(|(child, _)| child.wait()));
            tokio::select! {
                Ok(()) = context.changed() => {}
                () = stop.cancelled() => {}
                Some(request) = moves.recv() => {
                    if let Err(error) = self.kill_standby().await {
                        tracing::warn!(%error, "failed to stop the DNS standby");
                    }
                    return Some(request);
                }
                Some(_) = exited => {
                    self.standby = None;
                    stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await;
                }
            }
        }
    }

    async fn kill_standby(&mut self) -> io::Result<()> {
        match self.standby.take() {
            Some((mut child, _control)) => child.kill().await,
            None => Ok(()),
        }
    }

    async fn reconcile(&mut self, context: &Context) -> io::Result<()> {
        let has_users = !context.allocations.is_empty() || context.settings.host_address.is_some() || context.ingress.is_some();
        let is_wanted = context.settings.standby && has_users && !self.sockets.0.is_empty();
        // The next agent reads the leases from the same file.
        if !is_wanted && context.leases.is_empty() {
            return self.kill_standby().await;
        }
        let (dir, encoded) = (self.dir.clone(), serde_json::to_vec(context)?);
        if encoded != self.saved {
            let save = move || journal::replace(&dir, CONTEXT_FILE, &encoded).map(|()| encoded);
            match floe_node::spawn_blocking(save).await? {
                Ok(saved) => self.saved = saved,
                // A full disk also stops the agent, and then ingress depends on the standby.
                Err(error) => tracing::warn!(%error, "failed to save the DNS settings; the standby would use the previous ones"),
            }
        }
        if !is_wanted {
            return self.kill_standby().await;
        }
        if self.standby.is_none() {
            let (ours, theirs) = UnixStream::pair()?;
            self.sockets.send(&ours)?;
            let mut command = tokio::process::Command::new(&self.exe);
            command.arg(STANDBY_COMMAND).arg(std::path::absolute(&self.dir)?).env_clear().current_dir("/").process_group(0);
            command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
            self.standby = Some((command.spawn()?, ours));
        }
        Ok(())
    }
}

/// The standby's `main`. Its standard input is the control socket.
pub fn standby_main(dir: &Path) -> ExitCode {
    if run_standby(dir).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_standby(dir: &Path) -> io::Result<()> {
    let mut control = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (sockets, handle) = (Sockets::receive(&control)?, File::open(dir)?);
    drop(fs::remove_file(socket_path(&handle)));
    let listener = UnixListener::bind(socket_path(&handle))?;
    listener.set_nonblocking(true)?;
    // Blocks until EOF: the agent sends nothing more.
    drop(control.read(&mut [0]));
    let context = saved_context(dir)?;
    let grace = if context.settings.host_address.is_some() { HOST_GRACE } else { Duration::ZERO };
    let (catalog, ingress) = (journal::load(dir, context.service_subnet), context.ingress.clone());
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::UnixListener::from_std(listener)?;
        let server = Server::start(&sockets, watch::channel(catalog).1, watch::channel(context).1);
        tokio::select! {
            () = until_replaced(&listener, &sockets) => {}
            () = until_unused(dir, grace, ingress.as_deref()) => {}
        }
        server.stop().await;
        Ok(())
    })
}

async fn until_replaced(listener: &tokio::net::UnixListener, sockets: &Sockets) {
    let transfer = async || {
        let stream = listener.accept().await?.0.into_std()?;
        sockets.send(&stream)?;
        tokio::net::UnixStream::from_std(stream)?.read_u8().await
    };
    // Keep serving after a failed transfer: an agent that fails to start closes the connection without sending anything.
    while transfer().await.is_err() {
        tokio::time::sleep(POLL_INTERVAL / 10).await;
    }
}

async fn until_unused(dir: &Path, grace: Duration, ingress: Option<&Path>) {
    let (shims, mut deadline) = (dir.with_file_name("shims"), Instant::now() + grace);
    loop {
        if let Some(directory) = ingress
            && crate::ingress::is_running(directory).await
        {
            deadline = deadline.max(Instant::now() + CADDY_GRACE);
        }
        if Instant::now() >= deadline && !fs::read_dir(&shims).is_ok_and(|mut entries| entries.next().is_some()) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
