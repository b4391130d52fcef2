//! Verifies a JWT against an auth method.

use super::signatures;
use floe_model::{
    Nanos, Timestamp,
    acl::{AuthMethodConfig, TextDuration},
};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation,
    errors::ErrorKind,
    jwk::{Jwk, PublicKeyUse},
};
use serde_json::Value;

const DEFAULT_LEEWAY: Nanos = Nanos::from_secs(150);
const DEFAULT_CLOCK_SKEW: Nanos = Nanos::from_secs(60);

/// A public key of a provider.
pub(crate) struct Key {
    id: Option<String>,
    key: DecodingKey,
}

impl Key {
    pub(crate) fn from_pem(pem: &str) -> Result<Self, String> {
        let parsers = [DecodingKey::from_rsa_pem, DecodingKey::from_ec_pem, DecodingKey::from_ed_pem];
        let key = parsers.iter().filter(|_| pem.contains("PUBLIC KEY-----")).find_map(|parse| parse(pem.as_bytes()).ok());
        Ok(Self { id: None, key: key.ok_or("JWTValidationPubKeys: an entry is not an RSA, EC or Ed25519 public key in PEM")? })
    }

    /// The signing keys of a JWKS. Keys of unknown kinds are skipped.
    pub(crate) fn from_jwks(set: &Value) -> Vec<Self> {
        let entries = set.get("keys").and_then(Value::as_array).into_iter().flatten();
        let keys = entries.filter_map(|entry| serde_json::from_value::<Jwk>(entry.clone()).ok());
        keys.filter(|jwk| jwk.common.public_key_use != Some(PublicKeyUse::Encryption))
            .filter_map(|jwk| Some(Self { key: DecodingKey::from_jwk(&jwk).ok()?, id: jwk.common.key_id }))
            .collect()
    }
}

/// Why a JWT was rejected.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum Rejection {
    /// No key verifies the signature. The provider may have rotated its keys.
    #[error("no key of the auth method verifies its signature")]
    Signature,
    #[error("{0}")]
    Other(String),
}

/// The algorithms that a method accepts.
pub(crate) fn algorithms(config: &AuthMethodConfig) -> Result<Vec<Algorithm>, String> {
    let parse = |name: &String| {
        let algorithm = name.parse::<Algorithm>().ok().filter(|algorithm| signatures::scheme(*algorithm).is_some());
        algorithm.ok_or_else(|| format!("SigningAlgs: {name:?} is not supported: use RS256-512, PS256-512, ES256, ES384 or EdDSA"))
    };
    if config.algorithms.is_empty() { Ok(vec![Algorithm::RS256]) } else { config.algorithms.iter().map(parse).collect() }
}

/// Verifies a JWT and returns its claims. If the method has no bound issuers, the token must come from `issuer`, unless that is empty.
pub(crate) fn verify(token: &str, keys: &[Key], config: &AuthMethodConfig, issuer: &str, now: Timestamp) -> Result<Value, Rejection> {
    let claims = decode(token, keys, config, |algorithm| rules(algorithm, config, issuer))?;
    check_times(&claims, config, now).map_err(|reason| Rejection::Other(reason.to_owned()))?;
    Ok(claims)
}

/// Verifies signed user info. It comes directly from the provider, so it needs no times, and its issuer and audience are optional.
pub(crate) fn verify_user_info(token: &str, keys: &[Key], config: &AuthMethodConfig, issuer: &str) -> Result<Value, Rejection> {
    let config = AuthMethodConfig { audiences: vec![config.client_id.clone()], ..config.clone() };
    decode(token, keys, &config, |algorithm| {
        let mut rules = rules(algorithm, &config, issuer);
        rules.required_spec_claims.clear();
        rules
    })
}

fn decode(token: &str, keys: &[Key], config: &AuthMethodConfig, rules: impl Fn(Algorithm) -> Validation) -> Result<Value, Rejection> {
    signatures::install();
    let header = jsonwebtoken::decode_header(token).map_err(|_| Rejection::Other("it is not a signed JWT".to_owned()))?;
    if !algorithms(config).map_err(Rejection::Other)?.contains(&header.alg) {
        return Err(Rejection::Other(format!("its algorithm {:?} is not in SigningAlgs", header.alg)));
    }
    let rules = rules(header.alg);
    let matches =
        |key: &&Key| key.key.family() == header.alg.family() && (key.id.is_none() || header.kid.is_none() || key.id == header.kid);
    for key in keys.iter().filter(matches) {
        let problem = match jsonwebtoken::decode::<Value>(token, &key.key, &rules) {
            Ok(data) => return Ok(data.claims),
            Err(error) => match error.kind() {
                ErrorKind::InvalidSignature => continue,
                ErrorKind::InvalidAudience => "its audience (aud) is not in BoundAudiences".to_owned(),
                ErrorKind::InvalidIssuer => "its issuer (iss) is not that of the auth method".to_owned(),
                _ => error.to_string(),
            },
        };
        return Err(Rejection::Other(problem));
    }
    Err(Rejection::Signature)
}

fn rules(algorithm: Algorithm, config: &AuthMethodConfig, issuer: &str) -> Validation {
    let mut rules = Validation::new(algorithm);
    (rules.validate_exp, rules.validate_nbf, rules.validate_aud) = (false, false, !config.audiences.is_empty());
    rules.required_spec_claims.clear();
    if rules.validate_aud {
        rules.set_audience(&config.audiences);
        rules.required_spec_claims.insert("aud".to_owned());
    }
    let issuers = if config.issuers.is_empty() && !issuer.is_empty() { vec![issuer.to_owned()] } else { config.issuers.clone() };
    if !issuers.is_empty() {
        rules.set_issuer(&issuers);
        rules.required_spec_claims.insert("iss".to_owned());
    }
    rules
}

/// Checks that the token is valid at `now`. A missing `exp` or `nbf` is derived from the other times with the method's leeway, as in Nomad.
fn check_times(claims: &Value, config: &AuthMethodConfig, now: Timestamp) -> Result<(), &'static str> {
    let seconds = |nanos: i64| nanos as f64 / 1e9;
    let leeway = |set: TextDuration, default: Nanos| seconds(if set.0.0 == 0 { default.0 } else { set.0.0.max(0) });
    let time = |name| claims.get(name).map(|value| value.as_f64().ok_or("a time in it is not a number")).transpose();
    let (issued, not_before, expires) = (time("iat")?, time("nbf")?, time("exp")?);
    let start = issued.into_iter().chain(not_before).reduce(f64::max);
    let end = expires.or(start.map(|start| start + leeway(config.expiration_leeway, DEFAULT_LEEWAY)));
    let end = end.ok_or("it has none of the claims exp, iat and nbf")?;
    let start = start.unwrap_or(end - leeway(config.not_before_leeway, DEFAULT_LEEWAY));
    let (now, skew) = (seconds(now.0), leeway(config.clock_skew_leeway, DEFAULT_CLOCK_SKEW));
    if now - skew > end {
        Err("it has expired")
    } else if now + skew < start {
        Err("it is not valid yet")
    } else {
        Ok(())
    }
}
