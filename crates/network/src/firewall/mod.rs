//! Detects host firewalls that drop the bridge's forwarded traffic.
//!
//! A packet must be accepted by every table, so a rule in floe's own table cannot help. The other tables are read, never changed, and reported with
//! the commands that fix them.

mod filter;
pub(crate) mod legacy;
pub(crate) mod nftables;

use crate::config::NetworkConfig;
use filter::{Direction, Filter, Packet};

/// A base chain on the forward hook.
#[derive(Debug)]
pub(crate) struct Firewall {
    origin: Origin,
    filter: Filter,
}

#[derive(Debug)]
enum Origin {
    Nftables { family: &'static str, table: String },
    Legacy,
}

impl Firewall {
    /// Returns a warning, with the fix, if this chain certainly blocks the bridge's traffic on all `uplinks`. If `uplinks` is empty, the
    /// uplink's name is treated as unknown.
    pub(crate) fn problem(&self, config: &NetworkConfig, uplinks: &[String]) -> Option<String> {
        let blocks = |direction| {
            let drops_on =
                |uplink: Option<&str>| Packet::handshake(config, uplink, direction).iter().any(|packet| self.filter.drops(packet));
            if uplinks.is_empty() { drops_on(None) } else { uplinks.iter().all(|uplink| drops_on(Some(uplink))) }
        };
        let effect = match (blocks(Direction::Inbound), blocks(Direction::Outbound)) {
            (true, true) => "other machines cannot reach mapped ports and tasks cannot reach other machines",
            (true, false) => "other machines cannot reach mapped ports",
            (false, true) => "tasks cannot reach other machines",
            (false, false) => return None,
        };
        let location = match &self.origin {
            Origin::Nftables { family, table } => format!("chain {} of nftables table {family} {table}", self.filter.base_chain),
            Origin::Legacy => "chain FORWARD of iptables-legacy".to_owned(),
        };
        Some(format!("{location} drops forwarded packets, so {effect}: {}", self.fix_instructions(&config.bridge)))
    }

    fn fix_instructions(&self, bridge: &str) -> String {
        let chain = &self.filter.base_chain;
        let iptables = |program: &str| {
            format!(
                "run `{program} -I FORWARD -i {bridge} -j ACCEPT` and \
                 `{program} -I FORWARD -o {bridge} -m conntrack --ctstate DNAT,ESTABLISHED,RELATED -j ACCEPT`"
            )
        };
        let Origin::Nftables { family, table } = &self.origin else { return iptables("iptables-legacy") };
        match (*family, table.as_str(), chain.as_str()) {
            ("ip", "filter", "FORWARD") => iptables("iptables-nft"),
            (_, "firewalld", _) => {
                format!("run `firewall-cmd --permanent --zone=trusted --add-interface={bridge}` and `firewall-cmd --reload`")
            }
            (_, "nixos-fw", _) => format!("add `iifname \"{bridge}\" accept` to networking.firewall.extraForwardRules"),
            _ => {
                let insert = format!("nft insert rule {family} {table} {chain}");
                format!("run `{insert} iifname {bridge} accept` and `{insert} oifname {bridge} ct status snat,dnat accept`")
            }
        }
    }
}
