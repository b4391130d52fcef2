//! The scheduler: decides which allocations a job needs and which nodes they run on. It performs no I/O.
//!
//! ```text
//! (View, Evaluation, now, seed)  --schedule-->  Plan (stops, placements, deployments, evaluations) + Explanation
//! ```
//!
//! Scheduling is deterministic and never fails: allocations that cannot be placed are explained and wait in a blocked evaluation. The
//! scheduler changes no state; the state machine rechecks the plan and applies the part that still fits. It visits as few nodes as
//! possible, in an order derived from the seed, and takes each node's usage from the state instead of summing other jobs' allocations.
//!
//! | module | contents |
//! |---|---|
//! | `reconcile` | compares actual and desired allocations of each service or batch group; deployments; rescheduling |
//! | `generic`, `system` | the schedulers for service and batch jobs, and for system and sysbatch jobs |
//! | `node_cache` | the schedulable nodes by datacenter and pool, cached between evaluations |
//! | `feasible` | whether a node can run a group: constraints, drivers, network; results are kept in the node cache |
//! | `rules` | a group's requirements, compiled once per evaluation |
//! | `proposed` | the state with the plan so far applied on top |
//! | `place`, `rank`, `ports`, `devices`, `cores`, `resources` | picks the best of the first feasible nodes and assigns resources there |
//! | `draft` | builds the final plan and the evaluation's outcome |
//! | [`volumes`] | chooses the node for a new volume |
//! | [`preview`] | dry run of a job registration |
//! | [`capacity`] | how many more nodes blocked work needs, and which nodes can be removed |
//! | [`explain`], [`explanation`] | human-readable descriptions of decisions |
#![forbid(unsafe_code)]

pub mod capacity;
mod cores;
mod dependencies;
mod descriptions;
mod devices;
pub mod diff;
mod draft;
pub mod explain;
pub mod explanation;
mod feasible;
mod generic;
mod host_networks;
mod node_cache;
mod place;
mod ports;
pub mod preview;
mod proposed;
mod rank;
mod reconcile;
mod replacement;
mod resources;
mod rng;
mod rules;
mod system;
mod unblock;
pub mod volumes;

pub use draft::{MAX_PLAN_PLACEMENTS, MAX_PLAN_STOPS};
pub use explain::explain;
pub use explanation::Explanation;
pub use feasible::{BRIDGE_ATTRIBUTE, constraint_filter, feasibility_filter, is_in_datacenter_and_pool};
pub use preview::{Preview, preview};
pub use replacement::replacement_in;
pub use unblock::may_unblock;

use draft::Draft;
use explanation::ChangeKind;
use floe_model::{AllocClientStatus, Evaluation, Job, JobType, Timestamp};
use floe_state::{Plan, State, ids::IdSource, plan::Stop};
use node_cache::NodeCache;
use place::Placer;
use reconcile::rollout;

/// Maximum plan attempts for one evaluation of a service job.
pub const SERVICE_PLAN_ATTEMPTS: u32 = 5;
/// Maximum plan attempts for one evaluation of a batch job.
pub const BATCH_PLAN_ATTEMPTS: u32 = 2;
/// Maximum plan attempts for one evaluation of a system job.
pub const SYSTEM_PLAN_ATTEMPTS: u32 = 5;
/// Maximum plan attempts for one evaluation of a sysbatch job.
pub const SYSBATCH_PLAN_ATTEMPTS: u32 = 2;

/// How many plans for one evaluation may conflict with state changes before [`give_up`] is called.
pub fn plan_attempts(job_type: JobType) -> u32 {
    match job_type {
        JobType::Service => SERVICE_PLAN_ATTEMPTS,
        JobType::Batch => BATCH_PLAN_ATTEMPTS,
        JobType::System => SYSTEM_PLAN_ATTEMPTS,
        JobType::Sysbatch => SYSBATCH_PLAN_ATTEMPTS,
    }
}

/// The input of one scheduling run.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The state snapshot to schedule against.
    pub view: &'a State,
    /// The evaluation to process.
    pub eval: &'a Evaluation,
    /// The current time.
    pub now: Timestamp,
    /// Random seed for IDs and node order. Must never repeat: a second attempt at the same evaluation needs a new seed, or its allocations
    /// would reuse the IDs of the first.
    pub seed: (u64, u64),
}

