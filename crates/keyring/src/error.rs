//! Error types, with actionable messages. No message contains any part of a key or token.

use floe_model::keyring::KeyId;

/// An encryption failure.
#[derive(Debug, thiserror::Error)]
pub enum EncryptError {
    /// The kernel's random number generator failed.
    #[error("generate random numbers for a key")]
    Random(#[from] getrandom::Error),
    /// The plaintext exceeds the size limit.
    #[error("at most {} bytes can be encrypted at once", crate::root::MAX_PLAINTEXT_BYTES)]
    TooLarge,
}

/// A decryption failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The ciphertext names another root key.
    #[error("encrypted with root key {encrypted_with}, not {key}")]
    WrongKey {
        /// The key that the ciphertext names.
        encrypted_with: KeyId,
        /// The key used for the attempt.
        key: KeyId,
    },
    /// The ciphertext was not encrypted with this key and context, or was modified.
    #[error("not encrypted with root key {0} for this purpose, or modified since")]
    AuthFailed(KeyId),
}

/// Why a key-encryption key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KekError {
    /// The configuration is invalid, or the key cannot be loaded.
    #[error("{label}: {reason}")]
    Unusable {
        /// The key-encryption key or file concerned.
        label: String,
        /// What is wrong, and how to fix it.
        reason: String,
    },
    /// Two `keyring` configuration blocks specify the same key.
    #[error("{label}: the same key-encryption key as {other}: leave one of them out")]
    Duplicate {
        /// The later block.
        label: String,
        /// The earlier block.
        other: String,
    },
    /// No key-encryption key is active.
    #[error("no key-encryption key is active: configure one (keyring \"file\", \"credential\", \"age\" or \"transit\") on every server")]
    NoneActive,
    /// An active key failed to wrap. Wrapping is all or nothing, so no wrapped keys are returned.
    #[error("wrap root key {key} with {kek}: {reason}")]
    Wrap {
        /// The root key.
        key: KeyId,
        /// The key-encryption key.
        kek: String,
        /// The cause.
        reason: String,
        /// Whether a later retry may succeed.
        transient: bool,
    },
    /// No wrapped copy could be unwrapped.
    #[error("{}", describe(key, failures))]
    Unwrap {
        /// The root key.
        key: KeyId,
        /// The failure for each wrapped copy.
        failures: Vec<UnwrapFailure>,
    },
}

/// Why one wrapped copy could not be unwrapped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kek}: {reason}")]
pub struct UnwrapFailure {
    /// The key-encryption key that wrapped it.
    pub kek: String,
    /// The cause.
    pub reason: String,
    /// Whether a later retry may succeed.
    pub transient: bool,
}

impl KekError {
    /// Whether a retry may succeed without a local change, for example when Vault is sealed or unreachable.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unusable { .. } | Self::Duplicate { .. } | Self::NoneActive => false,
            Self::Wrap { transient, .. } => *transient,
            Self::Unwrap { failures, .. } => failures.iter().any(|failure| failure.transient),
        }
    }
}

fn describe(key: &KeyId, failures: &[UnwrapFailure]) -> String {
    if failures.is_empty() {
        return format!(
            "root key {key} has no wrapped copy: it was redacted or never stored; restore a snapshot that has it, or remove the key and \
             the data it encrypted"
        );
    }
    let failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
    format!(
        "no key-encryption key of this agent decrypts root key {key}; configure one of these with a keyring block ({})",
        failures.join("; ")
    )
}
