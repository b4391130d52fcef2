//! Applies changes to variable locks.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    locks::{Lock, LockChange},
    variables::VariableRefusal,
};
use floe_model::{Variable, VariableKey};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn lock(&mut self, change: &LockChange) -> Result<Outcome, Refusal> {
        Ok(match change {
            LockChange::Acquire { lock, items, keeps_items } => {
                if self.state.lock(&lock.key, self.now).is_some_and(|other| other.id != lock.id) {
                    return Err(VariableRefusal::Locked.into());
                }
                let kept = if *keeps_items { self.touch_variable(&lock.key) } else { None };
                let outcome = kept.map_or_else(|| self.put_items(&lock.key, items, None), Ok)?;
                self.extend_lock(lock.clone());
                outcome
            }
            LockChange::Put(key, id, items, check_index) => {
                self.held_lock(key, id)?;
                self.put_items(key, items, *check_index)?
            }
            LockChange::Renew(key, id) => {
                let lock = self.held_lock(key, id)?;
                self.extend_lock(lock);
                Outcome::Done
            }
            LockChange::Release(key, id) => {
                // The holder may also release an expired lock, which ends the lock delay early.
                self.state.lock(key, self.now).filter(|lock| lock.id == *id).ok_or(VariableRefusal::NotHeld)?;
                self.state.variable_locks.remove(key);
                self.touch_variable(key).unwrap_or(Outcome::Done)
            }
        })
    }

    pub(super) fn check_unlocked(&self, key: &VariableKey) -> Result<(), VariableRefusal> {
        self.state.lock(key, self.now).map_or(Ok(()), |_| Err(VariableRefusal::Locked))
    }

    fn held_lock(&self, key: &VariableKey, id: &str) -> Result<Lock, VariableRefusal> {
        let lock = self.state.lock(key, self.now).filter(|lock| lock.id == id && self.now < lock.expires);
        lock.map(|lock| (**lock).clone()).ok_or(VariableRefusal::NotHeld)
    }

    fn extend_lock(&mut self, lock: Lock) {
        self.state.variable_locks.insert(lock.key.clone(), Arc::new(Lock { expires: self.now.plus(lock.ttl), ..lock }));
    }

    /// Raises the modify index of a variable, if it exists, which wakes blocking queries that wait for its lock.
    fn touch_variable(&mut self, key: &VariableKey) -> Option<Outcome> {
        let row = Variable { modify_index: self.index, modify_time: self.now.0, ..(**self.state.variable(key)?).clone() };
        let outcome = Outcome::Variable { create_index: row.create_index, create_time: row.create_time, modify_time: row.modify_time };
        self.put_variable(row);
        Some(outcome)
    }
}
