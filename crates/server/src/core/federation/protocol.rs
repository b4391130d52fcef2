//! The paths and messages of the federation port. Bodies are MessagePack with field names.

use super::Federation;
use axum::body::Bytes;
use floe_pki::{CertificateDer, Trust};
use floe_state::{
    State,
    regions::{RegionLink, ServerEndpoint, check_region_name},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Raised when a change is not compatible. Regions with different protocol versions refuse each other.
pub(crate) const VERSION: &str = "1";
/// The request header with the protocol version.
pub(crate) const VERSION_HEADER: &str = "x-floe-federation";
/// Marks a response of the listener itself, which no handler has seen.
pub(crate) const REFUSED_HEADER: &str = "x-floe-federation-refused";

/// All other paths belong to the HTTP API.
pub(crate) const PREFIX: &str = "/federation/";
/// `()` to a [`Description`] with only the name and the CAs. Needs no link.
pub(crate) const HELLO: &str = "/federation/hello";
/// [`JoinRequest`] to [`Joined`]. Needs no link.
pub(crate) const JOIN: &str = "/federation/join";
/// `()` to `()`.
pub(crate) const LEAVE: &str = "/federation/leave";
/// [`Description`] to [`Exchanged`].
pub(crate) const EXCHANGE: &str = "/federation/exchange";
pub(crate) const REPLICATE: &str = "/federation/replicate";
pub(crate) const ROLLOUT: &str = "/federation/rollout";

/// The maximum size of the messages in this file.
pub(crate) const MAX_MESSAGE_BYTES: usize = 128 << 10;
/// The maximum length of an error text from another region.
const MAX_ERROR_CHARS: usize = 1_000;

/// What a region tells another about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) name: String,
    pub(crate) cas: Vec<Vec<u8>>,
    pub(crate) servers: Vec<ServerEndpoint>,
    /// The index of the state that `cas` and `servers` come from.
    pub(crate) index: u64,
    /// The leader's ID; empty if the sender knows none.
    pub(crate) leader: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Exchanged {
    pub(crate) region: Description,
    /// Whether the responder's state has the caller's CAs.
    pub(crate) has_cas: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) region: Description,
    pub(crate) credential: Credential,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Credential {
    /// The text of a federation token.
    Token(String),
    /// A proof of the shared secret.
    Proof(Vec<u8>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Joined {
    pub(crate) region: Description,
    /// The responder's proof, if the request had one.
    pub(crate) proof: Vec<u8>,
    /// Why the responder cannot connect back, after a join by token.
    pub(crate) unreachable: Option<String>,
}

impl Federation {
    pub(crate) fn describe(&self, state: &State) -> Result<Description, String> {
        let cas = match state.ca_state() {
            Some(cas) => cas.trusted().into_iter().map(<[u8]>::to_vec).collect(),
            None => self.credentials()?.trust().certificates().iter().map(|ca| ca.to_vec()).collect(),
        };
        Ok(Description {
            name: self.region.clone(),
            cas,
            servers: state.federation_servers().map(|server| server.endpoint.clone()).collect(),
            index: state.index(),
            leader: self.consensus.status().leader.map(|leader| leader.id.to_string()).unwrap_or_default(),
        })
    }
}

impl Description {
    /// Validates the description. The cluster ID comes from the CA certificates.
    pub(crate) fn to_link(&self) -> Result<RegionLink, String> {
        check_region_name(&self.name).map_err(|refusal| refusal.to_string())?;
        let link = RegionLink {
            name: self.name.clone(),
            cluster: trust(&self.cas)?.cluster().to_string(),
            cas: self.cas.clone(),
            servers: self.servers.clone(),
            remote_index: self.index,
            ..RegionLink::default()
        };
        link.validate().map_err(|refusal| refusal.to_string())?;
        Ok(link)
    }

    pub(crate) fn party(&self) -> floe_pki::federation::Party<'_> {
        (&self.name, &self.cas)
    }
}

pub(crate) fn trust(cas: &[Vec<u8>]) -> Result<Trust, String> {
    let certificates = cas.iter().take(floe_pki::MAX_CAS + 1).map(|ca| CertificateDer::from(ca.clone())).collect();
    Trust::new(certificates).map_err(|_| "the region's CA certificates are not those of one floe cluster".to_owned())
}

pub(crate) fn encode(message: &impl Serialize) -> Result<Bytes, String> {
    floe_model::msgpack::to_vec(message).map(Bytes::from).map_err(|error| format!("encode a federation message: {error}"))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    floe_model::msgpack::from_slice(bytes).map_err(|error| printable(&format!("decode a federation message: {error}")))
}

/// Shortens a text from another region, and removes its control characters.
pub(crate) fn printable(text: &str) -> String {
    text.trim().chars().take(MAX_ERROR_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Checks the protocol version of a request to `region`.
pub(crate) fn check_version(region: &str, sent: Option<&str>) -> Result<(), String> {
    if sent == Some(VERSION) {
        return Ok(());
    }
    let sent: String = sent.unwrap_or("none").chars().take(16).collect();
    Err(format!("region {region:?} uses federation protocol {VERSION}, and the caller {sent}: upgrade floe in the older region"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Nanos, Timestamp};
    use floe_pki::{Ca, ClusterId};

    #[test]
    fn another_protocol_version_is_refused_by_name() {
        assert_eq!(check_version("hel", Some(VERSION)), Ok(()));
        let error = check_version("hel", Some("2")).unwrap_err();
        assert!(error.starts_with("region \"hel\" uses federation protocol 1, and the caller 2"), "{error}");
        assert!(check_version("hel", None).is_err());
    }

    #[test]
    fn cluster_id_comes_from_the_cas() {
        let ca = |cluster| Ca::create(cluster, Timestamp(1_700_000_000_000_000_000), Nanos::from_hours(1)).unwrap().certificate().to_vec();
        let link = |cas| Description { name: "hel".to_owned(), cas, ..Description::default() }.to_link();
        let cluster = ClusterId::generate();
        assert_eq!(link(vec![ca(cluster), ca(cluster)]).unwrap().cluster, cluster.to_string());
        for cas in [vec![], vec![vec![1, 2]], vec![ca(cluster), ca(ClusterId::generate())], vec![ca(cluster); floe_pki::MAX_CAS + 1]] {
            assert!(link(cas).is_err());
        }
    }
}
