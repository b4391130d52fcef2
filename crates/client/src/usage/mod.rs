//! Resource usage of tasks and of the host.
//!
//! Usage is measured on demand. A CPU percentage needs two samples: the previous request's sample is the baseline if it is neither too
//! recent nor too
//! old. Otherwise the request takes [`MIN_INTERVAL`].

pub(crate) mod devices;
mod host;
mod task;

use crate::{clock, paths::NodePaths};
use floe_api::node::{AllocResourceUsage, HostStats, NodeError};
use floe_model::{AllocId, Nanos, Node, Timestamp};
use floe_runtime::{ProcessId, TaskProcess};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use task::Look;

/// Minimum time between the two samples of a CPU percentage. The kernel counts in ticks of 10 ms.
const SHORTEST: Nanos = Nanos::from_millis(250);
/// Maximum time between them. An older baseline says little about current usage.
const LONGEST: Nanos = Nanos::from_secs(60);
/// Maximum number of cached task samples. The oldest are evicted.
const REMEMBERED: usize = 1_024;

type Processes = BTreeMap<String, Arc<TaskProcess>>;

/// Identifies one run of a task.
type Key = (AllocId, String, ProcessId);

/// Measures usage, caching the samples of recent requests. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct Looks(Arc<Mutex<Memory>>);

#[derive(Default)]
struct Memory {
    tasks: BTreeMap<Key, Look>,
    host: Option<(Timestamp, host::Processors)>,
}

/// Whether a sample taken at `at` is a usable baseline for one taken `now`.
fn serves(at: Timestamp, now: Timestamp) -> bool {
    (SHORTEST..=LONGEST).contains(&now.since(at))
}

fn core_mhz(node: &Node) -> f64 {
    let cpu = &node.node_resources.cpu;
    cpu.cpu_shares as f64 / f64::from(cpu.total_cpu_cores.max(1))
}

impl Looks {
    /// The usage of an allocation's running tasks.
    pub(crate) async fn of_alloc(self, id: AllocId, processes: Processes, node: Arc<Node>) -> Result<AllocResourceUsage, NodeError> {
        let (mut before, mut now) = self.look(&id, &processes).await?;
        if !before.values().all(|look| serves(look.at, clock::now())) || before.len() < now.len() {
            tokio::time::sleep(SHORTEST.to_std()).await;
            before = now;
            (_, now) = self.look(&id, &processes).await?;
        }
        let mhz = core_mhz(&node);
        let used = now.iter().filter_map(|(key, look)| Some((key.1.clone(), task::usage(before.get(key)?, look, mhz))));
        Ok(task::sum(used.collect(), clock::now()))
    }

    /// Returns the cached samples of these tasks and fresh ones, which replace them in the cache.
    async fn look(&self, id: &AllocId, processes: &Processes) -> Result<(BTreeMap<Key, Look>, BTreeMap<Key, Look>), NodeError> {
        let (id, processes) = (id.clone(), processes.clone());
        let fresh = tokio::task::spawn_blocking(move || {
            let look = |(task, process): (&String, &Arc<TaskProcess>)| {
                let key = (id.clone(), task.clone(), process.handle().shim.clone());
                (key, Look { at: clock::now(), stats: process.stats() })
            };
            processes.iter().map(look).collect::<BTreeMap<_, _>>()
        });
        let fresh = fresh.await.map_err(|e| NodeError::Failed(format!("measure the tasks: {e}")))?;
        let mut memory = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = fresh.keys().filter_map(|key| Some((key.clone(), memory.tasks.get(key)?.clone()))).collect();
        memory.tasks.extend(fresh.clone());
        memory.forget_the_oldest();
        Ok((before, fresh))
    }

    /// The host's usage.
    pub(crate) async fn of_host(self, paths: NodePaths, node: Arc<Node>) -> Result<HostStats, NodeError> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).host.take();
        let (_, before) = match known {
            Some((at, look)) if serves(at, clock::now()) => (at, look),
            _ => {
                let look = (clock::now(), host::processors());
                tokio::time::sleep(SHORTEST.to_std()).await;
                look
            }
        };
        let measured = tokio::task::spawn_blocking(move || {
            let now = host::processors();
            (host::usage(&before, &now, core_mhz(&node), paths.allocs(), clock::wall()), now)
        });
        let (usage, now) = measured.await.map_err(|e| NodeError::Failed(format!("measure the machine: {e}")))?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).host = Some((clock::now(), now));
        Ok(usage)
    }
}

impl Memory {
    fn forget_the_oldest(&mut self) {
        while self.tasks.len() > REMEMBERED {
            let oldest = self.tasks.iter().min_by_key(|(_, look)| look.at).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { return };
            self.tasks.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_serves_for_a_while() {
        let at = |ms| Timestamp(1).plus(Nanos::from_millis(ms));
        assert!(!serves(at(0), at(249)) && serves(at(0), at(250)) && serves(at(0), at(60_000)) && !serves(at(0), at(60_001)));
    }

    #[test]
    fn as_many_looks_are_remembered_as_are_allowed() {
        let mut memory = Memory::default();
        let id = |i: usize| ProcessId { pid: i32::try_from(i).unwrap_or(0), start_time: 1, boot_id: String::new() };
        for i in 0..=REMEMBERED {
            let look = Look { at: Timestamp(i64::try_from(i).unwrap_or(0)), stats: floe_runtime::TaskStats::default() };
            memory.tasks.insert(("a".into(), "t".to_owned(), id(i)), look);
        }
        memory.forget_the_oldest();
        assert_eq!(memory.tasks.len(), REMEMBERED);
        assert!(!memory.tasks.contains_key(&("a".into(), "t".to_owned(), id(0))));
    }
}
