//! Repairs the bridge, the sysctls and the nftables table while the agent runs, and reports what it cannot repair.
//!
//! While the nftables generation is unchanged, no rules are read. An intact table is never written, so two programs that watch the ruleset do not
//! trigger each other.

use std::collections::{BTreeMap, BTreeSet};

use crate::actor::{Attached, NetworkActor};
use crate::attachment::{AttachRequest, check_ports};
use crate::conntrack::StaleFilter;
use crate::error::{AttachError, KernelError, OpenError};
use crate::firewall::{self, Firewall};
use crate::kernel;
use crate::nft::{self, Element};
use crate::open;

/// Limits how often the iptables-legacy table is read, as average bytes per check. It has no change counter, so it must be polled in full.
const LEGACY_BYTES_PER_CHECK: usize = 64 << 10;

/// Results of earlier checks.
#[derive(Default)]
pub(crate) struct CheckCache {
    /// The nftables generation at the start of the last complete check.
    generation: Option<u32>,
    /// floe's chains and rules as the kernel listed them after they were written; `None` if another transaction interfered.
    structure: Option<Vec<Vec<u8>>>,
    nftables: Vec<Firewall>,
    legacy: Option<Firewall>,
    legacy_checks_to_skip: usize,
    /// The MTU that was last applied to all attachments.
    pub(crate) mtu: Option<u32>,
}

fn elements<'a>(config: &crate::NetworkConfig, attached: &'a BTreeMap<String, Attached>) -> Vec<Element<'a>> {
    let linked = attached.values().filter_map(|attached| Some((attached, attached.attachment.link.as_ref()?)));
    linked.flat_map(|(attached, link)| kernel::elements(config, &attached.attachment.id, link, &attached.ports)).collect()
}

impl NetworkActor {
    /// Repairs any damage and returns the problems that other firewalls cause.
    pub(crate) fn maintain(&mut self, uplinks: &[String]) -> Result<Vec<String>, OpenError> {
        let generation = Some(self.kernel.generation()?);
        let has_changed = generation != self.check_cache.generation;
        // Repair the DNS rules first, so that a restored port map does not capture the DNS server's queries.
        let dns = self.repair_dns(has_changed);
        // A restored port map must not be open for a moment either.
        let filter = self.repair_filter(has_changed);
        if has_changed {
            self.repair_table()?;
            self.check_cache.nftables = firewall::nftables::read(&mut self.kernel)?;
            self.check_cache.generation = generation;
        }
        if !self.kernel.find_link(&self.config.bridge)?.is_some_and(|bridge| bridge.up) {
            self.repair_bridge()?;
        }
        if open::set_sysctls(&self.config)?.is_some() {
            tracing::warn!("net.ipv4.ip_forward was turned off; turned it on again for bridge networking");
        }
        self.repair_services(has_changed)?;
        dns.and(filter)?;
        self.sync_mtu(uplinks)?;
        self.read_legacy();
        let firewalls = self.check_cache.nftables.iter().chain(&self.check_cache.legacy);
        Ok(firewalls.filter_map(|firewall| firewall.problem(&self.config, uplinks)).collect())
    }

    fn read_legacy(&mut self) {
        let cache = &mut self.check_cache;
        if cache.legacy_checks_to_skip > 0 {
            cache.legacy_checks_to_skip -= 1;
            return;
        }
        match firewall::legacy::read() {
            Ok((firewall, bytes)) => (cache.legacy, cache.legacy_checks_to_skip) = (firewall, bytes / LEGACY_BYTES_PER_CHECK),
            // Expected when the table is replaced between the two calls that read it.
            Err(error) => tracing::debug!(%error, "keeping the previous result for iptables-legacy"),
        }
    }

    fn repair_bridge(&mut self) -> Result<(), OpenError> {
        let host = open::reconcile_bridge(&mut self.kernel, &self.config)?;
        self.reset_filter()?;
        let attachments: Vec<_> = self.attached.values().map(|entry| entry.attachment.clone()).collect();
        for attachment in attachments {
            if let Err(reason) = self.check_and_repair(&attachment, &host) {
                tracing::warn!(alloc = attachment.id, ?reason, "failed to reconnect an allocation to the bridge");
            }
        }
        tracing::warn!(bridge = self.config.bridge, "the bridge was deleted or down; restored it");
        Ok(())
    }

    /// Writes the table again if it differs from what was last written.
    pub(crate) fn repair_table(&mut self) -> Result<(), KernelError> {
        let structure = self.kernel.table_structure(&self.config.table)?;
        let present = self.kernel.port_maps(&self.config.table)?;
        let present: BTreeSet<_> = present.iter().map(|(owner, address, port)| Element { owner, address: *address, port: *port }).collect();
        if self.check_cache.structure.as_ref() == Some(&structure) && present == BTreeSet::from_iter(elements(&self.config, &self.attached))
        {
            return Ok(());
        }
        let was_verified = self.check_cache.structure.is_some();
        self.sync_table()?;
        if was_verified {
            tracing::warn!(table = self.config.table, "the nftables table was changed or deleted by another program; restored it");
        }
        // Flush flows that began while the table was missing: they would stay untranslated for as long as they send packets.
        let published = self.attached.values().flat_map(|entry| StaleFilter::for_published_ports(&entry.ports));
        self.janitor.flush_conntrack(published.chain(self.config.subnets().into_iter().map(StaleFilter::Unmasqueraded)).collect());
        Ok(())
    }

    /// Writes the table, and records its structure for later checks.
    pub(crate) fn sync_table(&mut self) -> Result<(), KernelError> {
        let (mut before, elements) = (self.kernel.generation()?, elements(&self.config, &self.attached));
        self.kernel.sync_table(&self.config, &elements)?;
        let mut structure = self.kernel.table_structure(&self.config.table)?;
        // Rebuild the table if the in-place update was not enough: that update loses no packets, but keeps foreign chains and the dormant
        // flag.
        if structure.len() != nft::CHAINS_AND_RULES * self.config.subnets().len() {
            before = self.kernel.generation()?;
            self.kernel.rebuild_table(&self.config, &elements)?;
            structure = self.kernel.table_structure(&self.config.table)?;
        }
        let no_other_transaction = self.kernel.generation()? == before.wrapping_add(1);
        self.check_cache.structure = no_other_transaction.then_some(structure);
        Ok(())
    }

    /// Replaces the port maps of an attachment. On a conflict it keeps the old ones.
    pub(crate) fn update_port_mappings(&mut self, request: AttachRequest) -> Result<(), AttachError> {
        let ports = check_ports(&request.id, &request.ports)?;
        let Some(entry) = self.attached.get_mut(&request.id).filter(|entry| entry.ports != ports) else { return Ok(()) };
        self.ports.release(&request.id, &entry.ports);
        if let Err(conflict) = self.ports.reserve(&request.id, &ports) {
            self.ports.reserve(&request.id, &entry.ports)?;
            return Err(conflict.into());
        }
        let stale = StaleFilter::for_published_ports(&ports);
        (entry.ports, entry.attachment.ports) = (ports, request.ports);
        // Invalidate the cached generation, so that the next check repeats this write if it fails.
        self.check_cache.generation = None;
        self.sync_table()?;
        self.janitor.flush_conntrack(stale);
        Ok(())
    }
}
