//! User ID selection for tasks that mount NFS, FUSE or another file system without ID-mapped mounts.

use floe_runtime::{TaskSpec, unmapped_paths};

/// Runs the task with the node's user IDs if its mounts need that and the node permits it. Returns the message of a task event.
///
/// If the node does not permit it, the shim refuses a writable directory that it cannot ID-map.
pub fn choose_user_ids(spec: &mut TaskSpec, allows_host_users: bool) -> Result<Option<String>, String> {
    let found = unmapped_paths(spec).map_err(|error| floe_errors::chain(&error))?;
    let Some(first) = found.first() else { return Ok(None) };
    let (path, fs_type) = (first.path.display(), &first.fs_type);
    spec.host_namespaces.user = allows_host_users;
    Ok(Some(if allows_host_users {
        format!("Running with the node's user IDs, so that files in {path} ({fs_type}) keep their owners")
    } else {
        let effect = if first.is_submount { "it is read-only and its files appear" } else { "its files appear" };
        format!(
            "Unless {path} ({fs_type}) supports ID-mapped mounts, {effect} as owned by nobody; set client.host_namespaces = true to use it"
        )
    }))
}
