//! Reconciles the kernel state when the agent starts, including after a reboot or a crash.
//!
//! Every step is idempotent. Correct state is left untouched, so the traffic of known attachments continues.

use std::collections::{BTreeMap, BTreeSet};

use crate::actor::{Attached, NetworkActor};
use crate::attachment::{Attachment, Link};
use crate::config::NetworkConfig;
use crate::error::{KernelError, OpenError};
use crate::host;
use crate::janitor::{Janitor, LinkDeletion};
use crate::kernel::{self, Kernel};
use crate::maintain::CheckCache;
use crate::netns::{self, Namespace};
use crate::plan::{self, Broken, BrokenReason, Observed, VethStatus};
use crate::rtnl;

/// The problems found and the repairs made while opening the network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OpenReport {
    /// Known attachments that are no longer usable. Their tasks must be restarted.
    pub broken: Vec<Broken>,
    /// Known attachments that were repaired.
    pub repaired: Vec<Repaired>,
    /// Leaked links and namespaces that were removed.
    pub removed: Vec<String>,
}

/// A known attachment that was repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repaired {
    /// The attachment's id.
    pub id: String,
    /// The problem that was repaired.
    pub problem: &'static str,
}

/// Opens the network on the calling thread, which becomes the network thread.
pub(crate) fn open(config: NetworkConfig, known: &[Attachment]) -> Result<(NetworkActor, OpenReport), OpenError> {
    config.validate()?;
    if let Some(missing) = host::missing_capabilities() {
        return Err(OpenError::Permission { missing });
    }
    if let Some(path) = &config.host_netns {
        netns::enter_host(path).map_err(|source| OpenError::HostNamespace { path: path.clone(), source })?;
    }
    let mut kernel = Kernel::open()?;
    let host = reconcile_bridge(&mut kernel, &config)?;
    let ip_forward_before = set_sysctls(&config)?;
    netns::create_dir(&config.netns_dir)?;
    let validated = plan::validate_records(&config, known);
    let mut actor = NetworkActor {
        janitor: Janitor::start()?,
        kernel,
        pool: validated.pool,
        ports: validated.ports,
        attached: BTreeMap::new(),
        deleting_links: BTreeSet::new(),
        ip_forward_before,
        check_cache: CheckCache::default(),
        filter: crate::filter::FilterState::default(),
        services: crate::services::Services::default(),
        dns: crate::dns::DnsState::default(),
        configured_mtu: config.mtu,
        config,
    };
    let mut report = OpenReport { broken: validated.broken, ..OpenReport::default() };
    for (attachment, ports) in validated.valid {
        actor.restore(Attached { attachment, ports }, &host, &mut report);
    }
    actor.remove_leaks(&mut report)?;
    actor.sync_table()?;
    Ok((actor, report))
}

/// Sets the required sysctls. Returns the previous value of `ip_forward` if it was changed.
pub(crate) fn set_sysctls(config: &NetworkConfig) -> Result<Option<String>, KernelError> {
    // Let the host reach published ports through 127.0.0.1. The nftables `guard` chain stops allocations from reaching the host's loopback.
    host::set_sysctl(&format!("conf/{}/route_localnet", config.bridge), "1")?;
    if config.subnet_ipv6.is_some() {
        crate::ipv6::enable_forwarding()?;
    }
    host::set_sysctl("ip_forward", "1")
}

/// Checks the subnet for overlaps, reconciles the bridge, and returns the resulting host state.
pub(crate) fn reconcile_bridge(kernel: &mut Kernel, config: &NetworkConfig) -> Result<Observed, OpenError> {
    let host = kernel.observe()?;
    if let Some(other) = plan::overlap(config, &host) {
        return Err(OpenError::Overlap { subnet: config.subnet.to_any_family(), other });
    }
    let steps = plan::bridge_steps(config, &host)?;

    for step in &steps {
        kernel.apply_bridge_step(config, step)?;
    }
    crate::ipv6::configure_bridge(&mut kernel.route, config)?;
    if steps.is_empty() { Ok(host) } else { Ok(kernel.observe()?) }
}

