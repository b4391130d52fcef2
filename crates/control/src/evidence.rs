//! Chooses the failed allocations that garbage collection retains for their events and logs, and the jobs that stay with them.

use crate::garbage::BATCH_SIZE;
use floe_model::{AllocId, Allocation, EvalId, Job, JobKey, JobStatus, Nanos, Timestamp};
use floe_state::{Command, State};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How many failed allocations are kept per group. The runs of a periodic or parameterized job share this number.
pub const FAILURES_PER_GROUP: usize = 3;
/// How many failed allocations are kept in the whole cluster.
pub const MAX_FAILURES: usize = 5_000;

/// The objects that garbage collection must not delete.
pub(crate) struct Evidence<'a> {
    view: &'a State,
    allocs: BTreeSet<&'a AllocId>,
    jobs: BTreeSet<JobKey>,
}

impl<'a> Evidence<'a> {
    /// Chooses the newest failures that are younger than `period`.
    pub(crate) fn choose(view: &'a State, now: Timestamp, period: Nanos) -> Self {
        let mut evidence = Evidence { view, allocs: BTreeSet::new(), jobs: BTreeSet::new() };
        if period <= Nanos::ZERO {
            return evidence;
        }
        let mut failures: Vec<_> = view.allocs().filter(|a| a.ended_in_failure() && now < Timestamp(a.modify_time).plus(period)).collect();
        failures.sort_by_key(|alloc| Reverse((alloc.modify_time, alloc.create_index)));
        let mut counts: BTreeMap<(JobKey, &str), usize> = BTreeMap::new();
        let mut parents = BTreeMap::new();
        for alloc in failures {
            let Some(jobs) = lineage(view, alloc) else { continue };
            let Some(submitted) = jobs.last() else { continue };
            let count = counts.entry((submitted.key(), alloc.task_group.as_str())).or_default();
            if *count < FAILURES_PER_GROUP && evidence.allocs.len() < MAX_FAILURES {
                *count += 1;
                evidence.allocs.insert(&alloc.id);
                evidence.jobs.extend(jobs.iter().map(|job| job.key()));
                parents.extend(jobs.iter().skip(1).map(|parent| (parent.key(), *parent)));
            }
        }
        // Without the last finished run, an older failed one would pass for the job's latest result.
        for parent in parents.into_values() {
            let finished = view.children_of(parent).filter(|child| child.status == JobStatus::Dead && !child.stop);
            evidence.jobs.extend(finished.max_by_key(|child| child.create_index).map(|child| child.key()));
        }
        evidence
    }

    /// Whether the job must stay.
    pub(crate) fn needs_job(&self, key: &JobKey) -> bool {
        self.jobs.contains(key)
    }

    /// Rewrites the `Collect` commands so that they retain the evidence, and adds those that delete expired retained allocations.
    pub(crate) fn protect(&self, mut commands: Vec<Command>) -> Vec<Command> {
        let mut retained = BTreeSet::new();
        for command in &mut commands {
            let Command::Collect { evals, allocs, jobs, .. } = command else { continue };
            let kept: Vec<_> = allocs.iter().filter(|id| self.allocs.contains(id)).filter_map(|id| self.view.alloc(id)).collect();
            // Their evaluations stay until the next round, because it finds the allocations through them if `RetainAllocs` is lost.
            let kept_evals: BTreeSet<&EvalId> = kept.iter().map(|alloc| &alloc.eval_id).collect();
            retained.extend(kept.iter().map(|alloc| alloc.id.clone()));
            evals.retain(|id| !kept_evals.contains(id));
            allocs.retain(|id| !self.allocs.contains(id));
            jobs.retain(|key| !self.needs_job(key));
        }
        commands.retain(|command| *command != delete(&[]));
        let retained = Vec::from_iter(retained);
        let expired: Vec<_> =
            self.view.allocs().filter(|a| a.is_retained() && !self.allocs.contains(&a.id)).map(|a| a.id.clone()).collect();
        let retain = retained.chunks(BATCH_SIZE).map(|ids| Command::RetainAllocs { ids: ids.to_vec() });
        retain.chain(expired.chunks(BATCH_SIZE).map(delete)).chain(commands).collect()
    }
}

fn delete(allocs: &[AllocId]) -> Command {
    Command::Collect { evals: Vec::new(), allocs: allocs.to_vec(), jobs: Vec::new(), deployments: Vec::new() }
}

/// The allocation's job, followed by that job's ancestors. `None` if one of them was purged.
fn lineage<'a>(view: &'a State, alloc: &Allocation) -> Option<Vec<&'a Arc<Job>>> {
    let mut job = view.job(&alloc.job_key()).filter(|job| job.create_index <= alloc.create_index)?;
    let mut jobs = vec![job];
    while let Some(key) = job.parent_key() {
        let created = job.create_index;
        job = view.job(&key).filter(|parent| parent.create_index < created)?;
        jobs.push(job);
    }
    Some(jobs)
}
