//! Runs operations on a host over SSH. The operations are defined in `host.sh`.

mod api;
mod hardware;
mod keys;
mod lock;
mod probe;
mod stream;

pub(super) use api::{ClusterView, NodeVolumes, RemoteApi};
pub(super) use keys::KeyMatch;
pub(super) use lock::Locks;
pub(super) use probe::{Probe, Trial, on_each, probe_all};

use anyhow::{Context, anyhow};
use floe_inventory::Host;
use floe_model::phrase::Phrase::Unreachable;
use std::{
    io::Write,
    process::{Child, Command, Stdio},
};
use zeroize::Zeroizing;

const HOST_SCRIPT: &str = include_str!("host.sh");
pub(super) const GUARD_SCRIPT: &str = include_str!("guard.sh");

/// Disables connection sharing, so that every operation proves that SSH logins still work. Unknown host keys are accepted, and changed ones
/// refused.
const SSH_OPTIONS: &str = "-o BatchMode=yes -o StrictHostKeyChecking=accept-new -o ControlPath=none -o ConnectTimeout=10 \
    -o ServerAliveInterval=5 -o ServerAliveCountMax=3";
/// Exit status of ssh when the failure is its own rather than the remote command's.
const SSH_FAILED: i32 = 255;

/// Returns the ssh options. Those from `NIX_SSHOPTS` come first, because ssh uses the first value given for each option.
pub(super) fn ssh_options() -> String {
    format!("{} {SSH_OPTIONS}", std::env::var("NIX_SSHOPTS").unwrap_or_default())
}

/// SSH access to a host in the inventory.
#[derive(Clone, Copy)]
pub(crate) struct Remote<'a>(pub(super) &'a Host);

impl<'a> Remote<'a> {
    pub(super) fn login(self) -> Login<'a> {
        Login { name: &self.0.name, user: &self.0.target_user, target: &self.0.target_host, is_declared: true }
    }

    /// As [`Login::run`].
    pub(super) fn run(self, operation: &[&str]) -> anyhow::Result<String> {
        self.login().run(operation)
    }
}

/// SSH access to a machine.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    /// What errors call it.
    pub(super) name: &'a str,
    pub(super) user: &'a str,
    pub(super) target: &'a str,
    /// Whether it is in the inventory.
    pub(super) is_declared: bool,
}

impl Login<'_> {
    /// `user@host`.
    pub(super) fn destination(self) -> String {
        format!("{}@{}", self.user, self.target)
    }

    /// Runs an operation of `host.sh`, and returns its output.
    pub(super) fn run(self, operation: &[&str]) -> anyhow::Result<String> {
        let output = self.start(operation)?.wait_with_output().context("wait for ssh")?;
        if !output.status.success() {
            return Err(self.failure(output.status.code(), &String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts an operation, and leaves its standard input open.
    fn start(self, operation: &[&str]) -> anyhow::Result<Child> {
        let mut ssh = Command::new("ssh");
        ssh.args(ssh_options().split_whitespace()).args(["-T", "-l", self.user, "--", self.target]);
        ssh.arg(if self.user == "root" { "sh -s" } else { "sudo -n sh -s" });
        let spawned = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = spawned.context("run ssh (is OpenSSH installed?)")?;
        let args = Zeroizing::new(operation.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "));
        // The braces make the shell read the whole script first, so a dropped connection runs nothing.
        let script = Zeroizing::new(format!("{{\nset -- {}\n{HOST_SCRIPT}\nexit\n}}\n", *args));
        if let Some(stdin) = &mut child.stdin {
            // Ignore write errors: if ssh has already exited, its exit status reports the failure.
            let _ = stdin.write_all(script.as_bytes());
        }
        Ok(child)
    }

    fn failure(self, code: Option<i32>, stderr: &str) -> anyhow::Error {
        let (name, target, destination) = (self.name, self.target, self.destination());
        let last = stderr.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no message");
        match code {
            Some(SSH_FAILED) if stderr.contains("REMOTE HOST IDENTIFICATION HAS CHANGED") => anyhow!(
                "{name}: the SSH host key of {target} has changed. If you reinstalled or replaced the machine, run `ssh-keygen -R {target}`; \
                 otherwise the connection may be intercepted"
            ),
            Some(SSH_FAILED) if stderr.contains("Permission denied") => {
                anyhow!("{name}: {destination} rejected the login: authorize your SSH key there, and load it with ssh-add ({last})")
            }
            Some(SSH_FAILED) if stderr.contains("Host key verification failed") => {
                anyhow!(
                    "{name}: {destination} {Unreachable} ({last}): add its host key to known_hosts, or to a workflow's FLOE_KNOWN_HOSTS"
                )
            }
            Some(SSH_FAILED) if !self.is_declared => {
                anyhow!("{destination} {Unreachable} ({last}): start the machine, or correct its address")
            }
            Some(SSH_FAILED) => anyhow!(
                "{name}: {destination} {Unreachable} ({last}): start the machine, correct its address, or remove it from the inventory; \
                 -skip {name} continues without it"
            ),
            _ => anyhow!("{name}: a command on {destination} failed: {last}"),
        }
    }
}

/// Quotes `word` for a POSIX shell.
fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_arguments_are_not_interpreted() {
        let word = "a 'b' \"c\" $(d) `e` \\ \n; f";
        let output = Command::new("sh").args(["-c", &format!("printf %s {}", quote(word))]).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&output.stdout), word);
    }
}
