//! Device groups as reported to the servers: the instances that share a vendor, type and model.

use super::nvidia::{GpuInfo, Nvidia};
use floe_cdi::{Device, Registry};
use floe_model::{
    device::short_vendor,
    node::{Attribute, NodeDevice, NodeDeviceLocality, NodeDeviceResource},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

/// The annotation that names a device's model. Without it, the model comes from the driver or else the device class.
const MODEL_ANNOTATION: &str = "model";
/// The attribute that holds the CDI kind verbatim.
const KIND_ATTRIBUTE: &str = "cdi_kind";

/// The device's model: from the annotation, the driver or the class, in that order.
fn model(device: &Device, info: &GpuInfo) -> String {
    let candidates = [device.annotations.get(MODEL_ANNOTATION), Some(&info.model), Some(&device.kind.class)];
    candidates.into_iter().flatten().find(|model| !model.is_empty()).cloned().unwrap_or_default()
}

/// Whether the device has the vendor, type and ID that an allocation refers to.
pub(super) fn matches(device: &Device, vendor: &str, device_type: &str, id: &str) -> bool {
    (short_vendor(&device.kind.vendor), device.kind.class.as_str(), device.name.as_str()) == (vendor, device_type, id)
}

/// Returns all groups, and a problem description for each skipped device.
pub(super) fn build(registry: &Registry, nvidia: &Nvidia) -> (Vec<NodeDeviceResource>, Vec<String>) {
    let mut groups: BTreeMap<(&str, &str, String), NodeDeviceResource> = BTreeMap::new();
    let (mut seen, mut problems) = (BTreeSet::new(), Vec::new());
    for device in registry.devices() {
        let (vendor, device_type) = (short_vendor(&device.kind.vendor), device.kind.class.as_str());
        if !seen.insert((vendor, device_type, &device.name)) {
            problems
                .push(format!("device {}={} is skipped: {vendor}/{device_type} already has one with that name", device.kind, device.name));
            continue;
        }
        let queried = nvidia.gpu_info(device).unwrap_or_else(|| Ok(GpuInfo::default()));
        let (info, driver_error) = queried.map_or_else(|error| (GpuInfo::default(), Some(error)), |info| (info, None));
        let name = model(device, &info);
        let attributes = attributes(device, &info);
        let group = groups.entry((vendor, device_type, name.clone())).or_insert_with(|| NodeDeviceResource {
            vendor: vendor.to_owned(),
            device_type: device_type.to_owned(),
            name,
            instances: Vec::new(),
            attributes: attributes.clone(),
        });
        // A group keeps only the attributes common to all of its devices.
        group.attributes.retain(|key, value| attributes.get(key) == Some(value));
        group.instances.push(instance(registry, device, &info, driver_error));
    }
    (groups.into_values().collect(), problems)
}

/// Merges the driver's attributes with the device's annotations, which take precedence.
fn attributes(device: &Device, info: &GpuInfo) -> BTreeMap<String, Attribute> {
    let annotations = device.annotations.iter().filter(|(key, _)| *key != MODEL_ANNOTATION);
    let mut attributes = info.attributes.clone();
    attributes.extend(annotations.map(|(key, value)| (key.clone(), attribute(value))));
    attributes.insert(KIND_ATTRIBUTE.to_owned(), attribute(&device.kind.to_string()));
    attributes
}

/// Parses a number with an optional unit (`80 GiB`), a boolean, or else text.
fn attribute(text: &str) -> Attribute {
    let empty = Attribute::default();
    if let Ok(bool_val) = text.parse::<bool>() {
        return Attribute { bool_val: Some(bool_val), ..empty };
    }
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let unit = unit.trim();
    let is_unit = unit.len() <= 8 && unit.bytes().all(|b| b.is_ascii_alphabetic() || b == b'/');
    let unit = || unit.to_owned();
    match (number.parse::<i64>(), number.parse::<f64>()) {
        (Ok(n), _) if is_unit => Attribute { int_val: Some(n), unit: unit(), ..empty },
        (_, Ok(n)) if is_unit && n.is_finite() => Attribute { float_val: Some(n), unit: unit(), ..empty },
        _ => Attribute { string_val: Some(text.to_owned()), ..empty },
    }
}

fn instance(registry: &Registry, device: &Device, info: &GpuInfo, driver_error: Option<String>) -> NodeDevice {
    let missing =
        || registry.host_paths(device).find(|path| !is_device(path)).map(|path| format!("{path} is not a device on this machine"));
    let problem = device.unsupported_reason.clone().or_else(missing).or(driver_error);
    let driver_bus_id = Some(info.pci_bus_id.clone()).filter(|id| !id.is_empty());
    NodeDevice {
        id: device.name.clone(),
        healthy: problem.is_none(),
        health_description: problem.unwrap_or_default(),
        locality: driver_bus_id
            .or_else(|| registry.host_paths(device).find_map(pci_bus_id))
            .map(|pci_bus_id| NodeDeviceLocality { pci_bus_id }),
    }
}

fn is_device(path: &str) -> bool {
    fs::metadata(path).is_ok_and(|m| m.file_type().is_char_device() || m.file_type().is_block_device())
}

/// The PCI address of the device behind a device node, if sysfs has one.
fn pci_bus_id(path: &str) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    let kind = if metadata.file_type().is_block_device() { "block" } else { "char" };
    let (major, minor) = (nix::sys::stat::major(metadata.rdev()), nix::sys::stat::minor(metadata.rdev()));
    let link = fs::read_link(format!("/sys/dev/{kind}/{major}:{minor}/device")).ok()?;
    link.file_name()?.to_str().filter(|name| is_pci_address(name)).map(str::to_owned)
}

/// Whether the text has the form `0000:3b:00.0`.
fn is_pci_address(text: &str) -> bool {
    let parts: Vec<&str> = text.split([':', '.']).collect();
    let lengths: Vec<usize> = parts.iter().map(|p| p.len()).collect();
    lengths == [4, 2, 2, 1] && parts.concat().bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_parsed_into_typed_attributes() {
        let empty = Attribute::default();
        let int = |n, unit: &str| Attribute { int_val: Some(n), unit: unit.to_owned(), ..empty.clone() };
        let text = |t: &str| Attribute { string_val: Some(t.to_owned()), ..empty.clone() };
        for (from, expected) in [
            ("80 GiB", int(80, "GiB")),
            ("7", int(7, "")),
            ("1.5 GB/s", Attribute { float_val: Some(1.5), unit: "GB/s".to_owned(), ..empty.clone() }),
            ("true", Attribute { bool_val: Some(true), ..empty.clone() }),
            ("580.95.05", text("580.95.05")),
            ("7 of 9", text("7 of 9")),
            ("inf", text("inf")),
            ("", text("")),
        ] {
            assert_eq!(attribute(from), expected, "{from:?}");
        }
    }

    #[test]
    fn pci_addresses_are_recognized() {
        assert!(is_pci_address("0000:3b:00.0"));
        for other in ["", "virtio0", "0000:3b:00", "0000:3g:00.0", "1-1:1.0"] {
            assert!(!is_pci_address(other), "{other}");
        }
    }
}
