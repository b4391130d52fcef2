//! Problems, silences and the notification queues. They are replicated so that a new leader neither loses nor repeats a notification.

use crate::State;
use floe_model::{
    Job, JobKey,
    problem::{Notification, Problem, Silence},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of queued notifications per receiver. Beyond it the oldest is dropped, and the next one reports that.
pub const MAX_QUEUED_NOTIFICATIONS: usize = 200;

/// How many ended problems are kept in all, and with one ID, so that a flapping one does not displace the others.
pub const MAX_ENDED_PROBLEMS: (usize, usize) = (2_000, 100);

/// A problem that is over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EndedProblem {
    pub(crate) problem: Problem,
    pub(crate) modify_index: u64,
}

impl EndedProblem {
    pub(crate) fn key(&self) -> (String, u64) {
        (self.problem.id.clone(), self.problem.modify_index)
    }
}

/// See [`crate::Command::Problems`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ProblemChange {
    /// Changes problems and queues notifications in one step.
    Update(ProblemUpdate),
    /// Removes a notification from a receiver's queue.
    Dequeue {
        /// The receiver's name.
        receiver: String,
        /// The notification's ID.
        id: String,
    },
    /// Adds a silence. Apply assigns its ID.
    Silence(Silence),
    /// Removes the silences with these IDs.
    Unsilence(Vec<String>),
    /// Records that a notification has reached some of its recipients.
    KeepFor {
        /// The receiver's name.
        receiver: String,
        /// The notification's ID.
        id: String,
        /// The addresses that still lack it.
        pending: Vec<String>,
    },
}

/// See [`ProblemChange::Update`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProblemUpdate {
    /// The index of the problem table that the update was computed from. An outdated update is ignored.
    pub check_index: u64,
    /// Problems to add or replace.
    pub put: Vec<Problem>,
    /// The IDs of problems to remove.
    pub remove: Vec<String>,
    /// Notifications to queue. Apply assigns their IDs and sequence numbers.
    pub notify: Vec<Notification>,
}

impl State {
    /// The stored problem with this ID.
    pub fn problem(&self, id: &str) -> Option<&Arc<Problem>> {
        self.problems.get(id)
    }

    /// The open problems, and the ended ones whose recovery is not queued yet, in order of ID.
    pub fn problems(&self) -> impl Iterator<Item = &Arc<Problem>> {
        self.problems.values()
    }

    /// The problems that have left [`Self::problems`], in order of ID and then of time.
    pub fn ended_problems(&self) -> impl Iterator<Item = &Problem> {
        self.ended_problems.values().map(|row| &row.problem)
    }

    /// All silences, including expired ones that the leader has yet to remove.
    pub fn silences(&self) -> impl Iterator<Item = &Arc<Silence>> {
        self.silences.values()
    }

    /// The queued notifications of all receivers.
    pub fn notifications(&self) -> impl Iterator<Item = &Arc<Notification>> {
        self.notifications.values()
    }

    /// A receiver's queue, oldest first.
    pub fn notifications_for(&self, receiver: &str) -> impl Iterator<Item = &Arc<Notification>> + use<'_> {
        self.notifications.range((receiver.to_owned(), 0)..=(receiver.to_owned(), u64::MAX)).map(|(_, row)| row)
    }

    /// The children of a periodic or parameterized job, in order of ID.
    pub fn children_of<'a>(&'a self, parent: &'a Job) -> impl Iterator<Item = &'a Arc<Job>> {
        // A child's ID is its parent's, a slash and a suffix. `0` is the character after the slash.
        let [first, end] = ['/', '0'].map(|next| JobKey::new(parent.namespace.clone(), format!("{}{next}", parent.id)));
        self.jobs.range(first..end).map(|(_, job)| job).filter(|job| parent.id == *job.parent_id && !job.is_console())
    }
}
