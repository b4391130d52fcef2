//! ACL policies and tokens. A secret appears only in the response that creates its token; servers store its hash.

use super::{
    Ctx,
    access::{Who, hash},
    answer::{Failure, Reply},
    page::{Key, Order, Row},
};
use axum::http::StatusCode;
use floe_api::types::{AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclRoleLink, AclToken};
use floe_jobspec::{Format, ParseInput, parse_policy};
use floe_model::{
    Timestamp,
    acl::{
        JobAcl, MAX_POLICIES_OF_TOKEN, MAX_RULES_BYTES, MAX_TOKEN_TTL, MIN_TOKEN_TTL, Policy, Token, TokenKind, check_policy_name,
        check_words,
    },
    wire,
};
use floe_state::{Change, Command, State, Table, acl::AclChange, auth::AuthChange};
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
pub(super) fn refuse_without_control(ctx: &Ctx) -> Result<(), Failure> {
    if ctx.agent.access.is_on() {
        return Ok(());
    }
    Err(Failure::bad("ACL support disabled: this agent allows all requests (acl { enabled = false }, or -dev)"))
}

/// Returns the ID from the path or the body, which must agree. Either may be empty.
pub(super) fn path_id(path: String, body: String) -> Result<String, Failure> {
    if !path.is_empty() && !body.is_empty() && path != body {
        return Err(Failure::bad(format!("{path:?} in the path does not match {body:?} in the body")));
    }
    Ok(path.max(body))
}

/// Converts a token to its API form, with the names of its roles. Deleted roles are left out.
pub(crate) fn shown(state: &State, token: &Token) -> AclToken {
    let roles = token.roles.iter().filter_map(|id| state.role(id)).map(|role| serde_json::json!({"ID": role.id, "Name": role.name}));
    AclToken { roles: roles.collect(), ..AclToken::from(token) }
}

pub(super) async fn policies(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let rows = |state: &State| Ok(state.policies().filter(|p| ctx.wants_id(&p.name)).cloned().collect());
    ctx.list(&[Table::AclPolicies], Order::Id, rows, |_, policy: &Arc<Policy>| AclPolicyListStub::from(&**policy)).await
}

pub(super) async fn policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    ctx.read(Change::Policy(name.clone()), POLICY, |state| state.policy(&name).map(|p| (p.modify_index, AclPolicy::from(&**p)))).await
}

/// The policies of the caller; all for a management token.
pub(super) async fn own_policies(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    if ctx.who.is_operator() && ctx.credentials.is_from_client() {
        return Err(Failure::text(
            StatusCode::FORBIDDEN,
            "Permission denied: clients do not forward operator requests; use a server agent",
        ));
    }
    let state = ctx.present_state().await?;
    let own: Vec<_> = match &ctx.who {
        // This path read the policy named "self" before it listed policies.
        Who::Operator(_) if state.policy("self").is_some() => return policy(ctx, "self".to_owned()).await,
        Who::Operator(_) => state.policies().collect(),
        Who::Holder(_, Some(token)) => {
            let names = state.policy_names(token);
            state.policies().filter(|policy| names.contains(&policy.name)).collect()
        }
        Who::Workload(_, workload) => state.policies().filter(|policy| workload.has(policy)).collect(),
        Who::Holder(_, None) | Who::Node(_) | Who::Unknown => return Err(Failure::text(StatusCode::FORBIDDEN, "ACL token not found")),
    };
    let stubs: Vec<_> = own.into_iter().map(|policy| AclPolicyListStub::from(&**policy)).collect();
    Reply::read(&stubs, ctx.meta(state.table_index(Table::AclPolicies))?)
}

pub(super) async fn put_policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let wish = ctx.decode::<AclPolicy>()?.value;
    if !wish.name.is_empty() && wish.name != name {
        return Err(Failure::bad(format!("policy {name:?} in the path does not match {:?} in the body", wish.name)));
    }
    let job_acl = wish.job_acl.map(wire::from_value::<JobAcl>).transpose().map_err(|e| Failure::bad(format!("JobACL: {e}")))?;
    // A mistyped field would attach the policy to more tasks than intended.
    if let Some(field) = job_acl.as_ref().and_then(|decoded| decoded.unknown.first()) {
        return Err(Failure::bad(format!("JobACL: unknown field {field}; use Namespace, JobID, Group and Task")));
    }
    let job_acl = job_acl.map(|decoded| decoded.value).filter(|acl| *acl != JobAcl::default());
    job_acl.iter().try_for_each(JobAcl::check).map_err(Failure::bad)?;
    check_policy_name(&name).map_err(Failure::bad)?;
    check_words("description", &wish.description).map_err(Failure::bad)?;
    if wish.rules.len() > MAX_RULES_BYTES {
        return Err(Failure::bad(format!("the rules have {} bytes, and at most {MAX_RULES_BYTES} are allowed", wish.rules.len())));
    }
    let format = if Format::sniff(&wish.rules) == Format::Json { Format::Json } else { Format::Hcl2 };
    let rules = parse_policy(&ParseInput::text(&wish.rules, "policy", format)).map_err(Failure::bad)?;
    if !wish.rules.trim().is_empty() {
        rules.check().map_err(Failure::bad)?;
    }
    let policy = Policy { name, description: wish.description, text: wish.rules, rules, job_acl, ..Policy::default() };
    let index = change(ctx, AclChange::PutPolicy(policy)).await?;
    Reply::written(&(), index)
}

