//! The devices of all specification files: precedence between files, deduplication, and the combined edits for a set of devices.

use crate::{
    edits::Edits,
    specification::{RawEdits, Specification},
    validate::{is_name, quoted},
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of devices per node. The excess, in name order, is dropped and reported as a problem.
pub const MAX_DEVICES: usize = 1_024;

/// A device's vendor and class: `vendor.com/class`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    /// The vendor, often as a domain.
    pub vendor: String,
    /// The class.
    pub class: String,
}

impl Kind {
    pub(crate) fn parse(text: &str) -> Result<Kind, String> {
        let kind = text.split_once('/').filter(|(vendor, class)| {
            let letter = |c: char| c.is_ascii_alphabetic();
            is_name(vendor, "_-.", letter) && is_name(class, "_-.", letter)
        });
        let (vendor, class) = kind.ok_or_else(|| format!("kind {} must be vendor/class, for example \"nvidia.com/gpu\"", quoted(text)))?;
        Ok(Kind { vendor: vendor.to_owned(), class: class.to_owned() })
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.vendor, self.class)
    }
}

/// The specification files of one directory: each file's name with its parse result.
pub type SpecDir = Vec<(String, Result<Specification, String>)>;

/// A device that can be assigned to a container.
#[derive(Clone, Debug, PartialEq)]
pub struct Device {
    /// The vendor and class.
    pub kind: Kind,
    /// The name, unique within its kind.
    pub name: String,
    /// The file's annotations, overridden by the device's own.
    pub annotations: BTreeMap<String, String>,
    /// Why the device cannot be assigned, if it needs an unsupported edit.
    pub unsupported_reason: Option<String>,
    /// The defining file, as directory index and file index.
    file: (usize, usize),
    /// The device's edits, excluding those shared by all devices of the file.
    own_edits: Edits,
    /// The host paths of this device's own device nodes.
    node_paths: BTreeSet<String>,
}

/// All known devices, and the problems found while loading them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registry {
    devices: BTreeMap<(Kind, String), Device>,
    /// Each file's edits that apply to all of its devices.
    shared: BTreeMap<(usize, usize), Edits>,
    /// Descriptions of invalid files, conflicting definitions and other problems.
    pub problems: Vec<String>,
}

impl Registry {
    /// Merges the directories. Later directories take precedence.
    pub fn new(dirs: &[SpecDir]) -> Registry {
        let mut registry = Registry::default();
        for (i, dir) in dirs.iter().enumerate() {
            registry.add_dir(i, dir);
        }
        registry.remove_aliases();
        registry.enforce_limit();
        registry
    }

    /// The devices in order of kind and name.
    pub fn devices(&self) -> impl Iterator<Item = &Device> {
        self.devices.values()
    }

    /// The combined container edits for these devices. Each file's shared edits are included once.
    ///
    /// # Errors
    /// If a device is unknown or unsupported.
    pub fn edits<'a>(&self, wanted: impl IntoIterator<Item = (&'a Kind, &'a str)>) -> Result<Edits, String> {
        let mut combined = Edits::default();
        let mut files = BTreeSet::new();
        for (kind, name) in wanted {
            let context = |reason: &str| format!("device {kind}={name}: {reason}");
            let device = self.devices.get(&(kind.clone(), name.to_owned())).ok_or_else(|| context("no CDI file defines it any more"))?;
            if let Some(unsupported_reason) = &device.unsupported_reason {
                return Err(context(unsupported_reason));
            }
            if let Some(shared) = self.shared.get(&device.file).filter(|_| files.insert(device.file)) {
                combined.merge(shared);
            }
            combined.merge(&device.own_edits);
        }
        Ok(combined)
    }

    /// The host paths of this device's device nodes, including the shared ones.
    pub fn host_paths<'a>(&'a self, device: &'a Device) -> impl Iterator<Item = &'a str> {
        let shared = self.shared.get(&device.file).into_iter().flat_map(|edits| &edits.nodes);
        device.own_edits.nodes.iter().chain(shared).map(|n| n.host_path.as_str())
    }

    fn add_dir(&mut self, dir: usize, files: &SpecDir) {
        let mut defined: BTreeMap<(Kind, String), Device> = BTreeMap::new();
        let mut conflicts = BTreeSet::new();
        for (index, (file, parsed)) in files.iter().enumerate() {
            let specification = match parsed {
                Ok(specification) => specification,
                Err(reason) => {
                    self.problems.push(format!("{file} {reason}"));
                    continue;
                }
            };
            let shared = Edits::from_raw(&specification.edits);
            for device in build_devices(specification, shared.as_ref().err(), (dir, index)) {
                let key = (device.kind.clone(), device.name.clone());
                if let Some(other) = defined.insert(key.clone(), device) {
                    let other = files.get(other.file.1).map_or("another file", |(name, _)| name.as_str());
                    self.problems.push(format!("{file} and {other} both have device {}={}: neither is used", key.0, key.1));
                    conflicts.insert(key);
                }
            }
            self.shared.insert((dir, index), shared.unwrap_or_default());
        }
        defined.retain(|key, _| !conflicts.contains(key));
        // Drop a device that two files in this directory define, even if an earlier directory also defines it, because it is ambiguous.
        self.devices.retain(|key, _| !conflicts.contains(key));
        self.devices.extend(defined);
    }

    /// Removes duplicate entries for the same hardware, which two containers could otherwise both be assigned. Vendors list a device under
    /// several names: by index, by ID and as part of `all`. If one entry's device nodes include another's, only the smaller entry is kept
    /// (the first, on a tie).
    fn remove_aliases(&mut self) {
        let mut order: Vec<_> = self.devices.iter().filter(|(_, d)| !d.node_paths.is_empty()).map(|(key, d)| (d, key)).collect();
        order.sort_by_key(|(d, (_, name))| (d.node_paths.len(), name == "all", d.file, name.clone()));
        let mut kept: Vec<&Device> = Vec::new();
        let mut aliases = Vec::new();
        for (device, key) in order {
            if kept.iter().any(|k| k.node_paths.is_subset(&device.node_paths)) {
                aliases.push(key.clone());
            } else {
                kept.push(device);
            }
        }
        for key in aliases {
            self.devices.remove(&key);
        }
    }

    fn enforce_limit(&mut self) {
        let excess: Vec<_> = self.devices.keys().skip(MAX_DEVICES).cloned().collect();
        if !excess.is_empty() {
            self.problems.push(format!("{} devices are skipped: a node has at most {MAX_DEVICES}", excess.len()));
        }
        for key in excess {
            self.devices.remove(&key);
        }
    }
}

fn build_devices(specification: &Specification, shared_error: Option<&String>, file: (usize, usize)) -> Vec<Device> {
    let device = |raw: &crate::specification::RawDevice| {
        let own_edits = Edits::from_raw(&raw.container_edits);
        let mut annotations = specification.annotations.clone();
        annotations.extend(raw.annotations.clone());
        Device {
            kind: specification.kind.clone(),
            name: raw.name.clone(),
            annotations,
            unsupported_reason: shared_error.or(own_edits.as_ref().err()).cloned(),
            file,
            node_paths: node_paths(&raw.container_edits),
            own_edits: own_edits.unwrap_or_default(),
        }
    };
    specification.devices.iter().map(device).collect()
}

/// The host paths of a device's nodes. Uses the raw edits, because an unsupported device still owns its nodes.
fn node_paths(edits: &RawEdits) -> BTreeSet<String> {
    edits.device_nodes.iter().map(|n| if n.host_path.is_empty() { n.path.clone() } else { n.host_path.clone() }).collect()
}
