//! How a client reaches an agent: at one address, or through a [`Connector`] that chooses among several.

use futures::future::BoxFuture;
use reqwest::{
    Url,
    dns::{Name, Resolve, Resolving},
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};
use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// An agent closes a connection after ten idle seconds. A caller whose runtime was blocked, as by a prompt, would not have noticed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The base URL of requests over a Unix socket.
const SOCKET_URL: &str = "http://localhost";

/// Supplies the connection for each request of a client, and replaces it when it fails.
pub trait Connector: fmt::Debug + Send + Sync {
    /// Returns the current connection, and opens one if there is none. The error is the cause and the next step, for the user.
    fn connect(&self) -> BoxFuture<'_, Result<Connection, String>>;

    /// Checks a connection after a request on it failed. If it is lost, returns the cause, and `connect` no longer returns it.
    fn check<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Option<String>>;

    /// Reads the operator token again after a request was denied, because an agent that restarts has a new one.
    fn refresh_token(&self) -> BoxFuture<'_, ()>;
}

/// The token that authenticates root to one agent.
#[derive(Clone)]
enum OperatorToken {
    None,
    /// The file is read for each request, because the agent may start later or restart.
    File(PathBuf),
    Value(String),
}

/// A pool of HTTP connections to one agent. Clones share it.
#[derive(Clone)]
pub struct Connection {
    pub(super) address: String,
    /// The URL to which request paths are appended.
    pub(super) base_url: Arc<str>,
    pub(super) http: reqwest::Client,
    operator_token: OperatorToken,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Connection {
    /// Prepares connections to an `http://`, `https://` or `unix://` address. HTTPS needs `tls`.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn new(address: &str, tls: Option<ClientConfig>) -> Result<Self, String> {
        if let Some(path) = address.strip_prefix("unix://") {
            if path.is_empty() {
                return Err(format!("address {address:?}: write unix:///PATH"));
            }
            return Self::over_socket(address, Path::new(path));
        }
        let address = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
        let is_supported = address.starts_with("http://") || address.starts_with("https://") && tls.is_some();
        if !is_supported {
            return Err(format!(
                "address {address:?}: not supported yet: anything but http://HOST:PORT, https://HOST:PORT and unix:///PATH"
            ));
        }
        let url = Url::parse(&address).map_err(|e| format!("address {address:?}: {e}; write http://HOST:PORT"))?;
        let address = address.trim_end_matches('/');
        let operator_token = local_token_file(&url).map_or(OperatorToken::None, OperatorToken::File);
        Ok(Self { address: address.to_owned(), base_url: address.into(), http: build(reqwest::Client::builder(), tls)?, operator_token })
    }

    /// Prepares connections to a Unix socket that leads to the agent. Messages call it `address`.
    ///
    /// # Errors
    /// If the HTTP client cannot be created.
    pub fn over_socket(address: &str, socket: &Path) -> Result<Self, String> {
        let http = build(reqwest::Client::builder().unix_socket(socket), None)?;
        Ok(Self { address: address.to_owned(), base_url: SOCKET_URL.into(), http, operator_token: OperatorToken::None })
    }

    /// Sets the token for clients that have none of their own.
    #[must_use]
    pub fn with_operator_token(self, token: Option<String>) -> Self {
        Self { operator_token: token.map_or(OperatorToken::None, OperatorToken::Value), ..self }
    }

    /// The agent's address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether both are clones of one connection.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.base_url, &other.base_url)
    }

    pub(super) fn operator_token(&self) -> Option<String> {
        match &self.operator_token {
            OperatorToken::None => None,
            OperatorToken::File(path) => std::fs::read_to_string(path).ok(),
            OperatorToken::Value(token) => Some(token.clone()),
        }
    }
}

impl Connector for Connection {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, String>> {
        Box::pin(async { Ok(self.clone()) })
    }

    fn check<'a>(&'a self, _: &'a Connection) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    fn refresh_token(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

fn build(builder: reqwest::ClientBuilder, tls: Option<ClientConfig>) -> Result<reqwest::Client, String> {
    let builder = builder.connect_timeout(CONNECT_TIMEOUT).no_proxy().tls_backend_preconfigured(tls.map_or_else(empty_tls_config, Ok)?);
    builder.pool_idle_timeout(IDLE_TIMEOUT).build().map_err(|e| format!("create an HTTP client: {e}"))
}

/// The operator token file for `url`, if it is a loopback address.
fn local_token_file(url: &Url) -> Option<PathBuf> {
    let host = url.host_str()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    is_local.then(|| url.port_or_known_default().map(crate::operator_token_file))?
}

/// TLS configuration without trust roots, for plain HTTP. The HTTP library requires one.
#[expect(deprecated, reason = "the provider of floe-pki")]
fn empty_tls_config() -> Result<ClientConfig, String> {
    let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider())).with_safe_default_protocol_versions();
    Ok(tls.map_err(|e| e.to_string())?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

/// A resolver that fails with a connector's message.
struct Unresolvable(String);

impl Resolve for Unresolvable {
    fn resolve(&self, _: Name) -> Resolving {
        Box::pin(std::future::ready(Err(self.0.clone().into())))
    }
}

/// Wraps a connector's failure in the HTTP library's connect error, which [`ApiError::Unreachable`](super::ApiError) holds. That type has
/// no constructor, so it comes from a request that fails before it opens a socket.
pub(super) async fn connect_error(cause: &str) -> Option<reqwest::Error> {
    let http = build(reqwest::Client::builder().dns_resolver(Arc::new(Unresolvable(cause.to_owned()))), None).ok()?;
    http.get("http://agent.invalid").send().await.err()
}
