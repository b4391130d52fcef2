//! The helper's second wall, inside its container: Landlock (landlock(7)), as far as the kernel has it.
//!
//! The container shares the node's network, and with that its abstract sockets and its ports. Here the helper loses those, and the right to run what it fetched.

use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr, Scope, path_beneath_rules,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The newest Landlock that this was tried with: Linux 6.12.
const KNOWN: ABI = ABI::V6;

/// From now on this thread and all that it starts write only below `writable`, run nothing from there, bind no TCP port, and reach neither abstract sockets nor
/// processes of others. A kernel that cannot do some of it does the rest.
pub(crate) fn enter(writable: &[&Path]) -> io::Result<()> {
    // Before Linux 5.19 it would forbid every rename between folders.
    if Ruleset::default().set_compatibility(CompatLevel::HardRequirement).handle_access(AccessFs::Refer).is_err() {
        return Ok(());
    }
    let all = AccessFs::from_all(KNOWN);
    let mut programs: Vec<PathBuf> = fs::read_dir("/")?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    programs.retain(|top| !writable.iter().any(|folder| folder.starts_with(top)));
    let restrict = || {
        let closed = Ruleset::default().handle_access(all)?.handle_access(AccessNet::BindTcp)?.scope(Scope::from_all(KNOWN))?;
        closed
            .create()?
            .add_rules(path_beneath_rules(programs, AccessFs::from_read(KNOWN)))?
            .add_rules(path_beneath_rules(["/dev/null"], all))?
            .add_rules(path_beneath_rules(writable, all & !AccessFs::Execute))?
            .restrict_self()
    };
    restrict().map(drop).map_err(io::Error::other)
}
