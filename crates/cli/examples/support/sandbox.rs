//! Isolates a benchmark that opens thousands of connections from the rest of the machine.

use crate::namespace;
use anyhow::ensure;
use nix::{
    mount::{MsFlags, mount},
    sys::resource::{Resource, getrlimit, setrlimit},
};
use std::{fs, path::Path};

/// Re-executes this program in a network namespace without routes, and raises its limit of open files. `floe` is the binary under test.
pub(crate) fn enter(floe: &Path) -> anyhow::Result<()> {
    namespace::enter_for(floe, &std::env::args().skip(1).collect::<Vec<_>>());
    ensure!(fs::read_to_string("/proc/net/route")?.lines().count() <= 1, "the network namespace has a route");
    // Mount a private /run/floe, so that the token file cannot collide with that of another agent on this machine.
    fs::create_dir_all("/run/floe")?;
    mount(Some("tmpfs"), "/run/floe", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?)
}
