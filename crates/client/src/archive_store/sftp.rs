//! Translates an SFTP location and its host key, as restic and OpenSSH take them, for pgBackRest.
//!
//! pgBackRest needs an absolute path. Its libssh2 knows no wildcards, and chooses the type of host key without regard to those that it
//! knows. So OpenSSH connects once with the configured key, and the server names its home directory and proves its other keys.

use super::ArchiveSettings;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs,
    process::Command,
    time::{Duration, Instant},
};

/// A server may get new keys.
const FRESH_FOR: Duration = Duration::from_secs(600);
/// These come before restic's, and so replace them. A database waits for this at its start.
const OPTIONS: [&str; 6] =
    ["UpdateHostKeys=yes", "HashKnownHosts=no", "CheckHostIP=no", "ConnectTimeout=5", "ServerAliveInterval=3", "ServerAliveCountMax=3"];

/// The parts of an `sftp:` location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Account {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: String,
    path: String,
}

/// What pgBackRest needs to know of a server.
#[derive(Clone, Default)]
pub(super) struct Server {
    /// All its keys, under its own name.
    pub(super) known_hosts: String,
    /// The store's absolute path, without a final `/`.
    pub(super) directory: String,
}

impl Account {
    pub(super) fn parse(address: &str) -> Option<Self> {
        let (user, host, port, path) = floe_restic::split_sftp(address)?;
        let is_plain = !path.contains(|c: char| c.is_control() || "%?\"\\".contains(c));
        is_plain.then(|| Self { host: host.to_owned(), port, user: user.to_owned(), path: path.trim_end_matches('/').to_owned() })
    }

    /// Its name in a file of known hosts.
    fn name(&self) -> String {
        if self.port == 22 { self.host.clone() } else { format!("[{}]:{}", self.host, self.port) }
    }
}

/// Examines the server for the archive in the directory `own` of the store, unless that was done lately. Blocks.
pub(super) fn examine(account: &Account, own: &str, settings: &ArchiveSettings, known_hosts: &str) -> Result<Server, String> {
    type Arguments = (Account, String, String);
    static EXAMINED: Mutex<BTreeMap<Arguments, (Instant, Server)>> = Mutex::new(BTreeMap::new());
    let key = (account.clone(), own.to_owned(), known_hosts.to_owned());
    let earlier = EXAMINED.lock().get(&key).cloned();
    if let Some((_, server)) = earlier.as_ref().filter(|(time, _)| time.elapsed() < FRESH_FOR) {
        return Ok(server.clone());
    }
    // While the server is away, pgBackRest reports that.
    let server = connect(account, own, settings).or_else(|error| earlier.map(|(_, server)| server).ok_or(error))?;
    EXAMINED.lock().insert(key, (Instant::now(), server.clone()));
    Ok(server)
}

fn connect(account: &Account, own: &str, settings: &ArchiveSettings) -> Result<Server, String> {
    let failed = |error: std::io::Error| format!("run OpenSSH for backup.archive.repository: {error}");
    let (name, work) = (account.name(), tempfile::tempdir().map_err(failed)?);
    let found = Command::new("ssh-keygen").args(["-F", &name, "-f"]).args(&settings.known_hosts_file).output().map_err(failed)?;
    let keys = String::from_utf8_lossy(&found.stdout).into_owned();
    let keys =
        keys.lines().filter(|line| !line.starts_with(['#', '@'])).filter_map(|line| Some(format!("{name} {}\n", line.split_once(' ')?.1)));
    let (hosts, commands) = (work.path().join("hosts"), work.path().join("commands"));
    fs::write(&hosts, keys.collect::<String>()).map_err(failed)?;
    // Version 0.5.0 took every path as an absolute one, and its archives stay where they are.
    let former = format!("/{}", account.path.trim_start_matches('/'));
    fs::write(&commands, format!("@pwd\n@cd \"{former}/{own}/backup\"\n")).map_err(failed)?;
    let mut sftp = Command::new("sftp");
    sftp.args(OPTIONS.iter().chain(floe_restic::SSH_OPTIONS).flat_map(|option| ["-o", option]));
    sftp.args(["-F", "/dev/null", "-o", &format!("UserKnownHostsFile={}", hosts.display()), "-o", &format!("User={}", account.user)]);
    let host = if account.host.contains(':') { format!("[{}]", account.host) } else { account.host.clone() };
    let output = sftp.args(["-P", &account.port.to_string(), "-i"]).args(&settings.ssh_key_file).arg("-b").arg(commands).arg(host).output();
    let output = output.map_err(failed)?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let home = printed.lines().find_map(|line| line.get(line.find('/')?..));
    let home = home
        .ok_or_else(|| format!("connect to {name}: {}", String::from_utf8_lossy(&output.stderr).trim().replace(char::is_control, " ")))?;
    let is_absolute = account.path.starts_with('/') || output.status.success();
    let directory = if is_absolute { former } else { format!("{}/{}", home.trim_end_matches('/'), account.path) };
    Ok(Server { known_hosts: fs::read_to_string(hosts).map_err(failed)?, directory })
}
