//! `floe context ...`: named clusters, and how to reach them.

use super::connect::{self, Context, Contexts, EnvVars, NO_CONTEXT};
use crate::{
    args::{
        Global,
        context::{ContextArgs, ContextCommand},
    },
    output::{self, View, row, table},
};
use anyhow::{Context as _, anyhow, bail, ensure};
use floe_api::{ApiClient, ApiError};
use hyper::{HeaderMap, Method, StatusCode};
use serde_json::json;
use std::{path::Path, time::Duration};

const MAX_CA_BYTES: usize = 1 << 20;
/// Covers an SSH login with a passphrase.
const PEERS_TIMEOUT: Duration = Duration::from_secs(150);

pub(super) async fn command(global: &Global, command: &ContextCommand) -> anyhow::Result<View> {
    match command {
        ContextCommand::Add(args) => add(global, args).await,
        ContextCommand::Update(args) => update(global, args).await,
        ContextCommand::List(format) => list(format.json),
        ContextCommand::Show { name, output } => show(global, name.as_deref(), output.json),
        ContextCommand::Use { name } => {
            Contexts::edit(|all| {
                all.current = if name == NO_CONTEXT { None } else { all.get(name).map(|_| Some(name.clone()))? };
                Ok(())
            })?;
            let done = if name == NO_CONTEXT { "No context is current".to_owned() } else { format!("Context {name:?} is current") };
            Ok(View::line(done).warnings(override_warning()))
        }
        ContextCommand::Remove { name } => {
            let was_current = Contexts::edit(|all| {
                all.get(name)?;
                all.contexts.remove(name);
                Ok(all.current.take_if(|current| current == name).is_some())
            })?;
            Ok(View::line(format!("Removed context {name:?}{}", if was_current { "; no context is current" } else { "" })))
        }
    }
}

async fn add(global: &Global, args: &ContextArgs) -> anyhow::Result<View> {
    let name = &args.name;
    ensure!(connect::is_name(name) && name != NO_CONTEXT, "{name:?} cannot name a context: use letters, digits and ._- but not \"none\"");
    let ensure_new = |all: &Contexts| -> anyhow::Result<()> {
        ensure!(!all.contexts.contains_key(name), "context {name:?} exists: change it with floe context update");
        Ok(())
    };
    ensure_new(&Contexts::load()?)?;
    let context = configure(Context::default(), global, args).await?;
    let is_first = Contexts::edit(|all| {
        ensure_new(all)?;
        let is_first = all.contexts.is_empty();
        if is_first {
            all.current = Some(name.clone());
        }
        all.contexts.insert(name.clone(), context);
        Ok(is_first)
    })?;
    Ok(match is_first {
        true => View::line(format!("Added context {name:?}, which is now current")).warnings(override_warning()),
        false => View::line(format!("Added context {name:?}; make it current with: floe context use {name}")),
    })
}

async fn update(global: &Global, args: &ContextArgs) -> anyhow::Result<View> {
    let old = Contexts::load()?.get(&args.name)?.clone();
    let context = configure(old, global, args).await?;
    Contexts::edit(|all| Ok(all.contexts.insert(args.name.clone(), context)))?;
    Ok(View::line(format!("Updated context {:?}", args.name)))
}

/// Applies the arguments and flags to a context, and checks the result. An empty token or namespace removes the saved one.
async fn configure(mut context: Context, global: &Global, args: &ContextArgs) -> anyhow::Result<Context> {
    ensure!(global.address.is_none(), "give the context's addresses after its name, without -address");
    ensure!(global.region.is_none() && !global.stale, "a context does not save -region or -stale");
    let old_addresses = context.addresses.clone();
    match args.servers.as_slice() {
        [] => {}
        [flake] if !flake.contains("://") && Path::new(flake).exists() => {
            (context.addresses, context.ssh_options) = super::cluster::ssh_access(Path::new(flake))?;
        }
        addresses => {
            if let Some(other) = addresses.iter().find(|address| !address.contains("://")) {
                bail!(
                    "{other:?} is not an address: write ssh://USER@HOST or https://HOST:PORT, or give only the cluster's flake directory"
                );
            }
            (context.addresses, context.ssh_options) = (addresses.to_vec(), Vec::new());
        }
    }
    let token = connect::token_from_flags(global)?;
    ensure!(
        token.is_some() || context.token.is_none() || context.addresses.iter().any(|address| old_addresses.contains(address)),
        "all addresses are new, so they may be another cluster's: give the token again, or remove it with -token \"\""
    );
    context.token = token.or(context.token).filter(|token| !token.is_empty());
    context.namespace = global.namespace.clone().or(context.namespace).filter(|namespace| !namespace.is_empty());
    if let Some(file) = &global.ca_cert {
        ensure!(context.addresses.iter().any(|address| address.starts_with("https://")), "-ca-cert applies only to https:// addresses");
        context.ca = Some(crate::files::read_text(file, MAX_CA_BYTES).with_context(|| format!("read {}", file.display()))?);
    }
    // Building a client checks the addresses and the CA.
    connect::client_of(&context)?;
    if !args.offline {
        verify(&context).await?;
    }
    Ok(context)
}

