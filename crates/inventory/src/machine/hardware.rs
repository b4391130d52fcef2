//! What a machine reports about itself.

use core::net::IpAddr;
use serde::Deserialize;
use std::collections::BTreeMap;

/// A machine's hardware and running system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// Differs between machines, even between clones of one image.
    pub boot_id: String,
    /// As `uname -m` prints it.
    pub architecture: String,
    /// As `uname -r` prints it.
    pub kernel: String,
    /// Its memory, without swap.
    pub memory_bytes: u64,
    /// The part of it that a new program could use.
    pub available_memory_bytes: u64,
    /// Whether it was booted by UEFI, and not by a BIOS.
    pub is_uefi: bool,
    /// Whether it is a virtual machine.
    pub is_virtual: bool,
    /// Whether NixOS is installed and running.
    pub is_installed: bool,
    /// Whether it runs a NixOS installer.
    pub is_installer: bool,
    /// Whether it has the state of a cluster member.
    pub has_joined: bool,
    /// Its Ed25519 SSH host key; empty if it has none.
    pub host_key: String,
    /// Its addresses of global scope.
    pub addresses: Vec<Address>,
    /// Its block devices that are not part of another.
    pub devices: Vec<Device>,
    /// The device that each link in `/dev/disk` and `/dev/md` leads to.
    pub links: BTreeMap<String, String>,
    /// The volume group of each LVM physical volume.
    pub volume_groups: BTreeMap<String, String>,
    /// Those of floe's paths that are in memory.
    pub volatile_paths: Vec<String>,
}

/// An address of a network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The interface's name.
    pub interface: String,
    /// The address.
    pub ip: IpAddr,
}

/// A block device, as `lsblk --json --bytes --paths` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[allow(missing_docs, reason = "these are the columns of lsblk")]
pub struct Device {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(deserialize_with = "size")]
    pub size: u64,
    pub vendor: Option<String>,
    pub model: Option<String>,
    pub fstype: Option<String>,
    pub label: Option<String>,
    pub partlabel: Option<String>,
    pub mountpoint: Option<String>,
    #[serde(default)]
    pub mountpoints: Vec<Option<String>>,
    #[serde(default)]
    pub children: Vec<Device>,
}

/// Older versions of lsblk quote a size, and print `null` for an empty drive.
fn size<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match serde_json::Value::deserialize(deserializer)? {
        serde_json::Value::Null => Ok(0),
        value => value.to_string().trim_matches('"').parse().map_err(serde::de::Error::custom),
    }
}

impl Device {
    /// This device, and the partitions, arrays and logical volumes on it.
    pub(super) fn tree(&self) -> Vec<&Device> {
        std::iter::once(self).chain(self.children.iter().flat_map(Device::tree)).collect()
    }

    /// The directories at which this device is mounted.
    pub(super) fn mounts(&self) -> impl Iterator<Item = &str> {
        self.mountpoint.iter().chain(self.mountpoints.iter().flatten()).map(String::as_str).filter(|path| path.starts_with('/'))
    }
}

/// A whole disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk<'a> {
    /// The disk and what is on it.
    pub device: &'a Device,
    /// Its names that survive a reboot, the best first.
    pub stable_names: Vec<&'a str>,
}

impl<'a> Disk<'a> {
    /// Its stable name, or the kernel's if it has none.
    pub fn name(&self) -> &'a str {
        self.stable_names.first().copied().unwrap_or(&self.device.name)
    }

    /// Its vendor and model. virtio disks have only a PCI ID.
    pub(super) fn model(&self) -> String {
        let [vendor, model] = [&self.device.vendor, &self.device.model].map(|text| text.as_deref().unwrap_or_default().trim());
        if vendor.starts_with("0x") || model.starts_with(vendor) { model.to_owned() } else { format!("{vendor} {model}") }
    }

    pub(super) fn is_hetzner_volume(&self) -> bool {
        self.model() == "HC Volume" || self.stable_names.iter().any(|name| name.contains("HC_Volume"))
    }

    pub(super) fn mounts(&self) -> Vec<&'a str> {
        self.device.tree().into_iter().flat_map(Device::mounts).collect()
    }

    /// Whether the running system was booted from it.
    pub(super) fn is_system_disk(&self) -> bool {
        self.mounts().iter().any(|path| matches!(*path, "/" | "/boot" | "/boot/efi" | "/nix"))
    }
}

