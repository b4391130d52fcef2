//! The forwarding loop: scan the files, gather a batch, send it. Scanning continues while the sink is busy or unavailable, so that losses
//! are counted when they happen and lines keep the time at which they were written.

use crate::{
    Batch, Config,
    forwarders::{Progress, Status},
    line_count,
    sink::{SendResult, Sink},
    table::LogTable,
    timestamp,
};
use floe_errors::Backoff;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

/// How often the log files are scanned.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// How long an in-flight batch may take once the forwarder is stopped.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);
/// Delay before the first retry of a batch; doubles with each further retry.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Minimum interval between warnings about lost output.
const LOSS_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a single rejection is reported if no other batch follows. It ends before `log-forwarding-failed` is notified.
const REJECTION_REPORT_TIME: Duration = Duration::from_secs(180);

pub(crate) struct Forwarder {
    watcher: Watcher,
    sink: Sink,
    labels: BTreeMap<String, String>,
}

impl Forwarder {
    pub(crate) fn new(name: String, config: Config, table: LogTable, progress: watch::Sender<Progress>, stop: CancellationToken) -> Self {
        let watcher = Watcher {
            name,
            table: Arc::new(Mutex::new(table)),
            progress,
            stop,
            reported_loss: (0, None),
            rejection_expiry: None,
            was_rejected: false,
        };
        Self { watcher, sink: Sink::new(&config.sink), labels: config.labels }
    }

    /// Forwards logs until stopped.
    pub(crate) async fn run(mut self) {
        let (max_bytes, wait) = self.sink.batch_limits();
        while !self.watcher.stop.is_cancelled() {
            self.watcher.scan().await;
            let gathered = self.watcher.with_table(move |table| table.gather(max_bytes, timestamp(SystemTime::now()))).await;
            let batch = gathered.unwrap_or_default();
            if !batch.is_empty() {
                self.deliver(&batch).await;
            }
            // A forwarder with a backlog continues immediately.
            let is_behind = self.watcher.progress.borrow().status.behind_bytes >= max_bytes as u64;
            if batch.is_empty() || !is_behind {
                self.watcher.wait(wait.max(SCAN_INTERVAL)).await;
            }
        }
    }

    /// Retries a batch until the sink accepts or permanently rejects it, or the forwarder is stopped.
    async fn deliver(&mut self, batch: &Batch) {
        let (total, mut backoff) = (line_count(batch), Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
        while !self.watcher.stop.is_cancelled() {
            match self.send(batch).await {
                None => return,
                Some(SendResult::Accepted) => return self.watcher.commit(total, 0, None).await,
                Some(SendResult::Rejected(lines, why)) => {
                    tracing::warn!(forwarder = self.watcher.name, lines, why, "log lines were rejected and dropped");
                    let problem = format!("lines were rejected and dropped: {why}");
                    return self.watcher.commit(total.saturating_sub(lines), lines, Some(problem)).await;
                }
                Some(SendResult::Unavailable(why)) => self.watcher.report_failure(why),
            }
            if let Some(requested) = self.sink.retry_after() {
                backoff.set(requested.max(MIN_BACKOFF));
            }
            self.watcher.wait(backoff.advance()).await;
        }
    }

    /// Sends a batch once. Returns `None` if the forwarder is stopped before the sink responds.
    async fn send(&mut self, batch: &Batch) -> Option<SendResult> {
        let stop = self.watcher.stop.clone();
        let grace_expired = async move {
            stop.cancelled().await;
            sleep(SHUTDOWN_GRACE).await;
        };
        let (mut sending, mut grace_expired) = (pin!(self.sink.send(batch, &self.labels)), pin!(grace_expired));
        loop {
            tokio::select! {
                result = &mut sending => return Some(result),
                () = &mut grace_expired => return None,
                () = sleep(SCAN_INTERVAL) => self.watcher.scan().await,
            }
        }
    }
}

/// Scans the log files and publishes the forwarder's progress.
struct Watcher {
    name: String,
    /// Never contended; the mutex lets the table be used on blocking threads.
    table: Arc<Mutex<LogTable>>,
    progress: watch::Sender<Progress>,
    stop: CancellationToken,
    /// Lost bytes as of the last warning, and the time of that warning.
    reported_loss: (u64, Option<Instant>),
    /// When the reported problem ends, if it is a single rejection. After two in a row, only an accepted batch ends it.
    rejection_expiry: Option<Instant>,
    /// Whether the last batch was rejected.
    was_rejected: bool,
}

impl Watcher {
    async fn scan(&mut self) {
        if self.rejection_expiry.take_if(|expiry| *expiry <= Instant::now()).is_some() {
            self.progress.send_modify(|progress| progress.status.problem = None);
        }
        let scanned = self.with_table(|table| {
            table.scan();
            (table.backlog(), table.lost_bytes, table.finished.clone())
        });
        let Some((behind_bytes, lost_bytes, finished)) = scanned.await else { return };
        self.progress.send_modify(|progress| {
            let status = Status { behind_bytes, lost_bytes, ..progress.status.clone() };
            *progress = Progress { status, finished };
        });
        let (reported, at) = self.reported_loss;
        if lost_bytes > reported && at.is_none_or(|at| at.elapsed() >= LOSS_WARNING_INTERVAL) {
            tracing::warn!(forwarder = self.name, bytes = lost_bytes - reported, "logs were removed before they were forwarded");
            self.reported_loss = (lost_bytes, Some(Instant::now()));
        }
    }

