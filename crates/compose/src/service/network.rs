//! Published ports, ingress routes, and the names under which services reach each other.

use super::Service;
use crate::{
    Error,
    hcl::{Block, config_string, list, string},
    node::Node,
    project::label,
    routes::Route,
};
use floe_model::{container::compose::LOOPBACK_NETWORK, network_policy::ALLOW_FROM_KEY};
use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

/// Where a service with `x-floe.failover` listens, unless it names a port.
const POSTGRES_PORT: u16 = 5432;
/// The most ports that one service may publish.
const MAX_PORTS: usize = 256;

/// An entry of `ports`, with ranges still as text.
struct Mapping {
    host_ip: String,
    published: String,
    target: String,
    protocol: String,
}

pub(super) struct Port {
    pub(super) label: String,
    pub(super) published: Option<u16>,
    pub(super) target: u16,
    protocol: &'static str,
    host_network: Option<String>,
}

impl Service<'_> {
    /// Adds the network, the host names, and the catalog entries for callers outside the project. `allow_from` has the other apps among those.
    pub(super) fn network(&mut self, check: Option<Block>, allow_from: &[String]) -> Result<(), Error> {
        match self.fields.take("network_mode") {
            Some(node) if ["host", "none", "bridge"].contains(&node.str()?) => node.str()?.clone_into(&mut self.group.mode),
            Some(node) if node.str()? != "default" => {
                self.out.refuse(&node.path, "use host, none, bridge, or a service of this project with as many replicas")
            }
            _ => {}
        }
        let (is_bridged, first_port, mut targets) = (self.group.mode == "bridge", self.group.ports.len(), Vec::new());
        for node in self.fields.list("ports") {
            if is_bridged {
                targets.extend(self.add_ports(node)?);
            } else {
                self.out.skip(&node.path, format!("it has no effect with network_mode {}", self.group.mode));
            }
        }
        let mut exposed = BTreeSet::new();
        for node in self.fields.list("expose") {
            let text = node.str()?;
            let ports = || range(text.split('/').next().unwrap_or_default(), &node.path);
            if !text.ends_with("/udp") {
                targets.push(*ports()?.start());
            }
            if self.out.is_spread {
                exposed.extend(ports()?);
            }
        }
        targets.extend((self.outline.has_failover && targets.is_empty()).then_some(POSTGRES_PORT));
        targets.extend(self.image_details().into_iter().flat_map(|image| &image.ports));
        self.hosts()?;
        let on_bridge = |block: Block| if is_bridged { block.with("address_mode", string("alloc")) } else { block };
        exposed.extend(targets.iter().copied().chain(self.outline.routes.iter().filter_map(|route| route.port)));
        exposed.extend(self.group.ports.iter().skip(first_port).map(|port| port.target));
        if self.group.mode != "none" && !self.is_guest() {
            let is_found_by_catalog = self.out.is_spread && !exposed.is_empty() && self.project.is_movable(&self.outline.job);
            self.names(on_bridge(Block::new("service")), is_found_by_catalog)?;
        }
        let mut entries = Vec::new();
        for route in &self.outline.routes {
            let (lowest, highest) = (targets.iter().min().copied(), targets.iter().max().copied());
            // Gitea exposes 22 beside its site's 3000.
            if let Some(port) = lowest.filter(|_| route.port.is_none() && lowest != highest) {
                let exposed = Vec::from_iter(BTreeSet::from_iter(&targets).into_iter().map(u16::to_string)).join(", ");
                self.out.note(&route.place, format!("the route goes to port {port}, the lowest of {exposed}; x-floe.port chooses another"));
            }
            entries.extend(self.route(route, lowest));
        }
        let listens = Block::new("check")
            .with("name", string("port"))
            .with("type", string("tcp"))
            .with("interval", string("10s"))
            .with("timeout", string("2s"));
        let mut check = check.or((!entries.is_empty()).then_some(listens));
        if !allow_from.is_empty() && entries.is_empty() {
            self.offer_to_other_apps(first_port, targets.first().copied())?;
        }
        let published = self.group.ports.iter().skip(first_port).find(|port| port.host_network.as_deref() != Some(LOOPBACK_NETWORK));
        entries.extend(entries.is_empty().then(|| match (published, targets.first()) {
            (Some(port), _) => Block::new("service").with("port", string(&port.label)),
            (None, Some(target)) if is_bridged => on_bridge(Block::new("service").with("port", string(&target.to_string()))),
            _ => on_bridge(Block::new("service")),
        }));
        for (mut entry, number) in entries.into_iter().zip(1..) {
            let suffix = if number == 1 { String::new() } else { format!("-route-{number}") };
            entry.set("name", string(&label(&format!("{}-{}{suffix}", label(&self.project.name), self.name))));
            check.take().into_iter().for_each(|check| entry.push(check));
            entry.push(Block::map(
                "meta",
                Vec::from_iter((!allow_from.is_empty()).then(|| (ALLOW_FROM_KEY.to_owned(), string(&allow_from.join(","))))),
            ));
            self.group.block.push(entry.with("task", string(&self.outline.task)));
        }
        if self.out.is_spread && is_bridged && !self.outline.is_one_shot {
            self.offer_to_peers(&exposed);
        }
        Ok(())
    }

    /// Gives the service a port of the node, unless it publishes one, because the other apps may run on other nodes.
    fn offer_to_other_apps(&mut self, first_port: usize, target: Option<u16>) -> Result<(), Error> {
        let path = format!("{}.x-floe.allow_from", self.fields.path);
        if self.group.ports.iter().skip(first_port).all(|port| port.host_network.as_deref() == Some(LOOPBACK_NETWORK)) {
            let target = target.ok_or_else(|| Error::new(&path, "no port of the service is known; list it under expose"))?;
            let published = (self.group.mode == "host").then_some(target);
            Port { label: format!("port_{target}"), published, target, protocol: "tcp", host_network: None }
                .add_to(&mut self.group.ports, &path)?;
        }
        Ok(())
    }

    /// Like Traefik, a route without a port uses the lowest that is exposed.
    fn route(&mut self, route: &Route, lowest: Option<u16>) -> Option<Block> {
        let Some(target) = route.port.or(lowest) else {
            let reason = "the route needs a port, because neither the service nor its image is known to expose one";
            if self.image_details().is_some() || !self.project.input.options.pins_images {
                self.out.refuse(&route.place, reason);
            }
            return None;
        };
        let is_guarded = self.outline.routes.iter().any(|other| other.port.or(lowest) == Some(target) && other.rules.is_guarded());
        let host_network = (is_guarded && self.project.input.facts.guards_on_loopback).then(|| LOOPBACK_NETWORK.to_owned());
        let (label, published) = (format!("ingress_{target}"), (self.group.mode == "host").then_some(target));
        let entry = Block::new("service").with("port", string(&label));
        if self.group.ports.iter().all(|port| port.label != label) {
            self.group.ports.push(Port { label, published, target, protocol: "tcp", host_network });
        }
        let mut entry = entry.with("hostnames", list(route.hosts.iter().map(|host| string(host))));
        entry.push(route.ingress_block());
        Some(entry)
    }

    /// `entry` lists the service under the project's name. A service that moves leaves no names on a node, where they would outlast it.
    fn names(&mut self, entry: Block, is_found_by_catalog: bool) -> Result<(), Error> {
        if let Some(servers) = self.fields.take("dns") {
            self.out.skip(&servers.path, "the node's DNS server resolves the services' names; set client.dns.upstreams for other names");
        }
        let (mut searches, mut options) = (self.fields.strings("dns_search")?, self.fields.strings("dns_opt")?);
        if self.group.mode == "bridge" {
            let names = self.outline.names.iter().flat_map(|(network, names)| names.iter().map(move |name| format!("{network}/{name}")));
            let networks = self.outline.names.keys().map(|network| format!("{network}/"));
            let names: Vec<_> = if is_found_by_catalog { networks.collect() } else { names.collect() };
            self.compose.set("names", list(names.iter().map(|name| config_string(name))));
        }
        if !self.project.input.options.job_per_service {
            let (domain, tags) = (label(&self.project.name), self.outline.names.values().flatten().collect::<BTreeSet<_>>());
            searches.insert(0, format!("{domain}.service.consul"));
            self.group.block.push(
                entry
                    .with("name", string(&domain))
                    .with("tags", list(tags.into_iter().map(|name| string(name))))
                    .comment("Other jobs reach this service as TAG.NAME.service.consul, on any port."),
            );
        } else if self.group.mode == "bridge" {
            // A service's name must win over the same name in a search domain.
            options.insert(0, "ndots:0".to_owned());
        }
        let lists = [("searches", searches), ("options", options)].into_iter().filter(|(_, values)| !values.is_empty());
        self.group
            .network
            .push(lists.fold(Block::new("dns"), |dns, (key, values)| dns.with(key, list(values.iter().map(|value| string(value))))));
        Ok(())
    }

    fn hosts(&mut self) -> Result<(), Error> {
        let default =
            Some(self.name.to_owned()).filter(|name| self.group.mode == "bridge" && self.outline.count == 1 && label(name) == *name);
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

    /// Adds the ports of one entry, and returns its first container port if that is for TCP.
    fn add_ports(&mut self, node: Node) -> Result<Option<u16>, Error> {
        let path = node.path.clone();
        let mapping = self.mapping(node)?;
        let protocol = ["tcp", "udp"].into_iter().find(|name| mapping.protocol.eq_ignore_ascii_case(name));
        let protocol = protocol.ok_or_else(|| Error::new(&path, "the protocol must be tcp or udp"))?;
        let targets = range(&mapping.target, &path)?;
        let first = (protocol == "tcp").then(|| *targets.start());
        let mut published = if ["", "0"].contains(&mapping.published.as_str()) { None } else { Some(range(&mapping.published, &path)?) };
        if published.as_ref().is_some_and(|published| published.len() != targets.len() && targets.len() > 1) {
            return Err(Error::new(path, "the two port ranges differ in length"));
        }
        let address = mapping.host_ip.trim_matches(['[', ']']);
        let address = Some(address).filter(|address| !address.is_empty()).map(str::parse::<IpAddr>).transpose();
        let address = address.map_err(|_| Error::new(&path, "the host address is not an IP address"))?.filter(|ip| !ip.is_unspecified());
        if address.is_some_and(|ip| ip.is_loopback() && ip.is_ipv6()) {
            self.out.skip(&path, "a port cannot be published on ::1; use 127.0.0.1");
            return Ok(first);
        }
        if address.is_some_and(|ip| ip.is_loopback()) && (!self.project.input.options.compose_block || !self.project.input.options.all_keys)
        {
            let advice = if self.project.input.options.all_keys { crate::UPGRADE_ADVICE } else { crate::basic::ADVICE };
            self.out.skip(&path, format!("a port on the loopback address; {advice}"));
            return Ok(first);
        }
        if published.take_if(|published| published.len() > targets.len() || self.outline.count > 1).is_some() {
            self.out.note(&path, "each instance gets a dynamic port; floe service info lists them");
        }
        let host_network = address.map(|ip| {
            if ip == std::net::Ipv4Addr::LOCALHOST {
                return LOOPBACK_NETWORK.to_owned();
            }
            let (name, bits) = (label(&format!("ip-{ip}")), if ip.is_ipv4() { 32 } else { 128 });
            self.out.note(&path, format!("the node's client block needs host_network \"{name}\" {{ cidr = \"{ip}/{bits}\" }}"));
            name
        });
        let host_network = host_network.or_else(|| self.project.extension.host_network.clone());
        for target in targets {
            let published = published.as_mut().and_then(Iterator::next);
            Port { label: format!("port_{target}"), published, target, protocol, host_network: host_network.clone() }
                .add_to(&mut self.group.ports, &path)?;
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
    /// A dynamic port in the node's default host network.
    pub(super) fn for_peers(label: String, target: u16) -> Self {
        Self { label, published: None, target, protocol: "both", host_network: None }
    }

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

    pub(super) fn block(&self) -> Block {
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
