//! What a host's NixOS configuration expects of its machine.

use serde::Deserialize;
use std::collections::BTreeMap;

/// The result of [`Requirements::EXPRESSION`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Requirements {
    /// The Nix system.
    pub system: String,
    /// The version of its kernel.
    pub kernel: String,
    /// The disks that disko partitions.
    pub disks: Vec<LayoutDisk>,
    /// The names of the RAID arrays that disko creates.
    pub arrays: Vec<String>,
    /// The disks to which GRUB is written for a BIOS.
    pub grub_devices: Vec<String>,
    /// Whether the boot loader supports UEFI; `None` for one other than GRUB and systemd-boot.
    pub boots_by_uefi: Option<bool>,
    /// Its file systems.
    pub mounts: Vec<Mount>,
    /// Whether it declares cluster jobs.
    pub has_jobs: bool,
    /// Its part of the check of the placements, as JSON; `None` if its floe has no such check.
    pub placement: Option<String>,
    /// The store path of floe.
    pub package: String,
    /// Its binary caches.
    pub substituters: Vec<String>,
    /// The public keys of the binary caches that it trusts.
    pub cache_keys: Vec<String>,
    /// Whether its disk layout has swap, which disko turns on.
    pub has_swap_partition: bool,
    /// The authorized SSH keys, by user.
    pub login_keys: BTreeMap<String, Vec<String>>,
    /// Whether it may accept other keys too, such as certificates.
    pub has_other_logins: bool,
}

impl Requirements {
    /// A Nix function of a NixOS configuration. It reads the options themselves, so it works with any template and any version of floe.
    pub const EXPRESSION: &str = include_str!("requirements.nix");

    /// The file system that holds `path`.
    pub(super) fn mount_of(&self, path: &str) -> Option<&Mount> {
        std::path::Path::new(path).ancestors().find_map(|parent| self.mounts.iter().find(|mount| parent.as_os_str() == mount.path.as_str()))
    }
}

/// A disk of a disko layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LayoutDisk {
    /// Its path.
    pub device: String,
    /// Whether the layout sets `destroy = false`. disko still creates the partitions and file systems that are missing.
    pub is_kept: bool,
    /// The labels of its partitions, by which disko and the system find them.
    pub labels: Vec<String>,
    /// Its GPT partitions.
    pub partitions: Vec<LayoutPartition>,
}

/// A partition of a disko layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct LayoutPartition {
    /// Such as `1G` or `100%`.
    pub size: String,
    /// Where it is mounted, if it holds a file system itself.
    pub mountpoint: Option<String>,
}

/// A configured file system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Mount {
    /// Where it is mounted.
    pub path: String,
    /// What is mounted.
    pub device: Option<String>,
    /// Its type.
    pub fs_type: String,
}
