//! Applies changes to problems, silences and notification queues.

use super::writer::Writer;
use crate::versions;
use crate::{
    Table,
    command::Outcome,
    problems::{EndedProblem, MAX_ENDED_PROBLEMS, MAX_QUEUED_NOTIFICATIONS, ProblemChange, ProblemUpdate},
};
use floe_model::problem::{Notification, Problem, Silence};
use std::{cmp::Reverse, collections::BTreeMap};

impl Writer<'_> {
    pub(super) fn change_problems(&mut self, change: &ProblemChange) -> Outcome {
        match change {
            ProblemChange::Update(update) => self.update_problems(update),
            ProblemChange::Dequeue { receiver, id } => {
                let sequence = self.state.notifications_for(receiver).find(|queued| queued.id == *id).map(|queued| queued.sequence);
                if let Some(sequence) = sequence {
                    self.remove::<Notification>(&(receiver.clone(), sequence));
                }
            }
            ProblemChange::KeepFor { receiver, id, pending } => {
                let queued = self.state.notifications_for(receiver).find(|queued| queued.id == *id).cloned();
                if let Some(queued) = queued {
                    self.put(Notification { pending: pending.clone(), ..Notification::clone(&queued) });
                }
            }
            ProblemChange::Silence(silence) => {
                let id = self.ids.next_uuid();
                self.put(Silence { id: id.clone(), ..silence.clone() });
                return Outcome::Id(id);
            }
            ProblemChange::Unsilence(ids) => ids.iter().for_each(|id| drop(self.remove::<Silence>(id))),
        }
        Outcome::Done
    }

    fn update_problems(&mut self, ProblemUpdate { check_index, put, remove, notify }: &ProblemUpdate) {
        if *check_index != self.state.table_index(Table::Problems) {
            return;
        }
        put.iter().for_each(|problem| self.put(problem.clone()));
        if self.state.cluster_version() >= versions::TRAFFIC_SINCE && !remove.is_empty() {
            self.keep_ended(remove);
        }
        remove.iter().for_each(|id| drop(self.remove::<Problem>(id)));
        notify.iter().for_each(|notification| self.enqueue(notification));
    }

    /// Adds problems to the ended ones, and removes the oldest beyond the limits.
    fn keep_ended(&mut self, ids: &[String]) {
        for id in ids {
            let Some(mut problem) = self.state.problem(id).map(|problem| Problem::clone(problem)) else { continue };
            problem.end_time.get_or_insert(self.now);
            problem.severity = problem.notified.iter().map(|notified| notified.severity).fold(problem.severity, Ord::max);
            self.put(EndedProblem { problem, modify_index: 0 });
        }
        let mut rows: Vec<_> = self.state.ended_problems.values().cloned().collect();
        rows.sort_by_key(|row| Reverse(row.modify_index));
        let (mut kept, mut by_id) = (0, BTreeMap::new());
        for row in &rows {
            let newer = by_id.entry(&row.problem.id).or_insert(0);
            if kept < MAX_ENDED_PROBLEMS.0 && *newer < MAX_ENDED_PROBLEMS.1 {
                (kept, *newer) = (kept + 1, *newer + 1);
            } else {
                self.remove::<EndedProblem>(&row.key());
            }
        }
    }

    fn enqueue(&mut self, notification: &Notification) {
        let queue: Vec<_> = self.state.notifications_for(&notification.receiver).cloned().collect();
        if let [oldest, next, ..] = queue.as_slice()
            && queue.len() >= MAX_QUEUED_NOTIFICATIONS
        {
            self.remove::<Notification>(&(oldest.receiver.clone(), oldest.sequence));
            self.put(Notification { dropped: oldest.dropped + 1, ..Notification::clone(next) });
        }
        let (id, sequence) = (self.ids.next_uuid(), queue.last().map_or(0, |last| last.sequence + 1));
        self.put(Notification { id, sequence, ..notification.clone() });
    }
}
