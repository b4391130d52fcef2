//! `USER`, `LOGNAME` and `HOME` for tasks that run as one of the node's users.

use floe_runtime::{DEFAULT_EXEC_USER, Driver, TaskSpec};
use nix::unistd::{Uid, User};

/// Adds the variables that the job does not set itself. Adds none for a user ID without an entry in the user database. Blocks on the user
/// lookup.
pub(super) fn add_variables(spec: &mut TaskSpec) {
    let found = match spec.user.as_deref().and_then(|user| user.split(':').next()) {
        Some(name) => name.parse().map_or_else(|_| User::from_name(name), |uid| User::from_uid(Uid::from_raw(uid))),
        None if spec.driver == Driver::RawExec => User::from_uid(Uid::effective()),
        None => User::from_name(DEFAULT_EXEC_USER),
    };
    let Ok(Some(user)) = found else { return };
    for (name, value) in [("USER", user.name.clone()), ("LOGNAME", user.name), ("HOME", user.dir.to_string_lossy().into_owned())] {
        spec.env.entry(name.to_owned()).or_insert(value);
    }
}
