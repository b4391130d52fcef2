//! Root keys, which encrypt secrets before they enter the Raft log, and the CA keys encrypted with them.
//!
//! A root key is stored only in wrapped form, once for each key-encryption key (KEK). KEKs are kept outside the state.
//!
//! | state | purpose | becomes | when |
//! |---|---|---|---|
//! | [`KeyState::Prepublished`] | lets servers unwrap the key before it is used | active | its publish time is reached |
//! | [`KeyState::Active`] | encrypts new data | inactive, or rekeying in a full rotation | another key becomes active |
//! | [`KeyState::Inactive`] | decrypts existing data | rekeying | a full rotation starts while it has data |
//! | [`KeyState::Rekeying`] | decrypts existing data until all is re-encrypted | inactive | no data uses it |
//!
//! Once any key exists, exactly one is active. A key that still encrypts data is deleted only if an operator forces it.

use crate::{State, restore::RestoreRefusal, table::Rows};
use floe_model::{
    Timestamp,
    keyring::{KeyId, Sealed, SigningAlgorithm, SigningKey, Wrapped},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The maximum number of root keys.
pub const MAX_ROOT_KEYS: usize = 64;
/// The maximum number of wrapped copies of a root key.
pub const MAX_WRAPS: usize = 16;
/// The maximum size of a wrapped copy, and of its KEK's name.
pub const MAX_WRAP_BYTES: usize = 4096;
/// The maximum number of encrypted CA keys, equal to the number of CAs that an agent trusts.
pub const MAX_ENCRYPTED_CAS: usize = 4;
/// The maximum size of an encrypted CA key, and of its certificate.
pub const MAX_CA_BYTES: usize = 4096;

/// The lifecycle state of a root key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyState {
    /// Scheduled to become active.
    Prepublished {
        /// The activation time.
        publish: Timestamp,
    },
    /// Encrypts new data.
    Active,
    /// Only decrypts existing data.
    Inactive,
    /// Like [`KeyState::Inactive`], while its data is being re-encrypted.
    Rekeying,
}

impl KeyState {
    /// The state's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            KeyState::Prepublished { .. } => "prepublished",
            KeyState::Active => "active",
            KeyState::Inactive => "inactive",
            KeyState::Rekeying => "rekeying",
        }
    }
}

/// A root key as stored in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The key ID.
    pub id: KeyId,
    /// The lifecycle state.
    pub state: KeyState,
    /// When the key entered this state.
    pub since: Timestamp,
    /// The creation time.
    pub create_time: Timestamp,
    /// The index at which the key was created.
    pub create_index: u64,
    /// The index of the last change.
    pub modify_index: u64,
    /// The key material, wrapped once by each KEK.
    pub wraps: Vec<Wrapped>,
    /// Signs workload identities while this key is active, and verifies them until it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing: Option<SigningKey>,
}

impl WrappedKey {
    /// The algorithm of its signing key. A key that has none yet gets the default.
    pub fn signing_algorithm(&self) -> SigningAlgorithm {
        self.signing.as_ref().map(|signing| signing.algorithm).unwrap_or_default()
    }

    /// Whether the KEK with this ID can unwrap the key.
    pub fn is_wrapped_by(&self, kek: &str) -> bool {
        self.wraps.iter().any(|wrap| wrap.kek == kek)
    }
}

/// A cluster CA with its encrypted private key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedCa {
    /// The CA certificate, in DER.
    pub certificate: Vec<u8>,
    /// The private key (PKCS#8, DER), encrypted with the certificate's [`ca_key_context`].
    pub key: Sealed,
}

/// The associated data for encrypting a CA key, so that the ciphertext cannot be substituted for another.
pub fn ca_key_context(certificate: &[u8]) -> Vec<u8> {
    format!("floe authority key {}", fingerprint(certificate)).into_bytes()
}

/// The SHA-256 of a DER certificate, in hex. Encrypted CAs are keyed by it.
pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    hex::encode(Sha256::digest(certificate))
}

/// See [`crate::Command::Keyring`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringChange {
    /// Adds a root key.
    Put(NewKey),
    /// Activates a prepublished key whose publish time has been reached.
    Publish {
        /// The key ID.
        id: KeyId,
    },
    /// Adds wrapped copies of a key. Existing copies are never removed.
    Rewrap {
        /// The key ID.
        id: KeyId,
        /// The modify index that the proposer saw.
        modify_index: u64,
        /// The wrapped copies to add.
        wraps: Vec<Wrapped>,
    },
    /// Deletes a key.
    Delete {
        /// The key ID.
        id: KeyId,
        /// Delete the key even if it still encrypts data, which then becomes unreadable.
        force: bool,
    },
    /// Stores a CA's private key, encrypted with the active root key. Replaces any earlier copy.
    SealAuthority(EncryptedCa),
    /// Adds a signing key to the root key that encrypts its private part. Ignored if that root key already has one.
    AddSigningKey(SigningKey),
    /// Adds a root key together with its signing key, so that the leader cannot add one of the default algorithm in between.
    PutWithSigningKey {
        /// The root key.
        key: NewKey,
        /// Its signing key.
        signing: SigningKey,
        /// Whether an operator chose the algorithm. Prepublished keys with another one are then deleted, because they would undo the choice.
        is_chosen: bool,
    },
}

/// See [`KeyringChange::Put`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    /// The key ID.
    pub id: KeyId,
    /// The wrapped copies; at least one.
    pub wraps: Vec<Wrapped>,
    /// The key that was active when this one was generated. Of two concurrent rotations, one is therefore refused.
    pub after: Option<KeyId>,
    /// When the key becomes active.
    pub activation: Activation,
}

