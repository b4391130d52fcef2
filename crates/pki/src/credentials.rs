//! A running agent's certificate and trusted CAs. Both can be replaced without affecting open connections; each new handshake uses the
//! current ones.

mod expiry;
mod foreign;
mod verifier;

use crate::{
    AgentId, CertificateDer, Clock, ClockLag, Fingerprint, Keypair, Peer, PeerError, Trust, Validity, certificate,
    clock_lag::LagTracker,
    tls::{self, ALPN_H2},
};
use floe_model::Timestamp;
use parking_lot::{Mutex, RwLock};
use rustls::{ClientConfig, ServerConfig, server::danger::ClientCertVerifier, sign::CertifiedKey};
use std::{collections::BTreeMap, fmt, sync::Arc};
use verifier::{CertResolver, ExpectedPeer, Verifier};

/// Why the agent cannot use a certificate as its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The certificate is for another key.
    #[error(
        "the certificate is for the key of {certificate}, and this agent's key is that of {ours}: restore the identity file, or run `floe operator reset -data-dir DIR` to join again"
    )]
    KeyMismatch {
        /// The ID of the certificate's key.
        certificate: AgentId,
        /// The ID of the agent's key.
        ours: AgentId,
    },
    /// The certificate is invalid under the agent's own trusted CAs.
    #[error(
        "the agent's own certificate is not valid under the CAs that it trusts: check the clock, or run `floe operator reset -data-dir DIR` to join the cluster again"
    )]
    Invalid(#[source] PeerError),
}

/// Key, certificate and trusted CAs of a running agent. Clones share them, including replacements.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    key: Keypair,
    clock: Clock,
    /// Locked only to clone or swap the pointer.
    current: RwLock<Arc<Material>>,
    clock_lag: LagTracker,
    /// Agents with an expired certificate, and when each was last refused.
    expired_peers: Mutex<BTreeMap<AgentId, (Peer, Timestamp)>>,
}

/// The parts that are replaced atomically.
struct Material {
    /// The chain (leaf and issuing CA) with the private key.
    certified: Arc<CertifiedKey>,
    me: Peer,
    validity: Validity,
    issuer: Fingerprint,
    trust: Trust,
}

impl Credentials {
    /// Creates the credentials of the agent with `key` and `certificate` (DER). `clock` is read at every handshake.
    ///
    /// The validity period is not checked, so an agent with a wrong clock still starts and reports the problem when it connects (see
    /// [`validity`](Self::validity)).
    ///
    /// # Errors
    /// If the certificate is for another key, or is invalid under `trust`.
    pub fn new(key: Keypair, certificate: CertificateDer<'static>, trust: Trust, clock: Clock) -> Result<Self, CredentialsError> {
        let material = Material::new(&key, certificate, trust)?;
        let current = RwLock::new(Arc::new(material));
        Ok(Self(Arc::new(Shared { key, clock, current, clock_lag: LagTracker::default(), expired_peers: Mutex::default() })))
    }

    /// Replaces the certificate and trusted CAs. Open connections continue; all later handshakes use the new ones.
    ///
    /// # Errors
    /// As [`new`](Self::new), in which case nothing is replaced.
    pub fn replace(&self, certificate: CertificateDer<'static>, trust: Trust) -> Result<(), CredentialsError> {
        let material = Arc::new(Material::new(&self.0.key, certificate, trust)?);
        *self.0.current.write() = material;
        Ok(())
    }

    /// The agent's identity as peers see it.
    pub fn me(&self) -> Peer {
        self.0.current().me.clone()
    }

    /// The validity period of the agent's certificate, which determines when to renew it.
    pub fn validity(&self) -> Validity {
        self.0.current().validity
    }

    /// Fingerprint of the CA that signed the agent's certificate.
    pub fn issuer(&self) -> Fingerprint {
        self.0.current().issuer
    }

    /// The CAs that the agent trusts.
    pub fn trust(&self) -> Trust {
        self.0.current().trust.clone()
    }

    /// The agent's key pair, for requesting the next certificate.
    pub fn keypair(&self) -> &Keypair {
        &self.0.key
    }

