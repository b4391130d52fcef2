//! The operator's copy of a cluster's secrets, and which hosts receive each secret.
//!
//! ```text
//! ~/.floe-secrets/CLUSTER/bootstrap-secret    servers; host secrets are derived from it
//!                         keyring-key         servers
//!                         hcloud-token        servers; created by the operator
//!                         NAME                servers, if cluster.notifications names it; created by the operator
//!                         NAME                the hosts whose extraSecrets name it; created by the operator
//!                         NAME                servers, if cluster.variables names it; see the `variables` module
//!                         tailscale-auth-key  the hosts, with cluster.tailnet; created by the operator
//!                         backup-*            the hosts, with cluster.backup; see the `backup` module
//!                         federation.A.B      servers of the regions A and B; see the `federation` module
//!                         HOST.host-secret    that host
//!                         HOST.wireguard-key  that host; created by the operator
//! ```

mod backup;
mod encrypt;
mod federation;
mod upload;
mod variables;

pub(super) use upload::{Upload, copy, probe_paths, stage};

use super::{
    project::{Project, check_host_names},
    remote::probe_all,
};
use crate::{
    args::{ProjectArgs, SecretsArgs},
    files, output,
};
use anyhow::{Context, bail};
use floe_inventory::{DeclaredCluster, Host, SecretDelivery};
use floe_model::variable::MAX_ITEMS_BYTES;
use floe_pki::{BootstrapSecret, HostSecret, Role};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
};
use zeroize::Zeroizing;

const MAX_SECRET_BYTES: usize = 4096;
/// The flake is not searched for a shorter secret, such as a password that is also an ordinary word.
const MIN_SEARCHED_BYTES: usize = 16;
/// `cluster.tailnet` adds this to every host's extra secrets.
const TAILSCALE_AUTH_KEY: SecretKind<'static> = SecretKind::Extra("tailscale-auth-key");

