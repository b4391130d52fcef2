//! Warns about a job's allocations that are on an unreachable node and have no replacement. The job's status stays `running` meanwhile.

use crate::output;
use floe_api::{ApiClient, ApiError, Rows, types::AllocationListStub};
use floe_model::{AllocClientStatus, AllocDesiredStatus, Nanos};

/// Maximum number of allocations listed individually.
const MAX_LISTED: usize = 5;

/// Fetches the job's allocations and warns about those on unreachable nodes. Prints nothing if the job does not exist yet, or if the token
/// may submit it but not read it.
pub(super) async fn warn_for_job(client: &ApiClient, job: &str) -> Result<(), ApiError> {
    match client.job_allocations(job, 0, Nanos::ZERO).await {
        Ok(allocs) => warn(client, &allocs.value).await,
        Err(error) if is_denied_or_missing(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

pub(super) async fn warn(client: &ApiClient, allocs: &[AllocationListStub]) -> Result<(), ApiError> {
    let is_stranded = |alloc: &&AllocationListStub| {
        alloc.client_status == AllocClientStatus::Unknown
            && alloc.desired_status == AllocDesiredStatus::Run
            && alloc.next_allocation.is_empty()
    };
    let stranded: Vec<_> = allocs.iter().filter(is_stranded).collect();
    let Some(first) = stranded.first() else { return Ok(()) };
    let claims = match client.volume_claims(Rows::default(), &[("job_id", first.job_id.as_str())]).await {
        Err(error) if is_denied_or_missing(&error) => Vec::new(),
        claims => claims?,
    };
    let region = output::region_flag(client.region());
    for alloc in stranded.iter().take(MAX_LISTED) {
        let alloc_claims = claims.iter().filter(|claim| claim.alloc_id == alloc.id);
        let deletions: String =
            alloc_claims.map(|claim| format!("`floe volume claim delete{region} {}` and ", output::id(&claim.id, false))).collect();
        let data = if deletions.is_empty() { "" } else { " without its data" };
        let restore = if deletions.is_empty() { "" } else { ". If its volume has a backup, use `floe volume restore -to-node` instead" };
        output::warning(&format!(
            "{} may not be running, and waits for node {}, which is unreachable. To start it elsewhere{data}, run {deletions}`floe alloc stop{region} {}`{restore}",
            alloc.name,
            alloc.node_name,
            output::id(alloc.id.as_str(), false)
        ));
    }
    if stranded.len() > MAX_LISTED {
        output::warning(&format!("{} more allocations wait for unreachable nodes", stranded.len() - MAX_LISTED));
    }
    Ok(())
}

fn is_denied_or_missing(error: &ApiError) -> bool {
    matches!(error, ApiError::Refused { status: 403 | 404, .. })
}
