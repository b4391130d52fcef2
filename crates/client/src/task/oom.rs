//! Reports out-of-memory kills in running tasks, and keeps the tasks that are beyond their reservation first in line for the next one.
//!
//! The agent reads the counters itself, so this works with the shims of any release. It polls only the node's counters, which makes the
//! cost on an idle node independent of the number of tasks, and reads their cgroups when those change.

use crate::events::{Event, send};
use floe_errors::chain;
use floe_model::{AllocId, Allocation, Namespace};
use floe_runtime::{OomCounts, Reservation, TaskProcess};
use floe_tasks::{Exit, NodeShortage};
use parking_lot::Mutex;
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The tasks are ranked again when the node's anonymous and shared memory has changed by this many pages.
const RANKING_STEP_PAGES: u64 = 2048;

/// Wakes the tasks' watchers after a kill anywhere on the node, and ranks the tasks that can exceed their reservation.
#[derive(Clone, Default)]
pub(crate) struct OomKills {
    kills: watch::Sender<()>,
    growing: Arc<Mutex<BTreeMap<TaskKey, Growing>>>,
}

type TaskKey = (AllocId, String);

/// A running task that can exceed its reservation.
#[derive(Clone)]
struct Growing {
    namespace: Namespace,
    /// As `JOB/TASK`.
    name: String,
    reservation: Reservation,
    /// `None` until it is ranked.
    score: Option<u16>,
    /// Whether it was beyond its reservation at the last two rankings. A kill frees memory, so the last alone may be too late.
    was_beyond: [bool; 2],
}

impl OomKills {
    /// Polls the node's counters. If the kernel lacks one, every poll counts as a change.
    pub(crate) async fn monitor(self) {
        let (mut earlier, mut ranked_pages) = ([None; 2], None);
        loop {
            tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL)).await;
            let (count, pages) = node_counters();
            // Wake them twice, because the kernel counts a kill for the node before it does for the cgroup.
            if count.is_none() || count != earlier[0] {
                self.kills.send_replace(());
            }
            earlier = [earlier[1], count];
            let has_changed = pages.zip(ranked_pages).is_none_or(|(now, then)| now.abs_diff(then) >= RANKING_STEP_PAGES);
            if self.growing.lock().values().any(|task| has_changed || task.score.is_none()) {
                ranked_pages = pages;
                let node = self.clone();
                if let Err(error) = floe_node::spawn_blocking(move || node.rank()).await {
                    tracing::warn!(%error, "failed to rank the tasks for the OOM killer");
                }
            }
        }
    }

    fn rank(&self) {
        let tasks = self.growing.lock().clone();
        for (key, task) in tasks {
            let is_beyond = task.reservation.is_exceeded();
            let score = task.reservation.rank(task.score).unwrap_or_else(|error| {
                tracing::warn!(alloc = %key.0, task = %key.1, error = %chain(&error), "failed to rank the task for the OOM killer");
                0
            });
            if let Some(task) = self.growing.lock().get_mut(&key) {
                (task.score, task.was_beyond) = (Some(score), [task.was_beyond[1], is_beyond]);
            }
        }
    }

    /// Describes the node after a kill in `namespace`. Those who read that task's events may have no access to other namespaces.
    fn shortage(&self, namespace: &Namespace) -> NodeShortage {
        let mut beyond: Vec<_> = self.growing.lock().values().cloned().collect();
        beyond.retain(|task| task.was_beyond.contains(&true) || task.reservation.is_exceeded());
        let all: Vec<_> = beyond.iter().map(|task| format!("{}/{}", task.namespace, task.name)).collect();
        tracing::warn!(beyond_reservation = ?all, "a task's process was killed because the node ran out of memory");
        let (own, others): (Vec<_>, Vec<_>) = beyond.into_iter().partition(|task| task.namespace == *namespace);
        NodeShortage { beyond: own.into_iter().map(|task| task.name).collect(), beyond_elsewhere: others.len() }
    }

    /// Starts to follow one run of a task.
    pub(crate) fn watcher(&self, alloc: Arc<Allocation>, task: String, process: Arc<TaskProcess>) -> Watcher {
        match Reservation::load(&process.handle().dir) {
            Ok(Some(reservation)) => {
                let (namespace, name) = (alloc.namespace.clone(), format!("{}/{task}", alloc.job_id));
                let growing = Growing { namespace, name, reservation, score: None, was_beyond: [false; 2] };
                self.growing.lock().insert((alloc.id.clone(), task.clone()), growing);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(alloc = %alloc.id, %task, error = %chain(&error), "failed to read the task's memory reservation"),
        }
        Watcher { node: self.clone(), alloc, task, process, reported: OomCounts::default(), shortage: None }
    }
}

/// Follows the kills in one run of a task, which is ranked until this is dropped.
pub(crate) struct Watcher {
    node: OomKills,
    alloc: Arc<Allocation>,
    task: String,
    process: Arc<TaskProcess>,
    reported: OomCounts,
    /// Set if the latest kill was for the node's memory.
    shortage: Option<NodeShortage>,
}

impl Watcher {
    /// Reports the kills while the task runs.
    pub(crate) async fn report(&mut self, events: mpsc::Sender<Event>) {
        let mut changes = self.node.kills.subscribe();
        loop {
            if self.process.oom_kills() > self.reported.kills && self.find_new_kills() {
                send(&events, Event::OomKills(self.task.clone(), self.reported.kills, self.shortage.clone())).await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the task's exit with the cause of its latest kill.
    pub(crate) fn explain(mut self, exit: Exit) -> Exit {
        if exit.oom_killed {
            self.find_new_kills();
        }
        Exit { node_shortage: self.shortage.take(), ..exit }
    }

    fn find_new_kills(&mut self) -> bool {
        let counts = read_counts(&self.process.handle().dir);
        let is_new = counts.kills > self.reported.kills;
        if is_new {
            self.shortage = counts.are_for_node_since(self.reported).then(|| self.node.shortage(&self.alloc.namespace));
            self.reported = counts;
        }
        is_new
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.node.growing.lock().remove(&(self.alloc.id.clone(), self.task.clone()));
    }
}

/// Set if the task in the shim directory `dir`, which nothing has watched, was killed for the node's memory.
pub(super) fn unwatched_shortage(dir: &Path) -> Option<NodeShortage> {
    read_counts(dir).are_for_node_since(OomCounts::default()).then(NodeShortage::default)
}

fn read_counts(dir: &Path) -> OomCounts {
    OomCounts::read(dir).unwrap_or_else(|error| {
        tracing::warn!(error = %chain(&error), "failed to read a task's out-of-memory kills");
        OomCounts::default()
    })
}

/// The node's kills, and its pages of anonymous and shared memory.
fn node_counters() -> (Option<u64>, Option<u64>) {
    let text = std::fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let counter = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok());
    (counter("oom_kill"), counter("nr_anon_pages").zip(counter("nr_shmem")).map(|(anonymous, shared)| anonymous + shared))
}
