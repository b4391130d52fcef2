//! Reads the secret file of a declared object on a server.

use crate::files::read_bounded;
use anyhow::{Context, anyhow, ensure};
use floe_model::{StringMap, Timestamp, variable::MAX_ITEMS_BYTES};
use std::path::Path;
use zeroize::Zeroizing;

/// The value in a secret file. As with `floe var set KEY=-`, a last line break is no part of it. Errors never quote the file.
fn value_of(bytes: &[u8]) -> anyhow::Result<Zeroizing<String>> {
    let text = std::str::from_utf8(bytes).map_err(|_| anyhow!("is not UTF-8 text: encode it, for example with base64"))?;
    ensure!(!text.trim().is_empty(), "is missing or empty");
    Ok(Zeroizing::new(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text).to_owned()))
}

/// Root reads the file itself. A unit has a copy, which is empty if the file is missing.
pub(super) fn read(file: &Path, credentials: &StringMap) -> anyhow::Result<Zeroizing<String>> {
    let copy = std::env::var_os("CREDENTIALS_DIRECTORY").zip(credentials.get(&*file.to_string_lossy()));
    let source = copy.map_or_else(|| file.to_owned(), |(directory, name)| Path::new(&directory).join(name));
    let context = || format!("the secret file {}", file.display());
    let bytes = Zeroizing::new(read_bounded(&source, MAX_ITEMS_BYTES).with_context(context)?);
    value_of(&bytes).map_err(|error| anyhow!("{} {error}", context()))
}

/// When a secret reached this server. agenix and sops-nix write theirs again at each boot, so those are as old as the generation.
pub(super) fn arrival(file: &Path, deploy_time: Option<Timestamp>) -> Option<Timestamp> {
    let modified = || file.metadata().ok()?.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().try_into().ok();
    if file.starts_with("/run") { deploy_time } else { modified().map(Timestamp).or(deploy_time) }
}
