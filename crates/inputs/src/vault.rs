//! A task's session with Vault: its token, and the responses to its templates' requests with their leases.
//!
//! A failed call leaves the token and the cached responses unchanged, and the caller retries.

mod api;
pub mod lease;

use crate::{settings::StoreSettings, values::stores::Failure};
use api::Api;
use floe_model::{Timestamp, task::Vault};
use floe_node::{clock, jitter};
use floe_template::{VaultOperation, VaultRequest};
use lease::Lease;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, time::Duration};

/// Maximum number of cached responses, including those that no template currently uses.
const MAX_CACHED: usize = crate::values::MAX_PER_TASK;

/// How tasks log in to Vault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VaultLogin {
    /// The mount path of the JWT auth method.
    pub auth_path: String,
    /// The role for `vault` blocks without one; when empty, the auth method's default role.
    pub default_role: String,
}

/// A token and its lifetime.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Token {
    /// The token itself.
    pub secret: String,
    /// When it must be renewed.
    pub lease: Lease,
}

/// A response and its lifetime.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct CachedResponse {
    /// Vault's response.
    pub response: Value,
    /// When it must be renewed or read again.
    pub lease: Lease,
    /// Whether it is a static value, which is re-read at each start of the task.
    is_static: bool,
}

impl CachedResponse {
    /// Whether it is a dynamic secret, which Vault revokes when its lease ends.
    pub fn has_lease_id(&self) -> bool {
        lease_id(&self.response).is_some()
    }
}

/// The persisted session state, which outlives the task's process and the agent.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionState {
    /// `None` until a login succeeds.
    pub token: Option<Token>,
    /// Keyed by request digest.
    responses: BTreeMap<String, CachedResponse>,
}

impl SessionState {
    /// Called before the task starts: marks static values for re-reading, and the token for checking or replacement.
    pub fn revalidate(&mut self, now: Timestamp) {
        // Earlier releases saved a secret ID without its lifetime.
        let lacks_expiry = |cached: &CachedResponse| cached.lease.due().is_none() && lease::secret_id_ttl(&cached.response).is_some();
        self.responses.values_mut().filter(|cached| cached.is_static || lacks_expiry(cached)).for_each(|cached| cached.lease.make_due(now));
        if let Some(token) = &mut self.token
            && (token.lease.is_renewable() || !token.lease.is_maintained() || token.lease.is_expired(now))
        {
            token.lease.make_due(now);
        }
    }

    /// The cached response to a request.
    pub fn response(&self, request: &VaultRequest) -> Option<&CachedResponse> {
        self.responses.get(&digest(request))
    }

    /// Drops unused responses once there are too many. Until then, a task that restarts gets the same credentials again.
    pub fn prune<'r>(&mut self, used: impl Iterator<Item = &'r VaultRequest>) {
        if self.responses.len() > MAX_CACHED {
            let used: Vec<String> = used.map(digest).collect();
            self.responses.retain(|key, _| used.contains(key));
        }
    }
}

fn digest(request: &VaultRequest) -> String {
    let text = json!([request.operation as u8, request.path, request.parameters]).to_string();
    hex::encode(Sha256::digest(text))
}

fn lease_id(response: &Value) -> Option<&str> {
    response.get("lease_id")?.as_str().filter(|id| !id.is_empty())
}

/// A task's Vault session: logs in, renews the token and refreshes secrets.
pub struct Session {
    api: Api,
    login_path: String,
    role: String,
    may_expire: bool,
    poll_interval: Duration,
}

impl Session {
    /// A session for a task's `vault` block. It does not contact Vault yet.
    pub fn new(node: &StoreSettings, login: &VaultLogin, block: &Vault) -> Session {
        let namespace = Some(block.namespace.clone()).filter(|namespace| !namespace.is_empty()).or_else(|| node.namespace.clone());
        Session {
            api: Api::new(StoreSettings { namespace, token_file: None, ..node.clone() }),
            login_path: format!("auth/{}/login", login.auth_path),
            role: if block.role.is_empty() { login.default_role.clone() } else { block.role.clone() },
            may_expire: block.allow_token_expiration == Some(true),
            poll_interval: node.poll_interval,
        }
    }

    /// The Vault namespace of the token.
    pub fn namespace(&self) -> Option<&str> {
        self.api.namespace()
    }

