//! Plans `floe deploy -upgrade`, which takes a database to a new volume through a dump. The old volume stays as the way back.

use super::{
    provide::{Rights, exists, fill, future_backup, with_mark},
    writers::is_own_writer,
};
use crate::{
    releases::Deploy,
    volumes::{
        backup::{backup_of, dump_kind},
        fetch, scratch_job,
        select::{PlanError, capable_node},
    },
};
use floe_model::{
    Job, Node, NodeId, TaskGroup,
    backup_policy::{Consistency, Database, PROBES_ATTRIBUTE},
    container::compose::is_compose,
    container_network::is_isolated,
    data_step::{DataAction, DataStatus, DataStep},
    data_volume::DataVolume,
    ids::alloc_index,
    service::requirements::group_services,
    volume_operation::{DataOperation, VolumeKind, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};
use std::collections::BTreeMap;

/// A database, and the volume that the file gives it.
#[derive(Clone, Debug)]
pub struct Upgrade<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    successor: &'a Job,
    /// The old volume of the first instance.
    first: VolumeRef,
    /// The volume that has the data.
    pub source: KnownVolume,
    /// The volume that gets it.
    pub target: DataVolume,
}

fn dumped(group: &TaskGroup) -> Option<DataVolume> {
    group.backup.as_ref()?.dumped(group, "")
}

/// Whether an earlier release has taken the volume `name` to the one that the file has, and the database runs on that. A command that
/// was killed is then repeated as an ordinary deploy.
pub fn has_happened(state: &State, deploy: &Deploy, name: &str) -> bool {
    let dumps = |job: &Job, volume: &VolumeRef| job.task_groups.iter().filter_map(dumped).any(|data| volume.is_named_by(&data));
    let is_in_use = |volume: &VolumeRef| {
        deploy.jobs.iter().any(|new| dumps(new, volume) && state.job(&new.key()).is_some_and(|stored| dumps(stored, volume)))
    };
    let mut fills = state.releases_of(&deploy.namespace, &deploy.app).filter_map(|release| {
        release.step(DataAction::StopWriters).zip(release.steps.iter().rfind(|step| step.action == DataAction::Fill))
    });
    fills.any(|(stop, fill)| stop.volume.name == name && fill.status == DataStatus::Complete && is_in_use(&fill.volume))
}

/// A server's group runs on during the dump, so nothing in it may take writes from outside the app, or make its own.
fn check_only_serves(group: &TaskGroup) -> Result<(), String> {
    let Some(block) = group.backup.as_ref().filter(|_| !is_own_writer(group)) else { return Ok(()) };
    let loss = "and the new volume would lack its writes after the dump";
    if let Some(task) = group.tasks.iter().find(|task| task.name != block.task && task.hook().is_none()) {
        return Err(format!(
            "task {:?} cannot be stopped without the database, {loss}: first move it to a group of its own, or make it a sidecar if it \
             writes nothing",
            task.name
        ));
    }
    match group_services(group).flat_map(|service| &service.hostnames).next() {
        Some(host) => Err(format!("the database's group serves {host}, {loss}: first deploy the group without its host names")),
        None => Ok(()),
    }
}

/// Refuses a group with its own `dump` command that nothing shows to be a server. Its task then writes by itself, also after the dump.
fn check_has_clients(deploy: &Deploy, job: &Job, group: &TaskGroup) -> Result<(), String> {
    let has_port = group.networks.iter().any(|network| !network.reserved_ports.is_empty() || !network.dynamic_ports.is_empty());
    // Each Compose service has a name in the catalog.
    let has_service = group_services(group).any(|service| !service.port_label.is_empty() || !is_compose(group));
    let is_needed = deploy.jobs.iter().flat_map(Job::job_dependencies).any(|dependency| job.id == *dependency.job);
    let is_server = has_port || has_service || is_needed || group.tasks.iter().any(|task| !is_isolated(group, task));
    if is_server || group.backup.as_ref().is_none_or(|block| block.database.is_some()) {
        return Ok(());
    }
    Err(format!(
        "job {:?} has no port and no job depends on it, so it seems to write its volume by itself, and the new volume would lack its writes \
         after the dump: if it is a server, first deploy it with its port; otherwise use floe volume backup and floe volume restore -to",
        job.id
    ))
}

