//! Applies changes to variables.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    keyring::KeyState,
    variables::{MAX_ENCRYPTED_BYTES, MAX_TOTAL_ENCRYPTED_BYTES, MAX_VARIABLES, Reencrypted, VariableChange, VariableRefusal},
};
use floe_model::{EvalTrigger, JobKey, KeyId, Sealed, Variable, VariableKey, secret::SecretChange};
use std::{collections::BTreeSet, sync::Arc};

impl Writer<'_> {
    pub(super) fn variable(&mut self, change: &VariableChange) -> Result<Outcome, Refusal> {
        Ok(match change {
            VariableChange::Put { key, items, check_index } => {
                self.check_unlocked(key)?;
                self.put_items(key, items, *check_index)?
            }
            VariableChange::Delete { key, check_index } => {
                self.check_index(key, *check_index)?;
                self.check_unlocked(key)?;
                self.state.variable_locks.remove(key);
                self.remove_variable(key);
                self.finish_rekeying();
                Outcome::Done
            }
            VariableChange::Reseal(batch) => {
                for item in batch {
                    self.reencrypt(item);
                }
                self.finish_rekeying();
                Outcome::Done
            }
        })
    }

    /// Gives each reader a version that differs only in its secret indexes, and so rolls out like any other update.
    pub(super) fn change_secret(
        &mut self,
        change: &VariableChange,
        readers: &[(JobKey, BTreeSet<String>)],
        keys: &[String],
    ) -> Result<Outcome, Refusal> {
        self.variable(change)?;
        let mut evals = Vec::new();
        for (key, groups) in readers {
            let Some(old) = self.state.job(key).filter(|job| !job.stop && !job.job_type.is_batch()).cloned() else { continue };
            let mut job = (*old).clone();
            job.secret_indexes.extend(groups.iter().map(|group| (group.clone(), self.index)));
            if self.state.has_abandoned_change(&old) {
                // The next version inherits the indexes.
                self.put_job(job);
                continue;
            }
            (job.version, job.version_tag, job.stable) = (old.version + 1, None, false);
            (job.job_modify_index, job.submit_time) = (self.index, self.now.0);
            job.leave_rollout();
            if let VariableChange::Put { key, .. } = change
                && !keys.is_empty()
            {
                let keys = keys.iter().filter(|key| old.names_secret_key(key)).cloned().collect();
                job.secret_change = Some(Box::new(SecretChange::new(key.path.clone(), keys, self.now)));
            }
            // The same code has had its migrations.
            if self.state.migrations_of(&old).next().is_some() && old.stable {
                job.release.get_or_insert_default().awaited = self.state.migrations_of(&old).map(|other| other.id.clone()).collect();
            }
            if let Some(source) = self.state.submission(key, old.version).cloned() {
                self.state.submissions.insert((key.clone(), job.version), source);
            }
            let job = self.put_job(job);
            self.cancel_blocked(key, "superseded by a newer version of the job", |_| true);
            evals.push(self.new_eval(&job, EvalTrigger::JobRegister, |_| {}));
            self.refresh_job_status(key);
        }
        Ok(Outcome::Evals(evals))
    }

    pub(super) fn put_items(&mut self, key: &VariableKey, items: &Sealed, check_index: Option<u64>) -> Result<Outcome, VariableRefusal> {
        self.check_index(key, check_index)?;
        self.check_capacity(key, items)?;
        let old = self.state.variable(key).cloned();
        let root_key = self.state.root_key(&items.key).cloned().ok_or_else(|| VariableRefusal::NoSuchKey(items.key.clone()))?;
        let now = self.now.0;
        let (create_index, create_time) = old.map_or((self.index, now), |old| (old.create_index, old.create_time));
        let (key, items) = (key.clone(), items.clone());
        self.put_variable(Variable { key, items, create_index, modify_index: self.index, create_time, modify_time: now });
        // A server that had not applied the rotation yet used the old key. The leader will re-encrypt the variable.
        if root_key.state == KeyState::Inactive {
            self.set_key_state(&root_key.id, KeyState::Rekeying);
        }
        self.finish_rekeying();
        Ok(Outcome::Variable { create_index, create_time, modify_time: now })
    }

    fn check_index(&self, key: &VariableKey, expected: Option<u64>) -> Result<(), VariableRefusal> {
        let found = self.state.variable(key).map_or(0, |variable| variable.modify_index);
        match expected {
            Some(expected) if expected != found => Err(VariableRefusal::Conflict { wanted: expected, found }),
            _ => Ok(()),
        }
    }

    fn check_capacity(&self, key: &VariableKey, items: &Sealed) -> Result<(), VariableRefusal> {
        let bytes = items.bytes.len() + items.nonce.len();
        if bytes > MAX_ENCRYPTED_BYTES {
            return Err(VariableRefusal::Large(bytes));
        }
        let old = self.state.variable(key).map(|old| old.items.bytes.len() as u64);
        let total = self.state.derived.encrypted_bytes().saturating_sub(old.unwrap_or(0)).saturating_add(items.bytes.len() as u64);
        let is_full = old.is_none() && self.state.variables.len() >= MAX_VARIABLES;
        if is_full || total > MAX_TOTAL_ENCRYPTED_BYTES { Err(VariableRefusal::NoRoom) } else { Ok(()) }
    }

    fn reencrypt(&mut self, new: &Reencrypted) {
        let is_known = |id: &KeyId| self.state.root_key(id).is_some();
        let Some(old) = self.state.variable(&new.key).filter(|old| old.modify_index == new.modify_index && is_known(&new.items.key)) else {
            return;
        };
        let updated = Variable { items: new.items.clone(), ..(**old).clone() };
        // Nothing visible has changed, so watchers are not notified.
        self.state.set_variable(Arc::new(updated));
    }
}
