//! Allows one agent per bridge. Two agents on the same bridge would remove each other's networks as orphans.

use anyhow::{Context, bail};
use nix::fcntl::{Flock, FlockArg};
use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::Path,
};

/// The lock directory. Like the networks, it does not survive a reboot.
const LOCK_DIR: &str = "/run/floe/locks";

/// An exclusive lock on a bridge. The kernel releases it however the process exits.
#[derive(Debug)]
pub(crate) struct BridgeLock {
    _file: Flock<File>,
}

impl BridgeLock {
    /// Locks `bridge` in this process's network namespace.
    pub(crate) fn acquire(bridge: &str) -> anyhow::Result<Self> {
        let netns = std::fs::metadata("/proc/self/ns/net").context("inspect this process's network namespace")?.ino();
        let dir = Path::new(LOCK_DIR);
        DirBuilder::new().recursive(true).mode(0o711).create(dir).with_context(|| format!("make {LOCK_DIR}"))?;
        let path = dir.join(format!("{netns}.{bridge}"));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .with_context(|| format!("open {}", path.display()))?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(mut file) => {
                // The PID is only for the error message below, so a failed write is harmless.
                let _ = file.set_len(0).and_then(|()| file.rewind()).and_then(|()| write!(file, "{}", std::process::id()));
                Ok(Self { _file: file })
            }
            Err((mut file, nix::errno::Errno::EWOULDBLOCK)) => {
                let mut holder = String::new();
                let _ = file.read_to_string(&mut holder);
                bail!(
                    "bridge {bridge:?} belongs to another floe agent on this machine (process {holder}); stop that one, or give this one a bridge of its own \
                     (client.bridge_network_name and bridge_network_subnet)"
                )
            }
            Err((_, error)) => Err(error).with_context(|| format!("lock {}", path.display())),
        }
    }
}
