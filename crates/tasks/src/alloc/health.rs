//! An allocation's health, in its deployment or without one: decided once, healthy when all was well for `min_healthy_time` on end.

use floe_model::{Allocation, DeploymentId, Nanos, Timestamp, alloc::AllocDeploymentStatus, group::HealthCheck};

/// The watch over an allocation, of its deployment if it has one.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    deployment: DeploymentId,
    min_healthy: Nanos,
    deadline: Timestamp,
    /// Whether the checks of services count.
    asks_checks: bool,
    /// Since when all is well.
    since: Option<Timestamp>,
    verdict: Option<(bool, Timestamp)>,
}

/// What is seen of the allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sight {
    /// All that should run runs, what should have ended ended well, and the checks of services pass.
    Well,
    /// Not yet, or not at present.
    NotYet,
    /// It failed, or ends by itself.
    Failed,
    /// The servers stop it: that is not its fault, and says nothing.
    Unwanted,
}

impl Watch {
    /// The watch over an allocation whose verdict is not known yet: by the rules of its deployment, or, outside of one, by those for allocations that
    /// take the place of others on a node that drains.
    pub(super) fn over(alloc: &Allocation, now: Timestamp) -> Option<Watch> {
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
        // `migrate` allows equal times, which would leave the tasks no time to start.
        let deadline = deadline.map(|most| if min_healthy == Some(most) { most.saturating_add(most) } else { most });
        Some(Watch {
            deployment: alloc.deployment_id.clone(),
            min_healthy: min_healthy.unwrap_or_default(),
            deadline: now.plus(deadline.unwrap_or(Nanos::from_mins(5))),
            asks_checks: check != Some(HealthCheck::TaskStates),
            since: None,
            verdict: None,
        })
    }

    /// True when this is the watch of the deployment that the allocation belongs to now.
    pub(super) fn is_of(&self, alloc: &Allocation) -> bool {
        self.deployment == alloc.deployment_id
    }

    pub(super) fn asks_checks(&self) -> bool {
        self.asks_checks
    }

    pub(super) fn verdict(&self) -> Option<AllocDeploymentStatus> {
        let (healthy, timestamp) = self.verdict?;
        Some(AllocDeploymentStatus { healthy: Some(healthy), timestamp, ..AllocDeploymentStatus::default() })
    }

    /// Looks; returns when to look again if nothing happens until then.
    pub(super) fn look(&mut self, sight: Sight, now: Timestamp) -> Option<Timestamp> {
        if self.verdict.is_some() {
            return None;
        }
        self.since = if sight == Sight::Well { self.since.or(Some(now)) } else { None };
        let healthy_at = self.since.map(|s| s.plus(self.min_healthy));
        if healthy_at.is_some_and(|t| t <= now) {
            self.verdict = Some((true, now));
            return None;
        }
        if sight == Sight::Unwanted {
            return None;
        }
        if sight == Sight::Failed || self.deadline <= now {
            self.verdict = Some((false, now));
            return None;
        }
        Some(healthy_at.map_or(self.deadline, |t| t.min(self.deadline)))
    }
}
