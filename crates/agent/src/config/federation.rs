//! The settings for links with other regions. Secret files are read only when a peer is about to join.

use super::{ConfigFile, address::Machine, bootstrap};
use anyhow::{Context, bail, ensure};
use floe_api::regions::FEDERATION_PORT;
use floe_model::wire;
use floe_pki::{BootstrapSecret, federation::PeerSecret};
use floe_server::{DeclaredPeer, FederationAddress};
use floe_state::regions::{MAX_REGION_LINKS, MAX_REGION_SERVERS, check_region_name, is_address};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

wire! {
    /// The regions that this one links with.
    pub(crate) struct FederationBlock {
        "peer" peer: BTreeMap<String, PeerBlock>,
    }

    /// Another region, which declares this one with the same secret.
    pub(crate) struct PeerBlock {
        "addresses" addresses: Vec<String>,
        "secret_file" secret_file: String,
    }
}

/// Resolves the federation port's addresses. They default to those of the RPC port; `file.advertise.rpc` must be resolved already.
pub(super) fn address(file: &ConfigFile, rpc_bind: IpAddr, machine: &Machine) -> anyhow::Result<FederationAddress> {
    let bind = match file.addresses.federation.as_str() {
        "" => rpc_bind,
        text => machine.address("addresses.federation", text)?,
    };
    let (advertised_host, advertised_port) = match file.advertise.federation.as_str() {
        "" if !file.advertise.rpc.is_empty() && (bind == rpc_bind || bind.is_unspecified()) => (split(&file.advertise.rpc).0, None),
        "" => split(&if bind.is_unspecified() { rpc_bind } else { bind }.to_string()),
        text => {
            let (host, port) = split(text);
            let host = if super::address::needs_lookup(&host) {
                split(&machine.address("advertise.federation", &host)?.to_string()).0
            } else {
                host
            };
            ensure!(is_address(&format!("{host}:1")), "advertise.federation {text:?} is not a host or host:port");
            (host, port)
        }
    };
    Ok(FederationAddress {
        bind: SocketAddr::new(bind, file.ports.federation.unwrap_or(FEDERATION_PORT)),
        advertised_host,
        advertised_port,
    })
}

/// Splits an address into its host, with brackets around an IPv6 address, and its port, if it has one.
fn split(address: &str) -> (String, Option<u16>) {
    if let Ok(IpAddr::V6(ip)) = address.parse() {
        return (format!("[{ip}]"), None);
    }
    let with_port = address.rsplit_once(':').and_then(|(host, port)| Some((host.to_owned(), Some(port.parse().ok()?))));
    with_port.unwrap_or_else(|| (address.to_owned(), None))
}

/// Validates `server.authoritative_region`.
pub(super) fn authoritative_region(file: &ConfigFile, region: &str) -> anyhow::Result<Option<String>> {
    let name = Some(file.server.authoritative_region.clone()).filter(|name| !name.is_empty());
    name.as_deref().filter(|name| *name != region).map(check_region_name).transpose().context("server.authoritative_region")?;
    Ok(name)
}

/// Validates the declared peers of a server in `region`.
pub(super) fn peers(file: &ConfigFile, region: &str, (is_server, has_tls): (bool, bool)) -> anyhow::Result<BTreeMap<String, DeclaredPeer>> {
    let blocks = &file.server.federation.peer;
    if !blocks.is_empty() {
        ensure!(is_server, "server.federation is for servers: enable the server (server {{ enabled = true }}), or remove it");
        ensure!(has_tls, "server.federation needs TLS, so region {region:?} cannot link with others: remove tls.rpc = false (and -dev)");
        ensure!(blocks.len() <= MAX_REGION_LINKS, "server.federation has {} peers, and the limit is {MAX_REGION_LINKS}", blocks.len());
        check_region_name(region).context("region")?;
    }
    let declared = |(name, block): (&String, &PeerBlock)| {
        let peer =
            peer(name, block, region, &file.server.bootstrap_secret_file).with_context(|| format!("server.federation.peer {name:?}"))?;
        anyhow::Ok((name.clone(), peer))
    };
    blocks.iter().map(declared).collect()
}

fn peer(name: &str, block: &PeerBlock, region: &str, bootstrap_file: &str) -> anyhow::Result<DeclaredPeer> {
    check_region_name(name)?;
    ensure!(name != region, "this is the server's own region: two clusters cannot have one name");
    ensure!(
        (1..=MAX_REGION_SERVERS).contains(&block.addresses.len()),
        "addresses must list 1 to {MAX_REGION_SERVERS} servers of that region"
    );
    ensure!(!block.secret_file.is_empty(), "secret_file is missing: both regions need a file with the same random text");
    let with_port = |text: &String| {
        let (host, port) = split(text);
        Some(format!("{host}:{}", port.unwrap_or(FEDERATION_PORT)))
            .filter(|address| is_address(address))
            .with_context(|| format!("address {text:?} is not a host or host:port"))
    };
    let addresses = block.addresses.iter().map(with_port).collect::<anyhow::Result<_>>()?;
    let (file, bootstrap_file) = (block.secret_file.clone(), bootstrap_file.to_owned());
    Ok(DeclaredPeer { addresses, read_secret: Arc::new(move || read_secret(&file, &bootstrap_file).map_err(|error| format!("{error:#}"))) })
}

