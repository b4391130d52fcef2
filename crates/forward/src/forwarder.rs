//! The forwarding loop: scan the files, gather a batch, send it. Scanning continues while the sink is busy or unavailable, so that losses
//! are counted when they happen and lines keep the time at which they were written.

use crate::{
    Batch, Config, count,
    forwarders::{Progress, Status},
    sink::{Answer, Sink},
    table::Table,
    timestamp,
};
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

/// How often the log files are scanned.
const LOOK: Duration = Duration::from_millis(500);
/// How long an in-flight batch may take once the forwarder is stopped.
const LAST_BATCH: Duration = Duration::from_secs(3);
/// Delay before the first retry of a batch; doubles with each further retry.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Minimum interval between warnings about lost output.
const TELL: Duration = Duration::from_secs(60);

pub(crate) struct Forwarder {
    watcher: Watcher,
    sink: Sink,
    labels: BTreeMap<String, String>,
}

impl Forwarder {
    pub(crate) fn new(name: String, config: Config, table: Table, progress: watch::Sender<Progress>, stop: CancellationToken) -> Self {
        let watcher = Watcher { name, table: Arc::new(Mutex::new(table)), progress, stop, told: (0, None) };
        Self { watcher, sink: Sink::new(&config.sink), labels: config.labels }
    }

    /// Forwards logs until stopped.
    pub(crate) async fn run(mut self) {
        let (max_bytes, wait) = self.sink.pace();
        while !self.watcher.stop.is_cancelled() {
            self.watcher.look().await;
            let gathered = self.watcher.with_table(move |table| table.gather(max_bytes, timestamp(SystemTime::now()))).await;
            let batch = gathered.unwrap_or_default();
            if !batch.is_empty() {
                self.deliver(&batch).await;
            }
            // A forwarder with a backlog continues immediately.
            let is_behind = self.watcher.progress.borrow().status.behind_bytes >= max_bytes as u64;
            if batch.is_empty() || !is_behind {
                self.watcher.rest(wait.max(LOOK)).await;
            }
        }
    }

    /// Retries a batch until the sink accepts or permanently rejects it, or the forwarder is stopped.
    async fn deliver(&mut self, batch: &Batch) {
        let (all, mut pause) = (count(batch), FIRST_PAUSE);
        while !self.watcher.stop.is_cancelled() {
            match self.send(batch).await {
                None => return,
                Some(Answer::Taken) => return self.watcher.settle(all, 0).await,
                Some(Answer::Refused(lines, why)) => {
                    tracing::warn!(forwarder = self.watcher.name, lines, why, "log lines were rejected and dropped");
                    return self.watcher.settle(all.saturating_sub(lines), lines).await;
                }
                Some(Answer::Away(why)) => self.watcher.say_away(why),
            }
            pause = self.sink.retry_after().map_or(pause, |asked| asked.max(FIRST_PAUSE));
            self.watcher.rest(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Sends a batch once. Returns `None` if the forwarder is stopped before the sink responds.
    async fn send(&mut self, batch: &Batch) -> Option<Answer> {
        let stop = self.watcher.stop.clone();
        let too_late = async move {
            stop.cancelled().await;
            sleep(LAST_BATCH).await;
        };
        let (mut sending, mut too_late) = (pin!(self.sink.send(batch, &self.labels)), pin!(too_late));
        loop {
            tokio::select! {
                answer = &mut sending => return Some(answer),
                () = &mut too_late => return None,
                () = sleep(LOOK) => self.watcher.look().await,
            }
        }
    }
}

/// Scans the log files and publishes the forwarder's progress.
struct Watcher {
    name: String,
    /// Never contended; the mutex lets the table be used on blocking threads.
    table: Arc<Mutex<Table>>,
    progress: watch::Sender<Progress>,
    stop: CancellationToken,
    /// Lost bytes as of the last warning, and the time of that warning.
    told: (u64, Option<Instant>),
}

impl Watcher {
    async fn look(&mut self) {
        let looked = self.with_table(|table| {
            table.look();
            (table.behind(), table.lost_bytes, table.over.clone())
        });
        let Some((behind_bytes, lost_bytes, over)) = looked.await else { return };
        self.progress.send_modify(|progress| {
            let status = Status { behind_bytes, lost_bytes, ..progress.status.clone() };
            *progress = Progress { status, over };
        });
        let (told, at) = self.told;
        if lost_bytes > told && at.is_none_or(|at| at.elapsed() >= TELL) {
            tracing::warn!(forwarder = self.name, bytes = lost_bytes - told, "logs were removed before they were forwarded");
            self.told = (lost_bytes, Some(Instant::now()));
        }
    }

    /// Sleeps for `duration` while continuing to scan.
    async fn rest(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while self.stop.run_until_cancelled(sleep_until(end.min(Instant::now() + LOOK))).await.is_some() && Instant::now() < end {
            self.look().await;
        }
    }

    /// Commits the in-flight batch and updates the counters.
    async fn settle(&self, sent: u64, refused: u64) {
        self.with_table(Table::settle).await;
        if self.progress.borrow().status.problem.is_some() {
            tracing::info!(forwarder = self.name, "log forwarding resumed");
        }
        self.progress.send_modify(|progress| {
            progress.status.sent_lines += sent;
            progress.status.refused_lines += refused;
            progress.status.problem = None;
        });
    }

    fn say_away(&self, why: String) {
        if self.progress.borrow().status.problem.is_none() {
            tracing::warn!(forwarder = self.name, why, "log forwarding is failing; logs rotated out before it resumes will be lost");
        }
        self.progress.send_modify(|progress| progress.status.problem = Some(why));
    }

    /// Runs `operation`, which does file I/O, on a blocking thread. Returns `None` if it panicked.
    async fn with_table<T: Send + 'static>(&self, act: impl FnOnce(&mut Table) -> T + Send + 'static) -> Option<T> {
        let table = self.table.clone();
        // Every scan starts from the current state of the files, so it repairs whatever a panic left incomplete.
        tokio::task::spawn_blocking(move || act(&mut table.lock().unwrap_or_else(PoisonError::into_inner))).await.ok()
    }
}
