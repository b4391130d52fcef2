//! Chooses the nodes for all of a release's new volumes together, and says where an app's data is.
//!
//! An app needs all of its volumes, so they stay together where they fit. Different apps go to different nodes, so that the loss of one
//! machine does not stop them all. The choice is the scheduler's first, and binds a job once the volume is there.

use super::{
    Deploy,
    data::provide::{Content, can_make},
};
use floe_model::{
    Job, JobKey, Namespace, Node, NodeId, TaskGroup, Timestamp,
    data_volume::{DataVolume, Mobility, shared_volumes},
    host_volume::VolumeClaim,
    ids::{alloc_index, alloc_name},
    release::StepStatus,
    stage::written_volumes,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_scheduler::{
    feasibility_filter,
    volumes::{read_volumes, try_to_place},
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// How many nodes are tried for each unit. Each try runs the scheduler.
const MAX_TRIES: usize = 32;

/// Where the new volumes go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placement {
    /// A volume that is left out goes wherever its first job does.
    pub volumes: Vec<VolumeRef>,
    /// Names the volumes that have to be made on a node without room for their jobs.
    pub warnings: Vec<String>,
}

/// New volumes that must share a node, because groups link them.
struct Unit<'d> {
    volumes: Vec<DataVolume>,
    groups: Vec<(&'d Job, &'d TaskGroup)>,
}

pub(super) fn on_node(namespace: &Namespace, volume: &DataVolume, node: &Node) -> VolumeRef {
    VolumeRef {
        namespace: namespace.clone(),
        kind: if volume.is_named { VolumeKind::Named } else { VolumeKind::Dynamic },
        name: volume.name.clone(),
        node_id: node.id.clone(),
        node_name: node.name.clone(),
        ..VolumeRef::default()
    }
}

/// Whether the group writes the volume, or mounts it as a host volume in any way.
fn uses(job: &Job, group: &TaskGroup, volume: &DataVolume) -> bool {
    let name = alloc_name(&job.id, &group.name, 0);
    DataVolume::written(group, &name).iter().any(|(own, _)| own == volume)
        || group.volumes.values().any(|request| volume.is_requested_by(request, &name))
}

/// Whether the group only reads the volume, and can do so on a node that suits its `writers`.
fn reads_beside(state: &State, (job, group): (&Job, &TaskGroup), volume: &DataVolume, writers: &[(&Job, &TaskGroup)]) -> bool {
    if job.job_type.is_system() || !read_volumes(group, &alloc_name(&job.id, &group.name, 0)).contains(volume) {
        return false;
    }
    let mut filters: Vec<_> = writers.iter().copied().chain([(job, group)]).map(|(job, group)| feasibility_filter(job, group)).collect();
    state.nodes().any(|node| filters.iter_mut().all(|is_feasible| is_feasible(node)))
}

/// Whether the group asks for a copy of a named volume on each of its nodes, as the members of a replicated database do.
fn wants_own_copies(job: &Job, group: &TaskGroup, volume: &DataVolume) -> bool {
    let is_replicated = group.count() > 1 && !shared_volumes(group).contains(volume.name.as_str());
    job.job_type.is_system() || is_replicated || volume.mobility(group) == Mobility::Free || volume.name.contains("${")
}

