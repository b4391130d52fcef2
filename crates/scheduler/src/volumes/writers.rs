//! Warnings for a job whose allocations would write a volume at the same time as others, or wait for its single writer.

use crate::{
    feasible::{Requirements, cache::FeasibilityCache, is_in_datacenter_and_pool},
    rules::{DistinctHosts, distinct_hosts},
};
use floe_model::{
    Allocation, Job, JobType, Node, NodeId, TaskGroup,
    container::compose::is_compose,
    data_volume::{DataVolume, is_local},
    disconnect::group_of,
    host_volume::AccessMode,
    ids::alloc_name,
    rollout::UpdateOrder,
};
use floe_state::{State, host_volumes::PendingAlloc};
use std::collections::BTreeSet;

/// How many warnings are listed.
const MAX_WARNINGS: usize = 8;

/// A volume that a group writes, judging by its first allocation.
struct Written<'a> {
    group: &'a TaskGroup,
    volume: DataVolume,
    mode: AccessMode,
    /// The nodes on which the group may run, in order of ID.
    nodes: Vec<&'a Node>,
}

/// One warning for each way in which a volume of the canonicalized `job` could get a second writer.
pub fn second_writers(view: &State, job: &Job) -> Vec<String> {
    let all: Vec<Written<'_>> =
        job.task_groups.iter().filter(|group| group.count() > 0).flat_map(|group| written(view, job, group)).collect();
    let is_other = |other: &Job| other.namespace != job.namespace || (other.id != job.id && other.parent_id != job.id.as_str());
    let keys: Vec<_> = view.jobs_that_write_volumes().filter(|other| is_other(other)).map(|other| other.key()).collect();
    let others: Vec<_> = keys.iter().flat_map(|key| view.allocs_of_job(key)).filter(|alloc| !alloc.is_terminal()).collect();
    let mut lines = BTreeSet::new();
    for (position, own) in all.iter().enumerate() {
        // Compose services share volumes by design.
        if job.task_groups.iter().all(is_compose) {
            let mut foreign = others.iter().filter(|other| !floe_model::disconnect::group_of(other).is_some_and(is_compose));
            lines.extend(foreign.find_map(|other| own.with_alloc(job, other)));
            continue;
        }
        lines.extend(own.within_group(job));
        lines.extend(all.iter().take(position).find_map(|other| own.with_group(job, other)));
        lines.extend(others.iter().find_map(|other| own.with_alloc(job, other)));
    }
    let more = lines.len().saturating_sub(MAX_WARNINGS);
    lines.into_iter().take(MAX_WARNINGS).chain((more > 0).then(|| format!("{more} more warnings about volumes with two writers"))).collect()
}

fn written<'a>(view: &'a State, job: &Job, group: &'a TaskGroup) -> Vec<Written<'a>> {
    let name = alloc_name(&job.id, &group.name, 0);
    let mut volumes = DataVolume::written(group, &name);
    // Only the node can tell which volume such a name means.
    volumes.retain(|(volume, _)| !volume.name.contains("${"));
    if volumes.is_empty() {
        return Vec::new();
    }
    let locations = super::expected_data(view, PendingAlloc { job, group, name: &name });
    let pinned = locations.iter().find(|data| data.is_required && group.count() == 1).map(|data| data.node);
    let mut cache = FeasibilityCache::default();
    let requirements = Requirements::new(job, group, &mut cache);
    let nodes =
        view.nodes().map(|node| &**node).filter(|node| pinned.is_none_or(|id| *id == node.id) && is_in_datacenter_and_pool(job, node));
    let nodes: Vec<&Node> = nodes.filter(|node| requirements.filter_reason(node, None, &mut cache).is_none()).collect();
    volumes.into_iter().map(|(volume, mode)| Written { group, volume, mode, nodes: nodes.clone() }).collect()
}

