//! `depends_on`: groups that wait for other groups or jobs.

use crate::{Job, report::quoted};
use std::{collections::BTreeSet, fmt};

/// Maximum number of steps of a cycle that an error message lists.
const MAX_LISTED_STEPS: usize = 12;

string_enum! {
    /// The state that all allocations of a dependency must reach.
    pub enum Condition { Healthy = "healthy", Started = "started", Complete = "complete" }
}

wire! {
    /// One `depends_on` block.
    pub struct Dependency {
        /// A job in the same namespace; empty for the group's own job.
        "Job" job: String,
        /// Empty for all groups of that job.
        "Group" group: String,
        "Condition" condition: Option<Condition>,
    }

    /// The current state of a group's dependency.
    pub struct DependencyStatus {
        "TaskGroup" task_group: String,
        "DependsOn" depends_on: Dependency,
        "Met" met: bool,
        /// Whether the dependency currently blocks the group. False once the group has started its current version.
        "Blocking" blocking: bool,
        /// Why the dependency is not met.
        "Description" description: String,
    }
}

impl Dependency {
    /// The condition, or the default for the type of `target`.
    pub fn condition_for(&self, target: &Job) -> Condition {
        self.condition.unwrap_or(if target.job_type.is_batch() { Condition::Complete } else { Condition::Healthy })
    }

    /// Explains why this version of `target` can never meet the dependency; `None` if it can.
    pub fn unsatisfiable_reason(&self, target: &Job) -> Option<String> {
        if !self.group.is_empty() && target.group(&self.group).is_none() {
            return Some(format!("job {} has no group {}", quoted(target.id.as_str()), quoted(&self.group)));
        }
        if !self.job.is_empty() && target.is_template() {
            return Some(format!("job {} is periodic or parameterized and has no allocations of its own", quoted(&self.job)));
        }
        let (condition, job_type) = (self.condition_for(target), target.job_type);
        let reachable = if job_type.is_batch() { Condition::Complete } else { Condition::Healthy };
        (condition != reachable && condition != Condition::Started)
            .then(|| format!("a {job_type} job never becomes {condition}; use \"{reachable}\" or \"started\""))
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.job.as_str(), self.group.as_str()) {
            ("", group) => write!(f, "group {}", quoted(group)),
            (job, "") => write!(f, "job {}", quoted(job)),
            (job, group) => write!(f, "group {} of job {}", quoted(group), quoted(job)),
        }
    }
}

/// A job ID and a group name. The empty name stands for the whole job.
type Vertex<'a> = (&'a str, &'a str);

/// Finds a dependency cycle that is reachable from `job`, and formats it like `a.web -> b.db -> a.web`. `find` looks up other jobs.
pub fn find_cycle<'a>(job: &'a Job, find: impl Fn(&str) -> Option<&'a Job>) -> Option<String> {
    let edges = |(id, group): Vertex<'a>| -> Vec<Vertex<'a>> {
        let Some(owner) = (if job.id == id { Some(job) } else { find(id) }) else { return Vec::new() };
        if group.is_empty() {
            return owner.task_groups.iter().filter(|g| !g.depends_on.is_empty()).map(|g| (id, g.name.as_str())).collect();
        }
        let named = owner.group(group).into_iter().flat_map(|g| &g.depends_on).filter(|d| !d.job.is_empty() || !d.group.is_empty());
        named.map(|d| (if d.job.is_empty() { id } else { d.job.as_str() }, d.group.as_str())).collect()
    };
    let root = (job.id.as_str(), "");
    let (mut path, mut visited, mut finished) = (vec![(root, edges(root))], BTreeSet::from([root]), BTreeSet::new());
    while let Some((vertex, remaining)) = path.last_mut() {
        match remaining.pop() {
            None => {
                finished.insert(*vertex);
                path.pop();
            }
            Some(next) if visited.insert(next) => path.push((next, edges(next))),
            Some(next) if finished.contains(&next) => {}
            Some(next) => return Some(format_cycle(path.iter().map(|(vertex, _)| *vertex).skip_while(|vertex| *vertex != next))),
        }
    }
    None
}

fn format_cycle<'a>(cycle: impl Iterator<Item = Vertex<'a>>) -> String {
    let mut groups = cycle.filter(|(_, group)| !group.is_empty());
    let mut steps: Vec<_> = groups.by_ref().take(MAX_LISTED_STEPS).map(|(job, group)| quoted(&format!("{job}.{group}"))).collect();
    steps.extend(groups.next().map(|_| "...".to_owned()));
    steps.extend(steps.first().cloned());
    steps.join(" -> ")
}
