//! How full a file system is, and the thresholds at which the node acts.

use super::MIB;
use std::path::Path;

/// The low-space threshold as (percent of the disk, bytes). The smaller of the two applies.
const LOW_BYTES: (u64, u64) = (5, 2048 * MIB);
/// The threshold below which the disk counts as full, in the same form.
const FULL_BYTES: (u64, u64) = (1, 64 * MIB);
/// The threshold for free inodes below which the disk counts as full, as (percent, count).
const FULL_INODES: (u64, u64) = (1, 1000);

/// Capacity in bytes or inodes. All fields are zero if the file system does not count them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacity {
    total: u64,
    free: u64,
    /// `free` without the part that is reserved for root, which most tasks cannot use.
    available: u64,
}

impl Capacity {
    /// Whether more than `percent` is used.
    pub fn is_above(self, percent: u8) -> bool {
        u128::from(self.total.saturating_sub(self.free)) * 100 > u128::from(self.total) * u128::from(percent)
    }

    /// Whether the disk is not full after `bytes` more.
    pub(super) fn has_room_for(self, bytes: u64) -> bool {
        self.total == 0 || self.available.saturating_sub(bytes) > self.resolve_threshold(FULL_BYTES)
    }

    fn resolve_threshold(self, (percent, max): (u64, u64)) -> u64 {
        (self.total / 100 * percent).min(max)
    }

    fn is_below(self, threshold: (u64, u64)) -> bool {
        self.available < self.resolve_threshold(threshold)
    }
}

/// The usage of one file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    /// Free and total bytes.
    pub bytes: Capacity,
    /// Free and total inodes.
    pub inodes: Capacity,
}

impl Space {
    /// Reads the usage of the file system that holds `path`. An unreadable file system is never low or full.
    pub fn of(path: &Path) -> Self {
        nix::sys::statvfs::statvfs(path).map_or_else(
            |_| Self::default(),
            |stat| {
                let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
                Self {
                    bytes: Capacity {
                        total: bytes(stat.blocks()),
                        free: bytes(stat.blocks_free()),
                        available: bytes(stat.blocks_available()),
                    },
                    inodes: Capacity { total: stat.files(), free: stat.files_free(), available: stat.files_available() },
                }
            },
        )
    }

    /// Whether space is low enough to stop allocations that exceed their reservation.
    pub fn is_low(self) -> bool {
        self.bytes.is_below(LOW_BYTES)
    }

    /// Whether space would be close to low after `bytes` more. Data that no job needs must then give way.
    pub(crate) fn is_scarce_after(self, bytes: u64) -> bool {
        self.bytes.total > 0 && self.spare_bytes() < bytes.saturating_add(self.bytes.resolve_threshold(LOW_BYTES))
    }

    /// The free mebibytes that tasks can use.
    pub fn available_mb(self) -> i64 {
        i64::try_from(self.bytes.available / MIB).unwrap_or(i64::MAX)
    }

    /// How much can be written before space is low.
    pub(crate) fn spare_bytes(self) -> u64 {
        self.bytes.available.saturating_sub(self.bytes.resolve_threshold(LOW_BYTES))
    }

    /// Why no new allocation fits. The text contains no numbers, because every change to it re-registers the node.
    pub fn problem(self) -> Option<&'static str> {
        let no_inodes = self.inodes.is_below(FULL_INODES).then_some("the disk of data_dir has no free inodes");
        self.bytes.is_below(FULL_BYTES).then_some("the disk of data_dir is full").or(no_inodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capacity(total: u64, free: u64) -> Capacity {
        Capacity { total, free, available: free }
    }

    #[test]
    fn thresholds_are_a_share_of_a_small_disk_and_fixed_on_a_large_one() {
        let bytes = |total: u64, free| Space { bytes: capacity(total * MIB, free), ..Space::default() };
        for (total, low, full) in [(1000, 50 * MIB, 10 * MIB), (1_000_000, 2048 * MIB, 64 * MIB)] {
            assert_eq!([low, low - 1].map(|free| bytes(total, free).is_low()), [false, true]);
            assert_eq!([full, full - 1].map(|free| bytes(total, free).problem().is_some()), [false, true]);
            assert_eq!(bytes(total, low + 7).spare_bytes(), 7);
        }
        for (total, full) in [(6000, 60), (10_000_000, 1000)] {
            let is_full = |free| Space { inodes: capacity(total, free), ..Space::default() }.problem().is_some();
            assert_eq!([full, full - 1].map(is_full), [false, true]);
        }
        assert_eq!([20, 19].map(|free| capacity(100, free).is_above(80)), [false, true]);
    }

    #[test]
    fn an_unreadable_file_system_causes_no_action() {
        let unknown = Space::of(Path::new("/nowhere"));
        assert!(!unknown.is_low() && unknown.problem().is_none() && !unknown.inodes.is_above(0));
        assert!(Space::of(Path::new("/")).bytes.is_above(0));
    }
}
