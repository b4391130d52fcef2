//! Prefetches an allocation's images, packages and artifacts while its predecessor keeps running. The servers stop the predecessor once
//! they learn that prefetching is done ([`floe_model::Allocation::fetches_first`]).

use super::{
    Event, Shared, artifacts, image,
    launch::{Failed, LaunchError},
    packages, send, spec,
};
use crate::fingerprint::NIX;
use floe_model::{Allocation, Nanos, Task};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

/// The delay before a retry. There is no hurry, because the predecessor is still running.
const TRY_AGAIN: Duration = Duration::from_secs(30);
/// How long to retry if the group has no `progress_deadline`.
const PATIENCE: Nanos = Nanos::from_mins(10);
/// Added to the deadline, so that a failing deployment auto-reverts first and the old allocation is not stopped needlessly.
const MARGIN: Duration = Duration::from_secs(60);

/// Fetches the images, packages and artifacts of all tasks, if the allocation prefetches, then sends [`Event::Prefetched`].
///
/// # Errors
/// If fetching still fails after the deployment's progress deadline.
pub(super) async fn fetch(shared: &Arc<Shared>, alloc: &Allocation, events: &mpsc::Sender<Event>) -> Result<(), String> {
    let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)).filter(|_| alloc.fetches_first(true));
    let Some(group) = group else { return Ok(()) };
    let patience = group.update.as_ref().and_then(|update| update.progress_deadline).filter(|d| *d > Nanos::ZERO).unwrap_or(PATIENCE);
    let end = Instant::now() + patience.to_std() + MARGIN;
    for task in &group.tasks {
        while let Err(failed) = fetch_for(shared, alloc, task, events).await {
            let (LaunchError { words, .. }, downloads) = match failed {
                Failed::Download(error) => (error, true),
                Failed::Start(error) => (error, false),
            };
            if Instant::now() + TRY_AGAIN >= end {
                return Err(words);
            }
            let error = format!("{words}. The previous allocation keeps running; retrying in {} s", TRY_AGAIN.as_secs());
            send(events, Event::NotFetched { task: task.name.clone(), error, downloads }).await;
            sleep(TRY_AGAIN).await;
        }
    }
    send(events, Event::Fetched).await;
    Ok(())
}

async fn fetch_for(shared: &Arc<Shared>, alloc: &Allocation, task: &Task, events: &mpsc::Sender<Event>) -> Result<(), Failed> {
    // Its image and artifacts may refer to secrets and tokens, which the task gets only when it starts.
    if !task.secrets.is_empty() || (task.needs_credentials() && !task.artifacts.is_empty()) {
        return Ok(());
    }
    // Configuration errors are reported when the task starts.
    let Ok(outline) = spec::outline(shared, alloc, &task.name) else { return Ok(()) };
    match task.is_fetched() {
        true if task.driver == NIX => packages::fetch(shared, alloc, &outline, events).await?,
        true => image::fetch(shared, alloc, &outline, events).await?,
        false => {}
    }
    artifacts::fetch(shared, &alloc.id, &outline, events).await.map_err(Failed::Download)
}
