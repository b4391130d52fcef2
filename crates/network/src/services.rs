//! Service addresses: virtual addresses that the node's tasks and the host connect to, and that nftables translates to a backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::actor::NetworkActor;
use crate::conntrack::StaleFilter;
use crate::error::{KernelError, Unavailable};
use crate::nft::Ruleset;
use crate::nft::services::{Bucket, change, reset};
use crate::subnet::Subnet;
use crate::{balance, plan, rtnl};

/// One instance behind a service address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// The port on the service address.
    pub service_port: u16,
    /// The backend's address. For an attachment on the bridge, the attachment's current IP address is used instead.
    pub to: SocketAddrV4,
    /// The backend's relative share of new connections.
    pub weight: u16,
    /// The ID of the local attachment that serves the port. The backend is only used while that attachment exists, because its IP address
    /// may be reused afterwards.
    pub attachment: Option<String>,
}

/// Failure to set up service addresses.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The service subnet overlaps with a network on the host.
    #[error("the service subnet {0} overlaps with {1}; set client.service_subnet")]
    Overlap(Subnet, String),
    /// A kernel operation failed.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The network thread is not responding.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Service addresses and their backends. An address without backends is removed.
pub(crate) type ServiceRoutes = Vec<(Ipv4Addr, Vec<Backend>)>;

/// The desired backends, and what was last written to the kernel.
#[derive(Default)]
pub(crate) struct Services {
    is_enabled: bool,
    backends: BTreeMap<Ipv4Addr, Vec<Backend>>,
    /// The service addresses that have a backend on this node's bridge.
    local: BTreeSet<Ipv4Addr>,
    written: BTreeMap<Ipv4Addr, BTreeSet<Bucket>>,
    /// The chains and rules as they were last written; empty if the table must be written again.
    structure: Vec<Vec<u8>>,
}

impl Services {
    fn put(&mut self, address: Ipv4Addr, backends: Vec<Backend>) {
        if backends.iter().any(|backend| backend.attachment.is_some()) {
            self.local.insert(address);
        } else {
            self.local.remove(&address);
        }
        if backends.is_empty() {
            self.backends.remove(&address);
        } else {
            self.backends.insert(address, backends);
        }
    }
}

impl NetworkActor {
    pub(crate) fn services_table(&self) -> String {
        format!("{}-services", self.config.table)
    }

    /// Replaces all service addresses and their backends, or removes the table with `None`. Connections established under a previous agent
    /// run continue.
    pub(crate) fn reset_services(&mut self, routes: Option<ServiceRoutes>) -> Result<(), ServiceError> {
        self.services = Services::default();
        let Some(routes) = routes else { return Ok(self.kernel.delete_table(&self.services_table())?) };
        let subnet = self.config.service_subnet();
        let bridge_overlap = self.config.subnet.overlaps(subnet).then(|| "the bridge's subnet".to_owned());
        if let Some(other) = bridge_overlap.or(plan::overlap_of(subnet, &self.config.bridge, &self.kernel.observe()?)) {
            self.kernel.delete_table(&self.services_table())?;
            return Err(ServiceError::Overlap(subnet, other));
        }
        routes.into_iter().for_each(|(address, backends)| self.services.put(address, backends));
        self.write_services()?;
        self.services.is_enabled = true;
        Ok(self.route_service_subnet()?)
    }

    /// Replaces the backends of the given service addresses, at a cost independent of the number of other services.
    pub(crate) fn update_services(&mut self, routes: ServiceRoutes) -> Result<(), KernelError> {
        let addresses: Vec<_> = routes.iter().map(|(address, _)| *address).collect();
        routes.into_iter().for_each(|(address, backends)| self.services.put(address, backends));
        self.update_buckets(&addresses)
    }

    /// Updates the service addresses with a backend in attachment `id`, after it was created or removed.
    pub(crate) fn refresh_local_backends(&mut self, id: &str) {
        let uses_attachment =
            |address: &&Ipv4Addr| self.services.backends.get(*address).into_iter().flatten().any(|b| b.attachment.as_deref() == Some(id));
        let addresses: Vec<_> = self.services.local.iter().filter(uses_attachment).copied().collect();
        if let Err(error) = self.update_buckets(&addresses) {
            tracing::warn!(%error, id, "failed to update service addresses; retrying");
        }
    }

