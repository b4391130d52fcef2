//! Runs Nix on the operator's machine. Nix's messages go to standard error.
//!
//! With a build host, only the evaluation is local. The results never enter the local store, which refuses unsigned paths from most users.

use crate::commands::cluster::remote::{Remote, ssh_options};
use anyhow::{Context, ensure};
use floe_api::nixos::BOOT_PARTS;
use floe_inventory::{
    Host,
    deploy::{System, Target},
    machine::Requirements,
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

pub(in crate::commands::cluster) fn nix() -> Command {
    let mut nix = Command::new("nix");
    nix.args(["--extra-experimental-features", "nix-command flakes"]).stdin(Stdio::null());
    nix
}

/// Returns Nix's output; `None` if it fails.
pub(in crate::commands::cluster) fn output(nix: &mut Command) -> anyhow::Result<Option<String>> {
    let output = nix.stderr(Stdio::inherit()).output().context("run nix (is it installed?)")?;
    Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned()))
}

fn installable(host: &Host, attribute: &str) -> String {
    format!(".#nixosConfigurations.{}.config.system.build.{attribute}", host.name)
}

fn build_failed(host: &Host) -> String {
    format!("{}: the build failed, and no host was changed: fix the error above", host.name)
}

/// The URL of a host's Nix store.
pub(super) fn store_url(scheme: &str, user: &str, host: &Host) -> String {
    let address = &host.target_host;
    if address.contains(':') { format!("{scheme}://{user}@[{address}]") } else { format!("{scheme}://{user}@{address}") }
}

/// Evaluates what a host's configuration expects of its machine.
pub(super) fn requirements(flake: &Path, host: &Host) -> anyhow::Result<Requirements> {
    let configuration = format!(".#nixosConfigurations.{}", host.name);
    let json = output(nix().args(["eval", "--json", &configuration, "--apply", Requirements::EXPRESSION]).current_dir(flake))?;
    serde_json::from_str(&json.with_context(|| build_failed(host))?).with_context(|| format!("{}: read the output of nix eval", host.name))
}

/// Evaluates [`Requirements::placement`] for a configuration that is not deployed, such as that of a pool.
pub(super) fn placement(flake: &Path, name: &str) -> anyhow::Result<Option<String>> {
    let option = format!(".#nixosConfigurations.{name}.config.services.floe.placement");
    output(nix().args(["eval", "--json", &option]).current_dir(flake))
}

/// Builds a host's system in the store of `builder`, and returns its path; `None` if that fails.
pub(super) fn build_on(flake: &Path, host: &Host, builder: &Host) -> anyhow::Result<Option<String>> {
    let mut nix = nix();
    nix.args(["build", "--no-link", "--print-out-paths", &installable(host, "toplevel")]);
    nix.args(["--eval-store", "auto", "--store", &store_url("ssh-ng", &builder.target_user, builder)]);
    output(nix.env("NIX_SSHOPTS", ssh_options()).current_dir(flake))
}

impl<'a> Nix<'a> {
    pub(super) fn new(flake: &'a Path) -> anyhow::Result<Self> {
        Ok(Self { flake, roots: tempfile::Builder::new().prefix("floe-apply-").tempdir().context("create a temporary directory")? })
    }

    /// Builds `config.system.build.ATTRIBUTE` of a host; `None` if that fails.
    fn build(&self, host: &Host, attribute: &str) -> anyhow::Result<Option<String>> {
        let link = self.roots.path().join(format!("{}-{attribute}", host.name));
        let built = output(nix().args(["build", "--out-link"]).arg(&link).arg(installable(host, attribute)).current_dir(self.flake))?;
        let path = |_| {
            link.canonicalize().map(|path| path.display().to_string()).with_context(|| format!("find what nix built for {}", host.name))
        };
        built.map(path).transpose()
    }

