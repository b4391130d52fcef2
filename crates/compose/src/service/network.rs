//! Published ports, and the names under which services reach each other.
//!
//! All groups register the project's name as a service, with their own host names as tags and their address on the bridge. The search
//! domain `PROJECT.service.consul` then turns `db` into a lookup of that tag. It gives the container's own address, so every port works,
//! declared or not, and no port of the node is opened for it.

use super::Service;
use crate::{
    Error,
    hcl::{Block, config_string, list, string},
    node::Node,
    project::label,
};
use std::{net::IpAddr, ops::RangeInclusive};

/// The most ports that one service may publish.
const MAX_PORTS: usize = 256;

/// An entry of `ports`, with ranges still as text.
struct Mapping {
    host_ip: String,
    published: String,
    target: String,
    protocol: String,
}

struct Port {
    label: String,
    published: Option<u16>,
    target: u16,
    protocol: &'static str,
    host_network: Option<String>,
}

impl Service<'_> {
    /// Adds the network and the host names. Returns the service block that is for callers outside the project.
    pub(super) fn network(&mut self) -> Result<Block, Error> {
        let mode = match self.fields.take("network_mode") {
            Some(node) if ["host", "none", "bridge"].contains(&node.str()?) => node.str()?.to_owned(),
            Some(node) => {
                self.out.skip(&node.path, "the service has a network of its own; to share one, move its task into the other group");
                "bridge".to_owned()
            }
            None => "bridge".to_owned(),
        };
        let (mut ports, mut targets) = (Vec::new(), Vec::new());
        for node in self.fields.list("ports") {
            if mode == "bridge" {
                targets.push(self.add_ports(node, &mut ports)?);
            } else {
                self.out.skip(&node.path, format!("it has no effect with network_mode {mode}"));
            }
        }
        for node in self.fields.list("expose") {
            targets.push(*range(node.str()?.split('/').next().unwrap_or_default(), &node.path)?.start());
        }
        let mut network = Block::new("network").with("mode", string(&mode));
        ports.iter().for_each(|port| network.push(port.block()));
        let domain = label(&self.project.name);
        if mode != "none" {
            network.push(self.dns(&domain)?);
        }
        self.group.push(network);
        self.hosts(&mode)?;

        let on_bridge = |block: Block| if mode == "bridge" { block.with("address_mode", string("alloc")) } else { block };
        if mode != "none" {
            let tags = list(self.outline.names.iter().map(|name| string(name)));
            let names = on_bridge(Block::new("service").with("name", string(&domain)).with("tags", tags));
            self.group.push(names.comment("The other services reach this one by these tags, on any port."));
        }
        let entry = Block::new("service").with("name", string(&label(&format!("{domain}-{}", self.name))));
        Ok(match (ports.first(), targets.first()) {
            (Some(port), _) => entry.with("port", string(&port.label)),
            (None, Some(target)) => on_bridge(entry.with("port", string(&target.to_string()))),
            (None, None) => on_bridge(entry),
        })
    }

    fn dns(&mut self, domain: &str) -> Result<Block, Error> {
        if let Some(servers) = self.fields.take("dns") {
            self.out.skip(&servers.path, "the node's DNS server resolves the services' names; set client.dns.upstreams for other names");
        }
        let searches = [format!("{domain}.service.consul")].into_iter().chain(self.fields.strings("dns_search")?);
        let mut dns = Block::new("dns").with("searches", list(searches.map(|name| string(&name))));
        let options = self.fields.strings("dns_opt")?;
        if !options.is_empty() {
            dns.set("options", list(options.iter().map(|option| string(option))));
        }
        Ok(dns)
    }

    fn hosts(&mut self, mode: &str) -> Result<(), Error> {
        // With its own name as the host name, a service resolves itself before it is registered.
        let default = Some(self.name.to_owned()).filter(|name| mode == "bridge" && self.count == 1 && label(name) == *name);
        self.fields.string("hostname")?.or(default).into_iter().for_each(|name| self.config.set("hostname", config_string(&name)));
        let mut hosts = Vec::new();
        for (name, node) in self.fields.pairs("extra_hosts")? {
            for address in node.items() {
                hosts.push(if address.is_null() { name.clone() } else { format!("{name}:{}", address.str()?) });
            }
        }
        self.set_list("extra_hosts", &hosts);
        Ok(())
    }

    /// Adds the ports of one entry, and returns its first container port.
    fn add_ports(&mut self, node: Node, ports: &mut Vec<Port>) -> Result<u16, Error> {
        let path = node.path.clone();
        let mapping = self.mapping(node)?;
        let protocol = ["tcp", "udp"].into_iter().find(|name| mapping.protocol.eq_ignore_ascii_case(name));
        let protocol = protocol.ok_or_else(|| Error::new(&path, "the protocol must be tcp or udp"))?;
        let targets = range(&mapping.target, &path)?;
        let first = *targets.start();
        let mut published = if ["", "0"].contains(&mapping.published.as_str()) { None } else { Some(range(&mapping.published, &path)?) };
        if published.as_ref().is_some_and(|published| published.len() != targets.len() && targets.len() > 1) {
            return Err(Error::new(path, "the two port ranges differ in length"));
        }
        let address = mapping.host_ip.trim_matches(['[', ']']);
        let address = Some(address).filter(|address| !address.is_empty()).map(str::parse::<IpAddr>).transpose();
        let address = address.map_err(|_| Error::new(&path, "the host address is not an IP address"))?.filter(|ip| !ip.is_unspecified());
        if address.is_some_and(|ip| ip.is_loopback()) {
            let service = label(&format!("{}-{}", self.project.name, self.name));
            self.out.skip(&path, format!("a port on the loopback address is not published; use floe proxy {service}:{first}"));
            return Ok(first);
        }
        if published.take_if(|published| published.len() > targets.len() || self.count > 1).is_some() {
            self.out.note(&path, "each instance gets a dynamic port; floe service info lists them");
        }
        let host_network = address.map(|ip| {
            let (name, bits) = (label(&format!("ip-{ip}")), if ip.is_ipv4() { 32 } else { 128 });
            self.out.note(&path, format!("the node's client block needs host_network \"{name}\" {{ cidr = \"{ip}/{bits}\" }}"));
            name
        });
        for target in targets {
            let published = published.as_mut().and_then(Iterator::next);
            Port { label: format!("port_{target}"), published, target, protocol, host_network: host_network.clone() }
                .add_to(ports, &path)?;
        }
        Ok(first)
    }

    fn mapping(&mut self, node: Node) -> Result<Mapping, Error> {
        if !node.is_map() {
            let (text, protocol) = node.str()?.split_once('/').unwrap_or((node.str()?, "tcp"));
            let mut parts = text.rsplitn(3, ':').map(str::to_owned);
            let mut next = || parts.next().unwrap_or_default();
            return Ok(Mapping { target: next(), published: next(), host_ip: next(), protocol: protocol.to_owned() });
        }
        let mut fields = node.fields()?;
        let mapping = Mapping {
            target: fields.required("target")?,
            published: fields.string("published")?.unwrap_or_default(),
            host_ip: fields.string("host_ip")?.unwrap_or_default(),
            protocol: fields.string("protocol")?.unwrap_or_else(|| "tcp".to_owned()),
        };
        // On one machine, both modes publish the port there.
        drop(fields.take("mode"));
        self.out.skip_rest(fields);
        Ok(mapping)
    }
}

