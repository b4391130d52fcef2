//! Tells from the cluster's state whether the sites of a release serve. It sends them no request.

use crate::output;
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_model::{
    problem::{Problem, Severity},
    release::{Release, ReleaseJob},
    service::CheckStatus,
};
use std::collections::BTreeSet;

/// The release's URLs that a new instance of `job` serves.
pub(super) async fn newly_served<'a>(client: &ApiClient, release: &'a Release, job: &ReleaseJob) -> Result<Vec<&'a String>, ApiError> {
    let names = checked_hostnames(client, job).await?;
    if names.is_empty() || ingress_outage(client).await?.is_some() {
        return Ok(Vec::new());
    }
    let mut hosts = client.call(endpoint::Hostnames, &[], &()).await?.value;
    hosts.retain(|host| host.certificate.is_some() && names.contains(&host.hostname));
    let is_served = |url: &&String| hosts.iter().any(|host| url.split('/').nth(2) == Some(host.hostname.as_str()));
    // Another job may have the other paths of a host name.
    let is_whole_site = |url: &&String| release.urls.iter().filter(|other| other.split('/').nth(2) == url.split('/').nth(2)).count() == 1;
    Ok(release.urls.iter().filter(is_served).filter(is_whole_site).collect())
}

/// The host names of the job's new instances that pass a check. One without a check may not listen yet.
async fn checked_hostnames(client: &ApiClient, job: &ReleaseJob) -> Result<BTreeSet<String>, ApiError> {
    let mut instances = client.call(endpoint::JobServices(job.id.to_string()), &[], &()).await?.value;
    instances.retain(|instance| instance.create_index > job.submit_index && instance.health() == CheckStatus::Passing);
    let mut names = BTreeSet::new();
    for instance in instances {
        if instance.hostnames.iter().all(|name| names.contains(name)) {
            continue;
        }
        let alloc = client.allocation(instance.alloc_id.as_str()).await?;
        // An old allocation is registered again while it waits for its replacement.
        let is_new = alloc.alloc_modify_index > job.submit_index && !alloc.is_terminal();
        if is_new && alloc.checks.values().any(|check| check.service == instance.service_name) {
            names.extend(instance.hostnames);
        }
    }
    Ok(names)
}

/// The problem that says that no ingress node works, if the token may read it.
async fn ingress_outage(client: &ApiClient) -> Result<Option<Problem>, ApiError> {
    let problems = client.call(endpoint::Problems, &[], &()).await?.value;
    Ok(problems.into_iter().find(|problem| problem.kind == "ingress-down" && problem.severity == Severity::Critical))
}

/// Says why the URLs of a successful release do not work yet.
pub(super) async fn note_unreachable(client: &ApiClient, release: &Release) {
    if release.urls.is_empty() {
        return;
    }
    match ingress_outage(client).await {
        Ok(Some(problem)) => output::warning(&format!("{}, so the sites cannot be reached; see floe problems", problem.summary)),
        Ok(None) => {}
        Err(error) => output::warning(&format!("cannot tell whether ingress works: {error}")),
    }
    let hosts = match client.call(endpoint::Hostnames, &[], &()).await {
        Ok(hosts) => hosts.value,
        Err(error) => return output::warning(&format!("cannot tell whether the sites have certificates: {error}")),
    };
    let waiting = hosts.iter().filter(|host| host.certificate.is_none() && release.job(host.job_id.as_str()).is_some());
    for name in waiting.map(|host| &host.hostname).collect::<BTreeSet<_>>() {
        output::note(&format!("{name} has no certificate yet. It gets one once the name leads to an ingress node; see floe problems"));
    }
}
