//! Plans the steps that bring the kernel to the desired state.
//!
//! No I/O: compares the desired state (configuration and known attachments) with the observed state. [`open`](crate::open) executes the
//! steps.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;

use crate::attachment::{Attachment, INTERFACE, Link, Port, check_id, check_ports};
use crate::config::{NetworkConfig, Subnet};
use crate::error::OpenError;
use crate::names;
use crate::pool::{AddressPool, ClaimError};
use crate::ports::PortTable;
use crate::rtnl::{AddressState, LOOPBACK_INDEX, LinkState, RouteState};

/// The links, addresses and routes of one network namespace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) links: Vec<LinkState>,
    pub(crate) addresses: Vec<AddressState>,
    pub(crate) routes: Vec<RouteState>,
}

impl Observed {
    pub(crate) fn link(&self, name: &str) -> Option<&LinkState> {
        self.links.iter().find(|link| link.name == name)
    }

    fn addresses_of(&self, index: u32) -> impl Iterator<Item = &AddressState> {
        self.addresses.iter().filter(move |a| a.link == index)
    }

    fn name_of(&self, index: u32) -> &str {
        self.links.iter().find(|link| link.index == index).map_or("an unknown link", |l| &l.name)
    }
}

/// One step in reconciling the bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BridgeStep {
    /// The bridge does not exist.
    Create,
    /// The bridge is down, or its MAC address, MTU or multicast snooping setting is wrong.
    Configure,
    /// The bridge lacks the gateway address.
    AddAddress,
    /// The bridge has an unexpected address, for example after the subnet changed.
    DeleteAddress(AddressState),
}

/// The reason that a known attachment is no longer usable. Its remains are removed, and detaching it is harmless.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BrokenReason {
    /// The namespace and all its processes are gone, as after a reboot.
    #[error("its network namespace is gone")]
    NamespaceGone,
    /// The configured subnet has changed.
    #[error("its address {address} does not lie in the subnet {subnet}")]
    OutsideSubnet {
        /// The attachment's address.
        address: Ipv4Addr,
        /// The configured subnet.
        subnet: Subnet,
    },
    /// Another attachment has the same address, port, link or ID.
    #[error("it shares its {0} with another attachment")]
    Duplicate(&'static str),
    /// The stored record is invalid.
    #[error("its record is not usable: {0}")]
    Record(String),
    /// A kernel operation failed during the repair.
    #[error("it could not be repaired: {0}")]
    Repair(String),
}

/// A known attachment that is no longer usable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The attachment's id.
    pub id: String,
    /// The cause.
    pub reason: BrokenReason,
}

