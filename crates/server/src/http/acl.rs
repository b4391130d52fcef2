//! ACL policies and tokens. A secret appears only in the response that creates its token; servers store its hash.

use super::{
    Ctx,
    access::{Principal, hash},
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    shared_objects::{check_may_be_global, listed},
};
use crate::core::events::to_api_token;
use axum::http::StatusCode;
use floe_api::types::{AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclRoleLink, AclToken};
use floe_jobspec::{Format, ParseInput, parse_policy};
use floe_model::{
    Timestamp,
    acl::{
        JobAcl, MAX_RULES_BYTES, MAX_TOKEN_POLICIES, MAX_TOKEN_TTL, MIN_TOKEN_TTL, Policy, Token, TokenKind, check_policy_name,
        check_text_length,
    },
    phrase::Phrase,
    wire,
};
use floe_state::{Change, Command, State, Table, acl::AclChange, auth::AuthChange, replication::Kind};
use std::sync::Arc;
use uuid::Uuid;

/// Object names in "not found" errors, which clients match on.
const POLICY: &str = "ACL policy";
const TOKEN: &str = "ACL token";

impl Row for Arc<Policy> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.name }
    }
}

impl Row for Arc<Token> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.accessor }
    }
}

/// Refuses ACL requests while ACLs are disabled, because tokens would give a false sense of protection.
pub(super) fn require_acls(ctx: &Ctx) -> Result<(), Failure> {
    if ctx.agent.access.is_enabled() {
        return Ok(());
    }
    Err(Failure::bad(format!("{}: this agent allows all requests (acl {{ enabled = false }}, or -dev)", Phrase::AclDisabled)))
}

/// Returns the ID from the path or the body, which must agree. Either may be empty.
pub(super) fn path_id(path: String, body: String) -> Result<String, Failure> {
    if !path.is_empty() && !body.is_empty() && path != body {
        return Err(Failure::bad(format!("{path:?} in the path does not match {body:?} in the body")));
    }
    Ok(path.max(body))
}

pub(super) async fn policies(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let rows = |state: &State| Ok(state.policies().filter(|p| ctx.matches_prefix(&p.name)).cloned().collect());
    ctx.list(&[Table::AclPolicies], Order::Id, rows, |state, policy: &Arc<Policy>| {
        listed(state, Kind::Policy, &policy.name, AclPolicyListStub::from(&**policy))
    })
    .await
}

pub(super) async fn policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read(Change::Policy(name.clone()), POLICY, |state| state.policy(&name).map(|p| (p.modify_index, AclPolicy::from(&**p)))).await
}

/// Lists the caller's policies. A management token sees all policies.
pub(super) async fn own_policies(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    if ctx.principal.is_operator() && ctx.credentials.is_from_client() {
        return Err(Failure::text(
            StatusCode::FORBIDDEN,
            "Permission denied: clients do not forward operator requests; use a server agent",
        ));
    }
    let state = ctx.current_state().await?;
    let own: Vec<_> = match &ctx.principal {
        // For compatibility, this path still returns a policy named "self" if one exists.
        Principal::Operator(_) if state.policy("self").is_some() => return policy(ctx, "self".to_owned()).await,
        Principal::Operator(_) => state.policies().map(|policy| &**policy).collect(),
        Principal::User(_, Some(token)) => {
            let mut policies = state.token_policies(token);
            policies.sort_by_key(|policy| (&policy.name, policy.modify_index));
            policies.dedup();
            policies
        }
        Principal::Workload(_, workload) => state.policies().map(|policy| &**policy).filter(|policy| workload.has_policy(policy)).collect(),
        Principal::User(_, None) | Principal::Node(_) | Principal::Unknown => {
            return Err(Failure::text(StatusCode::FORBIDDEN, "ACL token not found"));
        }
    };
    let stubs: Vec<_> = own.into_iter().map(AclPolicyListStub::from).collect();
    Reply::read(&stubs, ctx.meta(state.table_index(Table::AclPolicies))?)
}

pub(super) async fn put_policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let request = ctx.decode::<AclPolicy>()?.value;
    if !request.name.is_empty() && request.name != name {
        return Err(Failure::bad(format!("policy {name:?} in the path does not match {:?} in the body", request.name)));
    }
    let job_acl = request.job_acl.map(wire::from_value::<JobAcl>).transpose().map_err(|e| Failure::bad(format!("JobACL: {e}")))?;
    // Reject unknown fields, because a mistyped one would attach the policy to more tasks than intended.
    if let Some(field) = job_acl.as_ref().and_then(|decoded| decoded.unknown.first()) {
        return Err(Failure::bad(format!("JobACL: unknown field {field}; use Namespace, JobID, Group and Task")));
    }
    let job_acl = job_acl.map(|decoded| decoded.value).filter(|acl| *acl != JobAcl::default());
    job_acl.iter().try_for_each(JobAcl::check).map_err(Failure::bad)?;
    check_policy_name(&name).map_err(Failure::bad)?;
    check_text_length("description", &request.description).map_err(Failure::bad)?;
    if request.rules.len() > MAX_RULES_BYTES {
        return Err(Failure::bad(format!("the rules have {} bytes, and at most {MAX_RULES_BYTES} are allowed", request.rules.len())));
    }
    let format = if Format::sniff(&request.rules) == Format::Json { Format::Json } else { Format::Hcl2 };
    let rules = parse_policy(&ParseInput::text(&request.rules, "policy", format)).map_err(Failure::bad)?;
    if !request.rules.trim().is_empty() {
        rules.check().map_err(Failure::bad)?;
    }
    let policy = Policy { name, description: request.description, text: request.rules, rules, job_acl, ..Policy::default() };
    let index = change(ctx, AclChange::PutPolicy(policy)).await?;
    Reply::written(&(), index)
}

