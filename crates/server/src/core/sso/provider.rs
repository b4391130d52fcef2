//! Calls to an identity provider. Anyone can start a login, so discovery documents, keys and failures are cached.

use super::jwt::Key;
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use floe_model::acl::{AuthMethod, AuthMethodConfig};
use floe_state::State;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, StatusCode, header};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use url::{Url, form_urlencoded};

/// How long keys are used before they are fetched again.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(300);
/// Minimum time before keys are fetched again after a failure, or because a token has an unknown key.
pub(crate) const MIN_AGE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The fields of an OIDC discovery document that logins use.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Discovery {
    pub(crate) issuer: String,
    pub(crate) authorization_endpoint: String,
    pub(crate) userinfo_endpoint: String,
    token_endpoint: String,
    token_endpoint_auth_methods_supported: Vec<String>,
    jwks_uri: String,
}

/// The discovery document and keys of an auth method's provider.
#[derive(Default)]
pub(crate) struct Provider {
    pub(crate) discovery: Discovery,
    pub(crate) keys: Vec<Key>,
}

/// The cache of one auth method.
#[derive(Default)]
struct CacheEntry {
    /// The last successful fetch. A failed or slow fetch neither removes it nor delays its readers.
    fetched: Mutex<Option<(Instant, Arc<Provider>)>>,
    /// The last failure. Its lock is held during a fetch.
    failed: tokio::sync::Mutex<Option<(Instant, String)>>,
}

impl CacheEntry {
    fn cached(&self, max_age: Duration) -> Option<Arc<Provider>> {
        let fetched = self.fetched.lock();
        fetched.as_ref().filter(|(at, _)| at.elapsed() < max_age).map(|(_, provider)| provider.clone())
    }

    async fn get(&self, max_age: Duration, fetch: impl Future<Output = Result<Provider, String>>) -> Result<Arc<Provider>, String> {
        if let Some(provider) = self.cached(max_age) {
            return Ok(provider);
        }
        let mut failed = self.failed.lock().await;
        // Another caller may have fetched it meanwhile.
        if let Some(provider) = self.cached(max_age) {
            return Ok(provider);
        }
        if let Some((_, reason)) = failed.as_ref().filter(|(at, _)| at.elapsed() < MIN_AGE) {
            return Err(reason.clone());
        }
        let provider = Arc::new(fetch.await.inspect_err(|reason| *failed = Some((Instant::now(), reason.clone())))?);
        *self.fetched.lock() = Some((Instant::now(), provider.clone()));
        Ok(provider)
    }
}

/// Providers by the name and modify index of their auth method.
#[derive(Default)]
pub(crate) struct Providers(Mutex<BTreeMap<(String, u64), Arc<CacheEntry>>>);

impl Providers {
    /// The provider of a method, fetched at most `max_age` ago. Concurrent callers share one fetch.
    pub(crate) async fn get(&self, state: &State, method: &AuthMethod, max_age: Duration) -> Result<Arc<Provider>, String> {
        let entry = {
            let mut entries = self.0.lock();
            entries.retain(|(name, index), _| state.auth_method(name).is_some_and(|current| current.modify_index <= *index));
            entries.entry((method.name.clone(), method.modify_index)).or_default().clone()
        };
        entry.get(max_age, fetch(&method.config)).await
    }
}

/// Parses a provider URL, and requires TLS except on loopback: an attacker who can alter the provider's responses can log in as anyone.
pub(crate) fn check_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("URL {text:?}: {error}"))?;
    let is_local = url.scheme() == "http" && url.host_str().is_some_and(floe_https::is_loopback);
    if url.scheme() == "https" || is_local { Ok(url) } else { Err(format!("URL {text:?}: use https://, or http:// on loopback")) }
}

pub(crate) fn client(config: &AuthMethodConfig) -> Result<floe_https::Client, String> {
    let pem = config.discovery_cas.iter().chain([&config.jwks_ca]).map(|pem| pem.trim()).collect::<Vec<_>>().join("\n");
    let settings = floe_https::Settings { ca_cert: None, connect_timeout: TIMEOUT, keep_alive: false };
    floe_https::client_with_ca_pem(pem.trim(), settings).map_err(|error| format!("JWKSCACert or DiscoveryCaPem: {error}"))
}

/// The response of a user info endpoint (OIDC Core 5.3.2).
pub(crate) enum UserInfo {
    Claims(Value),
    /// A JWT that has not been verified.
    Signed(String),
}

struct Response<'u> {
    url: &'u str,
    status: StatusCode,
    is_jwt: bool,
    body: Bytes,
}

impl Response<'_> {
    fn error_code(&self) -> Option<String> {
        serde_json::from_slice::<Value>(&self.body).ok()?.get("error")?.as_str().map(str::to_owned)
    }

    /// Whether a token endpoint refused the client's credentials, as opposed to the authorization code.
    fn refuses_client(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED || matches!(self.error_code().as_deref(), Some("invalid_client" | "unauthorized_client"))
    }

    fn json(&self) -> Result<Value, String> {
        let Self { url, status, body, .. } = self;
        if !status.is_success() {
            let code = self.error_code().map(|code| format!(" ({code:.80})")).unwrap_or_default();
            return Err(format!("identity provider {url}: status {status}{code}"));
        }
        serde_json::from_slice(body).map_err(|_| format!("identity provider {url}: the response is not JSON"))
    }
}

