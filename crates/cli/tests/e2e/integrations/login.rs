//! `floe login` with RSA keys from OpenSSL, and with Vault as the OIDC provider.

use super::programs::{isolated, shell};
use crate::world::World;
use serde_json::json;

fn floe(world: &World, line: &str, extra_args: &[&str]) -> crate::command::Outcome {
    world.floe(&line.split(' ').chain(extra_args.iter().copied()).collect::<Vec<_>>())
}

/// Grants the role `deploy` to logins through the auth method `idp` that match `selector`.
fn bind(world: &World, selector: &str) {
    floe(world, "acl policy apply nodes", &[world.file("policy.hcl", "node { policy = \"read\" }").to_str().unwrap()]).ok();
    floe(world, "acl role create -name deploy -policy nodes", &[]).ok();
    floe(world, "acl binding-rule create -auth-method idp -bind-type role -bind-name deploy -selector", &[selector]).ok();
}

#[test]
fn a_ci_job_logs_in_with_an_rs256_jwt() {
    isolated(|world| {
        let agent = world.agent("a").set(|c| c["audit"] = json!({"enabled": true})).start();
        let key = shell(world, "openssl genrsa -out rsa.pem 2048; openssl rsa -in rsa.pem -pubout");
        let config = json!({"JWTValidationPubKeys": [key], "BoundAudiences": ["floe"], "ClaimMappings": {"repository": "repository"}});
        let create =
            "acl auth-method create -name idp -type jwt -default -max-token-ttl 10m -token-name-format ${value.repository} -config";
        floe(world, create, &[&json!({"JWTValidationPubKeys": [key]}).to_string()]).fails(1, &["without BoundAudiences"]);
        let for_all = json!({"JWTValidationPubKeys": [key], "BoundAudiences": [], "ClaimMappings": config["ClaimMappings"]});
        floe(world, create, &[&for_all.to_string()]).ok();
        floe(world, "acl auth-method update idp -config", &[&config.to_string()]).ok();
        floe(world, "acl binding-rule create -auth-method idp -bind-type management", &[]).fails(1, &["without -selector"]);
        bind(world, "value.repository == \"example/shop\"");
        let login = |repository: &str| {
            world.file("claims", json!({"aud": "floe", "iat": jiff::Timestamp::now().as_second(), "repository": repository}).to_string());
            let script = r#"b64() { basenc --base64url -w0 | tr -d =; }
                m=$(printf '{"alg":"RS256"}' | b64).$(b64 <claims); echo $m.$(printf $m | openssl dgst -sha256 -sign rsa.pem | b64)"#;
            floe(world, "login -json -login-token", &[&shell(world, script)])
        };
        login("example/fork").fails(1, &["no role or policy bindings matched"]);
        let token = login("example/shop").json();
        let secret = token["SecretID"].as_str().unwrap();
        floe(world, "node status -token", &[secret]).ok();
        floe(world, "system gc -token", &[secret]).fails(1, &["Permission denied"]);
        assert!(floe(world, "acl token self -token", &[secret]).ok().contains("= deploy"));
        floe(world, "acl role delete deploy", &[]).ok();
        floe(world, "node status -token", &[secret]).fails(1, &["Permission denied"]);
        let audit = std::fs::read_to_string(agent.data().join("audit/audit.log")).unwrap();
        assert!(audit.lines().any(|line| line.contains("CollectGarbage") && line.contains("example/shop")), "{audit}");
    });
}

mod slow {
    use super::{super::programs::serve, *};
    use crate::{command::Running, keyring::kek};
    use floe_api::Query;
    use serde_json::Value;

    const VAULT_SETUP: &str = r#"export VAULT_ADDR=http://127.0.0.1:8200; exec 3>&1 >&2
        vault auth enable userpass; vault write auth/userpass/users/user password=password
        vault write identity/oidc/scope/team template='{"team": "ops"}'
        vault write identity/oidc/client/floe redirect_uris=http://localhost:4649/oidc/callback assignments=allow_all
        vault write identity/oidc/provider/default allowed_client_ids='*' scopes_supported=team
        vault write -field=token auth/userpass/login/user password=password >user-token
        vault read -format=json identity/oidc/client/floe >&3"#;

    #[test]
    fn a_user_logs_in_through_vault() {
        isolated(|world| {
            let vault = serve(world, 8200, "vault server -dev");
            vault.wait_for("Root Token");
            let client = &serde_json::from_str::<Value>(&shell(world, VAULT_SETUP)).unwrap()["data"];
            let keyring = json!({"file": {"path": kek(world, "a.kek")}});
            world.agent("a").set(|c| c["keyring"] = keyring).start();
            let (provider, redirect) = ("http://127.0.0.1:8200/v1/identity/oidc/provider/default", "http://localhost:4649/oidc/callback");
            let config = json!({
                "OIDCDiscoveryURL": provider, "OIDCClientID": client["client_id"], "OIDCClientSecret": client["client_secret"],
                "OIDCEnablePKCE": true, "OIDCScopes": ["team"], "AllowedRedirectURIs": [redirect], "ClaimMappings": {"team": "team"},
            });
            floe(world, "acl auth-method create -name idp -type OIDC -max-token-ttl 1h -config", &[&config.to_string()]).ok();
            bind(world, "value.team == ops");
            let login = Running::start(world.program("sh", &["-c", "PATH= exec \"$0\" login -method idp 2>&1", crate::command::FLOE]));
            let output = login.wait_for("code_challenge_method=S256");
            let query = output.split_once('?').unwrap().1.lines().next().unwrap();
            // These two requests simulate the browser.
            let grant = shell(world, &format!("curl -sSf -H \"X-Vault-Token: $(cat user-token)\" '{provider}/authorize?{query}'"));
            let code = serde_json::from_str::<Value>(&grant).unwrap()["code"].as_str().unwrap().to_owned();
            let callback = |state: &str| shell(world, &format!("curl -sS '{redirect}?code={code}&state={state}'"));
            assert!(callback("forged").contains("not the login"));
            assert!(callback(Query::parse(query).unwrap().get("state").unwrap()).contains("logged in"), "{}", login.stdout());
            assert!(login.wait().success());
            login.wait_for("= deploy");
        });
    }
}
