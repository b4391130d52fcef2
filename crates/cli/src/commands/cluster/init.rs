//! `floe cluster init`: creates a cluster flake from a template.

use super::{
    project::Project,
    secrets::{SecretKind, SecretStore},
};
use crate::{
    args::{ClusterInitArgs, ClusterTemplate, SecretsTool},
    files, output,
};
use anyhow::{Context, bail, ensure};
use floe_inventory::edit::nix_string;
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// A substring of the placeholder SSH key in the templates.
pub(super) const EXAMPLE_KEY: &str = "ExampleExampleExample";
const MAX_KEY_FILE_BYTES: usize = 64 << 10;

macro_rules! template {
    ($name:literal: $($file:literal),*) => {
        &[$(($file, include_str!(concat!("../../../../../templates/", $name, "/", $file)))),*]
    };
}

type Template = &'static [(&'static str, &'static str)];
const DEFAULT: Template =
    template!("default": "flake.nix", "hosts.nix", "common.nix", "jobs.nix", "hardware/one.nix", "hardware/two.nix", "hardware/three.nix");
const HETZNER: Template =
    template!("hetzner": "flake.nix", "hosts.nix", "common.nix", "jobs.nix", "cloud.nix", "dedicated.nix", "pool.nix");
/// The same in both templates. A file that exists already is kept.
const UPDATER: Template = template!("default": "floe-update.sh", ".github/workflows/floe-update.yml");

pub(super) fn command(args: &ClusterInitArgs) -> anyhow::Result<ExitCode> {
    let dir = std::path::absolute(&args.dir).with_context(|| format!("resolve {}", args.dir.display()))?;
    let name = name(args, &dir)?;
    let template = if args.template == ClusterTemplate::Hetzner { HETZNER } else { DEFAULT };
    if let Some(path) = template.iter().map(|(file, _)| dir.join(file)).find(|path| path.symlink_metadata().is_ok()) {
        bail!("{} already exists: choose an empty directory", path.display());
    }
    let store = SecretStore::locate(args.secrets_dir.as_deref(), &name, &dir)?;
    if [SecretKind::Bootstrap, SecretKind::Keyring].into_iter().any(|kind| store.path(kind, "").exists()) {
        bail!("{} has the secrets of another cluster: choose another -name or -secrets-dir", store.dir.display());
    }
    let keys = ssh_keys(&args.ssh_key)?;
    let updater = UPDATER.iter().filter(|(file, _)| dir.join(file).symlink_metadata().is_err());
    for (file, text) in template.iter().chain(updater) {
        let path = dir.join(file);
        let written =
            fs::create_dir_all(path.parent().unwrap_or(&dir)).and_then(|()| fs::write(&path, fill_template(text, args, &name, &keys)));
        written.with_context(|| format!("write {}", path.display()))?;
    }
    store.create_shared()?;
    // Issue host secrets now only without encryption. With agenix or sops-nix, the inventory is incomplete until it lists the hosts' public
    // keys.
    if args.secrets == SecretsTool::Files {
        let project = Project::open_first(&dir)?;
        project.declared.hosts.values().try_for_each(|host| store.issue_host_secret(host, false).map(drop))?;
    }
    let secrets_flag = if args.secrets_dir.is_some() { format!("-secrets-dir {} ", store.dir.display()) } else { String::new() };
    output::line(format!(
        "Created the cluster {name} in {dir}.\nIts secrets are in {secrets}. Back them up: snapshots cannot be restored without keyring-key.\n\n\
         1. Add each machine to hosts.nix: floe cluster add root@ADDRESS {dir}\n   With -ingress, it serves HTTPS.\n\
         2. For backups, set cluster.backup.repository in hosts.nix.\n3. Run: floe cluster apply {secrets_flag}{dir}",
        dir = args.dir.display(),
        secrets = store.dir.display()
    ));
    Ok(ExitCode::SUCCESS)
}

/// The hosts of the inventory in `file` that are a template's examples.
pub(super) fn example_hosts(file: &Path, inventory: &Value) -> anyhow::Result<Vec<String>> {
    // The default template's hosts could be real ones, once the flake has been built.
    let is_unused = !std::path::absolute(file)?.ancestors().any(|dir| dir.join("flake.lock").exists());
    let mut names = Vec::new();
    for (_, text) in [DEFAULT, HETZNER].into_iter().flatten().filter(|(name, _)| *name == "hosts.nix") {
        let template = super::files::evaluate_as(file, text)?;
        for (name, example) in template.get("hosts").and_then(Value::as_object).into_iter().flatten() {
            let Some(host) = inventory.get("hosts").and_then(|hosts| hosts.get(name)) else { continue };
            let is_example = match example.get("publicAddress") {
                Some(_) => ["/publicAddress", "/targetHost", "/hetzner/ipv6"].iter().all(|key| host.pointer(key) == example.pointer(key)),
                None => is_unused && host == example,
            };
            names.extend(is_example.then(|| name.clone()));
        }
    }
    Ok(names)
}

