//! Redeems OIDC authorization codes, for this region's logins and for those of regions that replicate the auth method.

use super::provider::MAX_AGE;
use crate::core::{Server, variables::read_items};
use floe_state::State;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An authorization code, and what the provider needs to accept it.
#[derive(Serialize, Deserialize)]
pub(crate) struct AuthorizationCode {
    pub(crate) method: String,
    pub(crate) code: String,
    pub(crate) redirect_uri: String,
    /// The PKCE verifier, if the method uses one.
    pub(crate) verifier: Option<String>,
}

/// The part of the provider's response that a login needs.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProviderTokens {
    pub(crate) id_token: String,
    pub(crate) access_token: String,
}

/// Why a code was not redeemed.
#[derive(Serialize, Deserialize)]
pub(crate) enum RedeemError {
    /// The provider did not accept it.
    Rejected(String),
    /// The provider was not asked.
    Unavailable(String),
}

/// Exchanges the code with this region's client secret.
pub(crate) async fn redeem(server: &Server, state: &State, code: AuthorizationCode) -> Result<ProviderTokens, RedeemError> {
    let method = state.auth_method(&code.method).filter(|method| method.is_oidc());
    let method = method.ok_or_else(|| RedeemError::Unavailable(format!("OIDC auth method {:?} not found", code.method)))?;
    let provider = server.providers().get(state, method, MAX_AGE).await.map_err(RedeemError::Unavailable)?;
    let secret = match state.variable(&method.secret_key()) {
        Some(row) => read_items(server, row).await.map_err(RedeemError::Unavailable)?.into_values().next().unwrap_or_default(),
        None => String::new(),
    };
    let mut fields = vec![("grant_type", "authorization_code".to_owned()), ("code", code.code), ("redirect_uri", code.redirect_uri)];
    fields.extend(code.verifier.map(|verifier| ("code_verifier", verifier)));
    let response = provider.redeem(&method.config, &secret, fields).await.map_err(RedeemError::Rejected)?;
    let text = |name: &str| response.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    Ok(ProviderTokens { id_token: text("id_token"), access_token: text("access_token") })
}
