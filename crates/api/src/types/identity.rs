//! The documents with which other services verify workload identities.

use floe_model::wire;

wire! {
    /// A JSON Web Key Set (RFC 7517).
    pub struct JsonWebKeySet {
        "keys" keys: Vec<JsonWebKey>,
    }

    /// A public key. Its `kid` is the ID of a root key.
    pub struct JsonWebKey {
        "kid" key_id: String,
        "kty" key_type: String,
        "use" usage: String,
        "alg" algorithm: String,
        /// Only in an `EC` key, like `x` and `y`.
        #[serde(skip_serializing_if = "String::is_empty")]
        "crv" curve: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        "x" x: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        "y" y: String,
        /// Only in an `RSA` key, like `e`.
        #[serde(skip_serializing_if = "String::is_empty")]
        "n" modulus: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        "e" exponent: String,
    }

    /// An OpenID Connect discovery document.
    pub struct OidcDiscovery {
        "issuer" issuer: String,
        "jwks_uri" jwks_uri: String,
        "id_token_signing_alg_values_supported" algorithms: Vec<String>,
        "response_types_supported" response_types: Vec<String>,
        "subject_types_supported" subject_types: Vec<String>,
    }
}
