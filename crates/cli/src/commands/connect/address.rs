//! Parses `ssh://` addresses. No part of one can become an option of ssh, or be expanded by a shell in its configuration.

use anyhow::{Context, bail, ensure};
use std::{net::Ipv6Addr, num::NonZeroU16};

/// `ssh://[USER@]HOST[:PORT][?sudo=true&api-port=PORT]`. Absent parts come from the SSH configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SshAddress {
    pub(super) user: Option<String>,
    pub(super) host: String,
    pub(super) port: Option<NonZeroU16>,
    /// Whether the operator token is read with `sudo`.
    pub(super) uses_sudo: bool,
    /// The port of the agent's HTTP API, if it is not to be detected.
    pub(super) api_port: Option<NonZeroU16>,
}

impl SshAddress {
    /// Returns `None` for an address with another scheme.
    pub(super) fn parse(address: &str) -> anyhow::Result<Option<Self>> {
        let parsed = address.strip_prefix("ssh://").map(Self::parse_rest).transpose();
        parsed.with_context(|| format!("address {address:?} is not ssh://[USER@]HOST[:PORT]"))
    }

    fn parse_rest(rest: &str) -> anyhow::Result<Self> {
        let (authority, options) = rest.split_once('?').unwrap_or((rest, ""));
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let (user, endpoint) = authority.rsplit_once('@').map_or((None, authority), |(user, endpoint)| (Some(user), endpoint));
        ensure!(user.is_none_or(|user| user.split('@').all(is_name)), "the user name is invalid");
        let (host, port) = match endpoint.rsplit_once(':') {
            Some((host, port)) if !endpoint.ends_with(']') => (host, Some(parse_port(port)?)),
            _ => (endpoint, None),
        };
        let ipv6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).filter(|ip| ip.parse::<Ipv6Addr>().is_ok());
        ensure!(ipv6.is_some() || is_name(host), "the host name is invalid (an IPv6 address needs brackets)");
        let mut address = Self { user: user.map(str::to_owned), host: ipv6.unwrap_or(host).to_owned(), port, ..Self::default() };
        for option in options.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("sudo", value @ ("true" | "false"))) => address.uses_sudo = value == "true",
                Some(("api-port", port)) => address.api_port = Some(parse_port(port)?),
                _ => bail!("unknown option {option:?}; the options are sudo=true and api-port=PORT"),
            }
        }
        Ok(address)
    }
}

/// Whether `text` is a plain name, which cannot be read as a flag.
pub(in crate::commands) fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('-') && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn parse_port(text: &str) -> anyhow::Result<NonZeroU16> {
    text.parse().ok().with_context(|| format!("{text:?} is not a port"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn all_parts_are_read() {
        let parsed = SshAddress::parse("ssh://ci@corp@[2001:db8::1]:2222/?sudo=true&api-port=4700").unwrap().unwrap();
        let (port, api_port) = (NonZeroU16::new(2222), NonZeroU16::new(4700));
        assert_eq!(parsed, SshAddress { user: Some("ci@corp".into()), host: "2001:db8::1".into(), port, uses_sudo: true, api_port });
        assert_eq!(SshAddress::parse("ssh://[::1]").unwrap(), Some(SshAddress { host: "::1".into(), ..SshAddress::default() }));
        assert_eq!(SshAddress::parse("https://n1").unwrap(), None);
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for rest in ["", "-v", "-v@n1", "root@", "@n1", "a b", "n1:0", "n1:x", "n1/path", "::1", "a:secret@n1", "$(a)", "n1?port=1"] {
            assert!(SshAddress::parse(&format!("ssh://{rest}")).is_err(), "{rest}");
        }
    }
}
