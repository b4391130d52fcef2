//! Applies changes to root keys and encrypted CA keys.

use super::writer::Writer;
use crate::{
    ca::CaState,
    command::{Outcome, Refusal},
    keyring::{
        Activation, EncryptedCa, KeyState, KeyringChange, KeyringRefusal, MAX_CA_BYTES, MAX_ENCRYPTED_CAS, MAX_ROOT_KEYS, NewKey,
        WrappedKey, fingerprint, wraps_within_limits,
    },
};
use floe_model::keyring::{KeyId, SigningKey, Wrapped};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn keyring(&mut self, change: &KeyringChange) -> Result<Outcome, Refusal> {
        match change {
            KeyringChange::Put(new) => self.put_root_key(new),
            KeyringChange::Publish { id } => self.publish_root_key(id),
            KeyringChange::Rewrap { id, modify_index, wraps } => self.rewrap_root_key(id, *modify_index, wraps),
            KeyringChange::Delete { id, force } => self.delete_root_key(id, *force),
            KeyringChange::SealAuthority(encrypted) => self.put_encrypted_ca(encrypted),
            KeyringChange::AddSigningKey(signing) => self.add_signing_key(signing),
            KeyringChange::PutWithSigningKey { key, signing, is_chosen } => self.put_with_signing_key(key, signing, *is_chosen),
        }?;
        Ok(Outcome::Done)
    }

    fn put_root_key(&mut self, new: &NewKey) -> Result<(), KeyringRefusal> {
        if self.state.root_key(&new.id).is_some() {
            // A retry after a lost response.
            return Ok(());
        }
        if self.state.active_root_key().map(|key| &key.id) != new.after.as_ref() {
            return Err(KeyringRefusal::OtherActive);
        }
        if self.state.root_keys.len() >= MAX_ROOT_KEYS {
            return Err(KeyringRefusal::TooMany);
        }
        if new.wraps.is_empty() {
            return Err(KeyringRefusal::NoWrap);
        }
        if !wraps_within_limits(&new.wraps) {
            return Err(KeyringRefusal::WrapsTooLarge);
        }
        let state = match new.activation {
            Activation::At(publish) if new.after.is_some() => KeyState::Prepublished { publish },
            Activation::Now | Activation::Full | Activation::At(_) => KeyState::Active,
        };
        if state == KeyState::Active {
            self.retire_keys(new.activation == Activation::Full);
        }
        let key = WrappedKey {
            id: new.id.clone(),
            state,
            since: self.now,
            create_time: self.now,
            create_index: self.index,
            modify_index: self.index,
            wraps: new.wraps.clone(),
            signing: None,
        };
        self.state.root_keys.insert(new.id.clone(), Arc::new(key));
        self.finish_rekeying();
        Ok(())
    }

    fn put_with_signing_key(&mut self, new: &NewKey, signing: &SigningKey, is_chosen: bool) -> Result<(), KeyringRefusal> {
        if signing.private.key != new.id {
            return Err(KeyringRefusal::NotFound(signing.private.key.clone()));
        }
        self.put_root_key(new)?;
        self.add_signing_key(signing)?;
        // A prepublished key has encrypted and signed nothing.
        let superseded = self
            .state
            .root_keys()
            .filter(|key| is_chosen && matches!(key.state, KeyState::Prepublished { .. }) && key.signing_algorithm() != signing.algorithm);
        for id in superseded.map(|key| key.id.clone()).collect::<Vec<_>>() {
            self.state.root_keys.remove(&id);
        }
        Ok(())
    }

    fn publish_root_key(&mut self, id: &KeyId) -> Result<(), KeyringRefusal> {
        match self.root_key(id)?.state {
            KeyState::Active => return Ok(()),
            KeyState::Prepublished { .. } => {}
            KeyState::Inactive | KeyState::Rekeying => return Err(KeyringRefusal::NotPrepublished(id.clone())),
        }
        self.retire_keys(false);
        self.set_key_state(id, KeyState::Active);
        Ok(())
    }

    /// Deactivates the active key. In a full rotation, every key that still encrypts data is marked for rekeying.
    fn retire_keys(&mut self, full: bool) {
        let old: Vec<(KeyId, KeyState)> = self.state.root_keys().map(|key| (key.id.clone(), key.state)).collect();
        for (id, state) in old {
            match state {
                KeyState::Active | KeyState::Inactive if full && self.state.count_encrypted_with(&id) > 0 => {
                    self.set_key_state(&id, KeyState::Rekeying)
                }
                KeyState::Active => self.set_key_state(&id, KeyState::Inactive),
                KeyState::Prepublished { .. } | KeyState::Inactive | KeyState::Rekeying => {}
            }
        }
    }

    /// Marks rekeying keys as inactive once they no longer encrypt any data.
    pub(super) fn finish_rekeying(&mut self) {
        let rekeying = self.state.root_keys().filter(|key| key.state == KeyState::Rekeying).map(|key| key.id.clone());
        for id in rekeying.collect::<Vec<_>>() {
            if self.state.count_encrypted_with(&id) == 0 {
                self.set_key_state(&id, KeyState::Inactive);
            }
        }
    }

    pub(super) fn set_key_state(&mut self, id: &KeyId, state: KeyState) {
        let Some(key) = self.state.root_key(id) else { return };
        let key = WrappedKey { state, since: self.now, modify_index: self.index, ..(**key).clone() };
        self.state.root_keys.insert(id.clone(), Arc::new(key));
    }

    fn rewrap_root_key(&mut self, id: &KeyId, modify_index: u64, wraps: &[Wrapped]) -> Result<(), KeyringRefusal> {
        let key = self.root_key(id)?;
        if key.modify_index != modify_index {
            return Err(KeyringRefusal::Changed(id.clone()));
        }
        let mut all = key.wraps.clone();
        for wrap in wraps {
            if !all.iter().any(|existing| existing.kek == wrap.kek) {
                all.push(wrap.clone());
            }
        }
        if !wraps_within_limits(&all) {
            return Err(KeyringRefusal::WrapsTooLarge);
        }
        let key = WrappedKey { wraps: all, modify_index: self.index, ..(*key).clone() };
        self.state.root_keys.insert(id.clone(), Arc::new(key));
        Ok(())
    }

    fn add_signing_key(&mut self, signing: &SigningKey) -> Result<(), KeyringRefusal> {
        let key = self.root_key(&signing.private.key)?;
        if key.signing.is_none() {
            let key = WrappedKey { signing: Some(signing.clone()), modify_index: self.index, ..(*key).clone() };
            self.state.root_keys.insert(key.id.clone(), Arc::new(key));
        }
        Ok(())
    }

    fn delete_root_key(&mut self, id: &KeyId, force: bool) -> Result<(), KeyringRefusal> {
        if self.root_key(id)?.state == KeyState::Active {
            return Err(KeyringRefusal::Active(id.clone()));
        }
        let uses = self.state.count_encrypted_with(id);
        if uses > 0 && !force {
            return Err(KeyringRefusal::InUse { id: id.clone(), uses });
        }
        self.state.root_keys.remove(id);
        // Drop CA keys that can no longer be decrypted. The leader encrypts them again with the active key.
        self.retain_encrypted_cas(|encrypted| encrypted.key.key != *id);
        Ok(())
    }

    fn put_encrypted_ca(&mut self, encrypted: &EncryptedCa) -> Result<(), KeyringRefusal> {
        if self.root_key(&encrypted.key.key)?.state != KeyState::Active {
            return Err(KeyringRefusal::NotActive(encrypted.key.key.clone()));
        }
        let certificate = encrypted.certificate.as_slice();
        let is_trusted = self.state.authorities.as_ref().is_none_or(|ca| ca.trusted().contains(&certificate));
        let is_within_limit = certificate.len().max(encrypted.key.bytes.len()).max(encrypted.key.nonce.len()) <= MAX_CA_BYTES;
        let has_capacity = self.state.sealed_authorities.len() < MAX_ENCRYPTED_CAS || self.state.encrypted_ca(certificate).is_some();
        if !is_trusted || !is_within_limit || !has_capacity {
            return Err(KeyringRefusal::OtherAuthority);
        }
        self.state.sealed_authorities.insert(fingerprint(certificate), Arc::new(encrypted.clone()));
        self.finish_rekeying();
        Ok(())
    }

    /// Removes the encrypted keys of CAs that are no longer trusted.
    pub(super) fn remove_untrusted_cas(&mut self, ca: &CaState) {
        let trusted: Vec<Vec<u8>> = ca.trusted().into_iter().map(<[u8]>::to_vec).collect();
        self.retain_encrypted_cas(|encrypted| trusted.contains(&encrypted.certificate));
        self.finish_rekeying();
    }

    fn retain_encrypted_cas(&mut self, predicate: impl Fn(&EncryptedCa) -> bool) {
        let removed = self.state.sealed_authorities.iter().filter(|(_, encrypted)| !predicate(encrypted)).map(|(name, _)| name.clone());
        for name in removed.collect::<Vec<String>>() {
            self.state.sealed_authorities.remove(&name);
        }
    }

    fn root_key(&self, id: &KeyId) -> Result<Arc<WrappedKey>, KeyringRefusal> {
        self.state.root_key(id).cloned().ok_or_else(|| KeyringRefusal::NotFound(id.clone()))
    }
}
