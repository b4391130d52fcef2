//! Ingress routes and their backend instances.
//!
//! The proxy finds a route's instances under the SRV name `ID.HOST.ingress.floe`, where `ID` is a hash of the namespace and the path.

use crate::{Catalog, ServiceKey, dns::MAX_INSTANCES};
use floe_model::{
    AllocId, Namespace,
    service::{
        CheckStatus,
        feed::Instance,
        ingress::is_hostname,
        routes::{Ingress, ROOT},
    },
    stage::filled,
    traffic::Site,
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

/// How long a host name outlives its last instance, so that requests wait through a restart and the proxy is not reloaded.
const HOST_LINGER: Duration = Duration::from_secs(300);
/// How long a path outlives its last instance if the host name has other paths. Afterwards a shorter prefix receives its requests.
const PATH_LINGER: Duration = Duration::from_secs(30);

/// A host name and a path prefix.
pub type RouteKey = (String, String);
/// The routes of a proxy.
pub type Routes = BTreeMap<RouteKey, Route>;

/// The route for one host name and path prefix.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    /// The namespace that owns the host name.
    pub namespace: Namespace,
    /// The service whose settings apply.
    pub service: String,
    /// Its `ingress` block.
    pub settings: Ingress,
}

/// The services that declare each host name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HostIndex {
    by_host: OrdSet<(String, ServiceKey)>,
    by_service: OrdMap<ServiceKey, BTreeSet<String>>,
}

impl HostIndex {
    /// Re-indexes a service from its current instances.
    pub(crate) fn update<'a>(&mut self, key: &ServiceKey, instances: impl Iterator<Item = &'a Instance>) {
        let hosts: BTreeSet<&String> = instances.flat_map(hostnames).collect();
        if self.by_service.get(key).into_iter().flatten().eq(hosts.iter().copied()) {
            return;
        }
        for host in self.by_service.remove(key).unwrap_or_default() {
            self.by_host.remove(&(host, key.clone()));
        }
        if !hosts.is_empty() {
            self.by_host.extend(hosts.iter().map(|host| ((*host).clone(), key.clone())));
            self.by_service.insert(key.clone(), hosts.into_iter().cloned().collect());
        }
    }
}

fn hostnames(instance: &Instance) -> &[String] {
    instance.exposure.as_ref().map_or(&instance.hostnames, |exposure| &exposure.hostnames)
}

fn prefixes(instance: &Instance) -> impl Iterator<Item = &str> {
    instance.exposure.iter().flat_map(|exposure| exposure.settings.prefixes()).chain(instance.exposure.is_none().then_some(ROOT))
}

/// Hashes the namespace and path with FNV-1a. The ID only needs to distinguish the paths of one host name, which all belong to one
/// namespace.
fn route_id(namespace: &Namespace, path: &str) -> String {
    let bytes = namespace.as_str().bytes().chain(path.bytes());
    format!("{:016x}", bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)))
}

/// The SRV name of a route's instances.
pub(crate) fn srv_name((host, path): &RouteKey, namespace: &Namespace) -> String {
    format!("{}.{}.ingress.floe.", route_id(namespace, path), host.replace('*', "_"))
}

impl Catalog {
    /// The routes that instances declare. Where their settings differ, those of the newest passing instance apply.
    pub fn routes(&self) -> Routes {
        let rank = |instance: &Instance| {
            (instance.status == CheckStatus::Passing, instance.exposure.as_ref().map_or(0, |exposure| exposure.revision))
        };
        let (mut best, mut owners) = (BTreeMap::<(&str, &str), &Instance>::new(), BTreeMap::new());
        for instance in self.hosts.by_service.keys().flat_map(|(name, namespace)| self.instances(name, namespace)) {
            // Give each host name to the first namespace that declares it. Before cluster version 14, a second namespace could claim a host
            // name that was still being served.
            for host in
                hostnames(instance).iter().filter(|host| *owners.entry(*host).or_insert(&instance.key.namespace) == &instance.key.namespace)
            {
                for path in prefixes(instance) {
                    let known = best.entry((host, path)).or_insert(instance);
                    if rank(instance) > rank(known) {
                        *known = instance;
                    }
                }
            }
        }
        let route = |instance: &Instance| {
            let mut settings = instance.exposure.as_ref().map(|exposure| exposure.settings.clone()).unwrap_or_default();
            // A version from before the stage got production's data has no password. It runs until the release replaces it, or after a rollback.
            settings.maintenance |= filled::is_open(&settings) && self.policy().filled.contains(&instance.key.namespace);
            Route { namespace: instance.key.namespace.clone(), service: instance.key.name.clone(), settings }
        };
        // Drop invalid host names, which Caddy could expand as placeholders.
        let valid = best.into_iter().filter(|((host, _), _)| is_hostname(host));
        valid.map(|((host, path), instance)| ((host.to_owned(), path.to_owned()), route(instance))).collect()
    }

