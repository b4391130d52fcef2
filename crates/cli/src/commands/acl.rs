//! `floe acl ...`: policies and tokens.

use super::replicated::print_table;
use crate::{
    args::{AclCommand, PolicyCommand, TokenArgs, TokenCommand, TokenCreateArgs},
    files::read_text,
    output::{self, layout, pairs},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    client::escape,
    types::{AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclToken, Listed},
};
use floe_model::acl::{JobAcl, MAX_RULES_BYTES, TokenKind};
use std::{path::Path, process::ExitCode};

/// Runs a `floe acl` command. `namespace` must come from the `-namespace` flag, never from the environment, so that an environment variable
/// cannot attach a policy to jobs.
pub(super) async fn command(client: &ApiClient, command: &AclCommand, namespace: Option<&str>) -> anyhow::Result<ExitCode> {
    match command {
        AclCommand::Bootstrap { json } => {
            let token: AclToken = client.put("/v1/acl/bootstrap", &[], &AclBootstrapRequest::default()).await?.value;
            show_new(&token, *json)?;
        }
        AclCommand::Policy { command } => policy(client, command, namespace).await?,
        AclCommand::Token { command } => token(client, command).await?,
        AclCommand::Role(command) => super::auth::role(client, command).await?,
        AclCommand::AuthMethod(command) => super::auth::method(client, command).await?,
        AclCommand::BindingRule(command) => super::auth::rule(client, command).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn policy(client: &ApiClient, command: &PolicyCommand, namespace: Option<&str>) -> anyhow::Result<()> {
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
            output::line(format!("Successfully wrote {name:?} ACL policy!"));
            let hint = namespace.map(|_| "It is attached to no task: -namespace needs -job or -all-jobs.".to_owned());
            attached.or(hint).into_iter().for_each(output::line);
        }
        PolicyCommand::List { json } | PolicyCommand::Own { json } => {
            let list = if matches!(command, PolicyCommand::Own { .. }) { "/v1/acl/policy/self" } else { "/v1/acl/policies" };
            let found: Vec<Listed<AclPolicyListStub>> = client.get(list, &[]).await?.value;
            if *json {
                return output::json(&found);
            }
            print_table(&["Name", "Description"], &found, |policy| vec![policy.name.clone(), policy.description.clone()]);
        }
        PolicyCommand::Info { name } => {
            let found: AclPolicy = client.get(&path(name), &[]).await?.value;
            let mut rows = vec![("Name", found.name), ("Description", found.description)];
            rows.extend(layout::is_nomad().then(|| ("CreateIndex", found.create_index.to_string())));
            rows.push((layout::pick("Modify Index", "ModifyIndex"), found.modify_index.to_string()));
            output::line(pairs(&rows));
            if let Some(acl) = found.job_acl {
                output::title(layout::pick("Attached to", "Associated Workload"));
                output::line(describe_scope(&serde_json::from_value(acl)?));
            }
            output::title("Rules");
            output::line(found.rules.trim_end());
        }
        PolicyCommand::Delete { name } => {
            client.delete(&path(name), &[]).await?;
            output::line(format!("Successfully deleted {name:?} ACL policy!"));
        }
    }
    Ok(())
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

async fn token(client: &ApiClient, command: &TokenCommand) -> anyhow::Result<()> {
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
            if *json { output::json(&found) } else { list(&found) }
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
            output::line(format!("Token {accessor} successfully deleted"));
            Ok(())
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

fn list(found: &[Listed<AclToken>]) -> anyhow::Result<()> {
    let row = |t: &AclToken| {
        [
            ("Name", t.name.clone()),
            ("Type", t.kind.to_string()),
            ("Policies", t.policies.join(",")),
            ("Global", t.global.to_string()),
            ("Accessor ID", t.accessor_id.clone()),
            ("Expires", format_expiry(t)),
            ("Expired", t.expiration_time.is_some_and(|expiry| expiry.0 <= output::now_nanos()).to_string()),
        ]
    };
    let header = layout::pick("Name, Type, Policies, Accessor ID, Expires", "Name, Type, Global, Accessor ID, Expired");
    let header: Vec<_> = header.split(", ").collect();
    print_table(&header, found, |token| {
        row(token).into_iter().filter(|(column, _)| header.contains(column)).map(|(_, cell)| cell).collect()
    });
    Ok(())
}

fn format_expiry(token: &AclToken) -> String {
    token.expiration_time.map_or_else(|| layout::pick("never", "<none>").to_owned(), |expiry| output::timestamp(expiry.0))
}

pub(super) fn show_new(token: &AclToken, json: bool) -> anyhow::Result<()> {
    show(token, json)?;
    if !json {
        output::note("\nThe Secret ID is shown only once. Pass it with FLOE_TOKEN, -token, or in a file with -token-file.");
    }
    Ok(())
}

fn show(token: &AclToken, json: bool) -> anyhow::Result<()> {
    if json {
        return output::json(token);
    }
    if layout::is_nomad() {
        show_nomad_token(token);
        return Ok(());
    }
    let policies = if token.kind == TokenKind::Management { "all permissions".to_owned() } else { token.policies.join(", ") };
    let mut rows = vec![("Accessor ID", token.accessor_id.clone())];
    rows.extend(Some(("Secret ID", token.secret_id.clone())).filter(|(_, secret)| !secret.is_empty()));
    rows.extend([("Name", token.name.clone()), ("Type", token.kind.to_string()), ("Policies", policies)]);
    let roles: Vec<_> = token.roles.iter().filter_map(|role| role.get("Name")?.as_str()).collect();
    rows.extend((!roles.is_empty()).then(|| ("Roles", roles.join(", "))));
    rows.extend([("Create Time", output::timestamp(token.create_time.0)), ("Expiry Time", format_expiry(token))]);
    output::line(pairs(&rows));
    Ok(())
}

fn show_nomad_token(token: &AclToken) {
    let is_management = token.kind == TokenKind::Management;
    let mut rows = vec![
        ("Accessor ID", token.accessor_id.clone()),
        ("Secret ID", token.secret_id.clone()),
        ("Name", token.name.clone()),
        ("Type", token.kind.to_string()),
        ("Global", token.global.to_string()),
        ("Create Time", output::timestamp(token.create_time.0)),
        ("Expiry Time", format_expiry(token)),
        ("Create Index", token.create_index.to_string()),
        ("Modify Index", token.modify_index.to_string()),
        ("Policies", if is_management { "n/a".to_owned() } else { format!("[{}]", token.policies.join(" ")) }),
    ];
    rows.extend(is_management.then(|| ("Roles", "n/a".to_owned())));
    output::line(pairs(&rows));
    if !is_management {
        let row =
            |role: &floe_model::Value| ["ID", "Name"].map(|key| (key, role.get(key).and_then(|v| v.as_str()).unwrap_or("").to_owned()));
        output::title("Roles");
        output::line(if token.roles.is_empty() { "<none>".to_owned() } else { layout::table("ID, Name", token.roles.iter().map(row)) });
    }
}

async fn warn_missing_policies(client: &ApiClient, token: &AclToken) {
    for name in &token.policies {
        if client.call(floe_api::route::endpoint::AclPolicy(name.clone()), &[], &()).await.is_err_and(|error| error.is_not_found()) {
            output::warning(&format!("there is no policy {name:?}; it grants nothing until you create it (floe acl policy apply)"));
        }
    }
}
