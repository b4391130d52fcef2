//! Keeps the node's packet filter in step with the cluster's policy and with the node's allocations.

use crate::host::Host;
use floe_catalog::{
    Catalog,
    filter::{Local, Member, has_zones, plan},
};
use floe_model::{
    AllocId, Allocation, Node,
    container_network::is_isolated,
    disconnect::group_of,
    network_policy::{NamespaceKind, Party, Policy, ports_of},
    scratch::ScratchSetup,
};
use floe_network::{Attachment, FilterGaps};
use floe_node::paths::{fetcher_id, shim_id};
use floe_runtime::Cgroup;
use parking_lot::Mutex;
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

/// How long a new allocation waits until the node has heard of its namespace. The two streams are usually milliseconds apart.
const POLICY_TIMEOUT: Duration = Duration::from_secs(60);
const NO_UNIFIED_HIERARCHY: &str = "the host has no cgroup v2 hierarchy; mount one at /sys/fs/cgroup/unified";

/// The node's filter. An allocation is in it before its first process starts.
pub(crate) struct PacketFilter {
    pub(super) host: Arc<Host>,
    local: Local,
    catalog: watch::Receiver<Catalog>,
    members: Mutex<Members>,
    written: tokio::sync::Mutex<Written>,
    /// Why some connections are not filtered.
    problem: Mutex<Option<String>>,
    has_left: Notify,
}

#[derive(Default)]
struct Members {
    all: BTreeMap<AllocId, Member>,
    allocs: BTreeMap<AllocId, Arc<Allocation>>,
    /// Counts the changes that the kernel must learn of.
    revision: u64,
    /// The node as it was when the ports were derived.
    node: Arc<Node>,
    /// Whether the kernel's filter tells tasks apart, or is about to.
    has_zones: bool,
    lacks_unified_hierarchy: bool,
}

#[derive(Default)]
struct Written {
    inputs: Option<(u64, Policy)>,
    gaps: FilterGaps,
}

impl PacketFilter {
    /// Replaces the previous agent's filter with one that has all `resumed` allocations, so that none of them is unknown for a moment.
    pub(crate) async fn restore(
        host: Arc<Host>,
        catalog: watch::Receiver<Catalog>,
        resumed: Vec<(&Allocation, Option<&Attachment>)>,
    ) -> Arc<Self> {
        let (network, ports) = (&host.config.network, &host.config.host_networks);
        let local = Local {
            id: host.node().id.clone(),
            broadcast: network.subnet.broadcast(),
            isolates_namespaces: network.isolate,
            publishes_all_ports: ports.binds_wildcard && ports.is_wildcard_explicit,
        };
        let (members, written, problem, has_left) = Default::default();
        let filter = Self { host, local, catalog, members, written, problem, has_left };
        for (alloc, attachment) in resumed {
            let Some(group) = group_of(alloc) else { continue };
            let in_host_network = group.tasks.iter().filter(|task| !is_isolated(group, task)).map(|task| shim_id(&alloc.id, &task.name));
            let fetchers = group.tasks.iter().filter(|task| !task.artifacts.is_empty()).map(|task| fetcher_id(&alloc.id, &task.name));
            filter.change(alloc, |member| {
                member.addresses = filter.addresses(attachment);
                member.cgroups.extend(in_host_network.chain(fetchers).map(|name| (name, None)));
            });
        }
        filter.write_or_report().await;
        Arc::new(filter)
    }

    /// Adds an allocation that has got its network.
    pub(crate) async fn add(&self, alloc: &Allocation, attachment: Option<&Attachment>) -> Result<(), String> {
        let party = self.change(alloc, |member| member.addresses = self.addresses(attachment));
        let gap = self.write().await.map(|gaps| gaps.bridge.filter(|_| attachment.is_some_and(|own| own.link.is_some())));
        self.check(party.is_guarded(), gap)
    }

    /// Adds a process of the allocation that is about to start in the node's network, in the cgroup `name`. Blocks.
    pub(crate) fn add_cgroup(&self, alloc: &Allocation, name: &str) -> Result<(), String> {
        tokio::runtime::Handle::current().block_on(async {
            self.wait_for_policy(alloc).await?;
            let party = self.change(alloc, |member| _ = member.cgroups.insert(name.to_owned(), None));
            if self.needs_zones() {
                let id = self.identify(name)?;
                self.change(alloc, |member| _ = member.cgroups.insert(name.to_owned(), id));
            }
            let checked = self.check(party.kind == NamespaceKind::Stage, self.write().await.map(|gaps| gaps.cgroups));
            checked.inspect_err(|_| self.cgroup(name).iter().for_each(Cgroup::remove_if_empty))
        })
    }