    /// Writes the table again if a write failed, or if another program deleted it or changed its rules.
    pub(crate) fn repair_services(&mut self, may_have_changed: bool) -> Result<(), KernelError> {
        if !self.services.is_enabled {
            return Ok(());
        }
        if self.services.structure.is_empty()
            || (may_have_changed && self.kernel.table_structure(&self.services_table())? != self.services.structure)
        {
            self.write_services()?;
        }
        self.route_service_subnet()
    }

    /// Routes the service subnet to the bridge. The host's own connections then have the gateway as their source, so they are masqueraded
    /// like those of tasks.
    fn route_service_subnet(&mut self) -> Result<(), KernelError> {
        let Some(bridge) = self.kernel.find_link(&self.config.bridge)? else { return Ok(()) };
        self.kernel.route.call(&[rtnl::add_link_route(self.config.service_subnet(), bridge.index, self.config.subnet.gateway())])
    }

    fn buckets_of(&self, address: Ipv4Addr) -> BTreeSet<Bucket> {
        let mut by_port = BTreeMap::<u16, Vec<_>>::new();
        for backend in self.services.backends.get(&address).into_iter().flatten() {
            let ip = match backend.attachment.as_ref().map(|id| self.attached.get(id)) {
                Some(None) => continue,
                Some(Some(entry)) => entry.attachment.link.as_ref().map_or(*backend.to.ip(), |link| link.address),
                None => *backend.to.ip(),
            };
            by_port.entry(backend.service_port).or_default().push((SocketAddrV4::new(ip, backend.to.port()), backend.weight));
        }
        let of_port = |(port, backends): (u16, Vec<_>)| {
            balance::buckets(&backends).into_iter().map(move |(number, backend)| Bucket { address, port, number, backend })
        };
        by_port.into_iter().flat_map(of_port).collect()
    }

    fn update_buckets(&mut self, addresses: &[Ipv4Addr]) -> Result<(), KernelError> {
        if !self.services.is_enabled {
            return Ok(());
        }
        let (mut deleted, mut added, mut stale) = (Vec::new(), Vec::new(), Vec::new());
        for address in addresses {
            let (new, old) = (self.buckets_of(*address), self.services.written.remove(address).unwrap_or_default());
            deleted.extend(old.difference(&new));
            added.extend(new.difference(&old));
            let backends = |buckets: &BTreeSet<Bucket>| buckets.iter().map(|bucket| bucket.backend).collect::<BTreeSet<_>>();
            stale.extend(
                backends(&old)
                    .difference(&backends(&new))
                    .map(|backend| StaleFilter::RemovedBackend { service: *address, backend: *backend }),
            );
            if !new.is_empty() {
                self.services.written.insert(*address, new);
            }
        }
        let requests = change(&self.services_table(), &deleted, &added);
        // Rewrite the whole table on failure, because a firewall reload may have deleted it.
        let written = self.kernel.netfilter.transaction(&requests).or_else(|_| self.write_services());
        self.janitor.flush_conntrack(stale);
        written
    }

    fn write_services(&mut self) -> Result<(), KernelError> {
        self.services.structure.clear();
        self.services.written = self.services.backends.keys().map(|address| (*address, self.buckets_of(*address))).collect();
        let (table, all) = (self.services_table(), self.services.written.values().flatten().copied().collect::<Vec<_>>());
        let mut requests =
            reset(Ruleset { table: &table, bridge: &self.config.bridge, subnet: self.config.service_subnet().to_any_family() });
        requests.extend(change(&table, &[], &all));
        if self.kernel.netfilter.transaction(&requests).is_err() {
            // Delete the table and retry, because an existing table with this name may have incompatible chains or maps.
            self.kernel.delete_table(&table)?;
            self.kernel.netfilter.transaction(&requests)?;
        }
        self.services.structure = self.kernel.table_structure(&table)?;
        Ok(())
    }
}
