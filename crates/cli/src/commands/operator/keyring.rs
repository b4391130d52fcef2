//! `floe operator root keyring ...`

use crate::{
    args::{KeyringCommand, KeyringRotateArgs},
    output::{self, REGION, columns},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{KeyringRotateResponse, RootKeyMeta},
};
use floe_model::Nanos;
use std::process::ExitCode;

pub(in crate::commands) async fn command(client: &ApiClient, command: &KeyringCommand) -> anyhow::Result<ExitCode> {
    match command {
        KeyringCommand::List { json, verbose } => list(client, *json, *verbose).await,
        KeyringCommand::Rotate(args) => rotate(client, args).await,
        KeyringCommand::Remove { id, force } => remove(client, id, *force).await,
    }
}

async fn keys(client: &ApiClient) -> anyhow::Result<Vec<RootKeyMeta>> {
    Ok(client.get("/v1/operator/keyring/keys", &[]).await?.value)
}

async fn list(client: &ApiClient, json: bool, verbose: bool) -> anyhow::Result<ExitCode> {
    let keys = keys(client).await?;
    if json {
        output::json(&keys)?;
    } else {
        show(&keys, verbose);
    }
    Ok(ExitCode::SUCCESS)
}

fn show(keys: &[RootKeyMeta], verbose: bool) {
    let mut header = vec!["Key", "State", "Create Time", "Publish Time"];
    if verbose {
        header.extend(["Encrypts", "Key-Encryption Keys"]);
    }
    // The column before it has several words, so scripts read that one to the end of the line.
    let shows_algorithm = verbose && keys.iter().any(|key| !matches!(key.signing_algorithm.as_str(), "" | "ES256"));
    header.extend(shows_algorithm.then_some("Signs With"));
    let mut rows = vec![header.into_iter().map(output::bold).collect::<Vec<_>>()];
    for key in keys {
        let published = if key.publish_time > 0 { output::timestamp(key.publish_time) } else { "<none>".to_owned() };
        let mut row = vec![output::id(&key.key_id, verbose), key.state.clone(), output::timestamp(key.create_time), published];
        if verbose {
            row.extend([key.sealed.to_string(), key.wrapped_by.join(", ")]);
        }
        row.extend(shows_algorithm.then(|| key.signing_algorithm.clone()));
        rows.push(row);
    }
    output::line(columns(&rows));
    for key in keys.iter().filter(|key| !key.closed.is_empty()) {
        output::warning(&format!("the queried server cannot decrypt {}: {}", output::id(&key.key_id, verbose), key.closed));
    }
}

async fn rotate(client: &ApiClient, args: &KeyringRotateArgs) -> anyhow::Result<ExitCode> {
    let mut query = Vec::new();
    if args.full {
        query.push(("full", "true".to_owned()));
    }
    if let Some(text) = &args.prepublish {
        let wait = Nanos::parse(text).with_context(|| format!("-prepublish {text:?}"))?;
        if wait <= Nanos::ZERO {
            bail!("-prepublish {text:?} must be a positive duration; omit it to activate the key immediately");
        }
        query.push(("publish_time", output::now_nanos().saturating_add(wait.0).to_string()));
    }
    query.extend(args.signing_algorithm.clone().map(|name| ("signing_algorithm", name)));
    let response: KeyringRotateResponse = client.put("/v1/operator/keyring/rotate", &query, &()).await?.value;
    show(std::slice::from_ref(&response.key), args.verbose);
    // Older servers ignore the parameter.
    if let Some(name) = args.signing_algorithm.as_ref().filter(|name| **name != response.key.signing_algorithm) {
        bail!("the key was rotated, but the server does not support -signing-algorithm {name}: upgrade all servers, and rotate again");
    }
    if args.full {
        output::note(
            "re-encrypting data with the new key; older keys show as \"rekeying\" until that is done (floe operator root keyring list)",
        );
    }
    Ok(ExitCode::SUCCESS)
}

async fn remove(client: &ApiClient, id: &str, force: bool) -> anyhow::Result<ExitCode> {
    let keys = keys(client).await?;
    let found: Vec<&RootKeyMeta> = keys.iter().filter(|key| !id.is_empty() && key.key_id.starts_with(id)).collect();
    let key = match found.as_slice() {
        [key] => key,
        [] => bail!("no root key matches prefix {id:?}; floe operator root keyring list{REGION} shows all keys"),
        _ => bail!("{} root keys match prefix {id:?}; use a longer prefix (floe operator root keyring list{REGION} -verbose)", found.len()),
    };
    let query: &[(&str, String)] = if force { &[("force", "true".to_owned())] } else { &[] };
    client.delete(&format!("/v1/operator/keyring/key/{}", key.key_id), query).await?;
    output::line(format!("Removed encryption key {}", key.key_id));
    Ok(ExitCode::SUCCESS)
}
