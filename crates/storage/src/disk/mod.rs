//! Allocations' ephemeral disks. A size set in the job is a limit; the default size is only a reservation.
//!
//! | module | input | output |
//! |---|---|---|
//! | [`measure`] | an allocation directory | its disk usage |
//! | [`quota`] | an allocation's disk size | a limit that the file system enforces, where supported |
//! | [`space`] | a file system | whether its free space is low or exhausted |
//! | [`inherit`] | the previous allocation's directories | the same data in its successor, for sticky disks |
//! | [`migrate`] | an archive of those directories from another node | the same |
//! | [`watch`] | usage, free space and time | when to measure again, and which allocations to stop |

pub mod image_volumes;
mod inherit;
pub(crate) mod measure;
mod migrate;
pub mod quota;
mod space;
pub mod watch;

use floe_model::{Allocation, Task, TaskGroup, group::DEFAULT_EPHEMERAL_DISK_MB, identity::API_AUDIENCE};
use floe_node::paths::NodePaths;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

pub use inherit::{Inherited, clear_data_pending, data_source, has_data, inherit_data, is_sticky, mark_data_pending, should_migrate};
pub use measure::Usage;
pub use migrate::{fetch, send};
pub use space::{Capacity, Space};

const MIB: u64 = 1 << 20;

/// The usage of an allocation that exceeds its group's disk size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excess {
    /// Measured usage in MiB; `None` if it cannot be measured.
    pub used_mb: Option<u64>,
    /// The group's disk size in MiB.
    pub size_mb: u64,
}

/// Pairs an allocation's usage with its disk size, both in MiB.
pub fn excess(alloc: &Allocation, usage: Usage) -> Excess {
    let used_mb = match usage {
        Usage::Bytes(bytes) => Some(bytes.div_ceil(MIB)),
        Usage::Unmeasurable => None,
    };
    Excess { used_mb, size_mb: size_bytes(alloc) / MIB }
}

/// Measures each allocation's disk usage, omitting those that could not be measured. A measurement stops once it exceeds `cutoff` bytes.
pub async fn measure_allocs(
    paths: &NodePaths,
    allocs: Vec<Arc<Allocation>>,
    cutoff: fn(&Allocation) -> u64,
) -> Vec<(Arc<Allocation>, Usage)> {
    let paths = paths.clone();
    let measured = floe_node::spawn_blocking(move || {
        let measure = |alloc: Arc<Allocation>| {
            let (root, logs) = (paths.alloc(&alloc.id).root, Path::new("alloc/logs"));
            match measure::measure(&root, (logs, log_allowance(&alloc)), cutoff(&alloc)) {
                Ok(usage) => Some((alloc, usage)),
                // The directory is being created or removed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
                Err(error) => {
                    tracing::warn!(alloc = %alloc.id, %error, "failed to measure the allocation's disk usage");
                    None
                }
            }
        };
        allocs.into_iter().filter_map(measure).collect()
    });
    measured.await.unwrap_or_else(|error| {
        tracing::error!(%error, "failed to measure allocation disk usage");
        Vec::new()
    })
}

/// Whether the allocation's size is a limit, and not only a reservation.
pub fn has_limit(alloc: &Allocation) -> bool {
    alloc
        .job
        .as_deref()
        .and_then(|job| job.group(&alloc.task_group))
        .is_none_or(|group| group.has_disk_limit() && !has_imported_size(group))
}

/// Whether a release's `floe import` stored Nomad's default size as if it were stated. It also kept the audience that Nomad writes into
/// every task's default identity.
fn has_imported_size(group: &TaskGroup) -> bool {
    let is_from_nomad = |task: &Task| task.identity.as_ref().is_some_and(|identity| identity.audience == [API_AUDIENCE]);
    group.disk_mb() == DEFAULT_EPHEMERAL_DISK_MB && !group.tasks.is_empty() && group.tasks.iter().all(is_from_nomad)
}

/// The allocation's reserved disk size.
pub fn size_bytes(alloc: &Allocation) -> u64 {
    u64::try_from(alloc.allocated_resources.shared.disk_mb).unwrap_or(0).saturating_mul(MIB)
}

/// The total log space in bytes that the tasks' log settings allow, counting stdout, stderr and their time indexes, which are at most
/// half as large.
fn log_allowance(alloc: &Allocation) -> u64 {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    let task_allowance = |t: &floe_model::Task| {
        let total = t.log_config.clone().unwrap_or_default().total_mb();
        u64::try_from(total).unwrap_or(0).saturating_mul(3 * MIB)
    };
    group.map_or(0, |g| g.tasks.iter().map(task_allowance).fold(0, u64::saturating_add))
}

/// Free space on the directory's file system. Zero on error, in which case measurements are scheduled by time alone.
pub fn free_bytes(dir: &Path) -> u64 {
    let dir: PathBuf = dir.to_owned();
    nix::sys::statvfs::statvfs(&dir).map_or(0, |s| s.blocks_free().saturating_mul(s.fragment_size()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn default_size_that_a_release_imported_is_no_limit() {
        let is_limited = |size_mb: u32, identity: &Value| {
            let group = json!({"Name": "g", "EphemeralDisk": {"SizeMB": size_mb}, "Tasks": [{"Identity": identity}]});
            let alloc = json!({"TaskGroup": "g", "Job": {"TaskGroups": [group]}});
            has_limit(&floe_model::wire::from_value::<Allocation>(alloc).unwrap().value)
        };
        let imported = json!({"Name": "default", "Audience": ["nomadproject.io"]});
        assert!(!is_limited(300, &imported));
        assert!(is_limited(500, &imported) && is_limited(300, &Value::Null) && is_limited(300, &json!({"Env": true})));
    }
}
