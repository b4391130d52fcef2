//! Installs NixOS on an empty machine with nixos-anywhere, whose messages go to standard error.
//!
//! nixos-anywhere first only boots its installer. The disks are checked again there, because that is the kernel that will erase them.

use super::{
    Apply, POLL_INTERVAL,
    build_space::BuildSpace,
    preflight::Inspected,
    tools::{self, nix},
};
use crate::commands::cluster::remote::{Login, Remote, ssh_options};
use anyhow::{Context, anyhow, bail, ensure};
use floe_inventory::{
    Host,
    machine::{check_installer, check_space},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    ffi::OsStr,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

/// Time limit for an installation. nixos-anywhere itself retries a failed login forever.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// SSH settings that nixos-anywhere always overrides.
const IGNORED_SETTINGS: [&str; 3] = ["userknownhostsfile", "globalknownhostsfile", "stricthostkeychecking"];
/// The time limit if the machine also compiles floe.
const BUILD_TIMEOUT: Duration = Duration::from_secs(4 * 60 * 60);
/// The installer image, without its system and extension. This release has ended, so its kernel no longer changes.
const IMAGE: &str = "https://github.com/nix-community/nixos-images/releases/download/nixos-25.05/nixos-kexec-installer-noninteractive";

/// Some kernels cannot load the installer, however often it is tried.
const KEXEC_REMEDY: &str = "if the installer did not boot, start the machine's rescue system or rebuild it with another image, such as \
    Ubuntu 24.04. It needs 2 GB of memory, and no Secure Boot. Otherwise fix the error above. Then run this command again";

/// The installation of one host.
pub(super) struct Installation<'a> {
    pub(super) apply: &'a Apply<'a>,
    pub(super) machine: &'a Inspected<'a>,
    /// The store path of its system.
    pub(super) system: &'a str,
    /// `None` with a build host: the machine then builds the script itself.
    pub(super) disko_script: Option<&'a str>,
}

impl Installation<'_> {
    /// Erases the machine, and installs the system and the files in `extra`. The machine keeps its SSH host keys.
    pub(super) fn run(&self, extra: &Path) -> anyhow::Result<()> {
        let host = self.machine.host;
        let builder = self.apply.builder(host).filter(|builder| builder.name != host.name);
        self.prepare(builder).with_context(|| format!("{}: it was not erased", host.name))?;
        let install = |phases| self.phases(phases, &["--copy-host-keys".as_ref(), "--extra-files".as_ref(), extra.as_os_str()]);
        let store = tools::store_url("ssh", "root", host) + "?remote-store=local%3Froot=%2Fmnt";
        let result = match builder {
            None if self.disko_script.is_some() => install("disko,install,reboot"),
            None => self
                .phases("disko", &[])
                .and_then(|()| {
                    BuildSpace::in_installer(self.machine).during(&self.machine.needs.package, self.apply.report, || install("install"))
                })
                .and_then(|()| self.phases("reboot", &[])),
            Some(_) => self
                .phases("disko", &[])
                .and_then(|()| tools::copy_system(builder, &store, self.system))
                .and_then(|()| install("install,reboot")),
        };
        result.with_context(|| host.name.clone())
    }

    /// Everything that can fail while the disks are intact.
    fn prepare(&self, builder: Option<&Host>) -> anyhow::Result<()> {
        let (Inspected { host, hardware, needs }, flake) = (self.machine, &self.apply.project.flake);
        if let Some(builder) = builder {
            tools::build_on(flake, host, builder)?.with_context(|| format!("the build on {} failed: fix the error above", builder.name))?;
        }
        if builder.is_some() || self.disko_script.is_some() {
            let size = tools::closure_size(builder, self.system)?;
            check_space(hardware, needs, size).map_err(|error| anyhow!("{error}: use a larger disk or partition"))?;
        }
        self.phases("kexec", &["--kexec".as_ref(), self.image()?.as_ref()])?;
        let installer = Login { user: "root", ..Remote(host).login() }.hardware(&[])?;
        let errors = check_installer(hardware, &installer, needs);
        ensure!(errors.is_empty(), "it now runs the installer, until its next reboot:\n- {}", errors.join("\n- "));
        // Without store paths, nixos-anywhere reads the flake again.
        let is_unchanged = self.disko_script.is_some() || tools::requirements(flake, host)? == *needs;
        ensure!(is_unchanged, "its configuration has changed since it was checked: run this command again");
        // The swap file of an interrupted run would keep the disk busy.
        BuildSpace::in_installer(self.machine).remove()
    }

    /// The URL or local file of the installer image.
    fn image(&self) -> anyhow::Result<String> {
        let hardware = &self.machine.hardware;
        let image = self.apply.args.installer_image.clone().unwrap_or_else(|| format!("{IMAGE}-{}.tar.gz", hardware.system()));
        if hardware.is_installer || !hardware.is_ipv6_only() || !image.starts_with("https://github.com/") {
            return Ok(image);
        }
        // GitHub has no IPv6, and nixos-anywhere would fetch the image through a third party's proxy.
        let json = tools::output(nix().args(["store", "prefetch-file", "--json", &image]))?.with_context(|| format!("download {image}"))?;
        let fetched: serde_json::Value = serde_json::from_str(&json).context("read the output of nix store prefetch-file")?;
        Ok(fetched.get("storePath").and_then(|path| path.as_str()).context("nix store prefetch-file printed no store path")?.to_owned())
    }

    fn phases(&self, phases: &str, arguments: &[&OsStr]) -> anyhow::Result<()> {
        let host = self.machine.host;
        let destination = Remote(host).login().destination();
        let mut command = self.apply.args.installer.as_ref().map_or_else(default_installer, Command::new);
        command.args(["--phases", phases, "--target-host", &destination]).args(arguments);
        match self.disko_script {
            Some(script) => command.args(["--store-paths", script, self.system, "--build-on", "local"]),
            None => command.args(["--flake", &format!(".#{}", host.name), "--build-on", "remote"]),
        };
        command.args(ssh_settings(&ssh_options(), &destination)?.iter().flat_map(|setting| ["--ssh-option", setting]));
        let child = command.current_dir(&self.apply.project.flake).stdin(Stdio::null()).stdout(std::io::stderr()).spawn();
        let child = child.with_context(|| format!("run {}", command.get_program().display()))?;
        let timeout = if self.disko_script.is_none() && phases.contains("install") { BUILD_TIMEOUT } else { INSTALL_TIMEOUT };
        let remedy = |other: &str| if phases == "kexec" { KEXEC_REMEDY.to_owned() } else { format!("{other}, and run this command again") };
        let Some(status) = wait_with_timeout(child, timeout).context("wait for nixos-anywhere")? else {
            bail!(
                "nixos-anywhere did not finish in {} minutes, and was stopped: {}",
                timeout.as_secs() / 60,
                remedy(&format!("check that `ssh {destination}` works"))
            );
        };
        ensure!(status.success(), "nixos-anywhere failed ({status}): {}", remedy("fix the error above"));
        Ok(())
    }
}

