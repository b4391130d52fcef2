//! Allocations' disks. A size that the job states is a limit; the default size is only a reservation.
//!
//! | part | in | out |
//! |---|---|---|
//! | [`measure`] | an allocation's folders | bytes |
//! | [`quota`] | an allocation's size | a limit that the file system enforces, where it can |
//! | [`space`] | a file system | whether its free space is low or gone |
//! | [`inherit`] | the folders of the allocation before | those of its successor, where the group wants that |
//! | [`travel`] | an archive of those folders, from another node | the same |
//! | [`watch`] | bytes, what the disk has free, time | when to look again, and whose end it is |

mod inherit;
mod measure;
pub(crate) mod quota;
mod space;
mod travel;
pub(crate) mod watch;

use crate::paths::NodePaths;
use floe_model::Allocation;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

pub(crate) use inherit::{awaits_data, giver, has_come, has_data, is_sticky, take_over, wants_to_travel};
pub(crate) use measure::Usage;
pub(crate) use space::Space;
pub(crate) use travel::{fetch, send};

const MIB: u64 = 1 << 20;

/// An allocation that takes more of the disk than its group asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Excess {
    /// What was found, in mebibytes; `None` when it cannot be measured.
    pub(crate) used_mb: Option<u64>,
    /// What its group asked for.
    pub(crate) size_mb: u64,
}

pub(crate) fn excess(alloc: &Allocation, usage: Usage) -> Excess {
    let used_mb = match usage {
        Usage::Bytes(bytes) => Some(bytes.div_ceil(MIB)),
        Usage::Endless => None,
    };
    Excess { used_mb, size_mb: size_bytes(alloc) / MIB }
}

/// What each of them takes; those that could not be measured are left out. Measuring stops at `enough` bytes.
pub(crate) async fn look(paths: &NodePaths, allocs: Vec<Arc<Allocation>>, enough: fn(&Allocation) -> u64) -> Vec<(Arc<Allocation>, Usage)> {
    let paths = paths.clone();
    let looked = tokio::task::spawn_blocking(move || {
        let measure = |alloc: Arc<Allocation>| {
            let (root, logs) = (paths.alloc(&alloc.id).root, Path::new("alloc/logs"));
            match measure::measure(&root, (logs, allowed_logs(&alloc)), enough(&alloc)) {
                Ok(usage) => Some((alloc, usage)),
                // Its folders are being made, or removed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
                Err(error) => {
                    tracing::warn!(alloc = %alloc.id, %error, "failed to measure the allocation's disk usage");
                    None
                }
            }
        };
        allocs.into_iter().filter_map(measure).collect()
    });
    looked.await.unwrap_or_else(|error| {
        tracing::error!(%error, "failed to measure allocation disk usage");
        Vec::new()
    })
}

/// Whether the allocation's size is a limit, and not only a reservation.
pub(crate) fn has_limit(alloc: &Allocation) -> bool {
    alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)).is_none_or(floe_model::TaskGroup::has_disk_limit)
}

/// What is reserved for the allocation.
pub(crate) fn size_bytes(alloc: &Allocation) -> u64 {
    u64::try_from(alloc.allocated_resources.shared.disk_mb).unwrap_or(0).saturating_mul(MIB)
}

/// What the logs of its tasks may take, by their own bounds: two outputs each.
fn allowed_logs(alloc: &Allocation) -> u64 {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    let of_task = |t: &floe_model::Task| {
        let total = t.log_config.clone().unwrap_or_default().total_mb();
        u64::try_from(total).unwrap_or(0).saturating_mul(2 * MIB)
    };
    group.map_or(0, |g| g.tasks.iter().map(of_task).fold(0, u64::saturating_add))
}

/// What the disk of a folder has free. Zero when nobody knows: then only time says when to look.
pub(crate) fn free_bytes(folder: &Path) -> u64 {
    let folder: PathBuf = folder.to_owned();
    nix::sys::statvfs::statvfs(&folder).map_or(0, |s| s.blocks_free().saturating_mul(s.fragment_size()))
}
