//! Refuses a job that needs two writers where the node allows one, and warns of the other ways in which a volume gets a second writer.

use crate::{
    feasible::{Requirements, cache::FeasibilityCache, is_in_datacenter_and_pool},
    rules::{DistinctHosts, distinct_hosts},
};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Node, NodeId, TaskGroup,
    container::compose::is_compose,
    data_volume::{DataVolume, is_local},
    host_volume::AccessMode,
    ids::alloc_name,
    rollout::UpdateOrder,
    single_writer::Writer,
};
use floe_state::{State, host_volumes::PendingAlloc};
use std::collections::BTreeSet;

/// How many warnings are listed.
const MAX_WARNINGS: usize = 8;

/// A volume that a group writes, judging by its first allocation.
struct Written<'a> {
    group: &'a TaskGroup,
    writer: Writer,
    /// The nodes on which the group may run, in order of ID.
    nodes: Vec<&'a Node>,
}

/// Whether no other allocation of its group may write one of the allocation's volumes, by its job or by its node's report.
pub fn is_single_writer(view: &State, alloc: &Allocation) -> bool {
    writers_of(view, alloc).iter().any(Writer::is_exclusive)
}

/// Why a stored job cannot run as it is declared, now that a node has found a server's files in one of its volumes.
///
/// Only allocations since the index `since` count against another job's, because a release that removes a mount replaces its jobs in turn.
pub fn late_refusal(view: &State, job: &Job, since: u64) -> Option<String> {
    let key = job.key();
    let is_reported = |alloc: &Allocation| !alloc.is_terminal() && writers_of(view, alloc).iter().any(|writer| writer.has_server_files);
    let has_files = |group: &&TaskGroup| view.allocs_of_job(&key).any(|alloc| alloc.task_group == group.name && is_reported(alloc));
    let groups = job.task_groups.iter().filter(|group| group.count() > 1 && !DataVolume::written(group, "").is_empty());
    let is_new = |alloc: &Allocation| alloc.create_index > since && alloc.namespace == job.namespace && is_reported(alloc);
    let beside_other = |own: &Allocation| {
        let others =
            view.jobs_that_write_volumes().filter(|other| other.id != job.id && !other.job_type.is_batch()).map(|other| other.key());
        let keys: Vec<_> = others.collect();
        let mut others = keys.iter().flat_map(|key| view.allocs_of_job(key)).filter(|other| other.node_id == own.node_id && is_new(other));
        others.find_map(|other| {
            let theirs = writers_of(view, other);
            let is_rival = |writer: &Writer| theirs.iter().any(|other| other.volume == writer.volume && writer.excludes(other));
            writers_of(view, own).into_iter().find(is_rival).map(|writer| beside_service(&own.task_group, &writer.volume, other))
        })
    };
    let within_group = groups.filter(has_files).flat_map(|group| written(view, job, group)).find_map(|own| own.refusal(job));
    within_group.or_else(|| view.allocs_of_job(&key).filter(|own| is_new(own)).find_map(|own| beside_other(own)))
}

fn beside_service(group: &str, volume: &DataVolume, other: &Allocation) -> String {
    format!(
        "group {group:?}: it would write {volume} beside job {:?}, but that holds a database, which a second server would destroy: remove \
         the mount or make it read-only in all but the server's job (short form: job.NAME.group.NAME.task.NAME.config.mount = null;), and \
         reach the database over the network",
        other.job_id
    )
}

fn writers_of(view: &State, alloc: &Allocation) -> Vec<Writer> {
    Writer::of_alloc(alloc, view.node(&alloc.node_id).map(|node| &**node))
}

/// One warning for each way in which a volume of the canonicalized `job` could get a second writer.
///
/// # Errors
/// If two allocations of a group would have to write a volume that has a single writer. The node would never start the second.
pub fn second_writers(view: &State, job: &Job) -> Result<Vec<String>, String> {
    let all: Vec<Written<'_>> =
        job.task_groups.iter().filter(|group| group.count() > 0).flat_map(|group| written(view, job, group)).collect();
    if let Some(refusal) = all.iter().find_map(|own| own.refusal(job)) {
        return Err(refusal);
    }
    let is_other = |other: &Job| other.namespace != job.namespace || (other.id != job.id && other.parent_id != job.id.as_str());
    let keys: Vec<_> = view.jobs_that_write_volumes().filter(|other| is_other(other)).map(|other| other.key()).collect();
    let others: Vec<_> = keys.iter().flat_map(|key| view.allocs_of_job(key)).filter(|alloc| !alloc.is_terminal()).collect();
    if let Some(refusal) = all.iter().find_map(|own| others.iter().find_map(|other| own.waiting_refusal(view, job, other))) {
        return Err(refusal);
    }
    let mut lines = BTreeSet::new();
    for (position, own) in all.iter().enumerate() {
        // Compose services share volumes by design.
        if job.task_groups.iter().all(is_compose) {
            let mut foreign = others.iter().filter(|other| !floe_model::disconnect::group_of(other).is_some_and(is_compose));
            lines.extend(foreign.find_map(|other| own.with_alloc(view, job, other)));
            continue;
        }
        lines.extend(own.within_group(job));
        lines.extend(all.iter().take(position).find_map(|other| own.with_group(job, other)));
        lines.extend(others.iter().find_map(|other| own.with_alloc(view, job, other)));
    }
    let more = lines.len().saturating_sub(MAX_WARNINGS);
    let rest = (more > 0).then(|| format!("{more} more warnings about volumes with two writers"));
    Ok(lines.into_iter().take(MAX_WARNINGS).chain(rest).collect())
}

