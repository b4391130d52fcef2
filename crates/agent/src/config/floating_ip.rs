//! The `floating_ip` block. The API token file is not read here.

use super::pool_scaling::{self, HcloudBlock};
use anyhow::{Context, ensure};
use floe_model::wire;
use floe_server::floating_ip::FloatingIpConfig;
use std::collections::{BTreeMap, BTreeSet};

wire! {
    /// A Hetzner floating IP for the ingress nodes.
    pub(crate) struct FloatingIpBlock {
        "id" id: u64,
        "address" address: String,
        "servers" servers: BTreeMap<String, u64>,
        "hcloud" hcloud: HcloudBlock,
    }
}

pub(super) fn configured(block: Option<&FloatingIpBlock>, is_server: bool) -> anyhow::Result<Option<FloatingIpConfig>> {
    let Some(FloatingIpBlock { id, address, servers, hcloud }) = block else { return Ok(None) };
    ensure!(is_server, "floating_ip is for servers: enable the server (server {{ enabled = true }}), or remove it");
    ensure!(*id != 0, "floating_ip.id is missing: set the ID that hcloud floating-ip list shows");
    ensure!(!servers.is_empty(), "floating_ip.servers is missing: map each ingress node's name to its Hetzner server ID");
    let is_unique = servers.values().collect::<BTreeSet<_>>().len() == servers.len();
    ensure!(is_unique, "floating_ip.servers gives several nodes the same server ID");
    Ok(Some(FloatingIpConfig {
        id: *id,
        address: address.parse().ok().with_context(|| format!("floating_ip.address {address:?} is not an IPv4 address"))?,
        servers: servers.clone(),
        hcloud: pool_scaling::hcloud(hcloud).context("floating_ip.hcloud")?,
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::tests::load, *};

    const GUIDE: &str = include_str!("../../../../docs/guide/ingress.md");

    /// Loads the guide's example with `from` replaced by `to`. Loading makes no API calls.
    fn load_example(from: &str, to: &str) -> Result<FloatingIpConfig, String> {
        let block = &GUIDE[GUIDE.find("    floating_ip {").unwrap()..];
        let block = block[..block.find("\n    }\n").unwrap() + 7].replace("https://api.hetzner.cloud", "http://127.0.0.1:1");
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\n{}", block.replace(from, to));
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.floating_ip.unwrap()).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn guide_example_loads_and_errors_name_the_key() {
        assert_eq!(load_example("4711", "7").unwrap().servers, [("web-1".to_owned(), 7), ("web-2".to_owned(), 4712)].into());
        for (from, to, expected) in [
            ("= 42", "= 0", "floating_ip.id is missing"),
            ("203.0.113.80", "2001:db8::1", "is not an IPv4 address"),
            ("4711", "4712", "the same server ID"),
            ("127.0.0.1", "a.example", "floating_ip.hcloud: address"),
        ] {
            let error = load_example(from, to).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
