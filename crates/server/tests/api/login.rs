//! Logins, against a mock identity provider on loopback.

use crate::{
    access::OPERATOR,
    auth::text,
    world::{TestResponse, World},
};
use axum::{
    Json, Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_api::Query;
use ring::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

struct Provider {
    url: String,
    key: EcdsaKeyPair,
    /// The claims of the next ID token.
    claims: Mutex<Value>,
    /// The user info as a JWT, if it is to be signed.
    signed_user: Mutex<Option<String>>,
    /// The path and body of each request.
    requests: Mutex<Vec<(String, String)>>,
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    EcdsaKeyPair::from_pkcs8(&ES256, EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap().as_ref(), &random).unwrap()
}

fn sign(key: &EcdsaKeyPair, algorithm: &str, claims: &Value) -> String {
    let message = [&json!({"alg": algorithm, "kid": "k"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(key.sign(&SystemRandom::new(), message.as_bytes()).unwrap()))
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Returns `base` with the fields of `changes` applied. A null value removes the field.
fn patched(mut base: Value, changes: Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    base
}

async fn respond(State(provider): State<Arc<Provider>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    // The provider lists two authentication methods, but allows this client only one.
    if uri.path() == "/token" && (headers.contains_key("authorization") || !body.contains("client_secret=hunter2")) {
        return (StatusCode::UNAUTHORIZED, Json(json!({"error": "unauthorized_client"}))).into_response();
    }
    if let Some(jwt) = provider.signed_user.lock().unwrap().clone().filter(|_| uri.path() == "/user") {
        return ([("content-type", "application/jwt")], jwt).into_response();
    }
    provider.requests.lock().unwrap().push((uri.path().to_owned(), body));
    let (url, point) = (&provider.url, provider.key.public_key().as_ref());
    Json(match uri.path() {
        "/keys" => json!({"keys": [
            {"kty": "unknown"},
            {"kty": "EC", "crv": "P-256", "kid": "k", "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..])},
        ]}),
        "/token" => json!({"access_token": "a", "id_token": sign(&provider.key, "ES256", &provider.claims.lock().unwrap())}),
        "/user" => json!({"sub": "user", "groups": ["admins"]}),
        _ => json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/login"),
            "token_endpoint": format!("{url}/token"), "userinfo_endpoint": format!("{url}/user"),
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
        }),
    })
    .into_response()
}

/// Starts a mock provider, and a server with the policy `shop` and the auth method `idp`.
async fn set_up(kind: &str, config: Value) -> (World, Arc<Provider>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let provider =
        Arc::new(Provider { url, key: new_key(), claims: Mutex::default(), signed_user: Mutex::default(), requests: Mutex::default() });
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond).with_state(provider.clone())).into_future());
    let world = World::with_acl(OPERATOR).await;
    world.token_with("shop", "node { policy = \"read\" }").await;
    let config = patched(json!({"OIDCDiscoveryURL": provider.url, "SigningAlgs": ["ES256"]}), config);
    world.as_operator("PUT", "/v1/acl/auth-method", &auth_method(kind, config)).await;
    (world, provider)
}

fn auth_method(kind: &str, config: Value) -> Value {
    json!({"Name": "idp", "Type": kind, "TokenLocality": "local", "MaxTokenTTL": "5m", "Config": config})
}

