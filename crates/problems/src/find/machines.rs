//! Problems of single machines: heartbeats, disks, clocks, drivers and log forwarders.

use super::host::{LARGEST_PATHS, RESERVE_USED};
use crate::{
    ExpiredClient, Finding, Kind, Machine, Observations,
    finding::Object,
    text::{duration, plural, time},
};
use floe_model::{
    Nanos, Node, NodeStatus,
    consul::CONSUL_PROBLEM,
    host_network::NETWORK_PROBLEMS,
    ids::short,
    node::{DrainStatus, STORAGE_FAULT, SchedulingEligibility},
    problem::{ObjectType, Severity},
};
use floe_state::State;
use std::{cell::LazyCell, collections::BTreeMap};

/// How long a drained node may be down, as for a reboot.
const MAINTENANCE_GRACE: Nanos = Nanos::from_mins(15);
/// How long a removed machine may take to be powered off.
const REMOVAL_GRACE: Nanos = Nanos::from_mins(5);
/// How long a failing driver, device or log destination may take to recover.
const COMPONENT_GRACE: Nanos = Nanos::from_mins(5);
/// A disk is short of space from the first percentage, and until it is below the second.
const DISK_LOW_PERCENT: (f64, f64) = (90.0, 87.0);
/// How far a clock may differ from the median of all machines.
const MAX_CLOCK_SKEW: Nanos = Nanos::from_secs(2);

fn is_drained(node: &Node) -> bool {
    let was_drained = node.last_drain.as_ref().is_some_and(|drain| drain.status == DrainStatus::Complete);
    node.drain_strategy.is_some() || (was_drained && node.scheduling_eligibility == SchedulingEligibility::Ineligible)
}

/// Whether a node is unreachable or drained.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    node.status.is_unreachable() || is_drained(node)
}

pub(super) fn node_object(node: &Node) -> Object<'_> {
    Object { id: node.id.as_str(), ..Object::named(ObjectType::Node, &node.name) }
}

pub(super) fn check(state: &State, observed: &Observations) -> Vec<Finding> {
    let mut found = Vec::new();
    // A machine that was reset joins again under its name, with a new ID.
    let newest = LazyCell::new(|| newest_ready_nodes(state));
    for node in state.nodes().filter(|node| !state.is_agent_revoked(node.id.as_str())) {
        if node.status.is_unreachable() {
            let expiry = observed.expired_clients.get(node.id.as_str());
            let finding = || expiry.map_or_else(|| down(state, node), |client| expired(node_object(node), client));
            found.extend((*newest).get(node.name.as_str()).is_none_or(|created| *created <= node.create_index).then(finding));
        } else {
            let fault = node.attributes.get(STORAGE_FAULT).map(|fault| failing_disk(node_object(node), fault));
            found.extend(
                [fault.or_else(|| full_disk(node)), filling_disk(node), components(node), consul(node), outdated(node)]
                    .into_iter()
                    .flatten(),
            );
        }
    }
    // A node that was off for that long has usually been garbage-collected.
    for (id, client) in &observed.expired_clients {
        if state.node(&id.as_str().into()).is_none() && !state.is_agent_revoked(id) && !(*newest).contains_key(client.name.as_str()) {
            found.push(expired(Object { id, ..Object::named(ObjectType::Node, &client.name) }, client));
        }
    }
    found.extend(observed.revoked_callers.iter().filter(|(id, _)| state.is_agent_revoked(id)).map(|(id, name)| revoked(id, name)));
    // The median is the reference, so that a leader with a wrong clock is reported instead of all the others.
    let mut offsets: Vec<_> = observed.machines.values().map(|machine| machine.clock_offset).collect();
    offsets.sort();
    let middle = [offsets.len().saturating_sub(1) / 2, offsets.len() / 2].into_iter().filter_map(|at| offsets.get(at).copied());
    let reference = middle.min_by_key(|offset| offset.0.unsigned_abs()).unwrap_or_default();
    for (id, machine) in &observed.machines {
        let node = state.node(&id.as_str().into());
        let object = node.map_or(Object { id, ..Object::named(ObjectType::Server, &machine.name) }, |node| node_object(node));
        found.extend(machine.tags.get(STORAGE_FAULT).filter(|_| node.is_none()).map(|fault| failing_disk(object, fault)));
        let is_full = node.is_some_and(|node| !node.status_description.is_empty());
        let facts = node.map_or(&machine.tags, |node| &node.attributes);
        let low_disk = if is_full {
            None
        } else if facts.contains_key(RESERVE_USED) {
            Some(reserve_used(object))
        } else {
            low_disk(state, object, machine)
        };
        let low_disk = low_disk.map(|finding| finding.causes(facts.get(LARGEST_PATHS)));
        found.extend([low_disk, clock(object, machine, reference), forwarders(object, machine)].into_iter().flatten());
    }
    found
}

