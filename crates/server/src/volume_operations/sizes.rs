//! Measures volumes, one at a time, and releases those that still have their data after their node was replaced.

use super::{propose, steps};
use crate::{Server, http::Agent};
use floe_api::rpc::VolumeStep;
use floe_model::{
    Nanos,
    volume_operation::{HoldReason, VolumeKey, VolumeKind, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume, volume_operations::DataChange};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How often the leader looks for volumes to measure.
const TICK: Duration = Duration::from_secs(10);
/// Finding them reads every allocation, so the pause is at least this multiple of the time that it took.
const PAUSE_FACTOR: u32 = 200;
/// How often it looks for volumes that wait for their data.
const RELEASE_TICK: Duration = Duration::from_secs(2);
/// The time between two measurements of a volume.
const INTERVAL: Nanos = Nanos::from_hours(1);
/// How long the leader waits for one measurement.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The number of sizes in one log entry.
const BATCH: usize = 64;

pub(super) async fn run(server: &Server, agent: &Agent) {
    tokio::join!(measure_all(server, agent), release_intact(server, agent));
}

async fn measure_all(server: &Server, agent: &Agent) {
    let mut attempted = BTreeMap::<VolumeKey, Instant>::new();
    let mut scan_time = Duration::ZERO;
    loop {
        tokio::time::sleep(TICK.max(scan_time * PAUSE_FACTOR)).await;
        attempted.retain(|_, time| time.elapsed() < INTERVAL.to_std());
        let (state, now) = (server.view(), server.now());
        let (scanned, started) = (state.clone(), Instant::now());
        let volumes = tokio::task::spawn_blocking(move || scanned.known_volumes()).await;
        let volumes = volumes.inspect_err(|error| tracing::error!(%error, "failed to list the volumes to measure")).unwrap_or_default();
        scan_time = started.elapsed();
        let is_due = |known: &KnownVolume| {
            // A static volume that no job writes may be any directory of the host.
            (known.volume.kind != VolumeKind::Static || !known.owners.is_empty())
                && known.operation.is_none()
                && state.volume_mark(&known.volume.key()).is_none_or(|row| !row.is_missing())
                && known.status.as_ref().is_none_or(|status| now.since(status.size_time) >= INTERVAL)
                && !attempted.contains_key(&known.volume.key())
                && steps::capable_node(&state, &known.volume, false).is_ok()
        };
        let due: Vec<KnownVolume> = volumes.into_iter().filter(is_due).take(BATCH).collect();
        let mut sizes = Vec::new();
        for KnownVolume { volume, .. } in due {
            attempted.insert(volume.key(), Instant::now());
            sizes.extend(measure(agent, &state, &volume).await.map(|(bytes, _)| (volume, bytes)));
        }
        if !sizes.is_empty()
            && let Err(error) = propose(server, DataChange::SetSizes(sizes)).await
        {
            tracing::warn!(%error, "failed to record the sizes of volumes");
        }
    }
}

/// A node that was reset keeps its disks, so its volumes need no restore. A disk may also be mounted later. Data that never had a
/// mark is taken to be there if the volume is not empty.
async fn release_intact(server: &Server, agent: &Agent) {
    loop {
        tokio::time::sleep(RELEASE_TICK).await;
        let state = server.view();
        let waiting = state.volume_holds().filter(|hold| hold.reason == HoldReason::AwaitsData);
        let idle: Vec<_> = waiting.filter(|hold| state.operation_on(&hold.volume.key()).is_none()).cloned().collect();
        for hold in idle {
            let is_intact = match state.volume_mark(&hold.volume.key()).filter(|row| row.awaited.is_some()) {
                Some(row) => !row.is_missing(),
                None => measure(agent, &state, &hold.volume).await.is_some_and(|(_, files)| files > 0),
            };
            if is_intact
                && server.view().operation_on(&hold.volume.key()).is_none()
                && let Err(error) = propose(server, DataChange::Release(hold.volume.clone())).await
            {
                tracing::warn!(volume = %hold.volume, %error, "failed to release a volume that has its data");
            }
        }
    }
}

/// The volume's size in bytes, and its number of files.
async fn measure(agent: &Agent, state: &State, volume: &VolumeRef) -> Option<(u64, u64)> {
    let node = steps::capable_node(state, volume, false).ok()?;
    let measured = steps::run_once(agent, node, volume, VolumeStep::Measure, TIMEOUT).await;
    let result = measured.inspect_err(|error| tracing::debug!(%volume, error, "failed to measure a volume")).ok()??;
    Some((result.bytes, result.files))
}
