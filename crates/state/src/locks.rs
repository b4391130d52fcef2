//! Locks on variables. A lease is a time in the state and each renewal is a write, so expiry needs no timer and survives a change of leader.

use crate::State;
use floe_model::{Nanos, Sealed, Timestamp, VariableKey};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The cluster version that introduces locks.
pub const LOCKS: u32 = 13;

/// A lock on a variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The variable.
    pub key: VariableKey,
    /// Identifies the holder.
    pub id: String,
    /// How long the lock is held after each renewal.
    pub ttl: Nanos,
    /// How long others must wait after it has expired, so that the holder can stop.
    pub delay: Nanos,
    /// When it expires. Apply sets this.
    pub expires: Timestamp,
}

/// See [`crate::Command::Lock`]. Strings are lock IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockChange {
    /// Takes a lock, and writes the variable.
    Acquire {
        /// The lock.
        lock: Lock,
        /// The new items.
        items: Sealed,
        /// Whether an existing variable keeps its own items instead.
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
    /// The lock that excludes others from a variable: it is held, or expired less than its delay ago.
    pub fn lock(&self, key: &VariableKey, now: Timestamp) -> Option<&Arc<Lock>> {
        self.variable_locks.get(key).filter(|lock| now < lock.expires.plus(lock.delay))
    }
}