/// The state of a known attachment's connection to the bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VethStatus {
    /// Nothing needs repair.
    Intact,
    /// The veth pair exists but is misconfigured. Reapplying its settings repairs it without dropping connections.
    Reconfigure(&'static str),
    /// The veth pair is missing or has the wrong peer.
    Rebuild(&'static str),
}

/// The result of validating the attachment records, with the addresses and ports that the valid ones hold.
#[derive(Debug)]
pub(crate) struct ValidatedRecords {
    pub(crate) valid: Vec<(Attachment, Vec<Port>)>,
    pub(crate) broken: Vec<Broken>,
    pub(crate) pool: AddressPool,
    pub(crate) ports: PortTable,
}

/// Describes the first host address or route that overlaps with the subnet.
pub(crate) fn overlap(config: &NetworkConfig, host: &Observed) -> Option<String> {
    overlap_of(config.subnet, &config.bridge, host)
}

/// As [`overlap`], for any subnet that belongs to the bridge.
pub(crate) fn overlap_of(subnet: Subnet, bridge: &str, host: &Observed) -> Option<String> {
    let bridge = host.link(bridge).map(|link| link.index);
    let foreign = |link: Option<u32>| link.is_none() || link != bridge;
    let address = host.addresses.iter().find(|a| foreign(Some(a.link)) && subnet.overlaps(Subnet::new(a.address, a.prefix_len)));
    if let Some(a) = address {
        let name = host.name_of(a.link);
        return Some(format!("the address {}/{} of interface {name}", a.address, a.prefix_len));
    }
    let route = host.routes.iter().find(|r| {
        let default = r.destination.prefix_len() == 0;
        !default && foreign(r.link) && subnet.overlaps(r.destination)
    })?;
    let via = route.link.map(|index| format!(" by interface {}", host.name_of(index)));
    Some(format!("the route to {}{}", route.destination, via.unwrap_or_default()))
}

/// Plans the steps that reconcile the bridge.
pub(crate) fn bridge_steps(config: &NetworkConfig, host: &Observed) -> Result<Vec<BridgeStep>, OpenError> {
    let Some(bridge) = host.link(&config.bridge) else {
        return Ok(vec![BridgeStep::Create, BridgeStep::AddAddress]);
    };
    if bridge.kind != "bridge" {
        let kind = if bridge.kind.is_empty() { "a hardware interface" } else { &bridge.kind };
        return Err(OpenError::NotABridge { name: config.bridge.clone(), kind: kind.into() });
    }
    let mut steps = Vec::new();
    let mac = names::hardware_address(config.subnet.gateway());
    if !bridge.up || bridge.multicast_snooping || bridge.mac != mac || config.mtu.is_some_and(|mtu| mtu != bridge.mtu) {
        steps.push(BridgeStep::Configure);
    }
    let desired = AddressState { link: bridge.index, address: config.subnet.gateway(), prefix_len: config.subnet.prefix_len() };
    let (correct, unexpected): (Vec<_>, Vec<_>) = host.addresses_of(bridge.index).partition(|address| **address == desired);
    steps.extend(unexpected.into_iter().copied().map(BridgeStep::DeleteAddress));
    if correct.is_empty() {
        steps.push(BridgeStep::AddAddress);
    }
    Ok(steps)
}

/// The host links that floe created and that are not in `keep`.
pub(crate) fn leaked_links(config: &NetworkConfig, host: &Observed, keep: &BTreeSet<&str>) -> Vec<String> {
    our_links(config, host).filter(|name| !keep.contains(name.as_str())).collect()
}

/// The host links that floe created: veths with floe's name format that are in the bridge or carry its alias.
pub(crate) fn our_links(config: &NetworkConfig, host: &Observed) -> impl Iterator<Item = String> {
    let bridge = host.link(&config.bridge).map(|link| link.index);
    let prefix = names::alias_prefix(&config.bridge);
    host.links
        .iter()
        .filter(move |link| {
            let in_bridge = link.bridge.is_some() && link.bridge == bridge;
            let ours = in_bridge || link.alias.starts_with(&prefix);
            link.kind == "veth" && names::is_host_interface(&link.name) && ours
        })
        .map(|link| link.name.clone())
}

/// Checks the records of the known attachments against the configuration and each other.
pub(crate) fn validate_records(config: &NetworkConfig, known: &[Attachment]) -> ValidatedRecords {
    let mut validated =
        ValidatedRecords { valid: Vec::new(), broken: Vec::new(), pool: AddressPool::new(config.subnet), ports: PortTable::default() };
    let mut ids = BTreeSet::new();
    for attachment in known {
        let is_new_id = ids.insert(attachment.id.as_str());
        match validate_record(config, attachment, is_new_id, &mut validated) {
            Ok(ports) => validated.valid.push((attachment.clone(), ports)),
            Err(reason) => validated.broken.push(Broken { id: attachment.id.clone(), reason }),
        }
    }
    validated
}

fn validate_record(
    config: &NetworkConfig,
    attachment: &Attachment,
    is_new_id: bool,
    validated: &mut ValidatedRecords,
) -> Result<Vec<Port>, BrokenReason> {
    let invalid = |error: &dyn fmt::Display| BrokenReason::Record(error.to_string());
    if !is_new_id {
        return Err(BrokenReason::Duplicate("id"));
    }
    check_id(&attachment.id).map_err(|e| invalid(&e))?;
    let ports = check_ports(&attachment.id, &attachment.ports).map_err(|e| invalid(&e))?;
    if attachment.netns != config.netns_dir.join(&attachment.id) {
        return Err(invalid(&format_args!("{} is not its namespace", attachment.netns.display())));
    }
    let Some(link) = &attachment.link else {
        let none = ports.is_empty().then_some(ports);
        return none.ok_or_else(|| invalid(&"ports without a link"));
    };
    if link.gateway != config.subnet.gateway() || link.prefix_len != config.subnet.prefix_len() {
        let (address, subnet) = (link.address, config.subnet);
        return Err(BrokenReason::OutsideSubnet { address, subnet });
    }
    if !names::is_host_interface(&link.host_interface) || link.interface != INTERFACE {
        return Err(invalid(&format_args!("{} is not a link of ours", link.host_interface)));
    }
    let same_link = |a: &Link| a.host_interface == link.host_interface;
    if validated.valid.iter().any(|(a, _)| a.link.as_ref().is_some_and(same_link)) {
        return Err(BrokenReason::Duplicate("link"));
    }
    validated.pool.claim(link.address).map_err(|error| match error {
        ClaimError::Outside => BrokenReason::OutsideSubnet { address: link.address, subnet: config.subnet },
        ClaimError::Taken => BrokenReason::Duplicate("address"),
    })?;
    validated.ports.reserve(&attachment.id, &ports).map_err(|_| {
        validated.pool.release(link.address);
        BrokenReason::Duplicate("published port")
    })?;
    Ok(ports)
}

/// Compares both ends of a veth pair with the desired state. `host` is the host namespace after the bridge was reconciled, and `inside` is
/// the attachment's namespace.
pub(crate) fn check_veth(config: &NetworkConfig, link: &Link, host: &Observed, inside: &Observed) -> VethStatus {
    let Some(host_end) = host.link(&link.host_interface) else {
        return VethStatus::Rebuild("its link to the bridge was missing");
    };
    let Some(alloc_end) = inside.link(&link.interface) else {
        return VethStatus::Rebuild("its interface was missing");
    };
    if alloc_end.peer != Some(host_end.index) || host_end.peer != Some(alloc_end.index) {
        return VethStatus::Rebuild("its interface led elsewhere");
    }
    let bridge = host.link(&config.bridge).map(|bridge| bridge.index);
    if bridge.is_none() || host_end.bridge != bridge {
        return VethStatus::Reconfigure("its link was not in the bridge");
    }
    let loopback_up = inside.links.iter().any(|l| l.index == LOOPBACK_INDEX && l.up);
    if !host_end.up || !alloc_end.up || !loopback_up {
        return VethStatus::Reconfigure("an interface was down");
    }
    if host_end.hairpin != config.hairpin || host_end.alias.is_empty() {
        return VethStatus::Reconfigure("its bridge port was not configured");
    }
    let has_address = inside.addresses_of(alloc_end.index).any(|a| (a.address, a.prefix_len) == (link.address, link.prefix_len));
    if !has_address {
        return VethStatus::Reconfigure("its address was missing");
    }
    let is_default = |r: &&RouteState| r.destination.prefix_len() == 0;
    if inside.routes.iter().find(is_default).and_then(|r| r.gateway) != Some(link.gateway) {
        return VethStatus::Reconfigure("its default route was missing");
    }
    VethStatus::Intact
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
