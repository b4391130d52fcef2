//! Keyed watches: a write wakes only the watchers of the topics that it changed.

use crate::EventError;
use floe_state::Topic;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
};
use tokio::sync::watch;

/// All current subscriptions. Dropping it closes them.
#[derive(Default)]
pub(crate) struct Watchers(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    next_id: u64,
    senders: BTreeMap<(Topic, u64), watch::Sender<()>>,
}

impl Watchers {
    /// Wakes the watchers of `topics`; `None` wakes all.
    pub(crate) fn wake(&self, topics: Option<BTreeSet<Topic>>) {
        let senders = &self.0.lock().senders;
        let Some(topics) = topics else { return senders.values().for_each(|sender| sender.send_replace(())) };
        for topic in topics {
            senders.range((topic.clone(), 0)..=(topic, u64::MAX)).for_each(|(_, sender)| sender.send_replace(()));
        }
    }
}

/// A subscription to some topics. Subscribe before reading the state, so that no change is missed in between.
pub struct Subscription {
    watchers: Weak<Watchers>,
    id: u64,
    topics: Vec<Topic>,
    receiver: watch::Receiver<()>,
}

impl Subscription {
    pub(crate) fn new(watchers: Weak<Watchers>, topics: Vec<Topic>) -> Self {
        let (sender, receiver) = watch::channel(());
        let id = watchers.upgrade().map_or(0, |watchers| {
            let mut registry = watchers.0.lock();
            registry.next_id += 1;
            let id = registry.next_id;
            registry.senders.extend(topics.iter().map(|topic| ((topic.clone(), id), sender.clone())));
            id
        });
        Self { watchers, id, topics, receiver }
    }

    /// Switches to `topics`. If they are new, the next [`Subscription::changed`] returns at once, because they may have changed already.
    pub fn set_topics(&mut self, topics: Vec<Topic>) {
        if topics != self.topics {
            *self = Self::new(self.watchers.clone(), topics);
            self.receiver.mark_changed();
        }
    }

    /// Waits until a topic may have changed since the last call. Cancel safe.
    ///
    /// # Errors
    /// When the server stopped.
    pub async fn changed(&mut self) -> Result<(), EventError> {
        self.receiver.changed().await.map_err(|_| EventError::Closed)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(watchers) = self.watchers.upgrade() else { return };
        let mut registry = watchers.0.lock();
        for topic in self.topics.drain(..) {
            registry.senders.remove(&(topic, self.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_state::{Change, State, Table};
    use futures::FutureExt;
    use std::sync::Arc;

    #[test]
    fn only_watchers_of_a_change_wake() {
        let watchers = Arc::new(Watchers::default());
        let node = |id: &str| Change::Node(id.into());
        let topics = [Topic::Row(node("a")), Topic::Row(node("b")), Topic::Table(Table::Nodes), Topic::Table(Table::Jobs), Topic::Index];
        let mut subscriptions = topics.map(|topic| Subscription::new(Arc::downgrade(&watchers), vec![topic]));
        let mut woken_by = |changes| {
            watchers.wake(Topic::changed(changes, &State::default(), &State::default()));
            subscriptions.each_mut().map(|subscription| subscription.changed().now_or_never().is_some())
        };
        assert_eq!(woken_by(vec![node("a")]), [true, false, true, false, true]);
        assert_eq!(woken_by(vec![]), [false, false, false, false, true]);
        assert_eq!(woken_by(vec![Change::Everything]), [true; 5]);
        drop(subscriptions);
        assert!(watchers.0.lock().senders.is_empty());
    }

    #[test]
    fn new_topics_wake_once_and_shutdown_closes_the_subscription() {
        let watchers = Arc::new(Watchers::default());
        let mut subscription = Subscription::new(Arc::downgrade(&watchers), vec![Topic::Index]);
        for expected in [Some(Ok(())), None] {
            subscription.set_topics(vec![Topic::Table(Table::Jobs)]);
            assert_eq!(subscription.changed().now_or_never(), expected);
        }
        drop(watchers);
        assert_eq!(subscription.changed().now_or_never(), Some(Err(EventError::Closed)));
    }
}
