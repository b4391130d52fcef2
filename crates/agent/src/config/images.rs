//! `client.images`: container registries and image retention.

use super::{ImagesBlock, RegistryBlock, snapshot::CREDENTIALS_DIRECTORY};
use anyhow::{Context, bail};
use floe_client::{Credentials, ImageSettings, PullSettings, RegistrySettings, Retention};
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// Maximum size of a password file.
const MAX_PASSWORD_BYTES: usize = 16 << 10;

/// Builds the client's image settings.
pub(super) fn settings(block: &ImagesBlock) -> anyhow::Result<ImageSettings> {
    let default = PullSettings::default();
    let registries = block.registry.iter().map(|(name, registry)| {
        let settings = self::registry(registry).with_context(|| format!("client.images.registry {name:?}"))?;
        Ok((name.clone(), settings))
    });
    let retention = Retention {
        delay: block.gc_delay.map_or(default.retention.delay, |d| d.to_std()),
        max_bytes: block.max_mb.map_or(default.retention.max_bytes, |mb| mb.saturating_mul(1 << 20)),
    };
    let sources = block.sources.as_ref().map(|s| s.iter().map(PathBuf::from).collect());
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let docker_auth =
        floe_client::DockerAuth { config: non_empty(&block.auth_config).map(PathBuf::from), helper: non_empty(&block.auth_helper) };
    let pulls = PullSettings {
        docker_auth,
        keep_setuid: block.allow_setuid.unwrap_or(false),
        registries: registries.collect::<anyhow::Result<_>>()?,
        sources: sources.unwrap_or(default.sources),
        retention,
    };
    if let Err(reason) = pulls.validate() {
        bail!("client.images: {reason}");
    }
    Ok(ImageSettings { pulls, host_paths: block.host_paths.unwrap_or(false), privileged: block.privileged.unwrap_or(false) })
}

fn registry(block: &RegistryBlock) -> anyhow::Result<RegistrySettings> {
    let credentials = match (block.username.as_str(), block.password_file.as_str()) {
        ("", "") => None,
        ("", _) | (_, "") => bail!("set both username and password_file, or neither"),
        (name, file) => Some(Credentials { username: name.to_owned(), password: password(file)? }),
    };
    Ok(RegistrySettings {
        mirrors: block.mirrors.clone(),
        plain_http: block.insecure,
        ca_cert: Some(PathBuf::from(&block.ca_cert)).filter(|p| !p.as_os_str().is_empty()),
        password_file: credentials.is_some().then(|| PathBuf::from(&block.password_file)),
        credentials,
    })
}

/// Reads a password file, dropping trailing line breaks.
fn password(path: &str) -> anyhow::Result<String> {
    let context = || format!("password_file {path}");
    // systemd grants the unit's user access to credentials through a POSIX ACL, whose mask shows up in the group bits of the mode.
    let is_credential = std::env::var_os(CREDENTIALS_DIRECTORY).is_some_and(|dir| Path::new(path).parent() == Some(Path::new(&dir)));
    let forbidden_bits = if is_credential { 0o037 } else { 0o077 };
    if Path::new(path).metadata().with_context(context)?.mode() & forbidden_bits != 0 {
        bail!("{} is readable by other users: chmod 0600 it, and change the password if it may have been exposed", context());
    }
    let text = crate::files::read_text(Path::new(path), MAX_PASSWORD_BYTES).with_context(context)?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        bail!("{} is empty", context());
    }
    Ok(password.to_owned())
}
