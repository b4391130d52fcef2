//! Applies changes to problems, silences and notification queues.

use super::writer::Writer;
use crate::{
    Table,
    command::Outcome,
    problems::{MAX_QUEUED_NOTIFICATIONS, ProblemChange, ProblemUpdate},
};
use floe_model::problem::{Notification, Problem, Silence};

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
        remove.iter().for_each(|id| drop(self.remove::<Problem>(id)));
        notify.iter().for_each(|notification| self.enqueue(notification));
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
