//! Validates job-level fields.

use super::{MAX_GROUPS, MAX_JOB_COUNT, MAX_JOB_ID_BYTES, MAX_UI_DESCRIPTION_CHARS, constraint, group, names, policy};
use floe_model::{
    Job, JobType,
    job::{JobUiConfig, MAX_PRIORITY, ParameterizedJobConfig, PeriodicConfig},
    report::{Report, labelled, quoted},
};

pub(super) fn job(report: &mut Report, job: &Job) {
    let Job {
        region,
        namespace,
        id,
        name,
        job_type,
        priority,
        all_at_once: _,
        datacenters,
        node_pool,
        constraints,
        affinities,
        task_groups,
        update,
        multiregion,
        spreads,
        periodic,
        parameterized_job,
        reschedule,
        migrate,
        meta,
        ui,
        // Set by the server.
        stop: _,
        parent_id: _,
        dispatched: _,
        dispatch_idempotency_token: _,
        payload: _,
        consul_namespace: _,
        vault_namespace: _,
        nomad_token_id: _,
        status: _,
        status_description: _,
        stable: _,
        version: _,
        submit_time: _,
        create_index: _,
        modify_index: _,
        job_modify_index: _,
        version_tag: _,
        release: _,
        secret_indexes: _,
        secret_change: _,
    } = job;
    job_id(report, id.as_str());
    names::bounded_name(report, "name", name, MAX_JOB_ID_BYTES);
    names::identifier(report, "region", region);
    names::identifier(report, "namespace", namespace.as_str());
    names::identifier(report, "node_pool", node_pool);
    report.between("priority", priority.unwrap_or(floe_model::job::DEFAULT_PRIORITY), 1, MAX_PRIORITY, "");
    if report.check_len("datacenters", datacenters.len()) {
        datacenters.iter().for_each(|d| names::name(report, "a datacenter", d));
    }
    constraint::constraints(report, constraints);
    constraint::affinities(report, affinities);
    constraint::spreads(report, spreads);
    reject_system_preferences(report, *job_type, !affinities.is_empty(), !spreads.is_empty());
    if let Some(update) = update {
        report.within("update", |r| policy::update(r, *job_type, update));
    }
    if migrate.is_some() && *job_type != JobType::Service {
        report.error(format_args!("migrate is only for jobs of type service (this is {job_type}); remove it"));
    }
    if reschedule.is_some() && job_type.is_system() {
        report.error(format_args!("reschedule is not allowed for jobs of type {job_type}: each node runs its own; remove it"));
    }
    periodic.iter().for_each(|p| periodic_config(report, *job_type, p));
    parameterized_job.iter().for_each(|p| parameterized(report, *job_type, p));
    multiregion.iter().for_each(|m| report.within("multiregion", |r| super::multiregion::multiregion(r, *job_type, m)));
    names::environment(report, "meta", meta);
    ui.iter().for_each(|u| report.within("ui", |r| ui_config(r, u)));
    groups(report, job, task_groups);
}

fn groups(report: &mut Report, job: &Job, groups: &[floe_model::TaskGroup]) {
    if groups.is_empty() {
        report.error("a job needs at least one group; add a group with a task");
    }
    if !report.check_max_len("groups", groups.len(), MAX_GROUPS) {
        return;
    }
    super::rollout::job(report, job);
    names::unique(report, "group", groups.iter().map(|g| g.name.as_str()));
    let total = groups.iter().filter_map(|g| g.count).fold(0i64, |sum, c| sum.saturating_add(c.max(0)));
    if total > MAX_JOB_COUNT {
        report.error(format_args!("the counts of all groups must be at most {MAX_JOB_COUNT} together (they are {total}); split the job"));
    }
    for (i, g) in groups.iter().enumerate() {
        report.within(labelled("group", &g.name, i), |r| group::group(r, job, g));
    }
}

/// Validates a job ID. Spaces are rejected because users and scripts split lists of IDs on them. Slashes and line feeds are legal, as in
/// Nomad.
fn job_id(report: &mut Report, id: &str) {
    names::bounded_name(report, "id", &id.replace('\n', "/"), MAX_JOB_ID_BYTES);
    if id.contains(' ') {
        report.error(format_args!("id {} must not contain spaces; write - instead", quoted(id)));
    }
}

/// Rejects placement preferences in jobs that run on every node.
pub(super) fn reject_system_preferences(report: &mut Report, job_type: JobType, affinity: bool, spread: bool) {
    if affinity && job_type == JobType::System {
        report.error("affinity is not allowed for jobs of type system: they run on every node; use constraint");
    }
    if spread && job_type.is_system() {
        report.error(format_args!("spread is not allowed for jobs of type {job_type}: they run on every node; remove it"));
    }
}

fn periodic_config(report: &mut Report, job_type: JobType, p: &PeriodicConfig) {
    let PeriodicConfig { enabled: _, spec, specs, spec_type, prohibit_overlap: _, time_zone: _ } = p;
    report.within("periodic", |r| {
        if !job_type.is_batch() {
            r.error(format_args!("periodic is only for jobs of type batch and sysbatch (this is {job_type}); remove it or set the type"));
        }
        match (spec.is_empty(), specs.is_empty()) {
            (true, true) => r.error("the schedule is missing; set cron or crons"),
            (false, false) => r.error("cron and crons are both set; keep one of them"),
            _ => {}
        }
        r.one_of("spec_type", spec_type, &["cron"]);
    });
}

fn parameterized(report: &mut Report, job_type: JobType, p: &ParameterizedJobConfig) {
    let ParameterizedJobConfig { payload, meta_required, meta_optional } = p;
    report.within("parameterized", |r| {
        if !job_type.is_batch() {
            r.error(format_args!(
                "parameterized is only for jobs of type batch and sysbatch (this is {job_type}); remove it or set the type"
            ));
        }
        r.one_of("payload", payload, &["optional", "required", "forbidden"]);
        names::unique(r, "metadata key", meta_required.iter().chain(meta_optional).map(String::as_str));
    });
}

fn ui_config(report: &mut Report, ui: &JobUiConfig) {
    let JobUiConfig { description, links } = ui;
    let chars = description.chars().count();
    if chars > MAX_UI_DESCRIPTION_CHARS {
        report.error(format_args!("description must be at most {MAX_UI_DESCRIPTION_CHARS} characters (it is {chars}); shorten it"));
    }
    if report.check_len("links", links.len()) {
        for (i, link) in links.iter().enumerate() {
            report.within(labelled("link", &link.label, i), |r| {
                r.required("label", &link.label, "set the link text");
                r.required("url", &link.url, "set the link target");
            });
        }
    }
}