/// The create index of the newest ready node of each name.
fn newest_ready_nodes(state: &State) -> BTreeMap<&str, u64> {
    let mut newest = BTreeMap::new();
    for node in state.nodes().filter(|node| node.status == NodeStatus::Ready) {
        let created = newest.entry(node.name.as_str()).or_default();
        *created = node.create_index.max(*created);
    }
    newest
}

fn down(state: &State, node: &Node) -> Finding {
    let (severity, grace) = if is_drained(node) { (Severity::Warning, MAINTENANCE_GRACE) } else { (Severity::Critical, Nanos::ZERO) };
    let removal = match floe_scheduler::replacement_in(state, &node.node_pool) {
        Some(other) => format!("`floe node replace -with {other} {}` revokes it and restores its volumes", node.name),
        None => format!("add a node for floe node replace, or run `floe node revoke {}`", short(node.id.as_str())),
    };
    let next =
        format!("Check that the machine is up, that its agent runs, and that it can reach the servers. If it is gone for good, {removal}.");
    let finding = Finding::new(node_object(node), Kind::NodeDown, severity, &format!("Node {} is {}", node.name, node.status))
        .cause("The servers receive no heartbeats from it.")
        .causes(is_drained(node).then_some("It was drained before."));
    finding.next(&next, status_command(node)).grace(grace)
}

fn expired(object: Object<'_>, client: &ExpiredClient) -> Finding {
    let next = "On that machine, stop the agent, run floe operator reset -data-dir DIR, and join again. Its volumes keep their data.";
    Finding::new(object, Kind::NodeDown, Severity::Critical, &format!("Node {} is locked out", client.name))
        .cause(format!("Its certificate expired at {}, so the servers refuse it.", time(client.not_after)))
        .next(next, "")
}

fn revoked(id: &str, name: &str) -> Finding {
    let object = Object { id, ..Object::named(ObjectType::Node, name) };
    Finding::new(object, Kind::NodeRevoked, Severity::Warning, &format!("Revoked node {name} is still running"))
        .cause(format!("Its agent calls the servers as {}.", short(id)))
        .cause("Some of its tasks may run beside their replacements, and its volumes may have writes that restored copies lack.")
        .next("Power the machine off. To let it rejoin, stop its agent and run floe operator reset there.", "")
        .grace(REMOVAL_GRACE)
}

pub(super) fn status_command(node: &Node) -> String {
    format!("floe node status {}", short(node.id.as_str()))
}

fn failing_disk(object: Object<'_>, fault: &str) -> Finding {
    Finding::new(object, Kind::DiskFailing, Severity::Critical, &format!("The disk of {} hangs or fails", object.name))
        .cause(format!("Its agent reports that {fault}."))
        .cause("It gets no new work, and its tasks are left running. Those that write to that disk may hang.")
        .next(
            "Check the machine's storage and kernel log. If the disk does not recover, power the machine off, and run floe node replace.",
            "",
        )
}

fn full_disk(node: &Node) -> Option<Finding> {
    (!node.status_description.is_empty()).then(|| {
        Finding::new(node_object(node), Kind::DiskFull, Severity::Critical, &format!("The disk of {} is full or failing", node.name))
            .cause(&node.status_description)
            .causes(node.attributes.get(LARGEST_PATHS))
            .next("Free or repair that disk. The node gets no new allocations until then, and recovers by itself.", status_command(node))
    })
}

fn reserve_used(object: Object<'_>) -> Finding {
    Finding::new(object, Kind::DiskFull, Severity::Critical, &format!("The disk of {} is full", object.name))
        .cause("The server runs on its reserve, and stops when that is used up.")
        .next(
            "Stop what fills the disk, and free or add space. This command deletes finished allocations and unused images.",
            "floe system gc",
        )
}

