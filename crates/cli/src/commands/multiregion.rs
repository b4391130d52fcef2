//! Follows, shows and stops a multiregion job in all of its regions.

use super::monitor::{self, Monitor, Outcome};
use crate::{
    args::JobStopArgs,
    output::{self, Progress, ToText, View, row},
};
use floe_api::{ApiClient, ApiError, route::endpoint, types::RegionRegistration};
use floe_model::{Deployment, Job, deployment::DeploymentStatus};
use futures::future::join_all;
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a region may fail to respond before following ends. It covers a leader election.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);

fn in_region(client: &ApiClient, region: &str) -> ApiClient {
    client.clone().in_region(Some(region.to_owned()))
}

async fn deployments(client: &ApiClient, job: &str) -> Result<Vec<Deployment>, ApiError> {
    Ok(client.call(endpoint::JobDeployments(job.to_owned()), &[], &()).await?.value)
}

/// Follows a submission in each region that registered it.
pub(super) async fn follow(
    client: &ApiClient,
    job: &Job,
    regions: &[RegionRegistration],
    verbose: bool,
    progress: &mut Progress,
) -> Outcome {
    let id = job.id.as_str();
    // A job that was read from one region is deployed there on its own.
    if job.rolls_out_by_region() && job.create_index == 0 {
        return follow_rollout(client, id, regions, verbose).await;
    }
    let mut outcome = Outcome::Success;
    for registered in regions.iter().filter(|registered| !registered.eval_id.is_empty()) {
        let client = in_region(client, &registered.region);
        progress.println(&output::bold(&format!("Region {:?}", registered.region)));
        let followed = Monitor::new(&client, id, verbose, progress).follow(registered.eval_id.as_str()).await;
        if let Err(error) = &followed {
            progress.failed(&format!("region {:?}: {error:#}", registered.region));
        }
        if !matches!(followed, Ok(Outcome::Success)) {
            outcome = Outcome::Failure;
        }
    }
    outcome
}

/// Where a region's deployment stands, for the command that follows it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Active,
    /// Complete here, and cannot succeed until a link heals or an operator acts.
    Held,
    Successful,
    Failed,
    /// Cancelled or unreachable, so that the other regions will wait.
    Lost,
}

/// One region of a rollout.
struct Watch<'a> {
    registered: &'a RegionRegistration,
    client: &'a ApiClient,
    monitor: Monitor<'a>,
    standing: Standing,
    last_line: String,
    last_contact: Instant,
}

