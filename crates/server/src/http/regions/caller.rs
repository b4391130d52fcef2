//! Who the caller of a forwarded request is.
//!
//! | Caller at the origin | The origin sends | The target grants |
//! |---|---|---|
//! | root on the server | a claim, never root's token | everything, if the origin is the target's authoritative region |
//! | anyone, with ACLs disabled | a claim | everything, if the origin is authoritative and the target has ACLs disabled too |
//! | a global token that both regions share | the token | the token's policies |
//! | a token that the origin does not know | the token | the token's policies, if the target knows it |
//! | no token | nothing | the `anonymous` policy |
//! | a local token, a workload identity, an agent | nothing: the origin refuses | |
//!
//! The target checks tokens even if its ACLs are disabled. That setting trusts the callers on its own machine, not other regions.

use crate::{
    core::Server,
    http::{
        Agent,
        access::{Principal, RequestCredentials, hash},
        blocking::linearizable,
        reply::Failure,
        shared_objects,
    },
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use floe_model::{acl::Token, identity::is_jwt};
use floe_pki::Role;
use std::time::Duration;

/// The origin's statement about a caller without an ACL token: [`ROOT`] or [`UNCHECKED`].
const CLAIM_HEADER: &str = "x-floe-region-caller";
const ROOT: &str = "root";
const UNCHECKED: &str = "acl-disabled";
/// Set if the request reached the origin through a client agent, which restricts it in the target too.
const VIA_CLIENT_HEADER: &str = "x-floe-via-client";
/// How long the origin waits for its leader to confirm that a token is not one of its own.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Root,
    Unchecked,
}

/// The extension of a request that another region forwarded. Only [`serve`](super::serve) adds it.
#[derive(Clone, Debug)]
pub(in crate::http) struct RegionCaller {
    /// The origin, as authenticated by its CA.
    pub(in crate::http) region: String,
    pub(in crate::http) is_via_client: bool,
    claim: Option<Claim>,
}

fn denied(reason: String) -> Failure {
    Failure::text(StatusCode::FORBIDDEN, format!("Permission denied: {reason}"))
}

impl RegionCaller {
    pub(super) fn new(region: String, headers: &HeaderMap) -> Self {
        let claim = match headers.get(CLAIM_HEADER).and_then(|claim| claim.to_str().ok()) {
            Some(ROOT) => Some(Claim::Root),
            Some(UNCHECKED) => Some(Claim::Unchecked),
            _ => None,
        };
        Self { region, is_via_client: headers.contains_key(VIA_CLIENT_HEADER), claim }
    }

    /// Authenticates the caller in the target region.
    pub(in crate::http) async fn authenticate(&self, agent: &Agent, token: Option<&str>) -> Result<Principal, Failure> {
        let Some(server) = &agent.server else { return Ok(Principal::Unknown) };
        let (own, origin) = (&server.config().region, &self.region);
        let is_authoritative = server.config().authoritative_region.as_ref() == Some(origin);
        let advice = format!("use a global token, or a token of region {own:?} (-token, FLOE_TOKEN)");
        match (self.claim, token) {
            (Some(Claim::Root), _) if is_authoritative => Ok(Principal::Operator(None)),
            (Some(Claim::Unchecked), _) if is_authoritative && !agent.access.is_enabled() => Ok(Principal::Operator(None)),
            (Some(_), None) if !is_authoritative => Err(denied(format!(
                "root of region {origin:?} has no access to region {own:?}, because it is not the authoritative_region there; {advice}"
            ))),
            (Some(_), None) => Err(denied(format!("region {origin:?} has ACLs disabled, but region {own:?} enforces them; {advice}"))),
            (_, token) => Principal::from_acl_token(server, token).await.map_err(|failure| {
                let hint = if failure.status() == StatusCode::FORBIDDEN { format!("; {advice}") } else { String::new() };
                Failure::text(failure.status(), format!("{failure} in region {own:?}{hint}"))
            }),
        }
    }
}

/// Identifies the caller as far as the origin can. A token that it does not know yields [`Principal::Unknown`].
pub(super) async fn identify(agent: &Agent, server: &Server, credentials: &RequestCredentials) -> Principal {
    if let Some(secret) = credentials.token().filter(|secret| !agent.access.is_operator_token(secret) && !is_jwt(secret)) {
        let hash = hash(secret);
        if server.view().token_by_hash(&hash).is_none() {
            // Catch up, in case the token is a new local one. A region without a leader still forwards.
            drop(tokio::time::timeout(LOOKUP_TIMEOUT, linearizable(server)).await);
            if server.view().token_by_hash(&hash).is_none() {
                return Principal::Unknown;
            }
        }
    }
    Principal::authenticate(agent, credentials.clone()).await.unwrap_or(Principal::Unknown)
}

/// Builds the headers that identify the caller to `region`. Refuses credentials that are valid only in this region.
pub(super) fn headers(
    agent: &Agent,
    server: &Server,
    (credentials, principal): (&RequestCredentials, &Principal),
    region: &str,
) -> Result<HeaderMap, Failure> {
    let own = &server.config().region;
    let only_here = |what: &str| {
        denied(format!("{what} is valid only in region {own:?}; use a global token, or a token of region {region:?} (-token, FLOE_TOKEN)"))
    };
    let mut headers = HeaderMap::new();
    if credentials.is_from_client() {
        headers.insert(VIA_CLIENT_HEADER, HeaderValue::from_static("true"));
    }
    if matches!(principal, Principal::Node(_)) || credentials.member_role() == Some(Role::Server) {
        return Err(only_here("an agent's own identity"));
    }
    if !agent.access.is_enabled() {
        headers.insert(CLAIM_HEADER, HeaderValue::from_static(UNCHECKED));
    }
    match credentials.token() {
        None => {}
        Some(secret) if agent.access.is_operator_token(secret) => drop(headers.insert(CLAIM_HEADER, HeaderValue::from_static(ROOT))),
        Some(secret) if is_jwt(secret) => return Err(only_here("a workload identity")),
        Some(secret) => {
            match server.view().token_by_hash(&hash(secret)) {
                Some(token) if !token.global => return Err(only_here("this local token")),
                Some(token) if !is_shared_with(server, token, region) => {
                    return Err(denied(format!(
                        "this token does not replicate to region {region:?}; use a token of that region, or a global token of an \
                         authoritative_region that both regions have"
                    )));
                }
                _ => {}
            }
            let mut value = HeaderValue::from_str(secret).map_err(|_| Failure::bad("the token has invalid characters"))?;
            value.set_sensitive(true);
            headers.insert(floe_api::TOKEN_HEADER, value);
        }
    }
    Ok(headers)
}

/// Whether a global token is valid in `region` too.
fn is_shared_with(server: &Server, token: &Token, region: &str) -> bool {
    let Some(home) = &server.config().authoritative_region else { return false };
    shared_objects::is_shared_token(server, &server.view(), token)
        && server.federation().regions().iter().any(|status| status.name == region && status.authoritative_region == *home)
}
