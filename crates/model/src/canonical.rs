//! Fills in a job's defaults, so that later stages see one canonical form.
//!
//! [`canonicalize`] is idempotent and never removes what a user wrote: a block that a job type does not allow stays, so that `validate` can
//! report it. It never fails; errors are left to `validate`.
//!
//! Choices made here where the reference documentation is silent:
//! * A service's default provider is `nomad`, the built-in registry.
//! * A reschedule policy that sets `unlimited` without `attempts` has no attempts, and one that sets `attempts` without
//!   `unlimited` is limited. Merging the job type's defaults into either would be contradictory.
//! * A template's `uid` or `gid` of -1 means "not set" and is stored as such.

mod block;
mod connect;
mod policy;
mod service;
mod task;

pub use policy::{default_migrate, default_reschedule, default_restart, default_update};

use crate::{
    Job, JobType, StringMap, Task, TaskGroup, Value,
    group::{DEFAULT_EPHEMERAL_DISK_MB, EphemeralDisk, MigrateStrategy, ReschedulePolicy, UpdateStrategy},
    ids::{DEFAULT_NAMESPACE, DEFAULT_NODE_POOL, DEFAULT_REGION},
    job::DEFAULT_PRIORITY,
    validate::runs_images,
};
use service::PlaceholderValues;

/// The default of a job's `datacenters`: all of them.
pub const ANY_DATACENTER: &str = "*";
/// The value of `${TASK}` in the names of group services.
pub const GROUP_SERVICE_TASK: &str = "group";

/// The job settings that a group inherits.
struct JobDefaults<'a> {
    name: &'a str,
    job_type: JobType,
    update: Option<&'a UpdateStrategy>,
    reschedule: Option<&'a ReschedulePolicy>,
    migrate: Option<&'a MigrateStrategy>,
}

/// Fills in all defaults of `job`. Idempotent.
pub fn canonicalize(job: &mut Job) {
    default_if_empty(&mut job.region, DEFAULT_REGION);
    if job.namespace.is_empty() {
        job.namespace = DEFAULT_NAMESPACE.into();
    }
    if job.name.is_empty() {
        job.id.as_str().clone_into(&mut job.name);
    }
    if job.priority.unwrap_or(0) == 0 {
        job.priority = Some(DEFAULT_PRIORITY);
    }
    if job.datacenters.is_empty() {
        job.datacenters.push(ANY_DATACENTER.to_owned());
    }
    default_if_empty(&mut job.node_pool, DEFAULT_NODE_POOL);
    job.constraints.iter_mut().for_each(block::constraint);
    job.affinities.iter_mut().for_each(block::affinity);
    job.spreads.iter_mut().for_each(block::spread);
    job.update = job.update.take().and_then(without_zero_fill);
    job.update = policy::update(job.job_type, job.update.as_ref(), None);
    job.periodic.iter_mut().for_each(block::periodic);
    job.parameterized_job.iter_mut().for_each(block::parameterized);
    job.multiregion.iter_mut().for_each(block::multiregion);
    let inherited = JobDefaults {
        name: &job.name,
        job_type: job.job_type,
        update: job.update.as_ref(),
        reschedule: job.reschedule.as_ref(),
        migrate: job.migrate.as_ref(),
    };
    for group in &mut job.task_groups {
        fill_group_defaults(group, &inherited);
    }
}

/// Strips the zero values that `nomad job inspect` adds to a job's `update` block. Nomad stores only `stagger` and `max_parallel` of that
/// block, and prints the other fields as zeros.
fn without_zero_fill(update: UpdateStrategy) -> Option<UpdateStrategy> {
    let zero = Some(crate::Nanos::ZERO);
    if [update.healthy_deadline, update.min_healthy_time, update.progress_deadline] != [zero; 3] {
        return Some(update);
    }
    let stagger = update.stagger.filter(|_| update.stagger != zero);
    (update.max_parallel != Some(0)).then(|| UpdateStrategy { stagger, max_parallel: update.max_parallel, ..UpdateStrategy::default() })
}

