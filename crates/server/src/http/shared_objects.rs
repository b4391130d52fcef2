//! Decides which region handles a write to an object that can replicate, and marks replicas in lists.

use super::{access::Principal, reply::Failure};
use crate::core::{
    Server,
    federation::replication::{is_authoritative, upstream},
};
use floe_api::{Route, types::Listed};
use floe_model::{acl::Token, wire};
use floe_state::{State, replication::Kind};

wire! {
    /// The fields of the request bodies that identify an object.
    struct Subject {
        "ID" id: String,
        "Name" name: String,
        "Global" global: bool,
        "AuthMethod" rule_method: String,
        "AuthMethodName" login_method: String,
    }
}

/// Returns the authoritative region if the request belongs there: a login that issues a global token, or a write with a global token that
/// does not concern one of this region's own objects.
pub(super) fn home_region(server: &Server, route: &Route, principal: &Principal, _: &floe_api::Query, body: &[u8]) -> Option<String> {
    let region = upstream(server)?;
    let state = server.view();
    // The handler reports an invalid body.
    let subject = || wire::from_slice::<Subject>(body).map(|decoded| decoded.value).ok();
    let is_shared = |kind, id: &str| !state.is_own(kind, id);
    let belongs_there = match route {
        Route::Login | Route::StartOidcLogin | Route::CompleteOidcLogin => issues_global_tokens(&state, &subject()?.login_method),
        _ if state.replicated_from(Kind::Token, &principal.token()?.hash).is_none() => false,
        Route::BootstrapAcl => true,
        Route::CreateAclToken => subject()?.global,
        Route::UpdateAclToken(accessor) => match state.token(accessor) {
            Some(token) => is_shared(Kind::Token, &token.hash),
            None => subject()?.global,
        },
        Route::DeleteAclToken(accessor) => is_shared(Kind::Token, &state.token(accessor)?.hash),
        Route::PutAclPolicy(name) | Route::DeleteAclPolicy(name) => is_shared(Kind::Policy, name),
        Route::CreateAclRole => {
            let Subject { id, name, .. } = subject()?;
            is_shared(Kind::Role, &id) && state.role_named(&name).is_none_or(|role| is_shared(Kind::Role, &role.id))
        }
        Route::UpdateAclRole(id) | Route::DeleteAclRole(id) => is_shared(Kind::Role, id),
        Route::CreateAuthMethod => is_shared(Kind::AuthMethod, &subject()?.name),
        Route::UpdateAuthMethod(name) | Route::DeleteAuthMethod(name) => is_shared(Kind::AuthMethod, name),
        Route::CreateBindingRule => {
            let Subject { id, rule_method, .. } = subject()?;
            is_shared(Kind::BindingRule, &id) && is_shared(Kind::AuthMethod, &rule_method)
        }
        Route::UpdateBindingRule(id) | Route::DeleteBindingRule(id) => is_shared(Kind::BindingRule, id),
        Route::PutNamespace => is_shared(Kind::Namespace, &subject()?.name),
        Route::UpdateNamespace(name) | Route::DeleteNamespace(name) => is_shared(Kind::Namespace, name),
        Route::PutNodePool => is_shared(Kind::NodePool, &subject()?.name),
        Route::UpdateNodePool(name) | Route::DeleteNodePool(name) => is_shared(Kind::NodePool, name),
        _ => false,
    };
    belongs_there.then(|| region.to_owned())
}

/// Whether an auth method is replicated and issues global tokens, which only the authoritative region can do.
pub(super) fn issues_global_tokens(state: &State, method: &str) -> bool {
    state.replicated_from(Kind::AuthMethod, method).is_some() && state.auth_method(method).is_some_and(|m| m.token_locality == "global")
}

/// Whether a token can be valid in other regions.
pub(super) fn is_shared_token(server: &Server, state: &State, token: &Token) -> bool {
    token.global && (is_authoritative(server) || state.replicated_from(Kind::Token, &token.hash).is_some())
}

/// Refuses to create something global in a region that is not the authoritative one. `alternative` describes the local form.
pub(super) fn check_may_be_global(server: &Server, object: &str, alternative: &str) -> Result<(), Failure> {
    upstream(server).map_or(Ok(()), |region| {
        Err(Failure::bad(format!("only the authoritative region {region:?} can create {object}: run this there, or {alternative}")))
    })
}

/// Adds an object's origin to its row in a list.
pub(super) fn listed<T>(state: &State, kind: Kind, id: &str, object: T) -> Listed<T> {
    Listed { object, replicated_from: state.replicated_from(kind, id).map(str::to_owned) }
}
