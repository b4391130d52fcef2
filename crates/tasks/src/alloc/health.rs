//! An allocation's health, inside or outside a deployment. It is decided once: healthy after `min_healthy_time` of uninterrupted health.

use floe_model::{Allocation, DeploymentId, Nanos, Timestamp, alloc::AllocDeploymentStatus, group::HealthCheck};

/// Tracks an allocation's health, for its deployment if it has one.
#[derive(Clone, Debug)]
pub(super) struct HealthTracker {
    deployment: DeploymentId,
    min_healthy: Nanos,
    limit: Nanos,
    deadline: Timestamp,
    /// Whether service checks count.
    uses_checks: bool,
    /// The start of the current healthy period.
    healthy_since: Option<Timestamp>,
    verdict: Option<(bool, Timestamp)>,
    /// An earlier agent's verdict that it is healthy.
    earlier: Option<AllocDeploymentStatus>,
}

/// The allocation's health at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HealthState {
    /// All tasks are running or have succeeded, as their roles require, and the service checks pass.
    Healthy,
    /// Not healthy yet, or not at present.
    Pending,
    /// It failed, or is shutting down by itself.
    Failed,
    /// The servers are stopping it, which does not count as healthy or unhealthy.
    Stopped,
}

impl HealthTracker {
    /// A tracker for an allocation without a verdict. It uses the group's `update` block in a deployment, and otherwise its `migrate`
    /// block, which governs replacements for allocations on draining nodes.
    pub(super) fn new(alloc: &Allocation, now: Timestamp) -> Option<HealthTracker> {
        if alloc.is_healthy() || alloc.is_unhealthy() {
            return None;
        }
        let (_, group) = super::job_and_group(alloc)?;
        let (check, min_healthy, deadline) = if alloc.deployment_id.is_empty() {
            let migrate = group.migrate.clone()?;
            (migrate.health_check, migrate.min_healthy_time, migrate.healthy_deadline)
        } else {
            let update = group.update.clone().unwrap_or_default();
            (update.health_check, update.min_healthy_time, update.healthy_deadline)
        };
        // Double a deadline that equals `min_healthy_time`. `migrate` allows that, but it would leave the tasks no time to start.
        let deadline = deadline.map(|limit| if min_healthy == Some(limit) { limit.saturating_add(limit) } else { limit });
        let limit = deadline.unwrap_or(Nanos::from_mins(5));
        Some(HealthTracker {
            deployment: alloc.deployment_id.clone(),
            min_healthy: min_healthy.unwrap_or_default(),
            limit,
            deadline: now.plus(limit),
            uses_checks: check != Some(HealthCheck::TaskStates),
            healthy_since: None,
            verdict: None,
            earlier: None,
        })
    }

    /// Whether this tracker is for the allocation's current deployment.
    pub(super) fn is_for(&self, alloc: &Allocation) -> bool {
        self.deployment == alloc.deployment_id
    }

    pub(super) fn restart_deadline(&mut self, from: Timestamp) {
        self.deadline = self.deadline.max(from.plus(self.limit));
    }

    pub(super) fn uses_checks(&self) -> bool {
        self.uses_checks
    }

    pub(super) fn verdict(&self) -> Option<AllocDeploymentStatus> {
        let (healthy, timestamp) = self.verdict?;
        Some(AllocDeploymentStatus { healthy: Some(healthy), timestamp, ..AllocDeploymentStatus::default() })
    }

    /// Rules out the verdict "unhealthy" if `saved` is "healthy". That verdict is not reported until it has been reached again, because
    /// the servers may have moved the allocation to another deployment meanwhile. An unhealthy allocation gets a new chance.
    pub(super) fn restore(&mut self, saved: AllocDeploymentStatus) {
        if saved.healthy == Some(true) {
            self.verdict = None;
            self.earlier = Some(saved);
        }
    }

    pub(super) fn last_verdict(&self) -> Option<AllocDeploymentStatus> {
        self.verdict().or_else(|| self.earlier.clone())
    }

    /// Records the current state. Returns when to call it again if nothing changes.
    pub(super) fn observe(&mut self, state: HealthState, now: Timestamp) -> Option<Timestamp> {
        if self.verdict.is_some() {
            return None;
        }
        self.healthy_since = if state == HealthState::Healthy { self.healthy_since.or(Some(now)) } else { None };
        let healthy_at = self.healthy_since.map(|s| s.plus(self.min_healthy));
        if healthy_at.is_some_and(|t| t <= now) {
            self.verdict = Some((true, now));
            return None;
        }
        if state == HealthState::Stopped {
            return None;
        }
        if self.earlier.is_some() {
            return healthy_at;
        }
        if state == HealthState::Failed || self.deadline <= now {
            self.verdict = Some((false, now));
            return None;
        }
        Some(healthy_at.map_or(self.deadline, |t| t.min(self.deadline)))
    }
}