    /// Whether a request to Vault neither succeeds nor fails within `timeout`. It needs no token.
    pub async fn hangs(&mut self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.api.call("", "sys/health", "", None)).await.is_err()
    }

    /// Renews the token if that is due. Returns false when the task needs a new one.
    pub async fn renew_token(&mut self, saved: &mut SessionState) -> Result<bool, Failure> {
        let (Some(token), now) = (&mut saved.token, clock::now()) else { return Ok(false) };
        if !token.lease.is_due(now) || !token.lease.is_renewable() {
            return Ok(!token.lease.is_due(now));
        }
        match self.api.write(&token.secret, "auth/token/renew-self", &json!({})).await {
            Ok(response) => token.lease = token.lease.renewed(now, lease::seconds(&response, "/auth/lease_duration"), jitter()),
            Err(outage @ Failure::Unavailable(_)) => return Err(outage),
            // The token was revoked, or expired during an outage.
            Err(_) => return Ok(false),
        }
        Ok(true)
    }

    /// Exchanges a workload identity for a token.
    pub async fn log_in(&mut self, saved: &mut SessionState, jwt: &str) -> Result<(), Failure> {
        let now = clock::now();
        let response = self.api.write("", &self.login_path, &json!({ "jwt": jwt, "role": self.role })).await;
        let response =
            response.map_err(|failure| failure.with_context(&format!("log in at {} with role {:?}", self.login_path, self.role)))?;
        let secret = response.pointer("/auth/client_token").and_then(Value::as_str);
        let secret = secret.ok_or_else(|| Failure::Transient(format!("{} returned no token", self.login_path)))?.to_owned();
        let lease = Lease::granted(now, lease::seconds(&response, "/auth/lease_duration"), true, jitter());
        // As in Nomad, a token that cannot be renewed is not replaced either.
        let is_renewed = !self.may_expire && response.pointer("/auth/renewable") == Some(&Value::Bool(true));
        saved.token = Some(Token { secret, lease: if is_renewed { lease } else { lease.without_renewal() } });
        // Drop cached responses with a lease or a child token: Vault revokes those together with the previous token, which created them.
        saved.responses.retain(|_, cached| lease_id(&cached.response).is_none() && cached.response.pointer("/auth/client_token").is_none());
        Ok(())
    }

    /// Revokes the token, if there is one, and with it its leases.
    pub async fn log_out(&mut self, saved: SessionState) -> Result<(), Failure> {
        let Some(token) = saved.token else { return Ok(()) };
        self.api.write(&token.secret, "auth/token/revoke-self", &json!({})).await.map(drop)
    }

    /// Renews the lease of a response, or makes the request again. Returns `None` when there is no such secret.
    pub async fn refresh(&mut self, saved: &mut SessionState, request: &VaultRequest) -> Result<Option<Value>, Failure> {
        let token = saved.token.as_ref().map(|token| token.secret.clone()).unwrap_or_default();
        let (key, now) = (digest(request), clock::now());
        if let Some(cached) = saved.responses.get_mut(&key).filter(|cached| cached.lease.is_renewable()) {
            let increment = cached.lease.seconds();
            let (token, path, body, duration) = match cached.response.pointer("/auth/client_token").and_then(Value::as_str) {
                Some(issued) => (issued, "auth/token/renew-self", json!({ "increment": increment }), "/auth/lease_duration"),
                None => {
                    let body = json!({ "lease_id": lease_id(&cached.response), "increment": increment });
                    (token.as_str(), "sys/leases/renew", body, "/lease_duration")
                }
            };
            match self.api.write(token, path, &body).await {
                Ok(renewal) => {
                    cached.lease = cached.lease.renewed(now, lease::seconds(&renewal, duration), jitter());
                    return Ok(Some(cached.response.clone()));
                }
                Err(outage @ Failure::Unavailable(_)) => return Err(outage),
                Err(_) => {}
            }
        }
        let Some((mut response, is_kv)) = self.api.request(&token, request).await? else {
            saved.responses.remove(&key);
            return Ok(None);
        };
        let is_static = request.operation == VaultOperation::List || (is_kv && request.operation == VaultOperation::Read);
        let lease = if is_static { Lease::polled(now, self.poll_interval) } else { Lease::for_response(request, &response, now, jitter()) };
        if let Some(id) = response.get_mut("request_id").filter(|_| is_static) {
            // Clear the request ID, which differs at each poll and would look like a change.
            *id = "".into();
        }
        saved.responses.insert(key, CachedResponse { response: response.clone(), lease, is_static });
        Ok(Some(response))
    }
}
