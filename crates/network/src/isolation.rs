//! Isolation between zones: groups of allocations that may reach each other directly on the bridge. Bridged packets pass the IP forward
//! hook, where a separate table filters them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::actor::NetworkActor;
use crate::error::KernelError;
use crate::nft::{self, Ruleset};
use crate::rtnl;

/// The zone of each attachment, and the table as it was last written.
#[derive(Default)]
pub(crate) struct Isolation {
    zones: BTreeMap<String, String>,
    structure: Vec<Vec<u8>>,
    zone_count: usize,
}

impl NetworkActor {
    pub(crate) fn isolation_table(&self) -> String {
        format!("{}-isolation", self.config.table)
    }

    /// Enables netfilter on the bridge if isolation is on, and otherwise removes the table. A previous agent run's rules stay until the
    /// zones are set.
    pub(crate) fn prepare_isolation(&mut self) -> Result<(), KernelError> {
        if !self.config.isolate {
            return self.kernel.delete_table(&self.isolation_table());
        }
        // Require the br_netfilter module: without it the rules would load but never see a packet.
        std::fs::metadata("/proc/sys/net/bridge").map_err(|source| KernelError::MissingFeature {
            operation: "isolate namespaces on the bridge".to_owned(),
            feature: "CONFIG_BRIDGE_NETFILTER (module br_netfilter)",
            source,
        })?;
        self.kernel.route.call(&[rtnl::enable_bridge_netfilter(&self.config.bridge)])
    }

    pub(crate) fn set_zones(&mut self, zones: Vec<(String, String)>) -> Result<(), KernelError> {
        if !self.config.isolate {
            return Ok(());
        }
        self.isolation.zones.extend(zones);
        self.isolation.zones.retain(|id, _| self.attached.contains_key(id));
        let mut members = BTreeMap::<&str, Vec<IpAddr>>::new();
        for (id, zone) in &self.isolation.zones {
            if let Some(link) = self.attached.get(id).and_then(|entry| entry.attachment.link.as_ref()) {
                members.entry(zone).or_default().extend(self.config.addresses_of(link.address));
            }
        }
        let table = self.isolation_table();
        let write =
            |subnet| nft::zones::write(Ruleset { table: &table, bridge: &self.config.bridge, subnet }, &members, self.isolation.zone_count);
        let requests: Vec<_> = self.config.subnets().into_iter().flat_map(write).collect();
        self.kernel.netfilter.transaction(&requests)?;
        self.isolation.zone_count = members.len();
        self.isolation.structure = self.kernel.table_structure(&table)?;
        Ok(())
    }

    /// Writes the table again if another program changed or deleted it.
    pub(crate) fn repair_isolation(&mut self) -> Result<(), KernelError> {
        if !self.config.isolate {
            return Ok(());
        }
        let found = self.kernel.table_structure(&self.isolation_table())?;
        if found.is_empty() || found != self.isolation.structure { self.set_zones(Vec::new()) } else { Ok(()) }
    }
}
