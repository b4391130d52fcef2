//! DNS query handling: builds the response packet, or decides to forward the query.

mod alias;

pub use alias::Alias;

use crate::{
    Catalog,
    name::{self, Lookup, ServiceName, Zone},
};
use floe_model::{
    Namespace,
    ids::DEFAULT_NAMESPACE,
    service::{CheckStatus, feed::Instance},
};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV},
    },
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

/// Maximum number of instances in one response.
pub const MAX_INSTANCES: usize = 256;
/// Maximum query size. Real queries are a few hundred bytes at most.
pub const MAX_QUERY_BYTES: usize = 1_024;
/// Maximum UDP response size, chosen to avoid fragmentation on common paths.
const MAX_UDP_BYTES: u16 = 1_232;
/// Zero disables caching, because an instance may be deregistered at any moment.
const TTL: u32 = 0;
/// Consul's default datacenter name. Unrelated to node datacenters.
const CONSUL_DATACENTER: &str = "dc1";

/// The node that serves the query.
#[derive(Clone, Debug, Default)]
pub struct Responder {
    /// The address of its DNS server.
    pub address: Option<IpAddr>,
    /// Its datacenter.
    pub datacenter: String,
    /// The bridge's subnets, which no other DNS server knows about.
    pub subnets: Vec<RangeInclusive<IpAddr>>,
}

/// A query, and what is known about its sender.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The message, without TCP's length prefix.
    pub packet: &'a [u8],
    /// The namespace that short names refer to.
    pub namespace: &'a Namespace,
    /// Whether the query arrived over TCP.
    pub is_tcp: bool,
    /// Whether the sender is a task on the bridge, which has its own loopback.
    pub is_bridged: bool,
    /// Whether an external Consul is available for `.consul` names that the catalog lacks.
    pub has_consul: bool,
    /// Selects the first instance in the rotation.
    pub seed: usize,
    /// The node that received the query.
    pub node: &'a Responder,
}

/// What to do with a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this response.
    Respond(Vec<u8>),
    /// Forward the packet to the upstream resolvers.
    Forward,
    /// Forward the packet to Consul.
    ForwardToConsul,
    /// Resolve the target of an alias, and complete the response with the result.
    Follow(Alias),
    /// Drop the packet: it is not a query.
    Drop,
}

/// Decides how to handle a packet.
pub fn handle(catalog: &Catalog, request: Request<'_>) -> Action {
    let Some(query) = parse(request.packet) else { return Action::Drop };
    let mut response = response_to(&query);
    let outcome = match query.queries.as_slice() {
        _ if query.edns.as_ref().is_some_and(|edns| edns.version() > 0) => Ok(ResponseCode::BADVERS),
        _ if query.metadata.op_code != OpCode::Query => Ok(ResponseCode::NotImp),
        [question] if matches!(question.query_type, RecordType::AXFR | RecordType::IXFR) => Ok(ResponseCode::Refused),
        [question] => resolve(catalog, request, question, &mut response),
        _ => Ok(ResponseCode::FormErr),
    };
    match outcome {
        Ok(code) => response.metadata.response_code = code,
        Err(forward) => return forward,
    }
    let limit = size_limit(request, &query);
    if let ([question], [Record { data: RData::CNAME(CNAME(target)), .. }]) = (query.queries.as_slice(), response.answers.as_slice())
        && !matches!(question.query_type, RecordType::CNAME | RecordType::ANY)
    {
        return Alias::new(&response, target.clone(), question.query_type, limit).map_or(Action::Drop, Action::Follow);
    }
    encode(response, limit.into()).map_or(Action::Drop, Action::Respond)
}

/// Responds to a query for a lower-case name to which `addresses_of` gives addresses.
pub fn handle_local(request: Request<'_>, addresses_of: impl FnOnce(&str) -> Vec<Ipv4Addr>) -> Option<Action> {
    let query = parse(request.packet).filter(|query| query.metadata.op_code == OpCode::Query)?;
    let [question] = query.queries.as_slice() else { return None };
    let labels: Vec<_> = question.name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    // A container may have a public name, whose mail and text records are upstream.
    if labels.len() > 1 && !matches!(question.query_type, RecordType::A | RecordType::AAAA) {
        return None;
    }
    let (mut addresses, mut response) = (addresses_of(&labels.join(".")), response_to(&query));
    let first = request.seed.checked_rem(addresses.len())?;
    addresses.rotate_left(first);
    let records = addresses.into_iter().filter_map(|address| address_record(&question.name, address.into()));
    response.answers.extend(records.filter(|record| matches_question(question, record)));
    response.metadata.authoritative = true;
    encode(response, size_limit(request, &query).into()).map(Action::Respond)
}

