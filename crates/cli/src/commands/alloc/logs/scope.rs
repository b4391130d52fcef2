//! The allocations whose logs make up those of a job.

use super::{reader::Options, resolve};
use floe_api::{ApiClient, Rows, types::AllocationListStub};
use floe_model::{JobStatus, Nanos};
use std::time::Duration;

/// Maximum wait of a query for new allocations.
const QUERY_WAIT: Nanos = Nanos::from_secs(2);
/// The allocations of more runs are read with one request, which makes the server scan those of the whole cluster.
const MAX_RUNS_READ_SINGLY: usize = 32;

pub(super) struct Scope {
    pub(super) job: String,
    /// For a periodic or parameterized job, its runs created at or after this index are included.
    first_run: Option<u64>,
}

impl Scope {
    /// A job with runs gives its latest one, or all with `since`. Following adds the later ones.
    pub(super) async fn of(client: &ApiClient, job: String, options: Options) -> anyhow::Result<Self> {
        if options.since.is_none() && !options.follow {
            return Ok(Self { job: resolve::latest_run(client, &job).await?, first_run: None });
        }
        let runs = resolve::runs(client, &job).await?;
        let first_run = runs.map(|runs| runs.last().filter(|_| options.since.is_none()).map_or(0, |latest| latest.create_index));
        Ok(Self { job, first_run })
    }

    /// Lists the allocations once they change after `index`, or at once if that is 0. Returns the index for the next call.
    pub(super) async fn allocations(&self, client: &ApiClient, index: u64) -> anyhow::Result<(Vec<AllocationListStub>, u64)> {
        // For a job with runs, the list is empty and the query only sets the polling interval.
        let own = client.job_allocations(&self.job, index, QUERY_WAIT).await?;
        let mut allocs = own.value;
        if let Some(first_run) = self.first_run {
            let mut runs = resolve::runs(client, &self.job).await?.unwrap_or_default();
            runs.retain(|run| run.create_index >= first_run);
            if runs.len() > MAX_RUNS_READ_SINGLY {
                let filter = format!("JobID contains {}", serde_json::to_string(&format!("{}/", self.job))?);
                allocs = client.allocations(Rows::filtered(Some(&filter))).await?;
                allocs.retain(|alloc| runs.iter().any(|run| run.id == alloc.job_id));
            } else {
                allocs.clear();
                for run in &runs {
                    allocs.extend(client.job_allocations(run.id.as_str(), 0, Nanos::ZERO).await?.value);
                }
                allocs.sort_by_key(|alloc| alloc.create_index);
            }
        }
        Ok((allocs, own.index.max(1)))
    }

    /// Like [`Self::allocations`] after `delay`, but returns no index if the job is over.
    pub(super) async fn watch(
        &self,
        client: &ApiClient,
        index: u64,
        delay: Duration,
    ) -> anyhow::Result<(Vec<AllocationListStub>, Option<u64>)> {
        tokio::time::sleep(delay).await;
        let (allocs, index) = self.allocations(client, index).await?;
        if allocs.iter().any(|alloc| !alloc.client_status.is_terminal()) {
            return Ok((allocs, Some(index)));
        }
        match client.job(&self.job).await {
            Ok(spec) if spec.status != JobStatus::Dead => Ok((allocs, Some(index))),
            // A short allocation may have run since the list was read.
            Ok(_) => Ok((self.allocations(client, 0).await?.0, None)),
            Err(error) if error.is_not_found() => Ok((allocs, None)),
            Err(error) => Err(error.into()),
        }
    }
}
