//! `floe operator root keyring ...`

use crate::{
    args::{KeyringCommand, KeyringRotateArgs},
    output::{self, REGION, View, row, table, when},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{KeyringRotateResponse, RootKeyMeta},
};
use floe_model::Nanos;

pub(in crate::commands) async fn command(client: &ApiClient, command: &KeyringCommand) -> anyhow::Result<View> {
    match command {
        KeyringCommand::List { json, verbose } => View::json_or(*json, &keys(client).await?, |keys| list(keys, *verbose)),
        KeyringCommand::Rotate(args) => rotate(client, args).await,
        KeyringCommand::Remove { id, force } => remove(client, id, *force).await,
    }
}

async fn keys(client: &ApiClient) -> anyhow::Result<Vec<RootKeyMeta>> {
    Ok(client.get("/v1/operator/keyring/keys", &[]).await?.value)
}

fn list(keys: &[RootKeyMeta], verbose: bool) -> View {
    let [encrypts, keks] = ["Encrypts", "Key-Encryption Keys"].map(|title| when(verbose, title));
    // The column before it has several words, so scripts read that one to the end of the line.
    let shows_algorithm = verbose && keys.iter().any(|key| !matches!(key.signing_algorithm.as_str(), "" | "ES256"));
    let view =
        table(row!["Key", "State", "Create Time", "Publish Time", encrypts, keks, when(shows_algorithm, "Signs With")], keys, |key| {
            let published = if key.publish_time > 0 { output::timestamp(key.publish_time) } else { "<none>".to_owned() };
            let id = output::id(&key.key_id, verbose);
            row![id, key.state, output::time(key.create_time), published, key.sealed, key.wrapped_by.join(", "), key.signing_algorithm]
        });
    let closed = keys.iter().filter(|key| !key.closed.is_empty());
    view.warnings(closed.map(|key| format!("the queried server cannot decrypt {}: {}", output::id(&key.key_id, verbose), key.closed)))
}

async fn rotate(client: &ApiClient, args: &KeyringRotateArgs) -> anyhow::Result<View> {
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
    list(std::slice::from_ref(&response.key), args.verbose).print();
    let hint = "re-encrypting data with the new key; older keys show as \"rekeying\" until that is done (floe operator root keyring list)";
    Ok(View::default().note(when(args.full, hint)))
}

async fn remove(client: &ApiClient, id: &str, force: bool) -> anyhow::Result<View> {
    let keys = keys(client).await?;
    let found: Vec<&RootKeyMeta> = keys.iter().filter(|key| !id.is_empty() && key.key_id.starts_with(id)).collect();
    let key = match found.as_slice() {
        [key] => key,
        [] => bail!("no root key matches prefix {id:?}; floe operator root keyring list{REGION} shows all keys"),
        _ => bail!("{} root keys match prefix {id:?}; use a longer prefix (floe operator root keyring list{REGION} -verbose)", found.len()),
    };
    let query: &[(&str, String)] = if force { &[("force", "true".to_owned())] } else { &[] };
    client.delete(&format!("/v1/operator/keyring/key/{}", key.key_id), query).await?;
    Ok(View::line(format!("Removed encryption key {}", key.key_id)))
}