fn fill_group_defaults(group: &mut TaskGroup, inherited: &JobDefaults<'_>) {
    let scaling_min = group.scaling.as_ref().and_then(|s| s.min);
    let count = *group.count.get_or_insert(scaling_min.unwrap_or(1));
    group.scaling.iter_mut().for_each(|s| block::scaling(s, Some(count)));
    group.constraints.iter_mut().for_each(block::constraint);
    group.affinities.iter_mut().for_each(block::affinity);
    group.spreads.iter_mut().for_each(block::spread);
    for (label, volume) in &mut group.volumes {
        default_if_empty(&mut volume.name, label);
    }
    if let Some(backup) = &mut group.backup {
        let main_tasks: Vec<&str> = group.tasks.iter().filter(|task| task.hook().is_none()).map(|task| task.name.as_str()).collect();
        backup.canonicalize(&main_tasks);
    }
    crate::data_directory::fill_dump_volume(group);
    crate::failover::expand(group);
    crate::disconnect::upgrade_legacy_fields(group);
    group.disconnect.iter_mut().for_each(block::disconnect);
    fill_disk_defaults(group.ephemeral_disk.get_or_insert_default());
    group.update = policy::update(inherited.job_type, group.update.as_ref(), inherited.update);
    group.reschedule_policy = policy::reschedule(inherited.job_type, group.reschedule_policy.as_ref(), inherited.reschedule);
    group.migrate = policy::migrate(inherited.job_type, group.migrate.as_ref(), inherited.migrate);
    let restart = group.restart_policy.take().unwrap_or_default().or(&default_restart(inherited.job_type));
    if defaults_to_bridge(group) {
        group.networks.iter_mut().for_each(|network| default_if_empty(&mut network.mode, "bridge"));
    }
    group.networks.iter_mut().for_each(block::network);
    group.consul.iter_mut().for_each(block::consul);
    let names = PlaceholderValues { job: inherited.name, group: &group.name, task: GROUP_SERVICE_TASK };
    group.services.iter_mut().for_each(|s| default_if_empty(&mut s.name, "${JOB}-${TASKGROUP}"));
    group.tasks.iter_mut().for_each(crate::task_path::canonicalize);
    group.services.iter_mut().for_each(|s| service::service(s, &names));
    for task in &mut group.tasks {
        task::task(task, inherited.name, &group.name, &restart);
    }
    group.restart_policy = Some(restart);
}

/// Whether a group without a network mode should default to `bridge`, as in other container engines: all its tasks run container images,
/// and at least one publishes ports.
fn defaults_to_bridge(group: &TaskGroup) -> bool {
    let allows_bridge =
        |t: &Task| runs_images(&t.driver) && t.config.get("network_mode").and_then(Value::as_str).is_none_or(|mode| mode == "bridge");
    let publishes = |t: &Task| t.config.get("ports").and_then(Value::as_array).is_some_and(|ports| !ports.is_empty());
    group.tasks.iter().all(allows_bridge) && group.tasks.iter().any(publishes)
}

fn fill_disk_defaults(disk: &mut EphemeralDisk) {
    let EphemeralDisk { sticky, migrate, size_mb, size_is_default } = disk;
    // `migrate` implies `sticky`.
    *sticky.get_or_insert(false) |= *migrate.get_or_insert(false);
    // The size may have been edited in a job that was read from the API.
    *size_is_default &= *size_mb.get_or_insert(DEFAULT_EPHEMERAL_DISK_MB) == DEFAULT_EPHEMERAL_DISK_MB;
}

/// Marks the groups that do not set an ephemeral disk size. Call this before [`canonicalize`] on a job that will be submitted.
pub fn mark_default_disks(job: &mut Job) {
    for disk in job.task_groups.iter_mut().map(|group| group.ephemeral_disk.get_or_insert_default()) {
        disk.size_is_default |= disk.size_mb.is_none();
    }
}

/// A task's effective metadata: the job's, overridden by the group's, overridden by the task's own.
pub fn combined_meta(job: &Job, group: &TaskGroup, task: &Task) -> StringMap {
    let mut meta = job.meta.clone();
    for overrides in [&group.meta, &task.meta] {
        meta.extend(overrides.iter().map(|(k, v)| (k.clone(), v.clone())));
    }
    meta
}

fn default_if_empty(field: &mut String, default: &str) {
    if field.is_empty() {
        default.clone_into(field);
    }
}
