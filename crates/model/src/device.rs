//! Device names in jobs, and how they match a node's device groups.

use crate::node::NodeDeviceResource;

/// A common suffix of Container Device Interface vendor names. It is stripped, because jobs write `nvidia/gpu`.
const COMMON_SUFFIX: &str = ".com";

/// A device name in a job: `type`, `vendor/type` or `vendor/type/name`. An omitted part matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceName<'a> {
    /// The vendor, without [`COMMON_SUFFIX`]: `nvidia.com/gpu` and `nvidia/gpu` are the same.
    pub vendor: Option<&'a str>,
    /// The device type, such as `gpu`.
    pub device_type: &'a str,
    /// The model. May contain slashes.
    pub name: Option<&'a str>,
}

impl<'a> DeviceName<'a> {
    /// Parses a name; `None` if one of its parts is empty.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(3, '/');
        let (first, second, third) = (parts.next()?, parts.next(), parts.next());
        let name = match second {
            None => Self { vendor: None, device_type: first, name: None },
            Some(device_type) => Self { vendor: Some(short_vendor(first)), device_type, name: third },
        };
        let parts = [name.vendor, Some(name.device_type), name.name];
        parts.into_iter().flatten().all(|part| !part.is_empty()).then_some(name)
    }

    /// Whether the name matches this device group.
    pub fn matches(&self, group: &NodeDeviceResource) -> bool {
        self.vendor.is_none_or(|v| v == group.vendor)
            && self.device_type == group.device_type
            && self.name.is_none_or(|name| name == group.name)
    }

    /// The number of parts that are given. A name with more parts is more specific.
    pub fn specificity(&self) -> usize {
        1 + usize::from(self.vendor.is_some()) + usize::from(self.name.is_some())
    }
}

/// Normalizes a vendor name to the form that nodes report and jobs request.
pub fn short_vendor(vendor: &str) -> &str {
    vendor.strip_suffix(COMMON_SUFFIX).filter(|short| !short.is_empty()).unwrap_or(vendor)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_name_has_one_to_three_parts() {
        let name = |vendor, device_type, name| Some(DeviceName { vendor, device_type, name });
        for (text, expected) in [
            ("gpu", name(None, "gpu", None)),
            ("nvidia/gpu", name(Some("nvidia"), "gpu", None)),
            ("nvidia.com/gpu", name(Some("nvidia"), "gpu", None)),
            ("a.org/fpga/X1/b", name(Some("a.org"), "fpga", Some("X1/b"))),
            (".com/gpu", name(Some(".com"), "gpu", None)),
            ("", None),
            ("/gpu", None),
            ("nvidia/", None),
            ("nvidia/gpu/", None),
        ] {
            assert_eq!(DeviceName::parse(text), expected, "{text:?}");
        }
    }

    #[test]
    fn omitted_parts_match_anything() {
        let group = NodeDeviceResource {
            vendor: "nvidia".to_owned(),
            device_type: "gpu".to_owned(),
            name: "H100".to_owned(),
            ..NodeDeviceResource::default()
        };
        for (text, expected) in [
            ("gpu", true),
            ("nvidia/gpu", true),
            ("nvidia.com/gpu/H100", true),
            ("amd/gpu", false),
            ("nvidia/gpu/A100", false),
            ("mig", false),
        ] {
            assert_eq!(DeviceName::parse(text).unwrap().matches(&group), expected, "{text}");
        }
    }
}