/// A kind of secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecretKind<'a> {
    Host,
    Bootstrap,
    Keyring,
    Wireguard,
    Hcloud,
    /// A receiver's URL, token or password, with the name that the inventory gives it.
    Notification(&'a str),
    /// The backup repository's password, SSH key or credentials, by name.
    Backup(&'a str),
    /// The secret of a link between two regions, by name.
    Federation(&'a str),
    /// A file of the operator's that the agent does not read, by name.
    Extra(&'a str),
    /// The value of a declared variable's key, or the secret of a declared object.
    Variable {
        name: &'a str,
        is_generated: bool,
    },
}

impl<'a> SecretKind<'a> {
    fn name(self) -> &'a str {
        match self {
            SecretKind::Host => "host-secret",
            SecretKind::Bootstrap => "bootstrap-secret",
            SecretKind::Keyring => "keyring-key",
            SecretKind::Wireguard => "wireguard-key",
            SecretKind::Hcloud => "hcloud-token",
            SecretKind::Notification(name) | SecretKind::Backup(name) | SecretKind::Federation(name) | SecretKind::Extra(name) => name,
            SecretKind::Variable { name, .. } => name,
        }
    }

    /// Whether the agent can keep running when a secret of this kind is new or changed.
    pub(crate) fn needs_no_restart(self) -> bool {
        matches!(self, Self::Notification(_) | Self::Backup(_) | Self::Federation(_) | Self::Extra(_) | Self::Variable { .. })
    }

    /// Whether floe creates it. The operator supplies the others.
    fn is_generated(self) -> bool {
        matches!(self, Self::Host | Self::Bootstrap | Self::Keyring | Self::Federation(_) | Self::Variable { is_generated: true, .. })
            || backup::GENERATED.contains(&self)
    }
}

/// Returns the secrets that a host receives, with their paths on that host. Of floe's cluster-wide secrets, clients receive only those for backups.
pub(super) fn host_secrets<'a>(declared: &'a DeclaredCluster, host: &'a Host) -> Vec<(SecretKind<'a>, &'a str)> {
    let (cluster, is_server) = (&declared.cluster, host.role.is_server());
    let uses_bootstrap = cluster.secrets.is_some() || declared.servers().count() > 1;
    let paths = [
        (SecretKind::Host, cluster.host_secret_file.as_deref()),
        (SecretKind::Bootstrap, cluster.bootstrap_secret_file.as_deref().filter(|_| is_server && uses_bootstrap)),
        (SecretKind::Keyring, cluster.keyring_key_file.as_deref().filter(|_| is_server)),
        (SecretKind::Hcloud, cluster.hcloud_token_file.as_deref().filter(|_| is_server)),
        (SecretKind::Wireguard, host.wireguard.as_ref().map(|tunnel| tunnel.private_key_file.as_str())),
    ];
    let notifications = cluster.notification_secrets.iter().filter(|_| is_server);
    let notifications = notifications.map(|(name, path)| (SecretKind::Notification(name), path.as_str()));
    let backup = cluster.backup_secrets(host.role).map(|(name, path)| (SecretKind::Backup(name), path));
    let federation = cluster.federation_secrets().filter(|_| is_server).map(|(name, path)| (SecretKind::Federation(name), path));
    let extra = host.extra_secrets.iter().map(|(name, path)| (SecretKind::Extra(name), path.as_str()));
    paths
        .into_iter()
        .filter_map(|(kind, path)| Some((kind, path?)))
        .chain(notifications)
        .chain(backup)
        .chain(federation)
        .chain(extra)
        .chain(variable_secrets(declared).filter(|_| is_server))
        .collect()
}

fn variable_secrets(declared: &DeclaredCluster) -> impl Iterator<Item = (SecretKind<'_>, &str)> {
    let all = declared.cluster.variable_secrets.iter();
    all.map(|(name, secret)| (SecretKind::Variable { name, is_generated: secret.generate }, secret.path.as_str()))
}

/// The secrets directory on the operator's machine.
pub(crate) struct SecretStore {
    pub(super) dir: PathBuf,
    /// Whether it counts as empty, whatever the directory has.
    is_ignored: bool,
}

impl SecretStore {
    /// Locates the secrets directory of the cluster `name`. The directory need not exist, but must be outside `flake`.
    pub(super) fn locate(given: Option<&Path>, name: &str, flake: &Path) -> anyhow::Result<Self> {
        let default = || std::env::home_dir().map(|home| home.join(".floe-secrets").join(name));
        let dir = given.map(Path::to_owned).or_else(default).context("there is no home directory: set -secrets-dir")?;
        let (dir, flake) = (resolve(&dir)?, resolve(flake)?);
        if dir.starts_with(&flake) {
            bail!(
                "the secrets directory {} is inside the flake {}, which Nix copies into the world-readable store: choose another with \
                 -secrets-dir",
                dir.display(),
                flake.display()
            );
        }
        Ok(Self { dir, is_ignored: false })
    }

    /// A store without secrets, which leaves those of the hosts as they are.
    pub(super) fn empty(project: &Project) -> anyhow::Result<Self> {
        project.ensure_no_secrets(&[])?;
        Ok(Self { dir: PathBuf::new(), is_ignored: true })
    }

    /// Locates the store of a cluster in a project's inventory. With several regions, `-secrets-dir` has one directory for each cluster.
    fn of_cluster(name: &str, project: &Project, args: &ProjectArgs) -> anyhow::Result<Self> {
        let given = args.secrets_dir.as_ref().map(|dir| if project.is_one_of_several { dir.join(name) } else { dir.clone() });
        Self::locate(given.as_deref(), name, &project.flake)
    }

    /// Locates a project's store, and checks that its flake contains no secrets.
    pub(super) fn for_project(project: &Project, args: &ProjectArgs) -> anyhow::Result<Self> {
        let store = Self::of_cluster(&project.declared.cluster.name, project, args)?;
        let federation = project.declared.cluster.federation_secrets().map(|(name, _)| SecretKind::Federation(name));
        let extra: BTreeSet<&str> =
            project.declared.hosts.values().flat_map(|host| host.extra_secrets.keys()).map(String::as_str).collect();
        let kinds = [SecretKind::Keyring, backup::PASSWORD, backup::SSH_KEY]
            .into_iter()
            .chain(federation)
            .chain(extra.into_iter().map(SecretKind::Extra))
            .chain(variable_secrets(&project.declared).map(|(kind, _)| kind));
        let keys = kinds.map(|kind| store.read(kind, "")).collect::<anyhow::Result<Vec<_>>>()?;
        let texts = keys.iter().flatten().filter_map(|key| std::str::from_utf8(key).ok()).map(str::trim);
        project.ensure_no_secrets(&texts.filter(|text| text.len() >= MIN_SEARCHED_BYTES).collect::<Vec<_>>())?;
        Ok(store)
    }

    pub(super) fn path(&self, kind: SecretKind<'_>, host: &str) -> PathBuf {
        match kind {
            SecretKind::Host | SecretKind::Wireguard => self.dir.join(format!("{host}.{}", kind.name())),
            SecretKind::Bootstrap
            | SecretKind::Keyring
            | SecretKind::Hcloud
            | SecretKind::Notification(_)
            | SecretKind::Backup(_)
            | SecretKind::Federation(_)
            | SecretKind::Extra(_)
            | SecretKind::Variable { .. } => self.dir.join(kind.name()),
        }
    }

    fn read(&self, kind: SecretKind<'_>, host: &str) -> anyhow::Result<Option<Zeroizing<Vec<u8>>>> {
        let path = self.path(kind, host);
        let limit = if matches!(kind, SecretKind::Variable { .. }) { MAX_ITEMS_BYTES } else { MAX_SECRET_BYTES };
        let read = || files::read_bounded(&path, limit).map(Zeroizing::new).with_context(|| format!("read {}", path.display()));
        (!self.is_ignored && path.exists()).then(read).transpose()
    }

    fn require(&self, kind: SecretKind<'_>, host: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let remedy = match kind {
            SecretKind::Wireguard => "put the private key (wg genkey) there",
            SecretKind::Hcloud => "put a Hetzner Cloud API token with write access there",
            SecretKind::Notification(_) => "put the URL, token or password for cluster.notifications there",
            _ if backup::GENERATED.contains(&kind) => "restore it from your backup or from a host; floe cluster secrets creates a new one",
            SecretKind::Backup(_) => {
                "put NAME=value lines there: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD"
            }
            SecretKind::Federation(_) => {
                "copy it from the other region's secrets directory or servers; for a new link, create it with openssl rand -base64 32, and \
                 give it to both regions"
            }
            TAILSCALE_AUTH_KEY => "put a reusable Tailscale auth key there",
            SecretKind::Extra(_) => "put the secret there, or remove it from extraSecrets",
            SecretKind::Variable { is_generated: false, .. } => "put the value there, or set generate = true in the inventory",
            SecretKind::Variable { .. } => {
                "restore it from your backup or from a server; floe creates it only while no server or encrypted file has it"
            }
            _ => "restore it from your backup or from a server, or set -secrets-dir; floe cluster secrets creates it for a new cluster",
        };
        // A REST server may need no credentials.
        let may_be_empty = matches!(kind, SecretKind::Backup(_)) && !kind.is_generated();
        let problem = match self.read(kind, host)? {
            Some(bytes) if !may_be_empty && bytes.trim_ascii().is_empty() => "is empty",
            Some(bytes) if matches!(kind, SecretKind::Variable { .. }) && std::str::from_utf8(&bytes).is_err() => "is not UTF-8 text",
            Some(bytes) => return Ok(bytes),
            None => "does not exist",
        };
        bail!("{host} needs {}, which {problem}: {remedy}", self.path(kind, host).display())
    }

    fn write(&self, kind: SecretKind<'_>, host: &str, text: &str) -> anyhow::Result<()> {
        floe_os::create_private_dir(&self.dir).with_context(|| format!("create {}", self.dir.display()))?;
        // Overwrite only host secrets: replacing any other secret would lose data.
        files::write_atomic(&self.path(kind, host), Zeroizing::new(format!("{text}\n")).as_bytes(), kind == SecretKind::Host)
    }

    /// The public key of a host's WireGuard key. A missing key is generated, and kept if `stores` says so.
    pub(super) fn wireguard_public_key(&self, host: &str, stores: bool) -> anyhow::Result<String> {
        use base64::{Engine, prelude::BASE64_STANDARD};
        let (mut key, path) = (Zeroizing::new([0; 32]), self.path(SecretKind::Wireguard, host));
        if let Some(stored) = self.read(SecretKind::Wireguard, host)? {
            let decoded = BASE64_STANDARD.decode(stored.trim_ascii()).ok().and_then(|bytes| bytes.try_into().ok());
            *key = decoded.with_context(|| format!("{} is not a WireGuard key", path.display()))?;
        } else {
            getrandom::fill(key.as_mut_slice()).context("generate random numbers")?;
            if stores {
                self.write(SecretKind::Wireguard, host, &Zeroizing::new(BASE64_STANDARD.encode(key.as_slice())))?;
                crate::output::note(&format!("Created the host's WireGuard key {}", path.display()));
            }
        }
        Ok(BASE64_STANDARD.encode(floe_keyring::x25519_public_key(&key)))
    }

    /// Creates the bootstrap secret and the keyring key if they are missing. Returns the paths of the new files.
    pub(super) fn create_shared(&self) -> anyhow::Result<Vec<PathBuf>> {
        let key = floe_keyring::generate_key_file().context("generate random numbers")?;
        let mut created = Vec::new();
        for (kind, text) in [(SecretKind::Bootstrap, BootstrapSecret::generate().text()), (SecretKind::Keyring, key)] {
            if !self.path(kind, "").exists() {
                self.write(kind, "", &text)?;
                created.push(self.path(kind, ""));
            }
        }
        Ok(created)
    }

    /// Issues a host's secret, unless it has a valid one and `renew` is false. Returns whether a secret was issued.
    pub(super) fn issue_host_secret(&self, host: &Host, renew: bool) -> anyhow::Result<bool> {
        let context = || format!("read {}", self.path(SecretKind::Bootstrap, "").display());
        let bytes = self.require(SecretKind::Bootstrap, &host.name)?;
        let bootstrap: BootstrapSecret = std::str::from_utf8(&bytes).with_context(context)?.parse().with_context(context)?;
        let role = if host.role.is_server() { Role::Server } else { Role::Client };
        let existing =
            self.read(SecretKind::Host, &host.name)?.and_then(|bytes| std::str::from_utf8(&bytes).ok()?.parse::<HostSecret>().ok());
        if !renew && existing.is_some_and(|secret| secret.is_valid_for(&bootstrap, &host.name, role)) {
            return Ok(false);
        }
        self.write(SecretKind::Host, &host.name, &HostSecret::issue(&bootstrap, &host.name, role).text()).map(|()| true)
    }

    /// Writes the encrypted secrets that are missing or outdated in the flake. If all are current, the store need not exist.
    pub(super) fn update_encrypted(&self, project: &Project) -> anyhow::Result<Vec<PathBuf>> {
        let mut written = Vec::new();
        for host in project.declared.hosts.values() {
            if encrypt::is_outdated(project, host) {
                self.issue_host_secret(host, false)?;
                written.extend(encrypt::write(self, project, host)?);
            }
            written.extend(encrypt::write_edited(self, project, host)?);
        }
        Ok(written)
    }
}