/// `made` are the volumes that the release's steps make. The others come into being with their first task.
fn units<'d>(state: &State, deploy: &'d Deploy, made: &[(DataVolume, Content)]) -> Vec<Unit<'d>> {
    let running = deploy.jobs.iter().filter(|job| !job.stop);
    let groups: Vec<_> = running.flat_map(|job| job.task_groups.iter().map(move |group| (job, group))).collect();
    let mut units = Vec::<Unit<'d>>::new();
    for volume in written_volumes(&deploy.jobs) {
        let is_made = made.iter().any(|(own, _)| *own == volume);
        let mut users: Vec<_> = groups.iter().copied().filter(|(job, group)| uses(job, group, &volume)).collect();
        let is_new = || volume.is_named && !state.volume_claims().any(|claim| claim.namespace == deploy.namespace && volume.matches(claim));
        if !is_made && (!is_new() || users.iter().any(|(job, group)| wants_own_copies(job, group, &volume))) {
            continue;
        }
        users.retain(|(job, group)| !volume.is_named || !wants_own_copies(job, group, &volume));
        let readers: Vec<_> = groups.iter().copied().filter(|reader| reads_beside(state, *reader, &volume, &users)).collect();
        let mut unit = Unit { volumes: vec![volume], groups: [users, readers].concat() };
        let is_same = |a: &(&Job, &TaskGroup), b: &(&Job, &TaskGroup)| (&a.0.id, &a.1.name) == (&b.0.id, &b.1.name);
        let linked: Vec<_> = units.extract_if(.., |other| other.groups.iter().any(|a| unit.groups.iter().any(|b| is_same(a, b)))).collect();
        for other in linked {
            unit.volumes.extend(other.volumes);
            unit.groups.extend(other.groups);
        }
        unit.groups = groups.iter().copied().filter(|a| unit.groups.iter().any(|b| is_same(a, b))).collect();
        units.push(unit);
    }
    units
}

/// The apps, and the jobs outside apps, that have data on each node, or are about to.
fn owners(state: &State) -> BTreeMap<NodeId, BTreeSet<(&Namespace, &str)>> {
    let mut owners = BTreeMap::<_, BTreeSet<_>>::new();
    for claim in state.volume_claims().filter(|claim| !claim.released) {
        let app = state.job(&claim.job_key()).and_then(|job| job.app()).unwrap_or(claim.job_id.as_str());
        owners.entry(state.claimed_volume(claim).node_id).or_default().insert((&claim.namespace, app));
    }
    for release in state.releases().filter(|release| release.is_running()) {
        for volume in &release.new_volumes {
            owners.entry(volume.node_id.clone()).or_default().insert((&release.namespace, release.app.as_str()));
        }
    }
    owners
}

/// The nodes that take new work, in the order in which an app's new data tries them: its own first, and then those with the fewest apps.
pub fn preferred_nodes<'s>(state: &'s State, namespace: &Namespace, app: &str) -> Vec<&'s Node> {
    let (owners, none) = (owners(state), BTreeSet::new());
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).filter(|node| node.is_schedulable()).collect();
    nodes.sort_by_cached_key(|node| {
        let present = owners.get(&node.id).unwrap_or(&none);
        (!present.contains(&(namespace, app)), present.len(), node.name.clone())
    });
    nodes
}

impl Unit<'_> {
    /// The unit's part of each job, without the host volumes that do not exist yet.
    fn jobs(&self) -> Vec<Job> {
        let mut jobs = Vec::<Job>::new();
        for (job, group) in &self.groups {
            let mut group = TaskGroup::clone(group);
            group.volumes.retain(|_, request| !self.volumes.iter().any(|volume| volume.is_requested_by(request, "[0]")));
            match jobs.last_mut().filter(|last| last.id == job.id) {
                Some(last) => last.task_groups.push(group),
                None => jobs.push(Job { task_groups: vec![group], ..Job::clone(job) }),
            }
        }
        // A migration ends before the others start, and the runs of different batch jobs need not overlap.
        jobs.sort_by_key(|job| job.job_type.is_batch());
        jobs
    }
}

/// The state with the services among `jobs` on the node, if each batch job fits beside them.
fn try_on(state: &State, jobs: &[Job], node: &Node, now: Timestamp) -> Option<State> {
    jobs.iter().try_fold(state.clone(), |before, job| {
        let (after, _) = try_to_place(&before, job, Some(node), now)?;
        Some(if job.job_type.is_batch() { before } else { after })
    })
}

/// The node that one of the jobs asks for by running there, or by its affinities.
fn wanted_node(state: &State, jobs: &[Job], now: Timestamp) -> Option<NodeId> {
    let has_affinities = |job: &&Job| {
        !job.affinities.is_empty()
            || job
                .task_groups
                .iter()
                .any(|group| !group.affinities.is_empty() || group.tasks.iter().any(|task| !task.affinities.is_empty()))
    };
    let running = jobs
        .iter()
        .find_map(|job| state.allocs_of_job(&job.key()).find(|alloc| !alloc.is_terminal() && job.group(&alloc.task_group).is_some()));
    running.map(|alloc| alloc.node_id.clone()).or_else(|| try_to_place(state, jobs.iter().find(has_affinities)?, None, now)?.1)
}

