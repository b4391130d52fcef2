//! Root key maintenance on the leader, as decided by [`floe_control::keyring`].

use super::{NO_KEK, TRY_AGAIN};
use crate::{Server, server::ServerError};
use floe_control::keyring::{Holdings, Step, steps, without_signing_key};
use floe_keyring::{KekError, Keks, OpenError, RootKey, SealError};
use floe_model::keyring::KeyId;
use floe_state::{
    Command,
    keyring::{Activation, KeyringChange, NewKey, SealedAuthority, authority_context},
    variables::{Resealed, VariableChange},
};
use std::sync::Arc;
use tokio::time::Instant;

/// Approximate size limit of a log entry of re-encrypted variables.
const RESEAL_BYTES: usize = 256 << 10;
/// Estimated overhead per variable, in addition to its encrypted items.
const RESEAL_ROW_BYTES: usize = 256;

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
    Seal(#[from] SealError),
    /// A variable could not be decrypted.
    #[error("variable {0}: {1}; write it again, or purge it (floe var purge)")]
    Open(String, OpenError),
    /// The change was not committed.
    #[error(transparent)]
    Propose(#[from] ServerError),
    /// Generating a signing key failed.
    #[error(transparent)]
    Sign(#[from] floe_keyring::jwt::SignError),
    /// A required key is no longer available. The next poll tries again.
    #[error("root keys changed concurrently")]
    Changed,
}

/// Returns this server's key-encryption keys, if any of them can wrap.
fn keks(server: &Server) -> Result<Arc<Keks>, KeyringError> {
    server.keks().filter(|keks| !keks.ids().is_empty()).ok_or(KeyringError::NoKek)
}

/// Creates a root key, wrapped with all of this server's key-encryption keys. Returns its ID and the index of the change.
pub(crate) async fn make(server: &Server, activation: Activation) -> Result<(KeyId, u64), KeyringError> {
    let keks = keks(server)?;
    let after = server.view().active_root_key().map(|key| key.id.clone());
    let key = RootKey::generate()?;
    let (id, wraps) = (key.id().clone(), keks.wrap(&key).await?);
    let put = KeyringChange::Put(NewKey { id: id.clone(), wraps, after, activation });
    let index = propose(server, put).await?;
    tracing::info!(key = %id, ?activation, "created a root key");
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
        propose(server, KeyringChange::AddSigningKey(root.generate_signing_key()?)).await?;
    }
    Ok(())
}

async fn propose(server: &Server, change: KeyringChange) -> Result<u64, KeyringError> {
    Ok(server.propose(Command::Keyring(Box::new(change))).await?.0)
}

/// Maintenance state. It is kept across leadership changes, so that the same error is not logged twice.
#[derive(Debug, Default)]
pub(super) struct Leader {
    said: String,
    /// The time of the last failure.
    failed: Option<Instant>,
}

impl Leader {
    /// Runs the steps that are due. Backs off after a failure, so that key providers are not flooded with wrap requests.
    pub(super) async fn look(&mut self, server: &Server) {
        let state = server.view();
        let probe = Command::Keyring(Box::new(KeyringChange::Publish { id: KeyId::default() }));
        if state.cluster_version() < probe.since() || self.failed.is_some_and(|at| at.elapsed() < TRY_AGAIN) {
            return;
        }
        let wrapping = keks(server).map(|keks| keks.ids()).unwrap_or_default();
        let signers = server.door().map(|door| door.signers().all()).unwrap_or_default();
        let authorities: Vec<Vec<u8>> = signers.iter().map(|authority| authority.certificate().to_vec()).collect();
        let opened = server.root_keys().ids();
        let has = Holdings { keks: &wrapping, opened: &opened, authorities: &authorities };
        let mut failed = String::new();
        for step in steps(&state, &has, server.consensus().now(), server.config().keyring) {
            if let Err(error) = carry_out(server, step).await {
                failed = error.to_string();
                self.note_failure(&failed);
            }
        }
        if let Err(error) = add_signing_keys(server).await {
            failed = error.to_string();
            self.note_failure(&failed);
        }
        self.said = failed;
    }

    fn note_failure(&mut self, error: &str) {
        self.failed = Some(Instant::now());
        if error != self.said {
            tracing::warn!(error, "root key maintenance failed; retrying");
        }
    }
}

async fn carry_out(server: &Server, step: Step) -> Result<(), KeyringError> {
    match step {
        Step::Make(activation) => make(server, activation).await.map(drop),
        Step::Publish(id) => {
            propose(server, KeyringChange::Publish { id: id.clone() }).await?;
            tracing::info!(key = %id, "activated a prepublished root key");
            Ok(())
        }
        Step::Rewrap(id) => rewrap(server, id).await,
        Step::Seal(certificate) => seal(server, certificate).await,
        Step::Reseal(id) => reseal(server, &id).await,
        Step::Forget(id) => {
            propose(server, KeyringChange::Delete { id: id.clone(), force: false }).await?;
            tracing::info!(key = %id, "garbage-collected an unused root key");
            Ok(())
        }
    }
}

/// Re-encrypts all variables of a key with the active key, in batches that keep log entries small.
async fn reseal(server: &Server, id: &KeyId) -> Result<(), KeyringError> {
    let key = server.root_keys().get(id).ok_or(KeyringError::Changed)?;
    let mut done = 0;
    loop {
        let state = server.view();
        let active = state.active_root_key().and_then(|key| server.root_keys().get(&key.id)).ok_or(KeyringError::Changed)?;
        let (mut batch, mut bytes, mut damaged) = (Vec::new(), 0, None);
        for variable in state.variables().filter(|variable| variable.items.key == *id) {
            if bytes >= RESEAL_BYTES {
                break;
            }
            let context = variable.key.context();
            // A variable that cannot be decrypted must not hold up the others.
            let plain = match key.open(&context, &variable.items) {
                Ok(plain) => plain,
                Err(error) => {
                    damaged = Some(KeyringError::Open(variable.key.to_string(), error));
                    continue;
                }
            };
            let resealed =
                Resealed { key: variable.key.clone(), modify_index: variable.modify_index, items: active.seal(&context, &plain)? };
            bytes += resealed.items.bytes.len() + RESEAL_ROW_BYTES;
            batch.push(resealed);
        }
        if batch.is_empty() {
            tracing::info!(key = %id, by = %active.id(), variables = done, "re-encrypted variables with another root key");
            return damaged.map_or(Ok(()), Err);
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

async fn seal(server: &Server, certificate: Vec<u8>) -> Result<(), KeyringError> {
    let state = server.view();
    let active = state.active_root_key().and_then(|key| server.root_keys().get(&key.id)).ok_or(KeyringError::Changed)?;
    let authority = server.door().and_then(|door| door.signers().find(&certificate)).ok_or(KeyringError::Changed)?;
    let key = active.seal(&authority_context(&certificate), authority.key())?;
    propose(server, KeyringChange::SealAuthority(SealedAuthority { certificate, key })).await?;
    tracing::info!(authority = %authority.fingerprint(), key = %active.id(), "encrypted a CA key with a root key");
    Ok(())
}
