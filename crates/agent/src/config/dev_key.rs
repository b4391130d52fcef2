//! The key-encryption key that `-dev` and `floe up` generate in a persistent data directory, so that variables work with no `keyring` block.
//!
//! It is stored beside the data that it encrypts, so it protects snapshots but not the disk. Only development mode creates it.

use anyhow::Context;
use floe_keyring::{KekConfig, Keks, Provider};
use std::path::Path;

const FILE_NAME: &str = "dev-keyring.key";

/// Generates the key unless it exists.
pub(super) fn create(data_dir: &Path) -> anyhow::Result<()> {
    let path = data_dir.join(FILE_NAME);
    if path.exists() {
        return Ok(());
    }
    let key = floe_keyring::generate_key_file().context("generate the development key")?;
    crate::files::write_atomic(&path, key.as_bytes(), false)
}

/// Opens the configured keys and the development key, if there is one. When keys are configured, the development key is used only to
/// decrypt, so that variables survive the move to a real key.
pub(super) fn open_with(configured: &[KekConfig], data_dir: &Path) -> anyhow::Result<Option<Keks>> {
    // This refuses configured keys inside the data directory.
    let keks = Keks::load(configured.to_vec(), Some(data_dir))?;
    let path = data_dir.join(FILE_NAME);
    if !path.exists() {
        return Ok((!configured.is_empty()).then_some(keks));
    }
    let dev_key = KekConfig { active: configured.is_empty(), provider: Provider::File { path } };
    Ok(Some(Keks::load([configured, &[dev_key]].concat(), None)?))
}
