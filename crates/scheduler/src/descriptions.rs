//! Status descriptions of allocations, evaluations and deployments. They are defined here so that the API, CLI and UI agree.

/// Stop reason: the count was lowered, or the group was removed.
pub(crate) const NOT_NEEDED: &str = "no longer needed by the job";
/// Stop reason: the whole job is stopped.
pub(crate) const JOB_STOPPED: &str = "its job is stopped";
/// Stop reason: an operator or a drain migrates the allocation.
pub(crate) const MIGRATED: &str = "migrated to another node";
/// Stop reason: a destructive update.
pub(crate) const REPLACED: &str = "replaced by a newer version of its job";
/// Stop reason: the node missed its heartbeats.
pub(crate) const NODE_DOWN: &str = "lost since its node is down";
/// Wait reason: the node is down, and must stop the allocation itself before it is replaced.
pub(crate) const AWAITS_CLIENT_STOP: &str = "its node is down and will stop it first (stop_on_client_after)";
/// An evaluation that runs once a down node has stopped its allocations (`stop_on_client_after`).
pub(crate) const AFTER_CLIENT_STOP: &str = "replaces allocations on down nodes after stop_on_client_after";
/// Stop reason: the node was removed.
pub(crate) const NODE_GONE: &str = "lost since its node is gone";
/// Stop reason: the allocation failed and was rescheduled.
pub(crate) const RESCHEDULED: &str = "failed and was replaced";
/// Stop reason: the allocation failed and will be rescheduled later.
pub(crate) const RESCHEDULE_PENDING: &str = "failed and will be replaced after a delay";
/// Stop reason: the node is no longer feasible for a system job.
pub(crate) const NODE_INFEASIBLE: &str = "its node no longer matches the job";
/// Stop reason: the allocation was started alongside the one it should replace, and the update or drain then ended.
pub(crate) const ABANDONED: &str = "its update or drain ended before it became healthy";
/// A replacement that runs beside the old allocation.
pub(crate) const STARTS_FIRST: &str = "starts before the old allocation stops";
/// An evaluation that waits for `depends_on`.
pub(crate) const BLOCKED_BY_DEPENDENCIES: &str = "waiting for dependencies";
/// An in-place update.
pub(crate) const UPDATED: &str = "updated in place";

/// An evaluation that waits for capacity.
pub(crate) const BLOCKED: &str = "waiting for capacity to place the remaining allocations";
/// An evaluation created after too many plan conflicts.
pub(crate) const BLOCKED_BY_CONFLICTS: &str = "blocked after too many plan conflicts";
/// An evaluation that reschedules failed allocations.
pub(crate) const DELAYED_RESCHEDULE: &str = "replaces failed allocations after their delay";
/// An evaluation that continues a system job's rolling update.
pub(crate) const NEXT_BATCH: &str = "continues the rolling update";

/// A new deployment.
pub(crate) const DEPLOYMENT_RUNNING: &str = "Deployment is running";
/// A deployment of an older version.
pub(crate) const DEPLOYMENT_OUTDATED: &str = "Cancelled due to newer version of job";
/// A deployment of a stopped job.
pub(crate) const DEPLOYMENT_STOPPED: &str = "Cancelled because job is stopped";
pub(crate) const CONTINUED: &str = "created to continue a plan that was too large for one write";
