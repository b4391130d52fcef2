//! Derives the key for which a host's secrets are encrypted from its SSH host key, which an installation keeps.

use anyhow::{Context, ensure};
use floe_inventory::SecretDelivery;
use std::{
    io::{ErrorKind, Seek, Write},
    process::Command,
};

/// `None` without encryption, without a host key, or if sops-nix is used and `ssh-to-age` is not installed.
pub(super) fn recipient(tool: Option<SecretDelivery>, host_key: &str) -> anyhow::Result<Option<String>> {
    match tool.filter(|_| !host_key.is_empty()) {
        Some(SecretDelivery::Agenix) => Ok(Some(host_key.to_owned())),
        Some(SecretDelivery::SopsNix) => {
            let mut input = tempfile::tempfile().context("create a temporary file")?;
            writeln!(input, "{host_key}").and_then(|()| input.rewind()).context("write a temporary file")?;
            let output = match Command::new("ssh-to-age").stdin(input).output() {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                result => result.context("run ssh-to-age")?,
            };
            ensure!(output.status.success(), "ssh-to-age failed: {}", String::from_utf8_lossy(&output.stderr).trim());
            Ok(Some(String::from_utf8_lossy(&output.stdout).trim().to_owned()))
        }
        _ => Ok(None),
    }
}
