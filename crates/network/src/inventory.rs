//! Lists floe's network objects in the kernel and compares them with the expected state.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use crate::attachment::{Attachment, Port, PortMap};
use crate::config::NetworkConfig;
use crate::error::{KernelError, OpenError};
use crate::kernel::Kernel;
use crate::netns;
use crate::plan;

/// All kernel objects of the network with a given configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inventory {
    /// Whether the bridge exists.
    pub bridge: bool,
    /// Whether the nftables table exists.
    pub table: bool,
    /// Host ends of allocations' veth pairs, sorted.
    pub links: Vec<String>,
    /// Entries of the namespace directory, sorted.
    pub namespaces: Vec<String>,
    /// The published ports, sorted.
    pub port_maps: Vec<PublishedPort>,
}

/// An element of the port maps in the kernel.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublishedPort {
    /// The attachment's id, from the element's comment.
    pub owner: String,
    /// The address that packets are forwarded to.
    pub address: IpAddr,
    /// The ports.
    pub map: PortMap,
}

impl Inventory {
    /// Reads the kernel state without a [`Network`](crate::Network), on a separate thread.
    ///
    /// # Errors
    /// If the configuration is invalid or the kernel does not respond.
    pub async fn observe(config: &NetworkConfig) -> Result<Self, OpenError> {
        config.validate()?;
        let config = config.clone();
        let (reply, response) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .name("floe-net-audit".into())
            .spawn(move || {
                // The caller may have stopped waiting.
                drop(reply.send(observe_on_this_thread(&config)));
            })
            .map_err(|e| KernelError::refused("start a thread for the inventory", e))?;
        response.await.map_err(|_| OpenError::Unavailable(crate::error::Unavailable::Closed))?
    }

    /// Whether none of floe's objects exist.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn read(kernel: &mut Kernel, config: &NetworkConfig) -> Result<Self, KernelError> {
        let host = kernel.observe()?;
        let mut links: Vec<String> = plan::our_links(config, &host).collect();
        links.sort();
        let published = |(owner, address, port)| PublishedPort { owner, address, map: port_map(port) };
        let mut port_maps: Vec<_> = kernel.port_maps(&config.table)?.into_iter().map(published).collect();
        port_maps.sort();
        Ok(Self {
            bridge: host.link(&config.bridge).is_some(),
            table: kernel.has_table(&config.table)?,
            links,
            namespaces: netns::list(&config.netns_dir)?,
            port_maps,
        })
    }
}

fn observe_on_this_thread(config: &NetworkConfig) -> Result<Inventory, OpenError> {
    if let Some(path) = &config.host_netns {
        netns::enter_host(path).map_err(|source| OpenError::HostNamespace { path: path.clone(), source })?;
    }
    Ok(Inventory::read(&mut Kernel::open()?, config)?)
}

fn port_map(port: Port) -> PortMap {
    PortMap { host_ip: port.host_ip, host_port: port.host_port, container_port: port.container_port, protocol: port.protocol }
}

/// A kernel object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// The bridge.
    Bridge,
    /// The nftables table.
    Table,
    /// A link on the host.
    Link(String),
    /// A named namespace.
    Namespace(String),
    /// A published port.
    PortMap(PublishedPort),
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bridge => f.write_str("the bridge"),
            Self::Table => f.write_str("the nftables table"),
            Self::Link(name) => write!(f, "the link {name}"),
            Self::Namespace(name) => write!(f, "the network namespace {name}"),
            Self::PortMap(p) => {
                write!(f, "the port map {}/{} of {}", p.map.host_port, p.map.protocol, p.owner)
            }
        }
    }
}

/// Differences between the kernel state and the attachments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Audit {
    /// Objects that exist but belong to no attachment.
    pub leaked: Vec<Object>,
    /// Objects that should exist but do not. Reopening the network repairs them.
    pub missing: Vec<Object>,
    /// Links of detached allocations that the kernel has not removed yet.
    pub deleting_links: Vec<String>,
    /// The kernel state that was compared.
    pub inventory: Inventory,
}

impl Audit {
    /// Whether the kernel state is exactly as expected.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.leaked.is_empty() && self.missing.is_empty()
    }
}

