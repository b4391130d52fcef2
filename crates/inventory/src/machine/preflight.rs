//! Compares a machine with its inventory entry and its NixOS configuration, before any host changes.

use super::{Hardware, Requirements, disks, hardware::is_public};
use crate::Host;
use core::net::IpAddr;

/// What the templates' disk names contain.
pub(super) const PLACEHOLDER: &str = "REPLACE-WITH";
/// The directories that the agent and `floe cluster apply` need after a reboot, besides those of the secrets.
pub const PERSISTENT_PATHS: [&str; 2] = ["/var/lib/floe", "/var/lib/floe-apply"];
/// From this version, Linux records a block size in new RAID arrays, which older kernels then refuse.
const NEW_RAID_FORMAT: (u32, u32) = (6, 19);

/// The differences between a machine and its declaration, each with its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// What would lose data or leave a machine that does not work.
    pub errors: Vec<String>,
    /// What may be intended.
    pub warnings: Vec<String>,
}

impl Findings {
    pub(super) fn error(&mut self, text: impl Into<String>) {
        self.errors.push(text.into());
    }

    pub(super) fn warn(&mut self, text: String) {
        self.warnings.push(text);
    }
}

/// Names the values of a host that are still those of a template.
pub fn placeholders(host: &Host) -> Vec<String> {
    let disks = host.hetzner.iter().flat_map(|hetzner| hetzner.disks.iter().flatten()).filter(|disk| disk.contains(PLACEHOLDER));
    let ipv6 = declared_ipv6(host).filter(|ip| is_example(*ip)).map(|ip| format!("hetzner.ipv6: {ip} is a placeholder"));
    disks.map(|disk| format!("hetzner.disks: {disk} is a placeholder")).chain(ipv6).collect()
}

fn declared_ipv6(host: &Host) -> Option<IpAddr> {
    host.hetzner.as_ref()?.ipv6.as_ref()?.split('/').next()?.parse().ok()
}

/// Whether an address is in 2001:db8::/32, which is reserved for documentation.
fn is_example(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if matches!(ip.segments(), [0x2001, 0xdb8, ..]))
}

/// Checks that a machine can run its configuration. `persistent` lists the paths that must survive a reboot.
pub fn check(host: &Host, hardware: &Hardware, needs: &Requirements, persistent: &[String]) -> Findings {
    let mut found = Findings::default();
    if needs.system != hardware.system() {
        found.error(format!(
            "it is configured for {}, but the machine is {1}: set system = \"{1}\" in the inventory",
            needs.system,
            hardware.system()
        ));
    }
    if !hardware.is_installed {
        disks::check_layout(hardware, needs, &mut found);
        check_firmware(hardware, needs, &mut found);
    } else {
        disks::check_labels(hardware, needs, &mut found);
        check_root_device(hardware, needs, &mut found);
    }
    disks::check_grub(hardware, needs, &mut found);
    check_addresses(host, hardware, &mut found);
    check_persistence(hardware, needs, persistent, &mut found);
    found
}

/// Checks a machine again once it runs the installer, whose kernel may have numbered the disks differently. `confirmed` is what the
/// operator was shown. Returns the errors.
pub fn check_installer(confirmed: &Hardware, installer: &Hardware, needs: &Requirements) -> Vec<String> {
    let mut found = Findings::default();
    disks::check_layout(installer, needs, &mut found);
    disks::check_grub(installer, needs, &mut found);
    let before: Vec<_> = needs.disks.iter().filter_map(|disk| confirmed.disk(&disk.device)).collect();
    for (path, disk) in needs.disks.iter().filter_map(|disk| Some((&disk.device, installer.disk(&disk.device)?))) {
        let ids = || disk.stable_names.iter().filter(|name| name.contains("/by-id/"));
        let is_same = |old: &super::Disk<'_>| {
            old.device.size == disk.device.size && (!old.name().contains("/by-id/") || ids().any(|id| old.stable_names.contains(id)))
        };
        if !before.iter().any(is_same) {
            found.error(format!("{path} is no longer the disk that was confirmed. Its disks:{}", disks::listing(&installer.disks())));
        }
    }
    let is_new = |kernel: &str| {
        let mut numbers = kernel.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next()) >= Some(NEW_RAID_FORMAT)
    };
    if !needs.arrays.is_empty() && is_new(&installer.kernel) && !is_new(&needs.kernel) {
        found.error(format!(
            "the installer runs Linux {}, whose RAID arrays the host's Linux {} cannot read: boot the rescue system and apply with the \
             default installer image, or set a newer boot.kernelPackages",
            installer.kernel, needs.kernel
        ));
    }
    found.errors
}

fn check_firmware(hardware: &Hardware, needs: &Requirements, found: &mut Findings) {
    match (hardware.is_uefi, needs.boots_by_uefi) {
        (true, Some(false)) => found.error(
            "the machine boots by UEFI, but GRUB is set up only for a BIOS: set boot.loader.grub.efiSupport, with an EF00 partition",
        ),
        (false, Some(_)) if needs.grub_devices.is_empty() => {
            found.error("the machine boots by BIOS, but its boot loader is set up only for UEFI: use GRUB, with an EF02 partition");
        }
        _ => {}
    }
}

