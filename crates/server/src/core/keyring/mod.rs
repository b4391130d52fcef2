//! This server's decrypted root keys. Every server decrypts keys as they appear in the state, and the leader maintains them.
//!
//! A server that cannot decrypt a key continues with everything that does not need it. It reports the problem in its log, its health, a
//! metric and the key list.

pub(crate) mod create;

pub(crate) use create::{KeyringError, create_root_key};

use floe_keyring::{Keks, RootKey};
use floe_model::keyring::KeyId;
use floe_state::{State, keyring::WrappedKey};
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How often the state is polled.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often [`RootKeys::wait_for_attempts`] polls.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before retrying a decryption or a failed maintenance step, for example while Vault is unreachable.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The error message for a server without a key-encryption key.
pub(crate) const NO_KEK: &str = "this server has no key-encryption key, so it cannot create root keys: on every server, add a keyring \
    block (keyring \"file\", \"credential\", \"age\" or \"transit\") with a key stored outside the data directory, and reload (floe config \
    reload); see docs/guide/keys.md";

/// A failed attempt to decrypt a key.
#[derive(Clone, Debug)]
struct DecryptFailure {
    reason: String,
    /// The modify index of the key's row at the attempt. A changed row is retried at once, because it may now be wrapped with a usable
    /// key-encryption key.
    modify_index: u64,
    attempted_at: Instant,
}

/// This server's root keys. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RootKeys(Arc<RwLock<KeyCache>>);

#[derive(Debug, Default)]
struct KeyCache {
    decrypted: BTreeMap<KeyId, Arc<RootKey>>,
    failed: BTreeMap<KeyId, DecryptFailure>,
}

impl RootKeys {
    /// Returns a key, if it has been decrypted.
    pub(crate) fn get(&self, id: &KeyId) -> Option<Arc<RootKey>> {
        self.read(|cache| cache.decrypted.get(id).cloned())
    }

    /// The IDs of the decrypted keys.
    pub(crate) fn ids(&self) -> BTreeSet<KeyId> {
        self.read(|cache| cache.decrypted.keys().cloned().collect())
    }

    /// The keys that could not be decrypted, with the reasons.
    pub(crate) fn undecryptable(&self) -> BTreeMap<KeyId, String> {
        self.read(|cache| cache.failed.iter().map(|(id, failure)| (id.clone(), failure.reason.clone())).collect())
    }

    /// Waits until decryption has been attempted for every key in `state`.
    pub(crate) async fn wait_for_attempts(&self, state: &State) {
        while !self.has_attempted(state) {
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
    }

    pub(crate) fn has_attempted(&self, state: &State) -> bool {
        self.read(|cache| state.root_keys().all(|key| cache.decrypted.contains_key(&key.id) || cache.failed.contains_key(&key.id)))
    }

    fn read<T>(&self, read: impl FnOnce(&KeyCache) -> T) -> T {
        read(&self.0.read())
    }

    fn update(&self, update: impl FnOnce(&mut KeyCache)) {
        update(&mut self.0.write());
    }

    fn add(&self, key: RootKey) {
        let id = key.id().clone();
        self.update(|cache| {
            cache.failed.remove(&id);
            cache.decrypted.insert(id, Arc::new(key));
        });
    }

    /// Makes failed keys eligible for an immediate retry. Call it when the key-encryption keys change.
    pub(crate) fn retry_failed(&self) {
        self.update(|cache| cache.failed.clear());
    }

    /// Decrypts new keys, and drops those that are no longer in the state.
    pub(crate) async fn sync(&self, state: &State, keks: Option<&Keks>) {
        self.update(|cache| {
            cache.decrypted.retain(|id, _| state.root_key(id).is_some());
            cache.failed.retain(|id, _| state.root_key(id).is_some());
        });
        for key in state.root_keys().filter(|key| self.is_due(key)) {
            match decrypt(keks, key).await {
                Ok(decrypted) => {
                    tracing::info!(key = %key.id, state = key.state.name(), "decrypted a root key");
                    self.add(decrypted);
                }
                Err(reason) => self.record_failure(key, reason),
            }
        }
    }

    fn is_due(&self, key: &WrappedKey) -> bool {
        self.read(|cache| {
            let is_backing_off =
                |failure: &DecryptFailure| failure.modify_index == key.modify_index && failure.attempted_at.elapsed() < RETRY_INTERVAL;
            !cache.decrypted.contains_key(&key.id) && !cache.failed.get(&key.id).is_some_and(is_backing_off)
        })
    }

    fn record_failure(&self, key: &WrappedKey, reason: String) {
        let is_new = self.read(|cache| cache.failed.get(&key.id).is_none_or(|failure| failure.reason != reason));
        if is_new {
            tracing::warn!(key = %key.id, state = key.state.name(), why = reason, "failed to decrypt a root key");
        }
        self.update(|cache| {
            drop(
                cache
                    .failed
                    .insert(key.id.clone(), DecryptFailure { reason, modify_index: key.modify_index, attempted_at: Instant::now() }),
            )
        });
    }
}

async fn decrypt(keks: Option<&Keks>, key: &WrappedKey) -> Result<RootKey, String> {
    let names = || key.wraps.iter().map(|wrap| wrap.kek.as_str()).collect::<Vec<_>>().join(", ");
    let no_keks =
        || format!("this server has no keyring block in its configuration; it needs one for any of these key-encryption keys: {}", names());
    keks.ok_or_else(no_keks)?.unwrap(&key.id, &key.wraps).await.map_err(|error| error.to_string())
}
