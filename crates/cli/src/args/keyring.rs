//! `floe operator root keyring ...`

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum RootCommand {
    /// List, rotate and remove the root keys that encrypt variables and the CA key
    Keyring {
        #[command(subcommand)]
        command: KeyringCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyringCommand {
    /// List root keys, without key material
    List {
        /// Show full IDs, the key-encryption keys that wrap each key, and whether this server can decrypt it
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long, conflicts_with = "verbose")]
        json: bool,
    },
    /// Create a new root key
    Rotate(KeyringRotateArgs),
    /// Remove an inactive root key
    Remove {
        /// ID or ID prefix
        id: String,
        /// Remove the key even if data is encrypted with it; that data becomes unreadable
        #[arg(long)]
        force: bool,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct KeyringRotateArgs {
    /// Re-encrypt all existing data with the new key
    #[arg(long, conflicts_with = "prepublish")]
    pub(crate) full: bool,
    /// Activate the new key immediately (the default)
    #[arg(long, conflicts_with = "prepublish")]
    pub(crate) now: bool,
    /// Distribute the key now and activate it after this delay, such as 1h
    #[arg(long, value_name = "DURATION")]
    pub(crate) prepublish: Option<String>,
    /// Sign workload identities with this algorithm, also after later rotations
    #[arg(long, value_name = "ALGORITHM", value_parser = ["ES256", "RS256"])]
    pub(crate) signing_algorithm: Option<String>,
    /// Show the full ID and the key-encryption keys that wrap the key
    #[arg(long)]
    pub(crate) verbose: bool,
}