/// The first node that fits the jobs of several units together. Each unit has its jobs and its possible nodes.
fn node_for_all<'n>(state: &State, choices: &[(Vec<Job>, Vec<&'n Node>)], now: Timestamp) -> Option<&'n NodeId> {
    let ((_, nodes), others) = choices.split_first().filter(|(_, others)| !others.is_empty())?;
    let common = nodes.iter().filter(|node| others.iter().all(|(_, own)| own.iter().any(|other| other.id == node.id)));
    let fits = |node: &&&Node| choices.iter().try_fold(state.clone(), |before, (jobs, _)| try_on(&before, jobs, node, now)).is_some();
    common.take(MAX_TRIES).find(fits).map(|node| &node.id)
}

/// The state with the jobs that other apps' releases are yet to start on their new volumes. A fill takes minutes, and its node must still
/// have room afterwards.
pub fn with_awaited_jobs(state: &State, namespace: &Namespace, app: &str, now: Timestamp) -> State {
    let mut ahead = state.clone();
    for release in state.releases().filter(|other| other.is_running() && (&other.namespace, other.app.as_str()) != (namespace, app)) {
        let waiting = release.jobs.iter().filter(|job| job.status == StepStatus::Waiting).filter_map(|job| job.spec.as_ref());
        for job in waiting.filter(|job| !job.job_type.is_batch()) {
            let planned = written_volumes([job])
                .into_iter()
                .filter_map(|data| Some((release.new_volumes.iter().find(|new| new.is_named_by(&data))?, data)));
            let (places, volumes): (Vec<_>, Vec<_>) = planned.unzip();
            let groups = job
                .task_groups
                .iter()
                .filter(|group| volumes.iter().any(|volume| uses(job, group, volume)))
                .map(|group| (job, group))
                .collect();
            let mut jobs = Unit { volumes, groups }.jobs();
            // Only the resources count. A job that mounts the volume would wait for its fill.
            jobs.iter_mut().flat_map(|job| &mut job.task_groups).flat_map(|group| &mut group.tasks).for_each(|task| task.config.clear());
            let after = places.first().and_then(|new| try_on(&ahead, &jobs, state.node(&new.node_id)?, now));
            ahead = after.unwrap_or(ahead);
        }
    }
    ahead
}

/// Places the deploy's new volumes. Those that the release's steps make need a node even if none has room. The new volume of
/// an upgrade is `fixed` beside the old one, and takes along those that share a group with it.
pub fn place(state: &State, deploy: &Deploy, made: &[(DataVolume, Content)], fixed: Option<&VolumeRef>, now: Timestamp) -> Placement {
    let (units, mut placement) = (units(state, deploy, made), Placement::default());
    if units.is_empty() {
        return placement;
    }
    let (mut ahead, preferred) =
        (with_awaited_jobs(state, &deploy.namespace, &deploy.app, now), preferred_nodes(state, &deploy.namespace, &deploy.app));
    let needed_by = |unit: &Unit<'_>| made.iter().filter(|(volume, _)| unit.volumes.contains(volume)).collect::<Vec<_>>();
    let fixed_for = |unit: &Unit<'_>| {
        fixed.filter(|fixed| {
            unit.groups.iter().any(|(job, group)| written_volumes([*job]).iter().any(|own| fixed.is_named_by(own) && uses(job, group, own)))
        })
    };
    let candidates = |unit: &Unit<'_>| {
        let (jobs, needed, fixed, mut nodes) = (unit.jobs(), needed_by(unit), fixed_for(unit), preferred.clone());
        nodes.retain(|node| fixed.is_none_or(|fixed| fixed.node_id == node.id));
        nodes.retain(|node| needed.iter().all(|wanted| can_make(state, &deploy.namespace, wanted, node)));
        for (job, group) in jobs.iter().flat_map(|job| job.task_groups.iter().map(move |group| (job, group))) {
            let mut is_feasible = feasibility_filter(job, group);
            nodes.retain(|node| is_feasible(node));
        }
        (jobs, nodes)
    };
    let choices: Vec<_> = units.iter().map(candidates).collect();
    let home = node_for_all(&ahead, &choices, now);
    for (unit, (jobs, mut nodes)) in units.iter().zip(choices) {
        let (needed, fixed, wanted) = (needed_by(unit), fixed_for(unit), wanted_node(&ahead, &jobs, now));
        nodes.sort_by_key(|node| {
            (wanted.as_ref() != Some(&node.id), home != Some(&node.id), placement.volumes.iter().all(|own| own.node_id != node.id))
        });
        let fitting = nodes.iter().take(MAX_TRIES).find_map(|node| Some((*node, try_on(&ahead, &jobs, node, now)?)));
        let node = match (fitting, nodes.first().zip(needed.first())) {
            (Some((node, after)), _) => {
                ahead = after;
                node
            }
            (None, Some((node, (volume, _)))) => {
                placement.warnings.push(format!("no node has room for all jobs that use the {volume}; it is made on node {}", node.name));
                node
            }
            (None, None) => continue,
        };
        let open = unit.volumes.iter().filter(|volume| fixed.is_none_or(|fixed| !fixed.is_named_by(volume)));
        placement.volumes.extend(open.map(|volume| on_node(&deploy.namespace, volume, node)));
    }
    placement
}

