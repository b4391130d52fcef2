//! Creates root keys and their signing keys.

use super::NO_KEK;
use crate::core::{Server, ServerError};
use floe_control::keyring::without_signing_key;
use floe_keyring::{DecryptError, EncryptError, KekError, Keks, RootKey};
use floe_model::keyring::{KeyId, SigningAlgorithm};
use floe_state::{
    Command,
    keyring::{Activation, KeyringChange, NewKey},
};
use std::sync::Arc;

/// A failed change to the root keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyringError {
    /// There is no key-encryption key to wrap with.
    #[error("{NO_KEK}")]
    NoKek,
    /// A key-encryption key failed to wrap the root key.
    #[error(transparent)]
    Kek(#[from] KekError),
    /// Key generation or encryption failed.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    /// A variable could not be decrypted.
    #[error("variable {0}: {1}; write it again, or purge it (floe var purge)")]
    Decrypt(String, DecryptError),
    /// The change was not committed.
    #[error(transparent)]
    Propose(#[from] ServerError),
    /// Generating a signing key failed.
    #[error(transparent)]
    Sign(#[from] floe_keyring::jwt::SignError),
    /// The thread that generates a signing key failed.
    #[error("generate a signing key: {0}")]
    Generate(String),
    /// A required key is no longer available. The next poll tries again.
    #[error("root keys changed concurrently")]
    Changed,
}

/// Returns this server's key-encryption keys, if any of them can wrap.
pub(crate) fn keks(server: &Server) -> Result<Arc<Keks>, KeyringError> {
    server.keks().filter(|keks| !keks.ids().is_empty()).ok_or(KeyringError::NoKek)
}

/// Creates a root key, wrapped with all of this server's key-encryption keys. Returns its ID and the index of the change. Unless an
/// algorithm is `chosen`, it signs like its predecessor.
pub(crate) async fn create_root_key(
    server: &Server,
    activation: Activation,
    chosen: Option<SigningAlgorithm>,
) -> Result<(KeyId, u64), KeyringError> {
    let (keks, state) = (keks(server)?, server.view());
    let after = state.active_root_key().map(|key| key.id.clone());
    let algorithm = chosen.unwrap_or_else(|| state.inherited_signing_algorithm(activation));
    let key = RootKey::generate()?;
    let (id, wraps) = (key.id().clone(), keks.wrap(&key).await?);
    let new = NewKey { id: id.clone(), wraps, after, activation };
    let (put, key) = if chosen.is_none() && algorithm.is_default() {
        (KeyringChange::Put(new), key)
    } else {
        let generate = floe_consensus::executor::blocking(move || (key.generate_signing_key(algorithm), key));
        let (signing, key) = generate.await.map_err(|error| KeyringError::Generate(error.to_string()))?;
        (KeyringChange::PutWithSigningKey { key: new, signing: signing?, is_chosen: chosen.is_some() }, key)
    };
    let index = propose(server, put).await?;
    tracing::info!(key = %id, ?activation, %algorithm, "created a root key");
    server.root_keys().add(key);
    if let Err(error) = add_signing_keys(server).await {
        tracing::warn!(key = %id, %error, "failed to add a signing key; the leader will retry");
    }
    Ok((id, index))
}

/// Adds a signing key to each root key that needs one and that this server has decrypted.
pub(crate) async fn add_signing_keys(server: &Server) -> Result<(), KeyringError> {
    let roots: Vec<_> = without_signing_key(&server.view()).filter_map(|id| server.root_keys().get(id)).collect();
    for root in roots {
        propose(server, KeyringChange::AddSigningKey(root.generate_signing_key(SigningAlgorithm::default())?)).await?;
    }
    Ok(())
}

pub(crate) async fn propose(server: &Server, change: KeyringChange) -> Result<u64, KeyringError> {
    Ok(server.propose(Command::Keyring(Box::new(change))).await?.0)
}
