//! `floe login`.

use crate::{
    args::auth::LoginArgs,
    output::{self, View},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, Query,
    route::endpoint,
    types::{AclToken, LoginRequest, OidcRequest},
};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    process::{Command, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

const CALLBACK_PATH: &str = "/oidc/callback";
/// How long the user may take in the browser.
const TIMEOUT: Duration = Duration::from_secs(600);
const MAX_HEAD_BYTES: u64 = 64 << 10;

pub(super) async fn command(client: &ApiClient, args: &LoginArgs) -> anyhow::Result<View> {
    let methods = client.call(endpoint::AuthMethods, &[], &()).await?.value;
    let method = match &args.method {
        Some(name) => methods.iter().find(|method| method.name == *name).with_context(|| format!("there is no auth method {name:?}")),
        None => methods.iter().find(|method| method.is_default).context("there is no default auth method: name one with -method"),
    }?;
    let auth_method = method.name.clone();
    let token = match (method.kind.as_str(), &args.login_token) {
        ("JWT", Some(token)) => {
            let request = LoginRequest { auth_method, login_token: super::auth::read_argument(token)? };
            client.call(endpoint::Login, &[], &request).await?.value
        }
        ("JWT", None) => bail!("auth method {auth_method:?} needs a JWT: pass it with -login-token"),
        (_, Some(_)) => bail!("auth method {auth_method:?} logs in with a browser: omit -login-token"),
        (_, None) => login_with_browser(client, auth_method, &args.oidc_callback_addr).await?,
    };
    super::acl::show_new(&token, args.output.json)
}

async fn login_with_browser(client: &ApiClient, auth_method: String, address: &str) -> anyhow::Result<AclToken> {
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("listen on {address} for the redirect (-oidc-callback-addr)"))?;
    let (redirect_uri, client_nonce) = (format!("http://{address}{CALLBACK_PATH}"), uuid::Uuid::new_v4().to_string());
    let request = OidcRequest { auth_method, redirect_uri, client_nonce, ..OidcRequest::default() };
    let url = client.call(endpoint::StartOidcLogin, &[], &request).await?.value.url;
    let parameters = url.split_once('?').filter(|_| url.starts_with("https://") || url.starts_with("http://"));
    let parameters = Query::parse(parameters.context("the server returned an invalid login URL")?.1)?;
    let state = parameters.get("state").context("the login URL has no state")?;
    output::note(&format!("Log in with your browser. If it does not open, visit:\n\n{url}\n"));
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    // Ignore errors: without a desktop, the user opens the URL manually.
    let _ = Command::new(opener).arg(&url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let (mut browser, query) =
        tokio::time::timeout(TIMEOUT, wait_for_redirect(&listener, state)).await.context("wait for the browser")??;
    let field = |name: &str| query.get(name).unwrap_or_default().to_owned();
    let result = if let Some(error) = query.get("error") {
        Err(anyhow::anyhow!("the identity provider refused the login: {error:?} {:?}", field("error_description")))
    } else {
        let request = OidcRequest { state: field("state"), code: field("code"), issuer: field("iss"), ..request };
        client.call(endpoint::CompleteOidcLogin, &[], &request).await.map(|response| response.value).map_err(Into::into)
    };
    let page = if result.is_ok() { "You are logged in to floe. Return to the terminal." } else { "The login failed. See the terminal." };
    respond(&mut browser, "200 OK", page).await;
    result
}

/// Waits for this login's redirect. Browsers also open connections that they never use, so all connections are read concurrently.
async fn wait_for_redirect(listener: &TcpListener, state: &str) -> anyhow::Result<(TcpStream, Query)> {
    let mut reading = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => reading.push(read_request(accepted.context("accept the redirect")?.0, state)),
            Some(request) = reading.next() => if let Some(found) = request {
                return Ok(found);
            },
        }
    }
}

async fn read_request(mut stream: TcpStream, state: &str) -> Option<(TcpStream, Query)> {
    let mut lines = BufReader::new((&mut stream).take(MAX_HEAD_BYTES)).lines();
    let first = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let query = first.split(' ').nth(1).and_then(|target| Query::parse(target.strip_prefix(CALLBACK_PATH)?.strip_prefix('?')?).ok());
    if let Some(query) = query.filter(|query| query.get("state") == Some(state)) {
        return Some((stream, query));
    }
    respond(&mut stream, "404 Not Found", "This is not the login that floe is waiting for.").await;
    None
}

async fn respond(stream: &mut TcpStream, status: &str, text: &str) {
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", text.len());
    // Ignore errors: the browser may have disconnected.
    let _ = stream.write_all((head + text).as_bytes()).await;
}