async fn add_rule(world: &World, selector: &str, name: &str) -> TestResponse {
    let rule = json!({"AuthMethod": "idp", "Selector": selector, "BindType": "policy", "BindName": name});
    world.send_as("PUT", "/v1/acl/binding-rule", OPERATOR, &rule).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_jwt_that_a_rule_matches_gets_a_token() {
    let (world, provider) = set_up("JWT", json!({"BoundAudiences": ["floe"], "ClaimMappings": {"/repo/name": "repo", "ref": "ref"}})).await;
    add_rule(&world, "value.ref == main", "${value.repo}").await.ok();
    let valid = json!({"iss": provider.url, "aud": ["other", "floe"], "exp": now() + 60, "repo": {"name": "Shop"}, "ref": "main"});
    let login = async |jwt: String| world.put("/v1/acl/login", &json!({"AuthMethodName": "idp", "LoginToken": jwt})).await;
    let token = login(sign(&provider.key, "ES256", &valid)).await.ok();
    assert_eq!(
        [&token["Name"], &token["Policies"], &token["ExpirationTTL"]],
        [&json!("JWT-idp"), &json!(["shop"]), &json!(300_000_000_000_u64)]
    );
    world.send_as("GET", "/v1/nodes", text(&token["SecretID"]), &Value::Null).await.ok();
    for (changes, status, message) in [
        (json!({"aud": "other"}), 401, "audience"),
        (json!({"aud": null}), 401, "aud"),
        (json!({"aud": 7}), 401, "aud"),
        (json!({"iss": "https://other.test"}), 401, "issuer"),
        (json!({"iss": null}), 401, "iss"),
        (json!({"exp": now() - 90}), 401, "expired"),
        (json!({"exp": "never"}), 401, "unable to validate"),
        (json!({"exp": null}), 401, "none of the claims"),
        (json!({"exp": null, "iat": now() - 300}), 401, "expired"),
        (json!({"nbf": now() + 300}), 401, "not valid yet"),
        (json!({"ref": "topic"}), 403, "no role or policy bindings matched"),
        (json!({"ref": null}), 403, "no role or policy bindings matched"),
        (json!({"repo": {"name": "other"}}), 403, "no role or policy bindings matched"),
    ] {
        login(sign(&provider.key, "ES256", &patched(valid.clone(), changes))).await.fails_with(status, message);
    }
    assert_eq!(provider.requests.lock().unwrap().len(), 2, "the keys are cached");
    login(sign(&new_key(), "ES256", &valid)).await.fails_with(401, "signature");
    login(sign(&provider.key, "HS256", &valid)).await.fails_with(401, "SigningAlgs");
    login(sign(&provider.key, "none", &valid)).await.fails_with(401, "not a signed JWT");
    world.as_operator("DELETE", "/v1/acl/auth-method/idp", &Value::Null).await;
    assert_eq!(world.as_operator("GET", "/v1/acl/binding-rules", &Value::Null).await, json!([]));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_auth_methods_and_binding_rules_are_rejected() {
    let (world, _) = set_up("JWT", json!({})).await;
    for (changes, message) in [
        (json!({"BoundAudience": ["floe"]}), "unknown field Config.BoundAudience"),
        (json!({"JWKSURL": "http://provider.test/keys"}), "use https://"),
        (json!({"SigningAlgs": ["HS256"]}), "not supported"),
        (json!({"JWKSURL": null, "JWTValidationPubKeys": ["x"]}), "public key in PEM"),
        (json!({"OIDCDiscoveryURL": "https://provider.test"}), "exactly one"),
        (json!({"JWKSCACert": "x"}), "no certificate"),
        (json!({"OIDCClientAssertion": {}}), "OIDCClientAssertion"),
        (json!({"OIDCClientSecret": "redacted"}), "give the real one"),
        (json!({"OIDCClientID": "x".repeat(64 << 10)}), "at most 65536"),
    ] {
        let body = auth_method("JWT", patched(json!({"JWKSURL": "https://provider.test/keys"}), changes));
        world.send_as("PUT", "/v1/acl/auth-method", OPERATOR, &body).await.fails_with(400, message);
    }
    add_rule(&world, "values.a != b", "shop").await.fails_with(400, "did you mean value");
    add_rule(&world, "", "${value.unmapped}").await.fails_with(400, "unknown variable");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oidc_login_is_bound_to_its_client_and_keeps_the_client_secret_encrypted() {
    let redirect = "http://localhost:4649/oidc/callback";
    let config = json!({
        "OIDCClientID": "floe", "OIDCClientSecret": "hunter2", "OIDCEnablePKCE": true,
        "AllowedRedirectURIs": [redirect], "ListClaimMappings": {"groups": "groups"},
    });
    let (world, provider) = set_up("OIDC", config).await;
    add_rule(&world, "admins in list.groups", "shop").await.ok();
    // Updating the auth method with the redacted configuration from a read preserves the client secret.
    let stored = world.as_operator("GET", "/v1/acl/auth-method/idp", &Value::Null).await;
    world.as_operator("PUT", "/v1/acl/auth-method/idp", &stored).await;
    assert!(!format!("{stored} {:?}", world.server.view()).contains("hunter2"));
    assert_eq!(world.as_operator("GET", "/v1/vars?namespace=*", &Value::Null).await, json!([]));

    let request = json!({"AuthMethodName": "idp", "RedirectURI": redirect, "ClientNonce": "secret"});
    let start = async |changes| world.put("/v1/acl/oidc/auth-url", &patched(request.clone(), changes)).await;
    start(json!({"RedirectURI": "http://localhost:1/"})).await.fails_with(400, "AllowedRedirectURIs");
    let url = Query::parse(text(&start(json!({})).await.ok()["AuthURL"]).split_once('?').unwrap().1).unwrap();
    let valid = json!({"iss": provider.url, "aud": "floe", "sub": "user", "exp": now() + 60, "nonce": url.get("nonce")});
    let complete = async |claims, changes| {
        *provider.claims.lock().unwrap() = patched(valid.clone(), claims);
        let request = patched(request.clone(), json!({"State": url.get("state"), "Code": "code"}));
        world.put("/v1/acl/oidc/complete-auth", &patched(request, changes)).await
    };
    assert_eq!(complete(json!({}), json!({})).await.ok()["Policies"], json!(["shop"]));
    let form = Query::parse(&provider.requests.lock().unwrap().iter().find(|(path, _)| path == "/token").unwrap().1).unwrap();
    let challenge = BASE64.encode(digest(&SHA256, form.get("code_verifier").unwrap().as_bytes()));
    assert_eq!((form.get("client_secret"), url.get("code_challenge")), (Some("hunter2"), Some(challenge.as_str())));
    complete(json!({}), json!({"ClientNonce": "guess"})).await.fails_with(401, "another login");
    complete(json!({}), json!({"Iss": "https://other.test"})).await.fails_with(401, "another issuer");
    complete(json!({"aud": "other"}), json!({})).await.fails_with(401, "another client");
    complete(json!({"sub": "other"}), json!({})).await.fails_with(401, "another subject");

    let with_signed_user = async |key: &EcdsaKeyPair, changes: Value| {
        *provider.signed_user.lock().unwrap() = Some(sign(key, "ES256", &patched(json!({"sub": "user", "groups": ["admins"]}), changes)));
        complete(json!({}), json!({})).await
    };
    for claims in [json!({}), json!({"iss": provider.url, "aud": "floe"})] {
        assert_eq!(with_signed_user(&provider.key, claims).await.ok()["Policies"], json!(["shop"]));
    }
    with_signed_user(&new_key(), json!({})).await.fails_with(502, "signature; to use only the ID token, set OIDCDisableUserInfo");
    with_signed_user(&provider.key, json!({"aud": "other"})).await.fails_with(502, "audience");
    with_signed_user(&provider.key, json!({"iss": "https://other.test"})).await.fails_with(502, "issuer");
    with_signed_user(&provider.key, json!({"sub": "other"})).await.fails_with(401, "another subject");

    let wrong_secret = patched(stored["Config"].clone(), json!({"OIDCClientSecret": "wrong"}));
    world.as_operator("PUT", "/v1/acl/auth-method/idp", &auth_method("OIDC", wrong_secret)).await;
    complete(json!({}), json!({})).await.fails_with(401, "(unauthorized_client): check OIDCClientID and OIDCClientSecret");
    let id_token = json!({"AuthMethodName": "idp", "LoginToken": sign(&provider.key, "ES256", &valid)});
    world.put("/v1/acl/login", &id_token).await.fails_with(400, "JWT auth method \"idp\" not found");
    world.as_operator("DELETE", "/v1/acl/auth-method/idp", &Value::Null).await;
    assert_eq!(world.server.view().variables().count(), 0);
    world.stop().await;
}
