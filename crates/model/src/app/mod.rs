//! Apps: their names, which jobs they have, and where those keep their data.

pub mod membership;
mod mounts;

pub use mounts::{Mount, MountTarget, csi_mounts, mount_targets, mounts};

use crate::{Job, group::Constraint, ids::DEFAULT_NAMESPACE};

/// Joins an app's name and a stage's. No app's name has it, so the pattern `APP--*` matches no other app.
pub const STAGE_SEPARATOR: &str = "--";
/// The job metadata key that stands for `-take-over`.
pub const TAKE_OVER_KEY: &str = "floe.take-over";
/// The job metadata key that stands for `-leave`.
pub const LEAVE_KEY: &str = "floe.leave";
/// A namespace is a label of its services' DNS names.
pub const MAX_NAMESPACE_BYTES: usize = 63;

/// Validates the name that a file gives its app, which also names a namespace.
///
/// # Errors
/// If it is no DNS label, or could be taken for a stage.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    if name.split('-').all(is_word) && name.len() <= MAX_NAMESPACE_BYTES && name != DEFAULT_NAMESPACE {
        return Ok(());
    }
    Err(format!("an app's name has 1 to {MAX_NAMESPACE_BYTES} lower-case letters, digits and single inner dashes, and is not \"default\""))
}

/// The namespace that a named app and a stage select; `None` without either.
pub fn namespace_of(app: Option<&str>, stage: Option<&str>) -> Option<String> {
    match (app, stage) {
        (Some(app), Some(stage)) => Some(format!("{app}{STAGE_SEPARATOR}{stage}")),
        _ => app.or(stage).map(str::to_owned),
    }
}

/// Whether the constraint names one node.
pub fn is_pin(constraint: &Constraint) -> bool {
    constraint.l_target == "${node.unique.name}" && ["", "="].contains(&constraint.operand.as_str())
}

/// The name of the only node that the job may run on.
pub fn pinned_node(job: &Job) -> Option<&str> {
    job.constraints.iter().find(|constraint| is_pin(constraint)).map(|pin| pin.r_target.as_str())
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_name_looks_like_a_stage_of_another_app() {
        assert_eq!(super::check_name("shop-2"), Ok(()));
        for name in ["", "default", "shop--qa", "shop-", "-shop", "Shop", "a_b", "*", &"a".repeat(64)] {
            assert!(super::check_name(name).is_err(), "{name}");
        }
    }
}
