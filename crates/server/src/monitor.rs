//! Delivers this process's log lines to the callers of `/v1/agent/monitor`. While there are none, no line is formatted.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::broadcast;
use tracing::Level;

/// How many lines a reader may fall behind before it misses some.
const BACKLOG: usize = 512;
const LEVELS: [Level; 5] = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];

static LINES: LazyLock<broadcast::Sender<Arc<Line>>> = LazyLock::new(|| broadcast::Sender::new(BACKLOG));
/// The number of readers at each of [`LEVELS`].
static READERS: [AtomicUsize; 5] = [const { AtomicUsize::new(0) }; 5];

/// One log event.
#[derive(Debug)]
pub struct Line {
    /// The event's timestamp.
    pub time: floe_model::Timestamp,
    /// The event's level.
    pub level: Level,
    /// The module that logged it.
    pub module: &'static str,
    /// The message with its fields.
    pub message: String,
}

/// The most verbose level that a reader wants. `tracing`'s interest cache is rebuilt when this changes.
pub fn max_level() -> Option<Level> {
    LEVELS.into_iter().zip(&READERS).find(|(_, readers)| readers.load(Ordering::Relaxed) > 0).map(|(level, _)| level)
}

/// Sends a line to the readers, without waiting for them.
pub fn publish(line: Line) {
    // Ignore the error: the last reader may just have left.
    let _ = LINES.send(Arc::new(line));
}

pub(crate) struct Reader {
    level: Level,
    lines: broadcast::Receiver<Arc<Line>>,
}

fn update_count(level: Level, change: impl Fn(&AtomicUsize)) {
    LEVELS.into_iter().zip(&READERS).filter(|(each, _)| *each == level).for_each(|(_, readers)| change(readers));
    tracing::callsite::rebuild_interest_cache();
}

impl Reader {
    pub(crate) fn new(level: Level) -> Self {
        let lines = LINES.subscribe();
        update_count(level, |readers| _ = readers.fetch_add(1, Ordering::Relaxed));
        Self { level, lines }
    }

    /// The next line, or how many were missed.
    pub(crate) async fn next(&mut self) -> Result<Arc<Line>, u64> {
        loop {
            match self.lines.recv().await {
                Ok(line) if line.level > self.level => {}
                Ok(line) => return Ok(line),
                Err(broadcast::error::RecvError::Lagged(missed)) => return Err(missed),
                Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        update_count(self.level, |readers| _ = readers.fetch_sub(1, Ordering::Relaxed));
    }
}
