//! Detects missing secret files among the unit's systemd credentials. systemd would fail without naming the missing file, so the NixOS
//! module substitutes a placeholder credential that contains the file's path.

use crate::files;
use anyhow::{Context, ensure};
use std::{fs, path::Path};

/// The prefix of a placeholder credential. The path of the missing file follows it.
const PLACEHOLDER_PREFIX: &str = "floe-missing-secret ";
const MAX_PLACEHOLDER_BYTES: usize = 4096;

/// Fails if a credential in the directory is a placeholder.
pub(crate) fn check_no_placeholders(directory: &Path) -> anyhow::Result<()> {
    let entries = fs::read_dir(directory).with_context(|| format!("list the credentials in {}", directory.display()))?;
    // An unreadable credential is reported by the code that uses it.
    let contents = entries.flatten().filter_map(|entry| files::read_bounded(&entry.path(), MAX_PLACEHOLDER_BYTES).ok());
    let missing_path = |bytes: Vec<u8>| {
        Some(String::from_utf8_lossy(zeroize::Zeroizing::new(bytes).strip_prefix(PLACEHOLDER_PREFIX.as_bytes())?).into_owned())
    };
    let missing: std::collections::BTreeSet<String> = contents.filter_map(missing_path).collect();
    ensure!(missing.is_empty(), "waiting for the secret file {}", Vec::from_iter(missing).join(" and "));
    Ok(())
}
