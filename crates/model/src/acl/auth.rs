//! Roles, auth methods and binding rules, with Nomad's JSON names.

use super::{MAX_TOKEN_POLICIES, MAX_TOKEN_TTL, MIN_TOKEN_TTL, check_policy_name, check_text_length};
use crate::{Namespace, Nanos, StringMap, Timestamp, Value, VariableKey};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// The placeholder that the API returns instead of a stored client secret.
pub const REDACTED_SECRET: &str = "redacted";

/// A duration that is serialized as text, such as `"1h0m0s"`. Nomad's API clients reject a number in these fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextDuration(pub Nanos);

impl Serialize for TextDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.to_string())
    }
}

impl<'de> Deserialize<'de> for TextDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Nanos::deserialize(Value::deserialize(deserializer)?).map(Self).map_err(Error::custom)
    }
}

wire! {
    /// A named set of policies.
    pub struct AclRole {
        "ID" id: String,
        "Name" name: String,
        "Description" description: String,
        "Policies" policies: Vec<PolicyLink>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// A role's reference to a policy.
    pub struct PolicyLink {
        "Name" name: String,
    }

    /// An identity provider whose JWTs can be exchanged for ACL tokens.
    pub struct AuthMethod {
        "Name" name: String,
        /// `JWT` or `OIDC`.
        "Type" kind: String,
        /// `local` or `global`.
        "TokenLocality" token_locality: String,
        "TokenNameFormat" token_name_format: String,
        "MaxTokenTTL" max_token_ttl: TextDuration,
        "Default" is_default: bool,
        "Config" config: AuthMethodConfig,
        "CreateTime" create_time: Timestamp,
        "ModifyTime" modify_time: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// Where an auth method finds its keys, and which claims it requires.
    pub struct AuthMethodConfig {
        "JWTValidationPubKeys" public_keys: Vec<String>,
        "JWKSURL" jwks_url: String,
        "JWKSCACert" jwks_ca: String,
        "OIDCDiscoveryURL" discovery_url: String,
        "DiscoveryCaPem" discovery_cas: Vec<String>,
        "OIDCClientID" client_id: String,
        /// Stored as empty or [`REDACTED_SECRET`]. The secret itself is in the variable at [`AuthMethod::secret_key`].
        "OIDCClientSecret" client_secret: String,
        /// Not supported: validation rejects any value.
        "OIDCClientAssertion" client_assertion: Option<Value>,
        "OIDCEnablePKCE" enable_pkce: bool,
        "OIDCDisableUserInfo" disable_user_info: bool,
        "OIDCScopes" scopes: Vec<String>,
        "BoundAudiences" audiences: Vec<String>,
        "BoundIssuer" issuers: Vec<String>,
        "AllowedRedirectURIs" redirect_uris: Vec<String>,
        "SigningAlgs" algorithms: Vec<String>,
        "ExpirationLeeway" expiration_leeway: TextDuration,
        "NotBeforeLeeway" not_before_leeway: TextDuration,
        "ClockSkewLeeway" clock_skew_leeway: TextDuration,
        "ClaimMappings" claim_mappings: StringMap,
        "ListClaimMappings" list_claim_mappings: StringMap,
        "VerboseLogging" verbose_logging: bool,
    }

    /// Grants a role, a policy or management access to the logins that match the rule's selector.
    pub struct BindingRule {
        "ID" id: String,
        "Description" description: String,
        "AuthMethod" auth_method: String,
        "Selector" selector: String,
        /// `role`, `policy` or `management`.
        "BindType" bind_type: String,
        "BindName" bind_name: String,
        "CreateTime" create_time: Timestamp,
        "ModifyTime" modify_time: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }
}

fn check_name(what: &str, name: &str) -> Result<(), String> {
    check_policy_name(name).map_err(|problem| problem.replace("a policy's name", &format!("the name of {what}")))
}

impl AclRole {
    /// Validates the user-supplied fields.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), String> {
        check_name("a role", &self.name)?;
        check_text_length("description", &self.description)?;
        if self.policies.is_empty() || self.policies.len() > MAX_TOKEN_POLICIES {
            return Err(format!("a role needs 1 to {MAX_TOKEN_POLICIES} policies"));
        }
        Ok(())
    }
}

impl AuthMethod {
    /// Whether users log in with a browser, as opposed to presenting a JWT.
    pub fn is_oidc(&self) -> bool {
        self.kind == "OIDC"
    }

    /// The key of the internal variable that holds the client secret. Storing the secret as a variable gives it the same encryption and
    /// re-encryption as other variables.
    pub fn secret_key(&self) -> VariableKey {
        VariableKey { namespace: Namespace::default(), path: format!("auth-methods/{}", self.name) }
    }

    /// Validates the user-supplied fields, except keys and URLs.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), String> {
        check_name("an auth method", &self.name)?;
        check_text_length("TokenNameFormat", &self.token_name_format)?;
        let config = &self.config;
        let sources = [!config.public_keys.is_empty(), !config.jwks_url.is_empty(), !config.discovery_url.is_empty()];
        let problem = match self.kind.as_str() {
            _ if !matches!(self.token_locality.as_str(), "local" | "global") => "TokenLocality must be \"local\" or \"global\"",
            _ if config.client_assertion.is_some() => "not supported yet: OIDCClientAssertion; use OIDCClientSecret or OIDCEnablePKCE",
            "OIDC" if sources != [false, false, true] => "an OIDC method needs OIDCDiscoveryURL, and no other source of keys",
            "OIDC" if config.client_id.is_empty() => "an OIDC method needs OIDCClientID",
            "JWT" if sources.iter().filter(|is_set| **is_set).count() != 1 => {
                "a JWT method needs exactly one of JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL"
            }
            "JWT" | "OIDC" if (MIN_TOKEN_TTL..=MAX_TOKEN_TTL).contains(&self.max_token_ttl.0) => return Ok(()),
            "JWT" | "OIDC" => return Err(format!("MaxTokenTTL must be between {MIN_TOKEN_TTL} and {MAX_TOKEN_TTL}")),
            _ => "Type must be \"JWT\" or \"OIDC\"",
        };
        Err(problem.to_owned())
    }
}

impl BindingRule {
    /// Validates the user-supplied fields, except the selector.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), String> {
        check_text_length("description", &self.description)?;
        check_text_length("BindName", &self.bind_name)?;
        match (self.bind_type.as_str(), self.bind_name.is_empty()) {
            ("role" | "policy", false) | ("management", true) => Ok(()),
            ("role" | "policy", true) => Err(format!("BindName is missing: name the {} to grant", self.bind_type)),
            ("management", false) => Err("a management rule grants everything: remove BindName".to_owned()),
            _ => Err("BindType must be \"role\", \"policy\" or \"management\"".to_owned()),
        }
    }
}
