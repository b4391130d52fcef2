//! Canaries, rollbacks, start-first updates and `depends_on` under faults. The two jobs of this workload request almost no resources.

use crate::{invariant::Invariant, world::World};
use floe_model::{
    Allocation, Job, JobKey, Nanos, Task, TaskGroup,
    dependency::Dependency,
    group::{DelayFunction, HealthCheck, ReschedulePolicy, UpdateStrategy},
    resources::Resources,
    rollout::UpdateOrder,
};
use floe_state::{
    Command, Outcome, State,
    command::RegisterJob,
    rollout::{DeploymentAction, RolloutChange},
};
use std::{rc::Rc, time::Duration};

/// Seeds from this one on include the rollout jobs. Lower seeds omit them, so that regression seeds keep reproducing the same runs.
pub const FIRST_ROLLOUT_SEED: u64 = 2_000_000;
/// IDs of the rollout jobs. The frontend depends on the backend.
pub(crate) const JOBS: [&str; 2] = ["backend", "frontend"];

fn key(id: &str) -> JobKey {
    JobKey::new("default", id)
}

fn register_job(id: &str, release: u64) -> Command {
    let resources = Some(Resources { cpu: Some(0), memory_mb: Some(1), ..Resources::default() });
    let env = [("RELEASE".to_owned(), release.to_string())].into();
    let update = UpdateStrategy {
        max_parallel: Some(1),
        canary: Some(i64::from(release.is_multiple_of(2))),
        auto_promote: Some(true),
        auto_revert: Some(true),
        health_check: Some(HealthCheck::Manual),
        order: Some(UpdateOrder::StartFirst),
        ..UpdateStrategy::default()
    };
    let (delay, delay_function) = (Some(Nanos::from_secs(5)), Some(DelayFunction::Constant));
    let [backend, _] = JOBS;
    let group = TaskGroup {
        name: "g".to_owned(),
        count: Some(2),
        tasks: vec![Task { name: "task".to_owned(), driver: "exec".to_owned(), resources, env, ..Task::default() }],
        update: Some(update),
        reschedule_policy: Some(ReschedulePolicy { delay, delay_function, unlimited: Some(true), ..ReschedulePolicy::default() }),
        depends_on: (id != backend).then(|| Dependency { job: backend.to_owned(), ..Dependency::default() }).into_iter().collect(),
        ..TaskGroup::default()
    };
    let job = Job { id: id.into(), namespace: "default".into(), task_groups: vec![group], ..Job::default() };
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None })
}

impl World {
    /// Simulates an operator who deploys new job versions and marks their allocations healthy or unhealthy. After the faults end, the
    /// operator only brings both jobs to a healthy state.
    pub(crate) async fn run_rollouts(self: Rc<Self>) {
        while !self.is_done.get() && !self.nodes.is_empty() {
            for id in JOBS {
                tokio::time::sleep(Duration::from_millis(150)).await;
                if let Some(command) = self.newest_state().and_then(|state| self.next_rollout_step(&state, id)) {
                    self.submit(command).await;
                }
            }
        }
    }

    fn next_rollout_step(&self, state: &State, id: &str) -> Option<Command> {
        let (key, should_disrupt) = (key(id), !self.faults_ended.get() && self.random_below(5) == 0);
        let Some(job) = state.job(&key) else { return Some(register_job(id, 0)) };
        let deployment = state.latest_deployment(&key).filter(|d| d.job_version == job.version)?;
        if !deployment.is_active() {
            let is_degraded = state.allocs_of_job(&key).filter(|a| a.is_available()).count() < 2;
            return (should_disrupt || is_degraded).then(|| register_job(id, self.random_below(1_000_000)));
        }
        let awaits_health =
            |a: &Allocation| a.client_status == floe_model::AllocClientStatus::Running && !a.is_terminal() && !a.is_healthy();
        let alloc = state.allocs_of_job(&key).find(|a| a.deployment_id == deployment.id && awaits_health(a))?;
        let action = DeploymentAction::SetHealth(vec![(alloc.id.clone(), !should_disrupt)]);
        Some(Command::Rollout(Box::new(RolloutChange::Deployment(deployment.id.clone(), action))))
    }
}

/// Checks that allocation names stay unique per job version after a committed entry, and counts rollout events.
pub(crate) fn check(world: &World, (before, state): (&State, &State), outcome: &Outcome) {
    if matches!(outcome, Outcome::Deployment { reverted_to: Some(_), .. }) {
        world.trace.count("rollout reverted");
    }
    for key in JOBS.map(key) {
        let mut names = std::collections::BTreeSet::new();
        for alloc in state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal()) {
            if !names.insert((&alloc.name, alloc.job_version(), alloc.is_canary())) {
                world.violated(
                    Invariant::UniqueAllocNames,
                    format!("{} has two live allocations in version {}", alloc.name, alloc.job_version()),
                );
            }
            match before.alloc(&alloc.id) {
                Some(old) if old.is_canary() && !alloc.is_canary() => world.trace.count("rollout promoted"),
                None if before.eval(&alloc.eval_id).is_some_and(|eval| before.has_unblocked_group(eval)) => {
                    world.trace.count("rollout released")
                }
                _ => {}
            }
        }
    }
}

/// Describes the jobs if they have not converged yet. Returns `None` once they have.
pub(crate) fn describe_unconverged(state: &State) -> Option<String> {
    let is_unconverged = |key: &JobKey| {
        let live = state.allocs_of_job(key).filter(|a| !a.is_terminal()).count();
        state.latest_deployment(key).is_some_and(|deployment| deployment.is_active() || live != 2)
            || state.evals_of_job(key).any(|eval| !eval.is_terminal())
    };
    let describe = |key: JobKey| {
        let live = state.allocs_of_job(&key).filter(|a| !a.is_terminal());
        let allocs: Vec<_> = live.map(|a| (&a.name, a.job_version(), a.client_status, a.is_healthy(), &a.deployment_id)).collect();
        let deployment = state.latest_deployment(&key).map(|d| (d.job_version, &d.status_description, &d.task_groups));
        let job = state.job(&key).map(|job| (job.version, state.dependencies(job)));
        format!("{} is {job:?}, with deployment {deployment:?} and allocations {allocs:?}", key.id)
    };
    JOBS.map(key).iter().any(is_unconverged).then(|| JOBS.map(key).map(describe).join("; "))
}