    /// Removes an allocation whose tasks have ended, before its address is freed.
    pub(crate) fn remove(&self, alloc: &AllocId) {
        let mut members = self.members.lock();
        members.allocs.remove(alloc);
        if members.all.remove(alloc).is_some() {
            members.revision += 1;
            self.has_left.notify_one();
        }
    }

    /// Waits until the node knows whether the allocation's namespace is closed.
    pub(crate) async fn wait_for_policy(&self, alloc: &Allocation) -> Result<(), String> {
        let knows = |catalog: &Catalog| {
            catalog.version().is_some() && (!catalog.policy().is_enforced || catalog.policy().kind_of(&alloc.namespace).is_some())
        };
        // A task must be able to restart without the servers.
        let is_member = self.members.lock().all.contains_key(&alloc.id);
        let mut catalog = self.catalog.clone();
        match is_member || tokio::time::timeout(POLICY_TIMEOUT, catalog.wait_for(knows)).await.is_ok_and(|known| known.is_ok()) {
            true => Ok(()),
            false => Err(format!("the servers have not told this node who may call namespace {:?}", alloc.namespace)),
        }
    }

    /// Follows the policy and the node's addresses.
    pub(crate) async fn follow(self: Arc<Self>) {
        let (mut catalog, mut node) = (self.catalog.clone(), self.host.node.subscribe());
        loop {
            self.write_or_report().await;
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                _ = node.changed() => {}
                () = self.has_left.notified() => {}
            }
        }
    }

    /// Why some connections are not filtered. Retries a failed write.
    pub(super) async fn problem(&self) -> Option<String> {
        if self.problem.lock().is_some() {
            self.write_or_report().await;
        }
        self.problem.lock().clone()
    }

    pub(super) fn is_enforced(&self) -> bool {
        self.catalog.borrow().policy().is_enforced
    }

    /// Whether public sources are refused at the ports that jobs have not published.
    pub(super) fn has_private_ports(&self) -> bool {
        self.is_enforced() && !self.local.publishes_all_ports
    }

    /// A task that needs the filter does not start without it. For the others, it is the node's problem.
    fn check(&self, is_needed: bool, gap: Result<Option<String>, String>) -> Result<(), String> {
        match gap.unwrap_or_else(Some).filter(|_| is_needed && self.is_enforced()) {
            Some(reason) => Err(format!("this node cannot keep the app's connections apart from others: {reason}")),
            None => Ok(()),
        }
    }

    fn addresses(&self, attachment: Option<&Attachment>) -> Vec<std::net::IpAddr> {
        attachment.and_then(|own| own.link.as_ref()).map(|link| self.host.config.network.addresses_of(link.address)).unwrap_or_default()
    }

    /// Changes the allocation's member, which it creates if necessary.
    fn change(&self, alloc: &Allocation, change: impl FnOnce(&mut Member)) -> Party {
        let kind = self.catalog.borrow().policy().kind_of(&alloc.namespace).unwrap_or_default();
        let Members { all, allocs, revision, has_zones, .. } = &mut *self.members.lock();
        let member = all.entry(alloc.id.clone()).or_insert_with(|| {
            allocs.insert(alloc.id.clone(), Arc::new(alloc.clone()));
            let party = group_of(alloc).map(|group| Party::of(&alloc.namespace, kind, group)).unwrap_or_default();
            // The store of the archives, from which a stage is filled, may be one of the cluster's apps.
            let reads_archive = ScratchSetup::of(alloc).is_some_and(|setup| setup.archive.is_some());
            Member {
                party,
                is_trusted: reads_archive || (kind != NamespaceKind::Stage && self.runs_ingress(alloc)),
                ports: ports_of(alloc, &self.host.node()),
                ..Member::default()
            }
        });
        change(member);
        if *has_zones || member.party.is_guarded() || member.ports.iter().any(|port| port.is_private) {
            *revision += 1;
        }
        member.party.clone()
    }

    /// Caddy runs as a job by writing the host volume that is its directory.
    fn runs_ingress(&self, alloc: &Allocation) -> bool {
        let config = &self.host.config;
        let written = group_of(alloc).into_iter().flat_map(|group| group.volumes.values()).filter(|volume| !volume.read_only);
        let mut paths = written.filter_map(|volume| config.host_volumes.get(&volume.source)).map(|volume| Path::new(&volume.path));
        config.ingress.as_ref().is_some_and(|ingress| paths.any(|path| path == ingress.directory))
    }

    fn needs_zones(&self) -> bool {
        has_zones(self.catalog.borrow().policy(), &self.local, &self.members.lock().all)
    }

    fn cgroup(&self, name: &str) -> Result<Cgroup, String> {
        Cgroup::new(Path::new(&self.host.config.cgroup_parent).join(name)).map_err(|error| floe_errors::chain(&error))
    }

    fn identify(&self, name: &str) -> Result<Option<u64>, String> {
        let id = self.cgroup(name)?.unified_id().map_err(|error| floe_errors::chain(&error))?;
        self.members.lock().lacks_unified_hierarchy = id.is_none();
        Ok(id)
    }

    /// Finds the cgroups of the processes that started before the cluster had a closed namespace, or under the previous agent.
    fn identify_running(&self) -> Result<(), String> {
        let unknown = |(alloc, member): (&AllocId, &Member)| {
            Vec::from_iter(member.cgroups.iter().filter(|(_, id)| id.is_none()).map(|(name, _)| (alloc.clone(), name.clone())))
        };
        let unknown: Vec<_> = self.members.lock().all.iter().flat_map(unknown).collect();
        for (alloc, name) in unknown {
            if !self.cgroup(&name)?.processes().is_empty() {
                let id = self.identify(&name)?;
                let mut members = self.members.lock();
                members.all.get_mut(&alloc).and_then(|member| member.cgroups.get_mut(&name)).into_iter().for_each(|own| *own = own.or(id));
            }
        }
        Ok(())
    }

    async fn write_or_report(&self) {
        if let Err(error) = self.write().await {
            tracing::debug!(error, "failed to write the packet filter; retrying");
        }
    }

    /// Brings the kernel up to date. Concurrent callers share one write.
    async fn write(&self) -> Result<FilterGaps, String> {
        let network = self.host.network.as_ref().ok_or("it has no bridge network")?;
        let mut written = self.written.lock().await;
        let policy = self.catalog.borrow().policy().clone();
        let revision = self.refresh(&policy);
        if written.inputs.as_ref().is_some_and(|inputs| inputs.0 == revision && inputs.1 == policy) {
            return Ok(written.gaps.clone());
        }
        let identified = if self.members.lock().has_zones { self.identify_running() } else { Ok(()) };
        let filter = plan(&policy, &self.local, &self.members.lock().all);
        let result = network.set_filter(filter).await.map_err(|error| floe_errors::chain(&error));
        let result = result.and_then(|gaps| identified.map(|()| self.with_own_gaps(gaps)));
        let reason = result.as_ref().map_or_else(Some, |gaps| gaps.bridge.as_ref().or(gaps.cgroups.as_ref()));
        *self.problem.lock() = reason.map(|reason| format!("some connections of tasks are not filtered: {reason}"));
        *written = Written { inputs: result.is_ok().then_some((revision, policy)), gaps: result.clone().unwrap_or_default() };
        result
    }

    /// A node that cannot tell cgroups apart has a gap only while a task runs in its network.
    fn with_own_gaps(&self, gaps: FilterGaps) -> FilterGaps {
        let members = self.members.lock();
        let cgroups = gaps.cgroups.or_else(|| members.lacks_unified_hierarchy.then(|| NO_UNIFIED_HIERARCHY.to_owned()));
        FilterGaps { cgroups: cgroups.filter(|_| members.all.values().any(|member| !member.cgroups.is_empty())), ..gaps }
    }

    /// Updates what the members derive from the policy and the node, and returns their revision.
    fn refresh(&self, policy: &Policy) -> u64 {
        let (node, members) = (self.host.node(), &mut *self.members.lock());
        let has_moved = !Arc::ptr_eq(&members.node, &node) && floe_model::host_network::changed(&members.node, &node);
        for (id, member) in &mut members.all {
            // The tasks of a stage stay confined if its namespace is deleted before they have ended.
            member.party.kind = policy.kind_of(&member.party.namespace).unwrap_or(member.party.kind);
            if let Some(alloc) = members.allocs.get(id).filter(|_| has_moved) {
                member.ports = ports_of(alloc, &node);
            }
        }
        (members.node, members.has_zones) = (node, has_zones(policy, &self.local, &members.all));
        members.revision += u64::from(has_moved);
        members.revision
    }
}
