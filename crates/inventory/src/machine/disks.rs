//! Decides whether an installation or a boot loader update would write only to the intended disks.

use super::{Device, Disk, Findings, Hardware, Requirements, hardware::is_stable, preflight::PLACEHOLDER};
use serde::Serialize;
use std::fmt;

/// The link that modules/hetzner-boot.nix makes just before GRUB is written.
const SYSTEM_DISK_LINK: &str = "/dev/floe-system-disk";

const LAYOUT_FILE: &str = "in the host's hardware file, or copy the template's present cloud.nix, which reads hetzner.disks";

/// A disk, as it is shown before an installation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiskReport {
    /// Its stable name, if it has one.
    pub name: String,
    /// Its size.
    pub size_bytes: u64,
    /// Its vendor and model.
    pub model: String,
    /// The type, label and mount point of each file system on it.
    pub file_systems: Vec<String>,
    /// Whether the installation erases it.
    pub erased: bool,
}

impl DiskReport {
    fn new(disk: &Disk<'_>) -> Self {
        let file_system = |device: &Device| {
            let mount = device.mounts().min_by_key(|path| path.len()).map(|path| format!("at {path}"));
            let parts = [device.fstype.clone(), device.label.as_ref().map(|label| format!("{label:?}")), mount];
            parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        let file_systems = disk.device.tree().into_iter().map(file_system).filter(|text| !text.is_empty()).collect();
        Self { name: disk.name().to_owned(), size_bytes: disk.device.size, model: disk.model(), file_systems, erased: false }
    }
}

impl fmt::Display for DiskReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = match self.size_bytes >> 20 {
            mib @ ..10_240 => format!("{mib} MiB"),
            mib => format!("{} GiB", mib >> 10),
        };
        let model = if self.model.is_empty() { "unknown model" } else { &self.model };
        let contents = if self.file_systems.is_empty() { "no file system".to_owned() } else { self.file_systems.join(", ") };
        write!(f, "{} ({size}, {}): {}", self.name.escape_debug(), model.escape_debug(), contents.replace(char::is_control, " "))
    }
}

