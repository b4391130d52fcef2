//! Prefetches an allocation's images, packages and artifacts while its predecessor keeps running. The servers stop the predecessor once
//! they learn that prefetching is done ([`floe_model::Allocation::needs_prefetch`]).

use crate::{
    components::Components,
    events::{Event, send},
    host::Host,
    steps::Steps,
    task::{
        credentials::{Sources, wait_for_secrets},
        error::{LaunchError, LaunchFailure},
        spec,
    },
};
use floe_model::{Allocation, Nanos, Task, task::LifecycleHook};
use std::time::Duration;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

/// The delay before a retry. There is no hurry, because the predecessor is still running.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// How long to retry if the group has no `progress_deadline`.
const DEFAULT_DEADLINE: Nanos = Nanos::from_mins(10);
/// Added to the deadline, so that a failing deployment auto-reverts first and the old allocation is not stopped needlessly.
const DEADLINE_MARGIN: Duration = Duration::from_secs(60);
/// The keys of a driver's configuration that say what is fetched, and from where.
const SOURCE_KEYS: [&str; 3] = ["image", "auth", "packages"];

/// If the allocation prefetches, checks its secrets, fetches its images, packages and artifacts, and then sends [`Event::Prefetched`].
///
/// # Errors
/// If fetching still fails after the deployment's progress deadline.
pub(super) async fn fetch(components: &Components, steps: &Steps, alloc: &Allocation, events: &mpsc::Sender<Event>) -> Result<(), String> {
    let group = alloc
        .job
        .as_deref()
        .and_then(|job| job.group(&alloc.task_group))
        .filter(|_| alloc.needs_prefetch(true) || alloc.needs_secret_check());
    let Some(group) = group else { return Ok(()) };
    let Components { host, link, values, .. } = components;
    // The group can serve without the secrets of a poststop task.
    let runs_last = |task: &Task| task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop);
    for task in group.tasks.iter().filter(|task| !task.secrets.is_empty() && !runs_last(task) && alloc.needs_secret_check()) {
        Box::pin(wait_for_secrets(Sources { host, link, values }, alloc, task, events)).await;
    }
    let timeout =
        group.update.as_ref().and_then(|update| update.progress_deadline).filter(|d| *d > Nanos::ZERO).unwrap_or(DEFAULT_DEADLINE);
    let deadline = Instant::now() + timeout.to_std() + DEADLINE_MARGIN;
    for task in &group.tasks {
        while let Err(failure) = fetch_task(host, steps, alloc, task, events).await {
            let (LaunchError { message, .. }, is_artifact) = match failure {
                LaunchFailure::Download(error) => (error, true),
                LaunchFailure::Start(error) => (error, false),
            };
            if Instant::now() + RETRY_INTERVAL >= deadline {
                return Err(message);
            }
            let error =
                format!("{message}. If the previous allocation still runs, it keeps running; retrying in {} s", RETRY_INTERVAL.as_secs());
            send(events, Event::PrefetchFailed { task: task.name.clone(), error, is_artifact }).await;
            sleep(RETRY_INTERVAL).await;
        }
    }
    send(events, Event::Prefetched).await;
    Ok(())
}

async fn fetch_task(
    host: &Host,
    steps: &Steps,
    alloc: &Allocation,
    task: &Task,
    events: &mpsc::Sender<Event>,
) -> Result<(), LaunchFailure> {
    // Configuration errors are reported when the task starts.
    let Ok(resolved) = spec::resolve(host, alloc, &task.name) else { return Ok(()) };
    // The task gets its secrets and tokens only when it starts.
    let mut sources = task.config.iter().filter(|(key, _)| SOURCE_KEYS.contains(&key.as_str()));
    if task.needs_credentials() && sources.any(|(_, value)| resolved.env.interpolate(&value.to_string()).contains("${")) {
        return Ok(());
    }
    for step in steps.iter().rev() {
        step.prefetch(alloc, &resolved, events).await?;
    }
    Ok(())
}
