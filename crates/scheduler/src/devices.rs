//! Matches device requests to a node's device groups and assigns instances.
//!
//! Each request is served from one device group. More specific requests are served first. Among the matching groups the best affinity score
//! wins, and the first one breaks ties. There is no backtracking: overlapping requests may fail where another order would have succeeded.

use crate::feasible::condition::Condition;
use floe_model::{
    Node, TaskGroup,
    device::DeviceName,
    node::{Attribute, NodeDeviceResource},
    resources::{AllocatedDeviceResource, RequestedDevice},
};
use floe_state::fit::{Usage, empty_assignment};

/// The constraint target for a device group's instance IDs.
const IDS_TARGET: &str = "${device.ids}";

/// The device requests of a group's tasks, in the order in which they are served.
#[derive(Debug, Default)]
pub(crate) struct DeviceRequests<'a> {
    requests: Vec<DeviceRequest<'a>>,
}

#[derive(Debug)]
struct DeviceRequest<'a> {
    task: &'a str,
    raw_name: &'a str,
    name: Option<DeviceName<'a>>,
    count: usize,
    constraints: Vec<Condition<'a>>,
    affinities: Vec<(Condition<'a>, f64)>,
}

/// The assigned devices and their affinity score.
#[derive(Debug, Default)]
pub(crate) struct DeviceAssignment<'a> {
    /// Task name and device.
    pub(crate) devices: Vec<(&'a str, AllocatedDeviceResource)>,
    /// The affinity score, from -1 to 1; `None` if the weights of the matching affinities sum to zero.
    pub(crate) affinity: Option<f64>,
}

impl<'a> DeviceRequests<'a> {
    pub(crate) fn new(group: &'a TaskGroup) -> Self {
        let task_requests = |task: &'a floe_model::Task| {
            let devices = task.resources.iter().flat_map(|r| &r.devices);
            devices.map(|d| DeviceRequest::new(&task.name, d))
        };
        let mut requests: Vec<DeviceRequest<'a>> = group.tasks.iter().flat_map(task_requests).collect();
        requests.sort_by_key(|request| {
            std::cmp::Reverse((request.name.map_or(0, |n| n.specificity()), request.constraints.len(), request.count))
        });
        Self { requests }
    }

    /// Whether any request has affinities.
    pub(crate) fn has_affinities(&self) -> bool {
        self.requests.iter().any(|a| !a.affinities.is_empty())
    }

    /// Why the node could not provide the devices even if all were free; `None` if it could.
    pub(crate) fn filter_reason(&self, node: &Node) -> Option<String> {
        self.requests.iter().find_map(|request| request.filter_reason(node))
    }

    /// Picks free device instances on `node`.
    ///
    /// # Errors
    /// Names the request that cannot be satisfied.
    pub(crate) fn assign(&self, node: &Node, usage: &Usage) -> Result<DeviceAssignment<'a>, String> {
        let mut assigned = DeviceAssignment::default();
        let (mut total_score, mut total_weight) = (0.0, 0.0);
        for request in &self.requests {
            let best = request
                .matching_groups(node)
                .filter_map(|group| Some((group, request.free_instances(group, usage, &assigned.devices)?, request.affinity_score(group))))
                // The first group wins ties.
                .reduce(|best, next| if next.2 > best.2 { next } else { best });
            let Some((group, ids, score)) = best else { return Err(format!("device {}", request.raw_name)) };
            total_score += score;
            total_weight += request.affinities.iter().map(|(_, w)| w.abs()).sum::<f64>();
            let device_ids = ids.into_iter().map(str::to_owned).collect();
            assigned.devices.push((request.task, AllocatedDeviceResource { device_ids, ..empty_assignment(group) }));
        }
        assigned.affinity = (total_score != 0.0).then(|| total_score / total_weight);
        Ok(assigned)
    }
}

