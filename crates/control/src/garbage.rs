//! Garbage collection of terminal objects.

use crate::{declarations::reverted_job, evidence::Evidence, multiregion};
use floe_model::{AllocId, Allocation, Deployment, EvalId, JobKey, JobStatus, Nanos, NodeStatus, Timestamp, deployment::DeploymentStatus};
use floe_state::{Command, State};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of objects that one command deletes, to keep apply fast.
pub const BATCH_SIZE: usize = 1_000;

/// Maximum number of commands in one round that delete evaluations and allocations.
const MAX_BATCHES: usize = 256;

/// How often the leader collects garbage, unless [`Thresholds::interval`] is shorter.
const INTERVAL: Nanos = Nanos::from_mins(5);

/// Retention periods of terminal objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Evaluations with their allocations.
    pub evals: Nanos,
    /// Evaluations and allocations of batch jobs.
    pub batch_evals: Nanos,
    /// Dead jobs.
    pub jobs: Nanos,
    /// Nodes that are down.
    pub nodes: Nanos,
    /// Deployments.
    pub deployments: Nanos,
    /// The events and logs of each group's last failed allocations. Zero collects them like any other allocation.
    pub failed_allocs: Nanos,
}

impl Thresholds {
    /// Collects every terminal object immediately.
    pub const ZERO: Thresholds = Thresholds {
        evals: Nanos::ZERO,
        batch_evals: Nanos::ZERO,
        jobs: Nanos::ZERO,
        nodes: Nanos::ZERO,
        deployments: Nanos::ZERO,
        failed_allocs: Nanos::ZERO,
    };

    /// How often to collect. A short `evals` is followed closely only while failures are retained, because a failed allocation could
    /// otherwise be deleted before anything has read it.
    pub fn interval(&self) -> Nanos {
        if self.failed_allocs > Nanos::ZERO { self.evals.clamp(Nanos::from_secs(1), INTERVAL) } else { INTERVAL }
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        Thresholds {
            evals: Nanos::from_hours(1),
            batch_evals: Nanos::from_hours(24),
            jobs: Nanos::from_hours(4),
            nodes: Nanos::from_hours(24),
            deployments: Nanos::from_hours(1),
            failed_allocs: Nanos::from_hours(7 * 24),
        }
    }
}

/// Commands that delete expired terminal objects, in the order in which they must be applied. There may be more to delete afterwards. The
/// last failed allocations of each group are retained instead.
pub fn collect(view: &State, now: Timestamp, retention: Thresholds) -> Vec<Command> {
    let evidence = Evidence::choose(view, now, retention.failed_allocs);
    let mut commands = crate::child_gc::collect(view, now, retention.jobs);
    let is_expired = |modified: i64, retention: Nanos| Timestamp(modified).plus(retention) <= now;
    let mut batches = evals_and_allocs(view, now, retention);
    let collected_allocs: BTreeSet<&AllocId> = batches.iter().flat_map(|(_, allocs)| allocs).collect();
    let collected_evals: BTreeSet<&EvalId> = batches.iter().flat_map(|(evals, _)| evals).collect();
    let jobs: Vec<_> = view
        .jobs()
        .filter(|j| j.status == JobStatus::Dead && is_expired(j.submit_time, retention.jobs) && !evidence.needs_job(&j.key()))
        .filter(|j| j.stop || multiregion::last_deployment(view, &j.key()).is_none())
        .filter(|j| view.job_versions(&j.key()).iter().all(|version| version.version_tag.is_none()))
        .filter(|j| {
            view.allocs_of_job(&j.key()).all(|a| collected_allocs.contains(&a.id))
                && view.evals_of_job(&j.key()).all(|e| collected_evals.contains(&e.id))
        })
        .map(|j| j.key())
        .take(BATCH_SIZE)
        .collect();
    let terminal = view.deployments().filter(|d| !d.is_active() && is_expired(d.modify_time, retention.deployments));
    let is_kept = |d: &Deployment| halts_rollout(view, d) || is_kept_for_regions(view, d) || explains_declared_job(view, d);
    let deployments: Vec<_> = terminal.filter(|d| !is_kept(d)).map(|d| d.id.clone()).take(BATCH_SIZE).collect();
    let (evals, allocs) = batches.pop().unwrap_or_default();
    commands.extend(batches.into_iter().map(|(evals, allocs)| Command::Collect {
        evals,
        allocs,
        jobs: Vec::new(),
        deployments: Vec::new(),
    }));
    if !(evals.is_empty() && allocs.is_empty() && jobs.is_empty() && deployments.is_empty()) {
        commands.push(Command::Collect { evals, allocs, jobs, deployments });
    }
    let nodes: Vec<_> = view
        .nodes()
        .filter(|n| n.status == NodeStatus::Down && is_expired(n.status_updated_at.saturating_mul(1_000_000_000), retention.nodes))
        .filter(|n| view.allocs_of_node(&n.id).all(|a| a.is_terminal()))
        .map(|n| n.id.clone())
        .take(BATCH_SIZE)
        .collect();
    if !nodes.is_empty() {
        commands.push(Command::DeleteNodes { ids: nodes });
    }
    commands.extend(crate::release_gc::collect(view));
    evidence.protect(commands)
}