impl NetworkActor {
    /// Adopts a known attachment, repairing it if necessary, or reports it as broken and releases its resources.
    fn restore(&mut self, entry: Attached, host: &Observed, report: &mut OpenReport) {
        let id = entry.attachment.id.clone();
        let reason = match self.check_and_repair(&entry.attachment, host) {
            Ok(Some(problem)) => {
                report.repaired.push(Repaired { id: id.clone(), problem });
                None
            }
            Ok(None) => None,
            Err(reason) => Some(reason),
        };
        let Some(reason) = reason else {
            self.attached.insert(id, entry);
            return;
        };
        self.ports.release(&id, &entry.ports);
        // If its link still exists, the address is only freed once the link is gone.
        match &entry.attachment.link {
            Some(link) if host.link(&link.host_interface).is_some() => self.schedule_link_deletion(link),
            Some(link) => self.pool.release(link.address),
            None => {}
        }
        report.broken.push(Broken { id, reason });
    }

    /// Inspects an attachment's namespace and repairs it. Returns the problem that was repaired, if any.
    pub(crate) fn check_and_repair(&mut self, attachment: &Attachment, host: &Observed) -> Result<Option<&'static str>, BrokenReason> {
        let broken = |error: KernelError| {
            let cause = std::error::Error::source(&error).map(|source| format!(": {source}"));
            BrokenReason::Repair(format!("{error}{}", cause.unwrap_or_default()))
        };
        let netns = netns::open(&attachment.netns, &self.kernel.route.reactor).map_err(broken)?;
        let mut netns = netns.ok_or(BrokenReason::NamespaceGone)?;
        let Some(link) = &attachment.link else {
            kernel::configure_namespace(&mut netns.channel, None).map_err(broken)?;
            return Ok(None);
        };
        let inside = kernel::observe(&mut netns.channel).map_err(broken)?;
        let veth_status = plan::check_veth(&self.config, link, host, &inside);
        self.repair(attachment, link, veth_status, host, &mut netns).map_err(broken)
    }

    fn repair(
        &mut self,
        attachment: &Attachment,
        link: &Link,
        veth_status: VethStatus,
        host: &Observed,
        netns: &mut Namespace,
    ) -> Result<Option<&'static str>, KernelError> {
        let bridge = host.link(&self.config.bridge).map_or(0, |bridge| bridge.index);
        match veth_status {
            VethStatus::Intact => crate::ipv6::configure_link(&mut netns.channel, &self.config, link).map(|()| None),
            VethStatus::Reconfigure(problem) => {
                self.kernel.configure_veth(&self.config, attachment, link, bridge, netns)?;
                Ok(Some(problem))
            }
            VethStatus::Rebuild(problem) => {
                self.kernel.delete_link(&link.host_interface)?;
                match netns.channel.call(&[rtnl::delete_link(&link.interface)]) {
                    Err(e) if e.is(nix::errno::Errno::ENODEV) => {}
                    other => other?,
                }
                self.kernel.create_veth(&self.config, attachment, link, bridge, netns)?;
                Ok(Some(problem))
            }
        }
    }

    /// Removes namespaces and links that no attachment uses. The kernel removes the links asynchronously, along with their namespaces.
    fn remove_leaks(&mut self, report: &mut OpenReport) -> Result<(), KernelError> {
        // List the links first, because they disappear with their namespaces.
        let host = self.kernel.observe()?;
        for name in netns::list(&self.config.netns_dir)? {
            if !self.attached.contains_key(&name) {
                netns::remove(&self.config.netns_dir.join(&name))?;
                report.removed.push(format!("the network namespace {name}"));
            }
        }
        let links = self.attached.values().filter_map(|entry| entry.attachment.link.as_ref());
        let keep: BTreeSet<&str> =
            links.map(|link| link.host_interface.as_str()).chain(self.deleting_links.iter().map(String::as_str)).collect();
        let leaked = plan::leaked_links(&self.config, &host, &keep);
        for host_interface in leaked {
            report.removed.push(format!("the link {host_interface}"));
            self.deleting_links.insert(host_interface.clone());
            self.janitor.schedule_link_deletion(LinkDeletion { host_interface, address: None });
        }
        Ok(())
    }
}
