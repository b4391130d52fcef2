//! The data path of a volume move. The target's node pulls the source through a server, in passes; see [`floe_copy`].
//!
//! The agent only relays streams, and never opens a file of the copy. Every step is safe to repeat and to cancel.

mod journal;
mod session;

use floe_api::rpc::VolumeRead;
use floe_copy::{INDEX_FILE, NEW_INDEX_FILE, Report, Role, Totals};
use floe_node::link::Link;
use journal::Journal;
pub use session::serve;
use session::{Failure, Sessions};
use std::{
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Maximum number of passes while the task runs. Each one copies what changed during the one before.
const MAX_LIVE_PASSES: usize = 3;
/// A pass that is shorter than this leaves too little to be worth another.
const SHORT_PASS: Duration = Duration::from_secs(2);
/// How long a broken connection is retried while the task runs. Long enough for a machine to reboot.
const LIVE_RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long it is retried while the task is stopped.
const FINAL_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How many attempts may break after they have received data.
const MAX_RESUMPTIONS: u32 = 50;

/// Receives the bytes done and the total.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

/// The copy of a move's source on this node.
pub struct VolumeCopy {
    /// The connection to the servers.
    pub link: Link,
    /// floe's executable.
    pub exe: PathBuf,
    /// The parent of the journals of all moves.
    pub journals: PathBuf,
    /// The move's ID.
    pub operation: String,
    /// The target volume's directory. It is created if it is missing.
    pub target: PathBuf,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The disk usage of the source's files.
    pub bytes: u64,
    /// The number of its files and directories.
    pub files: u64,
    /// The bytes that the step received over the network.
    pub received_bytes: u64,
}

impl VolumeCopy {
    /// Copies the volume while its task runs.
    ///
    /// # Errors
    /// If the target has other data or too little space, a node lacks rsync, or the source stays unreachable.
    pub async fn live(&self, progress: Progress<'_>) -> Result<Copied, String> {
        let journal = self.journal()?;
        let (sessions, mut totals) = (self.sessions(&journal), Totals::default());
        for _ in 0..MAX_LIVE_PASSES {
            let started = Instant::now();
            totals = retry(&sessions, LIVE_RETRY_TIMEOUT, || live_pass(&sessions, &journal, progress)).await?;
            if started.elapsed() < SHORT_PASS {
                break;
            }
        }
        Ok(copied(totals, &sessions))
    }

    /// Copies the rest, verifies the copy and flushes it to disk. Nothing may write to the source.
    ///
    /// # Errors
    /// As [`VolumeCopy::live`], and if the copy differs from the source.
    pub async fn finish(&self, progress: Progress<'_>) -> Result<Copied, String> {
        let journal = self.journal()?;
        let sessions = self.sessions(&journal);
        let totals = retry(&sessions, FINAL_RETRY_TIMEOUT, || final_pass(&sessions, &journal, progress)).await?;
        Ok(copied(totals, &sessions))
    }

    /// Deletes what the move wrote, and nothing else. It must not follow the commit.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub async fn discard(&self) -> Result<(), String> {
        blocking(&self.journal()?, "delete the copy in", Journal::discard).await
    }

    /// Deletes the journal of a committed move.
    ///
    /// # Errors
    /// If it cannot be deleted.
    pub async fn keep(&self) -> Result<(), String> {
        blocking(&self.journal()?, "delete the journal of the copy in", Journal::close).await
    }

    fn journal(&self) -> Result<Journal, String> {
        if !journal::is_operation_id(&self.operation) {
            return Err(format!("{:?} is not an operation ID", self.operation));
        }
        Ok(Journal { dir: self.journals.join(&self.operation), target: self.target.clone(), operation: self.operation.clone() })
    }

    fn sessions<'a>(&'a self, journal: &'a Journal) -> Sessions<'a> {
        Sessions { link: &self.link, exe: &self.exe, operation: &self.operation, journal: &journal.dir, received: AtomicU64::default() }
    }
}

fn copied(totals: Totals, sessions: &Sessions<'_>) -> Copied {
    Copied { bytes: totals.usage, files: totals.entries, received_bytes: sessions.received.load(Ordering::Relaxed) }
}

async fn blocking<T: Send + 'static>(journal: &Journal, operation: &str, work: fn(&Journal) -> io::Result<T>) -> Result<T, String> {
    let owned = journal.clone();
    let result = floe_node::spawn_blocking(move || work(&owned)).await.map_err(io::Error::other).flatten();
    result.map_err(|error| format!("{operation} the target {}: {error}", journal.target.display()))
}

