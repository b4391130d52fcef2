//! Decides when periodic jobs are due.
//!
//! The state records each job's last launch and ignores duplicates, so the leader can keep proposing a launch until it is applied.

use crate::cron::Schedule;
use floe_model::{Job, JobKey, Nanos, Timestamp};
use floe_state::{
    Command, State,
    children::{LaunchCause, LaunchChild},
};
use std::collections::BTreeMap;

/// Delay before proposing a launch again if it was not applied.
const RETRY_DELAY: Nanos = Nanos::from_secs(5);
/// Maximum number of launches proposed per tick, to leave capacity for the leader's other commands.
const LAUNCHES_PER_TICK: usize = 64;

/// The job's next launch time as of `now`, or `None` if it has no active schedule.
pub fn next_launch(view: &State, job: &Job, now: Timestamp) -> Option<Timestamp> {
    let next = crate::cron::next_launch(job, now.max(view.last_launch_time(job)))?;
    if view.rewound_from(&job.key()) == Some(next) { crate::cron::next_launch(job, next) } else { Some(next) }
}

#[derive(Debug)]
struct Tracked {
    schedule: Schedule,
    next: Timestamp,
    job_modify_index: u64,
    /// When the launch may be proposed again, in monotonic time.
    retry_at: Option<Timestamp>,
}

/// The next launch of every active periodic job.
#[derive(Debug, Default)]
pub struct Launcher {
    jobs: BTreeMap<JobKey, Tracked>,
}

impl Launcher {
    /// Tracks the periodic jobs of `view`.
    pub fn new(view: &State) -> Self {
        let mut launcher = Self::default();
        for job in view.jobs().filter(|job| job.is_scheduled()) {
            launcher.update(view, &job.key());
        }
        launcher
    }

    /// Records that a job or its last launch changed.
    pub fn update(&mut self, view: &State, key: &JobKey) {
        let tracked = view.job(key).filter(|job| job.is_scheduled()).and_then(|job| {
            let schedule = Schedule::parse(job.periodic.as_ref()?).ok()?;
            let next = schedule.next_after(view.last_launch_time(job))?;
            Some(Tracked { schedule, next, job_modify_index: job.job_modify_index, retry_at: None })
        });
        match tracked {
            Some(tracked) => self.jobs.insert(key.clone(), tracked),
            None => self.jobs.remove(key),
        };
    }

    /// Returns the launches to propose, most overdue first. If a job missed several scheduled times, only the latest is launched.
    pub fn due(&mut self, now: Timestamp, monotonic: Timestamp) -> Vec<Command> {
        let mut due: Vec<_> =
            self.jobs.iter_mut().filter(|(_, job)| job.next <= now && job.retry_at.is_none_or(|at| at <= monotonic)).collect();
        due.sort_by_key(|(_, job)| job.next);
        let launch = |(key, job): (&JobKey, &mut Tracked)| {
            job.retry_at = Some(monotonic.plus(RETRY_DELAY));
            let time = job.schedule.latest_until(now).map_or(job.next, |latest| latest.max(job.next));
            let cause = LaunchCause::Schedule { time, job_modify_index: job.job_modify_index };
            Command::LaunchChild(Box::new(LaunchChild { parent: key.clone(), cause }))
        };
        due.into_iter().take(LAUNCHES_PER_TICK).map(launch).collect()
    }
}
