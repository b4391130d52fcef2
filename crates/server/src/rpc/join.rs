//! The join endpoint: issues a certificate to a machine that has a join token, and renews members' certificates.

use super::{Failure, RpcCtx, decode, encode, enroll::named_hash, node_trust::IngressNodes};
use crate::{server::ServerError, signers::Signers};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{Join, Joined, Renew, Renewed};
use floe_model::{Nanos, Timestamp};
use floe_pki::{BootstrapSecret, Ca, Credentials, JoinToken, Role, TokenHash};
use floe_rpc::Caller;
use floe_state::{Command, State, tokens::JoinRole};
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

/// Validity period of an agent certificate. Members renew theirs daily.
pub const CERTIFICATE_LIFETIME: Nanos = Nanos::from_mins(30 * 24 * 60);

/// Validity period of a cluster CA.
pub const CA_LIFETIME: Nanos = Nanos::from_mins(10 * 365 * 24 * 60);

/// Admits machines to the cluster, using this server's CA keys.
#[derive(Clone)]
pub struct JoinHandler {
    pub(super) signers: Signers,
    pub(super) credentials: Credentials,
    pub(super) secret: Option<BootstrapSecret>,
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
        *self.hosts.write().unwrap_or_else(PoisonError::into_inner) = hosts;
    }

    pub(super) fn declares(&self, name: &str, role: Role) -> bool {
        self.hosts.read().unwrap_or_else(PoisonError::into_inner).get(name) == Some(&role)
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

    fn issue(&self, state: &State, request: &[u8], role: Role, now: Timestamp) -> Result<(Vec<u8>, floe_pki::Request), Failure> {
        let request = floe_pki::Request::verify(request).map_err(|e| (StatusCode::BAD_REQUEST, e.to_string()))?;
        let issued = self.signer(state)?.issue(&request, role, now, CERTIFICATE_LIFETIME);
        let certificate = issued.map_err(|e| (StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))?;
        Ok((certificate.to_vec(), request))
    }
}

pub(super) fn hex(hash: TokenHash) -> String {
    hash.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) const NO_TLS: &str = "this cluster runs without TLS: certificates are not used";

pub(super) fn handler(ctx: &RpcCtx) -> Result<&JoinHandler, Failure> {
    ctx.server.join_handler().ok_or_else(|| (StatusCode::NOT_IMPLEMENTED, NO_TLS.to_owned()))
}

/// Handles a join request. The token is consumed before the certificate is returned, so it admits only one machine.
pub(super) async fn join(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Response, Failure> {
    let handler = handler(&ctx)?;
    let join: Join = decode(&body)?;
    let token: JoinToken = join.token.parse().map_err(|e: floe_pki::TokenError| (StatusCode::BAD_REQUEST, e.to_string()))?;
    let (role, as_role) = if join.server { (Role::Server, JoinRole::Server) } else { (Role::Client, JoinRole::Client) };
    let state = ctx.server.view();
    // Check the version before the token is consumed, so that the machine can retry after an upgrade.
    let (supported, cluster) = (join.version.max(1), state.cluster_version());
    if join.server && supported < cluster {
        let reason = format!(
            "a joining server must support cluster version {cluster}, but it supports versions up to {supported}: upgrade floe on it first"
        );
        return Err((StatusCode::FORBIDDEN, reason));
    }
    let (certificate, request) = handler.issue(&state, &join.request, role, ctx.server.now())?;
    let (id, hash) = (request.id(), hex(token.hash()));
    let hash = Some(named_hash(&hash, request.name().as_str())).filter(|named| state.join_token(named).is_some()).unwrap_or(hash);
    let consume = Command::UseJoinToken { hash, role: as_role, id: id.to_string() };
    ctx.server.propose(consume).await.map_err(|error| match error {
        ServerError::Refused(reason) => (StatusCode::FORBIDDEN, reason.to_string()),
        ServerError::Propose(e) => (StatusCode::SERVICE_UNAVAILABLE, e.to_string()),
    })?;
    tracing::info!(%id, role = %as_role, "a machine joined the cluster");
    let ca_key = if join.server { handler.signer(&state)?.key().to_vec() } else { Vec::new() };
    let joined =
        Joined { certificate, authorities: handler.ca_certificates(&state), authority_key: ca_key, servers: ctx.server.rpc_addresses() };
    Ok(encode(&joined)?.into_response())
}

/// Renews a member's certificate, for the same key, name and role.
pub(super) async fn renew(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let handler = handler(&ctx)?;
    let Caller::Member(peer) = caller else { return Err((StatusCode::FORBIDDEN, NO_TLS.to_owned())) };
    let (certificate, request) = handler.issue(&ctx.server.view(), &decode::<Renew>(&body)?.request, peer.role, ctx.server.now())?;
    if (request.id(), request.name()) != (peer.id, &peer.name) {
        let message = format!("{} ({}) cannot get a certificate for {} ({})", peer.id, peer.name, request.id(), request.name());
        return Err((StatusCode::FORBIDDEN, message));
    }
    Ok(encode(&Renewed { certificate })?.into_response())
}