async fn follow_rollout(client: &ApiClient, job: &str, regions: &[RegionRegistration], verbose: bool) -> Outcome {
    let clients: Vec<ApiClient> = regions.iter().map(|registered| in_region(client, &registered.region)).collect();
    let mut outputs: Vec<Progress> = regions.iter().map(|_| Progress::new()).collect();
    let mut watches = Vec::new();
    for ((registered, client), progress) in regions.iter().zip(&clients).zip(&mut outputs) {
        let monitor = Monitor::new(client, job, verbose, progress).with_prefix(format!("{}: ", registered.region));
        watches.push(Watch {
            registered,
            client,
            monitor,
            standing: Standing::Active,
            last_line: String::new(),
            last_contact: Instant::now(),
        });
    }
    loop {
        let open = watches.iter_mut().filter(|watch| matches!(watch.standing, Standing::Active | Standing::Held));
        join_all(open.map(|watch| watch.poll(job, verbose))).await;
        let any = |standing| watches.iter().any(|watch| watch.standing == standing);
        if watches.iter().all(|watch| watch.standing == Standing::Successful) {
            Progress::new().println(&format!("job {job:?} is healthy in all regions"));
            return Outcome::Success;
        }
        if any(Standing::Lost) || (any(Standing::Failed) && !any(Standing::Active)) {
            let failed = watches.iter().filter(|watch| matches!(watch.standing, Standing::Lost | Standing::Failed));
            let names: Vec<String> = failed.map(|watch| format!("{:?}", watch.registered.region)).collect();
            Progress::new().failed(&format!("the rollout did not complete in {}; see floe job status {job}", names.join(", ")));
            return Outcome::Failure;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Watch<'_> {
    async fn poll(&mut self, job: &str, verbose: bool) {
        match self.read(job).await {
            Ok(deployment) => {
                self.last_contact = Instant::now();
                self.update(deployment.as_ref(), verbose);
            }
            Err(error)
                if self.last_contact.elapsed() >= UNREACHABLE_TIMEOUT || matches!(error, ApiError::Refused { status: 400..500, .. }) =>
            {
                self.standing = Standing::Lost;
                self.monitor.report(false, &format!("cannot be followed: {error}; the servers continue the rollout when they can"));
            }
            Err(_) => {}
        }
    }

    /// Reads the submission's deployment, and prints what its allocations have done since the last call.
    async fn read(&mut self, job: &str) -> Result<Option<Deployment>, ApiError> {
        let is_submitted = |d: &Deployment| d.is_multiregion && d.job_spec_modify_index == self.registered.job_modify_index;
        let Some(deployment) = deployments(self.client, job).await?.into_iter().find(is_submitted) else {
            // Fails if the job was purged meanwhile.
            return self.client.job(job).await.map(|_| None);
        };
        if deployment.modify_index >= self.registered.eval_create_index {
            self.monitor.print_deployment_updates(&deployment, self.registered.eval_create_index).await?;
        }
        Ok(Some(deployment))
    }

    fn update(&mut self, deployment: Option<&Deployment>, verbose: bool) {
        self.standing = deployment.map_or(Standing::Successful, |deployment| match deployment.status {
            DeploymentStatus::Successful => Standing::Successful,
            DeploymentStatus::Failed => Standing::Failed,
            DeploymentStatus::Cancelled => Standing::Lost,
            DeploymentStatus::Blocked if deployment.hold_reason().is_some() => Standing::Held,
            _ => Standing::Active,
        });
        let line = deployment.map_or_else(
            || "the job is unchanged".to_owned(),
            |d| format!("deployment {} is {}: {}", output::id(&d.id, verbose), d.status, d.status_description),
        );
        if line != self.last_line {
            let is_held = deployment.is_some_and(|deployment| deployment.hold_reason().is_some());
            self.monitor.report(!is_held && !matches!(self.standing, Standing::Failed | Standing::Lost), &line);
            self.last_line = line;
        }
    }
}

/// The job's status and latest deployment in each of its regions.
pub(super) async fn job_regions(client: &ApiClient, job: &Job, verbose: bool) -> View {
    if job.multiregion.is_none() || !job.parent_id.is_empty() {
        return View::default();
    }
    let id = job.id.as_str();
    let row = |client: ApiClient| async move {
        let copy = client.job(id).await?;
        let status = format!("{}{}", output::status(copy.status.as_str()), if copy.stop { " (stopped)" } else { "" });
        let deployment = deployment_cells(client.job_deployment(id).await?.as_ref(), verbose);
        Ok([copy.version.to_string(), status].into_iter().chain(deployment).collect())
    };
    region_table(client, job, ("Regions", &["Version", "Job Status", "Deployment", "Status", "Description"]), row).await
}

/// The deployments that belong to the same rollout as `deployment`.
pub(super) async fn deployment_regions(client: &ApiClient, deployment: &Deployment, verbose: bool) -> Result<View, ApiError> {
    if !deployment.is_multiregion {
        return Ok(View::default());
    }
    let id = deployment.job_id.as_str();
    let versions = match client.call(endpoint::JobVersions(id.to_owned()), &[], &()).await {
        // The job was purged, and with it the list of regions.
        Err(ApiError::Refused { status: 404, .. }) => return Ok(View::default()),
        response => response?.value.versions,
    };
    let is_deployed = |job: &&Job| (job.create_index, job.version) == (deployment.job_create_index, deployment.job_version);
    let Some(job) = versions.iter().find(is_deployed) else { return Ok(View::default()) };
    let row = |client: ApiClient| async move {
        let all = deployments(&client, id).await?;
        Ok(deployment_cells(all.iter().find(|d| d.is_multiregion && d.job_version == deployment.job_version), verbose).to_vec())
    };
    Ok(region_table(client, job, ("Multiregion Deployment", &["ID", "Status", "Description"]), row).await)
}

fn deployment_cells(deployment: Option<&Deployment>, verbose: bool) -> [String; 3] {
    deployment.map_or_else(
        || ["-"; 3].map(str::to_owned),
        |d| [output::id(&d.id, verbose), output::status(d.status.as_str()), d.status_description.clone()],
    )
}

/// One row per region. A region that cannot be read has its error in the last column.
async fn region_table<F>(client: &ApiClient, job: &Job, (title, header): (&str, &[&str]), row: impl Fn(ApiClient) -> F) -> View
where
    F: Future<Output = Result<Vec<String>, ApiError>>,
{
    let results = join_all(job.regions().map(|region| row(in_region(client, region)))).await;
    let rows = job.regions().zip(results).map(|(region, result)| {
        let cells = result.unwrap_or_else(|error| header.iter().skip(1).map(|_| "-".to_owned()).chain([error.to_string()]).collect());
        Vec::from_iter(row![region].into_iter().chain(cells.iter().map(ToText::to_text)))
    });
    View::grid(["Region"].iter().chain(header).map(ToText::to_text).collect(), rows).titled(title)
}

/// Handles the regions of `job stop`. Returns the exit code if the job was stopped in all of them, and `None` if the caller must stop it in
/// the client's region.
pub(super) async fn stop(client: &ApiClient, id: &str, args: &JobStopArgs) -> anyhow::Result<Option<ExitCode>> {
    let job = match client.job(id).await {
        // A token may stop jobs that it cannot read.
        Err(ApiError::Refused { .. }) if !args.global => return Ok(None),
        job => job?,
    };
    if job.regions().nth(1).is_none() || !job.parent_id.is_empty() {
        return Ok(None);
    }
    if !args.global {
        output::warning(&format!("the multiregion job stops only in region {:?}; -global stops it in all regions", job.region));
        return Ok(None);
    }
    let flags = [("global", true), ("purge", args.purge), ("no_shutdown_delay", args.no_shutdown_delay)];
    client.stop_job(id, &flags.map(|(name, value)| (name, value.to_string()))).await?;
    let mut progress = Progress::new();
    for region in job.regions() {
        if args.detach {
            progress.done(&format!("job {id:?} is stopping in region {region:?}"));
        } else {
            monitor::wait_until_stopped(&in_region(client, region), id, &mut progress).await?;
            progress.done(&format!("job {id:?} has stopped in region {region:?}"));
        }
    }
    Ok(Some(ExitCode::SUCCESS))
}