pub(super) async fn delete_policy(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let (index, _) = ctx.delete(Command::Acl(Box::new(AclChange::DeletePolicy { name }))).await?;
    Reply::written(&(), index)
}

pub(super) async fn tokens(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let rows = |state: &State| Ok(state.tokens().filter(|t| ctx.wants_id(&t.accessor)).cloned().collect());
    ctx.list(&[Table::AclTokens], Order::Id, rows, |state, token: &Arc<Token>| shown(state, token)).await
}

pub(super) async fn token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    ctx.read(Change::Token(accessor.clone()), TOKEN, |state| state.token(&accessor).map(|t| (t.modify_index, shown(state, t)))).await
}

/// Returns the caller's own token.
pub(super) fn own_token(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let token = match &ctx.who {
        Who::Holder(_, Some(token)) | Who::Operator(Some(token)) => {
            AclToken { secret_id: ctx.credentials.secret(), ..shown(&ctx.server()?.view(), token) }
        }
        Who::Operator(None) => AclToken { name: "root on this machine".to_owned(), kind: TokenKind::Management, ..AclToken::default() },
        Who::Holder(_, None) | Who::Workload(..) | Who::Node(_) | Who::Unknown => {
            return Err(Failure::text(StatusCode::FORBIDDEN, "ACL token not found"));
        }
    };
    Reply::read(&token, ctx.meta(token.modify_index)?)
}

pub(super) async fn create_token(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let wish = ctx.decode::<AclToken>()?.value;
    if !wish.accessor_id.is_empty() || !wish.secret_id.is_empty() {
        return Err(Failure::bad("the servers generate a new token's AccessorID and SecretID: omit them"));
    }
    let now = ctx.server()?.now();
    let token = Token { created: now, expires: end_of(&wish, now)?, ..wanted(wish, &ctx.present_state().await?)? };
    make(ctx, token, Uuid::new_v4(), AclChange::CreateToken).await
}

/// Creates the first management token.
pub(super) async fn bootstrap(ctx: &Ctx) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    if !ctx.who.is_operator() && (!ctx.agent.access.open_bootstrap || ctx.credentials.is_from_client()) {
        let advice = "run `floe acl bootstrap` as root on a server, or set acl.open_bootstrap and call a server";
        return Err(Failure::text(StatusCode::FORBIDDEN, format!("Permission denied: {advice}")));
    }
    let wish = if ctx.body.is_empty() { AclBootstrapRequest::default() } else { ctx.decode::<AclBootstrapRequest>()?.value };
    let secret = match wish.bootstrap_secret.as_str() {
        "" => Uuid::new_v4(),
        // Nomad's clients compare the whole message.
        given => given.parse().map_err(|_| Failure::bad("invalid acl token"))?,
    };
    let (name, created) = ("Bootstrap Token".to_owned(), ctx.server()?.now());
    let token = Token { name, kind: TokenKind::Management, global: true, created, ..Token::default() };
    make(ctx, token, secret, AclChange::Bootstrap).await
}

/// Stores a new token, and responds with it and its secret.
async fn make(ctx: &Ctx, token: Token, secret: Uuid, how: fn(Token) -> AclChange) -> Result<Reply, Failure> {
    let token = Token { accessor: Uuid::new_v4().to_string(), ..token };
    let token = store(ctx, token, secret, |token| Command::Acl(Box::new(how(token)))).await?;
    Reply::written(&token, token.modify_index)
}

/// Writes a new token, and returns it with its secret.
pub(super) async fn store(ctx: &Ctx, token: Token, secret: Uuid, command: impl FnOnce(Token) -> Command) -> Result<AclToken, Failure> {
    let secret = secret.to_string();
    let token = Token { hash: hash(&secret), ..token };
    let (index, _) = ctx.write(command(token.clone())).await?;
    Ok(AclToken { secret_id: secret, create_index: index, modify_index: index, ..shown(&ctx.server()?.view(), &token) })
}

