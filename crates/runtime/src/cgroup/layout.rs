//! Detects the host's cgroup layout: one unified hierarchy (v2), one hierarchy per controller (v1), or both (hybrid).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::error::{Context, SystemError};

/// Controllers required to enforce limits.
pub const REQUIRED_CONTROLLERS: &[&str] = &["cpu", "memory", "pids"];

/// The host's cgroup hierarchies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Layout {
    /// One unified hierarchy with every controller.
    V2 {
        /// The mount point.
        root: PathBuf,
    },
    /// One hierarchy per controller. On a hybrid host this includes a v2 hierarchy without controllers.
    V1 {
        /// All mounted hierarchies.
        hierarchies: Vec<Hierarchy>,
    },
}

/// A v1 hierarchy, or the v2 hierarchy of a hybrid host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    /// The mount point.
    pub root: PathBuf,
    /// Its controllers, such as `memory`, or `cpu` and `cpuacct`. Empty for hierarchies that only track processes.
    pub controllers: Vec<String>,
}

impl Layout {
    /// Detects the host's layout.
    ///
    /// # Errors
    /// If `/proc` cannot be read or no cgroup hierarchy is mounted.
    pub fn detect() -> Result<Self, SystemError> {
        const PATH: &str = "/proc/self/mountinfo";
        let mounts = fs::read_to_string(PATH).context(|| format!("read {PATH}"))?;
        Self::from_mounts(&mounts).ok_or_else(|| {
            SystemError::new(
                "find a cgroup tree in /proc/self/mountinfo: mount one at /sys/fs/cgroup",
                std::io::Error::from(std::io::ErrorKind::NotFound),
            )
        })
    }

    /// The cached layout. It does not change while the host runs, and `mountinfo` is large and slow for the kernel to generate.
    ///
    /// # Errors
    /// As for `detect`. A failure is not cached.
    pub(crate) fn cached() -> Result<&'static Self, SystemError> {
        static LAYOUT: OnceLock<Layout> = OnceLock::new();
        match LAYOUT.get() {
            Some(layout) => Ok(layout),
            None => Self::detect().map(|layout| LAYOUT.get_or_init(|| layout)),
        }
    }

    /// Parses the layout from `mountinfo`. The layout is v2 only if no controller is attached to a v1 hierarchy.
    fn from_mounts(text: &str) -> Option<Self> {
        let mut hierarchies = Vec::new();
        let mut unified = None;
        for line in text.lines() {
            let Some((left, right)) = line.split_once(" - ") else { continue };
            let mut right = right.split(' ');
            let (kind, options) = (right.next(), right.nth(1).unwrap_or(""));
            let mut left = left.split(' ').skip(3);
            let (Some(subtree), Some(point)) = (left.next(), left.next()) else { continue };
            // Skip bind mounts of a subtree, as found inside containers.
            if subtree != "/" || !point.starts_with("/sys/fs/cgroup") {
                continue;
            }
            match kind {
                Some("cgroup2") => unified = unified.or_else(|| Some(PathBuf::from(point))),
                Some("cgroup") => hierarchies.push(Hierarchy { root: point.into(), controllers: v1_controllers(options) }),
                _ => {}
            }
        }
        if hierarchies.iter().any(|hierarchy| !hierarchy.controllers.is_empty()) {
            hierarchies.extend(unified.map(|root| Hierarchy { root, controllers: Vec::new() }));
            return Some(Self::V1 { hierarchies });
        }
        unified.map(|root| Self::V2 { root })
    }

    /// Required controllers that this host lacks.
    pub fn missing_controllers(&self) -> Vec<&'static str> {
        let present: Vec<String> = match self {
            Self::V2 { root } => fs::read_to_string(root.join("cgroup.controllers"))
                .unwrap_or_default()
                .split_ascii_whitespace()
                .map(str::to_owned)
                .collect(),
            Self::V1 { hierarchies } => hierarchies.iter().flat_map(|hierarchy| hierarchy.controllers.iter().cloned()).collect(),
        };
        REQUIRED_CONTROLLERS.iter().copied().filter(|needed| !present.iter().any(|name| name == needed)).collect()
    }

    /// Whether tasks can be pinned to specific CPUs.
    pub fn has_cpuset(&self) -> bool {
        match self {
            Self::V2 { root } => fs::read_to_string(root.join("cgroup.controllers"))
                .is_ok_and(|text| text.split_ascii_whitespace().any(|name| name == "cpuset")),
            Self::V1 { .. } => self.v1_root("cpuset").is_some(),
        }
    }

    /// The root of every hierarchy.
    pub(crate) fn roots(&self) -> Vec<&Path> {
        match self {
            Self::V2 { root } => vec![root],
            Self::V1 { hierarchies } => hierarchies.iter().map(|hierarchy| hierarchy.root.as_path()).collect(),
        }
    }

    /// The root of a controller's v1 hierarchy.
    pub(crate) fn v1_root(&self, controller: &str) -> Option<&Path> {
        match self {
            Self::V2 { .. } => None,
            Self::V1 { hierarchies } => hierarchies
                .iter()
                .find(|hierarchy| hierarchy.controllers.iter().any(|name| name == controller))
                .map(|hierarchy| hierarchy.root.as_path()),
        }
    }
}

/// Extracts the controllers from the superblock options. `name=systemd` is a hierarchy without any.
fn v1_controllers(options: &str) -> Vec<String> {
    const KNOWN: &[&str] = &[
        "cpu",
        "cpuacct",
        "cpuset",
        "memory",
        "pids",
        "devices",
        "freezer",
        "blkio",
        "hugetlb",
        "net_cls",
        "net_prio",
        "perf_event",
        "rdma",
        "misc",
    ];
    options.split(',').filter(|option| KNOWN.contains(option)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    #[test]
    fn pure_v2() {
        let text = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(Layout::from_mounts(text).unwrap(), Layout::V2 { root: "/sys/fs/cgroup".into() });
    }

    #[test]
    fn hybrid_uses_v1_and_keeps_v2_for_tracking() {
        let text = "30 23 0:26 / /sys/fs/cgroup/unified rw shared:9 - cgroup2 cgroup2 rw\n\
                    31 23 0:27 / /sys/fs/cgroup/systemd rw shared:10 - cgroup cgroup rw,xattr,name=systemd\n\
                    32 23 0:28 / /sys/fs/cgroup/cpu,cpuacct rw shared:11 - cgroup cgroup rw,cpu,cpuacct\n\
                    33 23 0:29 / /sys/fs/cgroup/memory rw shared:12 - cgroup cgroup rw,memory\n\
                    34 23 0:29 /docker/x /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n";
        let layout = Layout::from_mounts(text).unwrap();
        assert_eq!(layout.v1_root("cpuacct").unwrap(), Path::new("/sys/fs/cgroup/cpu,cpuacct"));
        assert_eq!(layout.roots().len(), 4);
        assert_eq!(layout.missing_controllers(), ["pids"]);
    }

    #[test]
    fn nothing_mounted() {
        assert!(Layout::from_mounts("22 27 0:21 / /proc rw - proc proc rw\n").is_none());
        assert!(Layout::from_mounts("nonsense").is_none());
    }

    #[test]
    fn host_has_required_controllers() {
        let missing = Layout::detect().unwrap().missing_controllers();
        assert!(missing.is_empty(), "enable these cgroup controllers to run the tests: {missing:?}");
    }
}
