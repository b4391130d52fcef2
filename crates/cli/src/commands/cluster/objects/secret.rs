//! Reads the secret file of a declared object on a server.

use crate::files::read_text;
use anyhow::{Context, ensure};
use floe_model::{StringMap, Timestamp, variable::MAX_ITEMS_BYTES};
use std::path::Path;
use zeroize::Zeroizing;

/// The value in a secret file. As with `floe var set KEY=-`, a byte order mark and a last line break are no part of it. Errors never quote
/// the file.
fn value_of(source: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = Zeroizing::new(read_text(source, MAX_ITEMS_BYTES)?);
    ensure!(!text.trim().is_empty(), "it is missing or empty");
    Ok(Zeroizing::new(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text).to_owned()))
}

/// Root reads the file itself. A unit has a copy, which is empty if the file is missing.
pub(super) fn read(file: &Path, credentials: &StringMap) -> anyhow::Result<Zeroizing<String>> {
    let copy = std::env::var_os("CREDENTIALS_DIRECTORY").zip(credentials.get(&*file.to_string_lossy()));
    let source = copy.map_or_else(|| file.to_owned(), |(directory, name)| Path::new(&directory).join(name));
    value_of(&source).with_context(|| format!("the secret file {}", file.display()))
}

/// When a secret reached this server. agenix and sops-nix write theirs again at each boot, so those are as old as the generation.
pub(super) fn arrival(file: &Path, deploy_time: Option<Timestamp>) -> Option<Timestamp> {
    let modified = || file.metadata().ok()?.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().try_into().ok();
    if file.starts_with("/run") { deploy_time } else { modified().map(Timestamp).or(deploy_time) }
}
