//! Root key endpoints: list, rotate and remove. Responses never contain key material.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::keyring::{self, KeyringError, NO_KEK};
use floe_api::types::{KeyringRotateResponse, RootKeyMeta};
use floe_model::{
    Nanos, Timestamp,
    keyring::{KeyId, SigningAlgorithm},
};
use floe_state::{
    Command, State, Topic,
    keyring::{Activation, KeyState, KeyringChange, WrappedKey},
};

/// The encryption algorithm. Each message is encrypted with its own key, derived from the root key.
const ALGORITHM: &str = "chacha20-poly1305";
/// Maximum prepublication time. While a prepublished key waits, the leader does not rotate automatically.
pub(super) const MAX_PREPUBLISHED: Nanos = Nanos::from_hours(365 * 24);

/// Lists the root keys, oldest first.
pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let (state, meta) = ctx.state_after(vec![Topic::Index], State::index).await?;
    let server = ctx.server()?;
    if state.root_keys().next().is_none() && server.keks().is_none() {
        return Err(Failure::bad(NO_KEK));
    }
    let undecryptable = server.root_keys().undecryptable();
    let mut keys: Vec<RootKeyMeta> = state.root_keys().map(|key| key_meta(&state, key, undecryptable.get(&key.id))).collect();
    keys.sort_by_key(|key| key.create_index);
    Reply::read(&keys, meta)
}

fn key_meta(state: &State, key: &WrappedKey, decrypt_error: Option<&String>) -> RootKeyMeta {
    let publish_time = if let KeyState::Prepublished { publish } = key.state { publish.0 } else { 0 };
    RootKeyMeta {
        key_id: key.id.to_string(),
        algorithm: ALGORITHM.to_owned(),
        signing_algorithm: key.signing.as_ref().map(|signing| signing.algorithm.to_string()).unwrap_or_default(),
        state: key.state.name().to_owned(),
        create_time: key.create_time.0,
        publish_time,
        create_index: key.create_index,
        modify_index: key.modify_index,
        wrapped_by: key.wraps.iter().map(|wrap| wrap.kek.clone()).collect(),
        sealed: state.count_encrypted_with(&key.id) as u64,
        closed: decrypt_error.cloned().unwrap_or_default(),
    }
}

/// Creates a new root key.
pub(super) async fn rotate(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let activation = activation(ctx)?;
    // Catch up first, so that this server's view of the active key is current.
    let read_failed = |e: floe_consensus::ReadError| Failure::internal(e);
    server.consensus().linearizable().await.map_err(read_failed)?;
    let chosen = signing_algorithm(ctx)?;
    if activation == Activation::Full {
        // Delete prepublished keys: they are as exposed as the keys that a full rotation retires, and would become active later.
        let is_prepublished = |key: &&std::sync::Arc<WrappedKey>| matches!(key.state, KeyState::Prepublished { .. });
        let ids: Vec<KeyId> = server.view().root_keys().filter(is_prepublished).map(|key| key.id.clone()).collect();
        for id in ids {
            server.propose(Command::Keyring(Box::new(KeyringChange::Delete { id, force: false }))).await?;
        }
    }
    let (id, index) = keyring::create_root_key(server, activation, chosen).await.map_err(failure)?;
    let state = server.view();
    let key = state.root_key(&id).ok_or_else(|| Failure::not_found("root key"))?;
    Reply::written(&KeyringRotateResponse { key: key_meta(&state, key, None) }, index)
}

fn signing_algorithm(ctx: &Ctx) -> Result<Option<SigningAlgorithm>, Failure> {
    let Some(name) = ctx.query.get("signing_algorithm").filter(|name| !name.is_empty()) else { return Ok(None) };
    let algorithm = name.parse::<SigningAlgorithm>().map_err(|error| Failure::bad(format!("signing_algorithm: {error}")))?;
    Ok(Some(algorithm))
}

fn activation(ctx: &Ctx) -> Result<Activation, Failure> {
    let full = ctx.query.flag("full").map_err(Failure::bad)?;
    if let Some(other) = ctx.query.get("algo").filter(|algo| !algo.is_empty() && *algo != ALGORITHM) {
        return Err(Failure::bad(format!("not supported yet: algo {other:?}; root keys use {ALGORITHM}")));
    }
    let at = ctx.query.number("publish_time").map_err(Failure::bad)?.filter(|at| *at > 0);
    let Some(at) = at else { return Ok(if full { Activation::Full } else { Activation::Now }) };
    if full {
        return Err(Failure::bad("full (re-encrypt now) and publish_time (activate later) are mutually exclusive: choose one"));
    }
    let (at, now) = (Timestamp(i64::try_from(at).unwrap_or(i64::MAX)), ctx.server()?.now());
    if at <= now || at > now.plus(MAX_PREPUBLISHED) {
        return Err(Failure::bad(format!(
            "publish_time must be in the future, and at most {MAX_PREPUBLISHED} from now (nanoseconds since 1970)"
        )));
    }
    Ok(Activation::At(at))
}

/// Deletes a root key.
pub(super) async fn remove(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let force = ctx.query.flag("force").map_err(Failure::bad)?;
    let (id, state) = (KeyId::new(id), ctx.server()?.view());
    let retired = state.root_key(&id).filter(|key| !force && key.state != KeyState::Active && state.count_encrypted_with(&id) == 0);
    if let Some(alloc) = retired.and_then(|key| super::page::run_blocking(|| state.token_holder(key))) {
        return Err(Failure::bad(format!(
            "root key {id} may have signed the workload identity of allocation {}: stop it first, or revoke such tokens with -force",
            alloc.id
        )));
    }
    let change = KeyringChange::Delete { id, force };
    let (index, _) = ctx.server()?.propose(Command::Keyring(Box::new(change))).await?;
    Reply::written(&serde_json::Value::Null, index)
}

fn failure(error: KeyringError) -> Failure {
    match error {
        KeyringError::Propose(error) => error.into(),
        KeyringError::NoKek => Failure::bad(error),
        other => Failure::internal(other),
    }
}
