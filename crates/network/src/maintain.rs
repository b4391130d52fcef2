//! Repairs the bridge, the sysctls and the nftables table while the agent runs, and reports what it cannot repair.
//!
//! While the nftables generation is unchanged, no rules are read. An intact table is never written, so two programs that watch the ruleset do not
//! trigger each other.

use std::collections::{BTreeMap, BTreeSet};

use crate::attachment::{AttachRequest, check_ports};
use crate::conntrack::Stale;
use crate::error::{AttachError, KernelError, OpenError};
use crate::firewall::{self, Firewall};
use crate::kernel;
use crate::nft::{self, Element};
use crate::open;
use crate::owner::{Held, Owner};

/// iptables-legacy has no change counter. Its table is read at this average rate at most, in bytes per check.
const LEGACY_BYTES_PER_CHECK: usize = 64 << 10;

/// Results of earlier checks.
#[derive(Default)]
pub(crate) struct Checked {
    /// The nftables generation at the start of the last complete check.
    generation: Option<u32>,
    /// floe's chains and rules as the kernel listed them after they were written; `None` if another transaction interfered.
    structure: Option<Vec<Vec<u8>>>,
    nftables: Vec<Firewall>,
    legacy: Option<Firewall>,
    legacy_checks_to_skip: usize,
    /// The MTU that all attachments have.
    pub(crate) mtu: Option<u32>,
}

fn elements<'a>(config: &crate::NetworkConfig, held: &'a BTreeMap<String, Held>) -> Vec<Element<'a>> {
    let linked = held.values().filter_map(|held| Some((held, held.attachment.link.as_ref()?)));
    linked.flat_map(|(held, link)| kernel::elements(config, &held.attachment.id, link, &held.ports)).collect()
}

impl Owner {
    /// Repairs any damage and returns the problems that other firewalls cause.
    pub(crate) fn maintain(&mut self, uplinks: &[String]) -> Result<Vec<String>, OpenError> {
        let generation = Some(self.kernel.generation()?);
        let has_changed = generation != self.checked.generation;
        // First, so that a restored port map does not capture the DNS server's queries.
        let dns = self.repair_dns(has_changed);
        if has_changed {
            self.repair_isolation()?;
            self.repair_table()?;
            self.checked.nftables = firewall::nftables::read(&mut self.kernel)?;
            self.checked.generation = generation;
        }
        if !self.kernel.find_link(&self.config.bridge)?.is_some_and(|bridge| bridge.up) {
            self.repair_bridge()?;
        }
        if open::set_sysctls(&self.config)?.is_some() {
            tracing::warn!("net.ipv4.ip_forward was turned off; turned it on again for bridge networking");
        }
        self.repair_services(has_changed)?;
        dns?;
        self.follow_mtu(uplinks)?;
        self.read_legacy();
        let firewalls = self.checked.nftables.iter().chain(&self.checked.legacy);
        Ok(firewalls.filter_map(|firewall| firewall.problem(&self.config, uplinks)).collect())
    }

    fn read_legacy(&mut self) {
        let checked = &mut self.checked;
        if checked.legacy_checks_to_skip > 0 {
            checked.legacy_checks_to_skip -= 1;
            return;
        }
        match firewall::legacy::read() {
            Ok((firewall, bytes)) => (checked.legacy, checked.legacy_checks_to_skip) = (firewall, bytes / LEGACY_BYTES_PER_CHECK),
            // Expected when the table is replaced between the two calls that read it.
            Err(error) => tracing::debug!(%error, "keeping the previous result for iptables-legacy"),
        }
    }

    fn repair_bridge(&mut self) -> Result<(), OpenError> {
        let host = open::set_bridge_right(&mut self.kernel, &self.config)?;
        self.prepare_isolation()?;
        let attachments: Vec<_> = self.held.values().map(|held| held.attachment.clone()).collect();
        for attachment in attachments {
            if let Err(reason) = self.check(&attachment, &host) {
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
        if self.checked.structure.as_ref() == Some(&structure) && present == BTreeSet::from_iter(elements(&self.config, &self.held)) {
            return Ok(());
        }
        let was_verified = self.checked.structure.is_some();
        self.renew_table()?;
        if was_verified {
            tracing::warn!(table = self.config.table, "the nftables table was changed or deleted by another program; restored it");
        }
        // Flows that began without the table would stay untranslated for as long as they send packets.
        let published = self.held.values().flat_map(|held| Stale::by_publishing(&held.ports));
        self.janitor.forget(published.chain(self.config.subnets().into_iter().map(Stale::Unmasqueraded)).collect());
        Ok(())
    }

    /// Writes the table, and records its structure for later checks.
    pub(crate) fn renew_table(&mut self) -> Result<(), KernelError> {
        let (mut before, elements) = (self.kernel.generation()?, elements(&self.config, &self.held));
        self.kernel.renew_table(&self.config, &elements)?;
        let mut structure = self.kernel.table_structure(&self.config.table)?;
        // Updating in place loses no packets, but keeps foreign chains and the dormant flag.
        if structure.len() != nft::CHAINS_AND_RULES * self.config.subnets().len() {
            before = self.kernel.generation()?;
            self.kernel.rebuild_table(&self.config, &elements)?;
            structure = self.kernel.table_structure(&self.config.table)?;
        }
        let is_ours = self.kernel.generation()? == before.wrapping_add(1);
        self.checked.structure = is_ours.then_some(structure);
        Ok(())
    }

    /// Replaces the port maps of an attachment. On a conflict it keeps the old ones.
    pub(crate) fn republish(&mut self, request: AttachRequest) -> Result<(), AttachError> {
        let ports = check_ports(&request.id, &request.ports)?;
        let Some(held) = self.held.get_mut(&request.id).filter(|held| held.ports != ports) else { return Ok(()) };
        self.ports.release(&request.id, &held.ports);
        if let Err(conflict) = self.ports.take(&request.id, &ports) {
            self.ports.take(&request.id, &held.ports)?;
            return Err(conflict.into());
        }
        let stale = Stale::by_publishing(&ports);
        (held.ports, held.attachment.ports) = (ports, request.ports);
        // If this write fails, the next check repeats it.
        self.checked.generation = None;
        self.renew_table()?;
        self.janitor.forget(stale);
        Ok(())
    }
}
