//! The machines behind an inventory's hosts: what they have, whether that fits their configuration, and the entry for a new one.

mod capacity;
mod disks;
mod entry;
mod hardware;
mod preflight;
mod requirements;

pub use capacity::{BuildResources, check_build, check_space};
pub use disks::{DiskReport, disk_report};
pub use entry::{EntryOptions, Platform, entry, tunnel_address};
pub use hardware::{Address, Device, Disk, Hardware};
pub use preflight::{Findings, PERSISTENT_PATHS, check, check_installer, placeholders};
pub use requirements::{LayoutDisk, LayoutPartition, Mount, Requirements};
