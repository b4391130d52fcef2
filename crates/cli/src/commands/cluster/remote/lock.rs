//! The lock that keeps out a second operator: an SSH session on each server that holds a file lock. It ends with this process, however that ends.

use super::Remote;
use anyhow::{Context, bail};
use floe_inventory::Host;
use std::{
    io::{BufRead, BufReader, Write},
    process::Child,
    time::Duration,
};

/// How often a session is told that this process is alive. `host.sh` waits a minute.
const KEEPALIVE: Duration = Duration::from_secs(10);

struct Session(Child);

impl Session {
    fn open(host: &Host, holder: &str) -> anyhow::Result<Self> {
        let remote = Remote(host);
        let mut child = remote.start(&["lock", holder])?;
        let lines = child.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).lines().map_while(Result::ok));
        let Some(answer) = lines.into_iter().find(|line| line == "locked" || line.starts_with("held by ")) else {
            let output = child.wait_with_output().context("wait for ssh")?;
            return Err(remote.failure(output.status.code(), &String::from_utf8_lossy(&output.stderr)));
        };
        let stdin = child.stdin.take();
        let session = Self(child);
        if answer != "locked" {
            bail!("{}: another floe cluster apply is running (lock {answer}): wait until it has ended", host.name);
        }
        if let Some(mut stdin) = stdin {
            std::thread::spawn(move || {
                while stdin.write_all(b"\n").is_ok() {
                    std::thread::sleep(KEEPALIVE);
                }
            });
        }
        Ok(session)
    }

    fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The locks on all servers.
pub(crate) struct Locks<'a> {
    holder: String,
    sessions: Vec<(&'a Host, Session)>,
}

impl<'a> Locks<'a> {
    /// Locks the hosts in order, so that of two operators one gets all of them.
    pub(crate) fn take(hosts: impl Iterator<Item = &'a Host>) -> anyhow::Result<Self> {
        let user = std::env::var("USER").unwrap_or_else(|_| nix::unistd::getuid().to_string());
        let machine = nix::unistd::gethostname().unwrap_or_default();
        let holder = format!("{user}@{} since {}", machine.to_string_lossy(), crate::output::moment(crate::output::now_nanos()));
        let sessions = hosts.map(|host| Ok((host, Session::open(host, &holder)?))).collect::<anyhow::Result<_>>()?;
        Ok(Self { holder, sessions })
    }

    /// Takes again the locks that a reboot has ended.
    pub(crate) fn renew(&mut self) -> anyhow::Result<()> {
        for (host, session) in &mut self.sessions {
            if !session.is_alive() {
                *session = Session::open(host, &self.holder)?;
            }
        }
        Ok(())
    }
}
