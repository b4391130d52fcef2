//! Which processors tasks run on. Some tasks have processors of their own; the others share what is left, and move when that changes.
//!
//! A task is a member from just before it starts until it has ended. Its cgroup says where it runs, so what is written there outlives the agent.

use floe_model::AllocId;
use floe_runtime::TaskProcess;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A task of an allocation.
type Key = (AllocId, String);

#[derive(Debug, Default)]
struct Member {
    /// Its `cpuset_cpus`, which reserve nothing.
    cpuset: Vec<u16>,
    own: Vec<u16>,
    /// `None` while it starts.
    process: Option<Arc<TaskProcess>>,
    /// Where it was told to run; `None` when an earlier agent did.
    told: Option<Vec<u16>>,
}

/// See the module.
pub(crate) struct Cores {
    /// Those that tasks may have.
    all: Vec<u16>,
    /// The node keeps others for itself.
    keeps_some: bool,
    members: Mutex<BTreeMap<Key, Member>>,
}

/// The shared cores (empty for all) that are in `cpuset`; all shared cores if other tasks have reserved the whole set.
fn within(shared: &[u16], cpuset: &[u16]) -> Vec<u16> {
    let common: Vec<u16> = cpuset.iter().copied().filter(|core| shared.is_empty() || shared.contains(core)).collect();
    if common.is_empty() { shared.to_vec() } else { common }
}

impl Cores {
    /// Applies a member's `cpuset_cpus`. Returns where it runs, if it has any.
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

    /// A task is about to start, and to have these for itself. The others leave them before this returns; then it says where the task is to run.
    /// Blocks.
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

    /// It runs. Blocks.
    pub(crate) fn runs(&self, alloc: &AllocId, task: &str, process: Arc<TaskProcess>) {
        let mut members = self.members();
        // Nothing is there when it has ended already.
        if let Some(member) = members.get_mut(&(alloc.clone(), task.to_owned())) {
            member.process = Some(process);
        }
        self.settle(&mut members);
    }

    /// An earlier agent started it.
    pub(crate) fn found(&self, alloc: &AllocId, task: &str, own: Vec<u16>, process: Arc<TaskProcess>) {
        let told = Some(own.clone()).filter(|own| !own.is_empty());
        self.members().insert((alloc.clone(), task.to_owned()), Member { own, process: Some(process), told, cpuset: Vec::new() });
    }

    /// It has ended. True when others may use what it had: [`Cores::spread`].
    pub(crate) fn leave(&self, alloc: &AllocId, task: &str) -> bool {
        self.members().remove(&(alloc.clone(), task.to_owned())).is_some_and(|member| !member.own.is_empty())
    }

    /// Lets all who share processors use all that nobody has for itself. Blocks.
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

    /// Where tasks run that have no processors of their own; empty for all that there are.
    fn shared(&self, members: &BTreeMap<Key, Member>) -> Vec<u16> {
        let is_free = |core: &&u16| !members.values().any(|member| member.own.contains(core));
        let free: Vec<u16> = self.all.iter().filter(is_free).copied().collect();
        // Who is given next to nothing must run somewhere all the same.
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