    /// The instances that ingress sends requests to, by endpoint. Each has its allocation and its first site.
    pub fn ingress_backends(&self) -> BTreeMap<SocketAddr, (AllocId, Site)> {
        let instances = self.hosts.by_service.keys().flat_map(|(name, namespace)| self.instances(name, namespace));
        let backend = |instance: &Instance| {
            let (key, routing) = (&instance.key, instance.routing.as_ref()?);
            let site = Site { namespace: key.namespace.clone(), hostname: hostnames(instance).first()?.clone(), service: key.name.clone() };
            Some((SocketAddr::new(routing.address.parse().ok()?, routing.port), (key.alloc_id()?, site)))
        };
        instances.filter(|instance| instance.status == CheckStatus::Passing).filter_map(backend).collect()
    }

    /// The instances that declare a route, whatever their status. `labels` are those before `ingress.floe`.
    pub(crate) fn route_instances(&self, labels: &[&str]) -> Vec<&Instance> {
        match labels {
            [] => Vec::new(),
            // Legacy form: a service address in hex. The proxy uses it until the upgraded agent replaces the proxy's configuration.
            [hex] => {
                let address = u32::from_str_radix(hex, 16).ok().map(Ipv4Addr::from_bits);
                address
                    .into_iter()
                    .flat_map(|address| self.instances_at(address))
                    .filter(|instance| !instance.hostnames.is_empty())
                    .collect()
            }
            [id, host @ ..] => {
                let host = host.join(".").replace('_', "*");
                let services = self.hosts.by_host.range((host.clone(), ServiceKey::default())..).take_while(|(other, _)| *other == host);
                let declares = |instance: &&Instance| {
                    hostnames(instance).contains(&host) && prefixes(instance).any(|path| route_id(&instance.key.namespace, path) == *id)
                };
                services.flat_map(|(_, (name, namespace))| self.instances(name, namespace)).filter(declares).collect()
            }
        }
    }
}

/// The host, port and weight of each SRV record. Caddy ignores the weight and chooses at random, so records repeat in proportion to it.
pub(crate) fn targets<'a>(usable: &[&'a Instance]) -> impl Iterator<Item = (&'a str, u16, u16)> {
    let weight = |instance: &Instance| usize::from(instance.weight.max(1));
    let unit = usable.iter().map(|instance| weight(instance)).fold(0, greatest_common_divisor).max(1);
    let total: usize = usable.iter().map(|instance| weight(instance) / unit).sum();
    usable.iter().filter_map(|instance| Some((*instance, instance.routing.as_ref()?))).flat_map(move |(instance, routing)| {
        let copies = weight(instance) / unit * MAX_INSTANCES / total.max(MAX_INSTANCES);
        std::iter::repeat_n((routing.address.as_str(), routing.port, instance.weight), copies.max(1))
    })
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    a.checked_rem(b).map_or(a, |rest| greatest_common_divisor(b, rest))
}

/// The routes that instances declare, plus those whose last instance disappeared recently.
#[derive(Debug, Default)]
pub struct RouteTable {
    routes: Routes,
    gone_since: BTreeMap<RouteKey, Duration>,
}

impl RouteTable {
    /// The routes that the proxy should serve.
    pub fn routes(&self) -> &Routes {
        &self.routes
    }

    /// The sorted host names of the routes.
    pub fn hosts(&self) -> Vec<String> {
        let mut hosts: Vec<String> = self.routes.keys().map(|(host, _)| host.clone()).collect();
        hosts.dedup();
        hosts
    }

