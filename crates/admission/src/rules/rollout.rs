//! Validates `depends_on`, and update settings that depend on the rest of their group.

use floe_model::{Job, JobType, TaskGroup, canonical::default_update, dependency, report::Report, rollout::UpdateOrder};

pub(super) fn job(report: &mut Report, job: &Job) {
    if let Some(cycle) = dependency::find_cycle(job, |_| None) {
        report.error(format_args!("depends_on forms a cycle: {cycle}; remove one of these dependencies"));
    }
}

pub(super) fn group(report: &mut Report, job: &Job, group: &TaskGroup) {
    report.within("update", |r| update(r, job.job_type, group));
    if !report.check_len("depends_on", group.depends_on.len()) {
        return;
    }
    for dependency in &group.depends_on {
        let problem = match (dependency.job.as_str(), dependency.group.as_str()) {
            ("", "") => Some("set job, group or both".to_owned()),
            ("", _) => dependency.unsatisfiable_reason(job),
            (id, _) => (job.id == id).then(|| "it names its own job; set only group".to_owned()),
        };
        if let Some(problem) = problem {
            report.within("depends_on", |r| r.error(problem));
        }
    }
}

fn update(report: &mut Report, job_type: JobType, group: &TaskGroup) {
    let Some(update) = &group.update else { return };
    let starts_first = group.update_order() == UpdateOrder::StartFirst;
    if update.max_parallel == Some(0) && (update.canary.is_some_and(|n| n > 0) || update.auto_revert == Some(true)) {
        report.warn("canary and auto_revert have no effect with max_parallel = 0, which disables deployments");
    }
    if job_type == JobType::System && group.canaries() > 100 {
        report.error("canary is a percentage of nodes in a system job; set it to at most 100");
    }
    if job_type == JobType::System && starts_first {
        report.error("order \"start_first\" is only for service jobs: a system job has one allocation per node");
    }
    if job_type != JobType::Service {
        return;
    }
    if starts_first && group.ephemeral_disk.as_ref().is_some_and(|disk| disk.sticky == Some(true)) {
        report.error("order \"start_first\" cannot be used with a sticky disk, whose data moves after the old allocation stops");
    }
    if group.canaries() > 0 && group.volumes.values().any(|volume| volume.per_alloc) {
        report.error("canary cannot be used with a per_alloc volume: a canary shares its index with a running allocation");
    } else if let Some(reason) = group.singleton_reason().filter(|_| group.canaries() > 0 && !starts_first) {
        report.warn(format_args!("canaries run beside the old allocations, although the group has {reason}"));
    }
    if update.stagger != default_update().stagger {
        report.warn("stagger only paces system jobs; min_healthy_time sets the pace of a service job");
    }
}