/// Sends a GET, or a POST if there is a form. Redirects are not followed.
async fn call<'u>(
    client: &floe_https::Client,
    url: &'u str,
    authorization: Option<String>,
    form: Option<String>,
) -> Result<Response<'u>, String> {
    let mut request = Request::builder().uri(check_url(url)?.as_str()).header(header::ACCEPT, "application/json");
    request = request.header(header::USER_AGENT, "floe");
    if let Some(value) = authorization {
        request = request.header(header::AUTHORIZATION, value);
    }
    if form.is_some() {
        request = request.method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    let exchange = async {
        let request = request.body(Full::new(Bytes::from(form.unwrap_or_default()))).map_err(|error| error.to_string())?;
        let (head, body) = client.request(request).await.map_err(|error| floe_https::error_chain(&error))?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| error.to_string())?.to_bytes();
        let is_jwt = head.headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/jwt"));
        Ok::<_, String>(Response { url, status: head.status, is_jwt, body })
    };
    let timed_out = |_| Err(format!("no response within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(timed_out).map_err(|reason| format!("identity provider {url}: {reason}"))
}

async fn fetch(config: &AuthMethodConfig) -> Result<Provider, String> {
    if !config.public_keys.is_empty() {
        let keys = config.public_keys.iter().map(|pem| Key::from_pem(pem)).collect::<Result<_, _>>()?;
        return Ok(Provider { keys, ..Provider::default() });
    }
    let (client, base) = (client(config)?, config.discovery_url.trim_end_matches('/'));
    let mut discovery = Discovery { jwks_uri: config.jwks_url.clone(), ..Discovery::default() };
    if !base.is_empty() {
        let document = call(&client, &format!("{base}/.well-known/openid-configuration"), None, None).await?.json()?;
        discovery = serde_json::from_value(document).map_err(|error| format!("the discovery document of {base}: {error}"))?;
        if discovery.issuer.trim_end_matches('/') != base {
            return Err(format!("the provider at {base} calls itself {:?}: use that as OIDCDiscoveryURL", discovery.issuer));
        }
    }
    let keys = Key::from_jwks(&call(&client, &discovery.jwks_uri, None, None).await?.json()?);
    Ok(Provider { discovery, keys })
}

impl Provider {
    /// Exchanges an authorization code, and returns the token response.
    ///
    /// A provider may restrict a client to one of the authentication methods that it lists, so a refused secret is sent the other way too.
    pub(crate) async fn redeem(&self, config: &AuthMethodConfig, secret: &str, fields: Vec<(&str, String)>) -> Result<Value, String> {
        let supported = &self.discovery.token_endpoint_auth_methods_supported;
        let uses_basic = !secret.is_empty() && (supported.is_empty() || supported.iter().any(|name| name == "client_secret_basic"));
        let first = self.request_tokens(config, secret, fields.clone(), uses_basic).await?;
        match first.json() {
            Err(refusal) if !secret.is_empty() && first.refuses_client() => {
                let second = self.request_tokens(config, secret, fields, !uses_basic).await?;
                if second.refuses_client() {
                    return Err(format!("{refusal}: check OIDCClientID and OIDCClientSecret"));
                }
                second.json().map_err(|error| format!("{refusal}; with the other client authentication method: {error}"))
            }
            result => result,
        }
    }

    async fn request_tokens(
        &self,
        config: &AuthMethodConfig,
        secret: &str,
        mut fields: Vec<(&str, String)>,
        uses_basic: bool,
    ) -> Result<Response<'_>, String> {
        let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let basic = uses_basic.then(|| format!("Basic {}", BASE64.encode(format!("{}:{}", escape(&config.client_id), escape(secret)))));
        if !uses_basic {
            fields.push(("client_id", config.client_id.clone()));
            fields.extend((!secret.is_empty()).then(|| ("client_secret", secret.to_owned())));
        }
        let form = fields.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect::<Vec<_>>().join("&");
        call(&client(config)?, &self.discovery.token_endpoint, basic, Some(form)).await
    }

    pub(crate) async fn user_info(&self, config: &AuthMethodConfig, access_token: &str) -> Result<UserInfo, String> {
        let response = call(&client(config)?, &self.discovery.userinfo_endpoint, Some(format!("Bearer {access_token}")), None).await?;
        if response.is_jwt && response.status.is_success() {
            return Ok(UserInfo::Signed(String::from_utf8_lossy(&response.body).trim().to_owned()));
        }
        response.json().map(UserInfo::Claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn cached_keys_outlast_a_failed_or_hanging_refresh() {
        let entry = CacheEntry::default();
        let has_cached_keys = || entry.get(MAX_AGE, pending()).now_or_never().is_some_and(|result| result.is_ok());
        assert!(entry.get(MAX_AGE, ready(Ok(Provider::default()))).await.is_ok());
        let mut hanging = Box::pin(entry.get(Duration::ZERO, pending()));
        assert!(futures::poll!(hanging.as_mut()).is_pending() && has_cached_keys());
        drop(hanging);
        assert_eq!(entry.get(Duration::ZERO, ready(Err("down".to_owned()))).await.err().as_deref(), Some("down"));
        assert!(has_cached_keys());
        assert_eq!(
            entry.get(Duration::ZERO, ready(Ok(Provider::default()))).await.err().as_deref(),
            Some("down"),
            "failures are cached too"
        );
    }
}
