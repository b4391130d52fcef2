//! Health checks for hosts and services, based on a single point-in-time view of the cluster.

use crate::commands::cluster::remote::ClusterView;
use floe_api::types::{AllocationListStub, JobListStub};
use floe_inventory::Role;
use floe_model::{AllocClientStatus, AllocDesiredStatus, JobType, NodeStatus, declared::owner_of, health::Asker};
use std::collections::{BTreeMap, BTreeSet};

/// A task group: namespace, job and name.
type GroupKey = (String, String, String);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct GroupCounts {
    healthy: i64,
    /// Allocations that should be running, including unplaced ones.
    desired: i64,
}

/// Allocation counts for the task groups of all running service and system jobs.
#[derive(Debug, Default)]
pub(super) struct ServiceHealth(BTreeMap<GroupKey, GroupCounts>);

impl ServiceHealth {
    pub(super) fn from_view(view: &ClusterView) -> Self {
        Self::count(view, |_| true, |_, _| true)
    }

    /// Counts only the jobs of `owner`. Only allocations of the current job version count as healthy.
    pub(super) fn declared_by(view: &ClusterView, owner: &str) -> Self {
        Self::count(view, |job| job.meta.as_ref().and_then(owner_of) == Some(owner), |job, alloc| alloc.job_version == job.version)
    }

    fn count(
        view: &ClusterView,
        include_job: impl Fn(&JobListStub) -> bool,
        counts_as_healthy: impl Fn(&JobListStub, &AllocationListStub) -> bool,
    ) -> Self {
        let is_active = |job: &&JobListStub| !job.stop && matches!(job.job_type, JobType::Service | JobType::System) && include_job(job);
        let jobs: BTreeMap<_, _> = view.jobs.iter().filter(is_active).map(|job| ((&job.namespace, &job.id), job)).collect();
        let key = |job: &JobListStub, group: &str| (job.namespace.to_string(), job.id.to_string(), group.to_owned());
        let mut groups: BTreeMap<GroupKey, GroupCounts> = BTreeMap::new();
        for job in jobs.values() {
            for (name, summary) in job.job_summary.iter().flat_map(|summary| &summary.summary) {
                groups.entry(key(job, name)).or_default().desired += summary.queued;
            }
        }
        let mut names: BTreeSet<_> =
            view.allocs.iter().filter(|alloc| should_run(alloc)).map(|alloc| (&alloc.namespace, &alloc.name)).collect();
        for alloc in &view.allocs {
            let Some(job) = jobs.get(&(&alloc.namespace, &alloc.job_id)) else { continue };
            let is_desired = should_run(alloc) || (awaits_replacement(job, alloc) && names.insert((&alloc.namespace, &alloc.name)));
            if !is_desired {
                continue;
            }
            let count = groups.entry(key(job, &alloc.task_group)).or_default();
            count.desired += 1;
            count.healthy += i64::from(is_healthy(alloc) && counts_as_healthy(job, alloc));
        }
        Self(groups)
    }

    /// Describes the first group whose healthy count is below both its healthy count in `before` and its desired count. Failures that
    /// already existed in `before` are thus ignored.
    pub(super) fn worse_than(&self, before: &ServiceHealth) -> Option<String> {
        self.first_shortfall(|group, count| before.0.get(group).map_or(0, |old| old.healthy).min(count.desired))
    }

    /// Describes the first group whose healthy count is below its desired count.
    pub(super) fn incomplete(&self) -> Option<String> {
        self.first_shortfall(|_, count| count.desired)
    }

    fn first_shortfall(&self, required: impl Fn(&GroupKey, &GroupCounts) -> i64) -> Option<String> {
        let (group, count) = self.0.iter().find(|(group, count)| count.healthy < required(group, count))?;
        let (_, job, name) = group;
        Some(format!("group {name} of job {job} has {} of {} healthy allocations", count.healthy, required(group, count)))
    }
}

/// The running instances of each group of a service job.
fn instances(view: &ClusterView) -> BTreeMap<GroupKey, Vec<&AllocationListStub>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for alloc in view.allocs.iter().filter(|alloc| alloc.job_type == JobType::Service && should_run(alloc)) {
        groups.entry((alloc.namespace.to_string(), alloc.job_id.to_string(), alloc.task_group.clone())).or_default().push(alloc);
    }
    groups
}

/// The newest instance of each healthy group that ran on several nodes `before`, and is now on one. With two nodes, a round of drains
/// leaves everything on the node that was drained first.
pub(super) fn stacked_since<'a>(before: &ClusterView, now: &'a ClusterView) -> Vec<&'a AllocationListStub> {
    let nodes = |all: &[&AllocationListStub]| all.iter().map(|alloc| &alloc.node_id).collect::<BTreeSet<_>>().len();
    let before = instances(before);
    let mut groups = instances(now);
    groups.retain(|key, all| before.get(key).is_some_and(|old| nodes(old) > 1) && all.len() > 1 && nodes(all) == 1);
    groups.retain(|_, all| all.iter().all(|alloc| is_healthy(alloc) && alloc.desired_transition.migrate != Some(true)));
    groups.into_values().filter_map(|all| all.into_iter().max_by_key(|alloc| (alloc.create_index, &alloc.name))).collect()
}