    pub(super) fn build_system(&self, host: &Host) -> anyhow::Result<Target> {
        let path = self.build(host, "toplevel")?.with_context(|| match host.system == crate::commands::build::local_nix_system() {
            true => build_failed(host),
            false => format!("{}. If your Nix cannot build for {}, add -build-host {}", build_failed(host), host.system, host.name),
        })?;
        let file = |name: &str| Path::new(&path).join(name);
        let text = |name: &str| fs::read_to_string(file(name)).unwrap_or_default();
        let part = |name: &str| fs::read_link(file(name)).map_or_else(|_| "-".to_owned(), |part| part.display().to_string());
        Ok(Target {
            boot_bytes: ["kernel", "initrd"].into_iter().filter_map(|name| fs::metadata(file(name)).ok()).map(|found| found.len()).sum(),
            system: System {
                boot_parts: BOOT_PARTS.map(part).to_vec(),
                kernel_params: text("kernel-params").trim().to_owned(),
                agent_unit: text("etc/systemd/system/floe.service"),
                inhibitors: serde_json::from_str(&text("switch-inhibitors")).unwrap_or_default(),
                path: path.clone(),
            },
        })
    }

    pub(super) fn build_system_on(&self, host: &Host, builder: &Host) -> anyhow::Result<Target> {
        Remote(builder).built_system(&build_on(self.flake, host, builder)?.with_context(|| build_failed(host))?)
    }

    /// Evaluates a system that can be built only during the installation.
    pub(super) fn evaluate_system(&self, host: &Host) -> anyhow::Result<Target> {
        let path = output(nix().args(["eval", "--raw", &installable(host, "toplevel.outPath")]).current_dir(self.flake))?;
        Ok(Target { system: System { path: path.with_context(|| build_failed(host))?, ..System::default() }, boot_bytes: 0 })
    }

    /// Builds the disko script that partitions a host's disks.
    pub(super) fn build_disko_script(&self, host: &Host) -> anyhow::Result<String> {
        self.build(host, "diskoScript")?.with_context(|| build_failed(host))
    }
}

/// The size of a built system with all that it refers to.
pub(super) fn closure_size(builder: Option<&Host>, system: &str) -> anyhow::Result<u64> {
    let mut nix = nix();
    nix.args(["path-info", "--closure-size", system]);
    nix.args(builder.iter().flat_map(|builder| ["--store".to_owned(), store_url("ssh-ng", &builder.target_user, builder)]));
    let line = output(nix.env("NIX_SSHOPTS", ssh_options()))?;
    line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok()).with_context(|| format!("find the size of {system}"))
}

/// Whether one of a host's binary caches has floe, with a signature that the host trusts.
pub(super) fn is_cached(needs: &Requirements) -> anyhow::Result<bool> {
    // nixpkgs does not have floe.
    for cache in needs.substituters.iter().filter(|cache| cache.trim_end_matches('/') != "https://cache.nixos.org") {
        let mut nix = nix();
        nix.args(["store", "verify", "--no-contents", "--store", cache, &needs.package, "--sigs-needed", "1"]);
        nix.args(["--option", "trusted-public-keys", &needs.cache_keys.join(" "), "--option", "secret-key-files", ""]);
        if cache.split(['?', '&']).any(|setting| matches!(setting, "trusted=1" | "trusted=true" | "trusted=yes")) {
            nix.arg("--no-trust");
        }
        if output(&mut nix)?.is_some() {
            return Ok(true);
        }
        crate::output::note(&format!(
            "A binary cache of the host lacks {}, or its key is not in nix.settings.trusted-public-keys.",
            needs.package
        ));
    }
    Ok(false)
}

/// Copies a system to the store at the URL `to`, which fetches what it can from its own binary caches.
pub(super) fn copy_system(builder: Option<&Host>, to: &str, system: &str) -> anyhow::Result<()> {
    let mut nix = nix();
    nix.args(["copy", "--substitute-on-destination", "--no-check-sigs", "--to", to, system]);
    nix.args(builder.iter().flat_map(|builder| ["--from".to_owned(), store_url("ssh-ng", &builder.target_user, builder)]));
    ensure!(
        output(nix.env("NIX_SSHOPTS", ssh_options()))?.is_some(),
        "nix copy failed. If the store is full, run nix-collect-garbage there"
    );
    Ok(())
}
