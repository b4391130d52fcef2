//! Locks on variables. The expiry time is stored in the state and each renewal is a Raft write, so expiry needs no timer and survives a
//! leader change.

use crate::State;
use floe_model::{Nanos, Sealed, Timestamp, VariableKey};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A lock on a variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The variable.
    pub key: VariableKey,
    /// Identifies the holder.
    pub id: String,
    /// How long the lock is held after each renewal.
    pub ttl: Nanos,
    /// How long other callers must wait after the lock has expired, so that the holder has time to stop.
    pub delay: Nanos,
    /// The expiry time. Set when the command is applied.
    pub expires: Timestamp,
}

/// See [`crate::Command::Lock`]. The `String` fields are lock IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockChange {
    /// Takes a lock, and writes the variable.
    Acquire {
        /// The lock.
        lock: Lock,
        /// The new items.
        items: Sealed,
        /// If the variable already exists, keep its items and ignore `items`.
        keeps_items: bool,
    },
    /// Writes the items of a variable whose lock the caller holds, with an optional check of the modify index.
    Put(VariableKey, String, Sealed, Option<u64>),
    /// Extends a lock by its TTL.
    Renew(VariableKey, String),
    /// Removes a lock.
    Release(VariableKey, String),
}

impl State {
    /// The variable's lock, if it is held or expired less than its `delay` ago. In both cases other callers are locked out.
    pub fn lock(&self, key: &VariableKey, now: Timestamp) -> Option<&Arc<Lock>> {
        self.variable_locks.get(key).filter(|lock| now < lock.expires.plus(lock.delay))
    }
}
