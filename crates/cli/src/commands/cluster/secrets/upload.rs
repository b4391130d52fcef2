//! Secrets that are copied to hosts as files.

use super::{SecretKind, SecretStore, backup, encrypt, host_secrets};
use crate::commands::cluster::{
    project::Project,
    remote::{Probe, Remote},
};
use anyhow::{Context, bail, ensure};
use floe_inventory::{DeclaredCluster, Host, Role};
use floe_pki::Fingerprint;
use std::{fs, os::unix::fs::PermissionsExt, path::Path};
use zeroize::Zeroizing;

/// A secret that a host lacks.
pub(crate) struct Upload<'a> {
    pub(crate) kind: SecretKind<'a>,
    /// Its path on the host.
    pub(crate) path: String,
}

/// The secrets that are copied as files. Those under `/run` would not survive a reboot, so agenix, sops-nix or a similar tool must provide
/// them.
fn file_secrets<'a>(declared: &'a DeclaredCluster, host: &'a Host) -> impl Iterator<Item = (SecretKind<'a>, &'a str)> {
    host_secrets(declared, host).into_iter().filter(|(_, path)| !path.starts_with("/run/"))
}

/// Paths of the server-only secrets if the host is not a server; otherwise empty.
fn forbidden_paths<'a>(declared: &'a DeclaredCluster, host: &Host) -> impl Iterator<Item = &'a str> {
    let (cluster, is_server) = (&declared.cluster, host.role.is_server());
    let backup = cluster.backup_secrets(Role::Server).filter(|secret| cluster.backup_secrets(Role::Client).all(|own| own != *secret));
    [&cluster.bootstrap_secret_file, &cluster.keyring_key_file, &cluster.hcloud_token_file]
        .into_iter()
        .flatten()
        .chain(cluster.notification_secrets.values())
        .chain(cluster.variable_secrets.values().map(|secret| &secret.path))
        .map(String::as_str)
        .chain(backup.chain(cluster.federation_secrets()).map(|(_, path)| path))
        .filter(move |_| !is_server)
}

/// The paths of the secrets that a host must have as files, or must not have.
pub(crate) fn probe_paths(declared: &DeclaredCluster, host: &Host) -> Vec<String> {
    file_secrets(declared, host).map(|(_, path)| path).chain(forbidden_paths(declared, host)).map(str::to_owned).collect()
}

impl SecretStore {
    /// Returns the secrets that must be copied to a host. Fails if the host has a different keyring key, WireGuard key or backup
    /// password: those are never replaced, because the data that it encrypts would be lost.
    pub(crate) fn missing_on<'a>(&self, declared: &'a DeclaredCluster, host: &'a Host, probe: &Probe) -> anyhow::Result<Vec<Upload<'a>>> {
        let held: Vec<&str> = forbidden_paths(declared, host).filter(|path| probe.digests.contains_key(*path)).collect();
        // Reject a client that holds server secrets. If the host is still a server in the cluster, let it pass: the planner refuses it with
        // a more specific fix.
        ensure!(
            held.is_empty() || (probe.facts.has_joined && !probe.facts.admitted_hosts.is_empty()),
            "{}: it is declared as a client, but holds secrets of a server. Remove them there: rm -rf {} /var/lib/floe/before-reset.*",
            host.name,
            held.join(" ")
        );
        let mut uploads = Vec::new();
        for (kind, path) in file_secrets(declared, host) {
            let bytes = self.read(kind, &host.name)?;
            let local = bytes.as_ref().map(|bytes| Fingerprint::of(bytes).to_string());
            let remote = probe.digests.get(path).filter(|_| probe.facts.is_installed);
            let is_missing = match (kind, local, remote) {
                (SecretKind::Host, ..) => !probe.facts.has_joined,
                (SecretKind::Keyring | SecretKind::Wireguard | backup::PASSWORD, Some(local), Some(remote)) if local != *remote => bail!(
                    "{}: its {path} differs from {}, and is not replaced. If the host's key is the right one, copy it over the local file, \
                     or set -secrets-dir",
                    host.name,
                    self.path(kind, &host.name).display()
                ),
                (_, Some(local), Some(remote)) if local != *remote && bytes.as_ref().is_some_and(|bytes| bytes.trim_ascii().is_empty()) => {
                    bail!(
                        "{}: its {path} is not replaced by {}, which is empty: fill that file, or remove it",
                        host.name,
                        self.path(kind, &host.name).display()
                    )
                }
                (
                    SecretKind::Bootstrap
                    | SecretKind::Hcloud
                    | SecretKind::Notification(_)
                    | SecretKind::Backup(_)
                    | SecretKind::Federation(_)
                    | SecretKind::Extra(_)
                    | SecretKind::Variable { is_generated: false, .. },
                    Some(local),
                    Some(remote),
                ) => local != *remote,
                // Another operator's directory may have another random value, and the servers' is the one in use.
                (SecretKind::Variable { .. }, _, Some(_)) => false,
                // A joined server still needs the bootstrap secret only if the cluster uses host secrets.
                (SecretKind::Bootstrap, _, None) => declared.cluster.secrets.is_some() || !probe.facts.has_joined,
                (_, _, remote) => remote.is_none(),
            };
            uploads.extend(is_missing.then(|| Upload { kind, path: path.to_owned() }));
        }
        Ok(uploads)
    }