/// Finds the database whose volume is called `name`.
///
/// # Errors
/// If it is not running, or the file does not give it a new volume.
pub fn find<'a>(state: &'a State, deploy: &'a Deploy, name: &str) -> Result<Upgrade<'a>, String> {
    let app = state.app_or_new(&deploy.namespace, &deploy.app);
    let ids: Vec<_> = state.members(&app).into_iter().filter(|job| !job.stop && !job.runs_once()).map(Job::key).collect();
    let mut groups = ids.iter().filter_map(|key| state.job(key)).flat_map(|job| job.task_groups.iter().map(move |group| (&**job, group)));
    let found = groups.find_map(|(job, group)| Some((job, group, dumped(group).filter(|volume| volume.name == name)?)));
    let (job, group, old) = found.ok_or_else(|| {
        format!("no running job dumps volume {name:?}: deploy its backup block with database first, or if it is upgraded, drop the flag")
    })?;
    if group.count() != 1 && !group.is_replicated_database() {
        return Err("the database has several instances".to_owned());
    }
    check_only_serves(group)?;
    check_has_clients(deploy, job, group)?;
    if old.is_csi {
        return Err(format!(
            "the {old} cannot be upgraded in one step: stop its writers, run floe volume backup, deploy the new version with a new volume \
             and -leave {name}, and run floe volume restore -to NEW {name}"
        ));
    }
    let successor = deploy.jobs.iter().find(|new| new.id == job.id);
    let successor =
        successor.ok_or_else(|| format!("the file lacks the job {:?}, which has the data: rename it in another deploy", job.id))?;
    let target = successor
        .group(&group.name)
        .and_then(dumped)
        .filter(|new| new.name != old.name && (new.is_named, new.is_csi) == (old.is_named, false));
    let target = target.ok_or_else(|| format!("give the volume of job {:?} a new name in the file, and keep its backup block", job.id))?;
    if exists(state, &deploy.namespace, &target) {
        return Err(format!("the {target} exists, and may be out of date: choose a name that is free, or delete that volume"));
    }
    let is_source =
        |known: &KnownVolume| known.volume.is_named_by(&old) && !known.is_stale() && known.users.iter().any(|user| user.job == job.key());
    let mut copies = state.known_volumes();
    copies.retain(is_source);
    // A replicated database is dumped on its primary. The first member gets the new volume, and the others copy that.
    let is_first = |known: &&KnownVolume| known.users.iter().any(|user| alloc_index(&user.alloc_name) == Some(0));
    let first = copies.iter().find(is_first).or(copies.first()).ok_or("the volume has no data")?.volume.clone();
    let mut source = copies.into_iter().find(|known| !state.is_secondary_copy(&known.volume)).ok_or("the volume has no data")?;
    source.volume.namespace.clone_from(&deploy.namespace);
    Ok(Upgrade { job, group, successor, first: VolumeRef { namespace: deploy.namespace.clone(), ..first }, source, target })
}

