//! The network actor: the single thread that changes the network, and its state.
//!
//! It receives commands on a bounded channel and replies to each. Attaching takes several kernel operations; if one fails, the earlier ones
//! are rolled back before the error is returned. A completed attachment is also rolled back if the caller has stopped waiting, because it
//! would never be detached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use floe_model::network_policy::Filter;
use nix::errno::Errno;
use tokio::sync::{mpsc, oneshot};

use crate::attachment::{AttachRequest, Attachment, INTERFACE, Link, Port, check_id, check_ports};
use crate::config::NetworkConfig;
use crate::conntrack::StaleFilter;
use crate::dns::{DnsRules, DnsState};
use crate::error::{AttachError, KernelError, NetworkError, OpenError, PortHolder};
use crate::filter::{Attempt, FilterGaps, FilterState};
use crate::host;
use crate::inventory::{Audit, Inventory, compare};
use crate::janitor::{Janitor, LinkDeletion};
use crate::kernel::{self, Kernel};
use crate::maintain::CheckCache;
use crate::names;
use crate::netns::{self, Namespace};
use crate::pool::AddressPool;
use crate::ports::{Conflict, PortTable};
use crate::services::{ServiceError, ServiceRoutes, Services};

/// Maximum number of names to try for a link. Even a second attempt is very rare.
const NAME_ATTEMPTS: u32 = 8;

/// A request to the actor.
pub(crate) enum Command {
    Reserve(BTreeSet<Ipv4Addr>, oneshot::Sender<()>),
    IsReleasing(Ipv4Addr, oneshot::Sender<bool>),
    Attach(AttachRequest, Option<Ipv4Addr>, oneshot::Sender<Result<Attachment, AttachError>>),
    AttachNone(String, oneshot::Sender<Result<Attachment, AttachError>>),
    Detach(String, oneshot::Sender<Result<(), NetworkError>>),
    Attachments(oneshot::Sender<Vec<Attachment>>),
    Audit(oneshot::Sender<Result<Audit, NetworkError>>),
    Maintain(Vec<String>, oneshot::Sender<Result<Vec<String>, OpenError>>),
    UpdatePortMappings(AttachRequest, oneshot::Sender<Result<(), AttachError>>),
    SetFilter(Filter, oneshot::Sender<Result<FilterGaps, KernelError>>),
    RefusedConnections(oneshot::Sender<Result<Vec<Attempt>, KernelError>>),
    ResetServices(Option<ServiceRoutes>, oneshot::Sender<Result<(), ServiceError>>),
    UpdateServices(ServiceRoutes, oneshot::Sender<Result<(), KernelError>>),
    SetDns(Option<DnsRules>, oneshot::Sender<Result<(), KernelError>>),
    FlushUnrepliedConntrack(Vec<std::net::IpAddr>, oneshot::Sender<()>),
    WaitForCleanup(oneshot::Sender<()>),
    Close(oneshot::Sender<Result<(), NetworkError>>),
}

/// An attachment (an allocation's network namespace) and its validated ports.
pub(crate) struct Attached {
    pub(crate) attachment: Attachment,
    pub(crate) ports: Vec<Port>,
}

/// The state of the network.
pub(crate) struct NetworkActor {
    pub(crate) config: NetworkConfig,
    pub(crate) kernel: Kernel,
    pub(crate) janitor: Janitor,
    pub(crate) pool: AddressPool,
    pub(crate) ports: PortTable,
    pub(crate) attached: BTreeMap<String, Attached>,
    /// Links that are being removed. Their names cannot be reused yet.
    pub(crate) deleting_links: BTreeSet<String>,
    /// The value of `ip_forward` before floe changed it.
    pub(crate) ip_forward_before: Option<String>,
    pub(crate) check_cache: CheckCache,
    pub(crate) filter: FilterState,
    pub(crate) services: Services,
    pub(crate) dns: DnsState,
    /// The operator's MTU setting. `config.mtu` holds the MTU in use.
    pub(crate) configured_mtu: Option<u32>,
}