fn written<'a>(view: &'a State, job: &Job, group: &'a TaskGroup) -> Vec<Written<'a>> {
    let name = alloc_name(&job.id, &group.name, 0);
    let mut volumes = Writer::all(job, group, &name);
    // Only the node can tell which volume such a name means.
    volumes.retain(|writer| !writer.volume.name.contains("${"));
    if volumes.is_empty() {
        return Vec::new();
    }
    let key = job.key();
    let live = view.allocs_of_job(&key).filter(|alloc| alloc.task_group == group.name && !alloc.is_terminal());
    for reported in live.flat_map(|alloc| writers_of(view, alloc)).filter(|writer| writer.has_server_files) {
        volumes.iter_mut().filter(|own| own.volume == reported.volume).for_each(|own| own.has_server_files = true);
    }
    let locations = super::expected_data(view, PendingAlloc { job, group, name: &name });
    let pinned = locations.iter().find(|data| data.is_required && group.count() == 1).map(|data| data.node);
    let mut cache = FeasibilityCache::default();
    let requirements = Requirements::new(job, group, &mut cache);
    let nodes =
        view.nodes().map(|node| &**node).filter(|node| pinned.is_none_or(|id| *id == node.id) && is_in_datacenter_and_pool(job, node));
    let nodes: Vec<&Node> = nodes.filter(|node| requirements.filter_reason(node, None, &mut cache).is_none()).collect();
    volumes.into_iter().map(|writer| Written { group, writer, nodes: nodes.clone() }).collect()
}

