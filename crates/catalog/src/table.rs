//! The instances of all services, by name.

use crate::AddressRange;
use floe_model::{
    Namespace, ServiceRegistration,
    container::compose::{PEER_SERVICE_PREFIX, PeerName},
    network_policy::Policy,
    service::feed::{CatalogFrame, CatalogVersion, Instance, InstanceKey},
};
use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// Number of instances per frame of [`Catalog::snapshot`].
const SNAPSHOT_FRAME_INSTANCES: usize = 1_000;

/// A service's name in lower case, and its namespace.
pub type ServiceKey = (String, Namespace);

#[derive(Clone, Debug, Default, PartialEq)]
struct Service {
    address: Option<Ipv4Addr>,
    instances: BTreeMap<String, Instance>,
    /// The hosts of its instances, if there is more than one.
    peers: BTreeSet<IpAddr>,
}

/// Instance counts by lower-case name.
#[derive(Clone, Debug, Default, PartialEq)]
struct Counts(OrdMap<String, usize>);

impl Counts {
    fn add(&mut self, name: &str, change: isize) {
        let name = name.to_ascii_lowercase();
        match self.0.get(&name).copied().unwrap_or(0).saturating_add_signed(change) {
            0 => self.0.remove(&name),
            count => self.0.insert(name, count),
        };
    }
}

/// A node's copy of the catalog. Clones share structure, and an update costs time proportional to the size of the changed service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    range: Option<AddressRange>,
    services: OrdMap<ServiceKey, Arc<Service>>,
    by_address: OrdMap<Ipv4Addr, ServiceKey>,
    pub(crate) hosts: crate::ingress::HostIndex,
    for_consul: Arc<BTreeMap<String, ServiceRegistration>>,
    by_peer: OrdMap<IpAddr, imbl::OrdSet<ServiceKey>>,
    /// Hosts that this node cannot reach. Determined locally, so not part of a snapshot.
    unreachable: Arc<BTreeSet<IpAddr>>,
    datacenters: Counts,
    namespaces: Counts,
    /// The agents that DNS lists. They belong to no namespace and get no service address.
    pub(crate) agents: Arc<Vec<Instance>>,
    policy: Policy,
    version: Option<CatalogVersion>,
}

impl Catalog {
    /// An empty catalog. Without a range, services have no addresses.
    pub fn new(range: Option<AddressRange>) -> Self {
        Self { range, ..Self::default() }
    }

    /// `None` until the first update.
    pub fn version(&self) -> Option<CatalogVersion> {
        self.version
    }

    /// Who may connect to whom.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Applies the frames of one complete update. Returns the service addresses whose instances may have changed.
    pub fn apply(&mut self, update: impl IntoIterator<Item = CatalogFrame>) -> BTreeSet<Ipv4Addr> {
        let mut touched = BTreeSet::new();
        for frame in update {
            if frame.reset {
                touched.extend(self.services.keys().cloned());
                touched.iter().for_each(|key| self.service_mut(key).instances.clear());
                self.for_consul = Arc::default();
                (self.datacenters, self.namespaces) = Default::default();
            }
            touched.extend(frame.removed.iter().map(|key| self.remove(key)));
            touched.extend(frame.put.into_iter().map(|instance| self.put(instance)));
            self.version = frame.version;
            if let Some(agents) = frame.agents {
                self.agents = Arc::new(agents);
            }
            if let Some(update) = frame.policy {
                self.policy.apply(*update);
            }
        }
        touched.into_iter().filter_map(|key| self.reindex(key)).collect()
    }

    /// The update that reproduces this catalog, with its addresses.
    pub fn snapshot(&self) -> Vec<CatalogFrame> {
        let all: Vec<_> =
            self.services.values().flat_map(|service| service.instances.values().map(|instance| (service.address, instance))).collect();
        let saved = |(address, instance): &(Option<Ipv4Addr>, &Instance)| Instance {
            service_address: address.map(Ipv4Addr::to_bits),
            ..(*instance).clone()
        };
        let chunks = all
            .chunks(SNAPSHOT_FRAME_INSTANCES)
            .map(|chunk| CatalogFrame { put: chunk.iter().map(saved).collect(), ..CatalogFrame::default() });
        let agents = (!self.agents.is_empty()).then(|| self.agents.to_vec());
        let first = CatalogFrame { reset: true, agents, ..CatalogFrame::default() };
        let last = CatalogFrame { version: self.version, ..CatalogFrame::default() };
        let policy = self.policy.updates_since(None).into_iter();
        let policy = policy.map(|update| CatalogFrame { policy: Some(Box::new(update)), ..CatalogFrame::default() });
        [first].into_iter().chain(chunks).chain(policy).chain([last]).collect()
    }

