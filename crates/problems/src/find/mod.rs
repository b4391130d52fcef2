//! The checks. Each is a function of the state, the leader's observations and the time.
//!
//! A check may read the stored problems, to keep one open after its evidence has been garbage-collected or while it hovers at a threshold.

mod availability;
mod batch;
mod cluster;
mod conditions;
mod connections;
pub mod controllers;
mod crashes;
mod csi;
mod databases;
mod declarations;
mod deployments;
pub mod host;
mod ingress;
mod machines;
mod mounts;
mod pinned;
mod placement;
mod ports;
mod regions;
mod releases;
mod replication;
mod repository;
mod scaling;
mod suspects;
mod traffic;
mod turns;
mod volume_data;
mod volumes;

pub use cluster::{no_leader, outdated_servers};
pub use conditions::secret_unusable;
pub use regions::{LinkedRegion, Regions};
pub use scaling::ScalingErrors;

use crate::{Finding, Observations};
use floe_model::{AllocClientStatus, Allocation, Job, JobKey, Timestamp, job::JobSummary};
use floe_state::State;
use std::collections::BTreeMap;

/// The problems of jobs. The time that this takes grows with the number of allocations.
pub fn in_jobs(state: &State, now: Timestamp) -> Vec<Finding> {
    JobChecks::default().run(state, now)
}

/// Repeated checks of the jobs, which skip the allocations of healthy jobs that have not changed.
#[derive(Debug, Default)]
pub struct JobChecks {
    /// The jobs in which all instances pass and none has failed. Only a change to the job or its allocations can end that, and each one
    /// changes the summary.
    healthy: BTreeMap<JobKey, JobSummary>,
    /// How many allocations of service and system jobs the last run examined.
    pub examined: usize,
    /// Whether a job lacked instances in the last run. That can become a problem at a deadline, without any change to the state.
    pub lacks_instances: bool,
}

impl JobChecks {
    /// The same as [`in_jobs`].
    pub fn run(&mut self, state: &State, now: Timestamp) -> Vec<Finding> {
        let previous = std::mem::take(self);
        state.jobs().filter(|job| !job.stop).flat_map(|job| in_job(state, job, now, (&previous, self))).collect()
    }
}

fn in_job(state: &State, job: &Job, now: Timestamp, (previous, checks): (&JobChecks, &mut JobChecks)) -> Vec<Finding> {
    if job.is_template() {
        return batch::of_parent(state, job, now);
    }
    if job.job_type.is_batch() {
        // The runs of a periodic or parameterized job are reported on their parent.
        return if job.parent_id.is_empty() { batch::of_job(state, job, now) } else { Vec::new() };
    }
    let (key, summary) = (job.key(), state.job_summary(&job.key()));
    let (mut crash_loop, mut lacking, mut waits, mut is_healthy) = (None, Vec::new(), Vec::new(), true);
    let mut faults = Vec::new();
    if previous.healthy.get(&key) != summary.as_ref() {
        let allocs: Vec<&Allocation> = state.allocs_of_job(&key).map(|alloc| &**alloc).collect();
        checks.examined += allocs.len();
        (crash_loop, lacking) = (crashes::check(state, job, job, now), availability::lacking(state, job, &allocs));
        let has_failed = |alloc: &&Allocation| alloc.client_status == AllocClientStatus::Failed && alloc.next_allocation.is_empty();
        waits.extend(allocs.iter().copied().filter_map(turns::wait));
        faults = conditions::check(job, conditions::of_live_tasks(state, job));
        is_healthy = crash_loop.is_none() && faults.is_empty() && waits.is_empty() && lacking.is_empty() && !allocs.iter().any(has_failed);
    }
    checks.healthy.extend(summary.filter(|_| is_healthy).map(|summary| (key, summary)));
    checks.lacks_instances |= !lacking.is_empty();
    let blocked = placement::check(state, job, job).or_else(|| turns::check(job, waits, now));
    let unavailable = availability::check(state, job, lacking, now, crash_loop.is_some() || blocked.is_some());
    let unavailable =
        unavailable.map(|found| if crash_loop.is_none() { found.causes(crashes::unrecovered_kill(state, job)) } else { found });
    // A lost node is explanation enough. A member that lags has nothing to do with the variables that its primary has too.
    let explain = |found: Finding| {
        let is_explained =
            blocked.is_some() || !found.problem.node_name.is_empty() || found.problem.kind == crate::Kind::StandbyBehind.name();
        if is_explained { found } else { suspects::add(state, job, found, now) }
    };
    let unavailable = unavailable.map(explain);
    let crash_loop = crash_loop.map(explain);
    // A planned stop is listed, but is notified only if it outlasts its time.
    let is_planned = (unavailable.is_some() || blocked.is_some()) && volumes::is_planned_stop(state, job, now);
    let [unavailable, blocked] =
        [unavailable, blocked].map(|found| found.map(|found| if is_planned { volumes::planned(found) } else { found }));
    [unavailable, crash_loop, blocked, deployments::check(state, job, now), scaling::left_at_zero(state, job)]
        .into_iter()
        .flatten()
        .chain(faults)
        .collect()
}

/// The problems of nodes, servers, ingress, volumes and the cluster.
pub fn in_cluster(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let mut found = machines::check(state, observed);
    found.extend(host::check(state, observed, now));
    found.extend(observed.machines.iter().filter_map(|(id, machine)| controllers::check(id, &machine.name, &machine.tags)));
    found.extend(ports::check(state, observed));
    found.extend(ingress::check(state, observed, now));
    found.extend(traffic::check(state, observed, now));
    found.extend(cluster::check(observed, now));
    found.extend(cluster::full_keyring(state));
    found.extend(regions::check(&observed.regions));
    found.extend(replication::check(state, observed));
    found.extend(repository::check(state, observed));
    found.extend(scaling::check(state, &observed.scaling));
    found.extend(releases::check(state, now));
    found.extend(declarations::check(state, observed, now));
    found.extend(mounts::check(state));
    found.extend(connections::check(state));
    found.extend(csi::check(state, now));
    found.extend(databases::check(state, now));
    found.extend(volume_data::check(state));
    found.extend(volumes::check(state, observed.has_repository, now));
    found
}