impl Written<'_> {
    /// Whether the group has several instances, which all have a volume of this name.
    fn is_common(&self, job: &Job) -> bool {
        let second = || Writer::all(job, self.group, &alloc_name(&job.id, &self.group.name, 1));
        self.group.count() > 1 && second().iter().any(|other| other.volume == self.writer.volume)
    }

    /// Whether two instances could get one directory. A static port keeps them on different nodes, as the members of a replica set are.
    fn may_share_directory(&self, job: &Job) -> bool {
        let (group, volume) = (self.group, &self.writer.volume);
        let is_shared = volume.is_csi || (!volume.is_named && self.nodes.iter().any(|node| is_local(node, &volume.name) == Some(false)));
        let is_spread = group.is_replicated_database()
            || !matches!(distinct_hosts(job, group), DistinctHosts::No)
            || group.networks.iter().any(|network| !network.reserved_ports.is_empty())
            // The scheduler gives each single writer of a host volume a node of its own.
            || self.writer.mode == AccessMode::SingleWriter;
        self.is_common(job) && (!is_spread || (is_shared && self.writer.has_database()))
    }

    /// Why the group cannot run as it is declared, with one writer at a time.
    fn refusal(&self, job: &Job) -> Option<String> {
        let Self { group, writer, .. } = self;
        let is_service = job.job_type == JobType::Service;
        let (writers, remedy) = if job.job_type.is_system() || !writer.is_exclusive() {
            return None;
        } else if self.may_share_directory(job) {
            let replicas = "for PostgreSQL with failover, use postgres.count or a failover block; for servers that replicate by themselves, \
                            give each its own volume, or its own node with distinct_hosts";
            (format!("its {} allocations", group.count()), format!("set count to 1 (short form: web.count = 1); {replicas}"))
        } else if is_service && group.canaries() > 0 {
            ("a canary and the old allocation".to_owned(), "remove canary".to_owned())
        } else if is_service && group.update_order() == UpdateOrder::StartFirst {
            ("the new and the old allocation".to_owned(), "remove order = \"start_first\"".to_owned())
        } else {
            return None;
        };
        let cause = if writer.has_database() { "holds a database, which a second server would destroy" } else { "has a single writer" };
        Some(format!("group {:?}: {writers} would write {}, but it {cause}: {remedy}", group.name, writer.volume))
    }

    /// Why the job would wait for good: a service keeps the database that it wants to write. A migration would hold up its release, and a
    /// new worker would take the volume at the site's next update. A service that has not declared a shared volume may be meant to take over.
    fn waiting_refusal(&self, view: &State, job: &Job, other: &Allocation) -> Option<String> {
        let stays = view.job(&other.job_key()).is_some_and(|job| !job.job_type.is_batch() && !job.stop);
        if !stays || other.namespace != job.namespace {
            return None;
        }
        let writer = writers_of(view, other).into_iter().find(|writer| writer.volume == self.writer.volume)?;
        let key = job.key();
        let joins = || {
            let mut own = view.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal()).flat_map(|alloc| writers_of(view, alloc));
            other.client_status == AllocClientStatus::Running
                && writer.has_server_files
                && self.writer.mode == AccessMode::MultiWriter
                && own.all(|own| own.volume != writer.volume)
        };
        let is_refused = writer.has_database() && self.writer.excludes(&writer) && (job.job_type.is_batch() || joins());
        (is_refused && self.may_meet(&other.node_id, &writer)).then(|| beside_service(&self.group.name, &writer.volume, other))
    }

    fn within_group(&self, job: &Job) -> Vec<String> {
        let Self { group, writer, nodes } = self;
        let (volume, is_single) = (&writer.volume, writer.mode == AccessMode::SingleWriter);
        let is_meant_for_sharing =
            writer.mode == AccessMode::MultiWriter || (!nodes.is_empty() && !nodes.iter().any(|node| self.matters(node, writer)));
        if job.job_type.is_system() || is_meant_for_sharing || (writer.has_database() && !is_single) {
            return Vec::new();
        }
        let (count, is_service, is_common) = (group.count(), job.job_type == JobType::Service, self.is_common(job));
        let may_meet = if is_single { count as usize > nodes.len() } else { matches!(distinct_hosts(job, group), DistinctHosts::No) };
        let starts_first = group.update_order() == UpdateOrder::StartFirst;
        let overlaps = [
            (is_common && may_meet, format!("its {count} allocations"), "lower count, or give each its own volume"),
            (is_service && group.canaries() > 0, "a canary and the old allocation".to_owned(), "remove canary"),
            (is_service && starts_first, "the new and the old allocation".to_owned(), "remove order = \"start_first\""),
        ];
        let mut lines: Vec<_> = overlaps
            .into_iter()
            .filter(|(applies, ..)| *applies)
            .map(|(_, writers, remedy)| self.warning(&writers, writer, remedy))
            .collect();
        if let Some(line) = lines.first_mut().filter(|_| volume.is_named && is_common && nodes.len() > 1) {
            line.push_str(". Without that, instances on different nodes get separate copies, and do not see each other's files");
        }
        lines
    }

    fn with_group(&self, job: &Job, other: &Written<'_>) -> Option<String> {
        let is_shared = other.group.name != self.group.name
            && other.writer.volume == self.writer.volume
            && !matches!(distinct_hosts(job, self.group), DistinctHosts::Job);
        let may_meet = is_shared && other.nodes.iter().any(|node| self.may_meet(&node.id, &other.writer));
        may_meet.then(|| self.warning(&format!("it and group {:?}", other.group.name), &other.writer, "make one of them read-only"))
    }

    fn with_alloc(&self, view: &State, job: &Job, other: &Allocation) -> Option<String> {
        let volume = &self.writer.volume;
        let writer = writers_of(view, other).into_iter().find(|writer| writer.volume == *volume)?;
        let name = match other.namespace == job.namespace {
            true => format!("job {:?}", other.job_id.as_str()),
            // Each namespace has its own named volumes.
            false if volume.is_named || volume.is_csi => return None,
            false => "a job of another namespace".to_owned(),
        };
        let lacks_data = |node: &&Node| node.id != other.node_id && (volume.is_named || is_local(node, &volume.name) != Some(false));
        let remedy = match self.nodes.iter().any(lacks_data) {
            true => "it may start on another node, which lacks that job's data; stop that job first",
            false => "stop that job first",
        };
        self.may_meet(&other.node_id, &writer).then(|| self.warning(&format!("it and {name}"), &writer, remedy))
    }

    fn may_meet(&self, node: &NodeId, other: &Writer) -> bool {
        let found = self.nodes.binary_search_by(|own| own.id.cmp(node)).ok().and_then(|position| self.nodes.get(position));
        found.is_some_and(|node| self.matters(node, other))
    }

    /// Whether a second writer on this node deserves a warning. Sockets and network shares are meant to have several.
    fn matters(&self, node: &Node, other: &Writer) -> bool {
        let Writer { volume, mode, .. } = &self.writer;
        let has_local_data = volume.is_named || is_local(node, &volume.name) != Some(false);
        self.writer.excludes(other) || (has_local_data && [*mode, other.mode] != [AccessMode::MultiWriter; 2])
    }

    fn warning(&self, writers: &str, other: &Writer, remedy: &str) -> String {
        let (group, volume) = (&self.group.name, &self.writer.volume);
        if self.writer.excludes(other) {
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
