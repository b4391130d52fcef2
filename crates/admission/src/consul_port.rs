//! Warns about tasks that expect Consul's catalog and will not find theirs. Traefik, for one, stays healthy and routes nothing.

use crate::request::MAX_WARNINGS;
use floe_model::{Job, Node, Task, container_network::is_isolated, ids::DEFAULT_NAMESPACE, service::feed::CONSUL_API_ATTRIBUTE};
use floe_state::State;

const NO_CATALOG: &str = "it seems to use Consul's API, which no node serves; unless you run Consul, set client.consul_api.enabled to serve the catalog on port 8500";
const OTHER_NAMESPACE: &str = "in the node's network, port 8500 lists the services of the namespace \"default\" unless the node sets \
    client.consul_api.all_namespaces; to see those of the job's namespace, use bridge mode and consul.service.consul:8500";

/// The warnings for a canonical job. There are none without nodes, or if the job can run beside a real Consul.
pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let tasks: Vec<_> = tasks.filter(|(_, task)| expects_consul(task)).take(MAX_WARNINGS).collect();
    let nodes = || state.nodes().map(|node| &**node).filter(|node: &&Node| floe_scheduler::is_in_datacenter_and_pool(job, node));
    let any_has = |attribute: &str| nodes().any(|node| node.attributes.contains_key(attribute));
    if tasks.is_empty() || nodes().next().is_none() || crate::mentions::has_consul(job, state) {
        return Vec::new();
    }
    let is_served = any_has(CONSUL_API_ATTRIBUTE);
    let problem = if is_served { OTHER_NAMESPACE } else { NO_CATALOG };
    let affected =
        tasks.into_iter().filter(|(group, task)| !is_served || (job.namespace != DEFAULT_NAMESPACE && !is_isolated(group, task)));
    affected.map(|(group, task)| format!("group {:?} -> task {:?}: {problem}", group.name, task.name)).collect()
}

fn expects_consul(task: &Task) -> bool {
    let mut texts = task.env.values().chain(task.templates.iter().map(|template| &template.embedded_tmpl));
    texts.any(|text| mentions_consul(text)) || task.config.values().any(|value| mentions_consul(&value.to_string()))
}

/// Looks for Consul's port, and for the settings of Traefik and Prometheus that default to it.
fn mentions_consul(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.split(":8500").skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
        || text.contains("consulcatalog")
        || text.contains("consul_sd_configs")
}
