//! The background thread for slow kernel cleanup, so that the network actor does not block.
//!
//! It receives the links of released namespaces and the conntrack entries to flush, and reports each link once it is gone, which frees its
//! address. The kernel destroys namespaces asynchronously and in batches, which is far cheaper than deleting their links one by one. A link
//! that still exists after a grace period, because a process holds the namespace, is deleted explicitly.

use floe_os::Work;
use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::conntrack::StaleFilter;
use crate::error::KernelError;
use crate::kernel::Kernel;

/// Maximum number of queued jobs. When the queue is full, the actor blocks.
const QUEUE_CAPACITY: usize = 1_024;
/// How long the kernel may take to destroy a namespace before its link is deleted explicitly.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Interval between checks of the links that await deletion.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A link that awaits deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LinkDeletion {
    pub(crate) host_interface: String,
    /// The address to free once the link is gone; `None` for a leaked link.
    pub(crate) address: Option<Ipv4Addr>,
}

enum Job {
    DeleteLink(LinkDeletion),
    FlushConntrack(Vec<StaleFilter>),
    WaitForCleanup(oneshot::Sender<()>),
}

/// The actor's handle to the janitor thread.
pub(crate) struct Janitor {
    jobs: SyncSender<Job>,
    removed: Receiver<LinkDeletion>,
}

impl Janitor {
    /// Starts the thread in the calling thread's network namespace. It exits when the handle is dropped.
    pub(crate) fn start() -> Result<Self, KernelError> {
        let kernel = Kernel::open()?;
        let (jobs, inbox) = sync_channel(QUEUE_CAPACITY);
        let (outbox, removed) = channel();
        let worker = Worker { kernel, outbox, pending: Vec::new(), idle_waiters: Vec::new() };
        std::thread::Builder::new()
            .name("floe-net-janitor".into())
            .spawn(move || Work::Reported("link removal").supervise_call(|| worker.run(&inbox)))
            .map_err(|e| KernelError::refused("start the network's janitor thread", e))?;
        Ok(Self { jobs, removed })
    }

    /// Waits in the background for a link to disappear, and deletes it if it outlasts the grace period.
    pub(crate) fn schedule_link_deletion(&self, deletion: LinkDeletion) {
        self.send(Job::DeleteLink(deletion));
    }

    /// Flushes the matching conntrack entries.
    pub(crate) fn flush_conntrack(&self, stale: Vec<StaleFilter>) {
        if !stale.is_empty() {
            self.send(Job::FlushConntrack(stale));
        }
    }

    /// Replies on `done` once all earlier jobs have finished.
    pub(crate) fn notify_when_idle(&self, done: oneshot::Sender<()>) {
        self.send(Job::WaitForCleanup(done));
    }

    /// The links that have disappeared since the last call.
    pub(crate) fn removed(&self) -> impl Iterator<Item = LinkDeletion> {
        self.removed.try_iter()
    }

    fn send(&self, job: Job) {
        if self.jobs.send(job).is_err() {
            tracing::error!("the network's janitor thread has ended; the next start cleans up");
        }
    }
}

struct Worker {
    kernel: Kernel,
    outbox: Sender<LinkDeletion>,
    pending: Vec<(LinkDeletion, Instant)>,
    idle_waiters: Vec<oneshot::Sender<()>>,
}

impl Worker {
    fn run(mut self, inbox: &Receiver<Job>) {
        while let Some(first) = self.wait(inbox) {
            // Take all queued jobs at once, because each flush scans the whole conntrack table.
            let mut stale = Vec::new();
            for job in first.into_iter().chain(inbox.try_iter().take(QUEUE_CAPACITY)) {
                match job {
                    Job::DeleteLink(deletion) => {
                        self.pending.push((deletion, Instant::now()));
                    }
                    Job::FlushConntrack(more) => stale.extend(more),
                    Job::WaitForCleanup(done) => self.idle_waiters.push(done),
                }
            }
            self.flush_conntrack(&stale);
            self.poll_pending();
            if self.pending.is_empty() {
                for done in self.idle_waiters.drain(..) {
                    // The caller may have stopped waiting.
                    let _ = done.send(());
                }
            }
        }
    }

    /// Waits for the next job. Returns `Some(None)` when it is time to poll, and `None` when the actor has exited.
    fn wait(&self, inbox: &Receiver<Job>) -> Option<Option<Job>> {
        if self.pending.is_empty() {
            return inbox.recv().ok().map(Some);
        }
        match inbox.recv_timeout(POLL_INTERVAL) {
            Ok(job) => Some(Some(job)),
            Err(RecvTimeoutError::Timeout) => Some(None),
            Err(RecvTimeoutError::Disconnected) => None,
        }
    }

    fn flush_conntrack(&mut self, stale: &[StaleFilter]) {
        if stale.is_empty() {
            return;
        }
        match self.kernel.flush_conntrack(stale) {
            Ok(count) => tracing::debug!(count, "conntrack entries deleted"),
            Err(error) => tracing::warn!(%error, "stale conntrack entries will remain until they time out"),
        }
    }

    fn poll_pending(&mut self) {
        let now = Instant::now();
        let mut waiting = Vec::with_capacity(self.pending.len());
        for (deletion, since) in std::mem::take(&mut self.pending) {
            let grace_expired = now.duration_since(since) >= GRACE_PERIOD;
            match self.poll_link_gone(&deletion.host_interface, grace_expired) {
                // If the actor has exited, the address is no longer needed.
                Ok(true) => drop(self.outbox.send(deletion)),
                Ok(false) => waiting.push((deletion, since)),
                Err(error) => {
                    let link = &deletion.host_interface;
                    tracing::warn!(%error, link, "a link of a detached allocation could not be removed");
                    waiting.push((deletion, now));
                }
            }
        }
        self.pending = waiting;
    }

    fn poll_link_gone(&mut self, link: &str, grace_expired: bool) -> Result<bool, KernelError> {
        if grace_expired {
            self.kernel.delete_link(link)?;
            return Ok(true);
        }
        Ok(self.kernel.find_link(link)?.is_none())
    }
}
