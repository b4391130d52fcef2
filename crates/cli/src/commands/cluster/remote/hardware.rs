//! Reads a machine's disks, firmware and addresses from the output of `host.sh`.

use super::{Login, probe::Sections};
use anyhow::{Context, ensure};
use floe_inventory::machine::{Address, Device, Hardware};
use serde::Deserialize;

#[derive(Default, Deserialize)]
struct BlockDevices {
    blockdevices: Vec<Device>,
}

impl Login<'_> {
    /// Inspects the machine, and finds out which of the `persistent` paths are in memory. It changes nothing.
    pub(crate) fn hardware(self, persistent: &[String]) -> anyhow::Result<Hardware> {
        let operation: Vec<&str> = ["hardware"].into_iter().chain(persistent.iter().map(String::as_str)).collect();
        parse(&self.run(&operation)?).with_context(|| format!("{}: inspect the machine", self.name))
    }
}

fn parse(text: &str) -> anyhow::Result<Hardware> {
    let sections = Sections::parse(text);
    ensure!(sections.has("architecture"), "unexpected output over SSH: the login must have a shell and coreutils");
    let text = |name: &str| sections.text(name).to_owned();
    let pairs = |name: &str| {
        let pairs = sections.text(name).lines().filter_map(|line| line.trim().split_once(' '));
        pairs.map(|(key, value)| (key.to_owned(), value.trim().to_owned())).collect()
    };
    let mut devices: BlockDevices = match sections.text("devices") {
        "" => BlockDevices::default(),
        json => serde_json::from_str(json).context("read the output of lsblk")?,
    };
    devices.blockdevices.iter_mut().for_each(|device| add_signatures(device, sections.text("signatures")));
    let memory = |field: &str| {
        let value =
            sections.text("memory").lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB")?.trim().parse::<u64>().ok());
        value.map(|kibibytes| kibibytes << 10).with_context(|| format!("/proc/meminfo has no {field}"))
    };
    Ok(Hardware {
        memory_bytes: memory("MemTotal:")?,
        available_memory_bytes: memory("MemAvailable:")?,
        boot_id: text("boot-id"),
        architecture: text("architecture"),
        kernel: text("kernel"),
        is_uefi: sections.has("uefi"),
        is_virtual: sections.has("virtual"),
        is_installed: sections.has("installed"),
        is_installer: sections.has("installer"),
        has_joined: sections.has("joined"),
        host_key: text("host-key"),
        addresses: sections.text("addresses").lines().filter(|line| !line.contains(" temporary ")).filter_map(address).collect(),
        devices: devices.blockdevices,
        links: pairs("links"),
        volume_groups: pairs("volume-groups"),
        volatile_paths: sections.text("volatile").lines().map(str::to_owned).collect(),
    })
}

/// lsblk repeats udev's database, which may be missing or stale. `blkid -o export` has read the disks themselves.
fn add_signatures(device: &mut Device, blkid: &str) {
    let own = blkid.split("\n\n").find(|block| block.lines().any(|line| line.strip_prefix("DEVNAME=") == Some(&device.name)));
    for (key, field) in [("TYPE=", &mut device.fstype), ("LABEL=", &mut device.label), ("PARTLABEL=", &mut device.partlabel)] {
        if let Some(value) = own.into_iter().flat_map(str::lines).find_map(|line| line.strip_prefix(key)) {
            *field = Some(value.replace('\\', ""));
        }
    }
    device.children.iter_mut().for_each(|child| add_signatures(child, blkid));
}

/// Reads a line of `ip -o address`, such as `2: eth0 inet 10.0.0.2/32 ...`.
fn address(line: &str) -> Option<Address> {
    let mut words = line.split_whitespace();
    Some(Address { interface: words.nth(1)?.to_owned(), ip: words.nth(1)?.split('/').next()?.parse().ok()? })
}
