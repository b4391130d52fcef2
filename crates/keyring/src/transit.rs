//! [`TransitKek`]: a key in the transit engine of Vault or OpenBao. The key never leaves Vault; root keys are sent there over TLS to be
//! wrapped and unwrapped.

use crate::{config::Transit, payload, root::RootKey};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_errors::Backoff;
use floe_https::service::{self, CallError, Response, Service, ServiceOptions};
use floe_model::keyring::KeyId;
use hyper::Method;
use serde::Deserialize;
use std::{borrow::Cow, time::Duration};
use zeroize::Zeroizing;

/// Prefix of the IDs of transit keys.
pub(crate) const ID_PREFIX: &str = "transit:";
/// Maximum number of attempts per call.
const MAX_ATTEMPTS: u32 = 3;
/// Delay before the first retry. It doubles with each further retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// Timeout for a whole call.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum response size. Transit responses are a few hundred bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Maximum size of a wrapped key. The usual size is about 130 bytes.
const MAX_WRAPPED_BYTES: usize = 4096;

/// A failed transit call.
#[derive(Debug)]
pub(crate) struct TransitError {
    pub(crate) reason: String,
    /// Whether a later retry may succeed.
    pub(crate) transient: bool,
}

/// A key in a transit engine.
pub(crate) struct TransitKek {
    id: String,
    config: Transit,
    service: Service,
}

#[derive(Deserialize)]
struct ResponseBody<T> {
    data: T,
}

#[derive(Deserialize)]
struct EncryptResponse {
    ciphertext: String,
}

/// The decrypt response. Borrows from the response buffer, which is zeroed on drop. Base64 needs no JSON escapes, so nothing is copied.
#[derive(Deserialize)]
struct DecryptResponse<'a> {
    #[serde(borrow)]
    plaintext: Cow<'a, str>,
}

