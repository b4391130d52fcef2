//! Login endpoints: exchange a provider's JWT or authorization code for an ACL token.
//!
//! An OIDC login keeps no state between its two requests, so they may reach different servers. Its nonce and PKCE verifier are derived from
//! the client's secret nonce and the `state` parameter.

use super::{
    Ctx, acl,
    blocking::linearizable,
    reply::{Failure, Reply},
    shared_objects::{check_may_be_global, issues_global_tokens},
};
use crate::core::{
    federation::replication,
    sso::{
        binding::Identity,
        jwt::{self, Rejection},
        provider::{MAX_AGE, MIN_AGE, Provider, UserInfo, check_url},
        redemption::{self, AuthorizationCode, ProviderTokens, RedeemError},
    },
};
use axum::http::StatusCode;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_api::types::{LoginRequest, OidcAuthUrl, OidcRequest};
use floe_model::acl::{AuthMethod, Token};
use floe_state::{Command, State, acl::AclChange, replication::Kind};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

fn rejected(reason: impl std::fmt::Display) -> Failure {
    Failure::text(StatusCode::UNAUTHORIZED, format!("unable to validate provided token: {reason}"))
}

fn provider_failed(reason: String) -> Failure {
    Failure::text(StatusCode::BAD_GATEWAY, reason)
}

struct Login<'c> {
    ctx: &'c Ctx,
    state: State,
    method: Arc<AuthMethod>,
}

impl<'c> Login<'c> {
    async fn new(ctx: &'c Ctx, name: &str, kind: &str) -> Result<Self, Failure> {
        acl::require_acls(ctx)?;
        let state = linearizable(ctx.server()?).await?;
        let method = state.auth_method(name).filter(|method| method.kind == kind).cloned();
        let method = method.ok_or_else(|| Failure::bad(format!("{kind} auth method {name:?} not found: see floe acl auth-method list")))?;
        // Such a login is forwarded, unless the method arrived after the request did.
        if issues_global_tokens(&state, name) {
            check_may_be_global(ctx.server()?, "this method's tokens", "try again")?;
        }
        Ok(Self { ctx, state, method })
    }

    async fn oidc(ctx: &'c Ctx, request: &OidcRequest) -> Result<Self, Failure> {
        let login = Self::new(ctx, &request.auth_method, "OIDC").await?;
        if request.client_nonce.is_empty() {
            return Err(Failure::bad("ClientNonce is missing"));
        }
        if !login.method.config.redirect_uris.contains(&request.redirect_uri) {
            return Err(Failure::bad(format!("redirect URI {:?} is not in the auth method's AllowedRedirectURIs", request.redirect_uri)));
        }
        Ok(login)
    }

    async fn provider(&self, max_age: Duration) -> Result<Arc<Provider>, Failure> {
        self.ctx.server()?.providers().get(&self.state, &self.method, max_age).await.map_err(provider_failed)
    }

    async fn verify(&self, token: &str) -> Result<Value, Failure> {
        let now = self.ctx.server()?.now();
        let verify = |provider: Arc<Provider>| jwt::verify(token, &provider.keys, &self.method.config, &provider.discovery.issuer, now);
        let mut result = verify(self.provider(MAX_AGE).await?);
        if result == Err(Rejection::Signature) {
            result = verify(self.provider(MIN_AGE).await?);
        }
        result.map_err(rejected)
    }

    async fn user_info(&self, access_token: &str) -> Result<Value, Failure> {
        let (config, provider) = (&self.method.config, self.provider(MAX_AGE).await?);
        let claims = provider.user_info(config, access_token).await.and_then(|info| match info {
            UserInfo::Claims(claims) => Ok(claims),
            UserInfo::Signed(token) => {
                jwt::verify_user_info(&token, &provider.keys, config, &provider.discovery.issuer).map_err(|reason| reason.to_string())
            }
        });
        claims.map_err(|reason| provider_failed(format!("read the user info: {reason}; to use only the ID token, set OIDCDisableUserInfo")))
    }

    /// Redeems the code in the region that has the method's client secret.
    async fn redeem(&self, code: AuthorizationCode) -> Result<ProviderTokens, Failure> {
        let (server, has_secret) = (self.ctx.server()?, !self.method.config.client_secret.is_empty());
        let redeemed = match self.state.replicated_from(Kind::AuthMethod, &self.method.name).filter(|_| has_secret) {
            Some(region) => replication::redeem(server, region, code).await,
            None => redemption::redeem(server, &self.state, code).await,
        };
        redeemed.map_err(|error| match error {
            RedeemError::Rejected(reason) => rejected(reason),
            RedeemError::Unavailable(reason) => Failure::internal(reason),
        })
    }

