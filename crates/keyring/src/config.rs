//! [`KekConfig`]: the configuration of a key-encryption key. Holds paths and names, never key material.

use std::{fmt, path::PathBuf};

/// One key-encryption key of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KekConfig {
    /// Whether it wraps root keys. An inactive key only unwraps existing ones, for example during migration to its successor.
    pub active: bool,
    /// Where the key comes from.
    pub provider: Provider,
}

/// The source of a key-encryption key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Provider {
    /// A file of 32 random bytes, readable only by its owner.
    File {
        /// Path of the key file.
        path: PathBuf,
    },
    /// The same key format, as a systemd credential (`LoadCredential`, `LoadCredentialEncrypted`).
    Credential {
        /// The credential's name.
        name: String,
        /// The value of `CREDENTIALS_DIRECTORY`; `None` if the unit has no credentials.
        directory: Option<PathBuf>,
    },
    /// The age file format, with X25519 keys.
    Age {
        /// The public keys to wrap for (`age1...`).
        recipients: Vec<String>,
        /// A file with one or more `AGE-SECRET-KEY-1...` lines, for unwrapping. Without it, the wrapped keys serve only for recovery.
        identity_file: Option<PathBuf>,
    },
    /// The transit engine of Vault or OpenBao, which never reveals the key.
    Transit(Transit),
}

/// Connection settings for a transit engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transit {
    /// `https://HOST:PORT`; `http` on loopback only.
    pub address: String,
    /// A file that holds the token; read again when it changes.
    pub token_file: PathBuf,
    /// The engine's mount path.
    pub mount_path: String,
    /// The key's name in the engine.
    pub key_name: String,
    /// The Vault namespace, if any.
    pub namespace: Option<String>,
    /// PEM file of trusted CAs. `None` uses the system trust store.
    pub ca_cert: Option<PathBuf>,
    /// The client certificate and the server name to verify.
    pub tls: floe_https::TlsOptions,
}

/// Formats the provider like its configuration block.
impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path } => write!(f, "keyring \"file\" {}", path.display()),
            Self::Credential { name, .. } => write!(f, "keyring \"credential\" {name:?}"),
            Self::Age { .. } => f.write_str("keyring \"age\""),
            Self::Transit(transit) => write!(f, "keyring \"transit\" {}/{}", transit.mount_path, transit.key_name),
        }
    }
}
