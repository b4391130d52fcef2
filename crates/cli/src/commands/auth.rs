//! `floe acl role`, `floe acl auth-method` and `floe acl binding-rule`.

use super::replicated;
use crate::{
    args::auth::{MethodArgs, MethodCommand, RoleArgs, RoleCommand, RuleArgs, RuleCommand},
    output::{Text, View, pairs, row},
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{AuthMethodListStub, Listed},
};
use floe_model::{
    acl::{AclRole, AuthMethod, AuthMethodConfig, BindingRule, MAX_RULES_BYTES, PolicyLink, TextDuration},
    wire,
};

const ROLE_KEYS: [&str; 4] = ["ID", "Name", "Description", "Policies"];
const RULE_KEYS: [&str; 6] = ["ID", "Auth Method", "Selector", "Bind Type", "Bind Name", "Description"];

/// Resolves a flag value that is literal text, `@FILE`, or `-` for standard input.
pub(super) fn read_argument(argument: &str) -> anyhow::Result<String> {
    match argument.strip_prefix('@') {
        Some(file) => crate::files::read_text(file.as_ref(), MAX_RULES_BYTES).with_context(|| format!("read {file}")),
        None if argument == "-" => crate::files::read_stdin(MAX_RULES_BYTES),
        None => Ok(argument.to_owned()),
    }
}

fn set_if_given(field: &mut String, flag: Option<&String>) {
    flag.into_iter().for_each(|value| field.clone_from(value));
}

fn role_cells(role: &AclRole) -> [Text; 4] {
    row![role.id, role.name, role.description, role.policies.iter().map(|link| link.name.as_str()).collect::<Vec<_>>().join(",")]
}

fn describe_role(role: &AclRole) -> View {
    View::pairs(ROLE_KEYS.into_iter().zip(role_cells(role)))
}

fn apply_role_flags(mut role: AclRole, flags: &RoleArgs) -> AclRole {
    set_if_given(&mut role.name, flags.name.as_ref());
    set_if_given(&mut role.description, flags.description.as_ref());
    role.policies.retain(|link| !flags.policies.contains(&link.name));
    role.policies.extend(flags.policies.iter().map(|name| PolicyLink { name: name.clone() }));
    role
}

async fn find_role(client: &ApiClient, role: &str, by_name: bool) -> anyhow::Result<AclRole> {
    if !by_name {
        match client.call(endpoint::ReadAclRole(role.to_owned()), &[], &()).await {
            Err(error) if error.is_not_found() => {}
            found => return Ok(found?.value),
        }
    }
    Ok(client.call(endpoint::AclRoleByName(role.to_owned()), &[], &()).await?.value)
}

pub(super) async fn role(client: &ApiClient, command: &RoleCommand) -> anyhow::Result<View> {
    match command {
        RoleCommand::Create(flags) => {
            let role = client.call(endpoint::CreateAclRole, &[], &apply_role_flags(AclRole::default(), flags)).await?.value;
            View::json_or(flags.output.json, &role, describe_role)
        }
        RoleCommand::Update { role, no_merge, fields } => {
            let old = find_role(client, role, false).await?;
            let role = apply_role_flags(if *no_merge { AclRole { id: old.id, name: old.name, ..AclRole::default() } } else { old }, fields);
            let role = client.call(endpoint::UpdateAclRole(role.id.clone()), &[], &role).await?.value;
            View::json_or(fields.output.json, &role, describe_role)
        }
        RoleCommand::List(output) => {
            let all: Vec<_> = client.get("/v1/acl/roles", &[]).await?.value;
            View::json_or(output.json, &all, |all| replicated::list(ROLE_KEYS, all, role_cells))
        }
        RoleCommand::Info { role, by_name, output } => View::json_or(output.json, &find_role(client, role, *by_name).await?, describe_role),
        RoleCommand::Delete { role } => {
            client.call(endpoint::DeleteAclRole(find_role(client, role, false).await?.id), &[], &()).await?;
            Ok(View::line(format!("ACL role {role} successfully deleted")))
        }
    }
}

fn describe_method(method: &AuthMethod) -> View {
    let (config, defaults) = (serde_json::json!(method.config), serde_json::json!(AuthMethodConfig::default()));
    let config: serde_json::Map<_, _> = config
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, value)| defaults.get(key) != Some(value))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect();
    pairs![
        ("Name", method.name),
        ("Type", method.kind),
        ("Default", method.is_default),
        ("Max Token TTL", method.max_token_ttl.0),
        ("Token Name Format", method.token_name_format),
        ("Config", format!("{:#}", serde_json::Value::Object(config))),
    ]
}

/// An issuer also signs JWTs for other services, and each of those could log in with the ones that it receives. `config` is the method's,
/// as the user has written it.
pub(super) fn require_audiences(method: &AuthMethod, config: &serde_json::Value) -> anyhow::Result<()> {
    let mut fields = config.as_object().into_iter().flatten();
    let is_stated = fields.any(|(name, value)| name.eq_ignore_ascii_case("BoundAudiences") && value.is_array());
    ensure!(
        method.is_oidc() || is_stated,
        "without BoundAudiences, a JWT that was issued for any other service is accepted: list this cluster's, or state an empty list"
    );
    Ok(())
}

