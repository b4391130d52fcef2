//! Derives service registrations from allocations. Only an allocation that is running and desired to run registers its services.
//!
//! Clients therefore register nothing themselves, and a registration never outlives its allocation: the entry that stops an allocation also
//! removes its services, before the client learns of the stop.

mod hostnames;

use super::writer::{Writer, service_key};
use crate::succession::MAX_SUCCESSORS;
use crate::versions;
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, Job, Node, NodeId, NodeStatus, ServiceRegistration, TaskGroup, TaskState,
    alloc::{DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL, TaskPhase},
    endpoint::{endpoint, node_address, with_current_addresses},
    node::RPC_ADDRESS_ATTRIBUTE,
    service::{
        CheckStatus, PROVIDER_NATIVE, Routing, Service, connect::target_port, feed::ConnectNode, requirements::SERVICE_HEALTH, routes::Role,
    },
};
use std::{collections::BTreeMap, sync::Arc};

impl Writer<'_> {
    /// Re-registers routed services when the cluster version rises from `before` to [`DEFAULT_SERVICE_PORT`] or later, so that existing and
    /// new instances use the same service port.
    pub(super) fn upgrade_services(&mut self, before: u32) {
        if before >= versions::DEFAULT_SERVICE_PORT || self.state.cluster_version() < versions::DEFAULT_SERVICE_PORT {
            return;
        }
        let routed = self.state.services().filter(|service| service.routing.is_some());
        let allocs: BTreeMap<_, _> = routed.filter_map(|s| Some((s.alloc_id.clone(), self.state.alloc(&s.alloc_id)?.clone()))).collect();
        allocs.values().for_each(|alloc| self.sync_services(alloc));
    }

    /// Updates the ports and services of a node's allocations to the node's newly registered addresses.
    pub(super) fn update_alloc_addresses(&mut self, id: &NodeId) {
        let Some(node) = self.state.node(id).filter(|_| self.state.cluster_version() >= versions::DYNAMIC_SERVICES).cloned() else {
            return;
        };
        let live: Vec<_> = self.state.allocs_of_node(id).filter(|alloc| !alloc.client_status.is_terminal()).cloned().collect();
        for alloc in live {
            match with_current_addresses(&alloc, &node) {
                Some(moved) => self.put_alloc(moved),
                // Update the services anyway: one without a port label uses the node's own address. If the services were removed, the
                // client's next report registers them again.
                None if self.state.services_of_alloc(&alloc.id).next().is_some() => self.sync_services(&alloc),
                None => {}
            }
        }
    }

    /// A copy of the placement that uses its node's current addresses, which may be newer than the plan.
    pub(super) fn with_current_addresses(&self, placement: &Allocation) -> Allocation {
        let node = self.state.node(&placement.node_id).filter(|_| self.state.cluster_version() >= versions::DYNAMIC_SERVICES);
        node.and_then(|node| with_current_addresses(placement, node)).unwrap_or_else(|| placement.clone())
    }

    /// Reconciles an allocation's service registrations with its current state.
    pub(super) fn sync_services(&mut self, alloc: &Allocation) {
        let version = self.state.cluster_version();
        let should_run = alloc.desired_status == AllocDesiredStatus::Run || self.state.awaits_successor(alloc);
        let node = self.state.node(&alloc.node_id).filter(|_| should_run);
        let current: Vec<_> = self.state.services_of_alloc(&alloc.id).cloned().collect();
        let DesiredServices { by_id: mut registrations, lacks_values } =
            node.map(|node| desired(alloc, node, version, &current)).unwrap_or_default();
        // After an in-place update, keep the old registrations until the client reports the new interpolated values. Do not wait for an
        // older client, which never reports any.
        if lacks_values
            && version >= versions::DYNAMIC_SERVICES
            && (alloc.alloc_modify_index == self.index || !alloc.service_values.is_empty())
        {
            return;
        }
        self.order_primaries(alloc, &current, &mut registrations);
        for old in &current {
            if !registrations.contains_key(&old.id) {
                self.remove_service(&service_key(old));
            }
        }
        for (id, mut service) in registrations {
            if let Some(old) = current.iter().find(|o| o.id == id) {
                service.create_index = old.create_index;
                service.modify_index = old.modify_index;
                if service == **old {
                    continue;
                }
                // A renamed service keeps its ID, so the row under the old name must be removed.
                if service.service_name != old.service_name {
                    self.remove_service(&service_key(old));
                }
            }
            self.put_service(service);
        }
    }

    /// Notes since when the allocation is the primary of its services, so that the nodes follow the latest of two.
    fn order_primaries(
        &self,
        alloc: &Allocation,
        current: &[Arc<ServiceRegistration>],
        desired: &mut BTreeMap<String, ServiceRegistration>,
    ) {
        for service in desired.values_mut() {
            let Some(routing) = service.routing.as_mut().filter(|routing| routing.primary_since.is_some()) else { continue };
            if self.state.is_deposed(alloc) {
                service.status = Some(CheckStatus::Critical);
            }
            let earlier = current.iter().find(|old| old.id == service.id).and_then(|old| old.routing.as_ref()?.primary_since);
            routing.primary_since = (service.status == Some(CheckStatus::Passing)).then(|| earlier.unwrap_or(self.index));
        }
    }

    /// Reconciles the services of the stopped predecessors that may have kept running while waiting for this allocation.
    pub(super) fn sync_predecessor_services(&mut self, alloc: &Allocation) {
        let mut previous = alloc.previous_allocation.clone();
        for _ in 0..MAX_SUCCESSORS {
            let Some(old) = self.state.alloc(&previous).filter(|old| old.desired_status == AllocDesiredStatus::Stop).cloned() else {
                return;
            };
            if old.client_status == AllocClientStatus::Running {
                self.sync_services(&old);
            }
            previous = old.previous_allocation.clone();
        }
    }

    pub(super) fn remove_services(&mut self, id: &AllocId) {
        let keys: Vec<_> = self.state.services_of_alloc(id).map(|s| service_key(s)).collect();
        for key in &keys {
            self.remove_service(key);
        }
    }

    pub(super) fn remove_services_of_node(&mut self, id: &NodeId) {
        let allocs: Vec<AllocId> = self.state.allocs_of_node(id).map(|a| a.id.clone()).collect();
        for alloc in &allocs {
            self.remove_services(alloc);
        }
    }
}

