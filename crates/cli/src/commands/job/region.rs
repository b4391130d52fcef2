//! The region and namespace that a job is sent to.

use crate::commands::source::own_region;
use anyhow::{Context, ensure};
use floe_api::{ApiClient, route::endpoint};
use floe_model::Job;

/// Warns if the job's region overrides that of the flags.
pub(crate) fn warn_of_own_region(client: &ApiClient, job: &Job) {
    if let Some((own, selected)) = own_region(job).zip(client.region()).filter(|(own, selected)| own != selected) {
        crate::output::warning(&format!("job {:?} goes to region {own:?}, which it names, and not to {selected:?}", job.id.as_str()));
    }
}

/// Fails if `job` asks for another region than the one that serves the requests of `client`.
pub(crate) async fn ensure_same_region(client: &ApiClient, job: &Job) -> anyhow::Result<()> {
    let Some(wanted) = own_region(job) else { return Ok(()) };
    let mut regions = client.call(endpoint::Regions, &[], &()).await?.value;
    let served = match (client.region(), regions.pop()) {
        (Some(region), _) => region.to_owned(),
        (None, Some(only)) if regions.is_empty() => only,
        (None, _) => {
            let members = client.call(endpoint::AgentMembers, &[], &()).await;
            members.context("read the agent's region (-region names it)")?.value.server_region
        }
    };
    ensure!(wanted == served, "the job is for region {wanted:?}, but this command manages region {served:?}");
    Ok(())
}