    async fn issue(&self, claims: &Value) -> Result<Reply, Failure> {
        let (method, now) = (&self.method, self.ctx.server()?.now());
        let identity = Identity::new(method, claims);
        if method.config.verbose_logging {
            tracing::debug!(method = method.name, %claims, ?identity, "verified the claims of a login");
        }
        let unmatched = || Failure::text(StatusCode::FORBIDDEN, "no role or policy bindings matched: see floe acl binding-rule list");
        let token = Token {
            accessor: Uuid::new_v4().to_string(),
            name: identity.token_name(method).map_err(Failure::bad)?,
            global: method.token_locality == "global" && replication::upstream(self.ctx.server()?).is_none(),
            created: now,
            expires: Some(now.plus(method.max_token_ttl.0)),
            ..identity
                .bind(method, &self.state)
                .map_err(|conflict| Failure::text(StatusCode::FORBIDDEN, conflict))?
                .ok_or_else(unmatched)?
        };
        let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        tracing::info!(method = method.name, subject, accessor = token.accessor, "issuing a token for a login");
        let token = acl::store(self.ctx, token, Uuid::new_v4(), |token| Command::Acl(Box::new(AclChange::CreateToken(token)))).await?;
        Reply::written(&token, token.modify_index)
    }
}

pub(super) async fn with_jwt(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<LoginRequest>()?.value;
    let login = Login::new(ctx, &request.auth_method, "JWT").await?;
    login.issue(&login.verify(request.login_token.trim()).await?).await
}

fn derive_secret(purpose: &str, request: &OidcRequest) -> String {
    BASE64.encode(Sha256::digest(format!("{purpose}\0{}\0{}\0{}", request.auth_method, request.state, request.client_nonce)))
}

pub(super) async fn start_oidc(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = OidcRequest { state: Uuid::new_v4().to_string(), ..ctx.decode::<OidcRequest>()?.value };
    let login = Login::oidc(ctx, &request).await?;
    let config = &login.method.config;
    let mut url = check_url(&login.provider(MAX_AGE).await?.discovery.authorization_endpoint).map_err(provider_failed)?;
    let scopes: Vec<_> =
        ["openid"].into_iter().chain(config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid")).collect();
    url.query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &config.client_id)
        .append_pair("redirect_uri", &request.redirect_uri)
        .append_pair("scope", &scopes.join(" "))
        .append_pair("state", &request.state)
        .append_pair("nonce", &derive_secret("nonce", &request));
    if config.enable_pkce {
        let challenge = BASE64.encode(Sha256::digest(derive_secret("verifier", &request)));
        url.query_pairs_mut().append_pair("code_challenge", &challenge).append_pair("code_challenge_method", "S256");
    }
    Reply::plain(&OidcAuthUrl { url: url.into() })
}

pub(super) async fn complete_oidc(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<OidcRequest>()?.value;
    let login = Login::oidc(ctx, &request).await?;
    let (config, provider) = (&login.method.config, login.provider(MAX_AGE).await?);
    if !request.issuer.is_empty() && request.issuer != provider.discovery.issuer {
        return Err(rejected("the redirect came from another issuer"));
    }
    let code = AuthorizationCode {
        method: login.method.name.clone(),
        code: request.code.clone(),
        redirect_uri: request.redirect_uri.clone(),
        verifier: config.enable_pkce.then(|| derive_secret("verifier", &request)),
    };
    let tokens = login.redeem(code).await?;
    let mut claims = login.verify(&tokens.id_token).await?;
    check_id_token(&claims, &config.client_id, &derive_secret("nonce", &request)).map_err(rejected)?;
    if !config.disable_user_info && !provider.discovery.userinfo_endpoint.is_empty() {
        let user = login.user_info(&tokens.access_token).await?;
        claims = with_user_info(claims, user).ok_or_else(|| rejected("the user info is for another subject"))?;
    }
    login.issue(&claims).await
}

fn check_id_token(claims: &Value, client_id: &str, nonce: &str) -> Result<(), &'static str> {
    let audiences = claims.get("aud").map(|aud| aud.as_array().map_or(std::slice::from_ref(aud), Vec::as_slice)).unwrap_or_default();
    if !audiences.iter().any(|audience| audience == client_id) || claims.get("azp").is_some_and(|party| party != client_id) {
        return Err("the ID token is for another client");
    }
    if claims.get("nonce").and_then(Value::as_str) == Some(nonce) { Ok(()) } else { Err("the ID token belongs to another login") }
}

/// Merges the provider's user info into the ID token's claims, which take precedence. Returns `None` unless both have the same subject.
fn with_user_info(claims: Value, user: Value) -> Option<Value> {
    let (Value::Object(claims), Value::Object(mut merged)) = (claims, user) else { return None };
    if claims.get("sub")? != merged.get("sub")? {
        return None;
    }
    merged.extend(claims);
    Some(merged.into())
}