/// Connects to each server in turn, which also lets the user accept its host key before a failover needs it. One must respond.
async fn verify(context: &Context) -> anyhow::Result<()> {
    let client_at = |address: &String| connect::client_of(&Context { addresses: vec![address.clone()], ..context.clone() });
    let (mut first, mut failures, mut connected) = (None::<(&String, Vec<String>)>, Vec::new(), None);
    for address in &context.addresses {
        drop(connected.take());
        let client = client_at(address)?;
        match peers(&client).await {
            Ok(peers) => {
                let (other, known) = first.get_or_insert_with(|| (address, peers.clone()));
                let is_same = peers.is_empty() || known.is_empty() || peers.iter().any(|peer| known.contains(peer));
                ensure!(is_same, "{address} and {other} belong to different clusters: add a context for each");
                connected = Some(client);
            }
            Err(error) => failures.push(error.to_string()),
        }
    }
    let (address, peers) = first.ok_or_else(|| anyhow!("{}\nNothing was saved; -offline skips this check", failures.join("\n")))?;
    failures.iter().for_each(|failure| output::warning(failure));
    match connected.map_or_else(|| client_at(address), Ok)?.get_text("/v1/jobs", &[("per_page", "1".to_owned())]).await {
        Ok(_) => {}
        Err(ApiError::Refused { status: 401 | 403, message, .. }) => {
            output::warning(&format!("{message}. Save an ACL token with: floe context update NAME -token-file FILE"));
        }
        Err(error) => output::warning(&format!("cannot list jobs: {error}")),
    }
    if peers.len() > context.addresses.len() {
        output::note(&format!("The cluster has {} servers. For failover, list them all: floe context update NAME ADDRESS...", peers.len()));
    }
    Ok(())
}

/// The cluster's servers. The request has no token, because the address may still turn out to be another cluster's.
async fn peers(client: &ApiClient) -> anyhow::Result<Vec<String>> {
    let headers = HeaderMap::new();
    let response = client.forward(Method::GET, "/v1/status/peers", &headers, bytes::Bytes::new());
    let response = tokio::time::timeout(PEERS_TIMEOUT, response).await.map_err(|_| anyhow!("{} does not respond", client.address()))??;
    match (response.status(), response.text().await?) {
        (StatusCode::OK, text) => serde_json::from_str(&text).map_err(|_| anyhow!("{} is not a floe agent", client.address())),
        // The task API has no public routes.
        (StatusCode::UNAUTHORIZED, _) => Ok(Vec::new()),
        (status, text) => bail!("{} returned {status}: {}", client.address(), text.lines().next().unwrap_or_default()),
    }
}

fn override_warning() -> Option<String> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let name = ["FLOE_ADDR", "NOMAD_ADDR", "FLOE_CONTEXT"].into_iter().find(is_set)?;
    Some(format!("{name} is set, and overrides the current context"))
}

fn to_json(all: &Contexts, name: &str, context: &Context) -> serde_json::Value {
    json!({
        "Name": name,
        "Current": all.current.as_deref() == Some(name),
        "Addresses": context.addresses,
        "SSHOptions": context.ssh_options,
        "Namespace": context.namespace.as_deref().unwrap_or_default(),
        "HasToken": context.token.is_some(),
        "HasCA": context.ca.is_some(),
    })
}

fn list(is_json: bool) -> anyhow::Result<View> {
    let all = Contexts::load()?;
    if is_json {
        return View::json(&Vec::from_iter(all.contexts.iter().map(|(name, context)| to_json(&all, name, context))));
    }
    if all.contexts.is_empty() {
        return Ok(View::line("No contexts; add one with: floe context add NAME ssh://root@HOST"));
    }
    let view = table(["Name", "Current", "Addresses"], &all.contexts, |(name, context)| {
        row![name, all.current.as_ref() == Some(name), context.addresses.join(", ")]
    });
    Ok(view.warnings(override_warning()))
}

fn show(global: &Global, name: Option<&str>, is_json: bool) -> anyhow::Result<View> {
    let all = Contexts::load()?;
    let (name, context) = match name {
        Some(name) => (name.to_owned(), all.get(name)?.clone()),
        None => match connect::selected_context(global, EnvVars::FloeAndNomad)? {
            Some(selected) => selected,
            None => bail!("no context is in use: commands go to {}", connect::client(global)?.address()),
        },
    };
    if is_json {
        return View::json(&to_json(&all, &name, &context));
    }
    let saved = |value: &Option<String>| if value.is_some() { "saved" } else { "none" }.to_owned();
    let mut rows =
        vec![("Name", name), ("Addresses", context.addresses.join(", ")), ("Token", saved(&context.token)), ("CA", saved(&context.ca))];
    rows.extend(context.namespace.map(|namespace| ("Namespace", namespace)));
    rows.extend((!context.ssh_options.is_empty()).then(|| ("SSH Options", context.ssh_options.join(" "))));
    Ok(View::pairs(rows))
}
