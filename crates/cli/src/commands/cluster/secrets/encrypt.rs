//! Encrypts secrets into the flake with agenix or sops-nix, one file per host and secret: `secrets/HOST/NAME.age` or `NAME.json`.
//! nix/lib/secrets.nix refers to these files.

use super::{SecretKind, SecretStore, host_secrets};
use crate::{commands::cluster::project::Project, files};
use anyhow::{Context, ensure};
use floe_inventory::{Host, SecretDelivery};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The extension of the file beside an encrypted value that has [`SecretStore::digest_of_value`].
const DIGEST: &str = "digest";

fn directory(project: &Project, host: &Host) -> PathBuf {
    project.root.join("secrets").join(&host.name)
}

/// Returns a host's encrypted files; empty if the cluster uses neither agenix nor sops-nix.
pub(super) fn encrypted_files<'a>(project: &'a Project, host: &'a Host) -> Vec<(SecretKind<'a>, PathBuf)> {
    let extension = match project.declared.cluster.secrets {
        Some(SecretDelivery::Agenix) => "age",
        Some(SecretDelivery::SopsNix) => "json",
        Some(SecretDelivery::Files) | None => return Vec::new(),
    };
    let kinds = host_secrets(&project.declared, host).into_iter().map(|(kind, _)| kind).filter(|kind| *kind != SecretKind::Wireguard);
    let prefix = |kind: SecretKind<'_>| match kind {
        SecretKind::Notification(_) => "notify-",
        SecretKind::Extra(_) => "extra-",
        SecretKind::Variable { .. } => "variable-",
        _ => "",
    };
    kinds.map(|kind| (kind, directory(project, host).join(format!("{}{}.{extension}", prefix(kind), kind.name())))).collect()
}

/// Path and contents of the stamp file, which records the role and recipient that the files were encrypted for. It is written last.
fn stamp(project: &Project, host: &Host) -> (PathBuf, String) {
    let role = if host.role.is_server() { "server" } else { "client" };
    (directory(project, host).join("encrypted-for"), format!("{role} {}\n", host.recipient.as_deref().unwrap_or_default()))
}

pub(super) fn exists(project: &Project, host: &Host) -> bool {
    encrypted_files(project, host).iter().any(|(_, path)| path.exists())
}

/// Whether the flake has this secret, encrypted for any host.
pub(super) fn has(project: &Project, secret: SecretKind<'_>) -> bool {
    project.declared.hosts.values().flat_map(|host| encrypted_files(project, host)).any(|(kind, path)| kind == secret && path.exists())
}

/// Whether a file is missing, or the host's key or role has changed.
pub(super) fn is_outdated(project: &Project, host: &Host) -> bool {
    let (files, (path, text)) = (encrypted_files(project, host), stamp(project, host));
    !files.is_empty() && (files.iter().any(|(_, path)| !path.exists()) || fs::read_to_string(path).ok() != Some(text))
}

/// Encrypts the declared values whose files have been edited since; returns the encrypted files.
pub(super) fn write_edited(store: &SecretStore, project: &Project, host: &Host) -> anyhow::Result<Vec<PathBuf>> {
    let mut written = Vec::new();
    for (kind, path) in encrypted_files(project, host) {
        if store.digest_of_value(kind)?.is_some_and(|digest| fs::read_to_string(path.with_extension(DIGEST)).ok() != Some(digest)) {
            write_one(store, project, host, (kind, &path))?;
            written.push(path);
        }
    }
    Ok(written)
}

/// Encrypts all secrets of a host; returns the files.
pub(super) fn write(store: &SecretStore, project: &Project, host: &Host) -> anyhow::Result<Vec<PathBuf>> {
    let encrypted = encrypted_files(project, host);
    if host.recipient.is_none() || encrypted.is_empty() {
        return Ok(Vec::new());
    }
    let (stamp, text) = stamp(project, host);
    fs::create_dir_all(directory(project, host)).with_context(|| format!("create {}", directory(project, host).display()))?;
    encrypted.iter().try_for_each(|(kind, _)| store.require(*kind, &host.name).map(drop))?;
    files::write_atomic(&stamp, b"", true)?;
    encrypted.iter().try_for_each(|(kind, path)| write_one(store, project, host, (*kind, path)))?;
    files::write_atomic(&stamp, text.as_bytes(), true)?;
    Ok(encrypted.into_iter().map(|(_, path)| path).collect())
}

fn write_one(store: &SecretStore, project: &Project, host: &Host, (kind, path): (SecretKind<'_>, &Path)) -> anyhow::Result<()> {
    let (program, flags) = match project.declared.cluster.secrets {
        Some(SecretDelivery::SopsNix) => {
            ("sops", ["--config", "/dev/null", "--encrypt", "--input-type=binary", "--output-type=json", "--age"].as_slice())
        }
        _ => ("age", ["--armor", "--recipient"].as_slice()),
    };
    let recipient = host.recipient.as_deref().context("invariant: a host with encrypted secrets has a recipient")?;
    store.require(kind, &host.name)?;
    let output = Command::new(program).args(flags).arg(recipient).arg(store.path(kind, &host.name)).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("run {program} to encrypt the secrets (nix shell nixpkgs#{program})"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {program} failed; check hosts.{}.recipient: {}", host.name, host.name, stderr.trim());
    files::write_atomic(path, &output.stdout, true)?;
    store.digest_of_value(kind)?.map_or(Ok(()), |digest| files::write_atomic(&path.with_extension(DIGEST), digest.as_bytes(), true))
}
