//! Assigns reserved CPU cores to tasks, taking the node's first free cores.

use floe_model::{Node, TaskGroup, resources::Amounts};
use floe_state::fit::Usage;

/// The cores that a group's tasks request.
#[derive(Debug, Default)]
pub(crate) struct CoreRequests<'a> {
    /// Core count by task.
    requests: Vec<(&'a str, usize)>,
    total: usize,
}

impl<'a> CoreRequests<'a> {
    pub(crate) fn new(group: &'a TaskGroup) -> Self {
        let cores = |task: &floe_model::Task| usize::try_from(task.resources.as_ref().map_or(0, |r| r.cores())).unwrap_or(usize::MAX);
        let requests: Vec<_> = group.tasks.iter().map(|task| (task.name.as_str(), cores(task))).filter(|(_, n)| *n > 0).collect();
        let total = requests.iter().fold(0, |sum: usize, (_, n)| sum.saturating_add(*n));
        Self { requests, total }
    }

    /// The CPU, in MHz, that the requested cores provide on `node`.
    pub(crate) fn amounts(&self, node: &Node) -> Amounts {
        let total = i64::try_from(self.total).unwrap_or(i64::MAX);
        Amounts { cpu_mhz: total.saturating_mul(node.core_mhz()), ..Amounts::default() }
    }

    /// Why the node could not provide the cores even if all were free; `None` if it could.
    pub(crate) fn filter_reason(&self, node: &Node) -> Option<String> {
        match self.total {
            n if n <= node.node_resources.cpu.reservable_cpu_cores.len() => None,
            1 => Some("missing core that can be reserved".to_owned()),
            n => Some(format!("missing {n} cores that can be reserved")),
        }
    }

    /// Picks free cores of `node` for each task; `None` if there are too few.
    pub(crate) fn assign(&self, node: &Node, usage: &Usage) -> Option<Vec<(&'a str, Vec<u16>)>> {
        let mut free = node.node_resources.cpu.reservable_cpu_cores.iter().copied().filter(|core| !usage.reserves_core(*core));
        let mut pick = |(task, count): &(&'a str, usize)| {
            let picked: Vec<u16> = free.by_ref().take(*count).collect();
            (picked.len() == *count).then_some((*task, picked))
        };
        self.requests.iter().map(&mut pick).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Allocation, Task, resources::Resources};

    fn node(reservable: &[u16]) -> Node {
        let mut node = Node::default();
        node.node_resources.cpu.reservable_cpu_cores = reservable.to_vec();
        node.node_resources.cpu.total_cpu_cores = 4;
        node.node_resources.cpu.cpu_shares = 8_000;
        node
    }

    fn group(requests: &[i64]) -> TaskGroup {
        let resources = |cores: &i64| Some(Resources { cores: Some(*cores), cpu: Some(0), ..Resources::default() });
        let task = |(i, cores): (usize, &i64)| Task { name: format!("t{i}"), resources: resources(cores), ..Task::default() };
        TaskGroup { tasks: requests.iter().enumerate().map(task).collect(), ..TaskGroup::default() }
    }

    #[test]
    fn each_task_gets_distinct_free_cores() {
        let group = group(&[1, 0, 2]);
        let cores = CoreRequests::new(&group);
        let node = node(&[0, 1, 2, 3]);
        let mut usage = Usage::default();
        assert_eq!(cores.assign(&node, &usage).unwrap(), [("t0", vec![0]), ("t2", vec![1, 2])]);
        assert_eq!(cores.amounts(&node).cpu_mhz, 6_000);
        let mut other = Allocation { id: "a".into(), ..Allocation::default() };
        other.allocated_resources.tasks.entry("t".to_owned()).or_default().cpu.reserved_cores = vec![1];
        usage.add(&other);
        assert_eq!(cores.assign(&node, &usage).unwrap(), [("t0", vec![0]), ("t2", vec![2, 3])]);
        usage.remove(&other);
        usage.add(&Allocation { id: "b".into(), ..other.clone() });
        usage.add(&{
            other.allocated_resources.tasks.entry("t".to_owned()).or_default().cpu.reserved_cores = vec![3];
            other
        });
        assert_eq!(cores.assign(&node, &usage), None, "only two cores are free");
    }

    #[test]
    fn node_with_too_few_cores_is_filtered() {
        let (one, three, none) = (group(&[1]), group(&[3]), group(&[0]));
        assert_eq!(CoreRequests::new(&one).filter_reason(&node(&[])).unwrap(), "missing core that can be reserved");
        assert_eq!(CoreRequests::new(&three).filter_reason(&node(&[0, 1])).unwrap(), "missing 3 cores that can be reserved");
        assert_eq!(CoreRequests::new(&three).filter_reason(&node(&[0, 1, 3])), None);
        assert_eq!(CoreRequests::new(&none).filter_reason(&node(&[])), None, "no cores are requested");
    }
}
