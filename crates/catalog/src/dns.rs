//! From a query packet to a response packet, or to the decision to forward it.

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
        rdata::{A, AAAA, SOA, SRV},
    },
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

/// The most instances in one response.
pub const MAX_INSTANCES: usize = 256;
/// The largest query. Real ones have a few hundred bytes at most.
pub const MAX_QUERY_BYTES: usize = 1_024;
/// The largest UDP response, which is not fragmented on any common path.
const MAX_UDP_BYTES: u16 = 1_232;
/// Records are not to be cached: an instance may be withdrawn at any moment.
const TTL: u32 = 0;

/// A query, and what is known about its sender.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The message, without TCP's length prefix.
    pub packet: &'a [u8],
    /// The namespace that short names refer to.
    pub namespace: &'a Namespace,
    /// Whether it came over TCP.
    pub is_tcp: bool,
    /// Whether a real Consul can be asked for `.consul` names that the catalog lacks.
    pub has_consul: bool,
    /// Chooses the instance that comes first.
    pub seed: usize,
}

/// What to do with a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this response.
    Respond(Vec<u8>),
    /// Pass the packet to the upstream resolvers.
    Forward,
    /// Pass the packet to Consul.
    ForwardToConsul,
    /// It is not a query.
    Drop,
}

/// Decides about one packet.
pub fn handle(catalog: &Catalog, request: Request<'_>) -> Action {
    let Some(query) = parse(request.packet) else { return Action::Drop };
    let mut response = response_to(&query);
    let outcome = match query.queries.as_slice() {
        _ if query.metadata.op_code != OpCode::Query => Ok(ResponseCode::NotImp),
        [question] if matches!(question.query_type, RecordType::AXFR | RecordType::IXFR) => Ok(ResponseCode::Refused),
        [question] => resolve(catalog, request, question, &mut response),
        _ => Ok(ResponseCode::FormErr),
    };
    match outcome {
        Ok(code) => response.metadata.response_code = code,
        Err(forward) => return forward,
    }
    let limit = if request.is_tcp { u16::MAX } else { query.max_payload().min(MAX_UDP_BYTES) };
    encode(response, limit.into()).map_or(Action::Drop, Action::Respond)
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

/// Whether a response says that the next upstream should be tried.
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

/// Adds the records for a name in the node's zones. The error is where to forward any other name.
fn resolve(catalog: &Catalog, request: Request<'_>, question: &Query, response: &mut Message) -> Result<ResponseCode, Action> {
    let labels: Vec<_> = question.name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();
    let (zone, lookup) = name::parse(&labels).ok_or(Action::Forward)?;
    if question.query_class != DNSClass::IN {
        return Ok(ResponseCode::Refused);
    }
    let to_consul = zone == Zone::Consul && request.has_consul;
    let exists = match lookup {
        Lookup::Address(address) => {
            response.answers.extend(address_record(&question.name, address).filter(|record| is_asked(question, record)));
            true
        }
        Lookup::Service(service) => {
            let all = instances(catalog, zone, &service, request.namespace);
            if all.is_empty() && to_consul {
                return Err(Action::ForwardToConsul);
            }
            if catalog.version().is_none() {
                return Ok(ResponseCode::ServFail);
            }
            let usable = select(all, zone, &service, request.seed);
            match service_address(catalog, &usable).filter(|_| zone == Zone::Floe && question.query_type != RecordType::SRV) {
                Some(address) => {
                    response.answers.extend(address_record(&question.name, address).filter(|record| is_asked(question, record)))
                }
                None => add_records(response, question, zone, usable.iter().map(|one| (one.address.as_str(), one.port, one.weight))),
            }
            !usable.is_empty()
        }
        Lookup::Ingress(route) => {
            let exposed = catalog.behind_route(&route);
            let usable = select(exposed, zone, &ServiceName::default(), request.seed);
            let targets = crate::ingress::targets(&usable);
            add_records(response, question, zone, targets);
            !usable.is_empty()
        }
        Lookup::Parent | Lookup::Unknown if to_consul => return Err(Action::ForwardToConsul),
        other => other == Lookup::Parent,
    };
    response.metadata.authoritative = true;
    if response.answers.is_empty() {
        response.authorities.extend(start_of_authority(zone));
    }
    Ok(if exists { ResponseCode::NoError } else { ResponseCode::NXDomain })
}

/// The instances in the namespace that is meant. Consul has one namespace for all jobs, so its names fall back to the default one.
fn instances<'a>(catalog: &'a Catalog, zone: Zone, service: &ServiceName<'_>, own: &Namespace) -> Vec<&'a Instance> {
    let of = |namespace: &Namespace| {
        let all = catalog.instances(service.name, namespace);
        all.filter(|instance| service.datacenter.is_none_or(|name| instance.datacenter.eq_ignore_ascii_case(name))).collect::<Vec<_>>()
    };
    match service.namespace {
        Some(label) => catalog.namespace_named(service.name, label).map(of).unwrap_or_default(),
        None if zone == Zone::Consul && catalog.instances(service.name, own).next().is_none() => of(&DEFAULT_NAMESPACE.into()),
        None => of(own),
    }
}

/// The instances that may receive traffic, in rotating order. As in Consul, a warning does not exclude one from `.consul`.
fn select<'a>(mut all: Vec<&'a Instance>, zone: Zone, service: &ServiceName<'_>, seed: usize) -> Vec<&'a Instance> {
    let least = if zone == Zone::Consul { CheckStatus::Warning } else { CheckStatus::Passing };
    let has_tag =
        |instance: &Instance| service.tag.as_ref().is_none_or(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)));
    all.retain(|instance| instance.status >= least && has_tag(instance));
    let first = seed.checked_rem(all.len()).unwrap_or(0);
    all.rotate_left(first);
    all.truncate(MAX_INSTANCES);
    all
}

