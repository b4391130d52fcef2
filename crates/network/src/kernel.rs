//! Netlink sockets in the host namespace, and the operations on them.
//!
//! All calls block and are meant for the network's own threads. Nothing here decides what should exist.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;

use crate::attachment::{Attachment, INTERFACE, Link, Port};
use crate::attributes::{NETFILTER_HEADER, find, text, u32_be};
use crate::config::NetworkConfig;
use crate::conntrack::{self, StaleFilter};
use crate::error::KernelError;
use crate::host;
use crate::ipv6;
use crate::names;
use crate::netlink::{Channel, Family};
use crate::netns::Namespace;
use crate::nft::{self, Element, Listing, Ruleset, TableFamily};
use crate::plan::{BridgeStep, Observed};
use crate::route_channel::{Reactor, RouteChannel};
use crate::rtnl::{self, LOOPBACK_INDEX, LinkState, VethPair};
use crate::subnet::IpFamily;

/// Maximum conntrack entries to delete in one call, so that the acknowledgements fit the receive buffer.
const DELETIONS_PER_CALL: usize = 64;

/// Maximum attempts to list the port maps while the kernel rehashes them, and the delay between attempts.
const MAX_LIST_ATTEMPTS: usize = 100;
const LIST_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Netlink access to the host namespace.
pub(crate) struct Kernel {
    pub(crate) route: RouteChannel,
    pub(crate) netfilter: Channel,
}

impl Kernel {
    /// Opens the sockets in the network namespace of the calling thread.
    pub(crate) fn open() -> Result<Self, KernelError> {
        Ok(Self { route: RouteChannel::open(&Reactor::new()?)?, netfilter: Channel::open(Family::Netfilter)? })
    }

    /// Links, addresses and routes of the host.
    pub(crate) fn observe(&mut self) -> Result<Observed, KernelError> {
        observe(&mut self.route)
    }

    /// One link of the host, if it exists.
    pub(crate) fn find_link(&mut self, name: &str) -> Result<Option<LinkState>, KernelError> {
        find_link(&mut self.route, name)
    }

    /// Applies one step of the bridge plan.
    pub(crate) fn apply_bridge_step(&mut self, config: &NetworkConfig, step: &BridgeStep) -> Result<(), KernelError> {
        let gateway = config.subnet.gateway();
        let mac = names::hardware_address(gateway);
        let request = match step {
            BridgeStep::Create => rtnl::create_bridge(&config.bridge, mac, config.mtu),
            BridgeStep::Configure => rtnl::configure_bridge(&config.bridge, mac, config.mtu),
            BridgeStep::DeleteAddress(address) => rtnl::delete_address(address),
            BridgeStep::AddAddress => {
                let index = self.find_link(&config.bridge)?.map_or(0, |bridge| bridge.index);
                rtnl::add_address(index, gateway, config.subnet.prefix_len())
            }
        };
        self.route.call(&[request])
    }

    /// Creates the veth pair between the bridge and the namespace, and configures the namespace.
    pub(crate) fn create_veth(
        &mut self,
        config: &NetworkConfig,
        attachment: &Attachment,
        link: &Link,
        bridge: u32,
        netns: &mut Namespace,
    ) -> Result<(), KernelError> {
        let pair = VethPair {
            host_interface: &link.host_interface,
            bridge,
            netns: netns.file.as_fd(),
            mac: names::hardware_address(link.address),
            mtu: config.mtu,
        };
        // Create the pair in a separate call, so that an existing interface with this name causes an error and is not reconfigured.
        self.route.call(&[rtnl::create_pair(&pair)])?;
        self.configure_veth(config, attachment, link, bridge, netns)
    }