impl Upgrade<'_> {
    /// Where the new volume goes.
    pub fn place(&self) -> VolumeRef {
        let kind = if self.target.is_named { VolumeKind::Named } else { VolumeKind::Dynamic };
        VolumeRef { kind, name: self.target.name.clone(), id: Default::default(), ..self.first.clone() }
    }

    /// The steps that a plan shows: what is stopped, and what is filled.
    pub fn outline(&self) -> [DataStep; 2] {
        [DataStep::new(DataAction::StopWriters, self.source.volume.clone()), DataStep::new(DataAction::Fill, self.place())]
    }

    /// The steps.
    ///
    /// # Errors
    /// If the node cannot dump or load, or the new version has no task that could.
    pub fn plan(&self, state: &State, deploy: &Deploy, rights: &Rights) -> Result<Vec<DataStep>, PlanError> {
        let old = &self.source.volume;
        let node = capable_node(state, old, true).map_err(PlanError::Invalid)?;
        let mut backup = backup_of(old, self.source.policy.as_ref().filter(|block| block.job.namespace == deploy.namespace));
        // A database that is its own writer is stopped with the app, and its files are copied as they are.
        let server = (!is_own_writer(self.group)).then_some(&self.group.name);
        if server.is_none() {
            backup.consistency = Consistency::Stop;
        }
        let successor = with_mark(self.successor, &deploy.app);
        let first_node = capable_node(state, &self.first, true).map_err(PlanError::Invalid)?;
        let load = fill(state, &deploy.namespace, &future_backup(state, &backup), &self.target, first_node, Some(&successor), rights)?;
        let mut fetch = DataStep::new(DataAction::Fetch, VolumeRef::default());
        fetch.jobs = self.fetch_jobs(state, deploy, node);
        let mut stop = DataStep::new(DataAction::StopWriters, old.clone());
        (stop.job_ids, stop.group) = (vec![self.job.id.clone()], server.cloned().unwrap_or_default());
        // The way back needs a last backup that the old version can load. The new volume needs one in case its node is lost before its
        // first dump. That dump follows at once, because the files have the passwords of their time.
        let later = [DataAction::SaveFiles, DataAction::FirstDump].map(|action| DataStep::new(action, load.volume.clone()));
        let before =
            [Some(fetch), Some(stop), self.dump(state, &successor, node, backup), Some(DataStep::new(DataAction::BackUp, old.clone()))];
        let mut steps: Vec<_> = before.into_iter().flatten().chain([load]).chain(later).collect();
        steps.iter_mut().for_each(|step| step.is_privileged = rights.is_privileged);
        Ok(steps)
    }

    /// The dump by the new image's tools, which know what its server needs. `None` for a database without a server.
    fn dump(&self, state: &State, successor: &Job, node: &Node, backup: DataOperation) -> Option<DataStep> {
        let dump = dump_kind(state, &backup).filter(|kind| kind.parse::<Database>().is_ok())?;
        let mut step = DataStep::new(DataAction::Dump, backup.volume.clone());
        if !node.attributes.contains_key(PROBES_ATTRIBUTE) {
            return Some(step.with_status(DataStatus::Skipped, format!("node {} runs a version of floe that cannot do that", node.name)));
        }
        match scratch_job::plan_tools(successor, successor.group(&self.group.name)?, node) {
            Ok(scratch) => step.operation = Some(DataOperation { dump, scratch: Some(scratch), is_for_upgrade: true, ..backup }),
            Err(reason) => step = step.with_status(DataStatus::Skipped, reason),
        }
        Some(step)
    }

    /// Each group fetches on the nodes where it runs. One that runs nowhere, such as a migration, does so beside the database.
    fn fetch_jobs(&self, state: &State, deploy: &Deploy, database_node: &Node) -> Vec<Job> {
        let owner = format!("r{}", state.index());
        let mut jobs = Vec::new();
        for job in deploy.jobs.iter().filter(|job| !job.stop) {
            let mut groups = BTreeMap::<&NodeId, Vec<&TaskGroup>>::new();
            for group in job.task_groups.iter().filter(|group| group.count() > 0) {
                let live = state.allocs_of_job(&job.key()).filter(|alloc| alloc.task_group == group.name && !alloc.is_terminal());
                let mut nodes: Vec<&Node> = live.filter_map(|alloc| state.node(&alloc.node_id)).map(|node| &**node).collect();
                nodes.extend(nodes.is_empty().then_some(database_node));
                nodes.sort_by_key(|node| &node.id);
                nodes.dedup_by_key(|node| &node.id);
                let mut is_feasible = floe_scheduler::feasibility_filter(job, group);
                nodes
                    .into_iter()
                    .filter(|node| node.is_schedulable() && is_feasible(node))
                    .for_each(|node| groups.entry(&node.id).or_default().push(group));
            }
            let job = with_mark(job, &deploy.app);
            jobs.extend(groups.iter().filter_map(|(node, groups)| fetch::plan(&job, groups, state.node(node)?, &owner)));
        }
        jobs
    }
}