fn should_run(alloc: &AllocationListStub) -> bool {
    let is_replaced = !alloc.next_allocation.is_empty() && alloc.client_status != AllocClientStatus::Running;
    alloc.desired_status == AllocDesiredStatus::Run && alloc.client_status != AllocClientStatus::Complete && !is_replaced
}

/// During its rescheduling delay, a failed allocation is stopped, and its replacement is not yet queued.
fn awaits_replacement(job: &JobListStub, alloc: &AllocationListStub) -> bool {
    alloc.client_status == AllocClientStatus::Failed
        && alloc.job_version == job.version
        && !alloc.followup_eval_id.is_empty()
        && alloc.next_allocation.is_empty()
}

fn is_healthy(alloc: &AllocationListStub) -> bool {
    Asker::Traffic.accepts(alloc.instance().assess().condition)
}

/// Returns the reason why agent `id` is not a healthy member in its role, if any.
pub(super) fn member_problem(view: &ClusterView, id: &str, role: Role) -> Option<String> {
    let server = view.health.servers.iter().find(|server| server.id == id);
    let node = view.nodes.iter().find(|node| node.id.as_str() == id);
    let problem = match (role.is_server().then_some(server), role.is_client().then_some(node)) {
        (Some(None), _) => "it is not a Raft member".to_owned(),
        (Some(Some(server)), _) if !server.healthy => "the leader reports its server as unhealthy".to_owned(),
        (Some(Some(server)), _) if !server.voter => "it is not a voter yet".to_owned(),
        (_, Some(None)) => "its node is not registered".to_owned(),
        (_, Some(Some(node))) if node.status != NodeStatus::Ready => format!("its node is {}", node.status),
        _ => return None,
    };
    Some(problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Builds a job with allocations in the given states; `critical` is a running allocation with a failing check.
    fn services(states: &[&str], queued: i64) -> ServiceHealth {
        let alloc = |state: &&str| {
            if let Some(name) = state.strip_prefix("delayed") {
                return json!({ "JobID": "web", "TaskGroup": "g", "Name": name, "DesiredStatus": "stop", "ClientStatus": "failed", "FollowupEvalID": "e" });
            }
            let (status, check) = if *state == "critical" { ("running", "critical") } else { (*state, "passing") };
            json!({ "JobID": "web", "TaskGroup": "g", "DesiredStatus": "run", "ClientStatus": status, "Checks": { "c": { "Status": check } } })
        };
        let job = json!([{ "ID": "web", "Type": "service", "JobSummary": { "Summary": { "g": { "Queued": queued } } } }]);
        let allocs = serde_json::from_value(states.iter().map(alloc).collect()).expect("allocations");
        ServiceHealth::from_view(&ClusterView { allocs, jobs: serde_json::from_value(job).expect("jobs"), ..ClusterView::default() })
    }

    #[test]
    fn a_failure_counts_until_it_is_replaced() {
        let waiting = services(&["running", "delayed[1]"], 0);
        assert_eq!(waiting.incomplete().as_deref(), Some("group g of job web has 1 of 2 healthy allocations"));
        assert!(waiting.worse_than(&services(&["running", "running"], 0)).is_some());
        assert_eq!(services(&["running", "delayed"], 0).incomplete(), None, "another allocation has its name");
    }

    #[test]
    fn only_a_group_that_was_spread_is_moved_apart() {
        let view = |nodes: &[(&str, &str)]| {
            let allocs = nodes.iter().zip(1..).map(|((job, node), index)| {
                json!({ "JobID": job, "JobType": "service", "NodeID": node, "CreateIndex": index, "DesiredStatus": "run", "ClientStatus": "running" })
            });
            ClusterView { allocs: serde_json::from_value(allocs.collect()).expect("allocations"), ..ClusterView::default() }
        };
        let before = view(&[
            ("web", "a"),
            ("web", "b"),
            ("pinned", "a"),
            ("pinned", "a"),
            ("apart", "a"),
            ("apart", "b"),
            ("fewer", "a"),
            ("fewer", "b"),
        ]);
        let now = view(&[("web", "a"), ("web", "a"), ("pinned", "a"), ("pinned", "a"), ("apart", "b"), ("apart", "c"), ("fewer", "a")]);
        assert_eq!(Vec::from_iter(stacked_since(&before, &now).iter().map(|alloc| alloc.create_index)), [2]);
    }

    #[test]
    fn only_regressions_are_reported() {
        let before = services(&["running", "running", "failed"], 0);
        assert_eq!(services(&["running", "running", "failed"], 0).worse_than(&before), None);
        assert_eq!(services(&["running"], 0).worse_than(&before), None, "it was scaled down");
        for worse in [services(&["running", "critical"], 0), services(&["running", "pending"], 0), services(&["running"], 1)] {
            assert_eq!(worse.worse_than(&before).as_deref(), Some("group g of job web has 1 of 2 healthy allocations"));
        }
        assert!(before.incomplete().is_some() && services(&["running"], 0).incomplete().is_none());
    }
}