    /// Reapplies the configuration of an existing veth pair. Correct settings are unaffected.
    pub(crate) fn configure_veth(
        &mut self,
        config: &NetworkConfig,
        attachment: &Attachment,
        link: &Link,
        bridge: u32,
        netns: &mut Namespace,
    ) -> Result<(), KernelError> {
        let alias = names::alias(&config.bridge, &attachment.id);
        host::disable_ipv6(&link.host_interface)?;
        let name = &link.host_interface;
        self.route.call(&[rtnl::enslave(name, bridge), rtnl::configure_port(name, &alias, config.hairpin)])?;
        configure_namespace(&mut netns.channel, Some(link))?;
        // Bring the host end up last. With its peer already up, the port forwards immediately instead of after the kernel notices the
        // change.
        self.route.call(&[rtnl::bring_up_by_name(name)])?;
        ipv6::configure_link(&mut netns.channel, config, link)
    }

    /// Deletes a link, if it exists.
    pub(crate) fn delete_link(&mut self, name: &str) -> Result<(), KernelError> {
        match self.route.call(&[rtnl::delete_link(name)]) {
            Err(e) if e.is(Errno::ENODEV) => Ok(()),
            other => other,
        }
    }

    /// Updates floe's table to hold its rules and these port maps, in one transaction. Unchanged elements are left in place, so that no
    /// packet misses them. A table with a different structure is replaced.
    pub(crate) fn sync_table(&mut self, config: &NetworkConfig, elements: &[Element<'_>]) -> Result<(), KernelError> {
        let synced = self.port_maps(&config.table).and_then(|present| {
            let present = present.iter().map(|(owner, address, port)| Element { owner, address: *address, port: *port });
            let (present, desired): (BTreeSet<_>, BTreeSet<_>) = (present.collect(), elements.iter().copied().collect());
            let stale: Vec<_> = present.difference(&desired).copied().collect();
            let missing: Vec<_> = desired.difference(&present).copied().collect();
            let sync = |(family, ruleset): (IpFamily, Ruleset<'_>)| ruleset.sync(&of_family(family, &stale), &of_family(family, &missing));
            self.netfilter.transaction(&rulesets(config).flat_map(sync).collect::<Vec<_>>())
        });
        synced.or_else(|_| self.rebuild_table(config, elements))
    }

    /// Replaces floe's table and all its contents, in one transaction.
    pub(crate) fn rebuild_table(&mut self, config: &NetworkConfig, elements: &[Element<'_>]) -> Result<(), KernelError> {
        let mut requests: Vec<_> = rulesets(config).flat_map(|(family, ruleset)| ruleset.rebuild(&of_family(family, elements))).collect();
        if config.subnet_ipv6.is_none() && self.families_of(&config.table)?.contains(&IpFamily::V6) {
            requests.push(nft::delete_table(IpFamily::V6, &config.table));
        }
        self.netfilter.transaction(&requests)
    }

    /// Adds port maps atomically.
    pub(crate) fn add_port_maps(&mut self, table: &str, elements: &[Element<'_>]) -> Result<(), KernelError> {
        self.netfilter.transaction(&nft::add_elements(table, elements))
    }

    /// Deletes port maps, whether or not they exist.
    pub(crate) fn delete_port_maps(&mut self, table: &str, elements: &[Element<'_>]) -> Result<(), KernelError> {
        let ignore_missing = |result: Result<(), KernelError>| match result {
            Err(e) if e.is(Errno::ENOENT) => Ok(false),
            other => other.map(|()| true),
        };
        if ignore_missing(self.netfilter.transaction(&nft::delete_elements(table, elements)))? {
            return Ok(());
        }
        // One element was missing, which aborted the transaction, so delete them one at a time.
        for element in elements {
            let requests = nft::delete_elements(table, std::slice::from_ref(element));
            ignore_missing(self.netfilter.transaction(&requests))?;
        }
        Ok(())
    }

    /// Deletes the table, if it exists.
    pub(crate) fn delete_table(&mut self, table: &str) -> Result<(), KernelError> {
        let requests: Vec<_> = self.families_of(table)?.into_iter().map(|family| nft::delete_table(family, table)).collect();
        match self.netfilter.transaction(&requests) {
            Err(e) if e.is(Errno::ENOENT) => Ok(()),
            other => other,
        }
    }

    /// Whether the table exists.
    pub(crate) fn has_table(&mut self, table: &str) -> Result<bool, KernelError> {
        Ok(!self.families_of(table)?.is_empty())
    }

    /// The families that have a table of this name.
    fn families_of(&mut self, table: &str) -> Result<Vec<IpFamily>, KernelError> {
        let mut found = Vec::new();
        for family in IpFamily::BOTH {
            found.extend(self.netfilter.query(&nft::dump_tables(family), |_, p| (nft::parse_table(p)? == table).then_some(family))?);
        }
        Ok(found)
    }

    /// Lists the table's port maps; empty if there is no table.
    ///
    /// After many insertions the kernel briefly rehashes the map, and a concurrent dump duplicates some elements and skips others. Such a
    /// dump is retried.
    pub(crate) fn port_maps(&mut self, table: &str) -> Result<Vec<(String, IpAddr, Port)>, KernelError> {
        for _ in 0..MAX_LIST_ATTEMPTS {
            let found = self.list_port_maps(table)?;
            let mut seen = BTreeSet::new();
            if found.iter().all(|(_, address, port)| seen.insert((address.is_ipv6(), port.protocol, port.host_ip, port.host_port))) {
                return Ok(found);
            }
            std::thread::sleep(LIST_RETRY_DELAY);
        }
        Err(KernelError::refused("list the port maps: the kernel keeps moving them", Errno::EAGAIN))
    }

    fn list_port_maps(&mut self, table: &str) -> Result<Vec<(String, IpAddr, Port)>, KernelError> {
        let mut found = Vec::new();
        for request in self.families_of(table)?.into_iter().flat_map(|family| nft::dump_elements(family, table)) {
            match self.netfilter.query(&request, |_, p| Some(nft::parse_elements(p))) {
                Ok(lists) => found.extend(lists.into_iter().flatten()),
                Err(e) if e.is(Errno::ENOENT) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(found)
    }

    /// Deletes the matching conntrack entries and returns their number.
    pub(crate) fn flush_conntrack(&mut self, stale: &[StaleFilter]) -> Result<usize, KernelError> {
        let addresses = self.route.query(&rtnl::dump_addresses(), rtnl::parse_address)?;
        let local: Vec<IpAddr> = addresses.into_iter().map(|a| IpAddr::V4(a.address)).chain(ipv6::addresses(&mut self.route)?).collect();
        let delete_if_stale = |payload: &[u8]| {
            let connection = conntrack::parse_connection(payload)?;
            let found = stale.iter().any(|s| s.matches(&connection, &local));
            found.then(|| conntrack::delete_connection(&connection))
        };
        let requests = self.netfilter.query(&conntrack::dump_connections(), |_, p| delete_if_stale(p))?;
        for chunk in requests.chunks(DELETIONS_PER_CALL) {
            match self.netfilter.call(chunk) {
                // The entry expired in the meantime.
                Err(e) if e.is(Errno::ENOENT) => {}
                other => other?,
            }
        }
        Ok(requests.len())
    }

    /// Lists nftables objects and returns the raw attributes of each.
    pub(crate) fn list(&mut self, family: TableFamily, listing: Listing<'_>) -> Result<Vec<Vec<u8>>, KernelError> {
        self.netfilter.query(&listing.request(family), |_, payload| payload.get(NETFILTER_HEADER..).map(<[u8]>::to_vec))
    }

    /// The nftables generation: a counter that every transaction in this network namespace increments.
    pub(crate) fn generation(&mut self) -> Result<u32, KernelError> {
        const ID: u16 = 1;
        let found = self.list(TableFamily::Ip, Listing::Generation)?.first().and_then(|body| u32_be(find(body, ID)?));
        found.ok_or_else(|| KernelError::Malformed { operation: "read the nftables generation".to_owned() })
    }

    /// The table's chains and rules as the kernel lists them; empty if it is missing or dormant.
    pub(crate) fn table_structure(&mut self, table: &str) -> Result<Vec<Vec<u8>>, KernelError> {
        Ok([self.structure_in(TableFamily::Ip, table)?, self.structure_in(TableFamily::Ip6, table)?].concat())
    }

    fn structure_in(&mut self, family: TableFamily, table: &str) -> Result<Vec<Vec<u8>>, KernelError> {
        const TABLE: u16 = 1;
        let is_ours = |object: &Vec<u8>| find(object, TABLE).is_some_and(|name| text(name) == table);
        if !self.list(family, Listing::Tables)?.iter().any(|found| is_ours(found) && !nft::is_dormant(found)) {
            return Ok(Vec::new());
        }
        let chains = self.list(family, Listing::Chains)?.into_iter().filter(is_ours);
        Ok(chains.chain(self.list(family, Listing::Rules { table, chain: None })?).collect())
    }
}

/// Links, addresses and routes of a socket's namespace.
pub(crate) fn observe(channel: &mut RouteChannel) -> Result<Observed, KernelError> {
    Ok(Observed {
        links: channel.query(&rtnl::dump_links(), rtnl::parse_link)?,
        addresses: channel.query(&rtnl::dump_addresses(), rtnl::parse_address)?,
        routes: channel.query(&rtnl::dump_routes(), rtnl::parse_route)?,
    })
}

/// Configures the inside of an allocation's namespace: loopback and, if there is a link, `eth0`, its address and the default route.
/// Idempotent.
pub(crate) fn configure_namespace(channel: &mut RouteChannel, link: Option<&Link>) -> Result<(), KernelError> {
    let mut requests = vec![rtnl::bring_up(LOOPBACK_INDEX)];
    if let Some(link) = link {
        disable_ipv6_autoconf(channel, INTERFACE)?;
        let missing = || KernelError::refused(format!("find the link {INTERFACE}"), Errno::ENODEV);
        let index = find_link(channel, INTERFACE)?.ok_or_else(missing)?.index;
        requests.extend([
            rtnl::add_address(index, link.address, link.prefix_len),
            rtnl::bring_up(index),
            rtnl::add_default_route(link.gateway),
        ]);
    }
    channel.call(&requests)
}

/// Stops a link from generating and announcing IPv6 addresses. Succeeds on kernels without IPv6.
fn disable_ipv6_autoconf(channel: &mut RouteChannel, name: &str) -> Result<(), KernelError> {
    match channel.call(&[rtnl::disable_ipv6_autoconf(name)]) {
        Err(e) if e.is(Errno::EAFNOSUPPORT) || e.is(Errno::EOPNOTSUPP) => Ok(()),
        other => other,
    }
}

pub(crate) fn find_link(channel: &mut RouteChannel, name: &str) -> Result<Option<LinkState>, KernelError> {
    match channel.query(&rtnl::get_link(name), rtnl::parse_link) {
        Ok(mut links) => Ok(links.pop()),
        Err(e) if e.is(Errno::ENODEV) => Ok(None),
        Err(e) => Err(e),
    }
}

/// The map elements of one attachment.
pub(crate) fn elements<'a>(config: &NetworkConfig, id: &'a str, link: &Link, ports: &[Port]) -> Vec<Element<'a>> {
    let addresses = config.addresses_of(link.address).into_iter();
    let all = addresses.flat_map(|address| ports.iter().map(move |port| Element { owner: id, address, port: *port }));
    all.filter(|element| element.port.host_ip.is_none_or(|ip| ip.is_ipv6() == element.address.is_ipv6())).collect()
}

fn rulesets(config: &NetworkConfig) -> impl Iterator<Item = (IpFamily, Ruleset<'_>)> {
    config.subnets().into_iter().map(|subnet| (subnet.family(), Ruleset { table: &config.table, bridge: &config.bridge, subnet }))
}

fn of_family<'a>(family: IpFamily, elements: &[Element<'a>]) -> Vec<Element<'a>> {
    elements.iter().copied().filter(|element| IpFamily::of(element.address) == family).collect()
}
