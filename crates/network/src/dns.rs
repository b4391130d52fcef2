//! Routes queries to the node's DNS server, even while an allocation publishes port 53.

use std::net::{IpAddr, Ipv4Addr};

use crate::actor::NetworkActor;
use crate::attachment::Port;
use crate::error::{AttachError, KernelError};
use crate::host;
use crate::nft::{self, Ruleset};

/// The port to which queries are sent.
pub const DNS_PORT: u16 = 53;

/// The addresses and port of the node's DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsRules {
    /// Queries to port 53 of these addresses reach the server, whatever ports are published.
    pub addresses: Vec<Ipv4Addr>,
    /// The port that the server's sockets are bound to.
    pub port: u16,
}

/// The desired rules, and the table as it was last written.
#[derive(Default)]
pub(crate) struct DnsState {
    rules: Option<DnsRules>,
    /// The table's chains and rules as last written; empty if the table must be rewritten.
    structure: Vec<Vec<u8>>,
}

impl NetworkActor {
    pub(crate) fn dns_table(&self) -> String {
        format!("{}-dns", self.config.table)
    }

    pub(crate) fn set_dns(&mut self, rules: Option<DnsRules>) -> Result<(), KernelError> {
        self.dns.rules = rules;
        self.write_dns()
    }

    /// Writes the table again if a write failed, or if another program changed or deleted it.
    pub(crate) fn repair_dns(&mut self, may_have_changed: bool) -> Result<(), KernelError> {
        let is_damaged = self.dns.rules.is_some()
            && (self.dns.structure.is_empty()
                || (may_have_changed && self.kernel.table_structure(&self.dns_table())? != self.dns.structure));
        if is_damaged { self.write_dns() } else { Ok(()) }
    }

    fn write_dns(&mut self) -> Result<(), KernelError> {
        let table = self.dns_table();
        self.dns.structure.clear();
        let Some(rules) = &self.dns.rules else { return self.kernel.delete_table(&table) };
        let ruleset = Ruleset { table: &table, bridge: &self.config.bridge, subnet: self.config.resolver_subnet().to_any_family() };
        self.kernel.netfilter.transaction(&nft::dns::write(ruleset, self.config.subnet.gateway(), rules))?;
        self.dns.structure = self.kernel.table_structure(&table)?;
        Ok(())
    }

    /// Fails if this port map would capture traffic for a host process. For port 53, skips the addresses of the node's own resolvers, which
    /// the DNS rules exempt from port maps.
    pub(crate) fn check_port_free(&mut self, port: &Port) -> Result<(), AttachError> {
        let Some(rules) = self.dns.rules.as_ref().filter(|_| port.host_port == DNS_PORT && port.host_ip.is_none()) else {
            return host::check_port_free(port);
        };
        let addresses = self.kernel.observe()?.addresses.into_iter().map(|state| state.address);
        let is_exempt =
            |address: &Ipv4Addr| rules.addresses.contains(address) || (address.is_loopback() && *address != Ipv4Addr::LOCALHOST);
        addresses
            .filter(|address| !is_exempt(address))
            .try_for_each(|ip| host::check_port_free(&Port { host_ip: Some(IpAddr::V4(ip)), ..*port }))
    }
}
