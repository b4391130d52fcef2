//! `floe acl ...`: policies and tokens.

use super::replicated;
use crate::{
    args::{AclCommand, PolicyCommand, TokenArgs, TokenCommand, TokenCreateArgs},
    files::read_text,
    output::{self, Layout, Text, View, either, floe_only, maybe, nomad_only, optional, pairs, row, table, when},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    client::escape,
    types::{AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclToken, Listed},
};
use floe_model::acl::{JobAcl, MAX_RULES_BYTES, TokenKind};
use std::path::Path;

/// Runs a `floe acl` command. `namespace` must come from the `-namespace` flag, never from the environment, so that an environment variable
/// cannot attach a policy to jobs.
pub(super) async fn command(client: &ApiClient, command: &AclCommand, namespace: Option<&str>) -> anyhow::Result<View> {
    match command {
        AclCommand::Bootstrap { json } => {
            let token: AclToken = client.put("/v1/acl/bootstrap", &[], &AclBootstrapRequest::default()).await?.value;
            show_new(&token, *json)
        }
        AclCommand::Policy { command } => policy(client, command, namespace).await,
        AclCommand::Token { command } => token(client, command).await,
        AclCommand::Role(command) => super::auth::role(client, command).await,
        AclCommand::AuthMethod(command) => super::auth::method(client, command).await,
        AclCommand::BindingRule(command) => super::auth::rule(client, command).await,
    }
}

async fn policy(client: &ApiClient, command: &PolicyCommand, namespace: Option<&str>) -> anyhow::Result<View> {
    let path = |name: &str| format!("/v1/acl/policy/{}", escape(name));
    match command {
        PolicyCommand::Apply { name, file, description, job, all_jobs, group, task } => {
            // Attach the policy only with -job or -all-jobs. -namespace is a global flag, so by itself it must not grant anything.
            let attaches = job.is_some() || *all_jobs;
            if attaches && namespace.is_none() {
                bail!("-job and -all-jobs also need -namespace, such as -namespace default");
            }
            let [job_id, group, task] = [job, group, task].map(|name| name.clone().unwrap_or_default());
            let job_acl = namespace.filter(|_| attaches).map(|namespace| JobAcl { namespace: namespace.to_owned(), job_id, group, task });
            let attached = job_acl.as_ref().map(|acl| format!("It is attached to the tasks of {}.", describe_scope(acl)));
            let job_acl = job_acl.map(serde_json::to_value).transpose()?;
            let rules = read_policy(file)?;
            let policy = AclPolicy { name: name.clone(), description: description.clone(), rules, job_acl, ..AclPolicy::default() };
            client.put::<()>(&path(name), &[], &policy).await?;
            let hint = namespace.map(|_| "It is attached to no task: -namespace needs -job or -all-jobs.".to_owned());
            Ok(View::line(format!("Successfully wrote {name:?} ACL policy!")).then(View::line(maybe(attached.or(hint)))))
        }
        PolicyCommand::List { json } | PolicyCommand::Own { json } => {
            let list = if matches!(command, PolicyCommand::Own { .. }) { "/v1/acl/policy/self" } else { "/v1/acl/policies" };
            let found: Vec<Listed<AclPolicyListStub>> = client.get(list, &[]).await?.value;
            View::json_or(*json, &found, |all| replicated::list(["Name", "Description"], all, |p| row![p.name, p.description]))
        }
        PolicyCommand::Info { name } => {
            let found: AclPolicy = client.get(&path(name), &[]).await?.value;
            let header = pairs![
                ("Name", found.name),
                ("Description", found.description),
                (nomad_only("CreateIndex"), found.create_index),
                (either("Modify Index", "ModifyIndex"), found.modify_index)
            ];
            header.print();
            let scope = found.job_acl.map(serde_json::from_value).transpose()?.map(|acl| View::line(describe_scope(&acl)));
            let scope = scope.unwrap_or_default().titled_if_any(either("Attached to", "Associated Workload"));
            Ok(scope.then(View::line(found.rules.trim_end()).titled("Rules")))
        }
        PolicyCommand::Delete { name } => {
            client.delete(&path(name), &[]).await?;
            Ok(View::line(format!("Successfully deleted {name:?} ACL policy!")))
        }
    }
}

fn describe_scope(acl: &JobAcl) -> String {
    let levels = [("namespace", &acl.namespace), ("job", &acl.job_id), ("group", &acl.group), ("task", &acl.task)];
    let named = levels.iter().filter(|(_, name)| !name.is_empty()).map(|(level, name)| format!("{level} {name:?}"));
    named.collect::<Vec<_>>().join(", ")
}

fn read_policy(file: &Path) -> anyhow::Result<String> {
    if file == Path::new("-") {
        return crate::files::read_stdin(MAX_RULES_BYTES);
    }
    read_text(file, MAX_RULES_BYTES).with_context(|| format!("read the policy {}", file.display()))
}

