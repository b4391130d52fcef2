//! Root key maintenance on the leader, as decided by [`floe_control::keyring`].

use super::{Controller, Next, Pass, idle_unless};
use crate::core::{
    Server,
    keyring::{
        POLL_INTERVAL, RETRY_INTERVAL,
        create::{KeyringError, add_signing_keys, create_root_key, keks, propose},
    },
};
use floe_control::keyring::{LocalKeys, Step, steps};
use floe_errors::Backoff;
use floe_model::keyring::KeyId;
use floe_state::{
    Command,
    keyring::{EncryptedCa, KeyringChange, ca_key_context},
    variables::{Reencrypted, VariableChange},
};
use std::time::Duration;

/// Approximate size limit of a log entry of re-encrypted variables.
const BATCH_BYTES: usize = 256 << 10;
/// Estimated overhead per variable, in addition to its encrypted items.
const ROW_OVERHEAD_BYTES: usize = 256;

pub(crate) struct Maintainer;

impl Controller for Maintainer {
    type Context = Server;
    const NAME: &str = "keyring";
    const PERIOD: Duration = POLL_INTERVAL;
    /// Long, so that key providers are not flooded with wrap requests.
    const BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL, RETRY_INTERVAL);

    async fn pass(&mut self, server: &Server) -> Pass {
        let state = server.view();
        if !server.root_keys().has_attempted(&state) {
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