pub(super) async fn update_token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let wish = ctx.decode::<AclToken>()?.value;
    if !wish.accessor_id.is_empty() && wish.accessor_id != accessor {
        return Err(Failure::bad(format!("token {accessor:?} in the path does not match {:?} in the body", wish.accessor_id)));
    }
    let state = ctx.present_state().await?;
    let Some(old) = state.token(&accessor) else { return upload(ctx, &state, accessor, wish).await };
    if wish.expiration_ttl.0 != 0 && wish.expiration_ttl != AclToken::from(&**old).expiration_ttl {
        return Err(Failure::bad("a token's expiration time cannot be changed: create a new token"));
    }
    if !wish.secret_id.is_empty() && hash(&wish.secret_id) != old.hash {
        return Err(Failure::bad("a token's SecretID cannot be changed: create a new token"));
    }
    let token = Token { accessor: accessor.clone(), ..wanted(wish, &state)? };
    let index = change(ctx, AclChange::UpdateToken(token)).await?;
    let state = ctx.server()?.view();
    Reply::written(&shown(&state, state.token(&accessor).ok_or_else(|| Failure::not_found(TOKEN))?), index)
}

/// Creates a client token whose accessor and secret come from elsewhere, such as another cluster.
async fn upload(ctx: &Ctx, state: &State, accessor: String, wish: AclToken) -> Result<Reply, Failure> {
    // A token that was read has an index. Writing it back must not undo its deletion.
    if wish.secret_id.is_empty() || wish.create_index != 0 {
        return Err(Failure::not_found(TOKEN));
    }
    if wish.kind == TokenKind::Management {
        return Err(Failure::bad("cannot upload management tokens: create one instead"));
    }
    let uuid = |text: &str| text.parse::<Uuid>().ok().filter(|uuid| uuid.to_string() == text);
    let (Some(_), Some(secret), true) = (uuid(&accessor), uuid(&wish.secret_id), accessor != wish.secret_id) else {
        return Err(Failure::bad("AccessorID and SecretID must be two different UUIDs in lower case"));
    };
    let now = ctx.server()?.now();
    let token = Token { accessor, created: now, expires: end_of(&wish, now)?, ..wanted(wish, state)? };
    let token = store(ctx, token, secret, |token| Command::Auth(Box::new(AuthChange::ImportToken(token)))).await?;
    Reply::written(&token, token.modify_index)
}

pub(super) async fn delete_token(ctx: &Ctx, accessor: String) -> Result<Reply, Failure> {
    refuse_without_control(ctx)?;
    let index = change(ctx, AclChange::DeleteToken { accessor }).await?;
    Reply::written(&(), index)
}

/// Validates a request and builds the token that it describes.
fn wanted(wish: AclToken, state: &State) -> Result<Token, Failure> {
    check_words("name", &wish.name).map_err(Failure::bad)?;
    let role_id = |link: floe_model::Value| {
        let AclRoleLink { id, name } = wire::from_value(link).map_err(|error| Failure::bad(format!("Roles: {error}")))?.value;
        let (role, given) = if id.is_empty() { (state.role_named(&name), name) } else { (state.role(&id), id) };
        role.map(|role| role.id.clone()).ok_or_else(|| Failure::bad(format!("there is no ACL role {given:?}: create it first")))
    };
    let mut roles = wish.roles.into_iter().map(role_id).collect::<Result<Vec<_>, _>>()?;
    roles.sort();
    roles.dedup();
    match (wish.kind, wish.policies.len() + roles.len()) {
        (TokenKind::Client, 0) => return Err(Failure::bad("a client token needs policies or roles: specify at least one")),
        (TokenKind::Management, 1..) => {
            return Err(Failure::bad("a management token cannot have policies or roles: it has all permissions"));
        }
        (TokenKind::Client, count) if count > MAX_POLICIES_OF_TOKEN => {
            return Err(Failure::bad(format!(
                "{count} policies and roles are too many for one token: at most {MAX_POLICIES_OF_TOKEN} are allowed"
            )));
        }
        _ => {}
    }
    Ok(Token { name: wish.name, kind: wish.kind, policies: wish.policies, roles, global: wish.global, ..Token::default() })
}

/// Computes a new token's expiration time, if it has one.
fn end_of(wish: &AclToken, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
    let end = match (wish.expiration_ttl.0, wish.expiration_time) {
        (0, None) => return Ok(None),
        (0, Some(end)) => end,
        (_, None) => now.plus(wish.expiration_ttl),
        (_, Some(_)) => return Err(Failure::bad("give ExpirationTTL or ExpirationTime, not both")),
    };
    if end < now.plus(MIN_TOKEN_TTL) || end > now.plus(MAX_TOKEN_TTL) {
        return Err(Failure::bad(format!("a token's TTL must be between {MIN_TOKEN_TTL} and {MAX_TOKEN_TTL}, or unset for no expiration")));
    }
    Ok(Some(end))
}

async fn change(ctx: &Ctx, change: AclChange) -> Result<u64, Failure> {
    Ok(ctx.write(Command::Acl(Box::new(change))).await?.0)
}