pub(super) async fn delete_policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let (index, _) = ctx.delete(Command::Acl(Box::new(AclChange::DeletePolicy { name }))).await?;
    Reply::written(&(), index)
}

pub(super) async fn tokens(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let only_global = ctx.query.flag("global").map_err(Failure::bad)?;
    let rows =
        |state: &State| Ok(state.tokens().filter(|t| ctx.matches_prefix(&t.accessor) && (t.global || !only_global)).cloned().collect());
    ctx.list(&[Table::AclTokens], Order::Id, rows, |state, token: &Arc<Token>| {
        listed(state, Kind::Token, &token.hash, to_api_token(state, token))
    })
    .await
}

pub(super) async fn token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read(Change::Token(accessor.clone()), TOKEN, |state| state.token(&accessor).map(|t| (t.modify_index, to_api_token(state, t)))).await
}

/// Returns the caller's own token.
pub(super) fn own_token(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let token = match &ctx.principal {
        Principal::User(_, Some(token)) | Principal::Operator(Some(token)) => {
            AclToken { secret_id: ctx.credentials.secret(), ..to_api_token(&ctx.server()?.view(), token) }
        }
        Principal::Operator(None) => {
            AclToken { name: "root on this machine".to_owned(), kind: TokenKind::Management, ..AclToken::default() }
        }
        Principal::User(_, None) | Principal::Workload(..) | Principal::Node(_) | Principal::Unknown => {
            return Err(Failure::text(StatusCode::FORBIDDEN, "ACL token not found"));
        }
    };
    Reply::read(&token, ctx.meta(token.modify_index)?)
}

pub(super) async fn create_token(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let request = ctx.decode::<AclToken>()?.value;
    if !request.accessor_id.is_empty() || !request.secret_id.is_empty() {
        return Err(Failure::bad("the servers generate a new token's AccessorID and SecretID: omit them"));
    }
    check_locality(ctx, &request)?;
    let now = ctx.server()?.now();
    let token =
        Token { created: now, expires: expiration_time(&request, now)?, ..token_from_request(request, &ctx.current_state().await?)? };
    create(ctx, token, Uuid::new_v4(), AclChange::CreateToken).await
}

/// Creates the first management token.
pub(super) async fn bootstrap(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    if !ctx.principal.is_operator() && (!ctx.agent.access.open_bootstrap || ctx.credentials.is_from_client()) {
        let advice = "run `floe acl bootstrap` as root on a server, or set acl.open_bootstrap and call a server";
        return Err(Failure::text(StatusCode::FORBIDDEN, format!("Permission denied: {advice}")));
    }
    let request = if ctx.body.is_empty() { AclBootstrapRequest::default() } else { ctx.decode::<AclBootstrapRequest>()?.value };
    let secret = match request.bootstrap_secret.as_str() {
        "" => Uuid::new_v4(),
        // Nomad's clients match this exact message.
        given => given.parse().map_err(|_| Failure::bad("invalid acl token"))?,
    };
    let (name, created) = ("Bootstrap Token".to_owned(), ctx.server()?.now());
    let global = crate::core::federation::replication::upstream(ctx.server()?).is_none();
    let token = Token { name, kind: TokenKind::Management, global, created, ..Token::default() };
    create(ctx, token, secret, AclChange::Bootstrap).await
}

/// Stores a new token, and responds with it and its secret.
async fn create(ctx: &Ctx, token: Token, secret: Uuid, to_change: fn(Token) -> AclChange) -> Result<Reply, Failure> {
    let token = Token { accessor: Uuid::new_v4().to_string(), ..token };
    let token = store(ctx, token, secret, |token| Command::Acl(Box::new(to_change(token)))).await?;
    Reply::written(&token, token.modify_index)
}

/// Writes a new token, and returns it with its secret.
pub(super) async fn store(ctx: &Ctx, token: Token, secret: Uuid, command: impl FnOnce(Token) -> Command) -> Result<AclToken, Failure> {
    let secret = secret.to_string();
    let token = Token { hash: hash(&secret), ..token };
    let (index, _) = ctx.write(command(token.clone())).await?;
    Ok(AclToken { secret_id: secret, create_index: index, modify_index: index, ..to_api_token(&ctx.server()?.view(), &token) })
}

