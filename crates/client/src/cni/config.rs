//! Finds the node's CNI networks and their plugins.

use floe_model::{Node, container::is_valid_name, container_network::CNI_PROBLEM, network::NetworkResource};
use floe_network::Subnet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// Maximum size of a configuration file or plugin output.
pub(crate) const MAX_BYTES: u64 = 1 << 20;

/// The locations of CNI plugins and network configurations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CniSettings {
    /// Directories with plugins, separated by colons.
    pub path: String,
    /// The directory with `.conflist`, `.conf` and `.json` files.
    pub config_dir: PathBuf,
}

impl Default for CniSettings {
    fn default() -> Self {
        Self { path: "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni".to_owned(), config_dir: "/opt/cni/config".into() }
    }
}

/// A network configuration list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CniNetwork {
    pub(crate) name: String,
    pub(crate) cni_version: String,
    pub(crate) plugins: Vec<Map<String, Value>>,
}

/// Each network by name, or why it is unusable. A file that cannot be parsed is listed under its stem, without any numeric prefix.
pub(crate) struct Networks(pub(crate) BTreeMap<String, Result<CniNetwork, String>>);

impl CniSettings {
    /// Reads the configuration directory. If two files define the same network, the first by name wins. Blocks.
    pub(crate) fn scan(&self, bridge_subnets: &[Subnet<IpAddr>]) -> Networks {
        let mut files: Vec<_> = fs::read_dir(&self.config_dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        files.retain(|path| {
            path.extension().is_some_and(|ext| ["conflist", "conf", "json"].iter().any(|known| ext.eq_ignore_ascii_case(known)))
        });
        files.sort();
        let (mut all, mut parsed) = (BTreeMap::new(), BTreeMap::new());
        for path in files.iter().rev() {
            match read(path) {
                Ok(network) => parsed.insert(network.name.clone(), self.check(&network, bridge_subnets).map(|()| network)),
                Err(reason) => {
                    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
                    let name = stem.trim_start_matches(|c: char| c.is_ascii_digit() || c == '-');
                    all.insert(name.to_owned(), Err(format!("{}: {reason:.200}", path.display())))
                }
            };
        }
        all.extend(parsed);
        Networks(all)
    }

    /// Locates the executable for a plugin or IPAM configuration.
    pub(crate) fn executable(&self, plugin: &Map<String, Value>) -> Result<PathBuf, String> {
        let name = plugin.get("type").and_then(Value::as_str).filter(|name| is_valid_name(name)).ok_or("a plugin has no valid \"type\"")?;
        let is_executable = |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
        let found = self.path.split(':').map(|dir| Path::new(dir).join(name)).find(is_executable);
        found.ok_or_else(|| format!("plugin {name:?} is not in client.cni_path {}", self.path))
    }

    fn check(&self, network: &CniNetwork, bridge_subnets: &[Subnet<IpAddr>]) -> Result<(), String> {
        if network.plugins.is_empty() || ["0.1.", "0.2."].iter().any(|old| network.cni_version.starts_with(old)) {
            return Err("it needs at least one plugin and cniVersion 0.3.0 or later".to_owned());
        }
        for plugin in &network.plugins {
            self.executable(plugin)?;
            let Some(ipam) = plugin.get("ipam").and_then(Value::as_object).filter(|ipam| ipam.contains_key("type")) else { continue };
            self.executable(ipam)?;
            let ranges = ipam.get("ranges").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_array).flatten();
            let subnets = ranges.filter_map(|range| range.get("subnet")).chain(ipam.get("subnet"));
            for subnet in subnets.filter_map(|text| text.as_str()?.parse::<Subnet<IpAddr>>().ok()) {
                if let Some(bridge_subnet) = bridge_subnets.iter().find(|bridge_subnet| bridge_subnet.overlaps(subnet)) {
                    return Err(format!("its subnet {subnet} overlaps with the bridge subnet {bridge_subnet}"));
                }
            }
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<CniNetwork, String> {
    let metadata = path.metadata().map_err(|e| e.to_string())?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(format!("not a regular file of at most {MAX_BYTES} bytes"));
    }
    let text = fs::read_to_string(path).map_err(|e| e.to_string())?;
    let mut fields: Map<String, Value> = serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|e| e.to_string())?;
    if !fields.contains_key("plugins") {
        let single = json!([fields]);
        fields.insert("plugins".to_owned(), single);
    }
    let network: CniNetwork = serde_json::from_value(fields.into()).map_err(|e| e.to_string())?;
    if is_valid_name(&network.name) { Ok(network) } else { Err("\"name\" must have only letters, digits, '_', '.' and '-'".to_owned()) }
}

impl Networks {
    /// Advertises the usable networks, and records in a node attribute why each of the others is unusable.
    pub(crate) fn write_into(&self, node: &mut Node) {
        node.attributes.retain(|name, _| !name.starts_with(CNI_PROBLEM));
        node.node_resources.networks.retain(|network| !network.mode.starts_with("cni/"));
        for (name, found) in &self.0 {
            match found {
                Ok(_) => node.node_resources.networks.push(NetworkResource { mode: format!("cni/{name}"), ..NetworkResource::default() }),
                Err(reason) => drop(node.attributes.insert(format!("{CNI_PROBLEM}{name}"), reason.clone())),
            }
        }
    }
}