impl<'a> DeviceRequest<'a> {
    fn new(task: &'a str, device: &'a RequestedDevice) -> Self {
        let RequestedDevice { name, count, constraints, affinities } = device;
        Self {
            task,
            raw_name: name,
            name: DeviceName::parse(name),
            count: usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX),
            constraints: constraints.iter().filter_map(Condition::from_constraint).collect(),
            affinities: affinities.iter().map(|a| (Condition::from_affinity(a), f64::from(a.weight.unwrap_or_default()))).collect(),
        }
    }

    /// The device groups that match the request, whether or not they are in use.
    fn matching_groups<'n>(&self, node: &'n Node) -> impl Iterator<Item = &'n NodeDeviceResource> {
        let named = node.node_resources.devices.iter().filter(|g| self.name.is_some_and(|name| name.matches(g)));
        named.filter(|g| self.constraints.iter().all(|c| c.holds_with(|target| resolve(target, g, None))))
    }

    fn filter_reason(&self, node: &Node) -> Option<String> {
        let healthy_count =
            |group: &NodeDeviceResource| group.instances.iter().filter(|i| i.healthy && self.allows_instance(group, &i.id)).count();
        if self.matching_groups(node).any(|group| healthy_count(group) >= self.count) {
            return None;
        }
        Some(match self.count {
            1 => format!("missing device {:?}", self.raw_name),
            n => format!("missing {n} of device {:?}", self.raw_name),
        })
    }

    /// The requested number of healthy, free instances; `None` if there are too few.
    fn free_instances<'n>(
        &self,
        group: &'n NodeDeviceResource,
        usage: &Usage,
        assigned: &[(&str, AllocatedDeviceResource)],
    ) -> Option<Vec<&'n str>> {
        let is_same_type = |d: &AllocatedDeviceResource| (&d.vendor, &d.device_type) == (&group.vendor, &group.device_type);
        let is_assigned = |id: &String| assigned.iter().any(|(_, d)| is_same_type(d) && d.device_ids.contains(id));
        let free_instances = group
            .instances
            .iter()
            .filter(|i| i.healthy && self.allows_instance(group, &i.id) && !usage.holds_device(group, &i.id) && !is_assigned(&i.id));
        let ids: Vec<&str> = free_instances.map(|i| i.id.as_str()).take(self.count).collect();
        (ids.len() == self.count).then_some(ids)
    }

    /// Whether the constraints on IDs allow this instance.
    fn allows_instance(&self, group: &NodeDeviceResource, id: &str) -> bool {
        let id_constraints = self.constraints.iter().filter(|c| c.references(IDS_TARGET));
        id_constraints.into_iter().all(|c| c.allows_instance(IDS_TARGET, |target| resolve(target, group, Some(id))))
    }

    fn affinity_score(&self, group: &NodeDeviceResource) -> f64 {
        let matching = self.affinities.iter().filter(|(c, _)| c.holds_with(|target| resolve(target, group, None)));
        matching.map(|(_, weight)| weight).sum()
    }
}

/// Resolves a constraint target against a device group, or one of its instances.
fn resolve(target: &str, group: &NodeDeviceResource, id: Option<&str>) -> Option<String> {
    let Some(name) = target.strip_prefix("${device.").and_then(|t| t.strip_suffix('}')) else {
        // Node attributes do not resolve for devices.
        return (!target.starts_with("${")).then(|| target.to_owned());
    };
    match name {
        "model" => Some(group.name.clone()),
        "vendor" => Some(group.vendor.clone()),
        "type" => Some(group.device_type.clone()),
        "ids" => Some(id.map_or_else(|| group.instances.iter().map(|i| i.id.as_str()).collect::<Vec<_>>().join(","), str::to_owned)),
        _ => name.strip_prefix("attr.").and_then(|key| group.attributes.get(key)).and_then(format_attribute),
    }
}

/// Formats an attribute with its unit.
fn format_attribute(attribute: &Attribute) -> Option<String> {
    let Attribute { float_val, int_val, string_val, bool_val, unit } = attribute;
    let with_unit = |n: String| if unit.is_empty() { n } else { format!("{n} {unit}") };
    let number = int_val.map(|n| n.to_string()).or_else(|| float_val.map(|n| n.to_string())).map(with_unit);
    number.or_else(|| string_val.clone()).or_else(|| bool_val.map(|b| b.to_string()))
}

#[cfg(test)]
mod tests;
