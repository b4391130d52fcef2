//! Root keys, which encrypt the cluster's secrets, and the key-encryption keys (KEKs) that wrap them for storage in the Raft log.
//!
//! | module | holds |
//! |---|---|
//! | [`root`] | [`RootKey`]: encryption and decryption |
//! | [`keks`] | [`Keks`]: an agent's key-encryption keys, which wrap and unwrap root keys |
//! | [`jwt`] | Signs and verifies workload identities |
//! | [`config`] | [`KekConfig`]: the configuration of a key-encryption key |
//!
//! Invariants:
//! - Keys are zeroed on drop, and are never printed, logged or written anywhere.
//! - Every ciphertext and wrapped key names the key that decrypts it. Decryption fails with any other key or context.
//! - This crate does not know what it encrypts or where wrapped keys are stored. It spawns no tasks, and uses no clock except for Vault
//!   call timeouts.
#![forbid(unsafe_code)]

mod age;
mod cipher;
pub mod config;
mod error;
pub mod jwt;
pub mod keks;
mod payload;
pub mod root;
mod symmetric;
mod transit;

pub use config::{KekConfig, Provider, Transit};
pub use error::{DecryptError, EncryptError, KekError, UnwrapFailure};
pub use floe_model::keyring::{KeyId, Sealed, Wrapped};
pub use keks::Keks;
pub use root::RootKey;
pub use symmetric::{KeyFileError, generate_key_file};

/// The public key of an X25519 key, such as one of WireGuard.
pub fn x25519_public_key(secret: &[u8; 32]) -> [u8; 32] {
    x25519_dalek::x25519(*secret, x25519_dalek::X25519_BASEPOINT_BYTES)
}
