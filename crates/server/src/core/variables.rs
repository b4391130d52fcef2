//! Encrypts the items of variables before they enter the Raft log, and decrypts them when they are read.

use super::{Server, failure::Failure, keyring::NO_KEK};
use floe_keyring::RootKey;
use floe_model::{
    KeyId, Sealed, StringMap, Variable, VariableKey,
    variable::{self, check_items},
};
use floe_state::{
    Command, State,
    command::{is_too_old, upgrade_advice},
    variables::VariableChange,
};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a request waits for the cluster's first root key, or for this server to decrypt a new one.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) async fn encrypt(server: &Server, key: &VariableKey, items: &StringMap) -> Result<Sealed, Failure> {
    let active = wait_for_key(server, |state| state.active_root_key().map(|active| active.id.clone())).await?;
    active.encrypt(&key.context(), &variable::pack(items)).map_err(Failure::internal)
}

/// Returns the decrypted root key that `find` selects, waiting if it may still be created or decrypted.
async fn wait_for_key(server: &Server, find: impl Fn(&State) -> Option<KeyId>) -> Result<Arc<RootKey>, Failure> {
    let deadline = Instant::now() + KEY_TIMEOUT;
    loop {
        let found = find(&server.view());
        if let Some(root) = found.as_ref().and_then(|id| server.root_keys().get(id)) {
            return Ok(root);
        }
        let decrypt_error = found.as_ref().and_then(|id| server.root_keys().undecryptable().remove(id));
        let (reason, is_final) = match (&found, decrypt_error) {
            (Some(id), Some(reason)) => (format!("root key {id} is required, but this server cannot decrypt it: {reason}"), true),
            (Some(id), None) => {
                let is_gone = server.view().root_key(id).is_none();
                let reason = if is_gone { "was removed" } else { "has not been decrypted yet: try again in a few seconds" };
                (format!("root key {id} is required, but {reason}"), is_gone)
            }
            (None, _) if server.keks().is_none() => {
                return Err(Failure::bad(format!("variables are stored encrypted, but encryption is unavailable: {NO_KEK}")));
            }
            (None, _) => ("the cluster has no root key yet: try again in a few seconds".to_owned(), false),
        };
        if is_final || Instant::now() >= deadline {
            // Keys are decrypted by a controller, and none runs at such a version.
            let version = server.view().cluster_version();
            let too_old = is_too_old(version).then(|| format!("the cluster runs version {version}: {}", upgrade_advice(version)));
            return Err(Failure::internal(too_old.unwrap_or(reason)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a variable's decrypted items, or the reason why this server cannot decrypt them.
pub async fn read_items(server: &Server, row: &Variable) -> Result<StringMap, String> {
    let root = wait_for_key(server, |_| Some(row.items.key.clone())).await.map_err(Failure::into_message)?;
    let plaintext = root.decrypt(&row.key.context(), &row.items).map_err(|error| format!("variable {}: {error}", row.key))?;
    variable::unpack(&plaintext).ok_or_else(|| format!("variable {}: its content is corrupt", row.key))
}

/// Writes a variable on the server's own behalf, if its index is still `check_index`.
pub async fn store_items(server: &Server, key: VariableKey, items: &StringMap, check_index: u64) -> Result<(), String> {
    check_items(items).map_err(|error| error.to_string())?;
    let items = encrypt(server, &key, items).await.map_err(Failure::into_message)?;
    let change = VariableChange::Put { key, items, check_index: Some(check_index) };
    server.propose(Command::Variable(Box::new(change))).await.map(drop).map_err(|error| error.to_string())
}
