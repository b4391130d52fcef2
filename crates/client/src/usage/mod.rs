//! Resource usage of tasks and of the host.
//!
//! Usage is measured on demand. A CPU percentage needs two samples: the previous request's sample is the baseline if it is neither too
//! recent nor too old. Otherwise the request takes two new samples, [`MIN_INTERVAL`] apart.

pub(crate) mod devices;
pub(crate) mod host;
mod task;

use floe_api::node::{AllocResourceUsage, HostStats, NodeError};
use floe_model::{AllocId, Nanos, Node, Timestamp};
use floe_node::{clock, paths::NodePaths};
use floe_runtime::{ProcessId, TaskProcess};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use task::Sample;

/// Minimum time between the two samples of a CPU percentage. The kernel counts in ticks of 10 ms.
const MIN_INTERVAL: Nanos = Nanos::from_millis(250);
/// Maximum time between them. An older baseline says little about current usage.
const MAX_INTERVAL: Nanos = Nanos::from_secs(60);
/// Maximum number of cached task samples. The oldest are evicted.
const MAX_CACHED_SAMPLES: usize = 1_024;

type Processes = BTreeMap<String, Arc<TaskProcess>>;

/// Identifies one run of a task.
type Key = (AllocId, String, ProcessId);

/// Measures usage, caching the samples of recent requests. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct Sampler(Arc<Mutex<SampleCache>>);

#[derive(Default)]
struct SampleCache {
    tasks: BTreeMap<Key, Sample>,
    host: Option<(Timestamp, host::CpuTimes)>,
}

/// Whether a sample taken at `at` is a usable baseline for one taken `now`.
fn is_valid_baseline(at: Timestamp, now: Timestamp) -> bool {
    (MIN_INTERVAL..=MAX_INTERVAL).contains(&now.since(at))
}

pub(crate) fn core_mhz(node: &Node) -> f64 {
    let cpu = &node.node_resources.cpu;
    cpu.cpu_shares as f64 / f64::from(cpu.total_cpu_cores.max(1))
}

impl Sampler {
    /// The usage of an allocation's running tasks.
    pub(crate) async fn alloc_usage(self, id: AllocId, processes: Processes, node: Arc<Node>) -> Result<AllocResourceUsage, NodeError> {
        let (mut before, mut now) = self.sample(&id, &processes).await?;
        if !before.values().all(|sample| is_valid_baseline(sample.at, clock::now())) || before.len() < now.len() {
            tokio::time::sleep(MIN_INTERVAL.to_std()).await;
            before = now;
            (_, now) = self.sample(&id, &processes).await?;
        }
        let mhz = core_mhz(&node);
        let used = now.iter().filter_map(|(key, sample)| Some((key.1.clone(), task::usage(before.get(key)?, sample, mhz))));
        Ok(task::sum(used.collect(), clock::now()))
    }

    /// Returns the cached samples of these tasks and fresh ones, which replace them in the cache.
    async fn sample(&self, id: &AllocId, processes: &Processes) -> Result<(BTreeMap<Key, Sample>, BTreeMap<Key, Sample>), NodeError> {
        let (id, processes) = (id.clone(), processes.clone());
        let fresh = floe_node::spawn_blocking(move || {
            let sample = |(task, process): (&String, &Arc<TaskProcess>)| {
                let key = (id.clone(), task.clone(), process.handle().shim.clone());
                (key, Sample { at: clock::now(), stats: process.stats() })
            };
            processes.iter().map(sample).collect::<BTreeMap<_, _>>()
        });
        let fresh = fresh.await.map_err(|e| NodeError::Failed(format!("measure the tasks: {e}")))?;
        let mut cache = self.0.lock();
        let before = fresh.keys().filter_map(|key| Some((key.clone(), cache.tasks.get(key)?.clone()))).collect();
        cache.tasks.extend(fresh.clone());
        cache.evict_oldest();
        Ok((before, fresh))
    }

    /// The host's usage.
    pub(crate) async fn host_usage(self, paths: NodePaths, node: Arc<Node>) -> Result<HostStats, NodeError> {
        let cached = self.0.lock().host.take();
        let (_, before) = match cached {
            Some((at, sample)) if is_valid_baseline(at, clock::now()) => (at, sample),
            _ => {
                let sample = (clock::now(), host::cpu_times());
                tokio::time::sleep(MIN_INTERVAL.to_std()).await;
                sample
            }
        };
        let measured = floe_node::spawn_blocking(move || {
            let now = host::cpu_times();
            (host::usage(&before, &now, core_mhz(&node), paths.allocs(), clock::wall()), now)
        });
        let (usage, now) = measured.await.map_err(|e| NodeError::Failed(format!("measure the machine: {e}")))?;
        self.0.lock().host = Some((clock::now(), now));
        Ok(usage)
    }
}

impl SampleCache {
    fn evict_oldest(&mut self) {
        while self.tasks.len() > MAX_CACHED_SAMPLES {
            let oldest = self.tasks.iter().min_by_key(|(_, sample)| sample.at).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { return };
            self.tasks.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_is_valid_between_min_and_max_interval() {
        let at = |ms| Timestamp(1).plus(Nanos::from_millis(ms));
        assert!(
            !is_valid_baseline(at(0), at(249))
                && is_valid_baseline(at(0), at(250))
                && is_valid_baseline(at(0), at(60_000))
                && !is_valid_baseline(at(0), at(60_001))
        );
    }

    #[test]
    fn oldest_samples_are_evicted() {
        let mut cache = SampleCache::default();
        let id = |i: usize| ProcessId { pid: i32::try_from(i).unwrap_or(0), start_time: 1, boot_id: String::new() };
        for i in 0..=MAX_CACHED_SAMPLES {
            let sample = Sample { at: Timestamp(i64::try_from(i).unwrap_or(0)), stats: floe_runtime::TaskStats::default() };
            cache.tasks.insert(("a".into(), "t".to_owned(), id(i)), sample);
        }
        cache.evict_oldest();
        assert_eq!(cache.tasks.len(), MAX_CACHED_SAMPLES);
        assert!(!cache.tasks.contains_key(&("a".into(), "t".to_owned(), id(0))));
    }
}
