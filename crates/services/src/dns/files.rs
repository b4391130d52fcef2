//! Generates a container's `/etc/resolv.conf` and `/etc/hosts`.

use floe_model::network::DnsConfig;
use std::{fs, net::IpAddr};

/// The node's resolver files: its own, then the upstream lists of systemd-resolved and of resolvconf's dnsmasq.
const RESOLV_CONFS: [&str; 3] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", "/etc/dnsmasq-resolv.conf"];
/// The largest hosts file that is copied for a task. Blocklists are larger.
const MAX_HOSTS_BYTES: usize = 256 << 10;
const LOOPBACK: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";

/// The network namespace that a task is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// The host's network namespace.
    Host,
    /// A separate namespace, from which the task cannot reach the node's loopback.
    Isolated,
}

/// Generates `resolv.conf` from the job's DNS settings, with the node's as defaults.
pub fn resolv_conf(wanted: &DnsConfig, network: Network) -> String {
    merge(wanted, network, &RESOLV_CONFS.map(|path| fs::read_to_string(path).unwrap_or_default()))
}

/// Adds `search .` if there is no search list. Otherwise resolvers search the domain of the host name, which for a generated host name
/// (`ALLOCATION.TASK`) would be the task's name.
pub fn prevent_implied_search(resolv_conf: &mut String) {
    if values(resolv_conf, "search").is_empty() {
        resolv_conf.push_str("search .\n");
    }
}

/// The name servers that the node uses, except `own`.
pub(super) fn node_resolvers(own: &[IpAddr]) -> Vec<IpAddr> {
    let servers_in = |path: &&str| {
        let listed = values(&fs::read_to_string(path).unwrap_or_default(), "nameserver");
        listed.iter().filter_map(|server| server.parse().ok()).filter(|server| !own.contains(server)).collect::<Vec<_>>()
    };
    RESOLV_CONFS.iter().map(servers_in).find(|servers| !servers.is_empty()).unwrap_or_default()
}

/// The hosts file, with the container's own name at `address` and the `extra` lines. `None` if the node's file is too large to copy and
/// should be mounted instead.
pub fn hosts(network: Network, (address, name): (&str, &str), extra: &str) -> Option<String> {
    let node_hosts = (network == Network::Host).then(|| fs::read_to_string("/etc/hosts").ok()).flatten();
    let base = match node_hosts.as_deref() {
        Some(text) if text.len() <= MAX_HOSTS_BYTES => text,
        Some(_) if extra.is_empty() => return None,
        _ => LOOPBACK,
    };
    // Put the extra lines first, because the first line with a name wins.
    Some(format!("{extra}{}\n{address} {name}\n", base.trim_end()))
}

fn merge(wanted: &DnsConfig, network: Network, files: &[String]) -> String {
    let is_reachable = |server: &String| network == Network::Host || !server.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let servers = |file: &String| values(file, "nameserver").into_iter().filter(is_reachable).collect::<Vec<_>>();
    let or_default = |configured: &[String], found: Vec<String>| if configured.is_empty() { found } else { configured.to_vec() };
    let servers = or_default(&wanted.servers, files.iter().map(servers).find(|found| !found.is_empty()).unwrap_or_default());
    if servers.is_empty() {
        tracing::warn!("this node has no DNS server reachable from task network namespaces: set servers in the network's dns block");
    }
    let mut text: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    for (key, configured) in [("search", &wanted.searches), ("options", &wanted.options)] {
        let mut found = files.first().map(|file| values(file, key)).unwrap_or_default();
        if key == "search" && found.is_empty() {
            found = files.first().map(|file| values(file, "domain")).unwrap_or_default();
        }
        // Drop `trust-ad`, which was meant for a resolver on the same machine.
        found.retain(|value| value != "trust-ad");
        let entries = or_default(configured, found);
        if !entries.is_empty() {
            text.push_str(&format!("{key} {}\n", entries.join(" ")));
        }
    }
    text
}

/// The values of all lines with this keyword (resolv.conf(5)).
fn values(file: &str, key: &str) -> Vec<String> {
    let lines = file.lines().filter_map(|line| line.split(['#', ';']).next()).map(str::split_whitespace);
    lines.filter_map(|mut fields| (fields.next() == Some(key)).then_some(fields)).flatten().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_resolver_is_replaced_by_its_upstreams() {
        let files = ["nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n", "# nameserver 1.1.1.1\nnameserver 10.0.0.1 # ours\n"];
        let generate = |wanted, network| merge(&wanted, network, &files.map(str::to_owned));
        assert_eq!(generate(DnsConfig::default(), Network::Isolated), "nameserver 10.0.0.1\nsearch lan\noptions edns0\n");
        let searches = DnsConfig { searches: vec!["a".to_owned(), "b".to_owned()], ..DnsConfig::default() };
        assert_eq!(generate(searches, Network::Host), "nameserver 127.0.0.53\nsearch a b\noptions edns0\n");
        let sidecar = DnsConfig { servers: vec!["127.0.0.1".to_owned()], options: vec!["ndots:2".to_owned()], ..DnsConfig::default() };
        assert_eq!(generate(sidecar, Network::Isolated), "nameserver 127.0.0.1\nsearch lan\noptions ndots:2\n");
    }
}
