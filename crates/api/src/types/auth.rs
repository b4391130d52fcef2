//! Logins and one-time tokens.

use super::AclToken;
use floe_model::{Timestamp, wire};

wire! {
    /// A reference from a token to a role. Requests may set either field.
    pub struct AclRoleLink {
        "ID" id: String,
        "Name" name: String,
    }

    /// An auth method in a list. It has only the fields that unauthenticated callers may see.
    pub struct AuthMethodListStub {
        "Name" name: String,
        "Type" kind: String,
        "Default" is_default: bool,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// Exchanges a JWT for an ACL token.
    pub struct LoginRequest {
        "AuthMethodName" auth_method: String,
        "LoginToken" login_token: String,
    }

    /// Starts an OIDC login, or completes it with the fields of the provider's redirect.
    pub struct OidcRequest {
        "AuthMethodName" auth_method: String,
        "RedirectURI" redirect_uri: String,
        /// A random secret chosen by the client. It must be the same in both requests.
        "ClientNonce" client_nonce: String,
        "State" state: String,
        "Code" code: String,
        "Iss" issuer: String,
    }

    /// The OIDC provider's login URL.
    pub struct OidcAuthUrl {
        "AuthURL" url: String,
    }

    /// A secret that can be exchanged once for an ACL token.
    pub struct OneTimeToken {
        "OneTimeSecretID" secret: String,
        "AccessorID" accessor_id: String,
        "ExpiresAt" expires_at: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// A new one-time token.
    pub struct OneTimeTokenResponse {
        "OneTimeToken" token: OneTimeToken,
        "Index" index: u64,
    }

    /// Exchanges a one-time token.
    pub struct OneTimeTokenExchangeRequest {
        "OneTimeSecretID" secret: String,
    }

    /// The ACL token that a one-time token was exchanged for, including its secret.
    pub struct OneTimeTokenExchangeResponse {
        "Token" token: AclToken,
        "Index" index: u64,
    }
}
