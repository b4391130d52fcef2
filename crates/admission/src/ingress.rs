//! Admission of `ingress` blocks: the defaults and checks that depend on the cluster's state.

use floe_model::{
    Job, NodeStatus,
    group::UpdateStrategy,
    history::KEEPS_HISTORY,
    service::{
        ingress::INGRESS_PORT,
        routes::{INGRESS_ROUTES_SINCE, SERVES_ROUTES, apply_canary_default, services},
    },
    traffic::{ALARMS_SINCE, TRAFFIC_SINCE},
};
use floe_state::State;

/// Applies the default that keeps public traffic away from canaries. The job must be canonical. Returns warnings.
///
/// An older server would drop an `ingress` block, so until all servers are upgraded, the block is rejected and the default is not applied.
pub(crate) fn apply_and_check(job: &mut Job, stored: Option<&Job>, state: &State) -> Result<Vec<String>, String> {
    if job.uses_alarm_features() && (1..ALARMS_SINCE).contains(&state.cluster_version()) {
        return Err(format!(
            "max_success_drop, tolerated_error_rate and tolerated_latency need cluster version {ALARMS_SINCE}; upgrade all servers first"
        ));
    }
    let mut warnings = check_traffic_features(job, state)?;
    warnings.extend(unused_limits(job, "max_error_rate", |update| update.max_error_rate));
    warnings.extend(unused_limits(job, "max_success_drop", |update| update.max_success_drop));
    // Version 0 is a new cluster before its first command.
    if (1..INGRESS_ROUTES_SINCE).contains(&state.cluster_version()) {
        let Some(service) = services(job).find(|service| service.uses_ingress_routes()) else { return Ok(Vec::new()) };
        let needs = format!("needs cluster version {INGRESS_ROUTES_SINCE}; upgrade all servers first");
        return Err(format!("service {:?}: an ingress block or a wildcard host name {needs}", service.name));
    }
    let mut ingress_nodes = state.nodes().filter(|node| node.status == NodeStatus::Ready && node.attributes.contains_key(INGRESS_PORT));
    let outdated = services(job).find(|service| service.uses_ingress_routes()).and_then(|service| {
        let node = ingress_nodes.find(|node| !node.attributes.contains_key(SERVES_ROUTES))?;
        Some(format!("ingress node {:?} runs an older version, and may not serve service {:?}; upgrade it", node.name, service.name))
    });
    Ok(outdated.into_iter().chain(apply_canary_default(job, stored)).chain(warnings).collect())
}

fn check_traffic_features(job: &Job, state: &State) -> Result<Vec<String>, String> {
    const FIELDS: &str = "max_error_rate, compress and maintenance";
    if !job.uses_traffic_features() {
        return Ok(Vec::new());
    }
    if (1..TRAFFIC_SINCE).contains(&state.cluster_version()) {
        return Err(format!("{FIELDS} need cluster version {TRAFFIC_SINCE}; upgrade all servers first"));
    }
    let nodes = state.nodes().filter(|node| node.status == NodeStatus::Ready && node.attributes.contains_key(INGRESS_PORT));
    let outdated = nodes.filter(|node| !node.attributes.contains_key(KEEPS_HISTORY));
    let outdated = outdated.map(|node| format!("ingress node {:?} runs an older version, which ignores {FIELDS}; upgrade it", node.name));
    Ok(outdated.collect())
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
    use floe_state::{
        Command,
        command::{Entry, Stamp},
    };
    use serde_json::{Value, json};

    fn job(canaries: u32, service: &Value) -> Job {
        let group = json!({ "Update": { "MaxParallel": 1, "Canary": canaries }, "Services": [service] });
        floe_model::wire::from_value(json!({ "TaskGroups": [group] })).unwrap().value
    }

    /// Returns whether the service has an `ingress` block after admission, and the number of warnings.
    fn admit_at_version(mut job: Job, stored: Option<&Job>, version: u32) -> Result<(bool, usize), String> {
        let mut state = State::default();
        state.apply(1, &Entry { stamp: Stamp::default(), command: Command::SetClusterVersion { version } });
        let warnings = apply_and_check(&mut job, stored, &state)?;
        Ok((services(&job).all(|service| service.ingress.is_some()), warnings.len()))
    }

    #[test]
    fn ingress_blocks_and_wildcards_wait_for_all_servers() {
        for service in [json!({ "Hostnames": ["a.test"], "Ingress": {} }), json!({ "Hostnames": ["*.a.test"] })] {
            assert!(admit_at_version(job(0, &service), None, 13).unwrap_err().contains("upgrade all servers"));
            assert!(admit_at_version(job(0, &service), None, 14).is_ok());
        }
    }

    #[test]
    fn only_new_canaries_are_kept_from_public_traffic() {
        let [plain, canaries] = [0, 1].map(|count| job(count, &json!({ "Hostnames": ["a.test"] })));
        assert_eq!(admit_at_version(canaries.clone(), None, 13), Ok((false, 0)));
        assert_eq!(admit_at_version(canaries.clone(), None, 14), Ok((true, 0)));
        assert_eq!(admit_at_version(canaries.clone(), Some(&plain), 14), Ok((true, 0)));
        assert_eq!(admit_at_version(canaries.clone(), Some(&canaries), 14), Ok((false, 1)));
        assert_eq!(admit_at_version(plain, None, 14), Ok((false, 0)));
    }
}