/// Whether `deployment` has failed and is the latest deployment of its job's current version. Such a deployment must be kept, or the
/// scheduler would resume the broken update.
fn halts_rollout(view: &State, deployment: &Deployment) -> bool {
    let key = deployment.job_key();
    let version = (deployment.job_version, deployment.job_create_index);
    deployment.status == DeploymentStatus::Failed
        && view.job(&key).is_some_and(|job| !job.stop && (job.version, job.create_index) == version)
        && view.deployments_of_job(&key).all(|other| other.create_index <= deployment.create_index)
}

/// Whether `deployment` has reverted a declared job, which a problem reports. Later deployments stay too, so that it is not the latest.
fn explains_declared_job(view: &State, deployment: &Deployment) -> bool {
    let key = deployment.job_key();
    view.deployments_of_job(&key).any(|failed| failed.create_index <= deployment.create_index && reverted_job(view, failed).is_some())
}

/// Whether `deployment` is its job's latest multiregion deployment. The job's newest deployment stays with it, or a failure that was
/// rolled back would appear to be the latest.
fn is_kept_for_regions(view: &State, deployment: &Deployment) -> bool {
    let key = deployment.job_key();
    multiregion::last_deployment(view, &key).is_some_and(|last| {
        last.id == deployment.id || view.deployments_of_job(&key).all(|other| other.create_index <= deployment.create_index)
    })
}

