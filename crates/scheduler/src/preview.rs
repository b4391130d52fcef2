//! Dry run of a job registration: applies the entry to a copy of the state and schedules its evaluation there.
//!
//! The real state machine and scheduler are used, and the copy is discarded. A preview therefore matches a registration against the same
//! state; the result may differ if another entry is applied first.

use crate::diff::{annotate, diff};
use crate::{
    Decision, Request, descriptions,
    explanation::{Explanation, GroupChanges},
    schedule,
};
use floe_model::{
    EvalId, Evaluation, Job, JobType, Timestamp,
    alloc::AllocationMetric,
    diff::{DesiredUpdates, JobDiff},
};
use floe_state::{
    Command, Entry, Outcome, Stamp, State,
    command::{Refusal, RegisterJob},
};
use std::{collections::BTreeMap, sync::Arc};

/// The predicted result of registering a job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Preview {
    /// The currently registered job.
    pub current: Option<Arc<Job>>,
    /// The job after registration, with scaled counts preserved.
    pub registered: Option<Arc<Job>>,
    /// What the scheduler would do, by group.
    pub explanation: Explanation,
    /// Placement failure metrics by group.
    pub failed: BTreeMap<String, AllocationMetric>,
    /// The delayed and blocked evaluations that would be created. Their IDs are valid only in this preview.
    pub evals: Vec<Evaluation>,
    /// The allocations that would be evicted, by the group that needs their resources.
    pub preempted: BTreeMap<String, Vec<floe_model::AllocId>>,
    /// The allocations that would be created.
    pub placed: Vec<floe_model::Allocation>,
}

/// Predicts the result of registering the canonicalized `job` in `view`. For the seed, see [`Request::seed`].
///
/// # Errors
/// If the state would refuse the registration.
pub fn preview(view: &State, job: &Job, now: Timestamp, seed: (u64, u64)) -> Result<Preview, Refusal> {
    let current = view.job(&job.key()).cloned();
    let mut copy = view.clone();
    let request = RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None };
    // The entry gets a different seed than the scheduler, so that their IDs differ.
    let entry = Entry { stamp: Stamp { now, seed: (!seed.0, seed.1) }, command: Command::RegisterJob(request) };
    let eval_id = match copy.apply(view.log_index().saturating_add(1), &entry).outcome {
        Outcome::Refused(refusal) => return Err(refusal),
        Outcome::Job { eval_id, .. } => eval_id,
        _ => EvalId::default(),
    };
    let registered = copy.job(&job.key()).cloned();
    let preview = Preview { current, registered, ..Preview::default() };
    // Periodic and parameterized jobs get no evaluation; only their children do.
    let Some(eval) = copy.eval(&eval_id) else { return Ok(preview) };
    Ok(preview.with_decision(eval, schedule(Request { view: &copy, eval, now, seed })))
}

impl Preview {
    fn with_decision(self, eval: &Evaluation, decision: Decision) -> Self {
        let Decision { plan, explanation } = decision;
        let (processed, others): (Vec<_>, Vec<_>) = plan.on_commit.into_iter().partition(|e| e.id == eval.id);
        let failed = processed.into_iter().next().map(|e| e.failed_tg_allocs).unwrap_or_default();
        let mut preempted: BTreeMap<String, Vec<_>> = BTreeMap::new();
        let placed: Vec<_> = plan.placements.into_iter().filter(|alloc| alloc.create_index == 0).collect();
        for new in placed.iter().filter(|alloc| !alloc.preempted_allocations.is_empty()) {
            preempted.entry(new.task_group.clone()).or_default().extend(new.preempted_allocations.iter().cloned());
        }
        Preview { preempted, placed, explanation, failed, evals: plan.evals.into_iter().chain(others).collect(), ..self }
    }

    /// The desired changes for each group, in API form.
    pub fn desired(&self) -> BTreeMap<String, DesiredUpdates> {
        let evicted = |group: &String| self.preempted.get(group).map_or(0, |ids| ids.len() as u64);
        self.explanation
            .groups
            .iter()
            .map(|(group, changes)| (group.clone(), DesiredUpdates { preemptions: evicted(group), ..GroupChanges::desired(changes) }))
            .collect()
    }

    /// The groups in which a replacement starts while the old allocation still runs, in the first step of the update or a later one.
    pub fn start_first_groups(&self) -> Vec<String> {
        let may_overlap = |name: &str| {
            let job = self.registered.as_deref().filter(|job| job.job_type == JobType::Service)?;
            Some(job.group(name)?.may_overlap_with(self.current.as_deref()?.group(name)?, false))
        };
        let starts_first = |name: &str, changes: &GroupChanges| {
            changes.why.contains_key(descriptions::STARTS_FIRST) || (changes.deferred_destructive > 0 && may_overlap(name) == Some(true))
        };
        self.explanation.groups.iter().filter(|(name, changes)| starts_first(name, changes)).map(|(name, _)| name.clone()).collect()
    }

    /// The diff from the current job to the new one, annotated with the scheduling effects.
    pub fn diff(&self) -> JobDiff {
        let mut job_diff = diff(self.current.as_deref(), self.registered.as_deref());
        if let Some(job) = &self.registered {
            annotate(&mut job_diff, self.current.as_deref(), job, &self.desired());
        }
        job_diff
    }
}