fn size_limit(request: Request<'_>, query: &Message) -> u16 {
    if request.is_tcp { u16::MAX } else { query.max_payload().min(MAX_UDP_BYTES) }
}

/// The response to a query that could not be forwarded.
pub fn server_failure(packet: &[u8]) -> Option<Vec<u8>> {
    let mut response = response_to(&parse(packet)?);
    response.metadata.response_code = ResponseCode::ServFail;
    response.to_vec().ok()
}

/// Whether an upstream's packet is a response to this query.
pub fn is_response_to(query: &[u8], response: &[u8]) -> bool {
    matches!((query, response), ([a, b, ..], [c, d, flags, _, ..]) if (a, b) == (c, d) && flags & 0x80 != 0)
}

/// Whether the response code calls for trying the next upstream.
pub fn is_failure(response: &[u8]) -> bool {
    let failures = [ResponseCode::ServFail, ResponseCode::NotImp, ResponseCode::Refused];
    response.get(3).is_none_or(|flags| failures.iter().any(|code| code.low() == flags & 0x0f))
}

fn parse(packet: &[u8]) -> Option<Message> {
    let message = Message::from_vec(Some(packet).filter(|packet| packet.len() <= MAX_QUERY_BYTES)?).ok()?;
    (message.metadata.message_type == MessageType::Query).then_some(message)
}

fn response_to(query: &Message) -> Message {
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.metadata.recursion_desired = query.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.queries.extend(query.queries.first().cloned());
    if query.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_BYTES);
        response.set_edns(edns);
    }
    response
}

/// Adds the records for a name in the node's zones. For any other name, the error says where to forward the query.
fn resolve(catalog: &Catalog, request: Request<'_>, question: &Query, response: &mut Message) -> Result<ResponseCode, Action> {
    let labels: Vec<_> = question.name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();
    if let Some(address) = name::parse_reverse(&labels) {
        return resolve_reverse(catalog, request.node, (question, address), response);
    }
    let (zone, lookup) = name::parse(&labels).ok_or(Action::Forward)?;
    if question.query_class != DNSClass::IN {
        return Ok(ResponseCode::Refused);
    }
    let to_consul = may_fall_back(catalog, zone, request.namespace) && request.has_consul;
    let exists = match lookup {
        Lookup::Address(address) => {
            response.answers.extend(address_record(&question.name, address).filter(|record| matches_question(question, record)));
            true
        }
        Lookup::Service(mut service) => {
            service.datacenter = service.datacenter.filter(|name| !means_whole_cluster(catalog, request, name));
            let all = instances(catalog, zone, &service, request.namespace);
            if all.is_empty() && to_consul {
                return Err(Action::ForwardToConsul);
            }
            let listed_agents = if all.is_empty() && service.namespace.is_none() { agents(catalog, request, &service) } else { Vec::new() };
            let all = if all.is_empty() { listed_agents.iter().collect() } else { all };
            if catalog.version().is_none() {
                return Ok(ResponseCode::ServFail);
            }
            let usable = select(catalog, all.clone(), zone, &service, request.seed);
            // Return the address even while no instance is passing: many programs resolve a name only once, at startup.
            let address = service_address(catalog, if usable.is_empty() { &all } else { &usable }).filter(|_| zone == Zone::Floe);
            match address.filter(|_| question.query_type != RecordType::SRV) {
                Some(address) => {
                    response.answers.extend(address_record(&question.name, address).filter(|record| matches_question(question, record)))
                }
                None => add_instances(response, question, zone, &usable),
            }
            address.is_some() || !usable.is_empty() || has_subdomains(catalog, zone, &service, &all)
        }
        Lookup::Ingress(route) => {
            let exposed = catalog.route_instances(&route);
            let usable = select(catalog, exposed, zone, &ServiceName::default(), request.seed);
            let targets = crate::ingress::targets(&usable);
            add_records(response, question, zone, targets);
            !usable.is_empty()
        }
        _ if to_consul => return Err(Action::ForwardToConsul),
        Lookup::Apex => {
            response
                .answers
                .extend(start_of_authority(zone).into_iter().chain(name_server(zone)).filter(|record| matches_question(question, record)));
            true
        }
        Lookup::Server => {
            let record = request.node.address.and_then(|address| address_record(&question.name, address));
            response.answers.extend(record.filter(|record| matches_question(question, record)));
            true
        }
        Lookup::Parent { namespace, datacenter } => {
            let is_known = |name| catalog.has_datacenter(name) || name == CONSUL_DATACENTER;
            namespace.is_none_or(|name| catalog.has_namespace(name)) && datacenter.is_none_or(is_known)
        }
        Lookup::Unknown => false,
    };
    response.metadata.authoritative = true;
    if response.answers.is_empty() {
        response.authorities.extend(start_of_authority(zone));
    }
    Ok(if exists { ResponseCode::NoError } else { ResponseCode::NXDomain })
}