/// Terminal evaluations whose allocations are all terminal, and those allocations, in batches. A batch job that is not dead keeps them,
/// because they tell the scheduler which work has already run.
fn evals_and_allocs(view: &State, now: Timestamp, retention: Thresholds) -> Vec<(Vec<EvalId>, Vec<AllocId>)> {
    let (mut batches, mut evals, mut allocs) = (Vec::new(), Vec::new(), Vec::new());
    let mut by_job: BTreeMap<JobKey, BTreeMap<&EvalId, Vec<&Allocation>>> = BTreeMap::new();
    let required = view.required_jobs();
    for eval in view.evals().filter(|e| e.is_terminal()) {
        if evals.len() >= BATCH_SIZE || allocs.len() >= BATCH_SIZE {
            batches.push((std::mem::take(&mut evals), std::mem::take(&mut allocs)));
            if batches.len() == MAX_BATCHES {
                return batches;
            }
        }
        let batch = eval.job_type.is_batch();
        let threshold = if batch { retention.batch_evals } else { retention.evals };
        let job = view.job(&eval.job_key());
        let is_earlier_run = |j: &floe_model::Job| {
            j.is_migration() && eval.create_index < j.job_modify_index && view.current_allocs(j).all(|alloc| alloc.eval_id != eval.id)
        };
        let needed = batch && job.is_some_and(|j| j.status != JobStatus::Dead || (required.contains(&j.key()) && !is_earlier_run(j)));
        // A removed app may come back, and must then know which migrations have run on which volumes.
        let is_removed = |j: &floe_model::Job| {
            j.app().and_then(|app| view.latest_release(&j.namespace, app)).is_some_and(|release| release.is_removal())
        };
        if needed || job.is_some_and(|j| is_removed(j)) || Timestamp(eval.modify_time).plus(threshold) > now {
            continue;
        }
        let by_eval = by_job.entry(eval.job_key()).or_insert_with_key(|key| allocs_by_eval(view, key));
        let eval_allocs = by_eval.remove(&eval.id).unwrap_or_default();
        // Keep allocations that a returning node could resume, because the node stops any allocation that the servers have deleted.
        if eval_allocs.iter().any(|a| now < Timestamp(a.modify_time).plus(retention.nodes) && view.would_adopt(a)) {
            continue;
        }
        // A failure that waits for its replacement explains the gap, and carries the rescheduling history.
        let awaits_retry = |id: &EvalId| job.is_some_and(|j| !j.stop) && view.eval(id).is_some_and(|followup| !followup.is_terminal());
        if eval_allocs.iter().any(|a| a.next_allocation.is_empty() && awaits_retry(&a.followup_eval_id)) {
            continue;
        }
        if eval_allocs
            .iter()
            .all(|a| a.client_status.is_terminal() && Timestamp(a.modify_time).plus(threshold) <= now && !view.is_data_needed(a))
        {
            evals.push(eval.id.clone());
            allocs.extend(eval_allocs.iter().map(|a| a.id.clone()));
        }
    }
    batches.push((evals, allocs));
    batches
}

