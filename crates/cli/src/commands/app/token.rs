//! `floe app token`.

use crate::{
    args::{Global, release::AppArg},
    commands::{project, scope},
    output::{self, View},
};
use anyhow::ensure;
use floe_api::{
    ApiClient, ApiError,
    apps::AppStatus,
    route::endpoint,
    types::{AclPolicy, AclToken},
};
use floe_model::{Nanos, acl::app_policy, app::STAGE_SEPARATOR, stage};
use std::collections::BTreeSet;

/// `previews` limits the token to the stages whose names start with it.
pub(super) async fn command(global: &Global, arg: &AppArg, ttl: Nanos, previews: Option<&str>) -> anyhow::Result<View> {
    if let Some(prefix) = previews {
        let is_valid = !prefix.is_empty() && stage::check_name(&format!("{prefix}1")).is_ok();
        ensure!(is_valid, "-prefix: write the start of a stage's name, in lower-case letters, digits and dashes, such as pr-");
    }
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
    let policy = AclPolicy {
        name: app_policy::name(name, previews),
        description: "Written by floe app token".to_owned(),
        rules: rules(&app, previews),
        ..AclPolicy::default()
    };
    client.call(endpoint::PutAclPolicy(policy.name.clone()), &[], &policy).await?;
    let purpose = if previews.is_some() { "previews" } else { "CI" };
    let request = AclToken { name: format!("{name} {purpose}"), policies: vec![policy.name], expiration_ttl: ttl, ..AclToken::default() };
    let token = client.call(endpoint::CreateAclToken, &[], &request).await?.value;
    if let Some(prefix) = previews {
        output::note(&format!(
            "The token reaches only the stages {prefix}*. Do not give those production's secrets, or its data with -from."
        ));
    }
    Ok(View::line(token.secret_id).note(format!("Store this as FLOE_TOKEN. To revoke it: floe acl token delete {}", token.accessor_id)))
}

/// Names the tokens that outlive a deleted app, if the caller may list them. They would also deploy a new app of that name.
pub(super) async fn remaining(client: &ApiClient, app: &str) -> Result<View, ApiError> {
    let tokens = match client.call(endpoint::AclTokens, &[], &()).await {
        // ACLs are disabled, or this is no management token.
        Err(ApiError::Refused { status: 400 | 403, .. }) => Vec::new(),
        listed => listed?.value,
    };
    let own = tokens.iter().filter(|token| token.policies.iter().any(|name| app_policy::app_of(name) == Some(app)));
    Ok(own.map(|token| View::line(format!("Kept a CI token. To revoke it: floe acl token delete {}", token.accessor_id))).collect())
}

fn rules(app: &AppStatus, previews: Option<&str>) -> String {
    const WRITE: &str = "policy = \"write\"";
    const VARIABLES: &str = "variables {\n    path \"*\" { capabilities = [\"read\", \"write\", \"list\", \"destroy\"] }\n  }";
    let stages = format!("{}{STAGE_SEPARATOR}{}*", app.name, previews.unwrap_or_default());
    let (mut rules, mut volumes) = (String::new(), BTreeSet::from([stages.clone()]));
    if previews.is_none() {
        rules += &format!("namespace {:?} {{\n  {WRITE}\n  {VARIABLES}\n}}\n", app.name);
        // A name with other characters could be a pattern, or an expression.
        let is_plain = |name: &String| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        let own = app.volumes.iter().filter(|volume| !volume.is_named).map(|volume| volume.name.trim_end_matches("[0]").to_owned());
        volumes.extend(own.filter(is_plain));
    }
    rules += &format!("namespace {stages:?} {{\n  {WRITE}\n  capabilities = [\"host-volume-delete\"]\n  {VARIABLES}\n}}\n");
    for name in volumes {
        rules += &format!("host_volume {name:?} {{ {WRITE} }}\n");
    }
    rules
}