/// All disks of a machine, sorted by name, with what an installation does to each.
pub fn disk_report(hardware: &Hardware, needs: &Requirements) -> Vec<DiskReport> {
    let erased: Vec<_> = needs.disks.iter().filter(|disk| !disk.is_kept).filter_map(|disk| hardware.disk(&disk.device)).collect();
    let mut all: Vec<_> =
        hardware.disks().iter().map(|disk| DiskReport { erased: erased.contains(disk), ..DiskReport::new(disk) }).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// One indented line for each disk, to end a message.
pub(super) fn listing(disks: &[Disk<'_>]) -> String {
    if disks.is_empty() { " none".to_owned() } else { disks.iter().map(|disk| format!("\n    {}", DiskReport::new(disk))).collect() }
}

/// Checks the disks that disko would partition.
pub(super) fn check_layout(hardware: &Hardware, needs: &Requirements, found: &mut Findings) {
    if needs.disks.is_empty() {
        found.error("it does not run NixOS, and has no disk layout: describe its disks with disko, as the hetzner template does, or install NixOS on it yourself");
    }
    let all = hardware.disks();
    let listed: Vec<_> = needs.disks.iter().filter_map(|disk| hardware.disk(&disk.device)).collect();
    let erased: Vec<_> = needs.disks.iter().filter(|disk| !disk.is_kept).filter_map(|disk| hardware.disk(&disk.device)).collect();
    for wanted in &needs.disks {
        let path = &wanted.device;
        let Some(disk) = hardware.disk(path) else {
            let problem = if path.contains(PLACEHOLDER) { "is a placeholder" } else { "is not a disk of this machine" };
            found.error(format!("{path} {problem}. Its disks:{}", listing(&all)));
            continue;
        };
        if disk.is_hetzner_volume() && !(wanted.is_kept && wanted.labels.iter().all(|label| has_label(&disk, label))) {
            found.error(format!(
                "{path} is a Hetzner Volume, which floe never erases: name the system disk {LAYOUT_FILE}. Its disks:{}",
                listing(&all)
            ));
        } else if all.iter().any(|other| (wanted.is_kept || !erased.contains(other)) && can_swap(path, &disk, other)) {
            found.error(format!("{path} can be another disk after each boot: name it by ID {LAYOUT_FILE}. Its disks:{}", listing(&all)));
        } else if listed.iter().filter(|other| **other == disk).count() > 1 {
            found.error(format!("{path} is {}, which the layout names twice. Its disks:{}", disk.device.name, listing(&all)));
        } else if !wanted.is_kept {
            check_contents(hardware, &disk, &wanted.labels, found);
        }
    }
    if listed.len() == needs.disks.len() && !listed.is_empty() {
        all.iter().filter(|disk| !listed.contains(disk)).for_each(|other| check_unlisted(hardware, needs, &erased, other, found));
    }
}

/// A system finds its partitions by label, and a disk that was attached after the installation may have the same.
pub(super) fn check_labels(hardware: &Hardware, needs: &Requirements, found: &mut Findings) {
    for label in needs.mounts.iter().filter_map(|mount| mount.device.as_ref()?.strip_prefix("/dev/disk/by-partlabel/")) {
        let disks: Vec<_> = hardware.disks().into_iter().filter(|disk| has_label(disk, label)).collect();
        if disks.len() > 1 {
            found.warn(format!(
                "the next boot may mount the wrong {label}: rename it with sfdisk --part-label on one of:{}",
                listing(&disks)
            ));
        }
    }
}

fn has_label(disk: &Disk<'_>, label: &str) -> bool {
    disk.device.children.iter().any(|partition| partition.partlabel.as_deref() == Some(label))
}

/// Whether `path`, which is `disk` now, can be `other` after a boot. Each driver numbers its disks in the order in which they respond.
fn can_swap(path: &str, disk: &Disk<'_>, other: &Disk<'_>) -> bool {
    let driver = |disk: &Disk<'_>| disk.device.name.chars().take("/dev/sd".len()).collect::<String>();
    !is_stable(path) && other != disk && driver(other) == driver(disk)
}

fn check_contents(hardware: &Hardware, disk: &Disk<'_>, labels: &[String], found: &mut Findings) {
    let (name, mounts) = (disk.name(), disk.mounts());
    let was_installed = labels.iter().any(|label| has_label(disk, label));
    let is_interrupted =
        hardware.is_installer && (was_installed || labels.is_empty()) && mounts.iter().all(|path| format!("{path}/").starts_with("/mnt/"));
    match mounts.first() {
        Some(path) if !disk.is_system_disk() && !is_interrupted => {
            found.error(format!(
                "{name} is mounted at {path}, and is not the system disk: name another disk, or unmount it if its data may be erased"
            ));
        }
        _ if was_installed && (mounts.is_empty() || !is_interrupted) => {
            found.warn(format!("{name} holds an earlier installation, which may be unfinished or have data that you need"))
        }
        _ => {}
    }
}

/// disko finds partitions and arrays by name, and removes whole volume groups and pools, so it can reach a disk that is not in the layout.
fn check_unlisted(hardware: &Hardware, needs: &Requirements, erased: &[Disk<'_>], other: &Disk<'_>, found: &mut Findings) {
    let (name, own) = (other.name(), groups(hardware, other));
    let mut labels = needs.disks.iter().flat_map(|disk| &disk.labels);
    let is_member = |array: &&String| own.iter().any(|(kind, label)| *kind == "array" && label.rsplit(':').next() == Some(array));
    let clash = if let Some(label) = labels.find(|label| has_label(other, label)) {
        format!("has a partition named {label}, as the layout does")
    } else if let Some(array) = needs.arrays.iter().find(is_member) {
        format!("belongs to an array named {array}, as the layout's disks will")
    } else if let Some((kind, group)) = erased.iter().flat_map(|disk| groups(hardware, disk)).find(|group| own.contains(group)) {
        format!("shares the {kind} {group} with a disk of the layout")
    } else {
        if other.is_system_disk() {
            found.warn(format!("it was booted from {name}, which is not in the layout, so it may boot the old system again"));
        }
        return;
    };
    found.error(format!(
        "{name} {clash}, so the installation could destroy its data: detach it, or clear it with wipefs if the data is not needed"
    ));
}

/// The kind and name of everything on a disk that can span several.
fn groups<'a>(hardware: &'a Hardware, disk: &Disk<'a>) -> Vec<(&'static str, &'a str)> {
    let mut groups = Vec::new();
    for device in disk.device.tree() {
        groups.extend(hardware.volume_groups.get(&device.name).map(|group| ("volume group", group.as_str())));
        groups.extend(match device.fstype.as_deref() {
            Some("linux_raid_member") => device.label.as_deref().map(|label| ("array", label)),
            Some("zfs_member") => device.label.as_deref().map(|label| ("pool", label)),
            _ => None,
        });
        groups.push(("device", device.name.as_str()));
    }
    groups
}

/// Checks the disks to which GRUB would be written, other than those that [`check_layout`] has checked.
pub(super) fn check_grub(hardware: &Hardware, needs: &Requirements, found: &mut Findings) {
    let all = hardware.disks();
    let targets: Vec<_> = needs.grub_devices.iter().filter_map(|path| hardware.disk(path)).collect();
    for path in needs.grub_devices.iter().filter(|path| hardware.is_installed || needs.disks.iter().all(|disk| disk.device != **path)) {
        let (problem, is_certain) = match hardware.disk(path) {
            None if path == SYSTEM_DISK_LINK => continue,
            // A mirror that has lost a disk must still get updates.
            None => ("is not a disk of this machine", false),
            Some(disk) if disk.is_hetzner_volume() => ("is a Hetzner Volume", true),
            Some(disk) if all.iter().any(|other| !targets.contains(other) && can_swap(path, &disk, other)) => {
                ("can be another disk after each boot", !disk.is_system_disk() && !disk.mounts().is_empty())
            }
            Some(_) => continue,
        };
        let text = format!(
            "GRUB is written to {path}, which {problem}: replace it in the configuration with the system disk's name:{}",
            listing(&all)
        );
        if is_certain || !hardware.is_installed { found.error(text) } else { found.warn(text) }
    }
}
