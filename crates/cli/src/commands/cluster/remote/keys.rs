//! Compares the keys with which ssh logs in to a machine with those that its configuration authorizes.

use super::{Login, ssh_options};
use anyhow::Context;
use std::{
    io::Write,
    process::{Command, Stdio},
};

/// Whether the operator could log in with only the authorized keys.
pub(crate) enum KeyMatch {
    /// ssh offers one of them to this machine.
    Offered,
    /// ssh offers none of them, and logs in with this key.
    Other(String),
    /// ssh does not show its key, as with a PEM file that has no `.pub` beside it.
    Unknown,
}

impl Login<'_> {
    /// `authorized` has lines of an `authorized_keys` file.
    pub(crate) fn match_keys(self, authorized: &[String]) -> anyhow::Result<KeyMatch> {
        // Only its log shows what ssh makes of agents, `Match` blocks and `IdentitiesOnly`.
        let mut ssh = Command::new("ssh");
        ssh.args(["-o", "LogLevel=DEBUG1", "-o", "FingerprintHash=sha256"]).args(ssh_options().split_whitespace());
        let output = ssh.args(["-T", "-l", self.user, "--", self.target, "true"]).stdin(Stdio::null()).output().context("run ssh")?;
        let log = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return Err(self.failure(output.status.code(), &log));
        }
        let own: String = log.lines().filter(|line| !line.starts_with("debug1: Server host ")).collect();
        if fingerprints(authorized)?.iter().any(|fingerprint| own.contains(fingerprint)) {
            return Ok(KeyMatch::Offered);
        }
        let accepted = log.lines().rev().find_map(|line| line.strip_prefix("debug1: Server accepts key: "));
        Ok(accepted
            .and_then(|key| key.split_once(" SHA256:")?.0.rsplit_once(' '))
            .map_or(KeyMatch::Unknown, |(name, _)| KeyMatch::Other(name.to_owned())))
    }
}

/// Like sshd, this skips the lines that are not keys.
fn fingerprints(keys: &[String]) -> anyhow::Result<Vec<String>> {
    let mut file = tempfile::NamedTempFile::new().context("create a temporary file")?;
    writeln!(file, "{}", keys.join("\n")).context("write a temporary file")?;
    let output = Command::new("ssh-keygen").args(["-l", "-E", "sha256", "-f"]).arg(file.path()).output().context("run ssh-keygen")?;
    let listing = String::from_utf8_lossy(&output.stdout);
    Ok(listing.lines().filter_map(|line| line.split(' ').nth(1)).filter(|word| word.starts_with("SHA256:")).map(str::to_owned).collect())
}
