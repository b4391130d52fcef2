//! Variables: commands, refusals and queries.
//!
//! The proposer encrypts the items with a root key, so the log, snapshots and state never hold them in plaintext.

use crate::State;
use floe_model::{KeyId, Sealed, Variable, VariableKey};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of variables.
pub const MAX_VARIABLES: usize = 65_536;
/// The maximum encrypted size of one variable. It covers the worst-case JSON encoding of [`floe_model::variable::MAX_ITEMS_BYTES`].
pub const MAX_ENCRYPTED_BYTES: usize = 512 << 10;
/// The maximum encrypted size of all variables together: 256 MiB. Every server holds them in memory.
pub const MAX_TOTAL_ENCRYPTED_BYTES: u64 = 256 << 20;

/// See [`crate::Command::Variable`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VariableChange {
    /// Creates or replaces a variable.
    Put {
        /// The variable.
        key: VariableKey,
        /// The items, encrypted with [`VariableKey::context`] as associated data.
        items: Sealed,
        /// Refuse unless the variable has this modify index. Zero means that it must not exist.
        check_index: Option<u64>,
    },
    /// Deletes a variable. Succeeds if it does not exist.
    Delete {
        /// The variable.
        key: VariableKey,
        /// As in [`VariableChange::Put`].
        check_index: Option<u64>,
    },
    /// Stores items that were re-encrypted with another root key. Variables that changed in the meantime are skipped.
    Reseal(Vec<Reencrypted>),
}

/// A re-encrypted variable. See [`VariableChange::Reseal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reencrypted {
    /// The variable.
    pub key: VariableKey,
    /// The modify index that the proposer saw.
    pub modify_index: u64,
    /// The re-encrypted items.
    pub items: Sealed,
}

impl VariableChange {
    /// The command name for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            VariableChange::Put { .. } => "put-variable",
            VariableChange::Delete { .. } => "delete-variable",
            VariableChange::Reseal(_) => "reseal-variables",
        }
    }
}

/// Why a variable was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum VariableRefusal {
    /// The variable was modified concurrently.
    #[error("{}", conflict(*.wanted, *.found))]
    Conflict {
        /// The index that the caller expected.
        wanted: u64,
        /// The variable's actual index; zero if it does not exist.
        found: u64,
    },
    /// The root key that encrypted the items does not exist.
    #[error("root key {0}, which encrypted the variable, no longer exists: try again")]
    NoSuchKey(KeyId),
    /// The variable exceeds [`MAX_ENCRYPTED_BYTES`].
    #[error("the encrypted variable has {0} bytes, and at most {MAX_ENCRYPTED_BYTES} are allowed")]
    Large(usize),
    /// Variable storage is at its count or size limit.
    #[error(
        "variable storage is full: the limits are {MAX_VARIABLES} variables and {MAX_TOTAL_ENCRYPTED_BYTES} bytes in total; purge some (floe \
         var purge)"
    )]
    NoRoom,
    /// Another caller holds the variable's lock.
    #[error("the variable is locked")]
    Locked,
    /// The caller does not hold the variable's lock.
    #[error("the lock with this ID is not held: it has expired or was released")]
    NotHeld,
}

fn conflict(wanted: u64, found: u64) -> String {
    match (wanted, found) {
        (0, found) => format!("the variable already exists, with modify index {found}"),
        (wanted, 0) => format!("the variable does not exist, and modify index {wanted} was expected"),
        (wanted, found) => format!("the variable was changed: its modify index is {found}, and {wanted} was expected"),
    }
}

impl State {
    /// The variable, if it exists.
    pub fn variable(&self, key: &VariableKey) -> Option<&Arc<Variable>> {
        self.variables.get(key)
    }

    /// The number of variables encrypted with a root key.
    pub fn variables_encrypted_with(&self, id: &KeyId) -> usize {
        self.derived.variable_count(id)
    }

    /// The variables of one namespace whose paths start with a prefix. Reads no other rows.
    pub fn variables_with_prefix(&self, prefix: VariableKey) -> impl Iterator<Item = &Arc<Variable>> {
        let rows = self.variables.range(prefix.clone()..).map(|(_, row)| row);
        rows.take_while(move |row| row.key.namespace == prefix.namespace && row.key.path.starts_with(&prefix.path))
    }

    /// All variables in order of namespace and path.
    pub fn variables(&self) -> impl Iterator<Item = &Arc<Variable>> {
        self.variables.values()
    }
}
