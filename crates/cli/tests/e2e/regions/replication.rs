//! One login: replication from the authoritative region.

use super::{Region, cut};
use crate::{
    api::text,
    command::Outcome,
    http::Request,
    keyring::{kek, wait_keys_settled},
    stub_server::StubServer,
    world::{World, eventually, world},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_api::Query;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};

const READ_NODES: &str = "node { policy = \"read\" }";
const READ_AGENTS: &str = "agent { policy = \"read\" }";
const REDIRECT: &str = "http://localhost:4649/oidc/callback";

/// Starts `fsn`, which is authoritative, and `hel`. They are not linked yet.
fn regions(world: &World) -> [Region<'_>; 2] {
    ["fsn", "hel"].map(|name| {
        let keyring = json!({ "file": { "path": kek(world, &format!("{name}.kek")) } });
        let configure = |c: &mut Value| (c["server"]["authoritative_region"], c["keyring"]) = (json!("fsn"), keyring);
        Region::start_with(world, name, |agent| agent.server_only().set(configure))
    })
}

fn floe(region: &Region<'_>, line: &str) -> Outcome {
    region.floe(&line.split(' ').collect::<Vec<_>>())
}

fn put_policy(region: &Region<'_>, name: &str, rules: &str) {
    region.api().put(&format!("/v1/acl/policy/{name}"), &json!({ "Rules": rules }));
}

/// Runs `floe acl token create`, and returns the accessor and the secret.
fn create_token(region: &Region<'_>, flags: &str) -> (String, String) {
    let token = floe(region, &format!("acl token create -json {flags}")).json();
    (text(&token["AccessorID"]).to_owned(), text(&token["SecretID"]).to_owned())
}

fn status(region: &Region<'_>, secret: &str, path: &str) -> u16 {
    region.api().send(Request::get(path).header("X-Nomad-Token", secret)).status()
}

fn is_valid(region: &Region<'_>, secret: &str) -> bool {
    status(region, secret, "/v1/acl/token/self") == 200
}

fn wait_validity(region: &Region<'_>, secret: &str, expected: bool) {
    eventually(&format!("the token's validity in {} is {expected}", region.name()), || {
        (is_valid(region, secret) == expected).then_some(())
    });
}

fn problem(region: &Region<'_>, kind: &str) -> Option<Value> {
    region.api().try_get("/v1/problems")?.as_array()?.iter().find(|problem| problem["Kind"] == kind).cloned()
}

