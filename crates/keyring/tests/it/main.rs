//! Tests of floe-keyring's public API: encryption, key wrapping, every provider and its failures, and vectors from other implementations.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, missing_docs)]

mod age;
mod encryption;
mod files;
mod transit;
mod vault;

use floe_keyring::{KekConfig, KekError, Keks, KeyId, Provider, RootKey, Wrapped};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

/// ID of the root key in the test vectors.
const VECTOR_ID: &str = "6f1c2a34-5b6d-4e7f-8a90-b1c2d3e4f506";
/// The context and plaintext that the test vectors' root key encrypted.
const VECTOR_CONTEXT: &[u8] = b"nomad/jobs/web@default";
const VECTOR_PLAINTEXT: &[u8] = b"correct horse";
const IDENTITY: &str = include_str!("../vectors/identity.txt");
const RECIPIENT: &str = "age1q4vxl269648qlxghwe30z4ehkh4xtz8wtccvdthh9nvudt7mrcds4rjae0";

/// Writes a file with the given mode.
fn write(dir: &TempDir, name: &str, bytes: impl AsRef<[u8]>, mode: u32) -> PathBuf {
    let path = dir.path().join(name);
    fs::write(&path, bytes).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path
}

/// The key-encryption key of the test vectors: the bytes 0 to 31.
fn vector_kek() -> Vec<u8> {
    (0..32).collect()
}

fn hex(text: &str) -> Vec<u8> {
    let text = text.trim().as_bytes();
    text.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

fn file_config(path: &Path) -> KekConfig {
    KekConfig { active: true, provider: Provider::File { path: path.to_owned() } }
}

fn age_config(recipients: &[&str], identity_file: Option<&Path>) -> KekConfig {
    let recipients = recipients.iter().map(ToString::to_string).collect();
    KekConfig { active: true, provider: Provider::Age { recipients, identity_file: identity_file.map(Path::to_owned) } }
}

fn inactive(config: KekConfig) -> KekConfig {
    KekConfig { active: false, ..config }
}

/// The error message from loading one invalid key configuration.
fn load_error(config: KekConfig) -> String {
    Keks::load(vec![config], None).unwrap_err().to_string()
}

/// Whether both are the same key: one decrypts what the other encrypted.
fn same_key(one: &RootKey, other: &RootKey) -> bool {
    other.decrypt(b"c", &one.encrypt(b"c", b"p").unwrap()).is_ok_and(|plaintext| plaintext.as_slice() == b"p")
}

/// The KEK ID, reason and transient flag of each failed unwrap.
async fn unwrap_failures(keks: &Keks, id: &KeyId, wraps: &[Wrapped]) -> Vec<(String, String, bool)> {
    match keks.unwrap(id, wraps).await.unwrap_err() {
        KekError::Unwrap { failures, .. } => failures.into_iter().map(|f| (f.kek, f.reason, f.transient)).collect(),
        other => panic!("{other}"),
    }
}