    /// Returns an error for each secret that the host needs and that the operator has yet to supply.
    pub(in crate::commands::cluster) fn unsupplied(&self, project: &Project, host: &Host, probe: &Probe) -> anyhow::Result<Vec<String>> {
        let copied = self.missing_on(&project.declared, host, probe)?.into_iter().map(|upload| upload.kind);
        let encrypted = if encrypt::is_outdated(project, host) { encrypt::encrypted_files(project, host) } else { Vec::new() };
        let needed = copied.chain(encrypted.into_iter().map(|(kind, _)| kind)).filter(|kind| !kind.is_generated());
        Ok(needed.filter_map(|kind| self.require(kind, &host.name).err()).map(|error| format!("{error:#}")).collect())
    }

    /// Fails unless these secrets exist or can be issued.
    pub(crate) fn check_available(&self, host: &Host, uploads: &[Upload<'_>]) -> anyhow::Result<()> {
        let mut sources = uploads.iter().map(|upload| if upload.kind == SecretKind::Host { SecretKind::Bootstrap } else { upload.kind });
        sources.try_for_each(|kind| self.require(kind, &host.name).map(drop))
    }
}

/// Installs secrets on a host, readable only by root.
pub(crate) fn copy(store: &SecretStore, host: &Host, uploads: &[Upload<'_>]) -> anyhow::Result<()> {
    if uploads.is_empty() {
        return Ok(());
    }
    let mut args = Zeroizing::new(vec!["put".to_owned()]);
    for upload in uploads {
        let escaped = store.require(upload.kind, &host.name)?.iter().map(|byte| format!("\\0{byte:03o}")).collect();
        args.extend([upload.path.clone(), escaped]);
    }
    Remote(host).run(&args.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
}

/// A temporary file tree with a host's secrets, for `nixos-anywhere --extra-files`.
pub(crate) fn stage(store: &SecretStore, host: &Host, uploads: &[Upload<'_>]) -> anyhow::Result<tempfile::TempDir> {
    let context = || format!("prepare the secrets of {}", host.name);
    // Create the temporary directory inside the secrets directory, because an interrupted run leaves it behind.
    let parent = if uploads.is_empty() { std::env::temp_dir() } else { store.dir.clone() };
    let root = tempfile::Builder::new()
        .prefix("floe-install-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(parent)
        .with_context(context)?;
    for upload in uploads {
        let relative = Path::new(upload.path.trim_start_matches('/'));
        fs::create_dir_all(root.path().join(relative.parent().unwrap_or(relative))).with_context(context)?;
        // Set the mode explicitly: these become /etc and other directories on the host, so it must not depend on the local umask.
        for directory in relative.ancestors().skip(1).filter(|directory| !directory.as_os_str().is_empty()) {
            fs::set_permissions(root.path().join(directory), fs::Permissions::from_mode(0o755)).with_context(context)?;
        }
        crate::files::write_atomic(&root.path().join(relative), &store.require(upload.kind, &host.name)?, false)?;
    }
    Ok(root)
}