impl Hardware {
    /// Its Nix system, such as `x86_64-linux`.
    pub fn system(&self) -> String {
        format!("{}-linux", self.architecture)
    }

    /// Its disks, without optical drives and devices in memory.
    pub fn disks(&self) -> Vec<Disk<'_>> {
        let is_disk = |disk: &Disk<'_>| match disk.device.kind.as_str() {
            "disk" => !["/dev/zram", "/dev/ram", "/dev/fd"].iter().any(|prefix| disk.device.name.starts_with(prefix)),
            "loop" => !disk.stable_names.is_empty(),
            _ => false,
        };
        let devices = self.devices.iter().filter(|device| device.size > 0);
        devices.map(|device| Disk { device, stable_names: self.stable_names(device) }).filter(is_disk).collect()
    }

    /// A name with the model and serial number is preferred. Of those, the shortest exists in the most versions of udev.
    fn stable_names(&self, device: &Device) -> Vec<&str> {
        let names = self.links.iter().filter(|(_, target)| **target == device.name).map(|(name, _)| name.as_str());
        let mut names: Vec<&str> = names.filter(|name| is_stable(name) && !name.contains("/lvm-pv-uuid-")).collect();
        // Only sg3_utils' rules, which NixOS lacks, make `scsi-S` names, and `scsi-` names for ATA disks.
        let is_second_choice = |name: &str| ["/wwn-", "/nvme-eui.", "/nvme-nvme.", "/scsi-S"].iter().any(|kind| name.contains(kind));
        names.sort_by_key(|name| (name.contains("/by-path/"), is_second_choice(name), name.contains("/scsi-"), name.len()));
        names
    }

    /// The disk that `path` names now.
    pub fn disk(&self, path: &str) -> Option<Disk<'_>> {
        let name = self.links.get(path).map_or(path, String::as_str);
        self.disks().into_iter().find(|disk| disk.device.name == name)
    }

    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|address| address.ip)
    }

    /// Whether IPv6 is its only way to the Internet.
    pub fn is_ipv6_only(&self) -> bool {
        self.ips().any(is_public)
            && self.ips().filter(|ip| is_public(*ip)).all(|ip| ip.is_ipv6())
            && !self.uplink_ipv4().is_some_and(is_private)
    }

    /// The IPv4 address of the interface that has a public address. Behind NAT it is private.
    pub(super) fn uplink_ipv4(&self) -> Option<IpAddr> {
        self.addresses.iter().filter(|address| self.is_on_uplink(address)).map(|address| address.ip).find(IpAddr::is_ipv4)
    }

    /// Whether a connection to `target` arrives at that address, directly or through NAT.
    pub(super) fn is_reached_by_uplink_ipv4(&self, target: &str) -> bool {
        let is_elsewhere = |ip: IpAddr| ip.is_loopback() || self.addresses.iter().any(|own| own.ip == ip && !self.is_on_uplink(own));
        self.uplink_ipv4().is_some() && target.parse().is_ok_and(|ip: IpAddr| ip.is_ipv4() && !is_elsewhere(ip))
    }

    fn is_on_uplink(&self, address: &Address) -> bool {
        self.addresses.iter().any(|other| other.interface == address.interface && is_public(other.ip))
    }
}

/// Whether a device path means the same disk after a reboot.
pub(super) fn is_stable(path: &str) -> bool {
    path.starts_with("/dev/disk/by-id/") || path.starts_with("/dev/disk/by-path/")
}

pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// 100.64.0.0/10 is neither public nor a private network: Hetzner gives such an address to a server without IPv4.
pub(super) fn is_public(ip: IpAddr) -> bool {
    !is_private(ip) && !matches!(ip, IpAddr::V4(ip) if ip.is_link_local() || matches!(ip.octets(), [100, 64..128, ..]))
}
