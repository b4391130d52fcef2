//! `floe acl role`, `floe acl auth-method` and `floe acl binding-rule`.

use super::replicated::print_table;
use crate::{
    args::auth::{MethodArgs, MethodCommand, RoleArgs, RoleCommand, RuleArgs, RuleCommand},
    output::{self, pairs},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{AuthMethodListStub, Listed},
};
use floe_model::{
    acl::{AclRole, AuthMethod, AuthMethodConfig, BindingRule, MAX_RULES_BYTES, PolicyLink, TextDuration},
    wire,
};
use serde::{Serialize, de::DeserializeOwned};

/// An object's fields as (heading, value) pairs.
type Fields = Vec<(&'static str, String)>;

fn show<T: Serialize>(object: &T, json: bool, fields: fn(&T) -> Fields) -> anyhow::Result<()> {
    if json {
        return output::json(object);
    }
    output::line(pairs(&fields(object)));
    Ok(())
}

async fn list<T: Serialize + DeserializeOwned + Default>(
    client: &ApiClient,
    path: &str,
    json: bool,
    fields: fn(&T) -> Fields,
) -> anyhow::Result<()> {
    let objects: Vec<Listed<T>> = client.get(path, &[]).await?.value;
    if json {
        return output::json(&objects);
    }
    let header: Vec<_> = fields(&T::default()).into_iter().map(|(heading, _)| heading).collect();
    print_table(&header, &objects, |object| fields(object).into_iter().map(|(_, value)| value).collect());
    Ok(())
}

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

fn role_fields(role: &AclRole) -> Fields {
    let policies = role.policies.iter().map(|link| link.name.as_str()).collect::<Vec<_>>().join(",");
    vec![("ID", role.id.clone()), ("Name", role.name.clone()), ("Description", role.description.clone()), ("Policies", policies)]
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

pub(super) async fn role(client: &ApiClient, command: &RoleCommand) -> anyhow::Result<()> {
    match command {
        RoleCommand::Create(flags) => {
            let role = client.call(endpoint::CreateAclRole, &[], &apply_role_flags(AclRole::default(), flags)).await?.value;
            show(&role, flags.output.json, role_fields)
        }
        RoleCommand::Update { role, no_merge, fields } => {
            let old = find_role(client, role, false).await?;
            let role = apply_role_flags(if *no_merge { AclRole { id: old.id, name: old.name, ..AclRole::default() } } else { old }, fields);
            show(&client.call(endpoint::UpdateAclRole(role.id.clone()), &[], &role).await?.value, fields.output.json, role_fields)
        }
        RoleCommand::List(output) => list(client, "/v1/acl/roles", output.json, role_fields).await,
        RoleCommand::Info { role, by_name, output } => show(&find_role(client, role, *by_name).await?, output.json, role_fields),
        RoleCommand::Delete { role } => {
            client.call(endpoint::DeleteAclRole(find_role(client, role, false).await?.id), &[], &()).await?;
            output::line(format!("ACL role {role} successfully deleted"));
            Ok(())
        }
    }
}

fn method_fields(method: &AuthMethod) -> Fields {
    let (config, defaults) = (serde_json::json!(method.config), serde_json::json!(AuthMethodConfig::default()));
    let config: serde_json::Map<_, _> = config
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, value)| defaults.get(key) != Some(value))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect();
    vec![
        ("Name", method.name.clone()),
        ("Type", method.kind.clone()),
        ("Default", method.is_default.to_string()),
        ("Max Token TTL", method.max_token_ttl.0.to_string()),
        ("Token Name Format", method.token_name_format.clone()),
        ("Config", format!("{:#}", serde_json::Value::Object(config))),
    ]
}