pub(super) async fn update_token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let request = ctx.decode::<AclToken>()?.value;
    if !request.accessor_id.is_empty() && request.accessor_id != accessor {
        return Err(Failure::bad(format!("token {accessor:?} in the path does not match {:?} in the body", request.accessor_id)));
    }
    let state = ctx.current_state().await?;
    let Some(old) = state.token(&accessor) else { return import_token(ctx, &state, accessor, request).await };
    if request.expiration_ttl.0 != 0 && request.expiration_ttl != AclToken::from(&**old).expiration_ttl {
        return Err(Failure::bad("a token's expiration time cannot be changed: create a new token"));
    }
    if !request.secret_id.is_empty() && hash(&request.secret_id) != old.hash {
        return Err(Failure::bad("a token's SecretID cannot be changed: create a new token"));
    }
    if !old.global {
        check_locality(ctx, &request)?;
    }
    let token = Token { accessor: accessor.clone(), ..token_from_request(request, &state)? };
    let index = change(ctx, AclChange::UpdateToken(token)).await?;
    let state = ctx.server()?.view();
    Reply::written(&to_api_token(&state, state.token(&accessor).ok_or_else(|| Failure::not_found(TOKEN))?), index)
}

/// Creates a client token whose accessor and secret come from elsewhere, such as another cluster.
async fn import_token(ctx: &Ctx, state: &State, accessor: String, request: AclToken) -> Result<Reply, Failure> {
    // Reject a token with a `CreateIndex`: it was read from the API, and writing it back must not undo its deletion.
    if request.secret_id.is_empty() || request.create_index != 0 {
        return Err(Failure::not_found(TOKEN));
    }
    if request.kind == TokenKind::Management {
        return Err(Failure::bad("cannot upload management tokens: create one instead"));
    }
    check_locality(ctx, &request)?;
    let uuid = |text: &str| text.parse::<Uuid>().ok().filter(|uuid| uuid.to_string() == text);
    let (Some(_), Some(secret), true) = (uuid(&accessor), uuid(&request.secret_id), accessor != request.secret_id) else {
        return Err(Failure::bad("AccessorID and SecretID must be two different UUIDs in lower case"));
    };
    let now = ctx.server()?.now();
    let token = Token { accessor, created: now, expires: expiration_time(&request, now)?, ..token_from_request(request, state)? };
    let token = store(ctx, token, secret, |token| Command::Auth(Box::new(AuthChange::ImportToken(token)))).await?;
    Reply::written(&token, token.modify_index)
}

pub(super) async fn delete_token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let index = change(ctx, AclChange::DeleteToken { accessor }).await?;
    Reply::written(&(), index)
}

/// Refuses a global token in a region that could not make it valid anywhere else.
fn check_locality(ctx: &Ctx, request: &AclToken) -> Result<(), Failure> {
    if request.global { check_may_be_global(ctx.server()?, "global tokens", "omit -global for a token of this region") } else { Ok(()) }
}

/// Validates a request and builds the token that it describes.
fn token_from_request(request: AclToken, state: &State) -> Result<Token, Failure> {
    check_text_length("name", &request.name).map_err(Failure::bad)?;
    let role_id = |link: floe_model::Value| {
        let AclRoleLink { id, name } = wire::from_value(link).map_err(|error| Failure::bad(format!("Roles: {error}")))?.value;
        let (role, given) = if id.is_empty() { (state.role_named(&name), name) } else { (state.role(&id), id) };
        role.map(|role| role.id.clone()).ok_or_else(|| Failure::bad(format!("there is no ACL role {given:?}: create it first")))
    };
    let mut roles = request.roles.into_iter().map(role_id).collect::<Result<Vec<_>, _>>()?;
    roles.sort();
    roles.dedup();
    match (request.kind, request.policies.len() + roles.len()) {
        (TokenKind::Client, 0) => return Err(Failure::bad("a client token needs policies or roles: specify at least one")),
        (TokenKind::Management, 1..) => {
            return Err(Failure::bad("a management token cannot have policies or roles: it has all permissions"));
        }
        (TokenKind::Client, count) if count > MAX_TOKEN_POLICIES => {
            return Err(Failure::bad(format!(
                "{count} policies and roles are too many for one token: at most {MAX_TOKEN_POLICIES} are allowed"
            )));
        }
        _ => {}
    }
    Ok(Token { name: request.name, kind: request.kind, policies: request.policies, roles, global: request.global, ..Token::default() })
}

/// Computes a new token's expiration time, if it has one.
fn expiration_time(request: &AclToken, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
    let expires = match (request.expiration_ttl.0, request.expiration_time) {
        (0, None) => return Ok(None),
        (0, Some(expires)) => expires,
        (_, None) => now.plus(request.expiration_ttl),
        (_, Some(_)) => return Err(Failure::bad("give ExpirationTTL or ExpirationTime, not both")),
    };
    if expires < now.plus(MIN_TOKEN_TTL) || expires > now.plus(MAX_TOKEN_TTL) {
        return Err(Failure::bad(format!("a token's TTL must be between {MIN_TOKEN_TTL} and {MAX_TOKEN_TTL}, or unset for no expiration")));
    }
    Ok(Some(expires))
}

async fn change(ctx: &Ctx, change: AclChange) -> Result<u64, Failure> {
    Ok(ctx.write(Command::Acl(Box::new(change))).await?.0)
}