fn read_secret(file: &str, bootstrap_file: &str) -> anyhow::Result<PeerSecret> {
    let secret: PeerSecret =
        bootstrap::read_secret("peer secret", file)?.with_context(|| format!("peer secret file {file} is missing or empty"))?;
    if bootstrap::read_secret::<BootstrapSecret>("bootstrap secret", bootstrap_file)?.is_some_and(|own| secret.is_bootstrap_secret(&own)) {
        bail!(
            "peer secret file {file} holds this cluster's bootstrap secret, with which the other region could join it: use another secret"
        );
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::tests::load, *};
    use crate::config::AgentConfig;
    use std::os::unix::fs::PermissionsExt;

    fn load_server(top: &str, server: &str) -> Result<AgentConfig, String> {
        let text = format!("data_dir = \"/a\"\nregion = \"fsn\"\n{top}\nserver {{\n enabled = true\n{server}\n}}\n");
        load(&[("a.hcl", &text)], |_| {}).map_err(|error| format!("{error:#}"))
    }

    fn peer_block(name: &str, addresses: &str, secret_file: &str) -> String {
        format!("federation {{\n peer {name:?} {{\n addresses = [{addresses}]\n secret_file = {secret_file:?}\n }}\n}}")
    }

    #[test]
    fn addresses_default_to_those_of_the_rpc_port() {
        for (top, bind, host, port) in [
            ("", "127.0.0.1:4648", "127.0.0.1", None),
            ("bind_addr = \"fd00::1\"\nports { federation = 7 }", "[fd00::1]:7", "[fd00::1]", None),
            ("bind_addr = \"0.0.0.0\"\nadvertise { rpc = \"a.example:9\" }", "0.0.0.0:4648", "a.example", None),
            ("bind_addr = \"10.0.0.1\"\naddresses { federation = \"0.0.0.0\" }", "0.0.0.0:4648", "10.0.0.1", None),
            ("advertise { rpc = \"a.example\" }\naddresses { federation = \"10.0.0.2\" }", "10.0.0.2:4648", "10.0.0.2", None),
            ("advertise { federation = \"[fd00::2]:9\" }", "127.0.0.1:4648", "[fd00::2]", Some(9)),
            ("advertise { federation = \"127.0.0.0/8:9\" }", "127.0.0.1:4648", "127.0.0.1", Some(9)),
        ] {
            let expected = FederationAddress { bind: bind.parse().unwrap(), advertised_host: host.to_owned(), advertised_port: port };
            assert_eq!(load_server(top, "").unwrap().federation_address, expected, "{top}");
        }
    }

    #[test]
    fn invalid_settings_name_the_key() {
        for (top, server, expected) in [
            ("advertise { federation = \"a b\" }", String::new(), "advertise.federation \"a b\""),
            ("", "authoritative_region = \"a b\"".to_owned(), "server.authoritative_region"),
            ("", peer_block("fsn", "\"a\"", "/s"), "own region"),
            ("", peer_block("hel", "", "/s"), "peer \"hel\": addresses must list"),
            ("", peer_block("hel", "\"https://a\"", "/s"), "is not a host or host:port"),
            ("", peer_block("hel", "\"a\"", ""), "secret_file is missing"),
            ("tls { rpc = false }", peer_block("hel", "\"a\"", "/s"), "needs TLS"),
        ] {
            let error = load_server(top, &server).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn secret_is_read_for_each_attempt_and_is_not_the_bootstrap_secret() {
        let dir = tempfile::tempdir().unwrap();
        let (file, bootstrap_file) = (dir.path().join("peer"), dir.path().join("bootstrap"));
        let write = |path, text: &str| {
            std::fs::write(path, text).unwrap();
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
        };
        let bootstrap = BootstrapSecret::generate().text();
        write(&bootstrap_file, &bootstrap);
        let block = peer_block("hel", "\"a\", \"fd00::1\", \"b:1\"", file.to_str().unwrap());
        let mut config = load_server("", &format!("bootstrap_expect = 3\nbootstrap_secret_file = {bootstrap_file:?}\n{block}")).unwrap();
        let peer = config.peers.remove("hel").unwrap();
        assert_eq!(peer.addresses, ["a:4648", "[fd00::1]:4648", "b:1"]);
        assert!((peer.read_secret)().unwrap_err().contains("missing or empty"));
        write(&file, &bootstrap);
        assert!((peer.read_secret)().unwrap_err().contains("bootstrap secret"));
        write(&file, &"x".repeat(32));
        assert!((peer.read_secret)().is_ok());
    }
}
