//! Links with other regions, the single-use tokens that create them, and this region's federation addresses.
//!
//! A link pins the other region's CAs. Joining never replaces the CAs of an existing link; only the linked region itself can, with
//! [`RegionChange::Update`]. Backups contain none of these tables, so a restore cannot revive a revoked link or a used token.

use crate::State;
use floe_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The maximum number of linked regions.
pub const MAX_REGION_LINKS: usize = 32;
/// The maximum number of stored federation tokens.
pub const MAX_REGION_TOKENS: usize = 100;
/// The maximum number of servers that a link lists.
pub const MAX_REGION_SERVERS: usize = 32;
/// The maximum length of a linked region's name.
pub const MAX_REGION_NAME_BYTES: usize = 64;
/// The maximum length of each text that describes another region's server.
pub const MAX_SERVER_TEXT_BYTES: usize = 300;

/// A linked region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLink {
    /// The region's name.
    pub name: String,
    /// The cluster ID in its CA certificates.
    pub cluster: String,
    /// Its CA certificates, in DER.
    pub cas: Vec<Vec<u8>>,
    /// Its servers.
    pub servers: Vec<ServerEndpoint>,
    /// The index of that region's state from which `cas` and `servers` were taken.
    pub remote_index: u64,
    /// Whether a server's configuration has declared the link. Such a link ends when no server declares it any more.
    pub declared: bool,
    /// The index at which the region joined.
    pub create_index: u64,
    /// The index of the last change.
    pub modify_index: u64,
}

/// A server, as other regions know it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEndpoint {
    /// The server's ID.
    pub id: String,
    /// The server's name.
    pub name: String,
    /// The server's datacenter.
    pub datacenter: String,
    /// The advertised federation address, as `host:port`.
    pub address: String,
    /// The advertised RPC address, which is only displayed.
    pub rpc_address: String,
    /// The server's floe version.
    pub version: String,
    /// The server's `authoritative_region`; empty if it has none.
    pub authoritative_region: String,
}

/// A server of this region whose federation port is open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FederationServer {
    /// What other regions are told.
    pub endpoint: ServerEndpoint,
    /// The regions that its configuration declares.
    pub peers: BTreeSet<String>,
}

/// A stored federation token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRegionToken {
    /// The hash of the secret, in hex.
    pub hash: String,
    /// The expiry time.
    pub expires: Timestamp,
    /// The region that used the token; empty while unused.
    pub used_by: String,
    /// The index of the last change.
    pub modify_index: u64,
}

/// See [`crate::Command::Regions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionChange {
    /// Stores a new token, and removes the expired ones.
    CreateToken {
        /// The hash of the secret, in hex.
        hash: String,
        /// The expiry time.
        expires: Timestamp,
    },
    /// Links a region. Repeating it changes nothing.
    Join {
        /// The region.
        link: RegionLink,
        /// The hash of the token to consume, in the region that issued it.
        token: Option<String>,
    },
    /// Replaces a linked region's CAs and servers, unless the stored ones are newer.
    Update(RegionLink),
    /// Removes a link.
    Leave {
        /// The region's name.
        name: String,
    },
    /// Records a server's federation address and declared peers.
    PutServer(FederationServer),
    /// Removes a server that has closed its federation port or left the cluster.
    RemoveServer {
        /// The server's ID.
        id: String,
    },
}

/// Why a [`RegionChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RegionRefusal {
    /// There is no such link.
    #[error("region {0:?} is not linked: floe region list shows the linked regions")]
    NotLinked(String),
    /// The name is linked with other CAs.
    #[error(
        "region {0:?} is already linked, with another cluster or CA: give the new cluster another region name, or remove the old link \
         first (floe region leave)"
    )]
    NameTaken(String),
    /// The cluster is linked under another name.
    #[error("the cluster of region {name:?} is already linked as {linked:?}: remove that link first (floe region leave)")]
    ClusterLinked {
        /// The name that it has now.
        name: String,
        /// The name of the existing link.
        linked: String,
    },
    /// The region's description breaks a rule or a limit.
    #[error("region {name:?} cannot be linked: {reason}")]
    Invalid {
        /// The region's name, shortened.
        name: String,
        /// The rule.
        reason: String,
    },
    /// The token was not issued by this cluster, or has expired and been removed.
    #[error("the federation token is unknown or has expired: create a new one (floe region token)")]
    TokenUnknown,
    /// The token was used.
    #[error("the federation token was already used by region {0:?}: create a new one (floe region token)")]
    TokenUsed(String),
    /// The table is at [`MAX_REGION_TOKENS`].
    #[error("{MAX_REGION_TOKENS} federation tokens are already outstanding: wait for some to expire")]
    TooManyTokens,
}

/// Checks that a region with this name can be linked.
///
/// # Errors
/// If the name is empty or too long, or has characters that would need quoting in a URL or header.
pub fn check_region_name(name: &str) -> Result<(), RegionRefusal> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if (1..=MAX_REGION_NAME_BYTES).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('.') {
        return Ok(());
    }
    Err(invalid(
        name,
        format!("its name must have 1 to {MAX_REGION_NAME_BYTES} ASCII letters, digits, '-', '_' or '.', and no leading '.'"),
    ))
}

