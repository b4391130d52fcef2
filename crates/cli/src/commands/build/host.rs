//! The host of `-build-host`. Its results are read over SSH and never enter the local store, which accepts unsigned paths only from
//! trusted users.

use super::nix;
use crate::output::quote;
use anyhow::{Context, bail, ensure};
use std::{
    net::Ipv6Addr,
    process::{Command, Stdio},
    sync::OnceLock,
};
use tempfile::TempDir;

const SSH_OPTIONS: &str = "-o ConnectTimeout=10 -o ServerAliveInterval=15 -o ServerAliveCountMax=4";
/// Exit status of a shell that does not find a program.
const NOT_FOUND: i32 = 127;

/// A machine with Nix, which is not contacted until it is needed.
pub(in crate::commands) struct BuildHost {
    /// `[USER@]HOST`, as ssh takes it.
    pub(in crate::commands) name: String,
    store_url: String,
    /// Holds the socket of a shared connection, without which each store path would take a login.
    socket_dir: TempDir,
    connected: OnceLock<()>,
}

impl BuildHost {
    pub(in crate::commands) fn new(destination: &str) -> anyhow::Result<Self> {
        let (login, host) = destination.split_at(destination.find('@').map_or(0, |at| at + 1));
        let is_name = |s: &str| !s.is_empty() && !s.starts_with('-') && s.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        let ipv6 = host.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok();
        ensure!(
            login.strip_suffix('@').is_none_or(is_name) && (ipv6.is_some() || is_name(host)),
            "-build-host {destination:?}: write USER@HOST or HOST; set a port in ~/.ssh/config, or with NIX_SSHOPTS=\"-p PORT\""
        );
        let (name, store_url) = match ipv6 {
            Some(ip) => (format!("{login}{ip}"), format!("ssh-ng://{login}[{ip}]")),
            None => (destination.to_owned(), format!("ssh-ng://{destination}")),
        };
        // TMPDIR can be too long for the path of a socket.
        let socket_dir = TempDir::with_prefix_in("floe-ssh-", "/tmp").context("create a directory in /tmp")?;
        Ok(Self { name, store_url, socket_dir, connected: OnceLock::new() })
    }

    pub(in crate::commands) fn is_connected(&self) -> bool {
        self.connected.get().is_some()
    }

    /// Logs in and checks for Nix, whose own errors name neither the host nor the cause.
    pub(super) fn connect(&self) -> anyhow::Result<()> {
        if self.is_connected() {
            return Ok(());
        }
        let (name, mut check) = (&self.name, self.command(["nix-store", "--version"]));
        let status = check.stdin(Stdio::null()).stdout(Stdio::null()).status().context("run ssh (is OpenSSH installed?)")?;
        if status.code() == Some(NOT_FOUND) {
            bail!("the build host {name} has no Nix in the PATH of SSH commands; install Nix there, or choose another host");
        }
        ensure!(status.success(), "cannot use the build host {name} ({status}); check that `ssh {name} nix-store --version` works");
        self.connected.get_or_init(|| ());
        Ok(())
    }

    /// Copies the closure of `paths` from the local store.
    pub(super) fn receive<'a>(&self, paths: impl IntoIterator<Item = &'a String>) -> anyhow::Result<()> {
        let mut copy = nix::command(&["copy", "--no-check-sigs", "--to", &self.store_url]);
        nix::run(copy.args(paths).env("NIX_SSHOPTS", ssh_options())).map(drop).with_context(|| format!("copy store paths to {}", self.name))
    }

    /// Builds outputs of derivations that the host has received.
    pub(super) fn build(&self, targets: &[String]) -> anyhow::Result<()> {
        nix::run(nix::command(&["build", "--no-link", "--store", &self.store_url]).args(targets).env("NIX_SSHOPTS", ssh_options()))
            .map(drop)
    }

    /// A command that runs a program on the host. Arguments that are added later are not quoted.
    pub(super) fn command<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Command {
        let mut ssh = self.ssh();
        ssh.args(["-T", "--", &self.name]).args(words.into_iter().map(quote));
        ssh
    }

    /// As [`Self::command`], for a shell script with arguments.
    pub(super) fn script<'a>(&self, script: &'a str, arguments: impl IntoIterator<Item = &'a str>) -> Command {
        self.command(["sh", "-ec", script, "sh"].into_iter().chain(arguments))
    }

    fn ssh(&self) -> Command {
        let mut ssh = Command::new("ssh");
        // If floe is killed, the connection ends after a minute.
        ssh.args(["-o", "ControlMaster=auto", "-o", "ControlPersist=60"]).args(ssh_options().split_whitespace());
        ssh.arg("-S").arg(self.socket_dir.path().join("socket"));
        ssh
    }
}

impl Drop for BuildHost {
    fn drop(&mut self) {
        // This fails if there is no connection to close.
        let _ = self.ssh().args(["-O", "exit", "--", &self.name]).output();
    }
}

/// The user's options come first, because ssh uses the first value of each.
fn ssh_options() -> String {
    format!("{} {SSH_OPTIONS}", std::env::var("NIX_SSHOPTS").unwrap_or_default()).trim_start().to_owned()
}
