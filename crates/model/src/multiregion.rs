//! Multiregion jobs: each region's copy of a job, and the rollout strategy across regions.

use crate::{Deployment, Job, JobType, deployment::DeploymentStatus, job::Multiregion};

/// Maximum number of regions per job.
pub const MAX_JOB_REGIONS: usize = 32;

/// The start of the description of a deployment that waits for its turn.
pub const PENDING: &str = "Deployment is pending, waiting for peer region";
/// The start of the description of a complete deployment that waits for the other regions.
pub const BLOCKED: &str = "Deployment is complete but waiting for peer region";
/// The start of the description of a deployment that cannot continue until a link heals or an operator acts.
pub const HELD: &str = "Deployment is held";
/// The start of the description of a deployment that `on_failure` failed.
pub const FAILED_BY_PEER: &str = "Failed because of an error in peer region";

/// Which other regions fail when one region's deployment fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// The regions listed after it. The default.
    FailLater,
    /// All regions.
    FailAll,
    /// None.
    FailLocal,
}

/// One region's progress in a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Progress {
    /// The region did not respond.
    Unreachable,
    /// The region does not have this version of the job.
    Missing,
    /// The deployment is pending, running or paused.
    Unfinished,
    /// The deployment is blocked or successful.
    Complete,
    /// The deployment failed in this region.
    Failed,
    /// The deployment failed because another region's did.
    FailedByPeer,
    /// The job was stopped or replaced before the rollout ended.
    Cancelled,
}

impl Multiregion {
    /// The region names, in rollout order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.regions.iter().map(|region| region.name.as_str())
    }

    /// How many regions may deploy at a time; `None` means all.
    pub fn max_parallel(&self) -> Option<usize> {
        usize::try_from(self.strategy.as_ref()?.max_parallel?).ok().filter(|max| *max > 0)
    }

    /// The strategy's `on_failure`.
    pub fn on_failure(&self) -> OnFailure {
        match self.strategy.as_ref().map(|strategy| strategy.on_failure.as_str()) {
            Some("fail_all") => OnFailure::FailAll,
            Some("fail_local") => OnFailure::FailLocal,
            _ => OnFailure::FailLater,
        }
    }
}

impl Job {
    /// The regions of the job's `multiregion` block, in rollout order.
    pub fn regions(&self) -> impl Iterator<Item = &str> {
        self.multiregion.iter().flat_map(Multiregion::names)
    }

    /// Whether submitting the job starts a rollout across regions. Other multiregion jobs start everywhere at once.
    pub fn rolls_out_by_region(&self) -> bool {
        self.multiregion.is_some() && self.job_type == JobType::Service && !self.stop
    }

    /// The ID that this version shares with its copies in the other regions. `None` for a version that deploys on its own.
    pub fn rollout_id(&self) -> Option<&str> {
        Some(self.multiregion.as_ref()?.rollout_id.as_str()).filter(|id| !id.is_empty() && !self.stop)
    }

    /// Makes this version deploy on its own, as a reverted one does.
    pub fn leave_rollout(&mut self) {
        self.multiregion.iter_mut().for_each(|multiregion| multiregion.rollout_id.clear());
    }

    /// Turns a submitted job into the copy that runs in `region`. Does nothing without a `multiregion` block.
    ///
    /// # Errors
    /// If the block does not list the region.
    pub fn localize(&mut self, region: &str) -> Result<(), String> {
        let Some(multiregion) = &self.multiregion else { return Ok(()) };
        let found = multiregion.regions.iter().find(|listed| listed.name == region);
        let found = found.ok_or_else(|| format!("the job's multiregion block does not list region {region:?}"))?;
        region.clone_into(&mut self.region);
        if !found.datacenters.is_empty() {
            self.datacenters.clone_from(&found.datacenters);
        }
        if !found.node_pool.is_empty() {
            self.node_pool.clone_from(&found.node_pool);
        }
        self.meta.extend(found.meta.clone());
        for group in self.task_groups.iter_mut().filter(|group| group.count == Some(0)) {
            group.count = found.count.or(Some(1));
        }
        Ok(())
    }

    /// A warning if regions set a count that no group of this submitted job uses.
    pub fn unused_region_count(&self) -> Option<String> {
        let has_count = self.multiregion.as_ref()?.regions.iter().any(|region| region.count.is_some_and(|count| count != 1));
        let is_used = self.task_groups.iter().any(|group| group.count == Some(0));
        (has_count && !is_used).then(|| "multiregion -> region: count has no effect: it applies only to groups with count = 0".to_owned())
    }
}

impl Deployment {
    /// Whether this multiregion deployment has not had its turn, so that the region must stay on its earlier job version. The scheduler
    /// fills in the groups when the turn comes.
    pub fn is_unstarted(&self) -> bool {
        self.is_multiregion && self.task_groups.is_empty() && matches!(self.status, DeploymentStatus::Pending | DeploymentStatus::Failed)
    }

    /// Whether this multiregion deployment waits for other regions.
    pub fn awaits_regions(&self) -> bool {
        self.is_multiregion && matches!(self.status, DeploymentStatus::Pending | DeploymentStatus::Blocked)
    }

    /// Why the rollout cannot continue until a link heals or an operator acts.
    pub fn hold_reason(&self) -> Option<&str> {
        self.status_description.strip_prefix(HELD)?.strip_prefix(": ").filter(|_| self.awaits_regions())
    }
}
