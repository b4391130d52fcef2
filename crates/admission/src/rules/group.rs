//! Validates a task group.

use super::{MAX_TASKS, constraint, job::reject_system_preferences, names, network, order, policy, service, task};
use floe_model::{
    Job, JobType, Nanos, TaskGroup,
    group::EphemeralDisk,
    host_volume::AccessMode,
    report::{Report, labelled, quoted},
    scaling::Policy,
    volume::VolumeRequest,
};

/// Minimum ephemeral disk size, in MiB.
pub(super) const MIN_DISK_MB: i64 = 10;

pub(super) fn group(report: &mut Report, job: &Job, group: &TaskGroup) {
    let TaskGroup {
        failover: _,
        name,
        count,
        constraints,
        affinities,
        tasks,
        spreads,
        volumes,
        restart_policy,
        disconnect,
        reschedule_policy,
        ephemeral_disk,
        update,
        migrate,
        networks,
        meta,
        services,
        shutdown_delay,
        max_run_duration,
        scaling,
        backup,
        // Set at submission.
        nomad_defaults: _,
        // Checked in `rollout`.
        depends_on: _,
        // Moved into `disconnect`, unless they contradict it.
        stop_after_client_disconnect: _,
        max_client_disconnect: _,
        prevent_reschedule_on_lost: _,
        // Only selects a cluster; nothing to validate.
        consul: _,
    } = group;
    let job_type = job.job_type;
    names::name(report, "name", name);
    counts(report, job_type, count.unwrap_or(1), scaling.as_ref());
    constraint::constraints(report, constraints);
    constraint::affinities(report, affinities);
    constraint::spreads(report, spreads);
    reject_system_preferences(report, job_type, !affinities.is_empty(), !spreads.is_empty());
    restart_policy.iter().for_each(|p| report.within("restart", |r| policy::group_restart(r, p)));
    reschedule_policy.iter().for_each(|p| report.within("reschedule", |r| policy::reschedule(r, job_type, p)));
    update.iter().for_each(|u| report.within("update", |r| policy::update(r, job_type, u)));
    super::rollout::group(report, job, group);
    migrate.iter().for_each(|m| report.within("migrate", |r| policy::migrate(r, job_type, m)));
    disconnect.iter().for_each(|d| report.within("disconnect", |r| policy::disconnect(r, job_type, d)));
    for (old, new) in floe_model::disconnect::legacy_conflicts(group) {
        report.error(format_args!("{old} contradicts disconnect.{new}, which replaces it; remove {old}"));
    }
    ephemeral_disk.iter().for_each(|d| report.within("ephemeral_disk", |r| disk(r, d)));
    names::environment(report, "meta", meta);
    report.min_duration("shutdown_delay", *shutdown_delay, Nanos::ZERO);
    if let Some(limit) = max_run_duration {
        report.min_duration("max_run_duration", Some(*limit), Nanos(1));
        if !job_type.is_batch() {
            report.error(format_args!("max_run_duration is only for jobs of type batch and sysbatch (this is {job_type}); remove it"));
        }
    }
    for (i, (label, v)) in volumes.iter().enumerate() {
        report.within(labelled("volume", label, i), |r| volume(r, job_type, v));
    }
    backup.iter().for_each(|policy| report.within("backup", |r| super::backup::policy(r, job, group, policy)));
    super::failover::group(report, job, group);
    network::group_networks(report, group, networks);
    service::services(report, group, None, services);
    group_tasks(report, job_type, group, tasks);
}

fn counts(report: &mut Report, job_type: JobType, count: i64, scaling: Option<&floe_model::job::ScalingPolicy>) {
    report.between("count", count, 0, super::MAX_JOB_COUNT, "");
    if job_type.is_system() && count > 1 {
        report.error(format_args!("count must be at most 1 in a job of type {job_type} (it is {count}): each node runs one; remove it"));
    }
    if let Some(s) = scaling {
        let (min, max) = (s.min.unwrap_or(0), s.max.unwrap_or(0));
        report.within("scaling", |r| {
            r.one_of("type", &s.policy_type, &["horizontal"]);
            // The policy may be meant for an external autoscaler, which has plugins and settings of its own.
            match Policy::parse(&s.policy) {
                Err(error) => {
                    r.warn(format_args!("policy -> {error} (the policy is stored, but only an external autoscaler can apply it)"))
                }
                Ok(Some(_)) if job_type.is_system() => r.warn(format_args!("the built-in autoscaler ignores jobs of type {job_type}")),
                Ok(_) => {}
            }
            r.between("min", min, 0, super::MAX_JOB_COUNT, "");
            if s.max.is_none() {
                r.error("max is missing; set it to the most allocations that scaling may ask for");
            } else if count > max || count < min {
                // Nomad's clients match on the start of this message.
                let bound = if count > max { "greater than maximum" } else { "less than minimum" };
                r.error(format_args!("task group count must not be {bound} count in scaling policy (min {min}, count {count}, max {max})"));
            }
        });
    }
}

fn disk(report: &mut Report, d: &EphemeralDisk) {
    let EphemeralDisk { sticky: _, migrate: _, size_mb, size_is_default: _ } = d;
    report.between("size", size_mb.unwrap_or(0), MIN_DISK_MB, super::MAX_AMOUNT, " MB");
}

fn volume(report: &mut Report, job_type: JobType, v: &VolumeRequest) {
    let VolumeRequest { name, volume_type, source, read_only, sticky: _, access_mode, attachment_mode, mount_options: _, per_alloc } = v;
    names::name(report, "name", name);
    report.required("type", volume_type, "set it to \"host\" or \"csi\"");
    report.one_of("type", volume_type, &["host", "csi"]);
    report.required("source", source, "name the volume");
    if *per_alloc && job_type.is_system() {
        report.error(format_args!("per_alloc is not allowed for jobs of type {job_type}; remove it"));
    }
    if volume_type == "csi" {
        report.required("access_mode", access_mode, "a CSI volume needs one");
        report.required("attachment_mode", attachment_mode, "a CSI volume needs one");
        super::csi::request(report, v);
    } else {
        report.one_of("access_mode", access_mode, AccessMode::NAMES);
        let is_reader = access_mode == AccessMode::Reader.as_str();
        if !access_mode.is_empty() && is_reader != *read_only {
            let remedy = if is_reader { "set read_only, too" } else { "remove read_only, or use \"single-node-reader-only\"" };
            report.error(format_args!("access_mode {} and read_only = {read_only} are mutually exclusive; {remedy}", quoted(access_mode)));
        }
    }
    report.one_of("attachment_mode", attachment_mode, &["file-system", "block-device"]);
}

fn group_tasks(report: &mut Report, job_type: JobType, group: &TaskGroup, tasks: &[floe_model::Task]) {
    if !report.check_max_len("tasks", tasks.len(), MAX_TASKS) {
        return;
    }
    if tasks.iter().all(|t| t.lifecycle.is_some()) {
        let remedy = if tasks.is_empty() { "add a task" } else { "remove lifecycle from the task that does the work" };
        report.error(format_args!("a group needs at least one main task; {remedy}"));
    }
    names::unique(report, "task", tasks.iter().map(|t| t.name.as_str()));
    if tasks.iter().filter(|t| t.leader).count() > 1 {
        report.error("only one task may be the leader; remove leader from the others");
    }
    for (i, t) in tasks.iter().enumerate() {
        report.within(labelled("task", &t.name, i), |r| task::task(r, group, t));
    }
    order::order(report, job_type, group);
}