impl Written<'_> {
    fn within_group(&self, job: &Job) -> Vec<String> {
        let Self { group, volume, mode, nodes } = self;
        let is_single = *mode == AccessMode::SingleWriter;
        let is_meant_for_sharing =
            *mode == AccessMode::MultiWriter || (!nodes.is_empty() && !nodes.iter().any(|node| self.matters(node, *mode)));
        if job.job_type.is_system() || is_meant_for_sharing {
            return Vec::new();
        }
        let (count, is_service) = (group.count(), job.job_type == JobType::Service);
        let is_common = DataVolume::written(group, &alloc_name(&job.id, &group.name, 1)).iter().any(|(second, _)| second == volume);
        let may_meet = if is_single { count as usize > nodes.len() } else { matches!(distinct_hosts(job, group), DistinctHosts::No) };
        let starts_first = group.update_order() == UpdateOrder::StartFirst && !is_single;
        let overlaps = [
            (count > 1 && is_common && may_meet, format!("its {count} allocations"), "lower count, or give each its own volume"),
            (is_service && group.canaries() > 0, "a canary and the old allocation".to_owned(), "remove canary"),
            (is_service && starts_first, "the new and the old allocation".to_owned(), "remove order = \"start_first\""),
        ];
        let mut lines: Vec<_> = overlaps
            .into_iter()
            .filter(|(applies, ..)| *applies)
            .map(|(_, writers, remedy)| self.warning(&writers, *mode, remedy))
            .collect();
        if let Some(line) = lines.first_mut().filter(|_| volume.is_named && count > 1 && is_common && nodes.len() > 1) {
            line.push_str(". Without that, instances on different nodes get separate copies, and do not see each other's files");
        }
        lines
    }

    fn with_group(&self, job: &Job, other: &Written<'_>) -> Option<String> {
        let is_shared = other.group.name != self.group.name
            && other.volume == self.volume
            && !matches!(distinct_hosts(job, self.group), DistinctHosts::Job);
        let may_meet = is_shared && other.nodes.iter().any(|node| self.may_meet(&node.id, other.mode));
        may_meet.then(|| self.warning(&format!("it and group {:?}", other.group.name), other.mode, "make one of them read-only"))
    }

    fn with_alloc(&self, job: &Job, other: &Allocation) -> Option<String> {
        let (_, mode) = DataVolume::written(group_of(other)?, &other.name).into_iter().find(|(volume, _)| *volume == self.volume)?;
        let name = match other.namespace == job.namespace {
            true => format!("job {:?}", other.job_id.as_str()),
            // Each namespace has its own named volumes.
            false if self.volume.is_named => return None,
            false => "a job of another namespace".to_owned(),
        };
        let lacks_data =
            |node: &&Node| node.id != other.node_id && (self.volume.is_named || is_local(node, &self.volume.name) != Some(false));
        let remedy = match self.nodes.iter().any(lacks_data) {
            true => "it may start on another node, which lacks that job's data; stop that job first",
            false => "stop that job first",
        };
        self.may_meet(&other.node_id, mode).then(|| self.warning(&format!("it and {name}"), mode, remedy))
    }

    fn may_meet(&self, node: &NodeId, other: AccessMode) -> bool {
        let found = self.nodes.binary_search_by(|own| own.id.cmp(node)).ok().and_then(|position| self.nodes.get(position));
        found.is_some_and(|node| self.matters(node, other))
    }

    /// Whether a second writer on this node deserves a warning. Sockets and network shares are meant to have several.
    fn matters(&self, node: &Node, other: AccessMode) -> bool {
        let has_local_data = self.volume.is_named || is_local(node, &self.volume.name) != Some(false);
        self.mode.conflicts_with(other) || (has_local_data && [self.mode, other] != [AccessMode::MultiWriter; 2])
    }

    fn warning(&self, writers: &str, other: AccessMode, remedy: &str) -> String {
        let (group, volume) = (&self.group.name, &self.volume);
        if self.mode.conflicts_with(other) {
            return format!(
                "group {group:?}: {writers} cannot share single-writer {volume}, so the later one will not start on that node; {remedy}"
            );
        }
        let declare = if volume.is_named {
            ", or for files such as uploads set access_mode = \"single-node-multi-writer\" in the mount's volume_options"
        } else {
            ", or set access_mode = \"single-node-multi-writer\" if that is safe"
        };
        format!("group {group:?}: {writers} may write {volume} at the same time, which corrupts a database; {remedy}{declare}")
    }
}
