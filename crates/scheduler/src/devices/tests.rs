//! Tests of device assignment.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
use super::*;
use floe_model::{
    Allocation, Task,
    group::{Affinity, Constraint},
    node::NodeDevice,
    resources::Resources,
};

fn group(name: &str, memory: i64, ids: &[&str]) -> NodeDeviceResource {
    let instance = |id: &&str| NodeDevice { id: (*id).to_owned(), healthy: !id.starts_with("ill"), ..NodeDevice::default() };
    let memory = Attribute { int_val: Some(memory), unit: "GiB".to_owned(), ..Attribute::default() };
    NodeDeviceResource {
        vendor: "nvidia".to_owned(),
        device_type: "gpu".to_owned(),
        name: name.to_owned(),
        instances: ids.iter().map(instance).collect(),
        attributes: [("memory".to_owned(), memory)].into(),
    }
}

fn node() -> Node {
    let mut node = Node::default();
    node.node_resources.devices = vec![group("A100", 40, &["a0", "a1", "ill"]), group("H100", 80, &["h0", "h1"])];
    node
}

fn request(name: &str, count: u64) -> RequestedDevice {
    RequestedDevice { name: name.to_owned(), count: Some(count), ..RequestedDevice::default() }
}

fn constrained(mut request: RequestedDevice, l: &str, operand: &str, r: &str) -> RequestedDevice {
    request.constraints.push(Constraint { l_target: l.to_owned(), r_target: r.to_owned(), operand: operand.to_owned() });
    request
}

fn tasks(requests: &[RequestedDevice]) -> TaskGroup {
    let task = |(i, request): (usize, &RequestedDevice)| Task {
        name: format!("t{i}"),
        resources: Some(Resources { devices: vec![request.clone()], ..Resources::default() }),
        ..Task::default()
    };
    TaskGroup { tasks: requests.iter().enumerate().map(task).collect(), ..TaskGroup::default() }
}

/// The assigned instance IDs, by task.
fn assigned(requests: &[RequestedDevice], usage: &Usage) -> Result<Vec<(String, Vec<String>)>, String> {
    let group = tasks(requests);
    let requests = DeviceRequests::new(&group);
    let mut assigned: Vec<_> =
        requests.assign(&node(), usage)?.devices.into_iter().map(|(task, d)| (task.to_owned(), d.device_ids)).collect();
    assigned.sort();
    Ok(assigned)
}

fn ids(requests: &[RequestedDevice]) -> Vec<String> {
    assigned(requests, &Usage::default()).unwrap().into_iter().flat_map(|(_, ids)| ids).collect()
}

fn filter_reason(request: &RequestedDevice) -> Option<String> {
    let group = tasks(std::slice::from_ref(request));
    DeviceRequests::new(&group).filter_reason(&node())
}

#[test]
fn request_is_served_from_one_device_group() {
    assert_eq!(ids(&[request("gpu", 2)]), ["a0", "a1"]);
    assert_eq!(ids(&[request("nvidia.com/gpu/H100", 2)]), ["h0", "h1"]);
    assert_eq!(filter_reason(&request("gpu", 3)).unwrap(), "missing 3 of device \"gpu\"", "five in two groups, one of them unhealthy");
    assert_eq!(filter_reason(&request("amd/gpu", 1)).unwrap(), "missing device \"amd/gpu\"");
    assert_eq!(filter_reason(&request("gpu", 2)), None);
}

#[test]
fn more_specific_requests_are_served_first() {
    assert_eq!(ids(&[request("gpu", 2), request("nvidia/gpu/A100", 1)]), ["h0", "h1", "a0"]);
    let both = [request("gpu", 1), constrained(request("gpu", 1), "${device.model}", "=", "A100"), request("gpu", 1)];
    assert_eq!(ids(&both), ["a1", "a0", "h0"]);
}

#[test]
fn devices_in_use_are_not_assigned() {
    let mut usage = Usage::default();
    let mut alloc = Allocation { id: "x".into(), ..Allocation::default() };
    let device = AllocatedDeviceResource { device_ids: vec!["a0".to_owned()], ..empty_assignment(&node().node_resources.devices[0]) };
    alloc.allocated_resources.tasks.entry("t".to_owned()).or_default().devices = vec![device];
    usage.add(&alloc);
    assert_eq!(assigned(&[request("gpu", 1)], &usage).unwrap()[0].1, ["a1"]);
    assert_eq!(assigned(&[request("gpu", 2)], &usage).unwrap()[0].1, ["h0", "h1"]);
    assert_eq!(assigned(&[request("nvidia/gpu/A100", 2)], &usage), Err("device nvidia/gpu/A100".to_owned()));
    usage.remove(&alloc);
    assert_eq!(usage, Usage::default());
}

#[test]
fn constraints_compare_attributes_with_units() {
    let with = |l, operand, r| constrained(request("gpu", 1), l, operand, r);
    assert_eq!(ids(&[with("${device.attr.memory}", ">=", "50000 MiB")]), ["h0"]);
    assert_eq!(ids(&[with("${device.attr.memory}", "=", "40 GiB")]), ["a0"]);
    assert_eq!(ids(&[with("${device.model}", "regexp", "^H")]), ["h0"]);
    assert_eq!(filter_reason(&with("${device.vendor}", "!=", "nvidia")).unwrap(), "missing device \"gpu\"");
    assert_eq!(filter_reason(&with("${device.attr.power}", "is_set", "")).unwrap(), "missing device \"gpu\"");
    assert_eq!(ids(&[with("${device.attr.power}", "is_not_set", "")]), ["a0"]);
    assert!(filter_reason(&with("${attr.kernel.name}", "is_set", "")).is_some(), "node attributes do not resolve for devices");
}

#[test]
fn constraints_on_ids_choose_instances() {
    let with = |operand, r| constrained(request("gpu", 1), "${device.ids}", operand, r);
    assert_eq!(ids(&[with("set_contains", "h1")]), ["h1"]);
    assert_eq!(ids(&[with("set_contains_any", "a1,h1")]), ["a1"]);
    assert!(filter_reason(&with("set_contains", "ill")).is_some(), "the instance is unhealthy");
    assert!(filter_reason(&with("set_contains", "a0,h0")).is_some(), "no group has both");
}

#[test]
fn best_affinity_score_wins() {
    let affinity = |r: &str, weight| Affinity {
        l_target: "${device.model}".to_owned(),
        r_target: r.to_owned(),
        operand: "=".to_owned(),
        weight: Some(weight),
    };
    let mut preferring = request("gpu", 1);
    preferring.affinities = vec![affinity("H100", 75), affinity("A100", 25)];
    assert_eq!(ids(std::slice::from_ref(&preferring)), ["h0"]);
    let score = |preferring: &RequestedDevice| {
        let group = tasks(std::slice::from_ref(preferring));
        DeviceRequests::new(&group).assign(&node(), &Usage::default()).unwrap().affinity
    };
    assert_eq!(score(&preferring), Some(0.75));
    preferring.affinities = vec![affinity("A100", -50)];
    assert_eq!((ids(std::slice::from_ref(&preferring)), score(&preferring)), (vec!["h0".to_owned()], None));
    assert_eq!(score(&request("gpu", 1)), None);
}
