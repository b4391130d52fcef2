//! Derives a host's inventory entry from its machine.

use super::{
    Disk, Hardware,
    disks::listing,
    hardware::{is_private, is_public},
};
use crate::Role;
use core::net::{IpAddr, Ipv4Addr};
use serde_json::{Value, json};

/// Prefixes of the interfaces that container engines and VPNs create.
const VIRTUAL_INTERFACES: [&str; 9] = ["docker", "br-", "podman", "cni", "virbr", "floe", "nomad", "tailscale", "wg"];

/// Outside 10.0.0.0/16, which Hetzner proposes for a private network.
const FIRST_TUNNEL_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 1);

/// The kind of a machine at Hetzner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Platform {
    /// A cloud server, with one system disk.
    Cloud,
    /// A dedicated server, with two disks in a mirror.
    Dedicated,
}

/// What the operator has chosen. Errors name the flags of `floe cluster add`.
#[derive(Clone, Debug)]
pub struct EntryOptions<'a> {
    /// The host's name.
    pub name: &'a str,
    /// The SSH user.
    pub user: &'a str,
    /// The SSH host.
    pub target: &'a str,
    /// The host's role.
    pub role: Role,
    /// `None` if the flake is not of the Hetzner template.
    pub platform: Option<Platform>,
    /// The address at which the other hosts reach it.
    pub address: Option<&'a str>,
    /// The system disks, by any of their names.
    pub disks: &'a [String],
    /// The VLAN of a dedicated server's vSwitch.
    pub vlan: Option<u16>,
    /// The addresses of the inventory's other hosts.
    pub peers: &'a [&'a str],
    /// Whether the hosts communicate through WireGuard or a tailnet.
    pub is_tunnelled: bool,
}

/// The attributes of the host, in the order in which they are written.
///
/// # Errors
/// If the machine leaves a choice that `options` does not make, or cannot be used.
pub fn entry(hardware: &Hardware, options: &EntryOptions<'_>) -> Result<Vec<(&'static str, Value)>, String> {
    if hardware.has_joined {
        return Err(
            "the machine is already in a cluster: remove it from that one, and run there: systemctl stop floe; floe operator reset \
                    -data-dir /var/lib/floe -confirm"
                .to_owned(),
        );
    }
    if !matches!(hardware.architecture.as_str(), "x86_64" | "aarch64") {
        return Err(format!("the machine is {}, and floe runs only on x86_64 and aarch64", hardware.architecture));
    }
    let physical = hardware.addresses.iter().filter(|address| !VIRTUAL_INTERFACES.iter().any(|name| address.interface.starts_with(name)));
    let mut ips: Vec<IpAddr> = physical.map(|address| address.ip).collect();
    ips.sort_by_key(|ip| (ip.is_ipv6(), options.target.parse() != Ok(*ip)));
    let public = ips.iter().find(|ip| is_public(**ip)).map(IpAddr::to_string);
    let address = cluster_address(&ips, public.as_deref(), options)?;
    let mut entry = vec![("address", json!(address))];
    entry.extend(public.as_ref().map(|ip| ("publicAddress", json!(ip))));
    entry.extend((options.target != public.as_ref().unwrap_or(&address)).then(|| ("targetHost", json!(options.target))));
    entry.extend((options.user != "root").then(|| ("targetUser", json!(options.user))));
    entry.extend([("role", json!(options.role)), ("system", json!(hardware.system()))]);
    match options.platform {
        Some(platform) => entry.extend(hetzner(hardware, platform, &ips, options)?),
        None if options.disks.is_empty() && options.vlan.is_none() => {
            entry.push(("hardware", json!(format!("hardware/{}.nix", options.name))))
        }
        None => return Err("-disk and -vlan are for a flake of the hetzner template".to_owned()),
    }
    Ok(entry)
}

/// The tunnel address that a new host at `address` needs, so that no traffic between hosts crosses public addresses unencrypted. `peers` has
/// the address and the tunnel address of each other host. A first host gets one too, because moving a running cluster takes two rounds.
///
/// # Errors
/// If the other hosts have no tunnels, and would need them.
pub fn tunnel_address(address: &str, peers: &[(&str, Option<&str>)]) -> Result<Option<Ipv4Addr>, String> {
    let is_public = |address: &str| address.parse().is_ok_and(is_public);
    if peers.iter().all(|(_, tunnel)| tunnel.is_none()) {
        return match peers.iter().map(|(own, _)| *own).chain([address]).find(|own| is_public(own)) {
            Some(public) if !peers.is_empty() => Err(format!(
                "traffic between the hosts would use the public address {public}, unencrypted: attach them to a private network, or first give \
                 the other hosts WireGuard, as \"Deploying on NixOS\" in the manual describes"
            )),
            public => Ok(public.map(|_| FIRST_TUNNEL_ADDRESS)),
        };
    }
    let highest = peers.iter().filter_map(|(_, tunnel)| tunnel.and_then(|own| own.parse::<Ipv4Addr>().ok())).max();
    let next =
        highest.and_then(|own| own.to_bits().checked_add(1)).ok_or("the hosts' tunnel addresses are not IPv4: add this one's yourself")?;
    Ok(Some(next.into()))
}