/// Makes a path absolute and resolves its symlinks. The path need not exist.
fn resolve(path: &Path) -> anyhow::Result<PathBuf> {
    let absolute = std::path::absolute(path).with_context(|| format!("resolve {}", path.display()))?;
    let mut resolved = PathBuf::new();
    for component in absolute.components() {
        if component == std::path::Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    Ok(resolved)
}

/// Whether the flake has encrypted server secrets, which newly generated cluster-wide secrets would conflict with.
pub(super) fn has_encrypted(project: &Project) -> bool {
    project.declared.servers().any(|host| encrypt::exists(project, host))
}

/// `floe cluster secrets`.
pub(super) fn command(args: &SecretsArgs, region: Option<&str>) -> anyhow::Result<ExitCode> {
    let projects = Project::open(&args.project.path, region)?;
    check_host_names(&projects, "-renew", &args.renew)?;
    projects.iter().try_for_each(|project| create_all(project, args).map_err(|error| project.name_region(error)))?;
    Ok(ExitCode::SUCCESS)
}

fn create_all(project: &Project, args: &SecretsArgs) -> anyhow::Result<()> {
    let (store, declared) = (SecretStore::for_project(project, &args.project)?, &project.declared);
    let delivery =
        declared.cluster.secrets.context("the inventory has no host secrets: set cluster.secrets to files, agenix or sops-nix")?;
    let mut written = if has_encrypted(project) { Vec::new() } else { store.create_shared()? };
    written.extend(store.create_for_backup(project, |_| false)?);
    written.extend(store.create_for_variables(project, |_| false)?);
    written.extend(store.create_for_federation(project, &args.project, |_| false)?);
    for host in declared.hosts.values() {
        if store.issue_host_secret(host, args.renew.contains(&host.name))? {
            written.push(store.path(SecretKind::Host, &host.name));
            written.extend(encrypt::write(&store, project, host)?);
        }
    }
    written.extend(store.update_encrypted(project)?);
    written.iter().for_each(|path| output::line(format!("Wrote {}", path.display())));
    if args.copy {
        return copy_all(&store, declared);
    }
    if delivery == SecretDelivery::Files {
        let mut extra = declared.hosts.values().flat_map(|host| host.extra_secrets.keys().map(move |name| (host, name)));
        extra.try_for_each(|(host, name)| store.require(SecretKind::Extra(name), &host.name).map(drop))?;
        variable_secrets(declared).try_for_each(|(kind, _)| store.require(kind, "each server").map(drop))?;
    }
    if written.is_empty() {
        output::line(format!("All secrets exist in {}", store.dir.display()));
    } else if delivery != SecretDelivery::Files {
        output::note("if the flake is a Git repository, git add the encrypted files");
    }
    Ok(())
}

fn copy_all(store: &SecretStore, declared: &DeclaredCluster) -> anyhow::Result<()> {
    let hosts: Vec<&Host> = declared.hosts.values().collect();
    let probes = probe_all(&hosts, |host| probe_paths(declared, host))?;
    let missing = |(host, probe)| anyhow::Ok((host, store.missing_on(declared, host, probe)?));
    let missing: Vec<(&Host, Vec<Upload<'_>>)> = hosts.iter().copied().zip(probes.values()).map(missing).collect::<anyhow::Result<_>>()?;
    for (host, uploads) in missing {
        copy(store, host, &uploads)?;
        uploads.iter().for_each(|upload| output::line(format!("Copied {} to {}", upload.path, host.name)));
    }
    Ok(())
}
