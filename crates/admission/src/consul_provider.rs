//! Warns about services without a `provider` on nodes with Consul. Nomad would register them there, and floe does not.

use crate::mentions;
use floe_model::{
    Job, TaskGroup,
    service::{ingress::claimed_hostnames, requirements::group_services},
};
use floe_state::State;

/// At most one warning. Runs before the job is canonicalized, which fills in the provider.
pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let mut groups = job.task_groups.iter().filter(|group| group_services(group).any(|service| service.provider.is_empty()));
    let Some(group) = groups.next() else { return Vec::new() };
    let is_written_for_floe = claimed_hostnames(job).next().is_some() || job.task_groups.iter().any(is_from_compose);
    let mut canonical = job.clone();
    floe_model::canonical::canonicalize(&mut canonical);
    if is_written_for_floe || !mentions::has_consul(&canonical, state) {
        return Vec::new();
    }
    let others = Some(groups.count()).filter(|count| *count > 0).map(|count| format!(" and {count} more")).unwrap_or_default();
    vec![format!(
        "group {:?}{others}: a service without a provider is not registered in the nodes' Consul, unlike in Nomad; set \
         provider = \"consul\" to register it there too, or provider = \"nomad\" to keep it out",
        group.name
    )]
}

/// Without a `compose` block, a converted service finds the others through a search domain that its first service provides.
fn is_from_compose(group: &TaskGroup) -> bool {
    let searches = group.networks.iter().flat_map(|network| &network.dns).flat_map(|dns| &dns.searches);
    let mut projects = searches.filter_map(|domain| domain.strip_suffix(".service.consul"));
    floe_model::container::compose::is_compose(group)
        || projects.any(|project| group.services.first().is_some_and(|service| service.name == project))
}
