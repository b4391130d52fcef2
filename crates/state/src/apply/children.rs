//! Creates child jobs: the runs of periodic and parameterized jobs, and consoles.

use super::writer::Writer;
use crate::{
    children::{Dispatch, LaunchCause, LaunchChild, PeriodicLaunch},
    command::{Outcome, Refusal},
};
use floe_model::{
    EvalId, EvalTrigger, Job, JobKey, Timestamp,
    child_job::{DISPATCH_INFIX, PERIODIC_INFIX},
    ids::short,
};

fn unix_seconds(time: Timestamp) -> i64 {
    time.0 / 1_000_000_000
}

fn periodic_child(parent: &Job, time: Timestamp) -> Job {
    Job { periodic: None, ..parent.child(&format!("{PERIODIC_INFIX}{}", unix_seconds(time))) }
}

impl Writer<'_> {
    pub(super) fn launch_child(&mut self, launch: &LaunchChild) -> Result<Outcome, Refusal> {
        let parent = self.state.check_launch(launch)?.clone();
        Ok(match &launch.cause {
            LaunchCause::Schedule { time, job_modify_index } if *job_modify_index == parent.job_modify_index => {
                self.launch_scheduled(&parent, *time)
            }
            LaunchCause::Schedule { .. } => Outcome::Done,
            LaunchCause::Force => self.add_child(periodic_child(&parent, self.now), EvalTrigger::PeriodicJob),
            LaunchCause::Dispatch(dispatch) => self.dispatch(&parent, dispatch),
        })
    }

    pub(super) fn open_console(&mut self, console: &Job) -> Result<Outcome, Refusal> {
        self.state.require_namespace(&console.namespace)?;
        Ok(self.add_child(console.clone(), EvalTrigger::JobRegister))
    }

    /// Watchers are not notified, because a renewal would look like a change of the job.
    pub(super) fn renew_console(&mut self, key: &JobKey) -> Result<Outcome, Refusal> {
        let old = self.state.job(key).filter(|job| job.is_console()).ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let job = std::sync::Arc::new(Job { submit_time: self.now.0, ..(**old).clone() });
        self.state.job_versions.insert((key.clone(), job.version), job.clone());
        self.state.set_job(job);
        Ok(Outcome::Done)
    }

    fn launch_scheduled(&mut self, parent: &Job, time: Timestamp) -> Outcome {
        if time <= self.state.last_launch_time(parent) {
            return Outcome::Done;
        }
        let rewound_from = self.state.rewound_from(&parent.key()).filter(|rewound_from| time <= *rewound_from);
        if let Some(rewound_from) = rewound_from.filter(|rewound_from| self.now >= *rewound_from) {
            // Skip the launch: this time was already handled before the leader's clock jumped back, and the clock has since caught up.
            self.put(PeriodicLaunch { job: parent.key(), time: rewound_from, modify_index: self.index, rewound_from: None });
            return Outcome::Done;
        }
        self.put(PeriodicLaunch { job: parent.key(), time, modify_index: self.index, rewound_from });
        let children = self.state.children_summary(&parent.key());
        let overlaps =
            parent.periodic.as_ref().is_some_and(|periodic| periodic.prohibit_overlap) && children.pending + children.running > 0;
        let child = periodic_child(parent, time);
        // An existing child with this ID suppresses the launch, except after the clock jumped back: it may date from before the jump.
        let exists = rewound_from.is_none() && self.state.job(&child.key()).is_some();
        if overlaps || exists { Outcome::Done } else { self.add_child(child, EvalTrigger::PeriodicJob) }
    }

    fn dispatch(&mut self, parent: &Job, dispatch: &Dispatch) -> Outcome {
        if let Some(child) = self.state.dispatched_with(&parent.key(), &dispatch.idempotency_token) {
            return Outcome::Child { id: child.id.clone(), eval_id: EvalId::default(), create_index: child.create_index };
        }
        let Dispatch { payload, meta, id_prefix, priority, idempotency_token } = dispatch.clone();
        let separator = if id_prefix.is_empty() { "" } else { "-" };
        let suffix = format!("{DISPATCH_INFIX}{id_prefix}{separator}{}-{}", unix_seconds(self.now), short(&self.ids.next_uuid()));
        let mut child = Job {
            dispatched: true,
            dispatch_idempotency_token: idempotency_token,
            payload,
            priority: priority.or(parent.priority),
            ..parent.child(&suffix)
        };
        child.meta.extend(meta);
        self.add_child(child, EvalTrigger::JobRegister)
    }

    fn add_child(&mut self, mut child: Job, trigger: EvalTrigger) -> Outcome {
        // Add a random suffix if the ID is taken, for example by another forced launch in the same second.
        while self.state.job(&child.key()).is_some() {
            child.name = format!("{}-{}", child.id, short(&self.ids.next_uuid()));
            child.id = child.name.as_str().into();
        }
        (child.create_index, child.job_modify_index, child.submit_time) = (self.index, self.index, self.now.0);
        let child = self.put_job(child);
        let eval_id = if child.is_template() { EvalId::default() } else { self.new_eval(&child, trigger, |_| {}) };
        self.refresh_job_status(&child.key());
        Outcome::Child { id: child.id.clone(), eval_id, create_index: self.index }
    }
}
