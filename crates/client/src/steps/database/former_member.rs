//! Finds the data of a former member in a task that runs without failover, so that the script takes back what Patroni left there.

use floe_model::Allocation;
use floe_node::files::read_beneath;
use floe_runtime::TaskSpec;
use std::path::Path;

/// In the data directory. It has the [`mark`] of the member's task.
const MARK_FILE: &str = "floe-member";
const MAX_MARK_BYTES: usize = 4096;

/// Tells the member's own task from a console or another job that mounts the volume while the member runs.
pub(super) fn mark(alloc: &Allocation, task: &str) -> String {
    format!("{}/{}/{task}", alloc.job_id, alloc.task_group)
}

/// Whether the task's `PGDATA` has this mark. Blocks.
pub(super) fn has_mark(spec: &TaskSpec, mark: &str) -> bool {
    let Some(file) = spec.env.get("PGDATA").map(|data| Path::new(data).join(MARK_FILE)) else { return false };
    let binds = spec.binds.iter().map(|bind| match &bind.below {
        Some(base) => (base.as_path(), bind.source.as_path(), &bind.destination),
        None => (bind.source.as_path(), Path::new(""), &bind.destination),
    });
    let mounts = binds.chain(spec.volumes.iter().map(|volume| (volume.source.as_path(), Path::new(""), &volume.destination)));
    mounts.filter_map(|(base, inside, destination)| Some((base, inside.join(file.strip_prefix(destination).ok()?)))).any(|(base, path)| {
        // A volume that is new, or whose file cannot be read, was no member's.
        matches!(read_beneath(base, &path.to_string_lossy(), MAX_MARK_BYTES), Ok(Some(found)) if found.trim_end() == mark)
    })
}