/// The nixos-anywhere of the nixpkgs in the flake's lock file.
fn default_installer() -> Command {
    let mut nix = nix();
    nix.args(["run", "--inputs-from", ".", "nixpkgs#nixos-anywhere", "--"]);
    nix
}

/// Returns `None` if the child had to be terminated.
fn wait_with_timeout(mut child: Child, timeout: Duration) -> anyhow::Result<Option<ExitStatus>> {
    let started = Instant::now();
    while started.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(POLL_INTERVAL.min(timeout));
    }
    // Send SIGTERM rather than SIGKILL, so that nixos-anywhere deletes its temporary SSH key.
    kill(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGTERM)?;
    child.wait()?;
    Ok(None)
}

/// Converts ssh flags to the `KEY=VALUE` settings that they change for `destination`, using `ssh -G`. nixos-anywhere ignores `NIX_SSHOPTS`
/// and accepts only this form.
fn ssh_settings(flags: &str, destination: &str) -> anyhow::Result<Vec<String>> {
    let resolve = |flags: &str| {
        let output =
            Command::new("ssh").args(flags.split_whitespace()).args(["-T", "-G", "--", destination]).output().context("run ssh")?;
        ensure!(output.status.success(), "ssh rejects its options: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (given, defaults) = (resolve(flags)?, resolve("")?);
    let changed = given.lines().filter(|line| !defaults.lines().any(|other| other == *line)).filter_map(|line| line.split_once(' '));
    let setting = |(key, value): (&str, &str)| {
        // Reject values with spaces: nixos-anywhere passes the settings to Nix as one string, which is split at spaces.
        ensure!(
            !value.contains(' '),
            "nixos-anywhere cannot use the SSH setting `{key} {value}` from NIX_SSHOPTS: move it to ~/.ssh/config"
        );
        Ok(format!("{key}={value}"))
    };
    changed.filter(|(key, _)| !IGNORED_SETTINGS.contains(key)).map(setting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_flags_become_settings() {
        let key = tempfile::NamedTempFile::new().expect("a file");
        let flags = format!("-i {} -p2222 -J me@jump.invalid -o BatchMode=yes -o UserKnownHostsFile=/dev/null", key.path().display());
        let settings = ssh_settings(&flags, "root@host.invalid").expect("valid flags");
        for setting in ["batchmode=yes", &format!("identityfile={}", key.path().display()), "port=2222", "proxyjump=me@jump.invalid"] {
            assert!(settings.iter().any(|found| found == setting), "{setting} is not in {settings:?}");
        }
        assert!(!settings.iter().any(|found| found.starts_with("userknownhostsfile") || found.starts_with("ciphers")), "{settings:?}");
    }

    #[test]
    fn setting_with_spaces_is_rejected() {
        let config = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&config, "ProxyCommand nc %h %p\n").expect("write");
        let error = ssh_settings(&format!("-F {}", config.path().display()), "root@host.invalid").expect_err("it has spaces");
        assert!(error.to_string().contains("`proxycommand nc %h %p` from NIX_SSHOPTS"), "{error}");
    }

    #[test]
    fn installer_is_stopped_on_timeout() {
        let run = |seconds, timeout| wait_with_timeout(Command::new("sleep").arg(seconds).spawn().expect("sleep"), timeout).expect("wait");
        assert_eq!(run("600", Duration::from_millis(50)), None);
        assert!(run("0", INSTALL_TIMEOUT).is_some_and(|status| status.success()));
    }
}
