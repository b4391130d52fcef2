//! The handle that the rest of the agent holds. Sends commands to the network actor and awaits its replies.

use floe_model::network_policy::Filter;
use floe_os::Work;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::actor::Command;
use crate::attachment::{AttachRequest, Attachment};
use crate::config::NetworkConfig;
use crate::dns::DnsRules;
use crate::error::{AttachError, KernelError, NetworkError, OpenError, Unavailable};
use crate::filter::{Attempt, FilterGaps};
use crate::inventory::Audit;
use crate::open::{OpenReport, open};
use crate::services::{Backend, ServiceError};

/// Maximum number of queued commands. When the queue is full, callers wait.
const QUEUE_CAPACITY: usize = 64;
/// Timeout of a request, including its time in the queue.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The node's allocation network. Clones share state. Dropping the last clone stops the threads but leaves the kernel state in place,
/// because workloads outlive the agent.
#[derive(Debug, Clone)]
pub struct Network {
    commands: mpsc::Sender<Command>,
}

impl Network {
    /// Reconciles the kernel state: sets up the bridge, the sysctls and the table with the port maps of the `known` attachments, repairs
    /// those attachments where possible, and removes any other floe objects. Traffic of intact attachments is not interrupted. Attachments
    /// reported as broken are no longer part of the network; detaching them is harmless.
    ///
    /// # Errors
    /// If the configuration is invalid, a capability or kernel feature is missing, the subnet overlaps with another network on the host, or
    /// a kernel operation fails.
    pub async fn open(config: NetworkConfig, known: &[Attachment]) -> Result<(Self, OpenReport), OpenError> {
        let (commands, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let (reply, response) = oneshot::channel();
        let known = known.to_vec();
        std::thread::Builder::new()
            .name("floe-network".into())
            .spawn(move || {
                Work::Essential("network").supervise_call(|| match open(config, &known) {
                    Ok((actor, report)) => {
                        if reply.send(Ok(report)).is_ok() {
                            actor.run(inbox);
                        }
                    }
                    // The caller may have stopped waiting.
                    Err(error) => drop(reply.send(Err(error))),
                })
            })
            .map_err(|e| KernelError::refused("start the network's thread", e))?;
        let report = response.await.map_err(|_| Unavailable::Closed)??;
        Ok((Self { commands }, report))
    }

    /// Creates a namespace on the bridge and publishes its ports. If this fails, or the future is dropped before it completes, the
    /// attachment is fully rolled back.
    ///
    /// # Errors
    /// If the request is invalid, a port is in use, no address is free, or a kernel operation fails.
    pub async fn attach(&self, request: AttachRequest) -> Result<Attachment, AttachError> {
        self.attach_at(request, None).await
    }

    /// Like [`Self::attach`], with the `preferred` address unless another attachment has it.
    ///
    /// # Errors
    /// As for [`Self::attach`].
    pub async fn attach_at(&self, request: AttachRequest, preferred: Option<Ipv4Addr>) -> Result<Attachment, AttachError> {
        let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
        while let Some(address) = preferred
            && self.call(|reply| Command::IsReleasing(address, reply)).await?
        {
            if tokio::time::Instant::now() >= deadline {
                return Err(Unavailable::Timeout(REQUEST_TIMEOUT).into());
            }
            tokio::time::sleep(crate::janitor::POLL_INTERVAL).await;
        }
        self.call_attach(|reply| Command::Attach(request, preferred, reply)).await
    }

    /// Keeps exactly these addresses for [`Self::attach_at`], as long as others are free.
    ///
    /// # Errors
    /// If the network thread does not respond.
    pub async fn reserve(&self, addresses: std::collections::BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
        Ok(self.call(|reply| Command::Reserve(addresses, reply)).await?)
    }

    /// Creates a namespace with only a loopback interface.
    ///
    /// # Errors
    /// If the ID is invalid or already attached, or a kernel operation fails.
    pub async fn attach_none(&self, id: &str) -> Result<Attachment, AttachError> {
        self.call_attach(|reply| Command::AttachNone(id.to_owned(), reply)).await
    }

    /// Unpublishes an attachment's ports and releases its namespace; both are done when this returns. The link disappears when the kernel
    /// destroys the namespace, or after a grace period if something still holds it; its address is not reused until then. The allocation's
    /// conntrack entries are flushed in the background. Detaching an unknown ID is not an error.
    ///
    /// # Errors
    /// If a kernel operation fails. The call can be retried.
    pub async fn detach(&self, id: &str) -> Result<(), NetworkError> {
        self.call(|reply| Command::Detach(id.to_owned(), reply)).await?
    }

    /// Replaces the published ports of an attachment; does nothing if it is not attached. Established connections continue.
    ///
    /// # Errors
    /// If a port is invalid or held by another attachment, or a kernel operation fails.
    pub async fn update_port_mappings(&self, request: AttachRequest) -> Result<(), AttachError> {
        self.call(|reply| Command::UpdatePortMappings(request, reply)).await?
    }

    /// Restores the table, the bridge and the sysctls if another program changed them, and adjusts the bridge's MTU to that of the
    /// `uplinks` interfaces. Returns one warning for each host firewall that drops the traffic between the bridge and all uplinks. Cheap
    /// enough to call every few seconds.
    ///
    /// # Errors
    /// If a check or a repair fails; the next call tries again.
    pub async fn maintain(&self, uplinks: Vec<String>) -> Result<Vec<String>, OpenError> {
        self.call(|reply| Command::Maintain(uplinks, reply)).await?
    }

    /// Replaces the packet filter, by writing only what differs. A previous agent's filter stays in force until the first call.
    ///
    /// # Errors
    /// If the kernel rejects the rules; [`Network::maintain`] then tries again.
    pub async fn set_filter(&self, filter: Filter) -> Result<FilterGaps, NetworkError> {
        Ok(self.call(|reply| Command::SetFilter(filter, reply)).await??)
    }

    /// The connections that the filter has refused in the last five seconds, or would have refused. One from outside has no party.
    ///
    /// # Errors
    /// If the kernel or the network thread does not respond.
    pub async fn refused_connections(&self) -> Result<Vec<Attempt>, NetworkError> {
        Ok(self.call(Command::RefusedConnections).await??)
    }

    /// Enables virtual service addresses with exactly these backends, or disables them with `None`.
    ///
    /// # Errors
    /// If the service subnet is in use, or the kernel rejects the rules.
    pub async fn reset_services(&self, routes: Option<Vec<(Ipv4Addr, Vec<Backend>)>>) -> Result<(), ServiceError> {
        self.call(|reply| Command::ResetServices(routes, reply)).await?
    }

    /// Replaces the backends of these service addresses. An address without backends refuses connections.
    ///
    /// # Errors
    /// If the kernel rejects the update; [`Network::maintain`] then tries again.
    pub async fn update_services(&self, routes: Vec<(Ipv4Addr, Vec<Backend>)>) -> Result<(), ServiceError> {
        Ok(self.call(|reply| Command::UpdateServices(routes, reply)).await??)
    }

    /// Flushes the conntrack entries of connections that have had no reply from these hosts, so that their next packet picks a backend
    /// again.
    ///
    /// # Errors
    /// If the network thread does not respond.
    pub async fn flush_unreplied_conntrack(&self, hosts: Vec<IpAddr>) -> Result<(), ServiceError> {
        Ok(self.call(|reply| Command::FlushUnrepliedConntrack(hosts, reply)).await?)
    }

    /// Installs the nftables rules that direct queries to the node's DNS server, or removes them with `None`.
    ///
    /// # Errors
    /// If the kernel rejects the rules; [`Network::maintain`] then tries again.
    pub async fn set_dns(&self, rules: Option<DnsRules>) -> Result<(), NetworkError> {
        Ok(self.call(|reply| Command::SetDns(rules, reply)).await??)
    }

    /// Lists the attachments, sorted by ID.
    ///
    /// # Errors
    /// If the network thread does not respond.
    pub async fn attachments(&self) -> Result<Vec<Attachment>, NetworkError> {
        Ok(self.call(Command::Attachments).await?)
    }

    /// Compares the kernel state with the expected state.
    ///
    /// # Errors
    /// If the kernel or the network thread does not respond.
    pub async fn audit(&self) -> Result<Audit, NetworkError> {
        self.call(Command::Audit).await?
    }

    /// Waits until the links of all attachments detached so far are gone.
    ///
    /// # Errors
    /// If the network thread does not respond in time.
    pub async fn wait_for_cleanup(&self) -> Result<(), NetworkError> {
        Ok(self.call(Command::WaitForCleanup).await?)
    }

    /// Removes the bridge, the table, all namespaces and all links, and restores `ip_forward` if this instance changed it (a change by an
    /// earlier process is not undone). Meant for dev mode; an agent that only restarts drops its handle instead. Later requests fail as
    /// closed.
    ///
    /// # Errors
    /// The first removal that failed. The others are still attempted.
    pub async fn close(&self) -> Result<(), NetworkError> {
        self.call(Command::Close).await?
    }

    async fn call<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Result<T, Unavailable> {
        let (reply, mut response) = oneshot::channel();
        self.exchange(command(reply), &mut response).await
    }

    async fn call_attach(&self, command: impl FnOnce(oneshot::Sender<Attached>) -> Command) -> Attached {
        let (reply, response) = oneshot::channel();
        let mut pending = PendingAttachment { network: self, response };
        self.exchange(command(reply), &mut pending.response).await?
    }

    async fn exchange<T>(&self, command: Command, response: &mut oneshot::Receiver<T>) -> Result<T, Unavailable> {
        let round_trip = async {
            self.commands.send(command).await.map_err(|_| Unavailable::Closed)?;
            response.await.map_err(|_| Unavailable::Closed)
        };
        timeout(REQUEST_TIMEOUT, round_trip).await.map_err(|_| Unavailable::Timeout(REQUEST_TIMEOUT))?
    }
}

type Attached = Result<Attachment, AttachError>;

/// Detaches an attachment that the actor has delivered and the caller has not read. The actor rolls back only one that it cannot deliver.
struct PendingAttachment<'a> {
    network: &'a Network,
    response: oneshot::Receiver<Attached>,
}

impl Drop for PendingAttachment<'_> {
    fn drop(&mut self) {
        self.response.close();
        if let Ok(Ok(attachment)) = self.response.try_recv()
            && let Err(error) = self.network.commands.try_send(Command::Detach(attachment.id, oneshot::channel().0))
        {
            tracing::warn!(%error, "failed to roll back an abandoned attachment");
        }
    }
}