async fn write_method(client: &ApiClient, mut method: AuthMethod, flags: &MethodArgs) -> anyhow::Result<View> {
    set_if_given(&mut method.kind, flags.kind.as_ref().map(|kind| kind.to_uppercase()).as_ref());
    set_if_given(&mut method.token_locality, flags.token_locality.as_ref());
    set_if_given(&mut method.token_name_format, flags.token_name_format.as_ref());
    method.max_token_ttl = flags.max_token_ttl.map_or(method.max_token_ttl, TextDuration);
    method.is_default = flags.default.unwrap_or(method.is_default);
    if let Some(config) = &flags.config {
        let given: serde_json::Value = serde_json::from_str(&read_argument(config)?).context("read -config")?;
        let decoded = wire::from_value(given.clone()).context("read -config")?;
        if let Some(field) = decoded.unknown.first() {
            bail!("-config has an unknown field: {field}");
        }
        method.config = decoded.value;
        require_audiences(&method, &given)?;
    }
    let method = client.call(endpoint::CreateAuthMethod, &[], &method).await?.value;
    View::json_or(flags.output.json, &method, describe_method)
}

pub(super) async fn method(client: &ApiClient, command: &MethodCommand) -> anyhow::Result<View> {
    let read = async |name: &String| client.call(endpoint::ReadAuthMethod(name.clone()), &[], &()).await.map(|response| response.value);
    match command {
        MethodCommand::Create { name, fields } => {
            write_method(client, AuthMethod { name: name.clone(), token_locality: "local".to_owned(), ..AuthMethod::default() }, fields)
                .await
        }
        MethodCommand::Update { name, fields } => write_method(client, read(name).await?, fields).await,
        MethodCommand::List(output) => {
            let all: Vec<Listed<AuthMethodListStub>> = client.get("/v1/acl/auth-methods", &[]).await?.value;
            View::json_or(output.json, &all, |all| {
                replicated::list(["Name", "Type", "Default"], all, |m| row![m.name, m.kind, m.is_default])
            })
        }
        MethodCommand::Info { name, output } => View::json_or(output.json, &read(name).await?, describe_method),
        MethodCommand::Delete { name } => {
            client.call(endpoint::DeleteAuthMethod(name.clone()), &[], &()).await?;
            Ok(View::line(format!("ACL auth method {name} successfully deleted")))
        }
    }
}

fn rule_cells(rule: &BindingRule) -> [Text; 6] {
    row![rule.id, rule.auth_method, rule.selector, rule.bind_type, rule.bind_name, rule.description]
}

fn describe_rule(rule: &BindingRule) -> View {
    View::pairs(RULE_KEYS.into_iter().zip(rule_cells(rule)))
}

async fn write_rule(client: &ApiClient, mut rule: BindingRule, flags: &RuleArgs) -> anyhow::Result<View> {
    set_if_given(&mut rule.description, flags.description.as_ref());
    set_if_given(&mut rule.selector, flags.selector.as_ref());
    set_if_given(&mut rule.bind_type, flags.bind_type.as_ref());
    if rule.bind_type == "management" {
        rule.bind_name.clear();
    }
    set_if_given(&mut rule.bind_name, flags.bind_name.as_ref());
    let rule = client.call(endpoint::CreateBindingRule, &[], &rule).await?.value;
    View::json_or(flags.output.json, &rule, describe_rule)
}

pub(super) async fn rule(client: &ApiClient, command: &RuleCommand) -> anyhow::Result<View> {
    let read = async |id: &String| client.call(endpoint::ReadBindingRule(id.clone()), &[], &()).await.map(|response| response.value);
    match command {
        RuleCommand::Create { auth_method, fields } => {
            // With GitHub or Google as the provider, that is anyone.
            ensure!(
                fields.selector.is_some(),
                "without -selector, the rule applies to everyone who can get a token from the provider: add one, or state -selector ''"
            );
            write_rule(client, BindingRule { auth_method: auth_method.clone(), ..BindingRule::default() }, fields).await
        }
        RuleCommand::Update { id, fields } => write_rule(client, read(id).await?, fields).await,
        RuleCommand::List(output) => {
            let all: Vec<_> = client.get("/v1/acl/binding-rules", &[]).await?.value;
            View::json_or(output.json, &all, |all| replicated::list(RULE_KEYS, all, rule_cells))
        }
        RuleCommand::Info { id, output } => View::json_or(output.json, &read(id).await?, describe_rule),
        RuleCommand::Delete { id } => {
            client.call(endpoint::DeleteBindingRule(id.clone()), &[], &()).await?;
            Ok(View::line(format!("ACL binding rule {id} successfully deleted")))
        }
    }
}
