//! Scheduler workers. A worker dequeues an evaluation, runs the scheduler, proposes the plan, and retries if part of the plan no longer
//! fits.

use super::{leader::LeaderHandle, supervisor::Supervisor};
use floe_consensus::{Consensus, ProposeError, executor};
use floe_control::{Delivery, blocked::still_blocked};
use floe_model::{Evaluation, JobType, Timestamp};
use floe_scheduler::{Decision, Request, Scheduler, plan_attempts};
use floe_state::{Command, Outcome, State};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// How long a worker waits before it retries, while this server is not the leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The outcome of processing an evaluation.
enum EvalOutcome {
    /// The evaluation is complete, or this worker no longer holds it.
    Done,
    /// The evaluation still cannot be placed, and nothing was written.
    StillBlocked(Arc<Evaluation>),
    /// Processing failed, and the evaluation should be redelivered.
    Retry,
}

/// The workers of a server.
pub(crate) struct Pool {
    pub(crate) types: Arc<[JobType]>,
    pub(crate) started: Timestamp,
    /// A busy flag for each worker.
    pub(crate) is_busy: Vec<Arc<AtomicBool>>,
    /// Ends the workers once they have finished their evaluations.
    pub(crate) stop: CancellationToken,
}

impl Pool {
    pub(crate) fn start(
        (count, types): (usize, Arc<[JobType]>),
        consensus: &Consensus,
        leader: &LeaderHandle,
        supervisor: &Supervisor,
    ) -> Arc<Self> {
        let is_busy = (0..count).map(|_| Arc::default()).collect();
        let pool = Self { types, started: consensus.now(), is_busy, stop: supervisor.stop.child_token() };
        for is_busy in &pool.is_busy {
            let worker = run(consensus.clone(), leader.clone(), pool.types.clone(), is_busy.clone(), pool.stop.clone());
            supervisor.spawn("scheduler", worker);
        }
        Arc::new(pool)
    }
}

async fn run(consensus: Consensus, leader: LeaderHandle, types: Arc<[JobType]>, is_busy: Arc<AtomicBool>, stop: CancellationToken) {
    let mut scheduler = Scheduler::default();
    while let Some(delivery) = stop.run_until_cancelled(leader.dequeue(types.clone())).await {
        let Some(delivery) = delivery else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        is_busy.store(true, Ordering::Relaxed);
        let outcome = process(&consensus, &leader, &delivery, &mut scheduler).await;
        is_busy.store(false, Ordering::Relaxed);
        match outcome {
            Ok(EvalOutcome::Done) => leader.ack(&delivery).await,
            Ok(EvalOutcome::StillBlocked(eval)) => leader.reblock(eval, delivery.token).await,
            Ok(EvalOutcome::Retry) => leader.nack(&delivery).await,
            Err(error) => {
                tracing::warn!(eval = %delivery.eval.id, %error, "failed to commit the plan");
                leader.nack(&delivery).await;
            }
        }
    }
}

async fn process(
    consensus: &Consensus,
    leader: &LeaderHandle,
    delivery: &Delivery,
    scheduler: &mut Scheduler,
) -> Result<EvalOutcome, ProposeError> {
    let eval = &delivery.eval;
    let mut min_index = eval.modify_index;
    let job = eval.job_key();
    if leader.plans_in_doubt.lock().contains(&job) {
        // A barrier: once it is applied, the earlier plan has been applied too, or never will be.
        min_index = consensus.propose_as_leader(Command::UpdateEvals { evals: Vec::new() }).await?.index;
    }
    for _ in 0..plan_attempts(eval.job_type) {
        let Some(view) = view_at(consensus, min_index).await else { return Ok(EvalOutcome::Retry) };
        let Some(decision) = schedule(scheduler, consensus, view, eval.clone()).await else { return Ok(EvalOutcome::Retry) };
        if let Some(eval) = still_blocked(eval, &decision.plan) {
            return Ok(EvalOutcome::StillBlocked(Arc::new(eval)));
        }
        leader.plans_in_doubt.lock().insert(job.clone());
        if !leader.is_outstanding(delivery).await {
            return Ok(EvalOutcome::Done);
        }
        let proposed = consensus.propose_as_leader(Command::Plan(Box::new(decision.plan))).await?;
        leader.plans_in_doubt.lock().remove(&job);
        match proposed.outcome {
            Outcome::Plan { rejected } if rejected.is_empty() => return Ok(EvalOutcome::Done),
            Outcome::Plan { rejected } => {
                tracing::debug!(eval = %eval.id, nodes = rejected.len(), "part of the plan no longer fits");
                min_index = proposed.index;
            }
            other => {
                tracing::error!(eval = %eval.id, ?other, "unexpected plan outcome");
                return Ok(EvalOutcome::Retry);
            }
        }
    }
    // Out of attempts: queue the remaining placements until something changes after the last plan.
    let Some(view) = view_at(consensus, min_index).await else { return Ok(EvalOutcome::Retry) };
    let Some(remaining) = schedule(scheduler, consensus, view, eval.clone()).await else { return Ok(EvalOutcome::Retry) };
    let evals = floe_scheduler::give_up(eval, &remaining.plan, consensus.random());
    consensus.propose_as_leader(Command::UpdateEvals { evals }).await?;
    Ok(EvalOutcome::Done)
}

/// Waits until the state has reached `index`. Returns `None` if this server has stopped.
async fn view_at(consensus: &Consensus, index: u64) -> Option<State> {
    let mut views = consensus.watch();
    let view = views.wait_for(|view| view.index() >= index).await.ok()?;
    Some(view.clone())
}

/// Runs the scheduler on a blocking thread, because it may be slow and must not delay heartbeats. Returns `None` if it panicked.
async fn schedule(scheduler: &mut Scheduler, consensus: &Consensus, view: State, eval: Arc<Evaluation>) -> Option<Decision> {
    let mut owned = std::mem::take(scheduler);
    let (now, seed) = (consensus.now(), consensus.random());
    let task = executor::blocking_retryable(move || {
        let decision = owned.schedule(Request { view: &view, eval: &eval, now, seed });
        (owned, decision)
    });
    match task.await {
        Ok((owned, decision)) => {
            *scheduler = owned;
            Some(decision)
        }
        Err(error) => {
            tracing::error!(%error, "the scheduler failed");
            None
        }
    }
}
