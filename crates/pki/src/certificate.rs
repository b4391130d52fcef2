//! Parses the claims of agent and CA certificates. Verification is left to `trust`.
//!
//! An agent certificate has one subject alternative name, `floe://<cluster>/<role>/<id>`; a CA certificate has `floe://<cluster>`. Anything
//! not in the exact form that floe writes is rejected.

use crate::{
    AgentId, ClusterId, Name, Role, Validity,
    parse::{self, ParseError},
};
use floe_model::{Nanos, Timestamp};
use x509_parser::prelude::*;

/// The claims of an agent certificate.
#[derive(Clone, Debug)]
pub(crate) struct Leaf {
    pub(crate) name: Name,
    pub(crate) cluster: ClusterId,
    pub(crate) role: Role,
    /// The ID in the subject alternative name.
    pub(crate) claimed_id: AgentId,
    /// The ID computed from the public key.
    pub(crate) key_id: AgentId,
    pub(crate) validity: Validity,
}

/// The claims of a CA certificate.
#[derive(Clone, Debug)]
pub(crate) struct Root {
    pub(crate) cluster: ClusterId,
    pub(crate) validity: Validity,
    pub(crate) spki: Vec<u8>,
}

/// The subject alternative name of an agent certificate.
pub(crate) fn agent_uri(cluster: ClusterId, role: Role, id: AgentId) -> String {
    format!("{}/{role}/{id}", cluster_uri(cluster))
}

/// The subject alternative name of a CA certificate.
pub(crate) fn cluster_uri(cluster: ClusterId) -> String {
    format!("floe://{cluster}")
}

/// Parses an agent certificate.
pub(crate) fn parse_leaf(der: &[u8]) -> Result<Leaf, ParseError> {
    let certificate = parse_der(der)?;
    let (cluster, role, claimed_id) =
        parse_agent_uri(single_uri(&certificate)?).ok_or("its alternative name is not that of a floe agent")?;
    let usage = certificate.extended_key_usage().ok().flatten().ok_or("it does not specify a key usage")?;
    if !(usage.value.server_auth && usage.value.client_auth) {
        return Err("its key usage does not allow both client and server authentication");
    }
    Ok(Leaf {
        name: parse::common_name(certificate.subject())?,
        cluster,
        role,
        claimed_id,
        key_id: AgentId::from_public_key(certificate.public_key().raw),
        validity: validity(&certificate),
    })
}

/// Parses a CA certificate.
pub(crate) fn parse_root(der: &[u8]) -> Result<Root, ParseError> {
    let certificate = parse_der(der)?;
    let cluster = single_uri(&certificate)?.strip_prefix("floe://").and_then(|text| text.parse().ok());
    if !certificate.is_ca() {
        return Err("it is not a CA certificate");
    }
    Ok(Root {
        cluster: cluster.ok_or("its alternative name is not that of a floe cluster")?,
        validity: validity(&certificate),
        spki: certificate.public_key().raw.to_vec(),
    })
}

fn parse_der(der: &[u8]) -> Result<X509Certificate<'_>, ParseError> {
    if der.len() > crate::MAX_CERTIFICATE_BYTES {
        return Err("it is larger than 4096 bytes");
    }
    let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| "it is not X.509")?;
    if !rest.is_empty() {
        return Err("it has trailing data");
    }
    parse::ed25519_key(certificate.public_key().raw).ok_or("its key is not Ed25519")?;
    Ok(certificate)
}

fn single_uri<'a>(certificate: &X509Certificate<'a>) -> Result<&'a str, ParseError> {
    let names = certificate.subject_alternative_name().ok().flatten();
    match names.map(|names| names.value.general_names.as_slice()) {
        Some([GeneralName::URI(uri)]) => Ok(uri),
        _ => Err("it does not have exactly one alternative name"),
    }
}

fn parse_agent_uri(uri: &str) -> Option<(ClusterId, Role, AgentId)> {
    let mut parts = uri.strip_prefix("floe://")?.split('/');
    let fields = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    parts.next().is_none().then_some(fields)
}

pub(crate) fn validity(certificate: &X509Certificate<'_>) -> Validity {
    let to_timestamp = |time: ASN1Time| Timestamp(Nanos::from_secs(time.timestamp()).0);
    Validity { not_before: to_timestamp(certificate.validity.not_before), not_after: to_timestamp(certificate.validity.not_after) }
}
