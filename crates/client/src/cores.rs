//! Assigns CPU cores to tasks. Some tasks have reserved cores; the others share the rest, and are moved when that set changes.
//!
//! A task is tracked from just before it starts until it exits. The assignment is stored in its cgroup, so it survives an agent restart.

use floe_model::AllocId;
use floe_runtime::TaskProcess;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// An allocation ID and a task name.
type Key = (AllocId, String);

#[derive(Debug, Default)]
struct TaskCores {
    /// The task's `cpuset_cpus` setting, which restricts where it runs but reserves no cores.
    cpuset: Vec<u16>,
    reserved: Vec<u16>,
    /// `None` while the task is starting.
    process: Option<Arc<TaskProcess>>,
    /// The cores last assigned to the task; `None` if unknown, such as after an agent restart.
    assigned: Option<Vec<u16>>,
}

/// The core assignments of the node's tasks.
pub(crate) struct Cores {
    /// The cores available to tasks.
    all: Vec<u16>,
    /// Whether the cores outside `all` are reserved for the host.
    has_host_reserve: bool,
    tasks: Mutex<BTreeMap<Key, TaskCores>>,
}

/// Intersects the shared cores (empty means all cores) with `cpuset`. Falls back to all shared cores if other tasks have reserved every
/// core in `cpuset`.
fn intersect(shared: &[u16], cpuset: &[u16]) -> Vec<u16> {
    let common: Vec<u16> = cpuset.iter().copied().filter(|core| shared.is_empty() || shared.contains(core)).collect();
    if common.is_empty() { shared.to_vec() } else { common }
}

impl Cores {
    /// Applies a task's `cpuset_cpus`. Returns the cores to run on, or `None` if the task does not set it.
    pub(crate) fn restrict(&self, alloc: &floe_model::Allocation, task: &str) -> Option<Vec<u16>> {
        let cpuset = floe_model::container::cpuset(alloc.job.as_deref()?.group(&alloc.task_group)?.task(task)?);
        let mut tasks = self.tasks.lock();
        let assigned = (!cpuset.is_empty()).then(|| intersect(&self.shared(&tasks), &cpuset))?;
        let entry = tasks.get_mut(&(alloc.id.clone(), task.to_owned()))?;
        (entry.cpuset, entry.assigned) = (cpuset, None);
        Some(assigned)
    }

    pub(crate) fn new(all: Vec<u16>, has_host_reserve: bool) -> Self {
        Self { all, has_host_reserve, tasks: Mutex::default() }
    }

    /// Adds a task that is about to start, and moves other tasks off its `reserved` cores. Returns the cores to run it on. Blocks.
    pub(crate) fn add(&self, alloc: &AllocId, task: &str, reserved: Vec<u16>) -> Vec<u16> {
        let mut tasks = self.tasks.lock();
        let key = (alloc.clone(), task.to_owned());
        tasks.insert(key.clone(), TaskCores { reserved: reserved.clone(), ..TaskCores::default() });
        if !reserved.is_empty() {
            self.reassign(&mut tasks);
        }
        let assigned = if reserved.is_empty() { self.shared(&tasks) } else { reserved };
        tasks.entry(key).or_default().assigned = Some(assigned.clone());
        assigned
    }

    /// Records the process of a task that has started. Blocks.
    pub(crate) fn set_process(&self, alloc: &AllocId, task: &str, process: Arc<TaskProcess>) {
        let mut tasks = self.tasks.lock();
        // There is no entry if the task has already exited.
        if let Some(entry) = tasks.get_mut(&(alloc.clone(), task.to_owned())) {
            entry.process = Some(process);
        }
        self.reassign(&mut tasks);
    }

    /// Adds a task that a previous agent started.
    pub(crate) fn restore(&self, alloc: &AllocId, task: &str, reserved: Vec<u16>, process: Arc<TaskProcess>) {
        let assigned = Some(reserved.clone()).filter(|reserved| !reserved.is_empty());
        self.tasks
            .lock()
            .insert((alloc.clone(), task.to_owned()), TaskCores { reserved, process: Some(process), assigned, cpuset: Vec::new() });
    }

    /// Removes an exited task. Returns true if that freed reserved cores; the caller should then call [`Cores::rebalance`].
    pub(crate) fn remove(&self, alloc: &AllocId, task: &str) -> bool {
        self.tasks.lock().remove(&(alloc.clone(), task.to_owned())).is_some_and(|entry| !entry.reserved.is_empty())
    }

    /// Gives all unreserved cores to the tasks that share cores. Blocks.
    pub(crate) fn rebalance(&self) {
        self.reassign(&mut self.tasks.lock());
    }

    fn reassign(&self, tasks: &mut BTreeMap<Key, TaskCores>) {
        let shared = self.shared(tasks);
        for ((alloc, task), entry) in tasks.iter_mut().filter(|(_, entry)| entry.reserved.is_empty()) {
            let shared = intersect(&shared, &entry.cpuset);
            let Some(process) = entry.process.as_ref().filter(|_| entry.assigned.as_ref() != Some(&shared)) else { continue };
            match process.set_cpus(&shared) {
                Ok(()) => entry.assigned = Some(shared.clone()),
                Err(error) => tracing::warn!(%alloc, %task, %error, "failed to move a task off reserved cores"),
            }
        }
    }

    /// The cores for tasks without reserved cores. An empty list means all cores of the machine.
    fn shared(&self, tasks: &BTreeMap<Key, TaskCores>) -> Vec<u16> {
        let is_free = |core: &&u16| !tasks.values().any(|entry| entry.reserved.contains(core));
        let free: Vec<u16> = self.all.iter().filter(is_free).copied().collect();
        // Tasks need somewhere to run even when every core is reserved.
        let assigned = if free.is_empty() { self.all.clone() } else { free };
        if assigned.len() == self.all.len() && !self.has_host_reserve { Vec::new() } else { assigned }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::node::format_core_list;

    fn assign(cores: &Cores, alloc: &str, reserved: &[u16]) -> String {
        format_core_list(&cores.add(&alloc.into(), "t", reserved.to_vec()))
    }

    #[test]
    fn shared_tasks_run_on_unreserved_cores() {
        let cores = Cores::new(vec![0, 1, 2, 3], false);
        assert_eq!(assign(&cores, "shares", &[]), "", "all cores are shared");
        assert_eq!(assign(&cores, "has", &[1, 2]), "1-2");
        assert_eq!(assign(&cores, "shares too", &[]), "0,3");
        assert_eq!(assign(&cores, "has the rest", &[0, 3]), "0,3");
        assert_eq!(assign(&cores, "is left over", &[]), "", "it must run somewhere");
        assert!(cores.remove(&"has the rest".into(), "t") && !cores.remove(&"is left over".into(), "t"));
        assert_eq!(assign(&cores, "shares as well", &[]), "0,3");
        assert!(cores.remove(&"has".into(), "t") && !cores.remove(&"has".into(), "t"));
        assert_eq!(assign(&cores, "shares all again", &[]), "");
    }

    #[test]
    fn host_reserved_cores_are_never_used() {
        let cores = Cores::new(vec![2, 3], true);
        assert_eq!([assign(&cores, "a", &[]), assign(&cores, "b", &[2, 3]), assign(&cores, "c", &[])], ["2-3", "2-3", "2-3"]);
    }
}