/// The service's address, if it leads to one of these instances.
fn service_address(catalog: &Catalog, usable: &[&Instance]) -> Option<IpAddr> {
    let routed = usable.iter().find(|one| one.routing.as_ref().is_some_and(|to| to.address.parse::<Ipv4Addr>().is_ok()))?;
    catalog.address_of(routed).map(IpAddr::V4)
}

/// Each target is a host, a port and a weight.
fn add_records<'a>(response: &mut Message, question: &Query, zone: Zone, targets: impl Iterator<Item = (&'a str, u16, u16)>) {
    let mut seen = BTreeSet::new();
    for (host, port, weight) in targets {
        let address = host.parse::<IpAddr>().ok();
        let new_address = address.filter(|address| seen.insert(*address));
        if question.query_type != RecordType::SRV {
            let record = new_address.and_then(|address| address_record(&question.name, address));
            response.answers.extend(record.filter(|record| is_asked(question, record)));
            continue;
        }
        let host = address.map_or_else(|| host.to_owned(), |address| format!("{}.addr.{}", name::hex(address), zone.label()));
        let Ok(mut target) = Name::from_ascii(host) else { continue };
        target.set_fqdn(true);
        response.additionals.extend(new_address.and_then(|address| address_record(&target, address)));
        response.answers.push(Record::from_rdata(question.name.clone(), TTL, RData::SRV(SRV::new(1, weight, port, target))));
    }
}

fn is_asked(question: &Query, record: &Record) -> bool {
    [record.record_type(), RecordType::ANY].contains(&question.query_type)
}

/// `None` for an address that nobody can connect to.
fn address_record(name: &Name, address: IpAddr) -> Option<Record> {
    let data = match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    };
    (!address.is_unspecified()).then(|| Record::from_rdata(name.clone(), TTL, data))
}

/// Tells caches not to remember that a name or a record is missing.
fn start_of_authority(zone: Zone) -> Option<Record> {
    let apex = Name::from_ascii(format!("{}.", zone.label())).ok()?;
    let soa = SOA::new(apex.prepend_label("ns").ok()?, apex.prepend_label("hostmaster").ok()?, 1, 3_600, 600, 86_400, TTL);
    Some(Record::from_rdata(apex, TTL, RData::SOA(soa)))
}

/// Drops records until the response fits. It keeps some answers, for clients that do not retry over TCP.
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