    /// Sleeps for `duration` while continuing to scan.
    async fn wait(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while self.stop.run_until_cancelled(sleep_until(end.min(Instant::now() + SCAN_INTERVAL))).await.is_some() && Instant::now() < end {
            self.scan().await;
        }
    }

    /// Commits the in-flight batch and updates the counters.
    async fn commit(&mut self, sent: u64, refused: u64, rejection: Option<String>) {
        self.with_table(LogTable::commit).await;
        self.rejection_expiry = (rejection.is_some() && !self.was_rejected).then(|| Instant::now() + REJECTION_REPORT_TIME);
        self.was_rejected = rejection.is_some();
        if rejection.is_none() && self.progress.borrow().status.problem.is_some() {
            tracing::info!(forwarder = self.name, "log forwarding resumed");
        }
        self.progress.send_modify(|progress| {
            progress.status.sent_lines += sent;
            progress.status.refused_lines += refused;
            progress.status.problem = rejection;
        });
    }

    fn report_failure(&mut self, why: String) {
        if self.rejection_expiry.take().is_some() || self.progress.borrow().status.problem.is_none() {
            tracing::warn!(forwarder = self.name, why, "log forwarding is failing; logs rotated out before it resumes will be lost");
        }
        self.progress.send_modify(|progress| progress.status.problem = Some(why));
    }

    /// Runs `operation`, which does file I/O, on a blocking thread. Returns `None` if it panicked.
    async fn with_table<T: Send + 'static>(&self, operation: impl FnOnce(&mut LogTable) -> T + Send + 'static) -> Option<T> {
        let table = self.table.clone();
        // Every scan starts from the current state of the files, so it repairs whatever a panic left incomplete.
        tokio::task::spawn_blocking(move || operation(&mut table.lock())).await.ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{
        config,
        sink::tests::{batch, server},
        table::tests::FakeAllocations,
    };

    #[tokio::test]
    async fn a_rejection_is_a_problem_until_a_batch_is_accepted_or_it_expires() {
        let ((url, _requests), fake) = (server(&["400 no metadata", "204 ", "400 too old", "400 again"]).await, FakeAllocations::new());
        let http =
            config::Http { url, ca_cert: None, headers: BTreeMap::new(), credentials: None, batch_bytes: 1, batch_wait: Duration::ZERO };
        let config = Config { sink: config::Sink::Loki(http), labels: BTreeMap::new() };
        let table = LogTable::open(Arc::new(fake.clone()), fake.dir.path().join("positions.json"));
        let (sender, progress) = watch::channel(Progress { status: Status::default(), finished: Default::default() });
        let mut forwarder = Forwarder::new("loki".to_owned(), config, table, sender, CancellationToken::new());
        for reason in [Some("no metadata"), None, Some("too old")] {
            forwarder.deliver(&batch()).await;
            forwarder.watcher.scan().await;
            let expected = reason.map(|reason| format!("lines were rejected and dropped: it returned 400: {reason}"));
            assert_eq!(progress.borrow().status.problem, expected);
        }
        *forwarder.watcher.rejection_expiry.as_mut().unwrap() -= REJECTION_REPORT_TIME;
        forwarder.watcher.scan().await;
        assert_eq!(progress.borrow().status.problem, None);
        forwarder.deliver(&batch()).await;
        assert!(progress.borrow().status.problem.is_some() && forwarder.watcher.rejection_expiry.is_none(), "the second in a row stays");
    }
}
