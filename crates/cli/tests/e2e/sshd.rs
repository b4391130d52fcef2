//! A real OpenSSH server on the world's host, and a workstation that can log in to it.
//!
//! ```text
//! let sshd = Sshd::start(world, "n1");
//! run(sshd.floe(&["context", "add", "prod", &sshd.address()])).ok();
//! world.outside(|| run(sshd.floe(&["job", "status"]))).ok();
//! ```
//!
//! All servers of one world share the workstation's key, SSH configuration and contexts.

use crate::{
    command::{Running, run},
    world::{HOST, World, eventually},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs,
    io::Write,
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::Command,
};

/// A running sshd. It stops on drop, with its connections.
pub(crate) struct Sshd<'a> {
    world: &'a World,
    alias: String,
    port: u16,
    process: Running,
}

impl<'a> Sshd<'a> {
    /// Starts a server on a free port of [`HOST`]. The workstation's SSH configuration knows it as `alias`.
    pub(crate) fn start(world: &'a World, alias: &str) -> Self {
        Self::start_with(world, alias, "")
    }

    /// As [`Sshd::start`], with more lines for `sshd_config`.
    pub(crate) fn start_with(world: &'a World, alias: &str, settings: &str) -> Self {
        let dir = world.dir().join("ssh");
        if !dir.exists() {
            create_workstation(world);
        }
        let port = TcpListener::bind((HOST, 0)).unwrap().local_addr().unwrap().port();
        let path = dir.display();
        let config = format!(
            "{settings}\nListenAddress {HOST}:{port}\nHostKey {path}/host\nAuthorizedKeysFile {path}/user.pub\nStrictModes no\nUsePAM no\n\
             PasswordAuthentication no\nKbdInteractiveAuthentication no\nPidFile {path}/{alias}.pid\nSetEnv FLOE_E2E={}\n",
            world.tag()
        );
        let config = world.file(&format!("ssh/{alias}.conf"), config);
        let log = format!("{path}/{alias}.log");
        let process = Running::start(world.program("/usr/sbin/sshd", &["-D", "-f", config.to_str().unwrap(), "-E", &log]));
        eventually("sshd listens", || TcpStream::connect((HOST, port)).ok());
        let sshd = Self { world, alias: alias.to_owned(), port, process };
        sshd.configure_client(&format!("Host {alias}\n  HostName {HOST}\n  Port {port}\n"));
        sshd
    }

    /// `ssh://root@ALIAS`.
    pub(crate) fn address(&self) -> String {
        format!("ssh://root@{}", self.alias)
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Builds a `floe` command on the workstation. Run it in [`World::outside`] to leave SSH as its only way to the agent.
    pub(crate) fn floe(&self, arguments: &[&str]) -> Command {
        self.on_workstation(self.world.command(arguments))
    }

    /// Gives a command the workstation's `ssh` and contexts.
    pub(crate) fn on_workstation(&self, mut command: Command) -> Command {
        let path = format!("{}:{}", self.file("bin").display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).env("XDG_CONFIG_HOME", self.world.dir().join("workstation"));
        command.env_remove("FLOE_CONTEXT").env_remove("NIX_SSHOPTS");
        command
    }

    /// Appends to the workstation's SSH configuration.
    pub(crate) fn configure_client(&self, lines: &str) {
        fs::OpenOptions::new().append(true).open(self.file("config")).unwrap().write_all(lines.as_bytes()).unwrap();
    }

    /// The number of logins so far.
    pub(crate) fn logins(&self) -> usize {
        fs::read_to_string(self.file(&format!("{}.log", self.alias))).unwrap().matches("Accepted publickey").count()
    }

    /// The processes that serve the open connections.
    pub(crate) fn connections(&self) -> Vec<Pid> {
        let listener = fs::read_to_string(self.file(&format!("{}.pid", self.alias))).unwrap_or_default();
        let is_child = |pid: &i32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            status.contains(&format!("\nPPid:\t{}\n", listener.trim())) && !status.contains("(zombie)")
        };
        let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        pids.filter(is_child).map(Pid::from_raw).collect()
    }

    /// Cuts the open connections. New ones are still accepted.
    pub(crate) fn cut_connections(&self) {
        for pid in self.connections() {
            let _ = kill(pid, Signal::SIGKILL);
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.world.dir().join("ssh").join(name)
    }
}

impl Drop for Sshd<'_> {
    fn drop(&mut self) {
        // Otherwise a client could reconnect before the listener is killed.
        self.process.signal(Signal::SIGSTOP);
        self.cut_connections();
    }
}

/// Creates the keys, and an `ssh` that reads the test's configuration: OpenSSH ignores `HOME`.
fn create_workstation(world: &World) {
    let dir = world.dir().join("ssh");
    let path = dir.display();
    let ssh = world.file("ssh/bin/ssh", format!("#!/bin/sh\nexec /usr/bin/ssh -F {path}/config \"$@\"\n"));
    fs::set_permissions(ssh, fs::Permissions::from_mode(0o755)).unwrap();
    for key in ["host", "user"] {
        run(world.program("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f", &format!("{path}/{key}")])).ok();
    }
    world.file("ssh/known_hosts", format!("* {}", fs::read_to_string(dir.join("host.pub")).unwrap()));
    let config = format!(
        "IdentityFile {path}/user\nIdentitiesOnly yes\nIdentityAgent none\nUserKnownHostsFile {path}/known_hosts\nBatchMode yes\n\
         KexAlgorithms curve25519-sha256\n"
    );
    world.file("ssh/config", config);
    // sshd needs this directory, and the world has its own /run.
    fs::create_dir_all("/run/sshd").unwrap();
}
