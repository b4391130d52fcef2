//! Brings a job's images and packages to a node before anything is stopped for it. A fetch job is a [console](floe_model::console) without
//! volumes, so the node pulls with the task's own credentials, and starts no program.

use super::facts::worked_on;
use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, Node, Task, TaskGroup,
    alloc::TaskPhase,
    console::{self, CONSOLE_ATTRIBUTE, CONSOLE_INFIX},
    data_step::DataAction,
    ids::short,
    network::NetworkResource,
    resources::Resources,
    validate::runs_images,
    volume_operation::{DataOperation, OperationKind, OperationPhase},
};
use floe_state::{Command, State};
use std::collections::{BTreeMap, BTreeSet};

/// How long a fetch may take. Nothing is down meanwhile.
pub const FETCH_TIMEOUT: Nanos = Nanos::from_mins(30);
/// What follows [`CONSOLE_INFIX`] in the ID of a fetch job.
const FETCH_INFIX: &str = "fetch-";
/// What an idle task reserves.
const MEMORY_MB: i64 = 32;
/// The keys of an image task that say what is pulled and how, and those without which it has no command.
const KEPT_KEYS: [&str; 10] =
    ["image", "load", "arch", "auth", "auth_soft_fail", "force_pull", "image_pull_timeout", "command", "args", "entrypoint"];

/// How far some fetch jobs are. The first that applies counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Fetch {
    /// A node cannot get an image, for this reason.
    Failed(String),
    /// These commands start or stop jobs.
    Due(Vec<Command>),
    /// A node is still pulling.
    Running,
    /// The nodes have the images, and the jobs hold no capacity.
    #[default]
    Done,
}

/// The job that fetches for `groups` of `job` on a node; `None` if they need nothing, or the node is too old. `owner` makes its ID unique.
pub fn plan(job: &Job, groups: &[&TaskGroup], node: &Node, owner: &str) -> Option<Job> {
    let (mut fetcher, mut copies) = (None, Vec::<TaskGroup>::new());
    for group in groups.iter().filter(|_| node.attributes.contains_key(CONSOLE_ATTRIBUTE)) {
        for task in group.tasks.iter().filter(|task| task.needs_fetch()) {
            let mut reduced = console::reduce(job, group, task);
            for mut copy in reduced.task_groups.drain(..) {
                (copy.volumes, copy.services, copy.constraints) = Default::default();
                copy.networks = vec![NetworkResource { mode: "none".to_owned(), ..NetworkResource::default() }];
                copy.tasks.iter_mut().for_each(keep_sources);
                // The names of the group and the task decide which variables it may read.
                match copies.last_mut().filter(|last| last.name == copy.name) {
                    Some(last) => last.tasks.append(&mut copy.tasks),
                    None => copies.push(copy),
                }
            }
            fetcher = Some(reduced);
        }
    }
    let mut fetcher = Job { task_groups: copies, priority: Some(1), ..fetcher? };
    fetcher.constraints = vec![console::equals("${node.unique.id}", node.id.as_str())];
    fetcher.datacenters = vec![node.datacenter.clone()];
    fetcher.node_pool.clone_from(&node.node_pool);
    Some(fetcher.child(&format!("{CONSOLE_INFIX}{FETCH_INFIX}{owner}-{}", short(node.id.as_str()))))
}

/// Drops what could keep a copy of the task from starting, although the node has its image.
fn keep_sources(task: &mut Task) {
    (task.volume_mounts, task.artifacts, task.constraints, task.leader) = Default::default();
    task.resources = Some(Resources { cpu: Some(1), memory_mb: Some(MEMORY_MB), ..Resources::default() });
    if runs_images(&task.driver) {
        task.config.retain(|key, _| KEPT_KEYS.contains(&key.as_str()));
    }
    // A Nix task would create its named volumes, and an upgrade or a move overwrites none that exists.
    task.config.retain(|key, _| !["mount", "mounts"].contains(&key.as_str()));
    // A template may wait for a service that does not run yet, but it may also hold a registry's password.
    let is_interpolated =
        ["image", "auth", "packages"].iter().filter_map(|key| task.config.get(*key)).any(|value| value.to_string().contains("${"));
    task.templates.retain(|_| is_interpolated);
}

