//! The helper's second layer of isolation, inside its container: Landlock (landlock(7)), to the extent that the kernel supports it.
//!
//! The container shares the node's network namespace, including its abstract sockets and ports. Landlock denies the helper those, and
//! prevents it from executing what it downloaded.

use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr, Scope, path_beneath_rules,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The newest Landlock ABI that was tested: Linux 6.12.
const TESTED_ABI: ABI = ABI::V6;

/// Restricts this thread and everything it spawns: writes only under `writable`, no execution from there, no TCP binds, and no access to
/// abstract sockets or processes outside the sandbox. Restrictions that the kernel does not support are skipped.
pub(crate) fn enter(writable: &[&Path]) -> io::Result<()> {
    // Skip Landlock before Linux 5.19, where it would deny every rename across directories.
    if Ruleset::default().set_compatibility(CompatLevel::HardRequirement).handle_access(AccessFs::Refer).is_err() {
        return Ok(());
    }
    let all = AccessFs::from_all(TESTED_ABI);
    let mut read_only: Vec<PathBuf> = fs::read_dir("/")?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    read_only.retain(|top| !writable.iter().any(|dir| dir.starts_with(top)));
    let restrict = || {
        let ruleset = Ruleset::default().handle_access(all)?.handle_access(AccessNet::BindTcp)?.scope(Scope::from_all(TESTED_ABI))?;
        ruleset
            .create()?
            .add_rules(path_beneath_rules(read_only, AccessFs::from_read(TESTED_ABI)))?
            .add_rules(path_beneath_rules(["/dev/null"], all))?
            .add_rules(path_beneath_rules(writable, all & !AccessFs::Execute))?
            .restrict_self()
    };
    restrict().map(drop).map_err(io::Error::other)
}
