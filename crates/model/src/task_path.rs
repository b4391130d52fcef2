//! Paths of templates and artifacts, which are relative to the task's directory even with a leading slash.

/// Entries in the task directory that are reserved for the client.
pub const RESERVED_ENTRIES: [&str; 2] = ["private", "image"];
/// The directories that are mounted into every task.
const MOUNTED_DIRS: [&str; 4] = ["local", "secrets", "tmp", "alloc"];

/// The path's top-level entry, if an isolated task can see it only through an explicit mount.
pub fn unmounted_entry(path: &str) -> Option<&str> {
    let first = path.split('/').find(|part| !matches!(*part, "" | ".")).unwrap_or_default();
    // `/tmp` counts as unmounted, because a container image has its own.
    (!first.contains("${") && (!MOUNTED_DIRS.contains(&first) || path.starts_with("/tmp"))).then_some(first)
}

/// The warning for a destination that the task does not see.
pub fn mount_hint(path: &str) -> String {
    let relative = crate::report::quoted(path.trim_start_matches('/'));
    format!("the destination is {relative} in the task's directory, which an isolated task does not see; mount it, or write below local/")
}

/// Rewrites `../alloc/` to `alloc/`, the spelling that all clients resolve.
pub(crate) fn canonicalize(task: &mut crate::Task) {
    let templates = task.templates.iter_mut().flat_map(|template| [&mut template.source_path, &mut template.dest_path]);
    for path in templates.chain(task.artifacts.iter_mut().map(|artifact| &mut artifact.relative_dest)) {
        if let Some(rest) = path.strip_prefix("../alloc").filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            *path = format!("alloc/{}", rest.trim_start_matches('/'));
        }
    }
}