/// Whether `address` is a `host:port`.
pub fn is_address(address: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let is_host_name = |(host, port): (&str, &str)| !host.is_empty() && host.chars().all(is_allowed) && port.parse::<u16>().is_ok();
    address.len() <= MAX_SERVER_TEXT_BYTES
        && (address.parse::<core::net::SocketAddr>().is_ok() || address.rsplit_once(':').is_some_and(is_host_name))
}

/// Whether a text from another region is short and safe to print.
pub fn is_plain_text(text: &str) -> bool {
    text.len() <= MAX_SERVER_TEXT_BYTES && !text.chars().any(char::is_control)
}

fn invalid(name: &str, reason: String) -> RegionRefusal {
    RegionRefusal::Invalid { name: name.chars().take(MAX_REGION_NAME_BYTES).collect(), reason }
}

impl RegionLink {
    /// Checks the name and the server list, which come from the other region.
    ///
    /// # Errors
    /// If they break a rule or a limit.
    pub fn validate(&self) -> Result<(), RegionRefusal> {
        check_region_name(&self.name)?;
        if self.servers.len() > MAX_REGION_SERVERS {
            return Err(invalid(&self.name, format!("it lists {} servers, and the limit is {MAX_REGION_SERVERS}", self.servers.len())));
        }
        let is_valid = |s: &ServerEndpoint| {
            let texts = [&s.id, &s.name, &s.datacenter, &s.rpc_address, &s.version, &s.authoritative_region];
            is_address(&s.address) && texts.iter().all(|text| is_plain_text(text))
        };
        if !self.servers.iter().all(is_valid) {
            return Err(invalid(&self.name, "one of its servers has an invalid address, name, datacenter or version".to_owned()));
        }
        Ok(())
    }

    /// Whether `update` describes the same cluster at a later time, and differs. A lagging server must not undo a change.
    pub fn is_outdated_by(&self, update: &RegionLink) -> bool {
        update.cluster == self.cluster
            && update.remote_index > self.remote_index
            && (update.cas != self.cas || update.servers != self.servers)
    }
}

impl State {
    /// The link with a region.
    pub fn region_link(&self, name: &str) -> Option<&Arc<RegionLink>> {
        self.region_links.get(name)
    }

    /// All links, by name.
    pub fn region_links(&self) -> impl Iterator<Item = &Arc<RegionLink>> {
        self.region_links.values()
    }

    /// This region's servers whose federation port is open, by ID.
    pub fn federation_servers(&self) -> impl Iterator<Item = &Arc<FederationServer>> {
        self.federation_servers.values()
    }

    /// The names of the servers whose configuration declares `region`.
    pub fn servers_declaring(&self, region: &str) -> Vec<String> {
        self.federation_servers().filter(|server| server.peers.contains(region)).map(|server| server.endpoint.name.clone()).collect()
    }

    /// Whether a federation token could still be used.
    pub fn has_unused_region_token(&self, now: Timestamp) -> bool {
        self.region_tokens.values().any(|token| token.used_by.is_empty() && token.expires > now)
    }

    /// Checks that `link` may be added, with the token that has this hash, if any. Returns whether the region is already linked.
    ///
    /// # Errors
    /// If the token is not valid for it, or it is invalid or conflicts with another link.
    pub fn check_region_join(&self, link: &RegionLink, token: Option<&str>, now: Timestamp) -> Result<bool, RegionRefusal> {
        // A cluster ID is only a claim in a self-signed certificate, so the same region must also have a pinned CA.
        let existing = self.region_link(&link.name);
        let is_linked = existing.is_some_and(|old| old.cluster == link.cluster && old.cas.iter().any(|ca| link.cas.contains(ca)));
        if let Some(hash) = token {
            let token = self.region_tokens.get(hash).filter(|token| token.expires > now).ok_or(RegionRefusal::TokenUnknown)?;
            // The region that used the token may repeat its request after a lost response, but only while its link exists.
            let is_retry = is_linked && token.used_by == link.name;
            if !token.used_by.is_empty() && !is_retry {
                return Err(RegionRefusal::TokenUsed(token.used_by.clone()));
            }
        }
        link.validate()?;
        if is_linked {
            return Ok(true);
        }
        if existing.is_some() {
            return Err(RegionRefusal::NameTaken(link.name.clone()));
        }
        if let Some(other) = self.region_links().find(|other| other.cluster == link.cluster) {
            return Err(RegionRefusal::ClusterLinked { name: link.name.clone(), linked: other.name.clone() });
        }
        if self.region_links.len() >= MAX_REGION_LINKS {
            return Err(invalid(&link.name, format!("{MAX_REGION_LINKS} regions are already linked, which is the limit")));
        }
        Ok(false)
    }
}