impl Port {
    fn add_to(mut self, ports: &mut Vec<Port>, path: &str) -> Result<(), Error> {
        let is_same = |other: &&mut Port| other.published == self.published && other.host_network == self.host_network;
        match ports.iter_mut().filter(is_same).find(|other| other.target == self.target || self.published.is_some()) {
            Some(other) if other.target != self.target => {
                return Err(Error::new(path, "a node's port can lead to only one container port"));
            }
            Some(other) if other.protocol != self.protocol => other.protocol = "both",
            Some(_) => {}
            None => {
                if ports.iter().any(|other| other.label == self.label) {
                    self.label = format!("{}_{}", self.label, ports.len());
                }
                ports.push(self);
            }
        }
        if ports.len() > MAX_PORTS {
            return Err(Error::new(path, format!("the service publishes more than {MAX_PORTS} ports; use network_mode: host")));
        }
        Ok(())
    }

    fn block(&self) -> Block {
        let mut block = Block::labelled("port", &self.label);
        self.published.into_iter().for_each(|port| block.set("static", port));
        block.set("to", self.target);
        block.set("protocol", string(self.protocol));
        self.host_network.iter().for_each(|name| block.set("host_network", string(name)));
        block
    }
}

fn range(text: &str, path: &str) -> Result<RangeInclusive<u16>, Error> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(first..=last),
        _ => Err(Error::new(path, format!("{text:?} is not a port or a range of ports"))),
    }
}
