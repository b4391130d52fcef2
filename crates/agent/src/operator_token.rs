//! The token that authenticates local root to the agent: `/run/floe/tokens/PORT`, readable only by root and the agent. Each agent writes a
//! new token after binding the port, so a process that held the port in between and captured the old token gains nothing.

use crate::files::write_atomic;
use anyhow::Context;
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt, path::Path};
use uuid::Uuid;

/// Generates and writes the token for the agent on `port`. If the file cannot be written, root needs an ACL token like any other user.
pub(super) fn token(port: u16) -> String {
    let path = floe_api::operator_token_file(port);
    let token = Uuid::new_v4().to_string();
    if let Err(error) = write(&path, &token) {
        tracing::warn!(error = format!("{error:#}"), "failed to write the agent's local token; root on this machine needs an ACL token");
    }
    token
}

/// Removes the token left by an earlier agent that had ACLs enabled.
pub(super) fn remove(port: u16) {
    let path = floe_api::operator_token_file(port);
    if let Err(error) = floe_os::remove_file(&path) {
        tracing::debug!(%error, path = %path.display(), "failed to remove the old local token");
    }
}

fn write(path: &Path, token: &str) -> anyhow::Result<()> {
    let dir = path.parent().context("a token's file is in a folder")?;
    // Other users must be able to traverse /run/floe.
    if let Some(parent) = dir.parent() {
        DirBuilder::new().recursive(true).mode(0o711).create(parent).with_context(|| format!("make {}", parent.display()))?;
    }
    floe_os::create_private_dir(dir).with_context(|| format!("make {}", dir.display()))?;
    write_atomic(path, token.as_bytes(), true)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt};

    #[test]
    fn token_file_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens/4646");
        for token in ["one", "another"] {
            write(&path, token).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), token);
        }
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&dir.path().join("tokens"))), (0o600, 0o700));
    }
}
