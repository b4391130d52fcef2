//! The task's user namespace. It is created before the container, because the task's writable directories are mounted through its ID map.
//!
//! ID-mapped mounts are used instead of `chown` so that files are stored with the IDs that the task sees. A data volume can then move
//! between nodes and ID ranges, a restart does not walk a million files, and files that the agent wrote as root belong to root in the
//! container too.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use nix::sched::{CloneFlags, unshare};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork, pipe2};

use crate::error::{Context, SystemError};
use crate::ids::IdMap;

/// Creates a user namespace whose [`IdMap`] maps root to the host ID `start`.
pub(super) fn user_namespace(start: u32) -> Result<OwnedFd, SystemError> {
    let flags = nix::fcntl::OFlag::O_CLOEXEC;
    let (ready_read, ready_write) = pipe2(flags).context(|| "create a pipe")?;
    let (done_read, done_write) = pipe2(flags).context(|| "create a pipe")?;
    // SAFETY: the shim is single-threaded, so no lock is held in the child, which only makes system calls and exits.
    match unsafe { fork() }.context(|| "fork for a user namespace")? {
        ForkResult::Child => {
            drop((ready_read, done_write));
            let reply = if unshare(CloneFlags::CLONE_NEWUSER).is_ok() { b"1" } else { b"0" };
            drop(File::from(ready_write).write_all(reply));
            // Block until the parent has opened the namespace or has died.
            drop(File::from(done_read).read(&mut [0u8; 1]));
            // SAFETY: exits this fork of the shim immediately, without running its cleanup.
            unsafe { libc::_exit(0) }
        }
        ForkResult::Parent { child } => {
            drop((ready_write, done_read));
            let mut reply = [0u8; 1];
            let read = File::from(ready_read).read_exact(&mut reply);
            let result = if read.is_ok() && reply == *b"1" {
                map_and_open(child.as_raw(), start)
            } else {
                let limit = std::io::Error::other("the kernel refused (is user.max_user_namespaces 0?)");
                Err(SystemError::new("create a user namespace", limit))
            };
            drop(done_write);
            let _ = waitpid(child, None);
            result
        }
    }
}

fn map_and_open(pid: i32, start: u32) -> Result<OwnedFd, SystemError> {
    let [low, high] = IdMap(start).lines();
    for file in ["uid_map", "gid_map"] {
        let path = format!("/proc/{pid}/{file}");
        // Fall back to mapping only the low IDs, because an agent that itself runs in a user namespace may not have the high ones.
        fs::write(&path, format!("{low}{high}")).or_else(|_| fs::write(&path, &low)).context(|| format!("write {path}"))?;
    }
    let path = format!("/proc/{pid}/ns/user");
    Ok(File::open(&path).context(|| format!("open {path}"))?.into())
}
