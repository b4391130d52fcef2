//! Waits for jobs that are down although their release succeeded, because it kept their instances.

use super::hint;
use crate::{commands::outage::patiently, output};
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_model::{
    AllocClientStatus, Nanos,
    release::{Release, StepStatus},
};
use std::time::{Duration, Instant};

/// Covers the default restart delay and a check's interval.
const PATIENCE: Duration = Duration::from_secs(30);
/// A task that keeps crashing runs for a moment after each restart.
const STEADY_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns whether all such jobs are up in time, and names the others.
pub(super) async fn wait(client: &ApiClient, release: &Release) -> Result<bool, ApiError> {
    let on_outage = |error: &ApiError| output::line(format!("  waiting for the cluster: {error}"));
    let awaited = patiently(async || down_jobs(client, release).await, on_outage).await?;
    if awaited.is_empty() {
        return Ok(true);
    }
    output::line(format!("Down, and not restarted by this release: {}. Waiting up to {} s.", awaited.join(", "), PATIENCE.as_secs()));
    let start = Instant::now();
    let mut last_down = start;
    while last_down.elapsed() < STEADY_TIME {
        tokio::time::sleep(POLL_INTERVAL).await;
        let app = patiently(async || client.call(endpoint::App(release.app.clone()), &[], &()).await, on_outage).await?.value;
        let is_up = |id: &str| app.jobs.iter().any(|job| job.id.as_str() == id && !job.is_down());
        let down: Vec<_> = awaited.iter().map(String::as_str).filter(|id| !is_up(id)).collect();
        if down.is_empty() {
            continue;
        }
        if start.elapsed() > PATIENCE {
            output::line(format!("Down now: {}. For the cause, run: {}", down.join(", "), hint(client, "app status", release)));
            return Ok(false);
        }
        last_down = Instant::now();
    }
    output::line(format!("No longer down: {}.", awaited.join(", ")));
    Ok(true)
}

async fn down_jobs(client: &ApiClient, release: &Release) -> Result<Vec<String>, ApiError> {
    let app = match client.call(endpoint::App(release.app.clone()), &[], &()).await {
        Ok(app) if app.value.release == release.number => app.value,
        Err(error) if !error.is_not_found() => return Err(error),
        // Another release has followed, or the app is gone.
        _ => return Ok(Vec::new()),
    };
    let mut down = Vec::new();
    for job in app.jobs.iter().filter(|job| job.is_down()) {
        let Some(own) = release.job(job.id.as_str()).filter(|own| own.status == StepStatus::Complete) else { continue };
        let allocs = client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await?.value;
        // The release has watched the instances that it started.
        let is_watched = allocs.iter().any(|alloc| alloc.create_index > own.submit_index && alloc.create_index < release.modify_index);
        // A system job may have no node to run on.
        let should_run = allocs.iter().any(|alloc| alloc.client_status != AllocClientStatus::Complete);
        if should_run && !is_watched {
            down.push(job.id.to_string());
        }
    }
    Ok(down)
}
