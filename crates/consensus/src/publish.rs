//! Publishes the newest state and the ordered changes of each entry to watchers.

use crate::watchers::{Subscription, Watchers};
use floe_state::{Change, Effects, State, Topic};
use std::sync::{Arc, Weak};
use tokio::sync::{broadcast, watch};

/// Number of events that a subscriber may fall behind before it gets a lag error.
pub const EVENT_BACKLOG: usize = 1024;

/// The changes made by one entry.
#[derive(Clone, Debug)]
pub struct Event {
    /// The entry's log index.
    pub index: u64,
    /// The entry's changes. Never empty.
    pub effects: Effects,
    /// The state right after the entry.
    pub state: State,
}

/// The next event cannot be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// The subscriber was too slow and missed events. It must read the current state and resume from there.
    #[error("read events: {missed} were missed; read the current state and resume from there")]
    Lagged {
        /// Number of missed events.
        missed: u64,
    },
    /// The server stopped.
    #[error("read events: this server stopped")]
    Closed,
}

/// An event subscription. A state read after subscribing may already include upcoming events; skip events up to that state's log index.
pub struct Events {
    receiver: broadcast::Receiver<Arc<Event>>,
}

impl Events {
    /// Receives the next event. Cancel safe.
    ///
    /// # Errors
    /// If events were missed or the server has stopped.
    pub async fn next(&mut self) -> Result<Arc<Event>, EventError> {
        self.receiver.recv().await.map_err(|e| match e {
            broadcast::error::RecvError::Lagged(missed) => EventError::Lagged { missed },
            broadcast::error::RecvError::Closed => EventError::Closed,
        })
    }
}

/// The sending half, used by the state machine.
#[derive(Clone)]
pub(crate) struct Publisher {
    views: watch::Sender<State>,
    watchers: Arc<Watchers>,
    events: broadcast::Sender<Arc<Event>>,
}

/// The receiving half, which creates subscriptions. It does not keep the event channel open.
#[derive(Clone)]
pub(crate) struct Subscriber {
    views: watch::Receiver<State>,
    watchers: Weak<Watchers>,
    events: broadcast::WeakSender<Arc<Event>>,
}

pub(crate) fn channel(state: State) -> (Publisher, Subscriber) {
    let views = watch::Sender::new(state);
    let events = broadcast::Sender::new(EVENT_BACKLOG);
    let watchers = Arc::default();
    let published = Subscriber { views: views.subscribe(), watchers: Arc::downgrade(&watchers), events: events.downgrade() };
    (Publisher { views, watchers, events }, published)
}

impl Publisher {
    /// Publishes the state before its events, so that a subscriber always finds an event's effects in the published state.
    pub(crate) fn publish(&self, state: State, changes: Vec<Change>, events: Vec<Event>) {
        let topics = Topic::changed(changes, &self.views.borrow(), &state);
        self.views.send_replace(state);
        self.watchers.wake(topics);
        for event in events {
            // Ignore a send error: there may be no subscribers.
            let _ = self.events.send(Arc::new(event));
        }
    }

    /// Whether any subscriber needs events.
    pub(crate) fn has_subscribers(&self) -> bool {
        self.events.receiver_count() > 0
    }
}

impl Subscriber {
    pub(crate) fn view(&self) -> State {
        self.views.borrow().clone()
    }
    pub(crate) fn watch(&self) -> watch::Receiver<State> {
        self.views.clone()
    }
    pub(crate) fn subscribe(&self, topics: Vec<Topic>) -> Subscription {
        Subscription::new(self.watchers.clone(), topics)
    }
    pub(crate) fn events(&self) -> Events {
        let receiver = match self.events.upgrade() {
            Some(sender) => sender.subscribe(),
            // Return a closed channel, so that the first read reports the stop.
            None => broadcast::channel(1).1,
        };
        Events { receiver }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_state::Change;

    fn event(index: u64) -> Event {
        Event { index, effects: Effects { changes: vec![Change::Node("n".into())] }, state: State::default() }
    }

    #[tokio::test]
    async fn backlog_is_delivered_in_order_and_overflow_reports_lag() {
        let (publisher, published) = channel(State::default());
        let (mut at_limit, mut past_limit) = (published.events(), published.events());
        let backlog = EVENT_BACKLOG as u64;
        publisher.publish(State::default(), Vec::new(), (0..backlog).map(event).collect());
        for index in 0..backlog {
            assert_eq!(at_limit.next().await.unwrap().index, index);
        }
        publisher.publish(State::default(), Vec::new(), vec![event(backlog)]);
        assert_eq!(past_limit.next().await.unwrap_err(), EventError::Lagged { missed: 1 });
        assert_eq!(past_limit.next().await.unwrap().index, 1, "resumes after the missed event");
        drop(publisher);
        assert_eq!(at_limit.next().await.unwrap().index, backlog);
        assert_eq!(at_limit.next().await.unwrap_err(), EventError::Closed);
        assert_eq!(published.events().next().await.unwrap_err(), EventError::Closed);
    }
}
