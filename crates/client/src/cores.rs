//! Assigns CPU cores to tasks. Some tasks have reserved cores; the others share the rest, and are moved when that set changes.
//!
//! A task is a member from just before it starts until it exits. The assignment is stored in its cgroup, so it survives an agent restart.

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
    /// Its `cpuset_cpus`, which reserve nothing.
    cpuset: Vec<u16>,
    own: Vec<u16>,
    /// `None` while the task is starting.
    process: Option<Arc<TaskProcess>>,
    /// The cores last assigned to the task; `None` if unknown, such as after an agent restart.
    told: Option<Vec<u16>>,
}

/// The core assignments of the node's tasks.
pub(crate) struct Cores {
    /// The cores available to tasks.
    all: Vec<u16>,
    /// Whether other cores are reserved for the host.
    keeps_some: bool,
    members: Mutex<BTreeMap<Key, Member>>,
}

/// The shared cores (empty for all) that are in `cpuset`; all shared cores if other tasks have reserved the whole set.
fn within(shared: &[u16], cpuset: &[u16]) -> Vec<u16> {
    let common: Vec<u16> = cpuset.iter().copied().filter(|core| shared.is_empty() || shared.contains(core)).collect();
    if common.is_empty() { shared.to_vec() } else { common }
}

impl Cores {
    /// Applies a member's `cpuset_cpus`. Returns the cores to run on, or `None` if it sets none.
    pub(crate) fn restrict(&self, alloc: &floe_model::Allocation, task: &str) -> Option<Vec<u16>> {
        let cpuset = floe_model::container::cpuset(alloc.job.as_deref()?.group(&alloc.task_group)?.task(task)?);
        let mut members = self.members();
        let place = (!cpuset.is_empty()).then(|| within(&self.shared(&members), &cpuset))?;
        let member = members.get_mut(&(alloc.id.clone(), task.to_owned()))?;
        (member.cpuset, member.told) = (cpuset, None);
        Some(place)
    }

    pub(crate) fn new(all: Vec<u16>, keeps_some: bool) -> Self {
        Self { all, keeps_some, members: Mutex::default() }
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<Key, Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a task that is about to start, and moves other tasks off its `reserved` cores. Returns the cores to run it on. Blocks.
    pub(crate) fn enter(&self, alloc: &AllocId, task: &str, own: Vec<u16>) -> Vec<u16> {
        let mut members = self.members();
        let key = (alloc.clone(), task.to_owned());
        members.insert(key.clone(), Member { own: own.clone(), ..Member::default() });
        if !own.is_empty() {
            self.settle(&mut members);
        }
        let place = if own.is_empty() { self.shared(&members) } else { own };
        members.entry(key).or_default().told = Some(place.clone());
        place
    }

    /// Records the process of a task that has started. Blocks.
    pub(crate) fn runs(&self, alloc: &AllocId, task: &str, process: Arc<TaskProcess>) {
        let mut members = self.members();
        // There is no entry if the task has already exited.
        if let Some(member) = members.get_mut(&(alloc.clone(), task.to_owned())) {
            member.process = Some(process);
        }
        self.settle(&mut members);
    }

    /// Adds a task that a previous agent started.
    pub(crate) fn found(&self, alloc: &AllocId, task: &str, own: Vec<u16>, process: Arc<TaskProcess>) {
        let told = Some(own.clone()).filter(|own| !own.is_empty());
        self.members().insert((alloc.clone(), task.to_owned()), Member { own, process: Some(process), told, cpuset: Vec::new() });
    }

    /// Removes an exited task. Returns true if that freed reserved cores, which calls for [`Cores::rebalance`].
    pub(crate) fn leave(&self, alloc: &AllocId, task: &str) -> bool {
        self.members().remove(&(alloc.clone(), task.to_owned())).is_some_and(|member| !member.own.is_empty())
    }

    /// Gives all unreserved cores to the tasks that share cores. Blocks.
    pub(crate) fn spread(&self) {
        self.settle(&mut self.members());
    }

    fn settle(&self, members: &mut BTreeMap<Key, Member>) {
        let shared = self.shared(members);
        for ((alloc, task), member) in members.iter_mut().filter(|(_, member)| member.own.is_empty()) {
            let shared = within(&shared, &member.cpuset);
            let Some(process) = member.process.as_ref().filter(|_| member.told.as_ref() != Some(&shared)) else { continue };
            match process.confine(&shared) {
                Ok(()) => member.told = Some(shared.clone()),
                Err(error) => tracing::warn!(%alloc, %task, %error, "failed to move a task off reserved cores"),
            }
        }
    }

    /// The cores for tasks without reserved cores; empty means all of the machine's.
    fn shared(&self, members: &BTreeMap<Key, Member>) -> Vec<u16> {
        let is_free = |core: &&u16| !members.values().any(|member| member.own.contains(core));
        let free: Vec<u16> = self.all.iter().filter(is_free).copied().collect();
        // Tasks need somewhere to run even when every core is reserved.
        let place = if free.is_empty() { self.all.clone() } else { free };
        if place.len() == self.all.len() && !self.keeps_some { Vec::new() } else { place }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::node::core_list;

    fn place(cores: &Cores, alloc: &str, own: &[u16]) -> String {
        core_list(&cores.enter(&alloc.into(), "t", own.to_vec()))
    }

    #[test]
    fn who_has_none_of_its_own_runs_where_nobody_has() {
        let cores = Cores::new(vec![0, 1, 2, 3], false);
        assert_eq!(place(&cores, "shares", &[]), "", "all are there for all");
        assert_eq!(place(&cores, "has", &[1, 2]), "1-2");
        assert_eq!(place(&cores, "shares too", &[]), "0,3");
        assert_eq!(place(&cores, "has the rest", &[0, 3]), "0,3");
        assert_eq!(place(&cores, "is left over", &[]), "", "it must run somewhere");
        assert!(cores.leave(&"has the rest".into(), "t") && !cores.leave(&"is left over".into(), "t"));
        assert_eq!(place(&cores, "shares as well", &[]), "0,3");
        assert!(cores.leave(&"has".into(), "t") && !cores.leave(&"has".into(), "t"));
        assert_eq!(place(&cores, "shares all again", &[]), "");
    }

    #[test]
    fn what_the_node_keeps_is_used_by_nobody() {
        let cores = Cores::new(vec![2, 3], true);
        assert_eq!([place(&cores, "a", &[]), place(&cores, "b", &[2, 3]), place(&cores, "c", &[])], ["2-3", "2-3", "2-3"]);
    }
}
