//! Waiting for a cluster that is unavailable, as during an election.

use floe_api::ApiError;
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// How long the cluster may be unavailable, as during an election or a restart, before a command stops waiting.
const OUTAGE_LIMIT: Duration = Duration::from_secs(5 * 60);

/// Repeats a read while the cluster is unavailable. `on_outage` is called at its start.
pub(super) async fn patiently<T>(read: impl AsyncFn() -> Result<T, ApiError>, on_outage: impl FnOnce(&ApiError)) -> Result<T, ApiError> {
    let (started, mut on_outage) = (Instant::now(), Some(on_outage));
    loop {
        match read().await {
            Err(error @ (ApiError::Unreachable { .. } | ApiError::Refused { status: 429 | 500 | 502.., .. }))
                if started.elapsed() < OUTAGE_LIMIT =>
            {
                if let Some(report) = on_outage.take() {
                    report(&error);
                }
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
