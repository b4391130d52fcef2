//! Keeps the table that filters connections equal to the client's [`Filter`]. Bridged packets pass the IP forward hook for it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::path::Path;

use floe_model::network_policy::{Filter, Party, Target};

use crate::actor::NetworkActor;
use crate::error::KernelError;
use crate::nft::filter::{self, Entry, OUTSIDE, SEEN, Shape};
use crate::nft::{Listing, Ruleset, TableFamily};
use crate::rtnl;
use crate::subnet::Subnet;

/// Why the filter misses some connections between tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterGaps {
    /// It does not see those within the bridge.
    pub bridge: Option<String>,
    /// It cannot tell tasks in the node's network from the host.
    pub cgroups: Option<String>,
}

/// The caller of a connection, unless that is outside the cluster, and its destination.
pub type Attempt = (Option<Party>, Target);

/// The desired filter, and what was last written.
#[derive(Default)]
pub(crate) struct FilterState {
    desired: Option<Filter>,
    /// `None` if the table must be replaced.
    shape: Option<Shape>,
    numbers: BTreeMap<Party, u32>,
    /// Numbers are not reused, because the kernel's records of a deleted zone last for a while.
    last_number: u32,
    /// The zones, and those that were deleted since the records were last read. A cron's run may end before that.
    parties: BTreeMap<u32, Party>,
    entries: BTreeSet<Entry>,
    /// The chains and rules as the kernel listed them; `None` if zones have changed since.
    structure: Option<Vec<Vec<u8>>>,
    gaps: FilterGaps,
}

impl NetworkActor {
    /// 0.5.0 has a table of this name too, and so removes this one after a rollback.
    pub(crate) fn filter_table(&self) -> String {
        format!("{}-isolation", self.config.table)
    }

    /// A previous agent's table stays until the first call.
    pub(crate) fn set_filter(&mut self, filter: Filter) -> Result<FilterGaps, KernelError> {
        self.filter.desired = Some(filter);
        self.write_filter().map(|()| self.filter.gaps.clone())
    }

    /// Writes the table again if a write failed, or if another program changed or deleted it.
    pub(crate) fn repair_filter(&mut self, may_have_changed: bool) -> Result<(), KernelError> {
        if may_have_changed && self.filter.shape.is_some() {
            let found = self.kernel.table_structure(&self.filter_table())?;
            if found.is_empty() || self.filter.structure.as_ref().is_some_and(|written| *written != found) {
                self.filter.shape = None;
            }
            self.filter.structure = Some(found);
        }
        if self.filter.shape.is_none() { self.write_filter() } else { Ok(()) }
    }

    /// A new bridge lacks the filter's setting.
    pub(crate) fn reset_filter(&mut self) -> Result<(), KernelError> {
        self.filter.shape = None;
        self.write_filter()
    }

    /// The connections that were refused in the last seconds. Those of callers outside the cluster have no party.
    pub(crate) fn refused_connections(&mut self) -> Result<Vec<Attempt>, KernelError> {
        let (table, mut seen) = (self.filter_table(), Vec::new());
        let is_recording = self.filter.shape.is_some_and(|shape| shape.has_zones || !shape.is_enforced);
        for family in [TableFamily::Ip, TableFamily::Ip6].into_iter().take(self.filtered_subnets().len()).filter(|_| is_recording) {
            seen.extend(
                self.kernel.list(family, Listing::Elements { table: &table, set: SEEN })?.iter().flat_map(|body| filter::parse_seen(body)),
            );
        }
        let present = self.filter.numbers.iter().map(|(party, number)| (*number, party.clone())).collect();
        let parties = std::mem::replace(&mut self.filter.parties, present);
        let known = seen.into_iter().filter(|(number, _)| *number == OUTSIDE || parties.contains_key(number));
        Ok(known.map(|(number, target)| (parties.get(&number).cloned(), target)).collect())
    }

    /// One subnet for each family. Tasks in the node's network and link-local addresses use IPv6 even if the bridge has no subnet of it.
    fn filtered_subnets(&self) -> Vec<Subnet<std::net::IpAddr>> {
        let ipv6 = Path::new("/proc/sys/net/ipv6").exists().then(|| Subnet::new(Ipv6Addr::UNSPECIFIED, 0).to_any_family());
        [self.config.subnet.to_any_family()].into_iter().chain(ipv6).collect()
    }

