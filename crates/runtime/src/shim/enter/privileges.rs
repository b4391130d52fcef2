//! A task's privileges, read from its init process. That process is floe's own, has all of the task's restrictions, and never changes them.
//! A program that enters the task assumes exactly these privileges. If the task's own program is PID 1, they are those that the shim
//! saved at its start or, without `exec_as_started`, whatever it has retained.

use std::fs;
use std::io;
use std::path::Path;

use nix::errno::Errno;
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};

/// The highest capability number that fits in a set.
const LAST_CAPABILITY: u32 = 63;
/// `CAP_KILL`.
const KILL: u32 = 5;
/// `CAP_SYS_ADMIN`.
const SYS_ADMIN: u32 = 21;
/// The copy of `/proc/PID/status` in the shim's directory.
const STATUS_FILE: &str = "status";
/// Number of rlimit resource types.
const RLIMIT_COUNT: u32 = 16;

/// User, groups, capabilities and rlimits, with IDs as seen in the task's user namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::shim) struct Privileges {
    uid: u32,
    gid: u32,
    groups: Vec<u32>,
    inheritable: u64,
    permitted: u64,
    effective: u64,
    bounding: u64,
    ambient: u64,
    pid: i32,
}

fn missing_field(line: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("no {line} in the status of a process"))
}

impl Privileges {
    /// Reads the privileges of a process whose host ID range starts at `first_id`.
    pub(in crate::shim) fn of(pid: i32, first_id: u32) -> io::Result<Self> {
        Self::parse(pid, first_id, &fs::read_to_string(format!("/proc/{pid}/status"))?)
    }

    /// Saves the privileges of a process in the shim's directory.
    pub(in crate::shim) fn save(pid: i32, dir: &Path) -> io::Result<()> {
        fs::write(dir.join(STATUS_FILE), fs::read(format!("/proc/{pid}/status"))?)
    }

    /// Like [`Self::of`], from the copy that [`Self::save`] made.
    pub(super) fn saved(pid: i32, first_id: u32, dir: &Path) -> io::Result<Self> {
        Self::parse(pid, first_id, &fs::read_to_string(dir.join(STATUS_FILE))?)
    }

    fn parse(pid: i32, first_id: u32, status: &str) -> io::Result<Self> {
        let line = |name: &'static str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            line.ok_or_else(|| missing_field(name))
        };
        let to_container = |id: &str| id.parse::<u32>().ok().and_then(|id| crate::ids::IdMap(first_id).to_container(id));
        let id = |name| line(name)?.split_ascii_whitespace().next().and_then(to_container).ok_or_else(|| missing_field(name));
        let set = |name| u64::from_str_radix(line(name)?.trim(), 16).map_err(|_| missing_field(name));
        Ok(Self {
            uid: id("Uid")?,
            gid: id("Gid")?,
            groups: line("Groups")?.split_ascii_whitespace().filter_map(to_container).collect(),
            inheritable: set("CapInh")?,
            permitted: set("CapPrm")?,
            effective: set("CapEff")?,
            bounding: set("CapBnd")?,
            ambient: set("CapAmb")?,
            pid,
        })
    }

    /// The process that they were read from.
    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    /// Copies the process's rlimits. Must run before entering its namespaces, where limits cannot be raised.
    pub(super) fn apply_limits(&self) -> io::Result<()> {
        for kind in 0..RLIMIT_COUNT {
            let mut limit = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
            // SAFETY: the structure outlives both calls, and null is allowed for the unused argument.
            unsafe {
                Errno::result(libc::prlimit64(self.pid, kind, std::ptr::null(), &raw mut limit))?;
                Errno::result(libc::prlimit64(0, kind, &raw const limit, std::ptr::null_mut()))?;
            }
        }
        Ok(())
    }

    /// Permanently drops to these privileges. Must run in the task's user namespace.
    pub(in crate::shim) fn assume(&self) -> nix::Result<()> {
        for capability in (0..=LAST_CAPABILITY).filter(|c| self.bounding & (1 << c) == 0) {
            match prctl(libc::PR_CAPBSET_DROP, capability.into(), 0) {
                // Past the last capability that the kernel knows.
                Err(Errno::EINVAL) => break,
                result => result?,
            }
        }
        let groups: Vec<Gid> = self.groups.iter().map(|group| Gid::from_raw(*group)).collect();
        setgroups(&groups)?;
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        setresgid(gid, gid, gid)?;
        // Keep the capabilities across the change of user, until they are set below.
        nix::sys::prctl::set_keepcaps(true)?;
        setresuid(uid, uid, uid)?;
        set_capabilities(self.effective, self.permitted, self.inheritable)?;
        nix::sys::prctl::set_keepcaps(false)?;
        prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL as u64, 0)?;
        for capability in (0..=LAST_CAPABILITY).filter(|c| self.ambient & (1 << c) != 0) {
            prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE as u64, capability.into())?;
        }
        Ok(())
    }
}