async fn token(client: &ApiClient, command: &TokenCommand) -> anyhow::Result<View> {
    let path = |accessor: &str| format!("/v1/acl/token/{}", escape(accessor));
    match command {
        TokenCommand::Create(TokenCreateArgs { what: fields, ttl, json }) => {
            let request = AclToken { expiration_ttl: ttl.unwrap_or_default(), ..apply_flags(AclToken::default(), fields) };
            let token = client.put::<AclToken>("/v1/acl/token", &[], &request).await?.value;
            warn_missing_policies(client, &token).await;
            show_new(&token, *json)
        }
        TokenCommand::List { json } => {
            let found: Vec<Listed<AclToken>> = client.get("/v1/acl/tokens", &[]).await?.value;
            View::json_or(*json, &found, |all| list(all))
        }
        TokenCommand::Info { accessor, json } => show(&client.get(&path(accessor), &[]).await?.value, *json),
        TokenCommand::Own { json } => {
            show(&AclToken { secret_id: String::new(), ..client.get("/v1/acl/token/self", &[]).await?.value }, *json)
        }
        TokenCommand::Update { accessor, what: fields } => {
            let existing: AclToken = client.get(&path(accessor), &[]).await?.value;
            let token = client.put::<AclToken>(&path(accessor), &[], &apply_flags(existing, fields)).await?.value;
            warn_missing_policies(client, &token).await;
            show(&token, false)
        }
        TokenCommand::Delete { accessor } => {
            client.delete(&path(accessor), &[]).await?;
            Ok(View::line(format!("Token {accessor} successfully deleted")))
        }
    }
}

/// Applies the given flags to a token. Changing its type to management clears its policies.
fn apply_flags(existing: AclToken, fields: &TokenArgs) -> AclToken {
    let kind = fields.kind.unwrap_or(existing.kind);
    let given = if fields.policies.is_empty() { existing.policies.clone() } else { fields.policies.clone() };
    let policies = if kind == TokenKind::Management && fields.policies.is_empty() { Vec::new() } else { given };
    let by_name = fields.role_names.iter().map(|name| serde_json::json!({"Name": name}));
    let given: Vec<_> = by_name.chain(fields.role_ids.iter().map(|id| serde_json::json!({"ID": id}))).collect();
    let roles = if given.is_empty() && kind != TokenKind::Management { existing.roles.clone() } else { given };
    AclToken {
        name: fields.name.clone().unwrap_or_else(|| existing.name.clone()),
        kind,
        policies,
        roles,
        global: fields.global || existing.global,
        ..existing
    }
}

fn list(found: &[Listed<AclToken>]) -> View {
    replicated::list(row!["Name", "Type", either("Policies", "Global"), "Accessor ID", either("Expires", "Expired")], found, |t| {
        let is_expired = t.expiration_time.is_some_and(|expiry| expiry.0 <= output::now_nanos());
        row![t.name, t.kind, either(t.policies.join(","), t.global), t.accessor_id, either(expiry(t), is_expired)]
    })
}

fn expiry(token: &AclToken) -> Text {
    token.expiration_time.map_or_else(|| either("never", "<none>"), |expiry| output::time(expiry.0))
}

pub(super) fn show_new(token: &AclToken, json: bool) -> anyhow::Result<View> {
    let hint = "\nThe Secret ID is shown only once. Pass it with FLOE_TOKEN, -token, or in a file with -token-file.";
    Ok(show(token, json)?.note(when(!json, hint)))
}

fn show(token: &AclToken, json: bool) -> anyhow::Result<View> {
    View::json_or(json, token, describe_token)
}

fn describe_token(token: &AclToken) -> View {
    let is_management = token.kind == TokenKind::Management;
    let role_names: Vec<_> = token.roles.iter().filter_map(|role| role.get("Name")?.as_str()).collect();
    let keys = pairs![
        ("Accessor ID", token.accessor_id),
        ("Secret ID", either(optional(&token.secret_id), &token.secret_id)),
        ("Name", token.name),
        ("Type", token.kind),
        (floe_only("Policies"), if is_management { "all permissions".to_owned() } else { token.policies.join(", ") }),
        (floe_only("Roles"), when(!role_names.is_empty(), role_names.join(", "))),
        (nomad_only("Global"), token.global),
        ("Create Time", output::time(token.create_time.0)),
        ("Expiry Time", expiry(token)),
        (nomad_only("Create Index"), token.create_index),
        (nomad_only("Modify Index"), token.modify_index),
        (nomad_only("Policies"), if is_management { "n/a".to_owned() } else { format!("[{}]", token.policies.join(" ")) }),
        (nomad_only("Roles"), when(is_management, "n/a")),
    ];
    let field = |role: &floe_model::Value, key: &str| role.get(key).and_then(|v| v.as_str()).unwrap_or("").to_owned();
    let roles = table(["ID", "Name"], &token.roles, |role| row![field(role, "ID"), field(role, "Name")]);
    keys.then(roles.or("<none>").titled("Roles").when(!is_management).only(Layout::Nomad))
}

async fn warn_missing_policies(client: &ApiClient, token: &AclToken) {
    for name in &token.policies {
        if client.call(floe_api::route::endpoint::AclPolicy(name.clone()), &[], &()).await.is_err_and(|error| error.is_not_found()) {
            output::warning(&format!("there is no policy {name:?}; it grants nothing until you create it (floe acl policy apply)"));
        }
    }
}
