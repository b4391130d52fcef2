//! `client.driver`: external task drivers supplied by the operator.

use super::DriverBlock;
use anyhow::bail;
use floe_model::validate::BUILTIN_DRIVERS;
use floe_runtime::ExternalDriver;
use std::{collections::BTreeMap, path::Path};

/// Maximum external drivers per node. Each is fingerprinted every ten seconds.
pub(super) const MAX_DRIVERS: usize = 16;
/// Maximum length of a driver name, which becomes part of node attribute names.
const MAX_NAME_BYTES: usize = 64;

/// Validates the driver blocks. Whether the drivers respond is checked at run time.
pub(super) fn configured(blocks: &BTreeMap<String, DriverBlock>) -> anyhow::Result<Vec<ExternalDriver>> {
    if blocks.len() > MAX_DRIVERS {
        bail!("client.driver: there are {} drivers, and at most {MAX_DRIVERS} are allowed", blocks.len());
    }
    blocks.iter().map(|(name, block)| parse_driver(name, block)).collect()
}

fn parse_driver(name: &str, DriverBlock { socket }: &DriverBlock) -> anyhow::Result<ExternalDriver> {
    let has_valid_chars = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !has_valid_chars {
        bail!("client.driver {name:?}: use a name of 1 to {MAX_NAME_BYTES} letters, digits, '_' and '-'");
    }
    if BUILTIN_DRIVERS.contains(&name) {
        bail!("client.driver {name:?}: this is the name of a built-in driver; choose another");
    }
    if !Path::new(socket).is_absolute() || socket.contains('\0') {
        bail!("client.driver {name:?}: socket {socket:?} must be the absolute path of the socket at which the driver listens");
    }
    Ok(ExternalDriver { name: name.to_owned(), socket: socket.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_built_in_names_cannot_clash_with_external_drivers() {
        let released = ["exec", "raw_exec", "nix", "java", "qemu", "wasm", "docker", "podman", "oci"];
        for name in BUILTIN_DRIVERS.iter().filter(|name| !released.contains(name)) {
            let rejection = parse_driver(name, &DriverBlock { socket: "/a".to_owned() }).err().map(|error| error.to_string());
            assert!(rejection.is_some_and(|text| text.contains("use a name of")), "{name} was a valid name for an external driver");
        }
    }
}
