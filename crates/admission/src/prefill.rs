//! Fills in a job's defaults for a caller that submits it later. The result must register as the job itself would.

use crate::default_disk;
use floe_model::{
    Job, Namespace, canonical, container_network,
    ids::{DEFAULT_NAMESPACE, DEFAULT_NODE_POOL},
    service::{PROVIDER_NATIVE, routes::services},
};
use std::collections::BTreeSet;

/// Starts the list of filled-in fields in `StatusDescription`. Nomad's clients keep that field, unlike a new one, and registration clears it.
const UNSTATED: &str = "unstated: ";
const NAMESPACE: &str = "Namespace";
const NODE_POOL: &str = "NodePool";
/// Followed by the position of the service in the job.
const PROVIDER: &str = "Provider ";

/// Fills in defaults, except network modes that registration would choose differently. Nomad's clients expect a namespace, a node pool
/// and service providers, so those are filled in and noted for [`clear_unstated`].
pub fn prefill(job: &mut Job) {
    canonical::mark_default_disks(job);
    let written = job.clone();
    canonical::canonicalize(job);
    let fields = [written.namespace.is_empty().then_some(NAMESPACE), written.node_pool.is_empty().then_some(NODE_POOL)];
    let mut unstated: Vec<String> = fields.into_iter().flatten().map(str::to_owned).collect();
    let without_provider = services(&written).enumerate().filter(|(_, service)| service.provider.is_empty());
    unstated.extend(without_provider.map(|(position, _)| format!("{PROVIDER}{position}")));
    if !unstated.is_empty() {
        job.status_description = format!("{UNSTATED}{}", unstated.join(", "));
    }
    let outcomes = with_networks(job).task_groups.into_iter().zip(with_networks(&written).task_groups);
    for ((group, original), (found, expected)) in job.task_groups.iter_mut().zip(written.task_groups).zip(outcomes) {
        if found != expected {
            group.networks.iter_mut().zip(original.networks).for_each(|(network, original)| network.mode = original.mode);
        }
        default_disk::keep_stated(group);
    }
}

/// Empties the namespace, node pool and providers that [`prefill`] filled in, unless the caller has changed them since.
pub fn clear_unstated(job: &mut Job) {
    let Some(fields) = job.status_description.strip_prefix(UNSTATED) else { return };
    if fields.contains(NAMESPACE) && job.namespace == DEFAULT_NAMESPACE {
        job.namespace = Namespace::default();
    }
    if fields.contains(NODE_POOL) && job.node_pool == DEFAULT_NODE_POOL {
        job.node_pool.clear();
    }
    let positions: BTreeSet<usize> = fields.split(", ").filter_map(|field| field.strip_prefix(PROVIDER)?.parse().ok()).collect();
    let groups = job.task_groups.iter_mut();
    let all = groups.flat_map(|group| group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.services)));
    for (position, service) in all.enumerate() {
        if positions.contains(&position) && service.provider == PROVIDER_NATIVE {
            service.provider.clear();
        }
    }
    job.status_description.clear();
}

/// The canonical job, with the networks that it would get as a new job.
fn with_networks(job: &Job) -> Job {
    let mut job = job.clone();
    crate::pipeline::set_task_defaults(&mut job, true);
    container_network::apply_default(&mut job);
    canonical::canonicalize(&mut job);
    job
}
