//! The commands of a `backup` block with a preset. Jobs do not store them, so a new script must load the dumps of all earlier ones.

use floe_model::{TaskGroup, app::mount_targets, backup_policy::BackupPolicy};

/// Runs the function `action` of a preset's script, for the volume at `path` in the task.
pub(super) fn command(kind: &str, action: &str, path: &str) -> Option<Vec<String>> {
    let script = match kind {
        "postgres" => include_str!("postgres.sh"),
        "mariadb" | "mysql" => include_str!("mysql.sh"),
        "sqlite" => include_str!("sqlite.sh"),
        _ => return None,
    };
    Some(["sh", "-c", script, kind, action, path].map(str::to_owned).into())
}

/// The command that makes a group's dumps.
pub fn dump(policy: &BackupPolicy, group: &TaskGroup) -> Vec<String> {
    let of_preset = || {
        let target = mount_targets(group, group.task(&policy.task)?, &policy.dumped(group, "")?).into_iter().next()?;
        command(policy.dump_kind()?, "dump", &target.path)
    };
    of_preset().unwrap_or_else(|| policy.dump.clone())
}
