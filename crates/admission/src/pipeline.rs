//! The stages of admission, in order, with the operations that each applies to.

use crate::{
    backups, default_disk, dependencies, docker_engine, ingress, network, node_features, propagation,
    request::{
        Cluster,
        Operation::{self, Dispatch, Plan, Register, Revert, Scale, Validate},
        Rejection, Request,
    },
    scope, spec, uploads,
};
use floe_model::{Job, Task, container_network, ids::DEFAULT_NAMESPACE, service, stage};

/// Warnings, or the rejection that ends the pipeline.
type Outcome = Result<Vec<String>, Rejection>;

/// A pipeline stage. The variant says which inputs the stage needs.
enum Stage {
    Cluster(fn(&Cluster<'_>) -> Outcome),
    /// Also receives the unknown fields.
    Job(fn(&mut Job, &[String]) -> Outcome),
    Both(fn(&mut Job, &Cluster<'_>) -> Outcome),
    /// Only warns, and is skipped without a cluster.
    Advice(fn(&Job, &Cluster<'_>) -> Vec<String>),
}

const SUBMIT: &[Operation] = &[Register, Plan];
const CHECK: &[Operation] = &[Register, Plan, Validate];

const PIPELINE: &[(&[Operation], Stage)] = &[
    (&[Register, Revert, Dispatch, Scale], Stage::Cluster(check_registration_allowed)),
    // Defaults that depend on the cluster or the stored job. They must see which fields the submitter left unset.
    (SUBMIT, Stage::Both(|job, cluster| Ok(scope::fill_defaults(job, cluster.state, cluster.region).map(|()| Vec::new())?))),
    (CHECK, Stage::Advice(|job, cluster| crate::consul_provider::warnings(job, cluster.state))),
    (CHECK, Stage::Job(|job, _| Ok(crate::host_mode::warnings(job)))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(crate::migration::keep_defaults(job, cluster.stored(job))))),
    (&[Register, Plan, Validate], Stage::Job(|job, _| Ok(crate::legacy_ports::qualify(job)))),
    (CHECK, Stage::Job(|job, _| Ok(set_task_defaults(job, true)))),
    (CHECK, Stage::Job(|job, _| Ok(container_network::apply_default(job)))),
    (SUBMIT, Stage::Both(add_vault_identities)),
    (SUBMIT, Stage::Both(restore_default_disks)),
    (&[Register, Plan, Validate], Stage::Job(|job, _| Ok(propagation::keep_read_only(job)))),
    (&[Register, Plan, Validate], Stage::Job(|job, _| Ok(propagation::keep_task_directories_private(job)))),
    // The job is canonical after this stage.
    (&[Register, Plan, Validate], Stage::Job(|job, unknown| spec::canonicalize_and_check(job, unknown).map_err(Rejection::Invalid))),
    (SUBMIT, Stage::Job(normalize_schedules)),
    (&[Validate], Stage::Job(|job, _| Ok(set_task_defaults(job, false)))),
    (&[Register, Plan, Validate], Stage::Job(|job, _| Ok(floe_model::support::ignored(job)))),
    (&[Register, Plan, Validate], Stage::Job(|job, _| Ok(docker_engine::warnings(job)))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(crate::update_order::state_stop_first(job, cluster.state.cluster_version())))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(crate::keys::choose_source(job, cluster)))),
    (SUBMIT, Stage::Both(check_signing)),
    (SUBMIT, Stage::Both(check_stage)),
    (&[Register, Revert], Stage::Both(|job, cluster| Ok(crate::filled_stage::check(job, cluster.state).map(|()| Vec::new())?))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(backups::check(job, cluster.now).map(|()| Vec::new())?))),
    (&[Register, Plan, Revert], Stage::Both(|job, cluster| Ok(crate::failover::check(job, cluster)?))),
    // A plan may come before the upload.
    (&[Plan], Stage::Both(|job, cluster| Ok(uploads::pin(job, cluster.state)?))),
    (
        &[Register],
        Stage::Both(|job, cluster| uploads::pin(job, cluster.state)?.pop().map_or(Ok(Vec::new()), |missing| Err(missing.into()))),
    ),
    (SUBMIT, Stage::Job(|job, _| Ok(ingress::apply(job)))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(network::warnings(job, cluster)))),
    (CHECK, Stage::Job(|job, _| Ok(crate::connect_ports::tag_warnings(job)))),
    (CHECK, Stage::Advice(|job, cluster| crate::connect_ports::caller_warnings(job, cluster.state))),
    (CHECK, Stage::Advice(|job, cluster| crate::connect_ports::unused_warnings(job, cluster.state))),
    (CHECK, Stage::Advice(crate::agent_api::warnings)),
    (CHECK, Stage::Advice(|job, cluster| crate::consul_port::warnings(job, cluster.state))),
    (CHECK, Stage::Advice(|job, cluster| crate::consul_names::warnings(job, cluster.state))),
    (CHECK, Stage::Advice(|job, cluster| crate::node_values::warnings(job, cluster.state))),
    (CHECK, Stage::Advice(|job, cluster| node_features::warnings(job, cluster.state))),
    (SUBMIT, Stage::Both(|job, cluster| Ok(dependencies::check(job, cluster.state)?))),
    (&[Register, Plan, Revert], Stage::Both(|job, cluster| Ok(backups::warnings(job, cluster)))),
    (&[Plan, Validate], Stage::Advice(crate::secrets::warnings)),
    (&[Register, Revert], Stage::Both(|job, cluster| Ok(crate::secrets::check(job, cluster)?))),
    // Revert stores a previously admitted version unchanged, but is checked too, because the namespace's rules may have changed.
    (&[Register, Plan, Revert], Stage::Both(|job, cluster| Ok(scope::check(job, cluster.state, cluster.now)?))),
];

/// Runs the stages of the request's operation. Returns warnings.
///
/// # Errors
/// The first rejection.
pub fn admit(Request { operation, mut job, unknown_fields, cluster }: Request<'_>) -> Result<Vec<String>, Rejection> {
    let mut warnings = Vec::new();
    for (_, stage) in PIPELINE.iter().filter(|(operations, _)| operations.contains(&operation)) {
        warnings.extend(match (stage, job.as_deref_mut(), cluster) {
            (Stage::Cluster(run), _, Some(cluster)) => run(cluster),
            (Stage::Job(run), Some(job), _) => run(job, unknown_fields),
            (Stage::Both(run), Some(job), Some(cluster)) => run(job, cluster),
            (Stage::Advice(run), Some(job), _) => Ok(cluster.map(|cluster| run(job, cluster)).unwrap_or_default()),
            _ => Err(format!("admission of {operation:?} lacks the job or the cluster").into()),
        }?);
    }
    Ok(warnings)
}

/// Fills in a job's defaults and validates it, without a cluster. Returns warnings.
///
/// # Errors
/// [`Rejection::Invalid`], with every problem found.
pub fn validate(job: &mut Job, unknown_fields: &[String]) -> Result<Vec<String>, Rejection> {
    validate_with(job, unknown_fields, None)
}

/// Like [`validate`]. If the job is for the cluster's region, also warns about addresses and names that would not work there.
///
/// # Errors
/// As [`validate`], whatever the cluster.
pub fn validate_with(job: &mut Job, unknown_fields: &[String], cluster: Option<&Cluster<'_>>) -> Result<Vec<String>, Rejection> {
    let check = |job: &mut Job| {
        let cluster = cluster.filter(|cluster| ["", floe_model::ids::DEFAULT_REGION, cluster.region].contains(&job.region.as_str()));
        admit(Request { operation: Validate, job: Some(job), unknown_fields, cluster })
    };
    if job.regions().next().is_none() {
        return check(job);
    }
    // A multiregion job is valid if each region's copy is. The job itself stays as it was submitted.
    let mut warnings: Vec<String> = job.unused_region_count().into_iter().collect();
    for region in job.regions() {
        let mut copy = job.clone();
        copy.localize(region)?;
        for warning in check(&mut copy)? {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }
    Ok(warnings)
}

/// Whether a submitted job depends on recent writes, which a lagging follower may lack: its namespace, its stored version, other jobs or
/// uploads.
pub fn needs_current_state(job: &Job) -> bool {
    job.namespace != DEFAULT_NAMESPACE
        || crate::keys::depends_on_state(job)
        || crate::secrets::depends_on_state(job)
        || service::ingress::claimed_hostnames(job).next().is_some()
        || dependencies::external(job).next().is_some()
        || floe_model::upload::references(job).next().is_some()
}

fn check_registration_allowed(cluster: &Cluster<'_>) -> Outcome {
    if cluster.state.scheduler_config().reject_job_registration && !cluster.is_management { Err(Rejection::Closed) } else { Ok(Vec::new()) }
}

fn check_stage(job: &mut Job, cluster: &Cluster<'_>) -> Outcome {
    if let Some(name) = cluster.state.stage_of(&job.namespace) {
        stage::check_in(&name, job)?;
        floe_control::apps::check_stage_ports(cluster.state, cluster.variables.app.unwrap_or_default(), job)?;
        return Ok(crate::secrets::outside_stage(&name, job, cluster));
    }
    Ok(Vec::new())
}

/// Sets `nomad_defaults` in every group, whatever the submitter sent. Only stored groups from before cluster version 14 lack it.
pub(crate) fn set_task_defaults(job: &mut Job, is_set: bool) -> Vec<String> {
    job.task_groups.iter_mut().for_each(|group| group.nomad_defaults = is_set);
    Vec::new()
}

fn normalize_schedules(job: &mut Job, _: &[String]) -> Outcome {
    crate::cron::normalize(job);
    Ok(Vec::new())
}

fn add_vault_identities(job: &mut Job, cluster: &Cluster<'_>) -> Outcome {
    cluster.issuer.add_vault_identities(job);
    Ok(Vec::new())
}

fn restore_default_disks(job: &mut Job, cluster: &Cluster<'_>) -> Outcome {
    default_disk::restore(job, cluster.stored(job));
    Ok(Vec::new())
}

/// Refuses a job whose tasks would wait for tokens that this cluster cannot sign.
fn check_signing(job: &mut Job, cluster: &Cluster<'_>) -> Outcome {
    match cluster.keyring_problem {
        Some(problem) if job.has_task(Task::needs_signed_tokens) && cluster.state.active_root_key().is_none() => {
            Err(format!("identity and vault blocks need a root key for signing: {problem}").into())
        }
        _ => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Timestamp, identity::Issuer};
    use floe_state::State;
    use serde_json::json;

    fn run(operation: Operation, job: Option<&mut Job>) -> Outcome {
        let (state, issuer) = (State::default(), Issuer::default());
        let cluster = Cluster {
            state: &state,
            now: Timestamp::default(),
            region: "global",
            issuer: &issuer,
            keyring_problem: None,
            is_management: false,
            has_backup_repository: false,
            variables: Default::default(),
            ingress_warnings: &Vec::new,
            server_api: &Default::default,
        };
        admit(Request { operation, job, unknown_fields: &[], cluster: Some(&cluster) })
    }

    fn job(namespace: &str) -> Job {
        let task = json!({"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}});
        floe_model::wire::from_value(json!({"ID": "web", "Namespace": namespace, "TaskGroups": [{"Name": "g", "Tasks": [task]}]}))
            .unwrap()
            .value
    }

    #[test]
    fn plan_admits_the_job_that_register_stores() {
        let (mut planned, mut registered) = (job("default"), job("default"));
        assert_eq!(run(Plan, Some(&mut planned)), run(Register, Some(&mut registered)));
        assert_eq!(planned, registered);
        assert_ne!(registered, job("default"));
    }

    #[test]
    fn revert_changes_nothing_but_checks_the_namespace() {
        let mut reverted = job("default");
        run(Revert, Some(&mut reverted)).unwrap();
        assert_eq!(reverted, job("default"));
        assert!(matches!(run(Revert, Some(&mut job("deleted"))), Err(Rejection::Refused(_))));
        assert!(validate(&mut job("deleted"), &[]).is_ok());
    }

    #[test]
    fn only_dispatch_and_scale_need_no_job() {
        let admitted = [Register, Plan, Validate, Revert, Dispatch, Scale].map(|operation| run(operation, None).is_ok());
        assert_eq!(admitted, [false, false, false, false, true, true]);
    }
}