/// Compares the inventory with the expected state. Does no I/O.
pub(crate) fn compare<'a>(
    config: &NetworkConfig,
    inventory: Inventory,
    attachments: impl Iterator<Item = (&'a Attachment, &'a [Port])>,
    deleting_links: &BTreeSet<String>,
) -> Audit {
    let (mut links, mut namespaces, mut port_maps) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (attachment, ports) in attachments {
        namespaces.insert(attachment.id.clone());
        let Some(link) = &attachment.link else { continue };
        links.insert(link.host_interface.clone());
        let elements = crate::kernel::elements(config, &attachment.id, link, ports);
        port_maps.extend(elements.iter().map(|e| PublishedPort {
            owner: attachment.id.clone(),
            address: e.address,
            map: port_map(e.port),
        }));
    }
    // Only count links that still exist: the cleanup thread may not have reported a completed deletion yet.
    let still_present = inventory.links.iter().filter(|link| deleting_links.contains(*link));
    let mut audit = Audit { deleting_links: still_present.cloned().collect(), ..Audit::default() };
    if !inventory.bridge {
        audit.missing.push(Object::Bridge);
    }
    if !inventory.table {
        audit.missing.push(Object::Table);
    }
    let present = inventory.links.iter().filter(|l| !deleting_links.contains(*l)).cloned().collect();
    diff(&mut audit, &links, &present, Object::Link);
    let present = inventory.namespaces.iter().cloned().collect();
    diff(&mut audit, &namespaces, &present, Object::Namespace);
    let present = inventory.port_maps.iter().cloned().collect();
    diff(&mut audit, &port_maps, &present, Object::PortMap);
    audit.inventory = inventory;
    audit
}

fn diff<T: Ord + Clone>(audit: &mut Audit, expected: &BTreeSet<T>, present: &BTreeSet<T>, object: impl Fn(T) -> Object) {
    audit.leaked.extend(present.difference(expected).cloned().map(&object));
    audit.missing.extend(expected.difference(present).cloned().map(&object));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;
    use crate::attachment::{INTERFACE, Link, Protocol};
    use std::net::Ipv4Addr;

    fn port() -> Port {
        Port { protocol: Protocol::Tcp, host_port: 80, host_ip: None, container_port: 8080 }
    }

    fn attachment() -> Attachment {
        Attachment {
            id: "a".into(),
            netns: "/run/floe/netns/a".into(),
            cni: None,
            link: Some(Link {
                interface: INTERFACE.into(),
                host_interface: "fl0".into(),
                address: Ipv4Addr::new(10, 0, 0, 2),
                gateway: Ipv4Addr::new(10, 0, 0, 1),
                prefix_len: 24,
            }),
            ports: vec![port_map(port())],
        }
    }

    fn expected_inventory() -> Inventory {
        let address = Ipv4Addr::new(10, 0, 0, 2).into();
        Inventory {
            bridge: true,
            table: true,
            links: vec!["fl0".into()],
            namespaces: vec!["a".into()],
            port_maps: vec![PublishedPort { owner: "a".into(), address, map: port_map(port()) }],
        }
    }

    fn audit(inventory: Inventory) -> Audit {
        let (attachment, ports) = (attachment(), [port()]);
        compare(&NetworkConfig::default(), inventory, [(&attachment, &ports[..])].into_iter(), &BTreeSet::new())
    }

    #[test]
    fn matching_state_is_clean() {
        assert!(audit(expected_inventory()).is_clean());
    }

    #[test]
    fn unowned_objects_are_leaked() {
        let attachments: [(&Attachment, &[Port]); 0] = [];
        let audit = compare(&NetworkConfig::default(), expected_inventory(), attachments.into_iter(), &BTreeSet::new());
        let leaked: Vec<String> = audit.leaked.iter().map(ToString::to_string).collect();
        assert_eq!(leaked, ["the link fl0", "the network namespace a", "the port map 80/tcp of a"]);
    }

    #[test]
    fn absent_objects_are_missing() {
        let audit = audit(Inventory::default());
        assert_eq!(audit.missing.len(), 5);
        assert!(audit.leaked.is_empty());
    }

    #[test]
    fn link_pending_deletion_is_not_a_leak() {
        let attachments: [(&Attachment, &[Port]); 0] = [];
        let inventory = Inventory { namespaces: vec![], port_maps: vec![], ..expected_inventory() };
        let deleting_links = BTreeSet::from(["fl0".to_owned()]);
        let audit = compare(&NetworkConfig::default(), inventory, attachments.into_iter(), &deleting_links);
        assert!(audit.is_clean());
        assert_eq!(audit.deleting_links, ["fl0"]);
    }
}
