//! The buffer of recent events, shared by all streams. A reader is only a position in it, so a slow reader blocks nothing.

use super::Event;
use floe_api::events::MissedEvents;
use floe_model::Namespace;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tokio::sync::Notify;

/// How many events are kept.
const MAX_EVENTS: usize = 4096;
/// How many entries are retained beyond [`MAX_EVENTS`], and replayed to a reader that gives no index.
const RECENT_ENTRIES: usize = 100;
/// How many events those entries may have. The newest entry is always kept.
const MAX_RECENT_EVENTS: usize = 32_768;

/// The events that a reader subscribes to. `*` matches any namespace, topic or key.
pub(crate) struct Selection {
    pub(crate) namespace: Namespace,
    /// Pairs of topic and key.
    pub(crate) topics: Vec<(String, String)>,
}

impl Selection {
    pub(crate) fn matches(&self, event: &Event) -> bool {
        let has_key = |key: &String| key == "*" || event.keys().any(|own| own == key);
        self.topics.iter().any(|(topic, key)| (topic == "*" || topic == event.topic()) && has_key(key))
            && (event.namespace().is_empty() || self.namespace == "*" || self.namespace == *event.namespace())
    }
}

/// Where a reader starts.
#[derive(Clone, Copy)]
pub(crate) enum Start {
    Recent,
    At(u64),
}

pub(crate) enum Item {
    /// An entry's index and all its events, selected or not.
    Entry(u64, Arc<[Event]>),
    Missed(MissedEvents),
}

#[derive(Clone)]
pub(crate) struct EventLog(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    entries: VecDeque<(u64, Arc<[Event]>)>,
    events: usize,
    /// Events up to this index are not available.
    floor: u64,
    cursors: BTreeMap<u64, Cursor>,
    next_id: u64,
}

struct Cursor {
    selection: Arc<Selection>,
    /// The lowest index that the reader may still need.
    next: u64,
    /// The reader has consumed all its events, so `next` advances with the log without waking it.
    is_idle: bool,
    wake: Arc<Notify>,
}

impl Cursor {
    fn wake(&mut self) {
        self.is_idle = false;
        self.wake.notify_one();
    }
}

impl EventLog {
    pub(super) fn after(floor: u64) -> Self {
        Self(Arc::new(Mutex::new(Shared { floor, ..Shared::default() })))
    }

    pub(super) fn append(&self, index: u64, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let mut log = self.0.lock();
        for cursor in log.cursors.values_mut().filter(|cursor| cursor.is_idle && cursor.next <= index) {
            if events.iter().any(|event| cursor.selection.matches(event)) {
                cursor.next = index;
                cursor.wake();
            } else {
                cursor.next = index + 1;
            }
        }
        log.events += events.len();
        log.entries.push_back((index, events.into()));
        while log.events > if log.entries.len() > RECENT_ENTRIES { MAX_EVENTS } else { MAX_RECENT_EVENTS }
            && log.entries.len() > 1
            && let Some((index, events)) = log.entries.pop_front()
        {
            log.events -= events.len();
            log.floor = index;
        }
    }

    /// Records that the state reached `index` through changes whose events are unknown. Readers are told that they missed events.
    pub(super) fn skip_to(&self, index: u64) {
        let mut log = self.0.lock();
        log.entries.clear();
        (log.events, log.floor) = (0, index);
        log.cursors.values_mut().for_each(Cursor::wake);
    }

    pub(crate) fn read(&self, selection: Selection, start: Start) -> Reader {
        let mut log = self.0.lock();
        let next = match start {
            Start::At(index) => index,
            Start::Recent => log.entries.iter().nth_back(RECENT_ENTRIES).map_or(log.floor, |(index, _)| *index) + 1,
        };
        let (id, selection, wake) = (log.next_id, Arc::new(selection), Arc::new(Notify::new()));
        log.next_id += 1;
        log.cursors.insert(id, Cursor { selection: selection.clone(), next, is_idle: false, wake: wake.clone() });
        Reader { log: self.clone(), id, selection, wake }
    }

    pub(crate) fn readers(&self) -> usize {
        self.0.lock().cursors.len()
    }
}

