//! Admission of `ingress` blocks.

use floe_model::{Job, group::UpdateStrategy, service::routes::apply_canary_default};

/// Applies the default that keeps public traffic away from canaries. The job must be canonical. Returns warnings.
pub(crate) fn apply(job: &mut Job) -> Vec<String> {
    apply_canary_default(job);
    let mut warnings = unused_limits(job, "max_error_rate", |update| update.max_error_rate);
    warnings.extend(unused_limits(job, "max_success_drop", |update| update.max_success_drop));
    warnings
}

fn unused_limits(job: &Job, key: &str, read: fn(&UpdateStrategy) -> Option<i64>) -> Vec<String> {
    let limit = |update: &Option<UpdateStrategy>| update.as_ref().and_then(read);
    // A job's own limit is meant for those of its groups that have host names.
    let inherited = if job.task_groups.iter().any(|group| group.has_request_limit()) { limit(&job.update) } else { None };
    let unused = job.task_groups.iter().filter(|group| !group.has_request_limit() && ![None, inherited].contains(&limit(&group.update)));
    unused.map(|group| format!("group {:?}: {key} has no effect: no service of the group has hostnames", group.name)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    use serde_json::{Value, json};

    fn job(canaries: u32, service: &Value) -> Job {
        let group = json!({ "Update": { "MaxParallel": 1, "Canary": canaries }, "Services": [service] });
        floe_model::wire::from_value(json!({ "TaskGroups": [group] })).unwrap().value
    }

    #[test]
    fn canaries_are_kept_from_public_traffic() {
        for canaries in [0, 1] {
            let mut job = job(canaries, &json!({ "Hostnames": ["a.test"] }));
            assert!(apply(&mut job).is_empty());
            assert_eq!(floe_model::service::routes::services(&job).all(|service| service.ingress.is_some()), canaries == 1);
        }
    }
}
