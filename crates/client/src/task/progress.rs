//! Reports the progress of a slow download in a task's events.

use crate::events::{Event, send};
use floe_model::alloc::pull::REPORT_INTERVAL;
use tokio::sync::{mpsc, watch};

/// Awaits `work` and reports its progress as task events: `start_message` at the first update, then periodically the latest update.
pub(crate) async fn with_progress<T>(
    work: impl Future<Output = T>,
    mut updates: watch::Receiver<Option<impl std::fmt::Display>>,
    (events, task): (&mpsc::Sender<Event>, &str),
    (start_message, label): (&str, &str),
    periodic: fn(String, String) -> Event,
) -> T {
    let report = |message| send(events, Event::DriverMessage(task.to_owned(), message));
    tokio::pin!(work);
    // Work that finishes without an update is not reported.
    tokio::select! {
        done = &mut work => return done,
        _ = updates.changed() => report(start_message.to_owned()).await,
    }
    loop {
        if let Ok(done) = tokio::time::timeout(REPORT_INTERVAL.to_std(), &mut work).await {
            return done;
        }
        let last = updates.borrow().as_ref().map(|update| format!("{label}: {update}"));
        send(events, periodic(task.to_owned(), last.unwrap_or_else(|| start_message.to_owned()))).await;
    }
}