fn name(args: &ClusterInitArgs, dir: &Path) -> anyhow::Result<String> {
    let name = args.name.clone().unwrap_or_else(|| dir.file_name().unwrap_or_default().to_string_lossy().into_owned());
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let is_valid = is_plain && (1..=63).contains(&name.len()) && !name.starts_with('-') && !name.ends_with('-');
    ensure!(is_valid, "{name:?} is not a cluster name: set -name to at most 63 lowercase letters, digits and inner dashes");
    Ok(name)
}

/// Reads the public keys in the given files, or in `~/.ssh/id_*.pub` by default.
fn ssh_keys(given: &[PathBuf]) -> anyhow::Result<Vec<String>> {
    let mut paths = given.to_vec();
    if paths.is_empty() {
        let entries = std::env::home_dir().and_then(|home| fs::read_dir(home.join(".ssh")).ok()).into_iter().flatten().flatten();
        let is_key = |name: &str| name.starts_with("id_") && name.ends_with(".pub") && !name.ends_with("-cert.pub");
        paths.extend(entries.filter(|entry| is_key(&entry.file_name().to_string_lossy())).map(|entry| entry.path()));
        paths.sort();
    }
    let mut keys = Vec::new();
    for path in &paths {
        let text = files::read_text(path, MAX_KEY_FILE_BYTES).with_context(|| format!("read {}", path.display()))?;
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let is_public = ["ssh-", "ecdsa-", "sk-"].iter().any(|kind| line.starts_with(kind)) && line.contains(' ');
            ensure!(is_public, "{} is not an SSH public key: use the file that ends in .pub", path.display());
            keys.push(line.to_owned());
        }
    }
    ensure!(!keys.is_empty(), "found no SSH public key, and hosts without one would lock you out: set -ssh-key FILE, or run ssh-keygen");
    Ok(keys)
}

/// Replaces the placeholders in a template's file.
fn fill_template(text: &str, args: &ClusterInitArgs, name: &str, keys: &[String]) -> String {
    let tool = match args.secrets {
        SecretsTool::Files => None,
        SecretsTool::Agenix => Some(("agenix", "github:ryantm/agenix", "default")),
        SecretsTool::SopsNix => Some(("sops-nix", "github:Mic92/sops-nix", "sops")),
    };
    let mut lines = Vec::new();
    for line in text.lines() {
        let indent = line.strip_suffix(line.trim_start()).unwrap_or_default();
        let replaced = match (line.trim_start(), tool) {
            ("name = \"mine\";", _) => vec![format!("name = {};", nix_string(name))],
            ("floe.url = \"git+file:///path/to/floe\";", _) => vec![format!("floe.url = {};", nix_string(&args.floe))],
            ("workstation = \"x86_64-linux\";", _) => {
                vec![format!(
                    "workstation = \"{}-{}\";",
                    std::env::consts::ARCH,
                    if cfg!(target_os = "macos") { "darwin" } else { "linux" }
                )]
            }
            (key, _) if key.contains(EXAMPLE_KEY) => keys.iter().map(|key| nix_string(key)).collect(),
            ("secrets = \"files\";", Some((tool, ..))) => vec![format!("secrets = \"{tool}\";")],
            (first, Some((tool, url, _))) if first.starts_with("nixpkgs.url = ") => {
                vec![first.to_owned(), format!("{tool}.url = \"{url}\";"), format!("{tool}.inputs.nixpkgs.follows = \"nixpkgs\";")]
            }
            (inputs, Some((tool, ..))) if inputs.starts_with("{ floe, ") => vec![inputs.replacen("floe,", &format!("floe, {tool},"), 1)],
            (modules, Some((tool, _, module))) if modules.contains("./common.nix") => {
                vec![modules.replace("./common.nix", &format!("{tool}.nixosModules.{module} ./common.nix"))]
            }
            (other, _) => vec![other.to_owned()],
        };
        lines.extend(replaced.into_iter().map(|line| format!("{indent}{line}\n")));
    }
    lines.concat()
}