async fn write_method(client: &ApiClient, mut method: AuthMethod, flags: &MethodArgs) -> anyhow::Result<()> {
    set_if_given(&mut method.kind, flags.kind.as_ref().map(|kind| kind.to_uppercase()).as_ref());
    set_if_given(&mut method.token_locality, flags.token_locality.as_ref());
    set_if_given(&mut method.token_name_format, flags.token_name_format.as_ref());
    method.max_token_ttl = flags.max_token_ttl.map_or(method.max_token_ttl, TextDuration);
    method.is_default = flags.default.unwrap_or(method.is_default);
    if let Some(config) = &flags.config {
        let decoded = wire::from_slice(read_argument(config)?.as_bytes()).context("read -config")?;
        if let Some(field) = decoded.unknown.first() {
            bail!("-config has an unknown field: {field}");
        }
        method.config = decoded.value;
    }
    let method = client.call(endpoint::CreateAuthMethod, &[], &method).await?.value;
    if !method.is_oidc() && method.config.audiences.is_empty() {
        output::warning("without BoundAudiences, a JWT that was issued for any other service is accepted");
    }
    show(&method, flags.output.json, method_fields)
}

pub(super) async fn method(client: &ApiClient, command: &MethodCommand) -> anyhow::Result<()> {
    let read = async |name: &String| client.call(endpoint::ReadAuthMethod(name.clone()), &[], &()).await.map(|response| response.value);
    match command {
        MethodCommand::Create { name, fields } => {
            write_method(client, AuthMethod { name: name.clone(), token_locality: "local".to_owned(), ..AuthMethod::default() }, fields)
                .await
        }
        MethodCommand::Update { name, fields } => write_method(client, read(name).await?, fields).await,
        MethodCommand::List(output) => {
            list(client, "/v1/acl/auth-methods", output.json, |method: &AuthMethodListStub| {
                vec![("Name", method.name.clone()), ("Type", method.kind.clone()), ("Default", method.is_default.to_string())]
            })
            .await
        }
        MethodCommand::Info { name, output } => show(&read(name).await?, output.json, method_fields),
        MethodCommand::Delete { name } => {
            client.call(endpoint::DeleteAuthMethod(name.clone()), &[], &()).await?;
            output::line(format!("ACL auth method {name} successfully deleted"));
            Ok(())
        }
    }
}

fn rule_fields(rule: &BindingRule) -> Fields {
    let BindingRule { id, auth_method, selector, bind_type, bind_name, description, .. } = rule.clone();
    vec![
        ("ID", id),
        ("Auth Method", auth_method),
        ("Selector", selector),
        ("Bind Type", bind_type),
        ("Bind Name", bind_name),
        ("Description", description),
    ]
}

async fn write_rule(client: &ApiClient, mut rule: BindingRule, flags: &RuleArgs) -> anyhow::Result<()> {
    set_if_given(&mut rule.description, flags.description.as_ref());
    set_if_given(&mut rule.selector, flags.selector.as_ref());
    set_if_given(&mut rule.bind_type, flags.bind_type.as_ref());
    if rule.bind_type == "management" {
        rule.bind_name.clear();
    }
    set_if_given(&mut rule.bind_name, flags.bind_name.as_ref());
    let rule = client.call(endpoint::CreateBindingRule, &[], &rule).await?.value;
    if rule.selector.is_empty() {
        output::warning("the rule has no selector, so it applies to everyone who can get a token from the provider");
    }
    show(&rule, flags.output.json, rule_fields)
}

pub(super) async fn rule(client: &ApiClient, command: &RuleCommand) -> anyhow::Result<()> {
    let read = async |id: &String| client.call(endpoint::ReadBindingRule(id.clone()), &[], &()).await.map(|response| response.value);
    match command {
        RuleCommand::Create { auth_method, fields } => {
            write_rule(client, BindingRule { auth_method: auth_method.clone(), ..BindingRule::default() }, fields).await
        }
        RuleCommand::Update { id, fields } => write_rule(client, read(id).await?, fields).await,
        RuleCommand::List(output) => list(client, "/v1/acl/binding-rules", output.json, rule_fields).await,
        RuleCommand::Info { id, output } => show(&read(id).await?, output.json, rule_fields),
        RuleCommand::Delete { id } => {
            client.call(endpoint::DeleteBindingRule(id.clone()), &[], &()).await?;
            output::line(format!("ACL binding rule {id} successfully deleted"));
            Ok(())
        }
    }
}
