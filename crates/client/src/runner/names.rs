//! Generates a container's `/etc/resolv.conf` and `/etc/hosts`.

use floe_model::network::DnsConfig;
use std::{fs, net::IpAddr};

/// The node's resolver files: its own, then the upstream lists of systemd-resolved and of resolvconf's dnsmasq.
const RESOLVERS: [&str; 3] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", "/etc/dnsmasq-resolv.conf"];
/// The largest hosts file that is copied for a task. Blocklists are larger.
const MAX_HOSTS_BYTES: usize = 256 << 10;
const LOOPBACK: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";

/// The network namespace that a task is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Network {
    OfNode,
    /// The task cannot reach the node's loopback.
    Own,
}

/// The job's DNS settings, with the node's as defaults.
pub(super) fn resolv_conf(wanted: &DnsConfig, network: Network) -> String {
    merge(wanted, network, &RESOLVERS.map(|path| fs::read_to_string(path).unwrap_or_default()))
}

/// Without a search list, resolvers search the domain of the host name. A generated one, `ALLOCATION.TASK`, would make that the task's name.
pub(super) fn prevent_implied_search(resolv_conf: &mut String) {
    if values(resolv_conf, "search").is_empty() {
        resolv_conf.push_str("search .\n");
    }
}

/// The name servers that the node uses, except `own`.
pub(crate) fn node_resolvers(own: &[IpAddr]) -> Vec<IpAddr> {
    let of = |path: &&str| {
        let listed = values(&fs::read_to_string(path).unwrap_or_default(), "nameserver");
        listed.iter().filter_map(|server| server.parse().ok()).filter(|server| !own.contains(server)).collect::<Vec<_>>()
    };
    RESOLVERS.iter().map(of).find(|servers| !servers.is_empty()).unwrap_or_default()
}

/// The hosts file, with the container's own name at `address` and the `extra` lines. `None` if the node's file is too large to copy and
/// should be mounted instead.
pub(super) fn hosts(network: Network, (address, name): (&str, &str), further: &str) -> Option<String> {
    let of_node = (network == Network::OfNode).then(|| fs::read_to_string("/etc/hosts").ok()).flatten();
    let known = match of_node.as_deref() {
        Some(text) if text.len() <= MAX_HOSTS_BYTES => text,
        Some(_) if further.is_empty() => return None,
        _ => LOOPBACK,
    };
    // The first line with a name wins.
    Some(format!("{further}{}\n{address} {name}\n", known.trim_end()))
}

fn merge(wanted: &DnsConfig, network: Network, files: &[String]) -> String {
    let is_reached = |server: &String| network == Network::OfNode || !server.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let servers = |file: &String| values(file, "nameserver").into_iter().filter(is_reached).collect::<Vec<_>>();
    let or = |said: &[String], found: Vec<String>| if said.is_empty() { found } else { said.to_vec() };
    let servers = or(&wanted.servers, files.iter().map(servers).find(|found| !found.is_empty()).unwrap_or_default());
    if servers.is_empty() {
        tracing::warn!("this node has no DNS server reachable from task network namespaces: set servers in the network's dns block");
    }
    let mut text: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    for (key, said) in [("search", &wanted.searches), ("options", &wanted.options)] {
        let mut found = files.first().map(|file| values(file, key)).unwrap_or_default();
        if key == "search" && found.is_empty() {
            found = files.first().map(|file| values(file, "domain")).unwrap_or_default();
        }
        // `trust-ad` was meant for a resolver on the same machine.
        found.retain(|value| value != "trust-ad");
        let words = or(said, found);
        if !words.is_empty() {
            text.push_str(&format!("{key} {}\n", words.join(" ")));
        }
    }
    text
}

/// The values of all lines with this keyword (resolv.conf(5)).
fn values(file: &str, key: &str) -> Vec<String> {
    let lines = file.lines().filter_map(|line| line.split(['#', ';']).next()).map(str::split_whitespace);
    lines.filter_map(|mut words| (words.next() == Some(key)).then_some(words)).flatten().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resolver_on_the_nodes_loopback_gives_way_to_those_that_it_asks() {
        let files = ["nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n", "# nameserver 1.1.1.1\nnameserver 10.0.0.1 # ours\n"];
        let of = |wanted, network| merge(&wanted, network, &files.map(str::to_owned));
        assert_eq!(of(DnsConfig::default(), Network::Own), "nameserver 10.0.0.1\nsearch lan\noptions edns0\n");
        let searches = DnsConfig { searches: vec!["a".to_owned(), "b".to_owned()], ..DnsConfig::default() };
        assert_eq!(of(searches, Network::OfNode), "nameserver 127.0.0.53\nsearch a b\noptions edns0\n");
        let sidecar = DnsConfig { servers: vec!["127.0.0.1".to_owned()], options: vec!["ndots:2".to_owned()], ..DnsConfig::default() };
        assert_eq!(of(sidecar, Network::Own), "nameserver 127.0.0.1\nsearch lan\noptions ndots:2\n");
    }
}
