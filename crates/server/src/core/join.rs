//! Issues join tokens and certificates.

use super::node_trust::IngressNodes;
use crate::signers::Signers;
use axum::http::StatusCode;
use floe_model::{Nanos, Timestamp};
use floe_pki::{BootstrapSecret, Ca, Credentials, JoinToken, Role, TokenHash};
use floe_state::State;
use parking_lot::RwLock;
use std::{collections::BTreeMap, sync::Arc};

/// Validity period of an agent certificate. Members renew theirs daily.
pub const CERTIFICATE_LIFETIME: Nanos = Nanos::from_mins(30 * 24 * 60);
/// Validity period of a cluster CA.
pub const CA_LIFETIME: Nanos = Nanos::from_mins(10 * 365 * 24 * 60);

type Failure = (StatusCode, String);

/// Admits machines to the cluster, using this server's CA keys.
#[derive(Clone)]
pub struct JoinHandler {
    pub(crate) signers: Signers,
    pub(crate) credentials: Credentials,
    pub(crate) secret: Option<BootstrapSecret>,
    /// The hosts that may join with a host secret, by name.
    hosts: Arc<RwLock<BTreeMap<String, Role>>>,
    pub(super) ingress_nodes: Arc<IngressNodes>,
}

impl JoinHandler {
    /// Creates a handler. `secret` is the bootstrap secret of the initial servers, while it is configured.
    pub fn new(signers: Signers, credentials: Credentials, secret: Option<BootstrapSecret>) -> Self {
        Self { signers, credentials, secret, hosts: Arc::default(), ingress_nodes: Arc::default() }
    }

    /// The agents that this server has recently refused because their certificates have expired.
    pub(crate) fn expired_peers(&self) -> Vec<floe_pki::Peer> {
        self.credentials.expired_peers()
    }

    pub(crate) fn declare_hosts(&self, hosts: BTreeMap<String, Role>) {
        *self.hosts.write() = hosts;
    }

    pub(crate) fn declares(&self, name: &str, role: Role) -> bool {
        self.hosts.read().get(name) == Some(&role)
    }

    /// Generates a join token, and returns it with the hash that the cluster stores.
    pub(crate) fn generate_token(&self, state: &State) -> Result<(JoinToken, String), Failure> {
        let token = JoinToken::generate(self.signer(state)?.fingerprint());
        let hash = hex(token.hash());
        Ok((token, hash))
    }

    /// The CAs whose keys this server has.
    pub(crate) fn signers(&self) -> &Signers {
        &self.signers
    }

    /// The current signing CA.
    pub(crate) fn signer(&self, state: &State) -> Result<Arc<Ca>, Failure> {
        let reason = "the cluster CA was rotated, and this server does not have the new CA key yet: retry, or use another server";
        self.signers.signer(state).ok_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, reason.to_owned()))
    }

    /// The certificates of the trusted CAs, with the signing CA first.
    pub(crate) fn ca_certificates(&self, state: &State) -> Vec<Vec<u8>> {
        match state.ca_state() {
            None => self.credentials.trust().certificates().iter().map(|c| c.to_vec()).collect(),
            Some(cas) => cas.trusted().into_iter().map(<[u8]>::to_vec).collect(),
        }
    }

    pub(crate) fn issue(&self, state: &State, request: &[u8], role: Role, now: Timestamp) -> Result<(Vec<u8>, floe_pki::Request), Failure> {
        let request = floe_pki::Request::verify(request).map_err(|e| (StatusCode::BAD_REQUEST, e.to_string()))?;
        let issued = self.signer(state)?.issue(&request, role, now, CERTIFICATE_LIFETIME);
        let certificate = issued.map_err(|e| (StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))?;
        Ok((certificate.to_vec(), request))
    }
}

pub(crate) fn hex(hash: TokenHash) -> String {
    hex::encode(hash.0)
}
