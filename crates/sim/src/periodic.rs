//! A periodic job under faults. Its child jobs are purged quickly, so only the stored last launch time prevents a duplicate launch.

use crate::{invariant::Invariant, world::World};
use floe_model::{Job, JobKey, JobType, job::PeriodicConfig};
use floe_state::{Command, Outcome, State, command::RegisterJob};
use std::{rc::Rc, time::Duration};

/// Seeds from this one on include the periodic job. Lower seeds omit it, so that regression seeds keep reproducing the same runs.
pub const FIRST_PERIODIC_SEED: u64 = 1_000_000;

fn register_periodic_job() -> Command {
    let periodic = Some(PeriodicConfig { spec: "* * * * * * *".to_owned(), ..PeriodicConfig::default() });
    let job = Job { id: "cron".into(), namespace: "default".into(), job_type: JobType::Batch, periodic, ..Job::default() };
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None })
}

impl World {
    /// Keeps the job registered and purges its children.
    pub(crate) async fn run_periodic_job(self: Rc<Self>) {
        while !self.faults_ended.get() {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let Some(state) = self.newest_state() else { continue };
            if state.job(&JobKey::new("default", "cron")).is_none() {
                self.submit(register_periodic_job()).await;
            }
            for child in state.jobs().filter(|job| !job.parent_id.is_empty()) {
                self.submit(Command::DeregisterJob { key: child.key(), purge: true, no_shutdown_delay: false }).await;
            }
        }
    }
}

/// Checks that a committed launch entry of `term` does not launch a child job a second time. `earlier` yields the earlier states and their
/// terms, newest first. States before a restore or a backward clock jump are ignored, because the schedule then runs through the same times
/// again.
pub(crate) fn check_launch<'a>(
    world: &World,
    (term, state): (u64, &State),
    (command, outcome): (&Command, &Outcome),
    earlier: impl Iterator<Item = (u64, &'a State)>,
) {
    let Command::LaunchChild(launch) = command else { return };
    let Outcome::Child { id, .. } = outcome else { return world.trace.count("periodic launch ignored") };
    world.trace.count("periodic launch");
    let child = JobKey::new(launch.parent.namespace.clone(), id.clone());
    let launched_until = |state: &State| state.job(&launch.parent).map(|job| state.last_launch_time(job));
    let mut history = Vec::new();
    let mut after = state;
    for (term, before) in earlier.take_while(|(_, before)| before.restored() == state.restored()) {
        if launched_until(after) < launched_until(before)
            && after.rewound_from(&launch.parent) == launched_until(before)
            && launched_until(after).is_some()
        {
            world.trace.count("periodic launch after the clock went back");
            break;
        }
        history.push((term, before));
        after = before;
    }
    if history.iter().any(|(_, before)| before.job(&child).is_some()) {
        world.violated(Invariant::LaunchedOnce, format!("{id} was launched again at entry {}", state.log_index()));
    }
    let launched = |state: &State| state.jobs().any(|job| !job.parent_id.is_empty() && job.create_index == state.index());
    if history.iter().find(|(_, before)| launched(before)).is_some_and(|(last_term, _)| *last_term != term) {
        world.trace.count("periodic launch after an election");
    }
}