    fn write_filter(&mut self) -> Result<(), KernelError> {
        let Some(desired) = self.filter.desired.take() else { return Ok(()) };
        let (is_enforced, has_zones, isolates) = (desired.is_enforced, desired.zones.is_some(), self.config.isolate);
        let shape = Shape { is_enforced, has_zones, has_cgroups: self.filter.gaps.cgroups.is_none(), isolates };
        // An update fails if a firewall reload has deleted the table since the last check.
        let is_updated = self.filter.shape == Some(shape) && self.commit_filter(&desired, shape, Vec::new()).is_ok();
        let written = if is_updated { Ok(()) } else { self.replace_filter(&desired, shape) };
        self.filter.desired = Some(desired);
        written
    }

    fn replace_filter(&mut self, desired: &Filter, shape: Shape) -> Result<(), KernelError> {
        let bridge = if shape.has_zones { self.filter_bridged_packets().err() } else { None };
        self.filter.gaps = FilterGaps { bridge: bridge.map(|error| floe_errors::chain(&error)), cgroups: None };
        let attempt = |actor: &mut Self, has_cgroups: bool| {
            (actor.filter.shape, actor.filter.numbers, actor.filter.entries) = Default::default();
            let (shape, table) = (Shape { has_cgroups, ..shape }, actor.filter_table());
            let create = |subnet| filter::create(Ruleset { table: &table, bridge: &actor.config.bridge, subnet }, shape);
            let requests = actor.filtered_subnets().into_iter().flat_map(create).collect();
            actor.commit_filter(desired, shape, requests)
        };
        if let Err(error) = attempt(self, true) {
            attempt(self, false)?;
            self.filter.gaps.cgroups = Some(floe_errors::chain(&error));
        }
        self.filter.structure = Some(self.kernel.table_structure(&self.filter_table())?);
        Ok(())
    }

    /// Sends `requests` and the changes of zones and sets, in one transaction.
    fn commit_filter(&mut self, desired: &Filter, shape: Shape, mut requests: Vec<crate::netlink::Request>) -> Result<(), KernelError> {
        let (mut numbers, mut new_zones) = (BTreeMap::new(), Vec::new());
        for (party, zone) in desired.zones.iter().flatten() {
            let number = self.filter.numbers.remove(party).unwrap_or_else(|| {
                self.filter.last_number += 1;
                self.filter.parties.insert(self.filter.last_number, party.clone());
                new_zones.push((self.filter.last_number, zone.reach));
                self.filter.last_number
            });
            numbers.insert(party.clone(), number);
        }
        let (entries, name) = (filter::entries(desired, &numbers), self.filter_table());
        let deleted: Vec<Entry> = self.filter.entries.difference(&entries).copied().collect();
        let added: Vec<Entry> = entries.difference(&self.filter.entries).copied().collect();
        let old_zones = std::mem::replace(&mut self.filter.numbers, numbers);
        for subnet in self.filtered_subnets() {
            let table = Ruleset { table: &name, bridge: &self.config.bridge, subnet };
            requests.extend(filter::change(subnet.family(), &name, &deleted, false));
            requests.extend(old_zones.values().map(|number| filter::delete_zone(table, *number)));
            requests.extend(new_zones.iter().flat_map(|(number, reach)| filter::add_zone(table, shape, *number, *reach)));
            requests.extend(filter::change(subnet.family(), &name, &added, true));
        }
        if !old_zones.is_empty() || !new_zones.is_empty() {
            self.filter.structure = None;
        }
        (self.filter.entries, self.filter.shape) = (entries, None);
        self.kernel.netfilter.transaction(&requests)?;
        self.filter.shape = Some(shape);
        Ok(())
    }

    /// Without the module br_netfilter, the rules would load but never see a packet between two tasks. The kernel does not load it by itself.
    fn filter_bridged_packets(&mut self) -> Result<(), KernelError> {
        const SETTINGS: &str = "/proc/sys/net/bridge";
        if !Path::new(SETTINGS).exists() {
            let loaded = std::process::Command::new("modprobe").arg("br_netfilter").output();
            tracing::info!(?loaded, "ran modprobe br_netfilter");
        }
        std::fs::metadata(SETTINGS).map_err(|source| KernelError::MissingFeature {
            operation: "filter the traffic within the bridge".to_owned(),
            feature: "CONFIG_BRIDGE_NETFILTER (module br_netfilter)",
            source,
        })?;
        self.kernel.route.call(&[rtnl::enable_bridge_netfilter(&self.config.bridge)])
    }
}