#[derive(Default)]
struct DesiredServices {
    by_id: BTreeMap<String, ServiceRegistration>,
    /// Whether a service field needs an interpolated value that the client has not reported yet.
    lacks_values: bool,
}

/// The desired registrations of an allocation that should be running.
fn desired(alloc: &Allocation, node: &Node, version: u32, current: &[Arc<ServiceRegistration>]) -> DesiredServices {
    let mut desired = DesiredServices::default();
    let runs = alloc.client_status == AllocClientStatus::Running;
    let Some(job) = alloc.job.as_deref().filter(|_| runs && !matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)) else {
        return desired;
    };
    let Some(group) = job.group(&alloc.task_group) else { return desired };
    if group.services.is_empty() && group.tasks.iter().all(|task| task.services.is_empty()) {
        return desired;
    }
    let states = alloc.task_states.unpack();
    let mut add = |task: &str, owner: &str, service: &Service| {
        let mut service = service.for_alloc(alloc);
        service.interpolate(|field| {
            let value = alloc.service_values.get(task).and_then(|values| values.get(field));
            desired.lacks_values |= value.is_none();
            value.map_or(field, String::as_str).to_owned()
        });
        if !floe_model::service_name::may_register(&service.name, version) {
            return;
        }
        let Some(mut registration) = registration(alloc, node, job, group, owner, &service) else { return };
        if version >= versions::DYNAMIC_SERVICES {
            let previous = current.iter().find(|old| old.id == registration.id).map(|old| old.health());
            // An older client reports no checks, so its services count as passing.
            let is_reported = node.attributes.contains_key(SERVICE_HEALTH);
            let status = if is_reported { service.status(owner, &alloc.checks, previous) } else { CheckStatus::Passing };
            let route = if version >= versions::DEFAULT_SERVICE_PORT { Routing::of } else { Routing::of_version_13 };
            // `order_primaries` puts in the index.
            let primary_since = service.follows_primary().then_some(0);
            registration.routing = route(alloc, node, group, &service).map(|routing| Box::new(Routing { primary_since, ..routing }));
            registration.connect = service.connect.as_ref().map(|_| {
                let address = node.attributes.get(RPC_ADDRESS_ATTRIBUTE).cloned().unwrap_or_default();
                Box::new(ConnectNode { id: node.id.clone(), address, port: target_port(alloc, &service.name).unwrap_or(0) })
            });
            let role = if alloc.is_canary() { Role::Canary } else { Role::Regular };
            (registration.hostnames, registration.exposure) = service.exposure(role, job.job_modify_index);
            registration = with_details(registration, node, service, status);
        } else if service.provider != PROVIDER_NATIVE {
            return;
        }
        desired.by_id.insert(registration.id.clone(), registration);
    };
    let is_restarting = |state: &TaskState| {
        version >= versions::DYNAMIC_SERVICES && state.pending_restart().is_some_and(|event| event.details.contains_key(DEREGISTERS_DETAIL))
    };
    let mut restarts = states.values().filter_map(TaskState::pending_restart);
    let is_group_restarting =
        version >= versions::DYNAMIC_SERVICES && restarts.any(|event| event.details.contains_key(GROUP_RESTART_DETAIL));
    for service in
        group.services.iter().filter(|_| !is_group_restarting && (version < versions::TASK_ORDERING || is_serving(&states, group)))
    {
        add("", &format!("group-{}", group.name), service);
    }
    for task in &group.tasks {
        if states.get(&task.name).is_some_and(|s| s.state == TaskPhase::Running && !is_restarting(s)) {
            for service in &task.services {
                add(&task.name, &task.name, service);
            }
        }
    }
    desired
}