/// The claims of the first instances of `jobs` on the volumes that they write.
fn first_claims<'a>(state: &'a State, jobs: &[&'a Job]) -> Vec<(&'a Job, &'a TaskGroup, DataVolume, &'a VolumeClaim)> {
    let mut found = Vec::new();
    for job in jobs.iter().copied().filter(|job| !job.stop) {
        for claim in state.claims_of_job(&JobKey::new(job.namespace.clone(), job.id.clone())).filter(|claim| !claim.released) {
            let Some(group) = job.group(&claim.task_group).filter(|group| alloc_index(&claim.alloc_name) < Some(group.count())) else {
                continue;
            };
            let volume = DataVolume::all(job, group, &claim.alloc_name).into_iter().find(|volume| volume.matches(claim));
            found.extend(volume.map(|volume| (job, group, volume, &**claim)));
        }
    }
    found
}

/// The existing volumes that the jobs write.
pub fn present(state: &State, jobs: &[&Job]) -> Vec<VolumeRef> {
    let mut all: Vec<_> = first_claims(state, jobs).into_iter().map(|(.., claim)| state.claimed_volume(claim)).collect();
    all.sort_by_key(VolumeRef::key);
    all.dedup();
    all
}

/// A named volume of which different jobs of an app have separate copies.
#[derive(Clone, Debug)]
pub struct Split {
    /// The oldest claim.
    pub first: VolumeClaim,
    /// A claim of another job, on another node.
    pub other: VolumeClaim,
    /// Whether a job declares that all writers see the same files.
    pub is_shared: bool,
}

/// The volumes that the jobs of one app have split, although none of them asks for a copy on each node.
pub fn splits(state: &State, jobs: &[&Job]) -> Vec<Split> {
    let mut by_volume = BTreeMap::<_, Vec<_>>::new();
    for (job, group, volume, claim) in first_claims(state, jobs) {
        if volume.is_named && !wants_own_copies(job, group, &volume) {
            by_volume.entry(volume.name.clone()).or_default().push((claim, shared_volumes(group).contains(volume.name.as_str())));
        }
    }
    let split = |claims: Vec<(&VolumeClaim, bool)>| {
        let (first, _) = *claims.iter().min_by_key(|(claim, _)| claim.create_index)?;
        let (other, _) = *claims.iter().find(|(claim, _)| claim.node_id != first.node_id && claim.job_id != first.job_id)?;
        Some(Split { first: first.clone(), other: other.clone(), is_shared: claims.iter().any(|(_, is_shared)| *is_shared) })
    };
    by_volume.into_values().filter_map(split).collect()
}

impl std::fmt::Display for Split {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { first, other, .. } = self;
        write!(
            f,
            "jobs {:?} and {:?} have separate copies of volume {:?}, on the nodes {} and {}",
            first.job_id, other.job_id, first.volume_name, first.node_name, other.node_name
        )
    }
}