fn filling_disk(node: &Node) -> Option<Finding> {
    let disks = node.attributes.get(floe_model::history::DISKS_FILLING)?;
    let finding = Finding::new(node_object(node), Kind::DiskFilling, Severity::Warning, &format!("A disk of {} is filling up", node.name));
    Some(finding.causes(disks.lines()).next("Find the volume or allocation that grows, or enlarge the disk.", status_command(node)))
}

fn components(node: &Node) -> Option<Finding> {
    let drivers = node.drivers.iter().filter(|(_, driver)| driver.detected && !driver.healthy);
    let devices = node.node_resources.devices.iter().flat_map(|group| &group.instances).filter(|device| !device.healthy);
    let network = node.attributes.get(NETWORK_PROBLEMS).into_iter().flat_map(|text| text.lines());
    let causes: Vec<_> = (drivers.map(|(name, driver)| format!("Driver {name}: {}", driver.health_description)))
        .chain(devices.map(|device| format!("Device {}: {}", device.id, device.health_description)))
        .chain(network.map(|line| format!("Network: {line}")))
        .collect();
    (!causes.is_empty()).then(|| {
        Finding::new(node_object(node), Kind::NodeUnhealthy, Severity::Warning, &format!("Node {} cannot run some tasks", node.name))
            .causes(causes)
            .next("Repair it on the node.", status_command(node))
            .grace(COMPONENT_GRACE)
    })
}

fn outdated(node: &Node) -> Option<Finding> {
    node.is_outdated().then(|| {
        let summary = format!("Node {} runs a floe that is too old for its servers", node.name);
        Finding::new(node_object(node), Kind::ClientOutdated, Severity::Warning, &summary)
            .cause("Its tasks keep running, but it gets no new allocations.")
            .next("Upgrade floe on it.", status_command(node))
    })
}

fn consul(node: &Node) -> Option<Finding> {
    let cause = node.attributes.get(CONSUL_PROBLEM)?;
    let summary = format!("Node {} cannot update its services in Consul", node.name);
    let finding = Finding::new(node_object(node), Kind::ConsulSyncFailed, Severity::Warning, &summary).cause(cause);
    Some(finding.next("Check that node's Consul agent, and that its token has service:write.", status_command(node)).grace(COMPONENT_GRACE))
}

fn low_disk(state: &State, object: Object<'_>, machine: &Machine) -> Option<Finding> {
    let limit = if object.open_problem(state, Kind::DiskLow).is_some() { DISK_LOW_PERCENT.1 } else { DISK_LOW_PERCENT.0 };
    let usages = machine.disks.iter().flat_map(|disk| [(disk, disk.used_percent, "space"), (disk, disk.inodes_used_percent, "inodes")]);
    let low = usages.filter(|(_, percent, _)| *percent >= limit);
    let causes: Vec<_> = low.map(|(disk, percent, resource)| format!("{} has used {percent:.0}% of its {resource}.", disk.path)).collect();
    (!causes.is_empty()).then(|| {
        Finding::new(object, Kind::DiskLow, Severity::Warning, &format!("Machine {} is short of disk space", object.name))
            .causes(causes)
            .next("Remove unused volumes and old NixOS generations, or enlarge the disk. Run doctor on that machine.", "floe doctor")
    })
}

fn clock(object: Object<'_>, machine: &Machine, reference: Nanos) -> Option<Finding> {
    let skew = machine.clock_offset.0.saturating_sub(reference.0);
    let (amount, direction) = (Nanos(skew.saturating_abs()), if skew > 0 { "ahead of" } else { "behind" });
    (amount > MAX_CLOCK_SKEW).then(|| {
        Finding::new(object, Kind::ClockSkew, Severity::Warning, &format!("The clock of {} is wrong", object.name))
            .cause(format!("It is {} {direction} the other machines. Certificates, tokens and schedules depend on it.", duration(amount)))
            .next("Enable NTP on that machine (services.timesyncd).", "timedatectl")
    })
}

fn forwarders(object: Object<'_>, machine: &Machine) -> Option<Finding> {
    let errors = &machine.forwarder_errors;
    (!errors.is_empty()).then(|| {
        let summary = format!("Node {} cannot deliver logs to {}", object.name, plural(errors.len(), "destination"));
        Finding::new(object, Kind::LogForwardingFailed, Severity::Warning, &summary)
            .causes(errors.iter().map(|(name, error)| format!("Forwarder {name}: {error}")))
            .next("Repair the destination before the log files rotate, or correct client.log_forward.", "journalctl -u floe")
            .grace(COMPONENT_GRACE)
    })
}