/// `ips` has IPv4 addresses first.
fn cluster_address(ips: &[IpAddr], public: Option<&str>, options: &EntryOptions<'_>) -> Result<String, String> {
    let mut private: Vec<IpAddr> = ips.iter().copied().filter(|ip| is_private(*ip)).collect();
    if private.iter().any(IpAddr::is_ipv4) {
        private.retain(IpAddr::is_ipv4);
    }
    match (options.address, private.as_slice(), public) {
        (Some(given), ..) => Ok(given.to_owned()),
        (None, [only], _) => Ok(only.to_string()),
        (None, [], Some(public))
            if (options.is_tunnelled || !options.peers.is_empty())
                && options.peers.iter().all(|peer| peer.parse().is_ok_and(is_public)) =>
        {
            Ok(public.to_owned())
        }
        (None, [], _) => Err(format!(
            "the machine has no private address: attach it to the private network, or set -ip (with -vlan for a vSwitch){}",
            public.map(|ip| format!(". To use the public network with WireGuard, set -ip {ip}")).unwrap_or_default()
        )),
        (None, several, _) => Err(format!(
            "the machine has several private addresses: set -ip to one of {}",
            several.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
        )),
    }
}

fn hetzner(
    hardware: &Hardware,
    platform: Platform,
    ips: &[IpAddr],
    options: &EntryOptions<'_>,
) -> Result<Vec<(&'static str, Value)>, String> {
    let (kind, count) = if platform == Platform::Cloud { ("cloud", 1) } else { ("dedicated", 2) };
    let mut entry = vec![("hardware", json!(format!("{kind}.nix"))), ("hetzner.kind", json!(kind))];
    entry.extend(ips.iter().find(|ip| ip.is_ipv6() && is_public(**ip)).map(|ip| ("hetzner.ipv6", json!(format!("{ip}/64")))));
    let needs_ipv4 = hardware.is_reached_by_uplink_ipv4(options.target)
        || hardware.uplink_ipv4().is_some_and(|ip| options.address == Some(&ip.to_string()));
    entry.extend((hardware.is_ipv6_only() && !needs_ipv4).then_some(("hetzner.ipv4", json!(false))));
    if let Some(vlan) = options.vlan {
        let address = options.address.and_then(|address| address.parse::<Ipv4Addr>().ok()).filter(Ipv4Addr::is_private);
        let [a, b, c, last] = address.ok_or("-vlan needs -ip, with the host's private IPv4 address in the vSwitch subnet")?.octets();
        if matches!(last, 0 | 1 | 255) {
            return Err(format!(
                "{a}.{b}.{c}.{last} is reserved in the vSwitch subnet: set -ip to one of {a}.{b}.{c}.2 to {a}.{b}.{c}.254"
            ));
        }
        entry.extend([("hetzner.vlan", json!(vlan)), ("hetzner.gateway", json!(format!("{a}.{b}.{c}.1")))]);
    }
    let disks = system_disks(hardware, options.disks)?;
    if disks.len() != count {
        let (wanted, all) = (if count == 1 { "one system disk" } else { "two system disks" }, listing(&hardware.disks()));
        return Err(format!(
            "a {kind} server needs {wanted}, and {} could be meant: choose with -disk, or set -kind. Its disks:{all}",
            disks.len()
        ));
    }
    entry.push(("hetzner.disks", json!(disks)));
    Ok(entry)
}

/// The stable names of the chosen disks, or of all that may be erased.
fn system_disks<'a>(hardware: &'a Hardware, chosen: &[String]) -> Result<Vec<&'a str>, String> {
    let all = hardware.disks();
    let obstacle = |disk: &Disk<'_>| match disk.mounts().first() {
        _ if disk.is_hetzner_volume() => Some("is a Hetzner Volume, which floe never erases".to_owned()),
        Some(path) if !disk.is_system_disk() => Some(format!("is mounted at {path}, and is not the system disk")),
        _ => disk.stable_names.is_empty().then(|| "has no name in /dev/disk/by-id or /dev/disk/by-path".to_owned()),
    };
    let find = |path: &String| {
        let disk = hardware.disk(path).ok_or_else(|| "is not a disk of this machine".to_owned());
        disk.and_then(|disk| obstacle(&disk).map_or(Ok(disk.name()), Err))
            .map_err(|problem| format!("{path} {problem}. Its disks:{}", listing(&all)))
    };
    let mut names: Vec<&str> = match chosen {
        [] => all.iter().filter(|disk| obstacle(disk).is_none()).map(Disk::name).collect(),
        _ => chosen.iter().map(find).collect::<Result<_, _>>()?,
    };
    if names.is_empty() && !all.is_empty() {
        let reasons: String = all.iter().filter_map(|disk| Some(format!("\n    {} {}", disk.name(), obstacle(disk)?))).collect();
        return Err(format!("no disk can be its system disk:{reasons}"));
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}