    /// The instances of a service, whatever their status. `name` is in lower case.
    pub fn instances(&self, name: &str, namespace: &Namespace) -> impl Iterator<Item = &Instance> + use<'_> {
        self.services.get(&(name.to_owned(), namespace.clone())).into_iter().flat_map(|service| service.instances.values())
    }

    /// The address of an instance's service.
    pub fn address_of(&self, instance: &Instance) -> Option<Ipv4Addr> {
        self.services.get(&service_key(&instance.key))?.address
    }

    /// The addresses of the namespace's Compose services that have a wanted name.
    pub fn compose_peers(&self, namespace: &Namespace, is_wanted: impl Fn(PeerName<'_>) -> bool) -> Vec<Ipv4Addr> {
        let from: ServiceKey = (PEER_SERVICE_PREFIX.to_owned(), Namespace::default());
        let peers = self.services.range(from..).take_while(|((name, _), _)| name.starts_with(PEER_SERVICE_PREFIX));
        let has_name = |service: &Service| {
            service.instances.values().flat_map(|instance| &instance.tags).filter_map(|tag| PeerName::parse(tag)).any(&is_wanted)
        };
        peers.filter(|((_, own), service)| own == namespace && has_name(service)).filter_map(|(_, service)| service.address).collect()
    }

    /// All service addresses.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + use<'_> {
        self.by_address.keys().copied()
    }

    /// The instances of the service with this address, whatever their status.
    pub fn instances_at(&self, address: Ipv4Addr) -> impl Iterator<Item = &Instance> + use<'_> {
        self.by_address.get(&address).and_then(|key| self.services.get(key)).into_iter().flat_map(|service| service.instances.values())
    }

    /// Finds the service's namespace that matches a DNS label. The lower-case one wins over others that differ only in case.
    pub(crate) fn namespace_named(&self, name: &str, label: &str) -> Option<&Namespace> {
        let from: ServiceKey = (name.to_owned(), Namespace::default());
        let same_name = self.services.range(from..).take_while(|((other, _), _)| other == name);
        same_name.map(|((_, namespace), _)| namespace).filter(|namespace| namespace.as_str().eq_ignore_ascii_case(label)).last()
    }

    /// The service with this address.
    pub(crate) fn service_at(&self, address: Ipv4Addr) -> Option<&ServiceKey> {
        self.by_address.get(&address)
    }

    /// Whether the address is in the service address range.
    pub(crate) fn is_service_address(&self, address: Ipv4Addr) -> bool {
        self.range.is_some_and(|range| range.contains(address))
    }

    /// Whether any instance is in the datacenter that this DNS label names.
    pub(crate) fn has_datacenter(&self, label: &str) -> bool {
        self.datacenters.0.contains_key(label)
    }

    /// Whether any instance is in the namespace that this DNS label names.
    pub(crate) fn has_namespace(&self, label: &str) -> bool {
        self.namespaces.0.contains_key(label)
    }

    /// The hosts worth probing: those with an instance of a service that also runs on another host.
    pub fn peers(&self) -> impl Iterator<Item = IpAddr> + use<'_> {
        self.by_peer.keys().copied()
    }

    /// An endpoint to probe on one of [`Self::peers`], preferring a healthy instance.
    pub fn probe_endpoint(&self, host: IpAddr) -> Option<SocketAddr> {
        let services = self.by_peer.get(&host)?.iter().filter_map(|key| self.services.get(key));
        let instances = services.flat_map(|service| service.instances.values());
        let on_host = instances.filter_map(|instance| Some((instance.status, endpoint(instance).filter(|address| address.ip() == host)?)));
        on_host.max().map(|(_, address)| address)
    }

    /// The endpoints on a host to which ingress sends requests.
    pub fn ingress_endpoints_on(&self, host: IpAddr) -> BTreeSet<SocketAddr> {
        let instances = self.services.values().flat_map(|service| service.instances.values());
        let public = instances.filter(|instance| instance.exposure.is_some() || !instance.hostnames.is_empty());
        public.filter_map(endpoint).filter(|address| address.ip() == host).collect()
    }

    /// Sets the hosts that this node cannot reach. Returns the service addresses whose backends may have changed.
    pub fn set_unreachable(&mut self, hosts: BTreeSet<IpAddr>) -> BTreeSet<Ipv4Addr> {
        let keys = hosts.symmetric_difference(&self.unreachable).filter_map(|host| self.by_peer.get(host)).flatten();
        let changed = keys.filter_map(|key| self.services.get(key)?.address).collect();
        self.unreachable = Arc::new(hosts);
        changed
    }

    /// Removes the instances on unreachable hosts, unless none would remain: trying them is then better than failing.
    pub fn prefer_reachable(&self, instances: &mut Vec<&Instance>) {
        let is_reachable = |instance: &&Instance| endpoint(instance).is_none_or(|address| !self.unreachable.contains(&address.ip()));
        if !self.unreachable.is_empty() && instances.iter().any(is_reachable) {
            instances.retain(is_reachable);
        }
    }

    /// This node's instances with provider `consul`, by ID.
    pub fn for_consul(&self) -> &BTreeMap<String, ServiceRegistration> {
        &self.for_consul
    }

    fn service_mut(&mut self, key: &ServiceKey) -> &mut Service {
        Arc::make_mut(self.services.entry(key.clone()).or_default())
    }

    fn put(&mut self, mut instance: Instance) -> ServiceKey {
        let key = self.remove(&instance.key);
        if let Some(registration) = &instance.for_consul {
            Arc::make_mut(&mut self.for_consul).insert(instance.key.id.clone(), (**registration).clone());
        }
        let saved = instance.service_address.take().map(Ipv4Addr::from_bits);
        self.assign_address(&key, saved.filter(|address| self.range.is_some_and(|range| range.contains(*address))));
        self.count(&instance, 1);
        self.service_mut(&key).instances.insert(instance.key.id.clone(), instance);
        key
    }

    fn remove(&mut self, instance: &InstanceKey) -> ServiceKey {
        if self.for_consul.contains_key(&instance.id) {
            Arc::make_mut(&mut self.for_consul).remove(&instance.id);
        }
        let key = service_key(instance);
        if let Some(removed) = self.service_mut(&key).instances.remove(&instance.id) {
            self.count(&removed, -1);
        }
        key
    }

    fn count(&mut self, instance: &Instance, change: isize) {
        self.datacenters.add(&instance.datacenter, change);
        self.namespaces.add(instance.key.namespace.as_str(), change);
    }

    fn index_peers(&mut self, key: &ServiceKey) {
        let service = self.service_mut(key);
        let hosts: BTreeSet<_> = service.instances.values().filter_map(endpoint).map(|address| address.ip()).collect();
        let hosts = if hosts.len() > 1 { hosts } else { BTreeSet::new() };
        let before = std::mem::replace(&mut service.peers, hosts.clone());
        for host in hosts.difference(&before) {
            self.by_peer.entry(*host).or_default().insert(key.clone());
        }
        for host in before.difference(&hosts) {
            let services = self.by_peer.entry(*host).or_default();
            services.remove(key);
            if services.is_empty() {
                self.by_peer.remove(host);
            }
        }
    }

    /// Assigns the first free candidate to a service that has no address yet.
    fn assign_address(&mut self, key: &ServiceKey, candidates: impl IntoIterator<Item = Ipv4Addr>) {
        if self.service_mut(key).address.is_none()
            && let Some(free) = candidates.into_iter().find(|address| !self.by_address.contains_key(address))
        {
            self.service_mut(key).address = Some(free);
            self.by_address.insert(free, key.clone());
        }
    }

    /// Updates the indexes at the end of an update, so that a service whose instances are all replaced keeps its address.
    fn reindex(&mut self, key: ServiceKey) -> Option<Ipv4Addr> {
        self.index_peers(&key);
        let instances = &self.services.get(&key)?.instances;
        let is_empty = instances.is_empty();
        self.hosts.update(&key, instances.values());
        if is_empty {
            let address = self.services.remove(&key)?.address?;
            self.by_address.remove(&address);
            return Some(address);
        }
        self.assign_address(&key, self.range?.candidates(&key));
        self.services.get(&key)?.address
    }
}

/// The address at which other nodes reach an instance. `None` for an instance outside the cluster.
fn endpoint(instance: &Instance) -> Option<SocketAddr> {
    let routed = instance.routing.as_ref().and_then(|routing| Some(SocketAddr::new(routing.address.parse().ok()?, routing.port)));
    routed.or_else(|| instance.connect.as_ref()?.address.parse().ok())
}

fn service_key(key: &InstanceKey) -> ServiceKey {
    (key.name.to_ascii_lowercase(), key.namespace.clone())
}
