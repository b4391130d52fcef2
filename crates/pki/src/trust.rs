//! The trusted CAs of one cluster, and certificate verification against them. During a rotation there are two, the old and the new.

use crate::{
    AgentId, CertificateDer, ClusterId, Fingerprint, MAX_CAS, MAX_CHAIN_LEN, Name, PeerError, Role, Validity,
    certificate::{self, Leaf, Root},
};
use floe_model::{Nanos, Timestamp};
use rustls::pki_types::{TrustAnchor, UnixTime};

/// Why a set of certificates cannot be trusted as CAs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    /// The set is empty.
    #[error("no CA is given: an agent needs the certificate of its cluster's CA")]
    Empty,
    /// The set is too large.
    #[error("{0} CAs are given, and at most {MAX_CAS} are allowed: remove those that are no longer used")]
    TooMany(usize),
    /// A certificate is not a CA certificate in floe's format.
    #[error(
        "the CA certificate cannot be used: {0}; restore the file, or run `floe operator reset -data-dir DIR` to join the cluster again"
    )]
    Malformed(&'static str),
    /// The CAs belong to different clusters.
    #[error("the CAs are of two clusters, {0} and {1}: keep those of one")]
    MixedClusters(ClusterId, ClusterId),
}

/// The verified identity of the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The agent ID, computed from its key.
    pub id: AgentId,
    /// The agent's role.
    pub role: Role,
    /// The agent's cluster, which is always the local one.
    pub cluster: ClusterId,
    /// The agent's name.
    pub name: Name,
    /// When the agent's certificate expires.
    pub not_after: Timestamp,
}

impl Peer {
    /// Returns this peer if it has `role`.
    pub(crate) fn require_role(self, role: Role) -> Result<Self, PeerError> {
        if self.role != role {
            return Err(PeerError::WrongRole { name: self.name, actual: self.role, expected: role });
        }
        Ok(self)
    }
}

impl From<Leaf> for Peer {
    /// The certificate must already be verified.
    fn from(leaf: Leaf) -> Self {
        Self { id: leaf.key_id, role: leaf.role, cluster: leaf.cluster, name: leaf.name, not_after: leaf.validity.not_after }
    }
}

/// The trusted CAs of one cluster: at least one and at most [`MAX_CAS`].
#[derive(Clone, Debug)]
pub struct Trust {
    cluster: ClusterId,
    certificates: Vec<CertificateDer<'static>>,
    roots: Vec<Root>,
    anchors: Vec<TrustAnchor<'static>>,
}

