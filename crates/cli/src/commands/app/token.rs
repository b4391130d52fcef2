//! `floe app token`.

use crate::{
    args::{Global, release::AppArg},
    commands::{project, scope},
    output::View,
};
use anyhow::{bail, ensure};
use floe_api::{
    ApiClient, ApiError,
    apps::AppStatus,
    route::endpoint,
    types::{AclPolicy, AclToken},
};
use floe_model::{Nanos, app::STAGE_SEPARATOR};
use std::collections::BTreeSet;

pub(super) async fn command(global: &Global, arg: &AppArg, ttl: Nanos) -> anyhow::Result<View> {
    ensure!(global.stage.is_none(), "the token is for the app and all its stages: leave out -stage");
    let selected = project::require(global, arg).await?;
    let project::Selected { client, name } = &selected;
    if global.named_app.as_ref() == Some(name) {
        scope::create_app(client, name, &Vec::new()).await?;
    }
    let app = super::read(&selected).await?;
    ensure!(
        app.is_named,
        "only a named app has a namespace to which a token can be limited. Set app in its job file, or x-floe.app in Compose, \
         and move its data: see \"Naming an existing app\" in the manual"
    );
    ensure!(app.stage.is_empty(), "the token is for the app and all its stages, but {name:?} is a stage");
    let prefix = format!("{name}{STAGE_SEPARATOR}");
    let apps = client.in_namespace("*").call(endpoint::Apps, &[], &()).await?.value;
    for namespace in client.call(endpoint::Namespaces, &[("prefix", prefix.clone())], &()).await?.value {
        if !apps.iter().any(|stage| stage.is_named && stage.namespace == namespace.name) {
            bail!("the token would also cover the namespace {:?}, which is no stage of the app", namespace.name);
        }
    }
    let policy = AclPolicy {
        name: policy_name(name),
        description: "Written by floe app token".to_owned(),
        rules: rules(&app, &prefix),
        ..AclPolicy::default()
    };
    client.call(endpoint::PutAclPolicy(policy.name.clone()), &[], &policy).await?;
    let request = AclToken { name: format!("{name} CI"), policies: vec![policy.name], expiration_ttl: ttl, ..AclToken::default() };
    let token = client.call(endpoint::CreateAclToken, &[], &request).await?.value;
    Ok(View::line(token.secret_id).note(format!("Store this as FLOE_TOKEN. To revoke it: floe acl token delete {}", token.accessor_id)))
}

fn policy_name(app: &str) -> String {
    format!("floe-app-{app}")
}

/// Names the tokens that outlive a deleted app, if the caller may list them. They would also deploy a new app of that name.
pub(super) async fn remaining(client: &ApiClient, app: &str) -> Result<View, ApiError> {
    let tokens = match client.call(endpoint::AclTokens, &[], &()).await {
        // ACLs are disabled, or this is no management token.
        Err(ApiError::Refused { status: 400 | 403, .. }) => Vec::new(),
        listed => listed?.value,
    };
    let own = tokens.iter().filter(|token| token.policies.contains(&policy_name(app)));
    Ok(own.map(|token| View::line(format!("Kept a CI token. To revoke it: floe acl token delete {}", token.accessor_id))).collect())
}

fn rules(app: &AppStatus, stage_prefix: &str) -> String {
    const WRITE: &str = "policy = \"write\"";
    const VARIABLES: &str = "variables {\n    path \"*\" { capabilities = [\"read\", \"write\", \"list\", \"destroy\"] }\n  }";
    let mut rules = format!("namespace {:?} {{\n  {WRITE}\n  {VARIABLES}\n}}\n", app.name);
    rules += &format!("namespace \"{stage_prefix}*\" {{\n  {WRITE}\n  capabilities = [\"host-volume-delete\"]\n  {VARIABLES}\n}}\n");
    // A name with other characters could be a pattern, or an expression.
    let is_plain = |name: &String| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    let own = app.volumes.iter().filter(|volume| !volume.is_named).map(|volume| volume.name.trim_end_matches("[0]").to_owned());
    for name in own.filter(is_plain).chain([format!("{stage_prefix}*")]).collect::<BTreeSet<_>>() {
        rules += &format!("host_volume {name:?} {{ {WRITE} }}\n");
    }
    rules
}