impl TransitKek {
    /// Validates the configuration and loads the CA certificates, without contacting Vault.
    pub(crate) fn load(config: &Transit) -> Result<Self, String> {
        let config = normalize(config)?;
        let origin = service::origin(&config.address, "root keys")?;
        let base_headers = [("x-vault-request", "true".to_owned())].into_iter();
        let options = ServiceOptions {
            token_header: "x-vault-token",
            token_file: Some(config.token_file.clone()),
            headers: base_headers.chain(config.namespace.clone().map(|name| ("x-vault-namespace", name))).collect(),
            connect_timeout: CONNECT_TIMEOUT,
            timeout: TIMEOUT,
            max_response_bytes: MAX_RESPONSE_BYTES,
            keep_alive: false,
        };
        let service = Service::new(origin, config.ca_cert.as_deref(), &config.tls, options).map_err(|e| e.to_string())?;
        let namespace = config.namespace.as_deref().unwrap_or_default();
        // A short hash distinguishes Vault instances without writing their addresses to the Raft log.
        let instance = ring::digest::digest(&ring::digest::SHA256, format!("{}\0{namespace}", service.origin()).as_bytes());
        let instance: String = hex::encode(instance.as_ref().split_at(4).0);
        Ok(Self { id: format!("{ID_PREFIX}{}/{}@{instance}", config.mount_path, config.key_name), config, service })
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Whether the KEK ID `kek` has the same mount path and key name. The address is ignored, because it may have changed.
    pub(crate) fn handles(&self, kek: &str) -> bool {
        let name = |id: &str| id.rsplit_once('@').map(|(name, _)| name.to_owned());
        kek.starts_with(ID_PREFIX) && name(kek) == name(&self.id)
    }

    /// Wraps the payload of root key `id`, then unwraps it once. This detects a token that can encrypt but not decrypt before anything
    /// depends on the result.
    pub(crate) async fn wrap(&self, id: &KeyId, payload: &[u8]) -> Result<Vec<u8>, TransitError> {
        let body = json_body("plaintext", &Zeroizing::new(BASE64.encode(payload)));
        let response = self.call("encrypt", body).await?;
        let wrap = self.parse::<EncryptResponse>(&response)?.ciphertext;
        if wrap.len() > MAX_WRAPPED_BYTES || !wrap.starts_with("vault:v") {
            return Err(self.fatal("it did not return a ciphertext (vault:v...): is this the address of a Vault?"));
        }
        let unwrapped = self.unwrap(id, wrap.as_bytes()).await?;
        let round_trips = payload::encode(&unwrapped).is_some_and(|unwrapped| unwrapped.as_slice() == payload);
        if round_trips { Ok(wrap.into_bytes()) } else { Err(self.fatal("it returned a different key than it was given")) }
    }

    /// Unwraps root key `id`.
    pub(crate) async fn unwrap(&self, id: &KeyId, wrapped: &[u8]) -> Result<RootKey, TransitError> {
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b":+/=_-".contains(byte);
        let wrapped = std::str::from_utf8(wrapped).ok().filter(|w| w.len() <= MAX_WRAPPED_BYTES && w.bytes().all(|b| is_allowed(&b)));
        let wrapped = wrapped.ok_or_else(|| self.fatal("the wrapped key is not a transit ciphertext"))?;
        let response = self.call("decrypt", json_body("ciphertext", wrapped)).await?;
        let plaintext = BASE64.decode(self.parse::<DecryptResponse>(&response)?.plaintext.as_bytes()).map(Zeroizing::new);
        let plaintext = plaintext.map_err(|_| self.fatal("it returned invalid base64"))?;
        payload::decode(id, &plaintext).map_err(|reason| self.fatal(&reason.to_string()))
    }

    /// Makes a call, retrying with backoff.
    async fn call(&self, operation: &str, body: Zeroizing<Vec<u8>>) -> Result<Zeroizing<Vec<u8>>, TransitError> {
        let path = format!("/v1/{}/{operation}/{}", self.config.mount_path, self.config.key_name);
        let body = bytes::Bytes::from_owner(body);
        let mut backoff = Backoff::new(INITIAL_BACKOFF, Duration::MAX);
        let pause = |(error, retry): &(TransitError, bool), attempt| {
            (*retry && attempt < MAX_ATTEMPTS).then(|| {
                tracing::debug!(kek = self.id, attempt, why = error.reason, "retrying the transit request");
                tokio::time::sleep(backoff.advance())
            })
        };
        floe_errors::retry(|| self.try_call(&path, body.clone()), pause).await.map_err(|(error, _)| error)
    }

    /// Makes one attempt. An error comes with a flag that says whether to retry now.
    async fn try_call(&self, path: &str, body: bytes::Bytes) -> Result<Zeroizing<Vec<u8>>, (TransitError, bool)> {
        match self.service.call(Method::POST, path, body).await {
            Ok(Response { status: 200, body, .. }) => Ok(body),
            Ok(response) => Err(self.status_error(&response)),
            Err(error @ CallError::Token(_)) => Err((self.transient(&error.to_string()), false)),
            Err(error @ CallError::TooLarge(_)) => Err((self.fatal(&format!("{error}: is this the address of a Vault?")), false)),
            Err(error) => Err((self.transient(&error.to_string()), true)),
        }
    }

    /// Converts a non-200 response into an error and a retry flag.
    fn status_error(&self, response: &Response) -> (TransitError, bool) {
        let (status, detail) = (response.status, response.errors());
        let detail = if detail.is_empty() { detail } else { format!(": {detail}") };
        let (mount, key) = (&self.config.mount_path, &self.config.key_name);
        let hint = match status {
            300..=399 => {
                let location = response.location.as_deref().map(|l| response.sanitize(l)).unwrap_or_else(|| "nowhere".to_owned());
                return (self.fatal(&format!("it redirects to {location}: configure the final address")), false);
            }
            403 => format!(
                " (its token_file must contain a valid token whose policy has \"update\" on {mount}/encrypt/{key} and \
                 {mount}/decrypt/{key})"
            ),
            404 => format!(" (is a transit engine mounted at {mount}, in this namespace, with a key {key}?)"),
            503 => " (a sealed Vault must be unsealed)".to_owned(),
            _ => String::new(),
        };
        let reason = format!("it returned {status}{detail}{hint}");
        match status {
            429 | 412 | 500..=599 => (self.transient(&reason), true),
            400 => (self.fatal(&reason), false),
            _ => (self.transient(&reason), false),
        }
    }

    fn parse<'a, T: Deserialize<'a>>(&self, body: &'a [u8]) -> Result<T, TransitError> {
        let parsed = serde_json::from_slice::<ResponseBody<T>>(body);
        // Drop the parser's message, because it may quote the response.
        parsed.map(|parsed| parsed.data).map_err(|_| self.fatal("not a transit engine response: is this the address of a Vault?"))
    }

    fn transient(&self, reason: &str) -> TransitError {
        TransitError { reason: self.describe(reason), transient: true }
    }

    fn fatal(&self, reason: &str) -> TransitError {
        TransitError { reason: self.describe(reason), transient: false }
    }

    fn describe(&self, reason: &str) -> String {
        format!("transit key {}/{} at {}: {reason}", self.config.mount_path, self.config.key_name, self.service.origin())
    }
}

/// Builds `{"name":"value"}`. The value must need no JSON escaping.
fn json_body(name: &str, value: &str) -> Zeroizing<Vec<u8>> {
    let mut body = Zeroizing::new(Vec::with_capacity(name.len() + value.len() + 16));
    for part in ["{\"", name, "\":\"", value, "\"}"] {
        body.extend_from_slice(part.as_bytes());
    }
    body
}

/// Validates and normalizes the names in the configuration.
fn normalize(config: &Transit) -> Result<Transit, String> {
    let clean_name = |option: &str, text: &str, allow_slashes: bool| {
        let text = text.trim_matches('/').to_owned();
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c) || (allow_slashes && c == '/');
        let is_valid = text.chars().all(is_allowed) && text.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if is_valid { Ok(text) } else { Err(format!("{option} {text:?} is invalid: use letters, digits, ., _ and -")) }
    };
    let namespace = config.namespace.as_deref().map(|text| clean_name("namespace", text, true)).transpose()?;
    Ok(Transit {
        mount_path: clean_name("mount_path", &config.mount_path, true)?,
        key_name: clean_name("key_name", &config.key_name, false)?,
        namespace,
        ..config.clone()
    })
}