/// Permanently becomes the user and group `id`, with no capability but `CAP_KILL`.
pub(super) fn keep_only_kill(id: u32) -> nix::Result<()> {
    let kill = 1 << KILL;
    Privileges { uid: id, gid: id, groups: Vec::new(), inheritable: 0, permitted: kill, effective: kill, bounding: 0, ambient: 0, pid: 0 }
        .assume()
}

fn prctl(option: i32, first: u64, second: u64) -> nix::Result<()> {
    // SAFETY: these options take numbers only.
    Errno::result(unsafe { libc::prctl(option, first, second, 0, 0) }).map(drop)
}

/// Header for `capset`. The data holds the lower halves of all sets, then the upper halves.
#[repr(C)]
struct CapHeader {
    version: u32,
    pid: i32,
}

#[repr(C)]
#[derive(Clone, Copy)]
struct CapData {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

const VERSION_3: u32 = 0x2008_0522;

#[allow(clippy::cast_possible_truncation, reason = "splits a u64 into two u32 halves")]
fn set_capabilities(effective: u64, permitted: u64, inheritable: u64) -> nix::Result<()> {
    let header = CapHeader { version: VERSION_3, pid: 0 };
    let half = |shift: u32| CapData {
        effective: (effective >> shift) as u32,
        permitted: (permitted >> shift) as u32,
        inheritable: (inheritable >> shift) as u32,
    };
    let sets = [half(0), half(32)];
    // SAFETY: both outlive the call and have the layout that this interface version requires.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, &raw const header, sets.as_ptr()) }).map(drop)
}

/// Removes `CAP_SYS_ADMIN` from this process's effective and permitted sets.
pub(in crate::shim) fn drop_sys_admin() -> nix::Result<()> {
    let mut header = CapHeader { version: VERSION_3, pid: 0 };
    let mut sets = [CapData { effective: 0, permitted: 0, inheritable: 0 }; 2];
    // SAFETY: both outlive the call and have the layout that this interface version requires.
    Errno::result(unsafe { libc::syscall(libc::SYS_capget, &raw mut header, sets.as_mut_ptr()) })?;
    let without = |set: fn(&CapData) -> u32| {
        let [low, high] = sets.each_ref().map(|half| u64::from(set(half)));
        ((high << 32) | low) & !(1 << SYS_ADMIN)
    };
    set_capabilities(without(|half| half.effective), without(|half| half.permitted), without(|half| half.inheritable))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const STATUS: &str = "Name:\tx\nUid:\t100101\t100101\t100101\t100101\nGid:\t100102\t1\t1\t1\nGroups:\t100103 7 \nCapInh:\t0000000000000000\n\
                          CapPrm:\t0000000000000400\nCapEff:\t0000000000000400\nCapBnd:\t00000000000004ff\nCapAmb:\t0000000000000400\n";

    #[test]
    fn ids_are_mapped_into_the_container() {
        let privileges = Privileges::parse(7, 100_000, STATUS).unwrap();
        // A host group without a mapping is dropped.
        assert_eq!((privileges.uid, privileges.gid, privileges.groups.as_slice()), (101, 102, &[103][..]));
        assert_eq!((privileges.permitted, privileges.bounding, privileges.ambient, privileges.inheritable), (0x400, 0x4ff, 0x400, 0));
    }

    #[test]
    fn incomplete_status_is_rejected() {
        assert!(Privileges::parse(7, 200_000, STATUS).is_err(), "the user is outside the task's ID range");
        assert!(Privileges::parse(7, 100_000, &STATUS.replace("CapBnd", "Other")).is_err());
        assert!(Privileges::parse(7, 100_000, "").is_err());
    }
}