    /// Updates the table from the result of [`Catalog::routes`]. `now` is monotonic time. Returns whether the table changed.
    pub fn update(&mut self, mut current: Routes, now: Duration) -> bool {
        let mut gone_since = BTreeMap::new();
        for (key, old) in self.routes.iter().filter(|(key, _)| !current.contains_key(*key)) {
            let same_host = || current.range((key.0.clone(), String::new())..).take_while(|((host, _), _)| *host == key.0);
            let is_withdrawn = same_host().any(|(_, other)| other.namespace != old.namespace || other.service == old.service);
            let since = self.gone_since.get(key).copied().unwrap_or(now);
            if !is_withdrawn && now.saturating_sub(since) < if same_host().next().is_some() { PATH_LINGER } else { HOST_LINGER } {
                gone_since.insert(key.clone(), since);
            }
        }
        current.extend(gone_since.keys().filter_map(|key| Some((key.clone(), self.routes.get(key)?.clone()))));
        let has_changed = current != self.routes;
        (self.routes, self.gone_since) = (current, gone_since);
        has_changed
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_model::service::{
        Routing,
        feed::{CatalogFrame, InstanceKey},
        routes::Exposure,
    };

    fn instance(name: &str, port: u16, host: &str, path: &str) -> Instance {
        let settings = Ingress { paths: vec![path.to_owned()], protocol: port.to_string(), ..Ingress::default() };
        Instance {
            key: InstanceKey { namespace: "default".into(), name: name.to_owned(), id: port.to_string() },
            status: CheckStatus::Passing,
            routing: Some(Box::new(Routing { port, ..Routing::default() })),
            exposure: Some(Box::new(Exposure { hostnames: vec![host.to_owned()], settings, revision: port.into() })),
            ..Instance::default()
        }
    }

    fn catalog(put: Vec<Instance>) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.apply([CatalogFrame { put, ..CatalogFrame::default() }]);
        catalog
    }

    #[test]
    fn route_has_declaring_instances_and_newest_passing_settings() {
        let catalog = catalog(vec![
            instance("web", 1, "a.test", "/"),
            instance("renamed", 2, "a.test", "/"),
            Instance { status: CheckStatus::Critical, ..instance("web", 3, "a.test", "/") },
            instance("web", 4, "a.test", "/api"),
            instance("web", 5, "*.a.test", "/"),
        ]);
        let describe = |(key, route): (&RouteKey, &Route)| {
            let name = srv_name(key, &route.namespace);
            let labels: Vec<_> = name.strip_suffix(".ingress.floe.").unwrap().split('.').collect();
            let ids: Vec<_> = catalog.route_instances(&labels).iter().map(|backend| backend.key.id.clone()).collect();
            format!("{}{} as {} to {}", key.0, key.1, route.settings.protocol, ids.join(","))
        };
        let all: Vec<_> = catalog.routes().iter().map(describe).collect();
        assert_eq!(all, ["*.a.test/ as 5 to 5", "a.test/ as 2 to 2,1,3", "a.test/api as 4 to 4"]);
    }

    #[test]
    fn an_open_route_of_a_filled_stage_is_not_served() {
        let mut guarded = instance("web", 2, "b.test", "/");
        guarded.exposure.as_mut().unwrap().settings.basic_auth.insert("stage".to_owned(), "hash".to_owned());
        let mut catalog = catalog(vec![instance("web", 1, "a.test", "/"), guarded]);
        for (filled, expected) in [("other", [false, false]), ("default", [true, false])] {
            let policy = floe_model::network_policy::PolicyUpdate { filled: Some(vec![filled.into()]), ..Default::default() };
            catalog.apply([CatalogFrame { policy: Some(Box::new(policy)), ..CatalogFrame::default() }]);
            assert_eq!(Vec::from_iter(catalog.routes().values().map(|route| route.settings.maintenance)), expected);
        }
    }

    #[test]
    fn records_repeat_in_proportion_to_weights() {
        for (weights, copies) in [([7, 7], [1, 1]), ([30, 10], [3, 1]), ([65_535, 1], [255, 1]), ([3_000, 1_001], [191, 64])] {
            let all = [0, 1].map(|port| Instance { weight: weights[usize::from(port)], ..instance("web", port, "a.test", "/") });
            assert_eq!([0, 1].map(|port| targets(&all.each_ref()).filter(|target| target.1 == port).count()), copies, "{weights:?}");
        }
    }

    #[test]
    fn route_outlives_instances_unless_service_removes_it() {
        let (root, api) = (instance("web", 1, "a.test", "/"), instance("api", 2, "a.test", "/api"));
        let mut table = RouteTable::default();
        for (seconds, instances, expected) in [
            (0, vec![root.clone(), api.clone()], "/ /api"),
            (1, vec![root.clone()], "/ /api"),
            (30, vec![root.clone()], "/ /api"),
            (31, vec![root.clone()], "/"),
            (32, vec![], "/"),
            (331, vec![], "/"),
            (332, vec![], ""),
            (333, vec![api], "/api"),
            (334, vec![instance("api", 2, "a.test", "/v2")], "/v2"),
        ] {
            table.update(catalog(instances).routes(), Duration::from_secs(seconds));
            assert_eq!(table.routes().keys().map(|key| key.1.as_str()).collect::<Vec<_>>().join(" "), expected, "at {seconds}");
        }
    }
}