/// When a new key becomes active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activation {
    /// Immediately.
    Now,
    /// Immediately, and all existing data is re-encrypted with it.
    Full,
    /// At the given time, or immediately if it is the first key.
    At(Timestamp),
}

impl KeyringChange {
    /// The command name for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            KeyringChange::Put(_) | KeyringChange::PutWithSigningKey { .. } => "put-root-key",
            KeyringChange::Publish { .. } => "publish-root-key",
            KeyringChange::Rewrap { .. } => "rewrap-root-key",
            KeyringChange::Delete { .. } => "delete-root-key",
            KeyringChange::SealAuthority(_) => "seal-authority",
            KeyringChange::AddSigningKey(_) => "add-signing-key",
        }
    }
}

/// Why the keyring was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyringRefusal {
    /// No such key.
    #[error("root key {0} not found: floe operator root keyring list shows all keys")]
    NotFound(KeyId),
    /// Another key was activated concurrently.
    #[error("another root key was activated concurrently: check floe operator root keyring list, and rotate again if needed")]
    OtherActive,
    /// The keyring is at [`MAX_ROOT_KEYS`].
    #[error(
        "there are {MAX_ROOT_KEYS} root keys already: remove some that are inactive (floe operator root keyring remove); the leader \
         re-encrypts their data by itself, if it can decrypt them"
    )]
    TooMany,
    /// The key has no wrapped copy, so it could never be decrypted.
    #[error("the root key is not wrapped by any key-encryption key, so it could never be decrypted")]
    NoWrap,
    /// The wrapped copies are too many or too large.
    #[error("a root key is limited to {MAX_WRAPS} wrapped copies of at most {MAX_WRAP_BYTES} bytes each: configure fewer keyring blocks")]
    WrapsTooLarge,
    /// The key was modified concurrently.
    #[error("root key {0} was modified concurrently; retrying")]
    Changed(KeyId),
    /// The active key cannot be deleted.
    #[error("root key {0} is active: rotate first (floe operator root keyring rotate), then remove it")]
    Active(KeyId),
    /// The key is not prepublished.
    #[error("root key {0} is not prepublished")]
    NotPrepublished(KeyId),
    /// The key still encrypts data.
    #[error(
        "{uses} items are encrypted with root key {id} and would become unreadable: re-encrypt them first (floe operator root keyring \
         rotate -full), or remove it anyway with -force"
    )]
    InUse {
        /// The key ID.
        id: KeyId,
        /// The number of items encrypted with it.
        uses: usize,
    },
    /// The data was encrypted with a key that is not active.
    #[error("data encrypted with root key {0} was not stored: another key is active; it will be re-encrypted")]
    NotActive(KeyId),
    /// The CA is not one of the cluster's, or exceeds the size or count limit.
    #[error("the CA is not one of the cluster's current CAs; nothing was stored")]
    OtherAuthority,
}

impl State {
    /// All root keys, in order of ID.
    pub fn root_keys(&self) -> impl Iterator<Item = &Arc<WrappedKey>> {
        self.root_keys.values()
    }

    /// The root key with this ID.
    pub fn root_key(&self, id: &KeyId) -> Option<&Arc<WrappedKey>> {
        self.root_keys.get(id)
    }

    /// The active root key; `None` only while the keyring is empty.
    pub fn active_root_key(&self) -> Option<&Arc<WrappedKey>> {
        self.root_keys().find(|key| key.state == KeyState::Active)
    }

    /// The CAs whose private keys are stored encrypted.
    pub fn encrypted_cas(&self) -> impl Iterator<Item = &Arc<EncryptedCa>> {
        self.sealed_authorities.values()
    }

    /// The encrypted CA with this DER certificate.
    pub fn encrypted_ca(&self, certificate: &[u8]) -> Option<&Arc<EncryptedCa>> {
        self.sealed_authorities.get(fingerprint(certificate).as_str())
    }

    /// The number of CA keys and variables encrypted with a root key.
    pub fn count_encrypted_with(&self, id: &KeyId) -> usize {
        self.encrypted_cas().filter(|ca| ca.key.key == *id).count() + self.variables_encrypted_with(id)
    }
}

/// Whether the wrapped copies are within the count and size limits.
pub(crate) fn wraps_within_limits(wraps: &[Wrapped]) -> bool {
    wraps.len() <= MAX_WRAPS && wraps.iter().all(|wrap| wrap.bytes.len() <= MAX_WRAP_BYTES && wrap.kek.len() <= MAX_WRAP_BYTES)
}

/// Merges the keyrings for a restore. The cluster's keys are kept and the backup's are added, so that data from both stays readable. The
/// current active key stays active; a cluster without keys adopts the backup's.
///
/// # Errors
/// If there would be too many keys, or a key exceeds the size limits.
pub(crate) fn merge(state: &State, backup: &State) -> Result<Rows<KeyId, Arc<WrappedKey>>, RestoreRefusal> {
    let mut keys = state.root_keys.clone();
    let mut has_active = state.active_root_key().is_some();
    // Active keys first, then newest first. If a backup has several active keys, only one stays active.
    let mut incoming: Vec<&Arc<WrappedKey>> = backup.root_keys().filter(|key| state.root_key(&key.id).is_none()).collect();
    incoming.sort_by_key(|key| std::cmp::Reverse((key.state == KeyState::Active, key.create_index)));
    for key in incoming {
        if !wraps_within_limits(&key.wraps) {
            return Err(RestoreRefusal::RootKeys);
        }
        let state = if has_active { KeyState::Inactive } else { KeyState::Active };
        has_active = true;
        keys.insert(key.id.clone(), Arc::new(WrappedKey { state, ..(**key).clone() }));
    }
    if keys.len() > MAX_ROOT_KEYS { Err(RestoreRefusal::RootKeys) } else { Ok(keys) }
}