fn allocs_by_eval<'a>(view: &'a State, job: &JobKey) -> BTreeMap<&'a EvalId, Vec<&'a Allocation>> {
    let mut by_eval: BTreeMap<_, Vec<&Allocation>> = BTreeMap::new();
    view.allocs_of_job(job).for_each(|alloc| by_eval.entry(&alloc.eval_id).or_default().push(alloc));
    by_eval
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use floe_model::{EvalStatus, Evaluation, Job, Node};
    use floe_state::{
        Entry, Outcome, Plan, Stamp,
        command::{NodeStatusUpdate, RegisterJob},
        plan::Stop,
    };

    fn run(state: &mut State, command: Command) -> Outcome {
        let index = state.index() + 1;
        state.apply(index, &Entry { stamp: Stamp { now: Timestamp(1_000), seed: (index, 0) }, command }).outcome
    }

    fn after_hours(h: i64) -> Timestamp {
        Timestamp(1_000).plus(Nanos::from_hours(h))
    }

    fn stopped_job() -> State {
        let mut s = State::default();
        let job = Job { id: "a".into(), ..Job::default() };
        let request = RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None };
        run(&mut s, Command::RegisterJob(request));
        run(&mut s, Command::DeregisterJob { key: JobKey::new("", "a"), purge: false, no_shutdown_delay: false });
        let done: Vec<_> = s.evals().map(|e| Evaluation { status: EvalStatus::Complete, ..(**e).clone() }).collect();
        run(&mut s, Command::UpdateEvals { evals: done });
        s
    }

    #[test]
    fn collects_only_objects_past_their_threshold() {
        let mut s = stopped_job();
        let retention = Thresholds::default();
        assert!(collect(&s, after_hours(0), retention).is_empty());
        let [Command::Collect { evals, jobs, .. }] = &collect(&s, after_hours(1), retention)[..] else { panic!() };
        assert_eq!((evals.len(), jobs.len()), (2, 0));
        for command in collect(&s, after_hours(5), retention) {
            run(&mut s, command);
        }
        assert_eq!((s.jobs().count(), s.evals().count()), (0, 0));
        assert!(collect(&s, after_hours(99), retention).is_empty());
    }

    #[test]
    fn one_round_collects_more_than_one_batch() {
        let mut s = stopped_job();
        let first = Evaluation::clone(s.evals().next().unwrap());
        let evals = (0..2 * BATCH_SIZE).map(|n| Evaluation { id: n.to_string().into(), ..first.clone() }).collect();
        run(&mut s, Command::UpdateEvals { evals });
        assert_eq!(collect(&s, after_hours(5), Thresholds::default()).len(), 3);
        let s = after_gc(s, 5);
        assert_eq!((s.jobs().count(), s.evals().count()), (0, 0));
    }

    /// A state at the current cluster version with the running job `a`.
    fn running_job() -> (State, Job) {
        let mut s = State::default();
        run(&mut s, Command::SetClusterVersion { version: floe_state::command::CLUSTER_VERSION });
        let job = Job { id: "a".into(), task_groups: vec![floe_model::TaskGroup::default()], ..Job::default() };
        run(&mut s, Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None }));
        let job = (**s.jobs().next().unwrap()).clone();
        (s, job)
    }

    fn after_gc(mut state: State, hours: i64) -> State {
        for command in collect(&state, after_hours(hours), Thresholds::default()) {
            run(&mut state, command);
        }
        state
    }

    #[test]
    fn a_failed_deployment_is_kept_while_its_job_version_is_current() {
        let (mut s, job) = running_job();
        let (job_id, job_create_index, status) = (job.id.clone(), job.create_index, DeploymentStatus::Failed);
        let deployment = Some(Deployment { id: "d".into(), job_id, job_create_index, status, ..Deployment::default() });
        run(&mut s, Command::Plan(Box::new(Plan { deployment, ..Plan::default() })));
        assert_eq!(after_gc(s.clone(), 99).deployments().count(), 1);
        run(&mut s, Command::DeregisterJob { key: job.key(), purge: false, no_shutdown_delay: false });
        assert_eq!(after_gc(s, 99).deployments().count(), 0);
    }

    #[test]
    fn resumable_lost_allocation_is_kept_as_long_as_its_node() {
        let (mut s, job) = running_job();
        run(&mut s, Command::RegisterNode { node: Box::new(Node { id: "n".into(), ..Node::default() }) });
        let eval = Evaluation { status: EvalStatus::Complete, ..(**s.evals().next().unwrap()).clone() };
        let (job_id, eval_id) = (job.id.clone(), eval.id.clone());
        let placements = vec![floe_model::Allocation { id: "x".into(), node_id: "n".into(), job_id, eval_id, ..Default::default() }];
        run(&mut s, Command::Plan(Box::new(Plan { job: Some(Box::new(job)), placements, on_commit: vec![eval], ..Plan::default() })));
        let updates = vec![NodeStatusUpdate { id: "n".into(), status: NodeStatus::Down, message: String::new() }];
        run(&mut s, Command::UpdateNodeStatus { updates });
        let stops = vec![Stop { id: "x".into(), client_status: Some(floe_model::AllocClientStatus::Lost), ..Stop::default() }];
        run(&mut s, Command::Plan(Box::new(Plan { stops, ..Plan::default() })));
        assert_eq!([23, 25].map(|hours| after_gc(s.clone(), hours).allocs().count()), [1, 0]);
    }

    #[test]
    fn down_node_is_collected_after_a_day() {
        let mut s = State::default();
        run(&mut s, Command::RegisterNode { node: Box::new(Node { id: "n".into(), ..Node::default() }) });
        let update = NodeStatusUpdate { id: "n".into(), status: NodeStatus::Down, message: String::new() };
        run(&mut s, Command::UpdateNodeStatus { updates: vec![update] });
        assert!(collect(&s, after_hours(23), Thresholds::default()).is_empty());
        for command in collect(&s, after_hours(25), Thresholds::default()) {
            run(&mut s, command);
        }
        assert_eq!(s.nodes().count(), 0);
    }
}
