//! This server's decrypted root keys, and the keyring task. On every server the task decrypts keys as they appear in the state. On the
//! leader it also performs the maintenance that [`floe_control::keyring`] decides on.
//!
//! A server that cannot decrypt a key continues with everything that does not need it. It reports the problem in its log, its health, a
//! metric and the key list.

mod lead;

pub(crate) use lead::{KeyringError, make};

use crate::Server;
use floe_keyring::{Keks, RootKey};
use floe_model::keyring::KeyId;
use floe_state::{State, keyring::WrappedKey};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};
use tokio::time::Instant;

/// How often the state is polled.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often [`RootKeys::wait_for_attempts`] polls.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Delay before retrying a decryption or a failed maintenance step, for example while Vault is unreachable.
const TRY_AGAIN: Duration = Duration::from_secs(15);

/// The error message for a server without a key-encryption key.
pub(crate) const NO_KEK: &str = "this server has no key-encryption key, so it cannot create root keys: on every server, add a keyring \
    block (keyring \"file\", \"credential\", \"age\" or \"transit\") with a key stored outside the data directory, and reload (floe config \
    reload); see docs/guide/keys.md";

/// A failed attempt to decrypt a key.
#[derive(Clone, Debug)]
struct Closed {
    why: String,
    /// The modify index of the row that was tried. A changed row may have a usable wrap.
    modify_index: u64,
    tried: Instant,
}

/// This server's root keys. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RootKeys(Arc<RwLock<Known>>);

#[derive(Debug, Default)]
struct Known {
    opened: BTreeMap<KeyId, Arc<RootKey>>,
    closed: BTreeMap<KeyId, Closed>,
}

impl RootKeys {
    /// Returns a key, if it has been decrypted.
    pub(crate) fn get(&self, id: &KeyId) -> Option<Arc<RootKey>> {
        self.read(|known| known.opened.get(id).cloned())
    }

    /// The IDs of the decrypted keys.
    fn ids(&self) -> BTreeSet<KeyId> {
        self.read(|known| known.opened.keys().cloned().collect())
    }

    /// The keys that could not be decrypted, with the reasons.
    pub(crate) fn closed(&self) -> BTreeMap<KeyId, String> {
        self.read(|known| known.closed.iter().map(|(id, closed)| (id.clone(), closed.why.clone())).collect())
    }

    /// Waits until decryption has been attempted for every key in `state`.
    pub(crate) async fn tried(&self, state: &State) {
        let is_new = |id: &KeyId| self.read(|known| !known.opened.contains_key(id) && !known.closed.contains_key(id));
        while state.root_keys().any(|key| is_new(&key.id)) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    fn read<T>(&self, read: impl FnOnce(&Known) -> T) -> T {
        read(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn edit(&self, edit: impl FnOnce(&mut Known)) {
        // Updates are never left half done, so a poisoned lock is safe to use.
        edit(&mut self.0.write().unwrap_or_else(PoisonError::into_inner));
    }

    fn add(&self, key: RootKey) {
        let id = key.id().clone();
        self.edit(|known| {
            known.closed.remove(&id);
            known.opened.insert(id, Arc::new(key));
        });
    }

    /// Makes failed keys eligible for an immediate retry. Call it when the key-encryption keys change.
    pub(crate) fn try_again(&self) {
        self.edit(|known| known.closed.clear());
    }

    /// Decrypts new keys, and drops those that are no longer in the state.
    async fn follow(&self, state: &State, keks: Option<&Keks>) {
        self.edit(|known| {
            known.opened.retain(|id, _| state.root_key(id).is_some());
            known.closed.retain(|id, _| state.root_key(id).is_some());
        });
        for key in state.root_keys().filter(|key| self.is_due(key)) {
            match open(keks, key).await {
                Ok(opened) => {
                    tracing::info!(key = %key.id, state = key.state.name(), "decrypted a root key");
                    self.add(opened);
                }
                Err(why) => self.note_closed(key, why),
            }
        }
    }

    fn is_due(&self, key: &WrappedKey) -> bool {
        self.read(|known| {
            let waits = |closed: &Closed| closed.modify_index == key.modify_index && closed.tried.elapsed() < TRY_AGAIN;
            !known.opened.contains_key(&key.id) && !known.closed.get(&key.id).is_some_and(waits)
        })
    }

    fn note_closed(&self, key: &WrappedKey, why: String) {
        let is_new = self.read(|known| known.closed.get(&key.id).is_none_or(|closed| closed.why != why));
        if is_new {
            tracing::warn!(key = %key.id, state = key.state.name(), why, "failed to decrypt a root key");
        }
        self.edit(|known| drop(known.closed.insert(key.id.clone(), Closed { why, modify_index: key.modify_index, tried: Instant::now() })));
    }
}

async fn open(keks: Option<&Keks>, key: &WrappedKey) -> Result<RootKey, String> {
    let names = || key.wraps.iter().map(|wrap| wrap.kek.as_str()).collect::<Vec<_>>().join(", ");
    let none =
        || format!("this server has no keyring block in its configuration; it needs one for any of these key-encryption keys: {}", names());
    keks.ok_or_else(none)?.unwrap(&key.id, &key.wraps).await.map_err(|error| error.to_string())
}

/// Runs until the server stops.
pub(crate) async fn run(server: Server) {
    let stop = server.stopping().clone();
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut leader = lead::Leader::default();
    let look = async {
        loop {
            tick.tick().await;
            server.root_keys().follow(&server.view(), server.keks().as_deref()).await;
            if server.leads() {
                leader.look(&server).await;
            }
        }
    };
    stop.run_until_cancelled(look).await;
}
