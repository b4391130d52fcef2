//! Assigns CPU cores to tasks. Some tasks have reserved cores; the others share the rest, and are moved when that set changes.
//!
//! A task is tracked from just before it starts until it exits. The assignment is stored in its cgroup, so it survives an agent restart.

use floe_model::AllocId;
use floe_runtime::TaskProcess;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// An allocation ID and a task name.
type Key = (AllocId, String);

#[derive(Debug, Default)]
struct Member {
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
    members: Mutex<BTreeMap<Key, Member>>,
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
        let mut members = self.members();
        let assigned = (!cpuset.is_empty()).then(|| intersect(&self.shared(&members), &cpuset))?;
        let member = members.get_mut(&(alloc.id.clone(), task.to_owned()))?;
        (member.cpuset, member.assigned) = (cpuset, None);
        Some(assigned)
    }

    pub(crate) fn new(all: Vec<u16>, has_host_reserve: bool) -> Self {
        Self { all, has_host_reserve, members: Mutex::default() }
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<Key, Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a task that is about to start, and moves other tasks off its `reserved` cores. Returns the cores to run it on. Blocks.
    pub(crate) fn add(&self, alloc: &AllocId, task: &str, reserved: Vec<u16>) -> Vec<u16> {
        let mut members = self.members();
        let key = (alloc.clone(), task.to_owned());
        members.insert(key.clone(), Member { reserved: reserved.clone(), ..Member::default() });
        if !reserved.is_empty() {
            self.reassign(&mut members);
        }
        let assigned = if reserved.is_empty() { self.shared(&members) } else { reserved };
        members.entry(key).or_default().assigned = Some(assigned.clone());
        assigned
    }

    /// Records the process of a task that has started. Blocks.
    pub(crate) fn set_process(&self, alloc: &AllocId, task: &str, process: Arc<TaskProcess>) {
        let mut members = self.members();
        // There is no entry if the task has already exited.
        if let Some(member) = members.get_mut(&(alloc.clone(), task.to_owned())) {
            member.process = Some(process);
        }
        self.reassign(&mut members);
    }

    /// Adds a task that a previous agent started.
    pub(crate) fn restore(&self, alloc: &AllocId, task: &str, reserved: Vec<u16>, process: Arc<TaskProcess>) {
        let assigned = Some(reserved.clone()).filter(|reserved| !reserved.is_empty());
        self.members().insert((alloc.clone(), task.to_owned()), Member { reserved, process: Some(process), assigned, cpuset: Vec::new() });
    }

    /// Removes an exited task. Returns true if that freed reserved cores; the caller should then call [`Cores::rebalance`].
    pub(crate) fn remove(&self, alloc: &AllocId, task: &str) -> bool {
        self.members().remove(&(alloc.clone(), task.to_owned())).is_some_and(|member| !member.reserved.is_empty())
    }

    /// Gives all unreserved cores to the tasks that share cores. Blocks.
    pub(crate) fn rebalance(&self) {
        self.reassign(&mut self.members());
    }

    fn reassign(&self, members: &mut BTreeMap<Key, Member>) {
        let shared = self.shared(members);
        for ((alloc, task), member) in members.iter_mut().filter(|(_, member)| member.reserved.is_empty()) {
            let shared = intersect(&shared, &member.cpuset);
            let Some(process) = member.process.as_ref().filter(|_| member.assigned.as_ref() != Some(&shared)) else { continue };
            match process.set_cpus(&shared) {
                Ok(()) => member.assigned = Some(shared.clone()),
                Err(error) => tracing::warn!(%alloc, %task, %error, "failed to move a task off reserved cores"),
            }
        }
    }

    /// The cores for tasks without reserved cores. An empty list means all cores of the machine.
    fn shared(&self, members: &BTreeMap<Key, Member>) -> Vec<u16> {
        let is_free = |core: &&u16| !members.values().any(|member| member.reserved.contains(core));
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
