//! Prevents concurrent `floe cluster apply` runs: an SSH session on each server holds a file lock. The locks are released when this process
//! exits for any reason.

use super::Remote;
use anyhow::{Context, bail};
use floe_inventory::Host;
use std::{
    io::{BufRead, BufReader, Write},
    process::Child,
    time::Duration,
};

/// Interval between keepalives on a session. `host.sh` times out after a minute.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

struct LockSession(Child);

impl LockSession {
    fn open(host: &Host, holder: &str) -> anyhow::Result<Self> {
        let remote = Remote(host).login();
        let mut child = remote.start(&["lock", holder])?;
        let lines = child.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).lines().map_while(Result::ok));
        let Some(response) = lines.into_iter().find(|line| line == "locked" || line.starts_with("held by ")) else {
            let output = child.wait_with_output().context("wait for ssh")?;
            return Err(remote.failure(output.status.code(), &String::from_utf8_lossy(&output.stderr)));
        };
        let stdin = child.stdin.take();
        let session = Self(child);
        if response != "locked" {
            bail!("{}: another floe cluster apply is running (lock {response}): wait until it has ended", host.name);
        }
        if let Some(mut stdin) = stdin {
            std::thread::spawn(move || {
                while stdin.write_all(b"\n").is_ok() {
                    std::thread::sleep(KEEPALIVE_INTERVAL);
                }
            });
        }
        Ok(session)
    }

    fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for LockSession {
    fn drop(&mut self) {
        // Ignore errors: ssh may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The locks on all servers.
pub(crate) struct Locks<'a> {
    holder: String,
    sessions: Vec<(&'a Host, LockSession)>,
}

impl<'a> Locks<'a> {
    /// Locks the hosts in order, so that one of two concurrent operators gets all locks.
    pub(crate) fn acquire(hosts: impl Iterator<Item = &'a Host>) -> anyhow::Result<Self> {
        let user = std::env::var("USER").unwrap_or_else(|_| nix::unistd::getuid().to_string());
        let machine = nix::unistd::gethostname().unwrap_or_default();
        let holder = format!("{user}@{} since {}", machine.to_string_lossy(), crate::output::timestamp(crate::output::now_nanos()));
        let sessions = hosts.map(|host| Ok((host, LockSession::open(host, &holder)?))).collect::<anyhow::Result<_>>()?;
        Ok(Self { holder, sessions })
    }

    /// Reacquires locks that were lost to a reboot.
    pub(crate) fn renew(&mut self) -> anyhow::Result<()> {
        for (host, session) in &mut self.sessions {
            if !session.is_alive() {
                *session = LockSession::open(host, &self.holder)?;
            }
        }
        Ok(())
    }
}
