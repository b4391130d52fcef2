//! Reports out-of-memory kills in running tasks.
//!
//! The agent reads the counters itself, so this works with the shims of any release. It polls only the node's counter, which makes the
//! cost independent of the number of tasks, and reads their cgroups when that changes.

use crate::events::{Event, send};
use floe_runtime::TaskProcess;
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Wakes the tasks' watchers after a kill anywhere on the node.
#[derive(Clone, Default)]
pub(crate) struct OomKills(watch::Sender<()>);

impl OomKills {
    /// Polls the node's counter. If the kernel has none, every poll wakes the watchers.
    pub(crate) async fn monitor(self) {
        let mut earlier = [None; 2];
        loop {
            tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL)).await;
            let count = node_count();
            // Wake them twice, because the kernel counts a kill for the node before it does for the cgroup.
            if count.is_none() || count != earlier[0] {
                self.0.send_replace(());
            }
            earlier = [earlier[1], count];
        }
    }

    /// Reports the kills in one run of a task, until it is dropped.
    pub(crate) async fn watch(self, task: String, process: Arc<TaskProcess>, events: mpsc::Sender<Event>) {
        let (mut changes, mut reported) = (self.0.subscribe(), 0);
        loop {
            let count = process.oom_kills();
            if count > reported {
                reported = count;
                send(&events, Event::OomKills(task.clone(), count)).await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

fn node_count() -> Option<u64> {
    std::fs::read_to_string("/proc/vmstat").ok()?.lines().find_map(|line| line.strip_prefix("oom_kill "))?.parse().ok()
}