/// The result of one scheduling run.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The state changes and follow-up evaluations. `on_commit` holds the final status of the scheduled evaluation.
    pub plan: Plan,
    /// A human-readable summary.
    pub explanation: Explanation,
}

/// A scheduler that caches the node list and per-node constraint results, so that an evaluation need not examine every node. The cache does
/// not affect decisions.
///
/// Keep one per worker and cluster: it assumes that two states with the same node table index have the same nodes.
#[derive(Debug, Default)]
pub struct Scheduler {
    node_cache: Option<NodeCache>,
}

impl Scheduler {
    /// Schedules an evaluation. A plan that would be too large is cut short, and creates an evaluation for the rest.
    pub fn schedule(&mut self, request: Request<'_>) -> Decision {
        let node_cache = match self.node_cache.take() {
            Some(node_cache) if node_cache.is_current(request.view) => node_cache,
            _ => NodeCache::new(request.view),
        };
        decide(&request, self.node_cache.insert(node_cache), true)
    }
}

/// Schedules one evaluation in a single plan of any size, to predict its outcome. Use [`Scheduler`] for plans that are committed.
pub fn schedule(request: Request<'_>) -> Decision {
    decide(&request, &mut NodeCache::new(request.view), false)
}

/// Fails an evaluation whose plans conflicted too often, and creates a blocked evaluation that retries later.
///
/// `pending` is the plan that would be submitted now; it is not applied. Its placements count as queued, and the blocked evaluation waits
/// for the state to change from the snapshot that the plan was based on. `seed` generates the new evaluation's ID.
pub fn give_up(eval: &Evaluation, pending: &Plan, seed: (u64, u64)) -> Vec<Evaluation> {
    draft::give_up(eval, pending, seed, plan_attempts(eval.job_type))
}

fn decide(request: &Request<'_>, node_cache: &mut NodeCache, is_bounded: bool) -> Decision {
    let mut ids = IdSource::new(request.seed);
    let job = request.view.job(&request.eval.job_key()).map(|j| &**j);
    let mut draft = match job.filter(|j| !j.stop) {
        None => stop_all(request, job),
        // Periodic and parameterized jobs run only through their children, which have their own evaluations.
        Some(job) if job.is_template() => stop_all(request, Some(job)),
        Some(job) => {
            let placer = Placer::new(request.view, job, request.eval, node_cache.candidates(job), request.seed);
            let mut draft = if job.job_type.is_system() {
                system::run(request, job, placer, &mut ids)
            } else {
                generic::run(request, job, placer, &mut ids)
            };
            dependencies::queue(request, job, &mut draft);
            draft
        }
    };
    if is_bounded && (draft.placements.is_empty() || !job.is_some_and(|job| job.all_at_once)) {
        draft.defer_excess(request.eval, &mut ids);
    }
    draft::finish(request, job, draft, &mut ids)
}

/// Stops all allocations of a stopped or purged job.
fn stop_all(request: &Request<'_>, job: Option<&Job>) -> Draft {
    let key = request.eval.job_key();
    let mut draft = Draft { deployment_updates: rollout::cancel_outdated(request.view, &key, job), ..Draft::default() };
    for alloc in request.view.allocs_of_job(&key) {
        // A failed allocation that could still be rescheduled is stopped too, so that it stays terminal when the job is restarted.
        let may_reschedule = alloc.client_status == AllocClientStatus::Failed && !alloc.is_server_terminal();
        if alloc.is_terminal() && (!may_reschedule || request.eval.job_type.is_batch()) {
            continue;
        }
        let lost = if may_reschedule { None } else { reconcile::lost_reason(request.view, alloc) };
        draft.stops.push(Stop {
            id: alloc.id.clone(),
            description: lost.unwrap_or(descriptions::JOB_STOPPED).to_owned(),
            client_status: lost.map(|_| AllocClientStatus::Lost),
            ..Stop::default()
        });
        draft.explanation.count(&alloc.task_group, ChangeKind::Stop, 1);
        draft.explanation.add_reason(&alloc.task_group, lost.unwrap_or(descriptions::JOB_STOPPED), 1);
    }
    draft
}
