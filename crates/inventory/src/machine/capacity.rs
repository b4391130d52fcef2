//! Whether a machine has the memory and disk space for an installation, and for compiling floe.

use super::{Findings, Hardware, Requirements};

const GIB: u64 = 1 << 30;
/// What a server sold with 4 GB reports. With less, the compiler would mostly wait for swap.
const MIN_MEMORY: u64 = 13 * GIB / 4;
/// What a server sold with 8 GB reports.
const MIN_MEMORY_WITHOUT_SWAP: u64 = 7 * GIB;
/// A swap file fills the available memory up to this.
const MEMORY_WITH_SWAP: u64 = 10 * GIB;
const MEMORY_PER_CORE: u64 = 2 * GIB;
/// For the system, the compilers and the build's files.
const BUILD_SPACE: u64 = 10 * GIB;
const SWAP_FILE_SYSTEMS: [&str; 5] = ["btrfs", "ext2", "ext3", "ext4", "xfs"];

/// What a machine gets while it compiles floe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuildResources {
    /// The size of a temporary swap file; 0 for none.
    pub swap_bytes: u64,
    /// How many compilers its memory allows at a time.
    pub max_cores: u64,
    /// What must stay free beside the swap file.
    pub disk_bytes: u64,
    /// Whether the installer's memory can hold the build's files, if the disk cannot.
    pub fits_in_memory: bool,
}

impl BuildResources {
    /// Chooses them for a machine and its configuration.
    pub fn of(hardware: &Hardware, needs: &Requirements) -> Self {
        // An installation ends whatever uses the memory now.
        let memory = if hardware.is_installed { hardware.available_memory_bytes } else { hardware.memory_bytes };
        let has_swap_files = needs.mount_of("/nix").is_some_and(|mount| SWAP_FILE_SYSTEMS.contains(&mount.fs_type.as_str()));
        let missing = MEMORY_WITH_SWAP.saturating_sub(memory) / GIB * GIB;
        Self {
            swap_bytes: if has_swap_files { missing } else { 0 },
            max_cores: (memory / MEMORY_PER_CORE).max(1),
            disk_bytes: BUILD_SPACE,
            fits_in_memory: memory >= MIN_MEMORY_WITHOUT_SWAP,
        }
    }
}

/// Checks that an empty machine can compile floe during its installation.
pub fn check_build(hardware: &Hardware, needs: &Requirements) -> Findings {
    const REMEDY: &str = "use a larger machine, another -build-host, or a binary cache";
    let mut found = Findings::default();
    let resources = BuildResources::of(hardware, needs);
    let memory = gibibytes(hardware.memory_bytes);
    if hardware.memory_bytes < MIN_MEMORY {
        found.error(format!("it has {memory} of memory, and compiling floe needs a server with 4 GB: {REMEDY}"));
    } else if hardware.memory_bytes < MIN_MEMORY_WITHOUT_SWAP && resources.swap_bytes == 0 {
        let text = format!("it has {memory} of memory, and the file system of /nix cannot hold a swap file: to compile floe");
        if needs.has_swap_partition {
            found.warn(format!("{text}, its swap partition needs 6 GiB"));
        } else {
            found.error(format!("{text}, add a swap partition of 6 GiB, or {REMEDY}"));
        }
    }
    if let Err(error) = check_space(hardware, needs, resources.disk_bytes + resources.swap_bytes) {
        let text = format!("to compile floe, {error}: {REMEDY}");
        if resources.fits_in_memory {
            found.warn(text);
        } else {
            found.error(text);
        }
    }
    found
}

/// Checks that the new file system of `/nix` can hold `bytes`.
///
/// # Errors
/// With both sizes, if it cannot.
pub fn check_space(hardware: &Hardware, needs: &Requirements, bytes: u64) -> Result<(), String> {
    match store_capacity(hardware, needs).filter(|capacity| *capacity < bytes) {
        Some(capacity) => Err(format!("it needs {} for /nix, and its disk layout gives {}", gibibytes(bytes), gibibytes(capacity))),
        None => Ok(()),
    }
}

/// The size of the partition of `/nix`. For RAID, LVM and the like, all disks together are an upper bound. `None` if a disk is missing.
fn store_capacity(hardware: &Hardware, needs: &Requirements) -> Option<u64> {
    let path = needs.mount_of("/nix/store").map(|mount| &mount.path);
    let mut total = None;
    for layout in &needs.disks {
        let size = hardware.disk(&layout.device)?.device.size;
        if let Some(own) = layout.partitions.iter().find(|partition| path.is_some() && partition.mountpoint.as_ref() == path) {
            let fixed = layout.partitions.iter().filter_map(|partition| parse_size(&partition.size)).fold(0, u64::saturating_add);
            return Some(parse_size(&own.size).unwrap_or(size.saturating_sub(fixed)).min(size));
        }
        total = Some(size.saturating_add(total.unwrap_or(0)));
    }
    total
}

/// Reads a size of disko, such as `512M`; `None` for the rest of the disk.
fn parse_size(text: &str) -> Option<u64> {
    let mut units = ['K', 'M', 'G', 'T', 'P'].into_iter().zip(1..);
    units.find_map(|(unit, power)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(1024_u64.pow(power)))
}

fn gibibytes(bytes: u64) -> String {
    format!("{}.{} GiB", bytes / GIB, bytes % GIB * 10 / GIB)
}
