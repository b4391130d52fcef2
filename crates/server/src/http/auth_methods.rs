//! Auth methods and their binding rules.

use super::{
    Ctx,
    acl::{path_id, require_acls},
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    shared_objects::{check_may_be_global, listed},
};
use crate::core::{
    sso::{binding, jwt, provider},
    variables::encrypt,
};
use floe_api::types::AuthMethodListStub;
use floe_model::{
    StringMap,
    acl::{AuthMethod, BindingRule, MAX_RULES_BYTES, REDACTED_SECRET},
};
use floe_state::{Change, State, Table, auth::AuthChange, replication::Kind};
use serde::de::DeserializeOwned;
use std::sync::Arc;

const METHOD: &str = "ACL auth-method";
const RULE: &str = "ACL binding rule";

impl Row for Arc<AuthMethod> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.name }
    }
}

impl Row for Arc<BindingRule> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.id }
    }
}

/// Decodes the request body. Unknown fields are errors, because a mistyped field would silently drop a restriction.
fn decode<T: DeserializeOwned>(ctx: &Ctx) -> Result<T, Failure> {
    require_acls(ctx)?;
    if ctx.body.len() > MAX_RULES_BYTES {
        return Err(Failure::bad(format!("the body has {} bytes, and at most {MAX_RULES_BYTES} are allowed", ctx.body.len())));
    }
    let decoded = ctx.decode::<T>()?;
    decoded.unknown.first().map_or(Ok(decoded.value), |field| Err(Failure::bad(format!("unknown field {field}"))))
}

fn inherit_if_unset<T: Clone + Default + PartialEq>(field: &mut T, old: &T) {
    if *field == T::default() {
        field.clone_from(old);
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let rows = |state: &State| Ok(state.auth_methods().filter(|method| ctx.matches_prefix(&method.name)).cloned().collect());
    let stub = |method: &AuthMethod| AuthMethodListStub {
        name: method.name.clone(),
        kind: method.kind.clone(),
        is_default: method.is_default,
        create_index: method.create_index,
        modify_index: method.modify_index,
    };
    ctx.list(&[Table::AuthMethods], Order::Id, rows, move |state, row: &Arc<AuthMethod>| {
        listed(state, Kind::AuthMethod, &row.name, stub(row))
    })
    .await
}

pub(super) async fn read(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read(Change::AuthMethod(name.clone()), METHOD, |state| state.auth_method(&name).map(|row| (row.modify_index, row.clone()))).await
}

pub(super) async fn put(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let mut method = decode::<AuthMethod>(ctx)?;
    method.name = path_id(name, method.name)?;
    let (server, state) = (ctx.server()?, ctx.current_state().await?);
    if let Some(old) = state.auth_method(&method.name) {
        inherit_if_unset(&mut method.kind, &old.kind);
        inherit_if_unset(&mut method.token_locality, &old.token_locality);
        inherit_if_unset(&mut method.token_name_format, &old.token_name_format);
        inherit_if_unset(&mut method.max_token_ttl, &old.max_token_ttl);
        inherit_if_unset(&mut method.config, &old.config);
    }
    check_method(&method).map_err(Failure::bad)?;
    let is_global = |method: &AuthMethod| method.token_locality == "global";
    if is_global(&method) && !state.auth_method(&method.name).is_some_and(|old| is_global(old)) {
        // An own method that becomes identical to the authoritative region's is adopted, which resolves their conflict.
        if state.replica(Kind::AuthMethod, &method.name).is_none() {
            check_may_be_global(server, "auth methods that issue global tokens", "use -token-locality local")?;
        }
    }
    let (key, name) = (method.secret_key(), method.name.clone());
    let secret = match method.config.client_secret.as_str() {
        REDACTED_SECRET if state.variable(&key).is_none() => return Err(Failure::bad("OIDCClientSecret is redacted: give the real one")),
        "" | REDACTED_SECRET => None,
        _ => {
            let secret = std::mem::replace(&mut method.config.client_secret, REDACTED_SECRET.to_owned());
            Some(encrypt(server, &key, &StringMap::from([("secret".to_owned(), secret)])).await?)
        }
    };
    let (index, _) = ctx.change_auth(AuthChange::PutMethod(Box::new(method), secret)).await?;
    Reply::written(server.view().auth_method(&name).ok_or_else(|| Failure::not_found(METHOD))?, index)
}

/// Validates an auth method without contacting its provider, which may not exist yet.
fn check_method(method: &AuthMethod) -> Result<(), String> {
    method.check()?;
    let config = &method.config;
    jwt::algorithms(config)?;
    config.public_keys.iter().try_for_each(|pem| jwt::Key::from_pem(pem).map(drop))?;
    [&config.jwks_url, &config.discovery_url]
        .into_iter()
        .filter(|url| !url.is_empty())
        .try_for_each(|url| provider::check_url(url).map(drop))?;
    if !config.jwks_ca.is_empty() || !config.discovery_cas.is_empty() {
        provider::client(config)?;
    }
    binding::Identity::new(method, &serde_json::Value::Null).token_name(method).map(drop)
}

pub(super) async fn delete(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    Reply::written(&(), ctx.change_auth(AuthChange::DeleteMethod(name)).await?.0)
}

pub(super) async fn rules(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let rows = |state: &State| Ok(state.binding_rules().filter(|rule| ctx.matches_prefix(&rule.id)).cloned().collect());
    ctx.list(&[Table::BindingRules], Order::Id, rows, |state, rule: &Arc<BindingRule>| {
        listed(state, Kind::BindingRule, &rule.id, rule.clone())
    })
    .await
}

pub(super) async fn rule(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read(Change::BindingRule(id.clone()), RULE, |state| state.binding_rule(&id).map(|row| (row.modify_index, row.clone()))).await
}

pub(super) async fn put_rule(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let mut rule = decode::<BindingRule>(ctx)?;
    rule.id = path_id(id, rule.id)?;
    let state = ctx.current_state().await?;
    if !rule.id.is_empty() {
        let old = state.binding_rule(&rule.id).ok_or_else(|| Failure::not_found(RULE))?;
        inherit_if_unset(&mut rule.auth_method, &old.auth_method);
        inherit_if_unset(&mut rule.bind_type, &old.bind_type);
        if rule.bind_type != "management" {
            inherit_if_unset(&mut rule.bind_name, &old.bind_name);
        }
    }
    rule.check().map_err(Failure::bad)?;
    let missing = || Failure::bad(format!("there is no ACL auth method {:?}: create it first", rule.auth_method));
    binding::check_rule(&rule, state.auth_method(&rule.auth_method).ok_or_else(missing)?).map_err(Failure::bad)?;
    let (index, id) = ctx.change_auth(AuthChange::PutRule(rule)).await?;
    Reply::written(ctx.server()?.view().binding_rule(&id).ok_or_else(|| Failure::not_found(RULE))?, index)
}

pub(super) async fn delete_rule(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    Reply::written(&(), ctx.change_auth(AuthChange::DeleteRule(id)).await?.0)
}
