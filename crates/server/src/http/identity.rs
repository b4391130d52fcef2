//! Verifies workload identities, and publishes the keys that other services verify them with.

use super::{
    Ctx,
    access::request_token,
    blocking::linearizable,
    reply::{Failure, Reply},
};
use crate::core::Server;
use axum::http::{HeaderMap, StatusCode};
use floe_api::{
    Route,
    route::Permission,
    types::{JsonWebKey, JsonWebKeySet, OidcDiscovery},
};
use floe_keyring::jwt::{self, PublicKey};
use floe_model::{
    NodeId,
    acl::Workload,
    identity::{Claims, is_jwt},
    keyring::SigningAlgorithm,
};
use floe_state::State;
use std::collections::BTreeSet;

/// The task that a valid token belongs to.
pub(super) struct Verified {
    /// A state that contains the task's allocation.
    pub(super) state: State,
    pub(super) workload: Workload,
    node: NodeId,
}

/// Checks a token's signature, expiry and audience, and that its allocation is not terminal.
pub(super) async fn verify(server: &Server, token: &str) -> Result<Verified, Failure> {
    let forbidden = |message: String| Failure::text(StatusCode::FORBIDDEN, message);
    let invalid = || forbidden("ACL token not found: it is not a workload identity signed by this cluster".to_owned());
    let key_id = jwt::key_id(token).ok_or_else(invalid)?;
    let claims_in = |state: &State| {
        let payload = jwt::verify(token, state.root_key(&key_id)?.signing.as_ref()?)?;
        serde_json::from_slice::<Claims>(&payload).ok()
    };
    let mut state = server.view();
    let mut claims = claims_in(&state);
    // Retry with a linearizable read, because a follower may not have the key or the allocation yet.
    if claims.as_ref().is_none_or(|claims| state.alloc(&claims.nomad_allocation_id).is_none()) {
        state = linearizable(server).await?;
        claims = claims_in(&state);
    }
    let claims = claims.ok_or_else(invalid)?;
    claims.check_for_api(server.now()).map_err(forbidden)?;
    let id = &claims.nomad_allocation_id;
    let alloc = state.alloc(id).filter(|alloc| !alloc.client_status.is_terminal());
    let alloc = alloc.ok_or_else(|| forbidden(format!("Permission denied: allocation {id} of this workload identity is terminal")))?;
    let (workload, node) = (Workload::of(alloc, &claims.nomad_task), alloc.node_id.clone());
    Ok(Verified { state, workload, node })
}

/// Returns the workload identity token of a variables request. A client agent forwards such requests for its own tasks.
pub(crate) fn variable_request_token<'h>(route: &Route, headers: &'h HeaderMap) -> Option<&'h str> {
    let is_for_variables = matches!(route, Route::Variables) || matches!(route.spec().permission, Permission::Variable(_));
    request_token(headers).filter(|token| is_for_variables && is_jwt(token))
}

/// Refuses a token unless it is valid and belongs to a task on `node`.
pub(crate) async fn check_node(server: &Server, token: &str, node: &str) -> Result<(), String> {
    match verify(server, token).await.map_err(Failure::into_message)? {
        verified if verified.node.as_str() == node => Ok(()),
        _ => Err("Permission denied: a client forwards variable requests only for its own tasks; use a server agent".to_owned()),
    }
}

pub(super) async fn jwks(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    // Prefer a linearizable read, because verifiers fetch the key set when they see a new key. Without a leader no key can be created, so
    // the local state is enough.
    let state = linearizable(server).await.unwrap_or_else(|_| server.view());
    let keys = state.root_keys().filter_map(|root| {
        let signing = root.signing.as_ref()?;
        let (key_id, algorithm) = (root.id.to_string(), signing.algorithm.to_string());
        let key = JsonWebKey { key_id, algorithm, usage: "sig".to_owned(), ..JsonWebKey::default() };
        Some(match jwt::public_key(signing)? {
            PublicKey::P256 { x, y } => JsonWebKey { key_type: "EC".to_owned(), curve: "P-256".to_owned(), x, y, ..key },
            PublicKey::Rsa { modulus, exponent } => JsonWebKey { key_type: "RSA".to_owned(), modulus, exponent, ..key },
        })
    });
    Reply::plain(&JsonWebKeySet { keys: keys.collect() })
}

pub(super) fn discovery(ctx: &Ctx) -> Result<Reply, Failure> {
    let issuer = ctx.server()?.config().issuer.url.clone();
    if issuer.is_empty() {
        return Err(Failure::text(StatusCode::NOT_FOUND, "OIDC discovery is disabled: set server.oidc_issuer"));
    }
    // Tokens of retired keys are still in use, and those of prepublished keys soon will be.
    let mut algorithms: BTreeSet<SigningAlgorithm> = ctx.server()?.view().root_keys().map(|key| key.signing_algorithm()).collect();
    if algorithms.is_empty() {
        algorithms.insert(SigningAlgorithm::default());
    }
    Reply::plain(&OidcDiscovery {
        jwks_uri: format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')),
        issuer,
        algorithms: algorithms.iter().map(ToString::to_string).collect(),
        response_types: vec!["code".to_owned()],
        subject_types: vec!["public".to_owned()],
    })
}
