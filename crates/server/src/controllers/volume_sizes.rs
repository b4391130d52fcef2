//! Measures volumes, one at a time.

use super::{Controller, DAY, Next, Pass, Term, blocking};
use crate::core::{
    Environment,
    volume_operations::{propose, steps},
};
use floe_api::rpc::VolumeStep;
use floe_model::{
    Nanos,
    volume_operation::{VolumeKey, VolumeKind, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume, volume_operations::DataChange};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How often the leader looks for volumes to measure.
const TICK: Duration = Duration::from_secs(10);
/// Finding them reads every allocation, so the pause is at least this multiple of the time that it took.
const PAUSE_FACTOR: u32 = 200;
/// The time between two measurements of a volume.
const INTERVAL: Nanos = Nanos::from_hours(1);
/// How long the leader waits for one measurement.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The number of sizes in one log entry.
const BATCH: usize = 64;

#[derive(Default)]
pub(crate) struct Sizes {
    attempted: BTreeMap<VolumeKey, Instant>,
}

impl Controller for Sizes {
    type Context = Term;
    const NAME: &str = "volume-sizes";
    const PERIOD: Duration = TICK;
    const DELAY: Duration = TICK;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let attempted = &mut self.attempted;
        attempted.retain(|_, time| time.elapsed() < INTERVAL.to_std());
        let (state, now) = (server.view(), server.now());
        let (scanned, started) = (state.clone(), Instant::now());
        let volumes = blocking(move || scanned.known_volumes()).await;
        let scan_time = started.elapsed();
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
            sizes.extend(measure(&**env, &state, &volume).await.map(|(bytes, _)| (volume, bytes)));
        }
        if !sizes.is_empty() {
            propose(server, DataChange::SetSizes(sizes))
                .await
                .map_err(|error| format!("failed to record the sizes of volumes: {error}"))?;
        }
        Ok(Next::After(TICK.max(scan_time * PAUSE_FACTOR)))
    }
}

/// The volume's size in bytes, and its number of files.
pub(crate) async fn measure(env: &dyn Environment, state: &State, volume: &VolumeRef) -> Option<(u64, u64)> {
    let node = steps::capable_node(state, volume, false).ok()?;
    let measured = steps::run_once(env, node, volume, VolumeStep::Measure, TIMEOUT).await;
    let result = measured.inspect_err(|error| tracing::debug!(%volume, error, "failed to measure a volume")).ok()??;
    Some((result.bytes, result.files))
}