#[test]
fn objects_replicate_and_own_ones_stay() {
    world(|world| {
        let [fsn, hel] = regions(world);
        put_policy(&fsn, "ops", READ_NODES);
        put_policy(&hel, "ops", READ_AGENTS);
        floe(&fsn, "acl role create -name oncall -policy ops").ok();
        floe(&fsn, "namespace apply shop").ok();
        let (accessor, global) = create_token(&fsn, "-global -role-name oncall");
        let (_, admin) = create_token(&fsn, "-global -type management");
        let [(_, of_fsn), (_, of_hel)] = [&fsn, &hel].map(|region| create_token(region, "-policy ops"));
        let (_, early) = create_token(&hel, "-global -type management");
        hel.join(&fsn);
        wait_validity(&hel, &global, true);
        assert!(is_valid(&hel, &early) && !is_valid(&fsn, &early), "a token that was global before joining stays in its region");
        floe(&hel, &format!("acl token create -token {early} -global -type management")).fails(1, &["only the authoritative region"]);
        assert!(!is_valid(&hel, &of_fsn) && !is_valid(&fsn, &of_hel), "local tokens stay local");

        // Each token keeps the policy that it was created for.
        let access = |secret: &str| ["/v1/nodes", "/v1/agent/self"].map(|path| status(&hel, secret, path));
        assert_eq!([access(&global), access(&of_hel)], [[200, 403], [403, 200]]);
        let conflict = eventually("the conflict is a problem", || problem(&hel, "replication-conflict"));
        assert_eq!(conflict["Summary"], "The policy \"ops\" differs from the one in region \"fsn\"");

        for line in ["namespace delete shop", "acl role delete oncall", &format!("acl token delete {accessor}")] {
            floe(&hel, line).fails(1, &["is replicated from region \"fsn\""]);
        }
        floe(&hel, "acl token create -global -type management").fails(1, &["only the authoritative region \"fsn\""]);
        floe(&hel, "namespace apply mine").ok();

        // A global token writes to the authoritative region, and reads its write here.
        floe(&hel, &format!("namespace apply -token {admin} ours")).ok();
        let origins = |region: &Region<'_>| {
            let list = floe(region, "namespace list -json").json();
            list.as_array()
                .unwrap()
                .iter()
                .map(|row| format!("{}:{}", text(&row["Name"]), text(&row["ReplicatedFrom"])))
                .collect::<Vec<_>>()
        };
        assert_eq!(origins(&hel), ["default:", "mine:", "ours:fsn", "shop:fsn"]);
        assert_eq!(origins(&fsn), ["default:", "ours:", "shop:"]);
        let (_, second) = create_token(&hel, &format!("-token {admin} -global -policy ops"));
        assert!(is_valid(&hel, &second) && is_valid(&fsn, &second));
        for list in ["namespace list", "acl token list", "acl role list"] {
            assert!(floe(&hel, list).ok().contains("Replicated From") && !floe(&fsn, list).ok().contains("Replicated From"), "{list}");
        }
        assert_eq!(fsn.api().get("/v1/acl/tokens?global=true").as_array().unwrap().len(), 3);

        // So does a write that reaches this region through the authoritative one.
        floe(&fsn, &format!("acl role create -token {admin} -region hel -name relayed -policy ops")).ok();
        assert_eq!(fsn.api().get("/v1/acl/role/name/relayed")["Name"], "relayed");

        // Deleting the own policy resolves the conflict, and leaves the authoritative region's alone.
        floe(&hel, &format!("acl policy delete -token {admin} ops")).ok();
        assert_eq!([&fsn, &hel].map(|region| region.api().get("/v1/acl/policy/ops")["Rules"].clone()), [READ_NODES, READ_NODES]);

        floe(&hel, "var put -namespace shop a k=v").ok();
        floe(&fsn, "namespace delete shop").ok();
        floe(&fsn, &format!("acl token delete {accessor}")).ok();
        wait_validity(&hel, &global, false);
        eventually("the namespace in use is a problem", || problem(&hel, "replication-orphan"));
        floe(&hel, "var purge -namespace shop a").ok();
        eventually("the unused namespace is deleted", || hel.api().try_get("/v1/namespace/shop").is_none().then_some(()));

        floe(&hel, "region leave fsn").ok();
        assert!(!is_valid(&hel, &admin) && is_valid(&hel, &of_hel) && is_valid(&fsn, &admin));
        assert_eq!(origins(&hel), ["default:", "mine:", "ours:"]);
        floe(&hel, "namespace delete ours").ok();
    });
}

#[test]
fn replicated_tokens_outlast_a_partition_and_a_restart() {
    world(|world| {
        let [fsn, hel] = regions(world);
        let [(accessor, revoked), (_, kept)] = [(); 2].map(|()| create_token(&fsn, "-global -type management"));
        hel.join(&fsn);
        wait_validity(&hel, &kept, true);
        let partition = cut(&[&fsn, &hel]);
        floe(&fsn, &format!("acl token delete {accessor}")).ok();
        hel.server.kill();
        hel.server.start();
        let stalled = eventually("the stall is a problem", || problem(&hel, "replication-stalled"));
        assert_eq!(stalled["Summary"], "Replication from region \"fsn\" has stalled");
        assert!(is_valid(&hel, &revoked) && is_valid(&hel, &kept));
        floe(&hel, &format!("namespace apply -token {kept} shop")).fails(1, &["\"fsn\""]);
        partition.heal();
        wait_validity(&hel, &revoked, false);
        assert!(is_valid(&hel, &kept));

        hel.server.terminate();
        hel.server.reconfigure(|c| c["server"]["authoritative_region"] = json!("hel"));
        hel.server.start();
        wait_validity(&hel, &kept, false);
    });
}

