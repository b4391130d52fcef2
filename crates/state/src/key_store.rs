//! The sessions and keys of one database, with the semantics of Consul's.
//!
//! A session's end is stored, and each renewal is a Raft write. Only a log entry ends a session, so all servers agree on its keys.

use floe_model::{
    AllocId, Nanos, Timestamp,
    managed_database::{StoreEntry, StoreOutcome, StoreWrite},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Patroni has a key for each member, and eight more.
const MAX_KEYS: usize = 128;
const MAX_SESSIONS: usize = 128;
const MAX_KEY_BYTES: usize = 512;
/// The sum of all values. The largest is the history, with about 100 bytes for each failover.
pub const MAX_STORE_BYTES: usize = 512 << 10;

/// The sessions and keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStore {
    keys: BTreeMap<String, StoreEntry>,
    sessions: BTreeMap<String, Session>,
    /// The index of the latest deletion, which the readers of a deleted key wait for.
    deleted_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    alloc: AllocId,
    ttl: Nanos,
    expires: Timestamp,
}

/// Consul ends a session after twice its TTL, and Patroni asks for half of the time that it wants.
fn end_of(ttl: Nanos, now: Timestamp) -> Timestamp {
    now.plus(ttl).plus(ttl)
}

impl KeyStore {
    /// A key's entry.
    pub fn get(&self, key: &str) -> Option<&StoreEntry> {
        self.keys.get(key)
    }

    /// A key, or all keys with that prefix, and the index of their last change.
    pub fn read(&self, key: &str, is_prefix: bool) -> (BTreeMap<String, StoreEntry>, u64) {
        let found = self.keys.iter().filter(|(own, _)| *own == key || (is_prefix && own.starts_with(key)));
        let found: BTreeMap<_, _> = found.map(|(key, entry)| (key.clone(), entry.clone())).collect();
        let deleted = (is_prefix || found.is_empty()).then_some(self.deleted_index);
        let index = found.values().map(|entry| entry.modify_index).chain(deleted).max().unwrap_or(0);
        (found, index.max(1))
    }

    /// When the next session ends, unless it is renewed.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.sessions.values().map(|session| session.expires).min()
    }

    /// When a session was created or last renewed.
    pub fn renewed(&self, id: &str) -> Option<Timestamp> {
        self.sessions.get(id).map(|session| Timestamp(session.expires.0.saturating_sub(end_of(session.ttl, Timestamp(0)).0)))
    }

    /// Ends the session that has this key.
    pub(crate) fn end_session_with(&mut self, key: &str, index: u64) {
        let holder = self.keys.get(key).and_then(|entry| entry.session.clone());
        self.end_sessions(|id, _| Some(id) == holder.as_deref(), index);
    }

    pub(crate) fn expire(&mut self, now: Timestamp, index: u64) {
        self.end_sessions(|_, session| session.expires <= now, index);
    }

    pub(crate) fn end_sessions_of(&mut self, alloc: &AllocId, index: u64) {
        self.end_sessions(|_, session| session.alloc == *alloc, index);
    }

    pub(crate) fn clear(&mut self, index: u64) {
        *self = Self { deleted_index: index, ..Self::default() };
    }

    fn end_sessions(&mut self, is_over: impl Fn(&str, &Session) -> bool, index: u64) {
        self.sessions.retain(|id, session| !is_over(id, session));
        let is_orphan = |entry: &StoreEntry| entry.session.as_ref().is_some_and(|id| !self.sessions.contains_key(id));
        let orphans: Vec<_> = self.keys.iter().filter(|(_, entry)| is_orphan(entry)).map(|(key, _)| key.clone()).collect();
        self.delete(|key| orphans.iter().any(|orphan| orphan == key), index);
    }

    fn delete(&mut self, is_meant: impl Fn(&str) -> bool, index: u64) {
        let before = self.keys.len();
        self.keys.retain(|key, _| !is_meant(key));
        if self.keys.len() < before {
            self.deleted_index = index;
        }
    }

    /// Applies a change by `alloc`, after ending the sessions whose time is over.
    pub(crate) fn write(&mut self, write: &StoreWrite, alloc: &AllocId, now: Timestamp, index: u64) -> StoreOutcome {
        self.expire(now, index);
        match write {
            StoreWrite::CreateSession { .. } if self.sessions.len() >= MAX_SESSIONS => return StoreOutcome::TooLarge,
            StoreWrite::CreateSession { id, ttl } => {
                self.sessions.insert(id.clone(), Session { alloc: alloc.clone(), ttl: *ttl, expires: end_of(*ttl, now) });
            }
            StoreWrite::RenewSession(id) => match self.sessions.get_mut(id) {
                Some(session) => session.expires = end_of(session.ttl, now),
                None => return StoreOutcome::NoSession,
            },
            StoreWrite::DestroySession(id) => self.end_sessions(|own, _| own == id, index),
            StoreWrite::Put { key, value, cas, acquire } => return self.put(key, value, *cas, acquire.as_ref(), index),
            StoreWrite::Delete { key, cas } if self.keys.get(key).is_some_and(|old| cas.is_some_and(|cas| cas != old.modify_index)) => {
                return StoreOutcome::Conflict;
            }
            StoreWrite::Delete { key, .. } => self.delete(|own| own == key, index),
            StoreWrite::DeleteTree(prefix) => self.delete(|own| own.starts_with(prefix), index),
            _ => return StoreOutcome::Conflict,
        }
        StoreOutcome::Done
    }

    pub(crate) fn put(&mut self, key: &str, value: &str, cas: Option<u64>, acquire: Option<&String>, index: u64) -> StoreOutcome {
        if acquire.is_some_and(|id| !self.sessions.contains_key(id)) {
            return StoreOutcome::NoSession;
        }
        let old = self.keys.get(key);
        let holder = old.and_then(|old| old.session.as_ref());
        if cas.is_some_and(|cas| cas != old.map_or(0, |old| old.modify_index)) || acquire.zip(holder).is_some_and(|(new, old)| new != old) {
            return StoreOutcome::Conflict;
        }
        let others = self.keys.iter().filter(|(own, _)| *own != key);
        let bytes: usize = others.clone().map(|(_, entry)| entry.value.len()).sum();
        if key.len() > MAX_KEY_BYTES || others.count() >= MAX_KEYS || bytes + value.len() > MAX_STORE_BYTES {
            return StoreOutcome::TooLarge;
        }
        let mut entry = old.cloned().unwrap_or_default();
        if old.is_none() {
            entry.create_index = index;
        }
        if acquire.is_some() && holder.is_none() {
            entry.lock_index += 1;
            entry.session = acquire.cloned();
        }
        value.clone_into(&mut entry.value);
        // As in Consul, a write that changes nothing wakes no reader.
        if old != Some(&entry) {
            entry.modify_index = index;
            self.keys.insert(key.to_owned(), entry);
        }
        StoreOutcome::Done
    }
}
