//! Root key maintenance on the leader, as decided by [`floe_control::keyring`].

use super::{NO_KEK, POLL_INTERVAL, RETRY_INTERVAL};
use crate::{
    Server,
    controller::{Controller, Next, Pass, idle_unless},
    server::ServerError,
};
use floe_control::keyring::{LocalKeys, Step, steps, without_signing_key};
use floe_keyring::{DecryptError, EncryptError, KekError, Keks, RootKey};
use floe_model::keyring::{KeyId, SigningAlgorithm};
use floe_state::{
    Command,
    keyring::{Activation, EncryptedCa, KeyringChange, NewKey, ca_key_context},
    variables::{Reencrypted, VariableChange},
};
use std::{sync::Arc, time::Duration};

/// Approximate size limit of a log entry of re-encrypted variables.
const BATCH_BYTES: usize = 256 << 10;
/// Estimated overhead per variable, in addition to its encrypted items.
const ROW_OVERHEAD_BYTES: usize = 256;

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
fn keks(server: &Server) -> Result<Arc<Keks>, KeyringError> {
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
        // Older servers know only this command.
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
async fn add_signing_keys(server: &Server) -> Result<(), KeyringError> {
    let roots: Vec<_> = without_signing_key(&server.view()).filter_map(|id| server.root_keys().get(id)).collect();
    for root in roots {
        propose(server, KeyringChange::AddSigningKey(root.generate_signing_key(SigningAlgorithm::default())?)).await?;
    }
    Ok(())
}

async fn propose(server: &Server, change: KeyringChange) -> Result<u64, KeyringError> {
    Ok(server.propose(Command::Keyring(Box::new(change))).await?.0)
}

pub(crate) struct Maintainer;

impl Controller for Maintainer {
    type Context = Server;
    const NAME: &str = "keyring";
    const PERIOD: Duration = POLL_INTERVAL;

    async fn pass(&mut self, server: &Server) -> Pass {
        let state = server.view();
        let probe = Command::Keyring(Box::new(KeyringChange::Publish { id: KeyId::default() }));
        if state.cluster_version() < probe.since() || !server.root_keys().has_attempted(&state) {
            return Ok(Next::Idle);
        }
        let kek_ids = keks(server).map(|keks| keks.ids()).unwrap_or_default();
        let signers = server.join_handler().map(|handler| handler.signers().all()).unwrap_or_default();
        let ca_certificates: Vec<Vec<u8>> = signers.iter().map(|ca| ca.certificate().to_vec()).collect();
        let decrypted = server.root_keys().ids();
        let local_keys = LocalKeys { keks: &kek_ids, unwrapped: &decrypted, cas: &ca_certificates };
        let mut errors = Vec::new();
        for step in steps(&state, &local_keys, server.consensus().now(), server.config().keyring) {
            errors.extend(run_step(server, step).await.err().map(|error| error.to_string()));
        }
        errors.extend(add_signing_keys(server).await.err().map(|error| error.to_string()));
        idle_unless(&errors).map_err(|error| format!("root key maintenance failed: {error}"))
    }

    /// Long, so that key providers are not flooded with wrap requests.
    fn backoff(&self) -> (Duration, Duration) {
        (RETRY_INTERVAL, RETRY_INTERVAL)
    }
}

async fn run_step(server: &Server, step: Step) -> Result<(), KeyringError> {
    match step {
        Step::Create(activation) => create_root_key(server, activation, None).await.map(drop),
        Step::Publish(id) => {
            propose(server, KeyringChange::Publish { id: id.clone() }).await?;
            tracing::info!(key = %id, "activated a prepublished root key");
            Ok(())
        }
        Step::Rewrap(id) => rewrap(server, id).await,
        Step::EncryptCa(certificate) => encrypt_ca_key(server, certificate).await,
        Step::Reencrypt(id) => reencrypt(server, &id).await,
        Step::Delete(id) => {
            propose(server, KeyringChange::Delete { id: id.clone(), force: false }).await?;
            tracing::info!(key = %id, "garbage-collected an unused root key");
            Ok(())
        }
    }
}

/// Re-encrypts all variables of a key with the active key, in batches that keep log entries small.
async fn reencrypt(server: &Server, id: &KeyId) -> Result<(), KeyringError> {
    let key = server.root_keys().get(id).ok_or(KeyringError::Changed)?;
    let mut done = 0;
    loop {
        let state = server.view();
        let active = state.active_root_key().and_then(|key| server.root_keys().get(&key.id)).ok_or(KeyringError::Changed)?;
        let (mut batch, mut bytes, mut decrypt_error) = (Vec::new(), 0, None);
        for variable in state.variables().filter(|variable| variable.items.key == *id) {
            if bytes >= BATCH_BYTES {
                break;
            }
            let context = variable.key.context();
            // Skip a variable that cannot be decrypted, so that it does not hold up the others.
            let plaintext = match key.decrypt(&context, &variable.items) {
                Ok(plaintext) => plaintext,
                Err(error) => {
                    decrypt_error = Some(KeyringError::Decrypt(variable.key.to_string(), error));
                    continue;
                }
            };
            let reencrypted = Reencrypted {
                key: variable.key.clone(),
                modify_index: variable.modify_index,
                items: active.encrypt(&context, &plaintext)?,
            };
            bytes += reencrypted.items.bytes.len() + ROW_OVERHEAD_BYTES;
            batch.push(reencrypted);
        }
        if batch.is_empty() {
            tracing::info!(key = %id, by = %active.id(), variables = done, "re-encrypted variables with another root key");
            return decrypt_error.map_or(Ok(()), Err);
        }
        done += batch.len();
        server.propose(Command::Variable(Box::new(VariableChange::Reseal(batch)))).await?;
    }
}

async fn rewrap(server: &Server, id: KeyId) -> Result<(), KeyringError> {
    let (state, key) = (server.view(), server.root_keys().get(&id).ok_or(KeyringError::Changed)?);
    let row = state.root_key(&id).ok_or(KeyringError::Changed)?;
    let wraps: Vec<_> = keks(server)?.wrap(&key).await?.into_iter().filter(|wrap| !row.is_wrapped_by(&wrap.kek)).collect();
    let by = wraps.iter().map(|wrap| wrap.kek.as_str()).collect::<Vec<_>>().join(", ");
    propose(server, KeyringChange::Rewrap { id: id.clone(), modify_index: row.modify_index, wraps }).await?;
    tracing::info!(key = %id, by, "wrapped a root key with additional key-encryption keys");
    Ok(())
}

async fn encrypt_ca_key(server: &Server, certificate: Vec<u8>) -> Result<(), KeyringError> {
    let state = server.view();
    let active = state.active_root_key().and_then(|key| server.root_keys().get(&key.id)).ok_or(KeyringError::Changed)?;
    let ca = server.join_handler().and_then(|handler| handler.signers().find(&certificate)).ok_or(KeyringError::Changed)?;
    let key = active.encrypt(&ca_key_context(&certificate), ca.key())?;
    propose(server, KeyringChange::SealAuthority(EncryptedCa { certificate, key })).await?;
    tracing::info!(authority = %ca.fingerprint(), key = %active.id(), "encrypted a CA key with a root key");
    Ok(())
}