/// An allocation runs as soon as one task does, while another may still be pulling.
fn has_started(alloc: &Allocation) -> bool {
    alloc.client_status != AllocClientStatus::Pending && alloc.task_states.unpack().values().all(|task| task.state != TaskPhase::Pending)
}

/// How far the planned `jobs` are.
pub fn progress(state: &State, jobs: &[Job]) -> Fetch {
    let (mut due, mut is_running) = (Vec::new(), false);
    for job in jobs {
        let key = job.key();
        let allocs = || state.allocs_of_job(&key);
        let Some(stored) = state.job(&key) else {
            due.push(Command::OpenConsole(Box::new(job.clone())));
            continue;
        };
        if stored.stop {
            is_running |= allocs().any(|alloc| !alloc.is_terminal());
            continue;
        }
        if let Some(failed) = allocs().find(|alloc| matches!(alloc.client_status, AllocClientStatus::Failed | AllocClientStatus::Lost)) {
            let reason = failed.task_states.unpack().values().find_map(|task| task.reason());
            let reason = reason.unwrap_or_else(|| format!("its allocation is {}", failed.client_status));
            return Fetch::Failed(format!("node {} cannot prepare job {:?}: {reason}", failed.node_name, job.parent_id));
        }
        // A node without room for an idle task has none for the real one either, which has a better message for that.
        let lacks_room = state.open_evals_of_job(&key).any(|eval| !eval.failed_tg_allocs.is_empty());
        let started = allocs().filter(|alloc| has_started(alloc)).count();
        if started == job.task_groups.len() || (lacks_room && started == allocs().count()) {
            due.push(Command::DeregisterJob { key: key.clone(), purge: false, no_shutdown_delay: true });
        } else {
            is_running = true;
        }
    }
    match (due.is_empty(), is_running) {
        (false, _) => Fetch::Due(due),
        (true, true) => Fetch::Running,
        (true, false) => Fetch::Done,
    }
}

/// The fetch of a move that has not stopped its tasks yet.
pub(super) fn of_move(state: &State, operation: &DataOperation) -> Fetch {
    let is_early = matches!(operation.phase, OperationPhase::Copy | OperationPhase::Stop) && operation.hold_time.is_never();
    let applies = operation.kind == OperationKind::Move && is_early;
    let Some(node) = state.node(&worked_on(operation).node_id).filter(|node| applies && node.is_schedulable()) else { return Fetch::Done };
    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    // The errors of another namespace's jobs are not the caller's to see.
    for alloc in state.running_users(&operation.volume.key()).filter(|alloc| alloc.namespace == operation.volume.namespace) {
        users.entry(alloc.job_key()).or_default().insert(&alloc.task_group);
    }
    let jobs = users.iter().filter_map(|(key, groups)| {
        let job = state.job(key).filter(|job| !job.stop && !job.job_type.is_batch())?;
        plan(job, &groups.iter().filter_map(|name| job.group(name)).collect::<Vec<_>>(), node, short(&operation.id))
    });
    progress(state, &jobs.collect::<Vec<_>>())
}

/// For a fetch job, the part of its ID that starts with its owner.
pub(crate) fn owner_of(job: &Job) -> Option<&str> {
    let suffix = job.id.as_str().strip_prefix(&job.parent_id).filter(|_| !job.parent_id.is_empty())?;
    suffix.strip_prefix(CONSOLE_INFIX)?.strip_prefix(FETCH_INFIX)
}

/// Whether the move or release that has started a fetch job is still running.
pub(super) fn is_needed(state: &State, job: &Job, owner: &str) -> bool {
    let running = state.releases().filter(|release| release.is_running());
    state.running_data_operations().any(|operation| owner.starts_with(short(&operation.id)))
        || running.filter_map(|release| release.step(DataAction::Fetch)).flat_map(|step| &step.jobs).any(|own| own.key() == job.key())
}