/// Whether the group's services should be registered: a main task is running or restarting, and no task has failed or ended the group as
/// its leader. False while prestart tasks run, and while the siblings of a failed task, sidecars and poststop tasks finish.
fn is_serving(task_states: &BTreeMap<String, TaskState>, group: &TaskGroup) -> bool {
    let states = || group.tasks.iter().filter_map(|t| Some((t, task_states.get(&t.name)?)));
    let is_ending = states().any(|(t, s)| s.state == TaskPhase::Dead && (s.failed || t.leader));
    let is_active = |s: &TaskState| s.state == TaskPhase::Running || (s.state == TaskPhase::Pending && !s.started_at.is_never());
    !is_ending && states().any(|(t, s)| t.lifecycle.is_none() && is_active(s))
}

fn registration(
    alloc: &Allocation,
    node: &Node,
    job: &Job,
    group: &TaskGroup,
    owner: &str,
    service: &Service,
) -> Option<ServiceRegistration> {
    let (address, port) = endpoint(alloc, node, group, service);
    if address.is_empty() && service.address_mode == "alloc_ipv6" {
        return None;
    }
    Some(ServiceRegistration {
        id: format!("_nomad-task-{}-{owner}-{}-{}", alloc.id, service.name, service.port_label),
        service_name: service.name.clone(),
        namespace: job.namespace.clone(),
        node_id: alloc.node_id.clone(),
        datacenter: node.datacenter.clone(),
        job_id: job.id.clone(),
        alloc_id: alloc.id.clone(),
        tags: service.tags.clone(),
        address,
        port,
        ..ServiceRegistration::default()
    })
}

/// Adds the registration fields that were introduced with [`DYNAMIC_SERVICES`].
fn with_details(registration: ServiceRegistration, node: &Node, service: Service, status: CheckStatus) -> ServiceRegistration {
    let Service { meta, tagged_addresses, weights, provider, .. } = service;
    let (node_name, node_address) = (node.name.clone(), node_address(node));
    ServiceRegistration { status: Some(status), meta, tagged_addresses, weights, provider, node_name, node_address, ..registration }
}