/// Answers reverse lookups for service addresses and bridge subnets. Only this node knows them, and an upstream might never respond.
fn resolve_reverse(
    catalog: &Catalog,
    node: &Responder,
    (question, address): (&Query, IpAddr),
    response: &mut Message,
) -> Result<ResponseCode, Action> {
    let service = match address {
        IpAddr::V4(address) if catalog.is_service_address(address) => catalog.service_at(address),
        _ if node.subnets.iter().any(|subnet| subnet.contains(&address)) => None,
        _ => return Err(Action::Forward),
    };
    response.metadata.authoritative = true;
    let labels = service.map(|(name, namespace)| [name.as_str(), namespace.as_str(), "service", Zone::Floe.label()].map(str::as_bytes));
    let Some(name) = labels.and_then(|labels| Name::from_labels(labels).ok()) else { return Ok(ResponseCode::NXDomain) };
    let record = Record::from_rdata(question.name.clone(), TTL, RData::PTR(PTR(name)));
    response.answers.extend(matches_question(question, &record).then_some(record));
    Ok(ResponseCode::NoError)
}

/// Whether `datacenter` is Consul's default name and should match every instance. Jobs written for Consul use that name, whatever their
/// nodes' datacenters are called.
fn means_whole_cluster(catalog: &Catalog, request: Request<'_>, datacenter: &str) -> bool {
    let is_real = catalog.has_datacenter(datacenter) || request.node.datacenter.eq_ignore_ascii_case(datacenter);
    datacenter == CONSUL_DATACENTER && !is_real && !request.has_consul
}

/// Whether a name that selects no instance has subdomains that might, because it is a namespace or the suffix of a dotted tag.
fn has_subdomains(catalog: &Catalog, zone: Zone, service: &ServiceName<'_>, all: &[&Instance]) -> bool {
    match service.tag.as_ref().map(|tag| format!(".{tag}")) {
        Some(end) => all.iter().flat_map(|instance| &instance.tags).any(|tag| tag.to_ascii_lowercase().ends_with(&end)),
        None => zone == Zone::Floe && service.namespace.is_none() && catalog.has_namespace(service.name),
    }
}

/// Consul has one namespace for all jobs, so its names fall back to the default one, and to a real Consul. From a stage whose own service
/// is stopped, both would lead to production's.
fn may_fall_back(catalog: &Catalog, zone: Zone, caller_namespace: &Namespace) -> bool {
    zone == Zone::Consul && !catalog.policy().confines(caller_namespace)
}

/// The service's instances in the addressed namespace.
fn instances<'a>(catalog: &'a Catalog, zone: Zone, service: &ServiceName<'_>, caller_namespace: &Namespace) -> Vec<&'a Instance> {
    let in_namespace = |namespace: &Namespace| {
        let all = catalog.instances(service.name, namespace);
        all.filter(|instance| service.datacenter.is_none_or(|name| instance.datacenter.eq_ignore_ascii_case(name))).collect::<Vec<_>>()
    };
    match service.namespace {
        Some(label) => catalog.namespace_named(service.name, label).map(in_namespace).unwrap_or_default(),
        None if may_fall_back(catalog, zone, caller_namespace) && catalog.instances(service.name, caller_namespace).next().is_none() => {
            in_namespace(&DEFAULT_NAMESPACE.into())
        }
        None => in_namespace(caller_namespace),
    }
}

/// The agents that are listed under the service's name.
///
/// A server is listed on loopback only if the whole cluster is on one machine. A bridged task gets a node's address for it.
fn agents(catalog: &Catalog, request: Request<'_>, service: &ServiceName<'_>) -> Vec<Instance> {
    let is_usable = |agent: &&Instance| !request.is_bridged || !agent.address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let for_sender = |agent: &Instance| {
        let address = [agent].into_iter().chain(catalog.agents.iter()).find(is_usable)?.address.clone();
        Some(Instance { address, ..agent.clone() })
    };
    let is_in_datacenter = |agent: &&Instance| service.datacenter.is_none_or(|name| agent.datacenter.eq_ignore_ascii_case(name));
    catalog.agents.iter().filter(|agent| agent.key.name == service.name).filter(is_in_datacenter).filter_map(for_sender).collect()
}

