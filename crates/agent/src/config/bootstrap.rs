//! Cluster bootstrap settings: the number of initial servers and their shared secret.

use super::{ServerBlock, snapshot::CREDENTIALS_DIRECTORY};
use anyhow::{Context, bail};
use floe_control::bootstrap::MAX_EXPECT;
use floe_pki::{BootstrapSecret, Role};
use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::Path, str::FromStr};
use zeroize::Zeroizing;

/// Maximum size of a secret file.
const MAX_SECRET_BYTES: usize = 4096;

/// Validates `server.bootstrap_expect`.
pub(super) fn check(server: &ServerBlock) -> anyhow::Result<()> {
    match server.bootstrap_expect.unwrap_or(1) {
        0 => bail!("server.bootstrap_expect is 0: use 1 to {MAX_EXPECT}, or omit it to join an existing cluster"),
        1 if !server.bootstrap_secret_file.is_empty() && server.hosts.is_empty() => {
            bail!(
                "server.bootstrap_secret_file is for servers that bootstrap a cluster together: set bootstrap_expect to 2 or more on all \
                 of them"
            )
        }
        expect if expect > MAX_EXPECT => {
            bail!(
                "server.bootstrap_expect is {expect}, but at most {MAX_EXPECT} servers can bootstrap a cluster: add more later with join \
                 tokens"
            )
        }
        _ => Ok(()),
    }
}

/// Reads the bootstrap secret. A server that has joined needs it only to verify host secrets, so the file may be missing, or empty like a
/// systemd credential whose source is gone.
pub(super) fn secret(server: &ServerBlock) -> anyhow::Result<Option<BootstrapSecret>> {
    read_secret("bootstrap secret", &server.bootstrap_secret_file)
}

/// Parses `server.hosts` into a role for each host name.
pub(super) fn hosts(server: &ServerBlock) -> anyhow::Result<BTreeMap<String, Role>> {
    if !server.hosts.is_empty() && server.bootstrap_secret_file.is_empty() {
        bail!("server.hosts needs server.bootstrap_secret_file, from which host secrets are derived: set it, or remove the hosts");
    }
    let role = |(name, role): (&String, &String)| {
        let role = role.parse::<Role>().ok().with_context(|| format!("server.hosts.{name} is {role:?}: use \"server\" or \"client\""))?;
        anyhow::Ok((name.clone(), role))
    };
    server.hosts.iter().map(role).collect()
}

/// Reads a secret that only its owner may read; `None` if the file is not set, missing or empty.
pub(super) fn read_secret<T>(kind: &str, file: &str) -> anyhow::Result<Option<T>>
where
    T: FromStr<Err: std::error::Error + Send + Sync + 'static>,
{
    let path = Path::new(file);
    let context = || format!("{kind} file {}", path.display());
    if file.is_empty() || !path.exists() {
        return Ok(None);
    }
    // systemd grants the unit's user access to credentials through a POSIX ACL, whose mask shows up in the group bits of the mode.
    let is_credential = std::env::var_os(CREDENTIALS_DIRECTORY).is_some_and(|dir| path.parent() == Some(Path::new(&dir)));
    let forbidden_bits = if is_credential { 0o037 } else { 0o077 };
    if path.metadata().with_context(context)?.mode() & forbidden_bits != 0 {
        bail!("{} is readable by other users: chmod 0600 it, and generate a new secret if it may have been exposed", context());
    }
    let text = Zeroizing::new(crate::files::read_text(path, MAX_SECRET_BYTES).with_context(context)?);
    if text.trim_ascii().is_empty() {
        return Ok(None);
    }
    text.parse::<T>().map(Some).with_context(context)
}
