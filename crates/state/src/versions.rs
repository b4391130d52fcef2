//! The cluster versions at which `apply` changed. A server takes a snapshot only now and then, so an old data directory replays entries of
//! each of them. No other code sees a version below [`PREVIOUS_VERSION`](crate::command::PREVIOUS_VERSION).

/// The cluster version from which a plan for a terminal evaluation is rejected. Such a plan was in flight when its evaluation was canceled
/// or otherwise finished. Another evaluation of the job may already be running, and both would place allocations.
pub const STALE_PLAN_REJECTION: u32 = 3;
/// The cluster version from which a job is evaluated when one of its restored allocations turns out to be terminal, even if a later plan
/// has updated that allocation in place.
pub const RESTORED_ALLOC_EVALS: u32 = 4;
/// The cluster version from which jobs can request devices. Older servers would apply a plan without checking who holds them.
pub const EXCLUSIVE_DEVICES: u32 = 5;
/// The cluster version from which tasks may have `after` blocks, which older servers would drop, and group services are registered only
/// while the group's main tasks are active.
pub const TASK_ORDERING: u32 = 5;
/// The cluster version from which an allocation keeps running, and keeps its services, while its successor is prefetching.
pub const PREFETCH: u32 = 7;
/// The cluster version from which prefetching includes artifacts.
pub const ARTIFACT_PREFETCH: u32 = 9;
/// The cluster version that introduces child jobs.
pub const CHILD_JOBS: u32 = 13;
/// From this cluster version on, a token may name a policy that does not exist yet.
pub const DANGLING_POLICIES: u32 = 13;
/// The cluster version that introduces the rules of [`crate::disconnect`], and the restart grace period.
pub const DISCONNECTS: u32 = 13;
/// From this cluster version on, registrations have a status and metadata, are interpolated, follow their node's address, and are removed during a requested restart.
pub const DYNAMIC_SERVICES: u32 = 13;
/// The cluster version that introduces canaries, rollbacks, `depends_on`, and starting a replacement before the old
/// allocation stops.
pub const ROLLOUTS: u32 = 13;
/// From this cluster version on, system jobs have deployments, and a plan may change the desired totals of an active one.
pub const SYSTEM_DEPLOYMENTS: u32 = 13;
/// The cluster version that introduces namespaces, node pools, scheduler settings and preemption.
pub const TENANCY: u32 = 13;
/// The cluster version that introduces volume adoption.
pub const VOLUME_ADOPTION: u32 = 13;
/// From this cluster version on, an entry's health reports and node failures create one evaluation per job, and only if it has work.
pub const COALESCED_EVALS: u32 = 14;
/// The cluster version from which `depends_on` uses the target's current health, and interrupted or timed-out batch work does not count as
/// done.
pub const CURRENT_OUTCOMES: u32 = 14;
/// The cluster version from which allocations claim every host volume and named volume that they write, and claims are released instead of
/// deleted.
pub const DATA_CLAIMS: u32 = 14;
/// From this cluster version on, a dynamic port without `to` is port 80 of the service address.
pub const DEFAULT_SERVICE_PORT: u32 = 14;
/// From this cluster version on, a namespace can be deleted while its tasks are still stopping.
pub const DELETE_WHILE_STOPPING: u32 = 14;
/// The cluster version from which submitting a service job again retries its failed deployment, and an update that cannot be placed has a deadline.
pub const DEPLOYMENT_RETRIES: u32 = 14;
/// The first cluster version in which jobs may have `ingress` blocks and wildcard host names, and in which a job's older versions keep
/// their routes reserved.
pub const INGRESS_ROUTES_SINCE: u32 = 14;
/// The cluster version from which failed allocations are retained.
pub const RETAINED_ALLOCS: u32 = 14;
/// In a cluster created at this version or later, the servers control node names and which nodes are ingress nodes.
pub const SERVER_CONTROLLED_NODES: u32 = 14;
/// The first cluster version in which a node with a storage problem gets no placements.
pub const STORAGE_PROBLEMS_SINCE: u32 = 14;
/// From this cluster version on, a system job can be scaled to 0 and back to 1.
pub const SYSTEM_SCALING: u32 = 14;
/// From this cluster version on, used tokens do not count toward the limit of join tokens.
pub const USED_TOKENS_APART: u32 = 14;
/// The first cluster version that stores the marks of volumes.
pub const MARKS_SINCE: u32 = 15;
/// The cluster version from which prefetching includes a check of the `secret` blocks.
pub const SECRET_CHECK: u32 = 15;
/// The cluster version from which a job can be the single writer of any volume that it can write, including a static one.
pub const SINGLE_WRITERS: u32 = 15;
/// The first cluster version with ended problems, `update.max_error_rate`, `ingress.compress` and `ingress.maintenance`.
pub const TRAFFIC_SINCE: u32 = 15;
/// The cluster version from which a named volume keeps its machine until the volume is deleted, even without a job.
pub const UNUSED_VOLUMES_KEEP_MACHINES: u32 = 15;
/// The first cluster version in which operations form sets, pause allocations, and wait for them to run again.
pub const VOLUME_SETS_SINCE: u32 = 15;
/// The first cluster version with `update.max_success_drop`, the tolerances of sites, and a record of changed secrets.
pub const ALARMS_SINCE: u32 = 16;
/// The cluster version that stores apps.
pub const APPS_SINCE: u32 = 16;
/// The cluster version that introduces dumps, drills, undoing a restore, and named volumes with several writers.
pub const DATABASES_SINCE: u32 = 16;
/// The first cluster version that makes a node eligible again after its drain.
pub const ELIGIBLE_AFTER_SINCE: u32 = 16;
/// The cluster version that introduces backups of CSI volumes, and dumps by the image that a database is upgraded to.
pub const CSI_BACKUPS_SINCE: u32 = 17;
/// The cluster version from which releases have data steps, and place their new volumes.
pub const DATA_STEPS_SINCE: u32 = 17;
/// From this version on, a stopped job's `backup` block gives way to that of a running job.
pub const STOPPED_BLOCKS_SINCE: u32 = 17;
