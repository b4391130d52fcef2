//! Rejects job fields that floe does not support yet, by name, so that nothing in a job file is silently ignored. A field gets only a
//! warning if ignoring it weakens no isolation and the job still does its work.
//!
//! Every struct of the job model is destructured exhaustively, so a new field does not compile until it is handled here. A field that floe
//! supports, or that `canonical` has merged into another, is bound to `_`; the others are checked.

mod connect;
mod group;
mod image;
mod service;
mod task;
mod volume;

pub(crate) use group::has_consul_settings;

use crate::{
    Job,
    group::UpdateStrategy,
    report::{Report, labelled},
};

/// The prefix of every message.
pub const PREFIX: &str = "not supported yet: ";

/// Lists the unsupported features of a canonical job: `not supported yet: group "web" -> volume "data": mount ...`.
/// At most 100 lines and a count of the rest; an empty list means that every field of the job is supported.
pub fn unsupported(job: &Job) -> Vec<String> {
    check(job).into_lines()
}

/// Lists the accepted fields of a canonical job that have no effect: `group "web" -> network: cni has no effect: ...`. At most 100 lines.
pub fn ignored(job: &Job) -> Vec<String> {
    check(job).take_warnings()
}

fn check(job: &Job) -> Report {
    let mut report = Report::default();
    let Job {
        // Supported.
        id: _,
        name: _,
        job_type: _,
        priority: _,
        all_at_once: _,
        datacenters: _,
        node_pool: _,
        region: _,
        namespace: _,
        periodic: _,
        parameterized_job: _,
        multiregion: _,
        constraints: _,
        affinities: _,
        spreads: _,
        meta: _,
        ui: _,
        stop: _,
        // Merged into every group.
        update: _,
        reschedule: _,
        migrate: _,
        // Set by the server.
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
        // Checked below.
        task_groups,
        payload,
        parent_id,
        dispatched,
        dispatch_idempotency_token,
        consul_namespace,
        vault_namespace,
    } = job;
    let r = &mut report;
    let child_remedy = "the server sets it on child jobs; launch the parent instead";
    r.refuse_if(payload.is_some(), "payload", child_remedy);
    r.refuse_if(!parent_id.is_empty(), "parent_id", child_remedy);
    r.refuse_if(*dispatched, "dispatched", child_remedy);
    r.refuse_if(!dispatch_idempotency_token.is_empty(), "dispatch_idempotency_token", child_remedy);
    r.refuse_if(!consul_namespace.is_empty(), "consul_namespace", "");
    r.refuse_if(!vault_namespace.is_empty(), "vault_namespace", "");
    for (i, g) in task_groups.iter().enumerate() {
        r.within(labelled("group", &g.name, i), |r| group::group(r, g));
    }
    report
}

/// Destructures a group's merged update strategy, so that a new field fails to compile here. All current fields are supported.
fn update(u: &UpdateStrategy) {
    let UpdateStrategy {
        max_parallel: _,
        min_healthy_time: _,
        healthy_deadline: _,
        progress_deadline: _,
        stagger: _,
        health_check: _,
        canary: _,
        auto_revert: _,
        auto_promote: _,
        order: _,
        max_error_rate: _,
        max_success_drop: _,
    } = u;
}

impl Report {
    /// Warns that `field` has no effect at the current location if `condition` holds.
    fn ignore_if(&mut self, condition: bool, field: &str, reason: &str) {
        if condition {
            self.warn(format_args!("{field} has no effect: {reason}"));
        }
    }

    /// Reports `feature` as unsupported at the current location if `condition` holds; `remedy` may be empty.
    fn refuse_if(&mut self, condition: bool, feature: &str, remedy: &str) {
        if condition {
            let location = if self.at_top() { String::new() } else { format!("{} -> ", self.location()) };
            let advice = if remedy.is_empty() { String::new() } else { format!(": {remedy}") };
            self.push_line(format!("{PREFIX}{location}{feature}{advice}"));
        }
    }
}