/// Repeats an interrupted pass, until nothing has arrived for `timeout`.
async fn retry<F>(sessions: &Sessions<'_>, timeout: Duration, pass: impl Fn() -> F) -> Result<Totals, String>
where
    F: Future<Output = Result<Totals, Failure>>,
{
    let (mut last_data, mut resumptions) = (Instant::now(), 0);
    loop {
        let before = sessions.received.load(Ordering::Relaxed);
        let error = match pass().await {
            Ok(totals) => return Ok(totals),
            Err(Failure::Fatal(error) | Failure::SourceChanged(error)) => return Err(error),
            Err(Failure::Interrupted(error)) => error,
        };
        if sessions.received.load(Ordering::Relaxed) > before {
            (last_data, resumptions) = (Instant::now(), resumptions + 1);
            tracing::warn!(operation = sessions.operation, %error, "the copy of a volume was interrupted; resuming");
        }
        if last_data.elapsed() > timeout || resumptions > MAX_RESUMPTIONS {
            return Err(error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn live_pass(sessions: &Sessions<'_>, journal: &Journal, progress: Progress<'_>) -> Result<Totals, Failure> {
    let dir = blocking(journal, "prepare", Journal::open).await?;
    let compared = compare(sessions, VolumeRead::CompareLive, &dir, progress).await?;
    match receive(sessions, Role::ReceiveMissing, &dir, compared, progress).await {
        // The final pass copies those files, or fails for them.
        Ok(()) | Err(Failure::SourceChanged(_)) => {}
        Err(failure) => return Err(failure),
    }
    // This leaves little for the final pass to flush.
    blocking(journal, "flush", Journal::sync).await?;
    Ok(compared.0)
}

async fn final_pass(sessions: &Sessions<'_>, journal: &Journal, progress: Progress<'_>) -> Result<Totals, Failure> {
    let dir = blocking(journal, "prepare", Journal::open).await?;
    let compared = compare(sessions, VolumeRead::CompareFinal, &dir, progress).await?;
    let dir = blocking(journal, "move the copy into", Journal::promote).await?;
    receive(sessions, Role::Receive, &dir, compared, progress).await?;
    let (verified, flushed) = tokio::join!(verify(sessions, &dir), blocking(journal, "flush", Journal::sync));
    verified?;
    flushed?;
    Ok(compared.0)
}

/// Updates or deletes the changed files. Returns the source's size, and how much of it the target has.
async fn compare(sessions: &Sessions<'_>, read: VolumeRead, dir: &Path, progress: Progress<'_>) -> Result<(Totals, u64), Failure> {
    let (mut totals, mut done) = (Totals::default(), 0);
    let mut on_report = |report| match report {
        Report::Totals(reported) => totals = reported,
        Report::Compared(bytes) => {
            done = bytes.min(totals.length);
            progress(done, totals.length);
        }
        Report::Copied(_) | Report::Differs(_) => {}
    };
    sessions.run((Role::Compare, read), dir, &mut on_report).await?;
    let renamed = tokio::fs::rename(sessions.journal.join(NEW_INDEX_FILE), sessions.journal.join(INDEX_FILE)).await;
    renamed.map_err(|error| format!("save the index in {}: {error}", sessions.journal.display()))?;
    Ok((totals, done))
}

async fn receive(
    sessions: &Sessions<'_>,
    role: Role,
    dir: &Path,
    (totals, done): (Totals, u64),
    progress: Progress<'_>,
) -> Result<(), Failure> {
    let mut on_report = |report| {
        if let Report::Copied(bytes) = report {
            progress(done.saturating_add(bytes).min(totals.length), totals.length);
        }
    };
    sessions.run((role, VolumeRead::Copy), dir, &mut on_report).await
}

/// Compares the names and metadata of both trees. Contents were checked by hash when they were sent.
async fn verify(sessions: &Sessions<'_>, dir: &Path) -> Result<(), Failure> {
    let mut first = None;
    let mut on_report = |report| {
        if let Report::Differs(entry) = report {
            first.get_or_insert(entry);
        }
    };
    sessions.run((Role::Verify, VolumeRead::Verify), dir, &mut on_report).await?;
    let advice = "something outside the job writes to the source, or the target's file system cannot store this";
    first.map_or(Ok(()), |entry| Err(format!("the copy differs from the source (rsync: {entry:?}); {advice}").into()))
}