pub(crate) struct Reader {
    log: EventLog,
    id: u64,
    pub(crate) selection: Arc<Selection>,
    wake: Arc<Notify>,
}

impl Reader {
    /// The next item up to index `limit`, if there is one yet.
    pub(crate) fn take(&self, limit: u64) -> Option<Item> {
        let log = &mut *self.log.0.lock();
        let cursor = log.cursors.get_mut(&self.id)?;
        if cursor.next <= log.floor {
            return Some(Item::Missed(MissedEvents { from: std::mem::replace(&mut cursor.next, log.floor + 1), to: log.floor }));
        }
        let entry = log.entries.get(log.entries.partition_point(|(index, _)| *index < cursor.next));
        cursor.is_idle = entry.is_none();
        let (index, events) = entry?;
        if *index > limit {
            cursor.wake();
            return None;
        }
        cursor.next = index + 1;
        Some(Item::Entry(*index, events.clone()))
    }

    /// After `take` returned nothing, waits until it may have more.
    pub(crate) async fn ready(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.log.0.lock().cursors.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Other, Subject},
        *,
    };
    use futures::FutureExt;

    fn event(topic: &'static str) -> Event {
        let other =
            Other { topic, kind: String::new(), namespace: Namespace::default(), keys: Vec::new(), payload: Box::new(Default::default) };
        Event { index: 0, subject: Subject::Other(other.into()), json: Default::default() }
    }

    fn reader(log: &EventLog, topic: &str, start: Start) -> Reader {
        log.read(Selection { namespace: "*".into(), topics: vec![(topic.to_owned(), "*".to_owned())] }, start)
    }

    fn take(reader: &Reader) -> Option<Result<u64, (u64, u64)>> {
        reader.take(u64::MAX).map(|item| match item {
            Item::Entry(index, _) => Ok(index),
            Item::Missed(missed) => Err((missed.from, missed.to)),
        })
    }

    #[test]
    fn only_a_reader_that_missed_selected_events_is_notified() {
        let (log, kept) = (EventLog::after(0), MAX_EVENTS as u64);
        let (slow, unrelated) = (reader(&log, "Job", Start::Recent), reader(&log, "Node", Start::Recent));
        assert_eq!((take(&slow), take(&unrelated)), (None, None));
        (1..=kept).for_each(|index| log.append(index, vec![event("Job")]));
        assert_eq!(take(&reader(&log, "Job", Start::At(1))), Some(Ok(1)));
        assert_eq!(take(&reader(&log, "Job", Start::Recent)), Some(Ok(kept - 99)));
        assert!(slow.ready().now_or_never().is_some() && unrelated.ready().now_or_never().is_none());
        log.append(kept + 1, vec![event("Node"), event("Node")]);
        assert_eq!((take(&slow), take(&slow)), (Some(Err((1, 2))), Some(Ok(3))));
        assert_eq!((take(&unrelated), log.readers()), (Some(Ok(kept + 1)), 2));
    }

    #[test]
    fn large_entries_are_dropped_early() {
        let log = EventLog::after(0);
        let oldest_after = |index, events| {
            log.append(index, (0..events).map(|_| event("Job")).collect());
            take(&reader(&log, "Job", Start::Recent))
        };
        assert_eq!([oldest_after(1, MAX_RECENT_EVENTS - 1), oldest_after(2, 1), oldest_after(3, 1)], [1, 1, 2].map(|n| Some(Ok(n))));
        assert_eq!(oldest_after(4, MAX_RECENT_EVENTS + 1), Some(Ok(4)));
    }

    #[test]
    fn a_reader_ahead_of_this_server_gets_no_repeats() {
        let log = EventLog::after(0);
        let ahead = reader(&log, "Job", Start::At(3));
        assert_eq!(take(&ahead), None);
        (1..=3).for_each(|index| log.append(index, vec![event("Job")]));
        assert_eq!((take(&ahead), take(&ahead)), (Some(Ok(3)), None));
        log.skip_to(9);
        assert_eq!((take(&ahead), take(&ahead)), (Some(Err((4, 9))), None));
    }
}