/// The instances that may receive traffic, in rotating order. As in Consul, a warning does not exclude one from `.consul`.
fn select<'a>(catalog: &Catalog, mut all: Vec<&'a Instance>, zone: Zone, service: &ServiceName<'_>, seed: usize) -> Vec<&'a Instance> {
    let min_status = if zone == Zone::Consul { CheckStatus::Warning } else { CheckStatus::Passing };
    let has_tag = |instance: &Instance| {
        service.tag.as_ref().is_none_or(|tag| instance.tags.iter().any(|candidate| candidate.eq_ignore_ascii_case(tag)))
    };
    all.retain(|instance| instance.status >= min_status && has_tag(instance));
    catalog.prefer_reachable(&mut all);
    let first = seed.checked_rem(all.len()).unwrap_or(0);
    all.rotate_left(first);
    all.truncate(MAX_INSTANCES);
    all
}

/// The service address, if it routes to one of these instances.
fn service_address(catalog: &Catalog, usable: &[&Instance]) -> Option<IpAddr> {
    let routed =
        usable.iter().find(|instance| instance.routing.as_ref().is_some_and(|routing| routing.address.parse::<Ipv4Addr>().is_ok()))?;
    catalog.address_of(routed).map(IpAddr::V4)
}

/// Adds SRV or address records for the instances, or a CNAME record if none has an IP address. A CNAME record cannot coexist with any other
/// record, so instances with IP addresses take precedence.
fn add_instances(response: &mut Message, question: &Query, zone: Zone, usable: &[&Instance]) {
    if question.query_type == RecordType::SRV || usable.iter().any(|instance| instance.address.parse::<IpAddr>().is_ok()) {
        add_records(response, question, zone, usable.iter().map(|instance| (instance.address.as_str(), instance.port, instance.weight)));
    } else if let Some(mut target) = usable.iter().find_map(|instance| Name::from_ascii(&instance.address).ok()) {
        target.set_fqdn(true);
        response.answers.push(Record::from_rdata(question.name.clone(), TTL, RData::CNAME(CNAME(target))));
    }
}

/// Adds an SRV or address record for each target, given as a host, a port and a weight.
fn add_records<'a>(response: &mut Message, question: &Query, zone: Zone, targets: impl Iterator<Item = (&'a str, u16, u16)>) {
    let mut seen = BTreeSet::new();
    for (host, port, weight) in targets {
        let address = host.parse::<IpAddr>().ok();
        let new_address = address.filter(|address| seen.insert(*address));
        if question.query_type != RecordType::SRV {
            let record = new_address.and_then(|address| address_record(&question.name, address));
            response.answers.extend(record.filter(|record| matches_question(question, record)));
            continue;
        }
        let host = address.map_or_else(|| host.to_owned(), |address| format!("{}.addr.{}", name::hex(address), zone.label()));
        let Ok(mut target) = Name::from_ascii(host) else { continue };
        target.set_fqdn(true);
        response.additionals.extend(new_address.and_then(|address| address_record(&target, address)));
        response.answers.push(Record::from_rdata(question.name.clone(), TTL, RData::SRV(SRV::new(1, weight, port, target))));
    }
}

fn matches_question(question: &Query, record: &Record) -> bool {
    [record.record_type(), RecordType::ANY].contains(&question.query_type)
}

/// Returns `None` for the unspecified address, which clients cannot connect to.
fn address_record(name: &Name, address: IpAddr) -> Option<Record> {
    let data = match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    };
    (!address.is_unspecified()).then(|| Record::from_rdata(name.clone(), TTL, data))
}

/// The zone's SOA record, which disables negative caching.
fn start_of_authority(zone: Zone) -> Option<Record> {
    let apex = Name::from_ascii(format!("{}.", zone.label())).ok()?;
    let soa = SOA::new(apex.prepend_label("ns").ok()?, apex.prepend_label("hostmaster").ok()?, 1, 3_600, 600, 86_400, TTL);
    Some(Record::from_rdata(apex, TTL, RData::SOA(soa)))
}

fn name_server(zone: Zone) -> Option<Record> {
    let apex = Name::from_ascii(format!("{}.", zone.label())).ok()?;
    let server = apex.prepend_label("ns").ok()?;
    Some(Record::from_rdata(apex, TTL, RData::NS(NS(server))))
}

/// Encodes the response, dropping records until it fits. Keeps some answers for clients that do not retry over TCP.
fn encode(mut response: Message, limit: usize) -> Option<Vec<u8>> {
    loop {
        let packet = response.to_vec().ok()?;
        if packet.len() <= limit {
            return Some(packet);
        }
        if !response.additionals.is_empty() {
            response.additionals.clear();
        } else if response.answers.is_empty() {
            return None;
        } else {
            response.answers.truncate(response.answers.len() / 2);
            response.metadata.truncation = true;
        }
    }
}
