//! Runs Nix on the operator's machine. Nix's messages go to standard error.

use crate::commands::cluster::remote::ssh_options;
use anyhow::{Context, ensure};
use floe_api::nixos::BOOT_PARTS;
use floe_inventory::{
    Host,
    deploy::{System, Target},
};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

/// Builds outputs of a flake. The results stay GC roots until this value is dropped.
pub(super) struct Nix<'a> {
    flake: &'a Path,
    roots: tempfile::TempDir,
}

pub(super) fn nix() -> Command {
    let mut nix = Command::new("nix");
    nix.args(["--extra-experimental-features", "nix-command flakes"]).stdin(Stdio::null());
    nix
}

impl<'a> Nix<'a> {
    pub(super) fn new(flake: &'a Path) -> anyhow::Result<Self> {
        Ok(Self { flake, roots: tempfile::Builder::new().prefix("floe-apply-").tempdir().context("create a temporary directory")? })
    }

    /// Builds `config.system.build.ATTRIBUTE` of a host; `None` if that fails.
    fn build(&self, host: &Host, attribute: &str) -> anyhow::Result<Option<String>> {
        let link = self.roots.path().join(format!("{}-{attribute}", host.name));
        let mut nix = nix();
        nix.arg("build").arg("--out-link").arg(&link).arg(format!(".#nixosConfigurations.{}.config.system.build.{attribute}", host.name));
        let status = nix.current_dir(self.flake).stdout(std::io::stderr()).status().context("run nix (is it installed?)")?;
        let path =
            || link.canonicalize().map(|path| path.display().to_string()).with_context(|| format!("find what nix built for {}", host.name));
        status.success().then(path).transpose()
    }

    pub(super) fn build_system(&self, host: &Host) -> anyhow::Result<Target> {
        let path = self.build(host, "toplevel")?;
        let path = path.with_context(|| format!("{}: the build failed, and no host was changed: fix the error above", host.name))?;
        let file = |name: &str| Path::new(&path).join(name);
        let text = |name: &str| fs::read_to_string(file(name)).unwrap_or_default();
        let part = |name: &str| fs::read_link(file(name)).map_or_else(|_| "-".to_owned(), |part| part.display().to_string());
        Ok(Target {
            boot_bytes: ["kernel", "initrd"].into_iter().filter_map(|name| fs::metadata(file(name)).ok()).map(|found| found.len()).sum(),
            system: System {
                boot_parts: BOOT_PARTS.map(part).to_vec(),
                agent_unit: text("etc/systemd/system/floe.service"),
                inhibitors: serde_json::from_str(&text("switch-inhibitors")).unwrap_or_default(),
                path: path.clone(),
            },
        })
    }

    /// Builds the disko script that partitions a host's disks.
    pub(super) fn build_disko_script(&self, host: &Host) -> anyhow::Result<String> {
        self.build(host, "diskoScript")?.with_context(|| {
            format!(
                "{}: it does not run NixOS, and its disk layout could not be built: describe its disks with disko, as the hetzner template \
                 does, or install NixOS on it yourself",
                host.name
            )
        })
    }
}

/// Copies a system to its host, which fetches what it can from its own binary caches.
pub(super) fn copy_system(host: &Host, system: &str) -> anyhow::Result<()> {
    let address = if host.target_host.contains(':') { format!("[{}]", host.target_host) } else { host.target_host.clone() };
    let mut nix = nix();
    nix.args(["copy", "--substitute-on-destination", "--no-check-sigs", "--to", &format!("ssh://{}@{address}", host.target_user), system]);
    let status = nix.env("NIX_SSHOPTS", ssh_options()).stdout(std::io::stderr()).status().context("run nix")?;
    ensure!(
        status.success(),
        "{}: copying its system failed, and no host was changed. If its store is full, run nix-collect-garbage there",
        host.name
    );
    Ok(())
}