/// An OIDC provider that needs the client secret `hunter2`. It takes the authorization code as the ID token's nonce.
fn provider() -> StubServer {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ES256, EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap().as_ref(), &random).unwrap();
    StubServer::start(move |path, request| {
        let url = format!("http://{}", request.lines().find_map(|line| line.strip_prefix("host: ")).unwrap());
        let (form, point) = (Query::parse(request.rsplit("\r\n").next().unwrap()).unwrap(), key.public_key().as_ref());
        let body = match path {
            "/keys" => {
                json!({"keys": [{"kty": "EC", "crv": "P-256", "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..])}]})
            }
            "/token" if form.get("client_secret") != Some("hunter2") => return (401, String::new()),
            "/token" => {
                let expiry = jiff::Timestamp::now().as_second() + 60;
                let claims = json!({"iss": url, "aud": "floe", "sub": "user", "exp": expiry, "nonce": form.get("code")});
                let message = [json!({"alg": "ES256"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
                json!({"id_token": format!("{message}.{}", BASE64.encode(key.sign(&random, message.as_bytes()).unwrap()))})
            }
            _ => json!({
                "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/login"),
                "token_endpoint": format!("{url}/token"), "token_endpoint_auth_methods_supported": ["client_secret_post"],
            }),
        };
        (200, body.to_string())
    })
}

fn log_in(region: &Region<'_>, method: &str) -> crate::http::Response {
    let mut request = json!({"AuthMethodName": method, "RedirectURI": REDIRECT, "ClientNonce": "nonce"});
    let started = region.api().put("/v1/acl/oidc/auth-url", &request);
    let url = Query::parse(text(&started["AuthURL"]).split_once('?').unwrap().1).unwrap();
    (request["State"], request["Code"]) = (json!(url.get("state")), json!(url.get("nonce")));
    region.api().send(Request::new("PUT", "/v1/acl/oidc/complete-auth").body(request.to_string()))
}

#[test]
fn logins_work_in_every_region_without_the_client_secret() {
    world(|world| {
        let ([fsn, hel], provider) = (regions(world), provider());
        wait_keys_settled(&fsn.server);
        put_policy(&fsn, "ops", READ_NODES);
        put_policy(&fsn, "audit", READ_NODES);
        put_policy(&hel, "audit", READ_AGENTS);
        let config = json!({
            "OIDCDiscoveryURL": provider.url(), "SigningAlgs": ["ES256"], "OIDCClientID": "floe", "OIDCClientSecret": "hunter2",
            "AllowedRedirectURIs": [REDIRECT],
        });
        for (name, locality, policy) in [("near", "local", "ops"), ("far", "global", "ops"), ("clash", "local", "audit")] {
            let method = json!({"Name": name, "Type": "OIDC", "TokenLocality": locality, "MaxTokenTTL": "5m", "Config": config});
            fsn.api().put("/v1/acl/auth-method", &method);
            fsn.api().put("/v1/acl/binding-rule", &json!({"AuthMethod": name, "BindType": "policy", "BindName": policy}));
        }
        hel.join(&fsn);
        hel.api().wait("the rules replicate", "/v1/acl/binding-rules", |rules| (rules.as_array()?.len() == 3).then_some(()));
        for (method, is_global) in [("near", false), ("far", true)] {
            let response = log_in(&hel, method);
            assert_eq!(response.status(), 200, "{method}: {}", response.text());
            let token = response.json();
            let secret = text(&token["SecretID"]);
            assert_eq!((&token["Global"], status(&hel, secret, "/v1/nodes"), is_valid(&fsn, secret)), (&json!(is_global), 200, is_global));
        }
        let refused = log_in(&hel, "clash");
        assert!(refused.status() == 403 && refused.text().contains("policy \"audit\" of region \"fsn\""), "{}", refused.text());

        let session = text(&fsn.api().put("/v1/acl/token/onetime", &Value::Null)["OneTimeToken"]["AccessorID"]).to_owned();
        hel.api().wait("root's UI session replicates", &format!("/v1/acl/token/{session}"), |token| token["Global"].as_bool());
        floe(&hel, "region leave fsn").ok();
        assert_eq!(hel.api().get("/v1/acl/auth-methods"), json!([]));
    });
}