impl From<Conflict> for AttachError {
    fn from(Conflict { port, holder }: Conflict) -> Self {
        let (host_ip, holder) = (port.host_ip, PortHolder::Allocation(holder));
        Self::PortInUse { port: port.host_port, protocol: port.protocol, host_ip, holder }
    }
}

impl NetworkActor {
    /// Handles commands until the network is closed or all handles are dropped. In the latter case the kernel state stays in place, because
    /// workloads outlive the agent.
    pub(crate) fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        while let Some(command) = commands.blocking_recv() {
            match command {
                Command::Reserve(addresses, reply) => {
                    self.pool.reserved = addresses;
                    respond(reply, ());
                }
                Command::IsReleasing(address, reply) => {
                    self.reclaim_deleted_links();
                    let mut links = self.attached.values().flat_map(|entry| &entry.attachment.link);
                    respond(reply, self.pool.is_taken(address) && links.all(|link| link.address != address));
                }
                Command::Attach(request, preferred, reply) => {
                    let attached = self.attach(&request, preferred);
                    self.respond_to_attach(attached, reply);
                }
                Command::AttachNone(id, reply) => {
                    let attached = self.attach_none(&id);
                    self.respond_to_attach(attached, reply);
                }
                Command::Detach(id, reply) => respond(reply, self.detach(&id)),
                Command::Attachments(reply) => {
                    respond(reply, self.attached.values().map(|entry| entry.attachment.clone()).collect());
                }
                Command::Audit(reply) => respond(reply, self.audit()),
                Command::Maintain(uplinks, reply) => respond(reply, self.maintain(&uplinks)),
                Command::UpdatePortMappings(request, reply) => respond(reply, self.update_port_mappings(request)),
                Command::SetFilter(filter, reply) => respond(reply, self.set_filter(filter)),
                Command::RefusedConnections(reply) => respond(reply, self.refused_connections()),
                Command::ResetServices(routes, reply) => respond(reply, self.reset_services(routes)),
                Command::UpdateServices(routes, reply) => respond(reply, self.update_services(routes)),
                Command::SetDns(rules, reply) => respond(reply, self.set_dns(rules)),
                Command::FlushUnrepliedConntrack(hosts, reply) => {
                    self.janitor.flush_conntrack(hosts.into_iter().map(StaleFilter::Unreplied).collect());
                    respond(reply, ());
                }
                Command::WaitForCleanup(reply) => self.janitor.notify_when_idle(reply),
                Command::Close(reply) => return respond(reply, self.close()),
            }
        }
    }

    fn respond_to_attach(&mut self, attached: Result<Attachment, AttachError>, reply: oneshot::Sender<Result<Attachment, AttachError>>) {
        attached.iter().for_each(|attachment| self.refresh_local_backends(&attachment.id));
        if let Err(Ok(attachment)) = reply.send(attached) {
            tracing::info!(id = attachment.id, "rolled back an abandoned attachment");
            if let Err(error) = self.detach(&attachment.id) {
                tracing::warn!(%error, "failed to roll back an abandoned attachment");
            }
        }
    }

    fn attach(&mut self, request: &AttachRequest, preferred: Option<Ipv4Addr>) -> Result<Attachment, AttachError> {
        self.check_new(&request.id)?;
        let ports = check_ports(&request.id, &request.ports)?;
        self.reclaim_deleted_links();
        self.ports.reserve(&request.id, &ports)?;
        let attached = self.attach_with_ports(request, &ports, preferred);
        if attached.is_err() {
            self.ports.release(&request.id, &ports);
        }
        attached
    }

    fn attach_with_ports(
        &mut self,
        request: &AttachRequest,
        ports: &[Port],
        preferred: Option<Ipv4Addr>,
    ) -> Result<Attachment, AttachError> {
        if let Some(host_ip) = ports.iter().filter_map(|port| port.host_ip).find(|ip| ip.is_ipv6() && self.config.subnet_ipv6.is_none()) {
            return Err(crate::attachment::RequestError::Ipv6 { id: request.id.clone(), host_ip }.into());
        }
        ports.iter().try_for_each(|port| self.check_port_free(port))?;
        let address = preferred.filter(|address| self.pool.claim(*address).is_ok()).or_else(|| self.pool.allocate());
        let address = address.ok_or_else(|| AttachError::Exhausted { subnet: self.config.subnet, capacity: self.pool.capacity() })?;
        let link = Link {
            interface: INTERFACE.into(),
            host_interface: names::host_interface(&request.id, 0),
            address,
            gateway: self.config.subnet.gateway(),
            prefix_len: self.config.subnet.prefix_len(),
        };
        let mut attachment = Attachment {
            id: request.id.clone(),
            netns: self.config.netns_dir.join(&request.id),
            link: None,
            cni: None,
            ports: request.ports.clone(),
        };
        match self.create_kernel_objects(&mut attachment, link, ports) {
            Ok(()) => {
                self.janitor.flush_conntrack(StaleFilter::for_published_ports(ports));
                let entry = Attached { attachment: attachment.clone(), ports: ports.to_vec() };
                self.attached.insert(request.id.clone(), entry);
                Ok(attachment)
            }
            Err(error) => {
                self.roll_back(&attachment);
                if attachment.link.is_none() {
                    self.pool.release(address);
                }
                // The kernel reports a full bridge as `EXFULL`.
                if error.is(Errno::EXFULL) {
                    return Err(AttachError::BridgeFull { bridge: self.config.bridge.clone() });
                }
                Err(error.into())
            }
        }
    }

    /// Creates an attachment's kernel objects. Sets `attachment.link` as soon as there is a link to roll back.
    fn create_kernel_objects(&mut self, attachment: &mut Attachment, link: Link, ports: &[Port]) -> Result<(), KernelError> {
        let mut netns = netns::create(&attachment.netns, &self.kernel.route.reactor)?;
        let link = self.create_link(attachment, link, &mut netns)?;
        if ports.is_empty() {
            return Ok(());
        }
        let elements = kernel::elements(&self.config, &attachment.id, &link, ports);
        match self.kernel.add_port_maps(&self.config.table, &elements) {
            // Restore the table and retry: a firewall reload has removed it since the last check.
            Err(error) if error.is(Errno::ENOENT) => {
                self.repair_table()?;
                self.kernel.add_port_maps(&self.config.table, &elements)
            }
            other => other,
        }
    }

    /// Creates the link under the first free name.
    fn create_link(&mut self, attachment: &mut Attachment, mut link: Link, netns: &mut Namespace) -> Result<Link, KernelError> {
        let missing = || KernelError::refused(format!("find the bridge {}", self.config.bridge), Errno::ENODEV);
        let bridge = self.kernel.find_link(&self.config.bridge)?.ok_or_else(missing)?.index;
        let mut name_error = KernelError::refused("find a free name for a link", Errno::EEXIST);
        for attempt in 0..NAME_ATTEMPTS {
            link.host_interface = names::host_interface(&attachment.id, attempt);
            if self.is_name_taken(&link.host_interface) {
                continue;
            }
            match self.kernel.create_veth(&self.config, attachment, &link, bridge, netns) {
                Err(e) if e.is(Errno::EEXIST) => name_error = e,
                outcome => {
                    // Record the link for rollback even after a failure, because it may have been created.
                    attachment.link = Some(link.clone());
                    return outcome.map(|()| link);
                }
            }
        }
        Err(name_error)
    }

    fn is_name_taken(&self, name: &str) -> bool {
        let uses_name = |entry: &Attached| entry.attachment.link.as_ref().is_some_and(|l| l.host_interface == name);
        self.deleting_links.contains(name) || self.attached.values().any(uses_name)
    }

    fn attach_none(&mut self, id: &str) -> Result<Attachment, AttachError> {
        self.check_new(id)?;
        let path = self.config.netns_dir.join(id);
        let attachment = Attachment { id: id.to_owned(), netns: path, link: None, cni: None, ports: Vec::new() };
        let created = netns::create(&attachment.netns, &self.kernel.route.reactor)
            .and_then(|mut netns| kernel::configure_namespace(&mut netns.channel, None));
        if let Err(error) = created {
            self.roll_back(&attachment);
            return Err(error.into());
        }
        let entry = Attached { attachment: attachment.clone(), ports: Vec::new() };
        self.attached.insert(id.to_owned(), entry);
        Ok(attachment)
    }

    fn check_new(&self, id: &str) -> Result<(), AttachError> {
        check_id(id)?;
        if self.attached.contains_key(id) { Err(AttachError::AlreadyAttached(id.into())) } else { Ok(()) }
    }

    /// Removes the remains of a failed attachment, whose port maps were never added.
    fn roll_back(&mut self, attachment: &Attachment) {
        if let Err(error) = netns::remove(&attachment.netns) {
            tracing::warn!(%error, id = attachment.id, "failed to remove a partial attachment");
        }
        if let Some(link) = &attachment.link {
            self.schedule_link_deletion(link);
        }
    }

    fn detach(&mut self, id: &str) -> Result<(), NetworkError> {
        check_id(id)?;
        let Some(Attached { attachment, ports }) = self.attached.get(id) else {
            // The ID is unknown, but remove its namespace file in case one was left behind.
            return Ok(netns::remove(&self.config.netns_dir.join(id))?);
        };
        if let Some(link) = attachment.link.as_ref().filter(|_| !ports.is_empty()) {
            let elements = kernel::elements(&self.config, id, link, ports);
            self.kernel.delete_port_maps(&self.config.table, &elements)?;
        }
        netns::remove(&attachment.netns)?;
        if let Some(Attached { attachment, ports }) = self.attached.remove(id) {
            self.ports.release(id, &ports);
            self.refresh_local_backends(id);
            if let Some(link) = &attachment.link {
                self.schedule_link_deletion(link);
            }
        }
        Ok(())
    }

    pub(crate) fn schedule_link_deletion(&mut self, link: &Link) {
        self.deleting_links.insert(link.host_interface.clone());
        let host_interface = link.host_interface.clone();
        self.janitor.flush_conntrack(self.config.addresses_of(link.address).into_iter().map(StaleFilter::Allocation).collect());
        self.janitor.schedule_link_deletion(LinkDeletion { host_interface, address: Some(link.address) });
    }

    /// Frees the addresses and names of links that have been removed.
    fn reclaim_deleted_links(&mut self) {
        for deleted in self.janitor.removed() {
            self.deleting_links.remove(&deleted.host_interface);
            if let Some(address) = deleted.address {
                self.pool.release(address);
            }
        }
    }

    fn audit(&mut self) -> Result<Audit, NetworkError> {
        let inventory = Inventory::read(&mut self.kernel, &self.config)?;
        let attachments = self.attached.values().map(|entry| (&entry.attachment, entry.ports.as_slice()));
        Ok(compare(&self.config, inventory, attachments, &self.deleting_links))
    }

    /// Removes all of floe's objects. Every removal is attempted; the first error is returned.
    fn close(&mut self) -> Result<(), NetworkError> {
        let mut outcomes = [self.config.table.clone(), self.filter_table(), self.services_table(), self.dns_table()]
            .map(|table| self.kernel.delete_table(&table))
            .into_iter()
            .collect::<Vec<_>>();
        for name in netns::list(&self.config.netns_dir)? {
            outcomes.push(netns::remove(&self.config.netns_dir.join(name)));
        }
        for entry in std::mem::take(&mut self.attached).into_values() {
            if let Some(link) = &entry.attachment.link {
                self.schedule_link_deletion(link);
            }
        }
        let (done, cleanup_done) = oneshot::channel();
        self.janitor.notify_when_idle(done);
        // Ignore the error: it means that the cleanup thread has exited, so deleting the bridge has to suffice.
        drop(cleanup_done.blocking_recv());
        outcomes.push(self.kernel.delete_link(&self.config.bridge));
        if let Some(before) = self.ip_forward_before.take() {
            outcomes.push(host::set_sysctl("ip_forward", &before).map(drop));
        }
        if let Err(error) = std::fs::remove_dir(&self.config.netns_dir) {
            tracing::debug!(%error, "failed to remove the network namespace directory");
        }
        Ok(outcomes.into_iter().collect::<Result<(), KernelError>>()?)
    }
}

/// Sends a reply, ignoring a caller that has stopped waiting.
fn respond<T>(reply: oneshot::Sender<T>, value: T) {
    drop(reply.send(value));
}
