//! Installs NixOS on an empty machine with nixos-anywhere, whose messages go to standard error.

use super::{POLL_INTERVAL, tools::nix};
use crate::commands::cluster::remote::{Remote, ssh_options};
use anyhow::{Context, bail, ensure};
use floe_inventory::Host;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

/// Time limit for an installation. nixos-anywhere itself retries a failed login forever.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// SSH settings that nixos-anywhere always overrides.
const IGNORED_SETTINGS: [&str; 3] = ["userknownhostsfile", "globalknownhostsfile", "stricthostkeychecking"];

/// Erases a machine and installs a system plus the files in `extra`. The machine keeps its SSH host keys.
pub(super) fn run(flake: &Path, host: &Host, disko_script: &str, system: &str, extra: &Path) -> anyhow::Result<()> {
    let (name, destination) = (&host.name, Remote(host).destination());
    let settings = ssh_settings(&ssh_options(), &destination).with_context(|| format!("{name}: it was not erased"))?;
    let is_on_path = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join("nixos-anywhere").is_file());
    let mut command = if is_on_path { Command::new("nixos-anywhere") } else { nix() };
    if !is_on_path {
        command.args(["run", "--inputs-from", ".", "nixpkgs#nixos-anywhere", "--"]);
    }
    command.args(["--store-paths", disko_script, system, "--build-on", "local", "--copy-host-keys", "--extra-files"]).arg(extra);
    command.args(["--target-host", &destination]).args(settings.iter().flat_map(|setting| ["--ssh-option", setting]));
    let child = command.current_dir(flake).stdin(Stdio::null()).stdout(std::io::stderr()).spawn().context("run nixos-anywhere")?;
    let Some(status) = wait_with_timeout(child, INSTALL_TIMEOUT).context("wait for nixos-anywhere")? else {
        bail!(
            "{name}: nixos-anywhere did not finish in {} minutes, and was stopped: check that `ssh {destination}` works, and run this command again",
            INSTALL_TIMEOUT.as_secs() / 60
        );
    };
    ensure!(status.success(), "{name}: nixos-anywhere failed ({status}): fix the error above, and run this command again");
    Ok(())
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
