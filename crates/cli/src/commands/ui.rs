//! `floe ui`: opens the web UI in a browser, signed in by a one-time token.

use super::{
    connect::{self, EnvVars},
    ui_proxy::UiProxy,
};
use crate::{
    args::{Global, ui::UiArgs},
    output,
};
use anyhow::{Context, bail, ensure};
use floe_api::{ApiClient, ApiError, client::escape, route::endpoint, search::SearchRequest};
use floe_model::{ids::DEFAULT_NAMESPACE, phrase::Phrase};
use std::process::{Command, ExitCode, Stdio};
use tokio::signal::unix::{SignalKind, signal};

pub(super) async fn command(global: &Global, args: &UiArgs) -> anyhow::Result<ExitCode> {
    let client = super::client(global)?;
    let uses_proxy = uses_proxy(global, args, client.address())?;
    let page = match &args.id {
        Some(prefix) => resolve_page(&client, prefix).await?,
        None => client.namespace().map(|namespace| format!("?namespace={}", escape(namespace))).unwrap_or_default(),
    };
    // The UI signs in to the agent's own region, whichever it shows.
    let secret = if args.authenticate { one_time_token(&client.clone().in_region(None)).await? } else { None };
    if client.region().is_some() {
        // The first request decides whether NOMAD_REGION applies. The page reports an agent or region that does not respond.
        drop(client.call(endpoint::Regions, &[], &()).await);
    }
    let separator = if page.contains('?') { '&' } else { '?' };
    let page = client.region().map_or_else(|| page.clone(), |region| format!("{page}{separator}region={}", escape(region)));
    // Put the token in the URL fragment: browsers do not send it, so it reaches no proxy log.
    let fragment = secret.map(|secret| format!("#ott={secret}")).unwrap_or_default();
    if !uses_proxy {
        show(args, &format!("{}/ui/{page}{fragment}", client.address()));
        if client.address().starts_with("https://") && !args.show_url {
            output::note("If the browser does not trust the certificate, run: floe ui -proxy");
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut interrupt = signal(SignalKind::interrupt()).context("handle Ctrl-C")?;
    let proxy = UiProxy::bind(client, &format!("/ui/{page}")).await?;
    show(args, &format!("{}{fragment}", proxy.link()));
    output::note("Serving the web UI on this machine. Press Ctrl-C to stop.");
    tokio::select! {
        never = proxy.serve() => match never {},
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
    }
}

/// Whether the browser goes through the local proxy. For a plain HTTP or HTTPS address, scripts expect the link and an exit.
fn uses_proxy(global: &Global, args: &UiArgs, address: &str) -> anyhow::Result<bool> {
    let context = connect::selected_context(global, EnvVars::FloeAndNomad)?.map(|(_, context)| context).unwrap_or_default();
    let is_required = !address.starts_with("http") || context.addresses.len() > 1;
    ensure!(!is_required || args.proxy != Some(false), "a browser cannot open {address}: omit -proxy=false");
    Ok(args.proxy.unwrap_or(is_required || context.ca.is_some()))
}

fn show(args: &UiArgs, url: &str) {
    if !args.show_url && open_browser(url) {
        output::note("Opening the web UI in your browser. If nothing happens, visit:");
    }
    output::line(url);
}

/// Returns the UI path of the one job, allocation or node with this ID prefix. Jobs take precedence.
async fn resolve_page(client: &ApiClient, prefix: &str) -> anyhow::Result<String> {
    let namespace = client.namespace().unwrap_or(DEFAULT_NAMESPACE);
    let request = SearchRequest { prefix: prefix.to_owned(), context: "all".to_owned() };
    let matches = client.call(endpoint::Search, &[], &request).await?.value.matches;
    for (context, page) in [("jobs", "jobs"), ("allocs", "allocations"), ("nodes", "nodes")] {
        let ids = matches.get(context).map_or(&[][..], Vec::as_slice);
        let id = match (ids.iter().find(|id| *id == prefix), ids) {
            (Some(id), _) | (None, [id]) => escape(id),
            (None, []) => continue,
            (None, _) => bail!("{prefix:?} matches several {page}; use a longer prefix:\n  {}", ids.join("\n  ")),
        };
        return Ok(match context {
            "jobs" if namespace == "*" => format!("jobs?namespace=*&q={id}"),
            "jobs" => format!("jobs/{id}@{}", escape(namespace)),
            _ => format!("{page}/{id}"),
        });
    }
    bail!("no job, allocation or node with ID prefix {prefix:?}")
}

/// A one-time token for the caller's ACL token, or `None` if ACLs are disabled.
async fn one_time_token(client: &ApiClient) -> anyhow::Result<Option<String>> {
    match client.call(endpoint::CreateOneTimeToken, &[], &()).await {
        Ok(created) => Ok(Some(created.value.token.secret)),
        Err(ApiError::Refused { status: 400, message, .. }) if Phrase::AclDisabled.starts(&message) => Ok(None),
        Err(error) => Err(error).context("create a one-time token (-authenticate=false opens the UI without one)"),
    }
}

/// Starts `$BROWSER`, or the desktop's default browser if there is a display.
fn open_browser(url: &str) -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let desktop = || variable("WAYLAND_DISPLAY").or_else(|| variable("DISPLAY")).map(|_| "xdg-open".into());
    let Some(program) = variable("BROWSER").or_else(|| cfg!(target_os = "macos").then(|| "open".into())).or_else(desktop) else {
        return false;
    };
    let started = Command::new(&program).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    started.inspect_err(|error| output::warning(&format!("cannot start {}: {error}", program.display()))).is_ok()
}