/// A machine that already runs NixOS is not partitioned, so its configuration must describe the disks as they are.
fn check_root_device(hardware: &Hardware, needs: &Requirements, found: &mut Findings) {
    let device = needs.mounts.iter().find(|mount| mount.path == "/").and_then(|mount| mount.device.as_ref());
    let is_link = |path: &&String| path.starts_with("/dev/disk/") || path.starts_with("/dev/md/");
    if let Some(device) = device.filter(is_link).filter(|path| !hardware.has_joined && !hardware.links.contains_key(*path)) {
        found.error(format!(
            "it runs NixOS, but has no {device} to mount at /, so it would not boot again: put the output of nixos-generate-config \
             --show-hardware-config into its hardware file, or boot a rescue system to have it installed"
        ));
    }
}

fn check_addresses(host: &Host, hardware: &Hardware, found: &mut Findings) {
    let present = hardware.ips().map(|ip| ip.to_string()).collect::<Vec<_>>().join(", ");
    // floe itself configures the addresses of a vSwitch and of `hetzner.ipv6`.
    let is_configured = |ip: IpAddr| host.hetzner.as_ref().is_some_and(|hetzner| hetzner.vlan.is_some()) || declared_ipv6(host) == Some(ip);
    if let Ok(ip) = host.outer_address.parse::<IpAddr>()
        && !(ip.is_loopback() || is_configured(ip) || hardware.ips().any(|own| own == ip))
    {
        found.warn(format!(
            "the machine does not have its address {ip}, only {present}: correct it, or attach the machine to the private network"
        ));
    }
    if let Some(ip) = hardware.uplink_ipv4().filter(|_| host.hetzner.as_ref().is_some_and(|hetzner| hetzner.ipv4 == Some(false))) {
        let text = format!("hetzner.ipv4: is false, so the machine would lose its address {ip}: remove the setting to keep it");
        if hardware.is_reached_by_uplink_ipv4(&host.target_host) || host.outer_address == ip.to_string() {
            found.error(text);
        } else if !hardware.is_ipv6_only() {
            found.warn(text);
        }
    }
    if host.hetzner.as_ref().is_some_and(|hetzner| hetzner.gateway.as_ref() == Some(&host.outer_address)) {
        // A vSwitch without a cloud network has no gateway, so the address works there.
        found.warn(format!("its address {} is its hetzner.gateway: choose another in the vSwitch subnet", host.outer_address));
    }
    if host.hetzner.is_none() || hardware.has_joined {
        return;
    }
    let subnet = |ip: IpAddr| if let IpAddr::V6(ip) = ip { Some(ip.to_bits() >> 64) } else { None };
    let own = hardware.ips().find(|ip| ip.is_ipv6() && is_public(*ip));
    let remedy = own.map_or_else(|| "use the subnet that Hetzner's console shows".to_owned(), |ip| format!("set it to \"{ip}/64\""));
    let login = host.target_host.parse().ok().filter(|ip: &IpAddr| ip.is_ipv6() && is_public(*ip));
    match (declared_ipv6(host), login) {
        (declared, Some(login)) if declared != Some(login) && !hardware.is_installed => {
            found.error(format!(
                "hetzner.ipv6: the machine is reached at {login}, which it would not have afterwards: set it to \"{login}/64\""
            ));
        }
        (Some(ip), _) if hardware.ips().any(|own| subnet(own) == subnet(ip)) => {}
        (Some(ip), _) if is_example(ip) => found.error(format!("hetzner.ipv6: {ip} is a placeholder: {remedy}")),
        _ if hardware.is_ipv6_only() => {
            found.warn(format!("hetzner.ipv6: the machine has no public IPv4 address, and needs its IPv6 address: {remedy}"))
        }
        (Some(ip), _) if own.is_some() => found.warn(format!("hetzner.ipv6: {ip} is not in the machine's subnet: {remedy}")),
        _ => {}
    }
}

fn check_persistence(hardware: &Hardware, needs: &Requirements, persistent: &[String], found: &mut Findings) {
    let will_be_volatile = |path: &&String| {
        let above = needs.mounts.iter().filter(|mount| format!("{path}/").starts_with(&format!("{}/", mount.path.trim_end_matches('/'))));
        above.max_by_key(|mount| mount.path.len()).is_some_and(|mount| mount.fs_type == "tmpfs")
    };
    let (paths, remedy) = match hardware.is_installed {
        true => (hardware.volatile_paths.clone(), ", and activate that once with nixos-rebuild"),
        false => (persistent.iter().filter(will_be_volatile).cloned().collect(), ""),
    };
    if !paths.is_empty() {
        found.error(format!("a reboot would lose what is on a tmpfs: {}. Persist these directories{remedy}", paths.join(", ")));
    }
}