impl Trust {
    /// Trusts exactly these DER CA certificates.
    ///
    /// # Errors
    /// If there are none or too many, one is not a CA certificate, or they belong to different clusters.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, TrustError> {
        if certificates.len() > MAX_CAS {
            return Err(TrustError::TooMany(certificates.len()));
        }
        let roots =
            certificates.iter().map(|der| certificate::parse_root(der)).collect::<Result<Vec<_>, _>>().map_err(TrustError::Malformed)?;
        let cluster = roots.first().ok_or(TrustError::Empty)?.cluster;
        if let Some(other) = roots.iter().find(|root| root.cluster != cluster) {
            return Err(TrustError::MixedClusters(cluster, other.cluster));
        }
        let anchor = |der| webpki::anchor_from_trusted_cert(der).map(|anchor| anchor.to_owned());
        let anchors = certificates.iter().map(anchor).collect::<Result<_, _>>();
        let anchors = anchors.map_err(|_| TrustError::Malformed("it cannot be used as a trust anchor"))?;
        Ok(Self { cluster, certificates, roots, anchors })
    }

    /// The cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The CA certificates, in the order given.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Verifies `chain` at `now` and returns its peer. Only the first certificate, the peer's own, is used; the rest proves nothing and is
    /// ignored.
    ///
    /// # Errors
    /// If the chain is empty or too long, or the certificate is not currently valid for this cluster.
    pub fn verify(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> Result<Peer, PeerError> {
        let leaf_der = first_certificate(chain)?;
        let leaf = certificate::parse_leaf(leaf_der).map_err(PeerError::Malformed)?;
        self.check(leaf_der, &leaf, now)?;
        Ok(leaf.into())
    }

    /// As [`verify`](Self::verify), but also requires `role`.
    ///
    /// # Errors
    /// As `verify`, and if the peer has another role.
    pub fn verify_role(&self, chain: &[CertificateDer<'_>], role: Role, now: Timestamp) -> Result<Peer, PeerError> {
        self.verify(chain, now)?.require_role(role)
    }

    /// Verifies `leaf_der`, whose parsed claims are `leaf`, at `now`. Returns the certificate of the CA that signed it.
    pub(crate) fn check(&self, leaf_der: &CertificateDer<'_>, leaf: &Leaf, now: Timestamp) -> Result<&CertificateDer<'static>, PeerError> {
        let (name, validity) = (&leaf.name, leaf.validity);
        // The claims are still unverified here, but a false one can only change which error is returned.
        if leaf.cluster != self.cluster {
            return Err(PeerError::WrongCluster { theirs: leaf.cluster, ours: self.cluster });
        }
        if now > validity.not_after {
            return Err(PeerError::Expired { name: name.clone(), not_after: validity.not_after, now });
        }
        if now < validity.not_before {
            return Err(PeerError::NotYetValid { name: name.clone(), not_before: validity.not_before, now });
        }
        let (root, signer) = self.signer(leaf_der, now).map_err(|error| to_peer_error(name, error))?;
        let Validity { not_before, not_after } = root.validity;
        if now < not_before || now > not_after {
            return Err(PeerError::CaNotValidNow { not_before, not_after, now });
        }
        if leaf.claimed_id != leaf.key_id {
            return Err(PeerError::IdMismatch { name: name.clone(), claimed: leaf.claimed_id, key: leaf.key_id });
        }
        Ok(signer)
    }

    /// The CA that signed `leaf_der`, both parsed and in DER.
    fn signer(&self, leaf_der: &CertificateDer<'_>, now: Timestamp) -> Result<(&Root, &CertificateDer<'static>), webpki::Error> {
        let now = UnixTime::since_unix_epoch(Nanos(now.0).to_std());
        let usage = webpki::KeyUsage::server_auth();
        let leaf_der = webpki::EndEntityCert::try_from(leaf_der)?;
        let path = leaf_der.verify_for_usage(&[webpki::ring::ED25519], &self.anchors, &[], now, usage, None, None)?;
        let mut cas = self.anchors.iter().zip(self.roots.iter().zip(&self.certificates));
        cas.find(|(anchor, _)| *anchor == path.anchor()).map(|(_, found)| found).ok_or(webpki::Error::UnknownIssuer)
    }
}

/// The first certificate of a chain, after checking the chain's length.
fn first_certificate<'a, 'b>(chain: &'a [CertificateDer<'b>]) -> Result<&'a CertificateDer<'b>, PeerError> {
    if chain.len() > MAX_CHAIN_LEN {
        return Err(PeerError::ChainTooLong(chain.len()));
    }
    chain.first().ok_or(PeerError::NoCertificate)
}

fn to_peer_error(name: &Name, error: webpki::Error) -> PeerError {
    use webpki::Error as E;
    match error {
        E::UnknownIssuer | E::InvalidSignatureForPublicKey => PeerError::UnknownCa { name: name.clone() },
        other => PeerError::Unusable { name: name.clone(), reason: other.to_string() },
    }
}

impl Fingerprint {
    /// Returns the only CA certificate that a joining agent trusts: the last of `chain`, if it has this fingerprint.
    ///
    /// # Errors
    /// If the chain is empty or too long, or ends in another CA.
    pub fn pinned_ca<'a, 'b>(self, chain: &'a [CertificateDer<'b>]) -> Result<&'a CertificateDer<'b>, PeerError> {
        first_certificate(chain)?;
        let last = chain.last().ok_or(PeerError::NoCertificate)?;
        let presented = Fingerprint::of(last);
        if presented == self { Ok(last) } else { Err(PeerError::WrongCa { pinned: self, presented }) }
    }
}
