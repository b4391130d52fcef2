//! A rotation changes the algorithm that signs workload identities. OpenSSL verifies the result.

use crate::{
    api::text,
    command::run,
    job::service,
    workload_identity::{file, signing_agent},
    world::{World, eventually, world},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};

fn header(token: &str) -> Value {
    serde_json::from_slice(&BASE64.decode(token.split('.').next().unwrap()).unwrap()).unwrap()
}

fn verify_with_openssl(world: &World, token: &str, jwk: &Value) {
    let hex = |name: &str| BASE64.decode(text(&jwk[name])).unwrap().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let (signed, signature) = token.rsplit_once('.').unwrap();
    world.file("key.cnf", format!("asn1=SEQUENCE:key\n[key]\nn=INTEGER:0x{}\ne=INTEGER:0x{}\n", hex("n"), hex("e")));
    world.file("signed", signed);
    world.file("signature", BASE64.decode(signature).unwrap());
    let script = "openssl asn1parse -genconf key.cnf -noout -out key.der && openssl rsa -RSAPublicKey_in -inform DER -in key.der -pubout \
                  -out key.pem && openssl dgst -sha256 -verify key.pem -signature signature signed";
    let mut command = world.program("sh", &["-c", script]);
    command.current_dir(world.dir());
    assert_eq!(run(command).ok().trim(), "Verified OK");
}

#[test]
fn rs256_is_chosen_once_and_later_keys_inherit_it() {
    world(|world| {
        let agent = signing_agent(world, "n1")
            .set(|c| c["acl"] = json!({ "enabled": true }))
            .set(|c| c["server"]["oidc_issuer"] = json!("https://floe.test"))
            .start();
        let api = agent.api();
        let issue = |job: &str| {
            let alloc = api.run_one(&service(job, "exec sleep 10000").task(|t| t["Identity"] = json!({ "File": true })));
            eventually("the task has a token", || Some(file(&agent, &alloc, "secrets/nomad_token")).filter(|token| !token.is_empty()))
        };
        let rotate = |flags: &[&str]| world.floe(&[&["operator", "root", "keyring", "rotate"], flags].concat());
        let keys = || {
            let describe = |key: &Value| format!("{} {}", text(&key["State"]), text(&key["SigningAlgorithm"]));
            api.get("/v1/operator/keyring/keys").as_array().unwrap().iter().map(describe).collect::<Vec<_>>()
        };
        let advertised = || api.get("/.well-known/openid-configuration")["id_token_signing_alg_values_supported"].clone();
        let old = issue("old");
        assert_eq!((&header(&old)["alg"], advertised()), (&json!("ES256"), json!(["ES256"])));

        rotate(&["-signing-algorithm", "HS256"]).fails(1, &["ES256, RS256"]);
        rotate(&["-prepublish", "1h"]).ok();
        assert!(rotate(&["-signing-algorithm", "RS256", "-verbose"]).ok().ends_with("  RS256\n"));
        assert_eq!(keys(), ["inactive ES256", "active RS256"], "the prepublished key would have returned to ES256");
        rotate(&["-prepublish", "1h"]).ok();
        assert_eq!(keys(), ["inactive ES256", "active RS256", "prepublished RS256"]);
        assert_eq!(advertised(), json!(["ES256", "RS256"]));

        agent.kill();
        agent.start();
        let new = issue("new");
        let jwks = api.get("/.well-known/jwks.json");
        let jwk = jwks["keys"].as_array().unwrap().iter().find(|key| key["kid"] == header(&new)["kid"]).unwrap();
        assert_eq!(
            (&header(&new)["alg"], &jwk["alg"], &jwk["kty"], jwk.get("crv")),
            (&json!("RS256"), &json!("RS256"), &json!("RSA"), None)
        );
        verify_with_openssl(world, &new, jwk);
        for token in [&old, &new] {
            world.floe(&["service", "list", "-token", token]).ok();
        }
        let mixed = format!("{}.{}", new.rsplit_once('.').unwrap().0, old.rsplit_once('.').unwrap().1);
        world.floe(&["service", "list", "-token", &mixed]).fails(1, &["not a workload identity signed by this cluster"]);

        rotate(&["-signing-algorithm", "ES256"]).ok();
        assert_eq!(keys(), ["inactive ES256", "inactive RS256", "active ES256"]);
    });
}