    /// The configuration for accepting connections. Client certificates are optional, because a joining agent has none:
    /// [`peer`](Self::peer) identifies the client, and the caller decides what anonymous clients may do. An invalid certificate fails the
    /// handshake.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.server_config_with(Arc::new(self.verifier(ExpectedPeer::Server)))
    }

    fn server_config_with(&self, verifier: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
        let mut config = ServerConfig::builder_with_details(tls::provider(), Arc::new(self.0.clock.clone()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("invariant: ring has cipher suites of TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(CertResolver(self.0.clone())));
        config.alpn_protocols = vec![ALPN_H2.to_vec()];
        // Without tickets there is no resumption and no early data.
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }

    /// The configuration for connecting to any server of the cluster with the agent's certificate. Verifies the server's role but not its
    /// name.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.client_config_for(ExpectedPeer::Server)
    }

    /// The configuration for connecting to a specific agent of any role. Any other agent at its address is rejected.
    pub fn agent_config(&self, id: AgentId) -> Arc<ClientConfig> {
        self.client_config_for(ExpectedPeer::Agent(id))
    }

    fn client_config_for(&self, expected: ExpectedPeer) -> Arc<ClientConfig> {
        let verifier = self.verifier(expected);
        let builder = tls::client_builder(&self.0.clock, move |chain, now| verifier.check(chain, now));
        tls::finish_client(builder.with_client_cert_resolver(Arc::new(CertResolver(self.0.clone()))))
    }

    fn verifier(&self, expected: ExpectedPeer) -> Verifier {
        Verifier { shared: self.0.clone(), expected }
    }

    /// Identifies the peer from a connection's certificates (rustls's `peer_certificates`). Returns `None` if there are none.
    ///
    /// The chain is verified again, so this also tells whether the peer of a long-lived connection is still trusted.
    ///
    /// # Errors
    /// If the certificates are no longer valid.
    pub fn peer(&self, presented: Option<&[CertificateDer<'_>]>) -> Result<Option<Peer>, PeerError> {
        let Some(chain) = presented.filter(|chain| !chain.is_empty()) else { return Ok(None) };
        self.0.verify(chain, self.0.clock.now()).map(Some)
    }

    /// Evidence from peer certificates of the last two minutes that the local clock is behind, if any.
    pub fn clock_lag(&self) -> Option<ClockLag> {
        self.0.clock_lag.current(self.0.clock.now())
    }

    /// Like [`clock_lag`](Self::clock_lag), but returns a value at most once a minute, for logging a warning.
    pub fn clock_lag_to_log(&self) -> Option<ClockLag> {
        self.0.clock_lag.take_for_log(self.0.clock.now())
    }
}

impl Shared {
    fn current(&self) -> Arc<Material> {
        self.current.read().clone()
    }

    /// Verifies a chain at `now` and returns its peer.
    fn verify(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> Result<Peer, PeerError> {
        let trust = &self.current().trust;
        let verified = trust.verify(chain, now);
        if let Err(PeerError::NotYetValid { name, not_before, now }) = &verified {
            // Record clock lag only if the chain verifies at its start time, because anyone can forge a certificate that starts in the
            // future.
            if trust.verify(chain, *not_before).is_ok() {
                self.clock_lag.record(ClockLag { name: name.clone(), not_before: *not_before, now: *now });
            }
        }
        if let Err(PeerError::Expired { not_after, .. }) = &verified
            && let Ok(peer) = trust.verify(chain, *not_after)
        {
            self.record_expired(peer);
        }
        verified
    }
}

impl Material {
    fn new(key: &Keypair, leaf_der: CertificateDer<'static>, trust: Trust) -> Result<Self, CredentialsError> {
        let leaf = certificate::parse_leaf(&leaf_der).map_err(|reason| CredentialsError::Invalid(PeerError::Malformed(reason)))?;
        if leaf.key_id != key.id() {
            return Err(CredentialsError::KeyMismatch { certificate: leaf.key_id, ours: key.id() });
        }
        // Verify at the certificate's own expiry time, so that the local clock does not matter.
        let signer = trust.check(&leaf_der, &leaf, leaf.validity.not_after).map_err(CredentialsError::Invalid)?;
        let issuer = Fingerprint::of(signer);
        let certified = Arc::new(CertifiedKey::new(vec![leaf_der, signer.clone()], key.tls_key()));
        let validity = leaf.validity;
        Ok(Self { certified, me: leaf.into(), validity, issuer, trust })
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.0.current().me).finish()
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("key", &self.key).finish_non_exhaustive()
    }
}
