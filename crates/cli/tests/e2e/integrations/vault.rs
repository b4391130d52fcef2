//! Tasks that log in to a real Vault, which must be on PATH.

mod slow {
    use crate::{
        agent::Agent,
        api::{events, id},
        command::Running,
        dynamic_templates::live_template,
        integrations::programs::{isolated, retry, serve, shell},
        job::{Job, service},
        secret_keys::{job_run, rollout_fails, wait_problems},
        workload_identity::{file, signing_agent},
        world::{World, eventually},
    };
    use nix::sys::signal::Signal;
    use serde_json::{Value, json};
    use std::sync::Arc;

    const POLICY: &str = r#"path "secret/*" { capabilities = ["read", "list"] }
    path "auth/approle/role/app/secret-id" { capabilities = ["update"] }
    path "auth/token/create" { capabilities = ["update"] }
    path "pki/issue/web" { capabilities = ["update"] }
    path "nomad/creds/app" { capabilities = ["read"] }"#;
    /// Prints the Vault token and `$PASSWORD` at each start.
    const SCRIPT: &str = "echo start $VAULT_TOKEN $PASSWORD; exec sleep 10000";

    fn vault(world: &World, line: &str) -> String {
        shell(world, &format!("VAULT_ADDR=http://127.0.0.1:8200 vault {line}"))
    }

    /// Starts Vault and an agent, with JWT auth against the agent's keys. Role `web` issues tokens with `period`, and role `short` tokens
    /// that expire after 5 seconds.
    fn start(world: &World, period: &str) -> (Running, Arc<Agent>) {
        let server = serve(world, 8200, "vault server -dev -dev-root-token-id=test-token");
        server.wait_for("Root Token");
        let block = json!({ "address": "http://127.0.0.1:8200", "create_from_role": "web", "poll_interval": "1s" });
        let agent = signing_agent(world, "n1").set(|c| c["vault"] = block).start();
        world.file("policy.hcl", POLICY);
        retry(world, "VAULT_ADDR=http://127.0.0.1:8200 vault kv put secret/db password=one");
        vault(world, "policy write tasks policy.hcl");
        vault(world, "auth enable -path=jwt-nomad jwt");
        vault(
            world,
            &format!("write auth/jwt-nomad/config jwks_url=http://{}/.well-known/jwks.json jwt_supported_algs=ES256", agent.http()),
        );
        for (role, lifetime) in [("web", format!("token_period={period}")), ("short", "token_ttl=3s token_max_ttl=5s".to_owned())] {
            let common = "role_type=jwt bound_audiences=vault.io user_claim=nomad_job_id token_policies=tasks";
            vault(world, &format!("write auth/jwt-nomad/role/{role} {common} {lifetime}"));
        }
        (server, agent)
    }

    fn job(name: &str, block: Value) -> Job {
        service(name, SCRIPT).task(|t| t["Vault"] = block)
    }

    fn with_template(job: Job, source: &str, path: &str) -> Job {
        live_template(job, source, path, |t| t["ChangeMode"] = json!("noop"))
    }

    /// Waits until the expiry time that `lookup` reports changes, which shows a renewal.
    fn wait_renewed(world: &World, lookup: &str) {
        let expiry = || serde_json::from_str::<Value>(&vault(world, lookup)).unwrap()["data"]["expire_time"].clone();
        let before = expiry();
        eventually("the expiry time changes", || (expiry() != before).then_some(()));
    }

    #[test]
    fn a_token_is_renewed_and_survives_an_agent_restart_and_an_outage() {
        isolated(|world| {
            let (server, agent) = start(world, "12s");
            let api = agent.api();
            let source = "{{ (secret `secret/db`).Data.data.password }} {{ (secret `secret/data/db?version=1`).Data.data.password }} {{ secrets `secret` }}";
            let secret = json!([{ "Name": "db", "Provider": "vault", "Path": "secret/data/db", "Config": { "engine": "kv_v2" } }]);
            let web = with_template(job("web", json!({})), source, "local/out")
                .task(|t| t["Secrets"] = secret)
                .task(|t| t["Env"] = json!({ "PASSWORD": "${secret.db.password}" }));
            let alloc = api.run_one(&web);
            let token = file(&agent, &alloc, "secrets/vault_token");
            assert_eq!(api.wait_output(&alloc, "t", "\n"), format!("start {token} one\n"));
            assert_eq!(file(&agent, &alloc, "local/out"), "one one [db]");

            agent.kill();
            agent.start();
            vault(world, "kv put secret/db password=two");
            eventually("the template is re-rendered", || (file(&agent, &alloc, "local/out") == "two one [db]").then_some(()));
            wait_renewed(world, &format!("token lookup -format=json {token}"));
            assert_eq!(file(&agent, &alloc, "secrets/vault_token"), token);

            vault(world, "operator seal");
            api.wait_alloc(&alloc, "the outage is reported", |a| a.to_string().contains("the task keeps running"));
            assert!(!events(&api.alloc(&alloc), "t").contains(&"Restarting".to_owned()));
            assert_eq!(file(&agent, &alloc, "local/out"), "two one [db]");
            let output = server.stdout();
            let key = output.lines().find_map(|line| line.strip_prefix("Unseal Key: ")).unwrap();
            vault(world, &format!("operator unseal {key}"));

            // A revoked token is replaced, even after the signing key was rotated, and the default `change_mode` restarts the task.
            api.put("/v1/operator/keyring/rotate", &Value::Null);
            retry(world, &format!("VAULT_ADDR=http://127.0.0.1:8200 vault token revoke {token}"));
            let output = api.wait_output(&alloc, "t", " two\n");
            let new = file(&agent, &alloc, "secrets/vault_token");
            assert!(new != token && output.ends_with(&format!("start {new} two\n")), "{output}");
            assert!(!(agent.log() + &api.alloc(&alloc).to_string()).contains("hvs."));
        });
    }

    #[test]
    fn a_secret_id_is_replaced_before_it_expires() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            vault(world, "auth enable approle");
            vault(world, "write auth/approle/role/app secret_id_ttl=10s");
            let role = vault(world, "read -field=role_id auth/approle/role/app/role-id");
            let source = "{{ (secret `auth/approle/role/app/secret-id` ``).Data.secret_id }}";
            let alloc = agent.api().run_one(&with_template(job("web", json!({})), source, "local/id"));
            let first = file(&agent, &alloc, "local/id");
            let new = eventually("the secret ID is replaced", || Some(file(&agent, &alloc, "local/id")).filter(|new| *new != first));
            let login = json!({ "role_id": role.trim(), "secret_id": new });
            assert!(shell(world, &format!("curl -fsS -d '{login}' http://127.0.0.1:8200/v1/auth/approle/login")).contains("client_token"));
        });
    }

    #[test]
    fn a_created_token_is_renewed_until_it_is_revoked() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            let source = "{{ (secret `auth/token/create` `ttl=12s`).Auth.ClientToken }}";
            let alloc = agent.api().run_one(&with_template(job("web", json!({})), source, "local/token"));
            let token = file(&agent, &alloc, "local/token");
            (0..2).for_each(|_| wait_renewed(world, &format!("token lookup -format=json {token}")));
            assert_eq!(file(&agent, &alloc, "local/token"), token);
            vault(world, &format!("token revoke {token}"));
            eventually("the token is replaced", || (file(&agent, &alloc, "local/token") != token).then_some(()));
        });
    }

    #[test]
    fn credentials_that_expire_while_vault_is_sealed_are_a_problem() {
        isolated(|world| {
            let (server, agent) = start(world, "1h");
            let api = agent.api();
            api.run_one(&job("token", json!({ "Role": "short", "ChangeMode": "noop" })));
            api.run_one(&job("expiring", json!({ "Role": "short", "AllowTokenExpiration": true })));
            api.run_one(&with_template(job("lease", json!({})), "{{ (secret `auth/token/create` `ttl=5s`).Auth.Accessor }}", "local/a"));
            vault(world, "operator seal");
            let problems = eventually("both are critical", || {
                Some(wait_problems(&api, "renewal-failed", &["lease", "token"]))
                    .filter(|open| open.matches("expired credentials").count() == 2)
            });
            assert!(problems.contains("Vault is sealed") && problems.contains("critical") && !problems.contains("hvs."), "{problems}");
            agent.kill();
            let output = server.stdout();
            vault(world, &format!("operator unseal {}", output.lines().find_map(|line| line.strip_prefix("Unseal Key: ")).unwrap()));
            agent.start();
            wait_problems(&api, "renewal-failed", &[]);
            wait_problems(&api, "template-stale", &[]);
        });
    }

    #[test]
    fn a_missing_key_in_vault_leaves_the_old_version_running() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            let api = agent.api();
            let version = |reference: &str| {
                let secret = json!([{ "Name": "db", "Provider": "vault", "Path": "secret/data/db", "Config": { "engine": "kv_v2" } }]);
                let web = job("web", json!({})).network("host").static_port("http", 18_462, 0);
                web.task(|t| t["Secrets"] = secret).task(|t| t["Env"] = json!({ "PASSWORD": reference }))
            };
            let old = api.run_one(&version("${secret.db.password}"));
            rollout_fails(world, &version("${secret.db.pasword}"), &["is failed", "secret/data/db has no key \"pasword\""]);
            assert!(wait_problems(&api, "deployment-failed", &["web"]).contains("pasword"));
            assert_eq!(events(&api.alloc(&old), "t").last().unwrap(), "Started");
            job_run(world, &version("new-${secret.db.password}")).ok();
            api.wait_status(&old, "complete");
        });
    }

    #[test]
    fn a_failed_start_does_not_quote_a_secret() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            vault(world, "kv put secret/db password=MarkedValue7");
            let secret = json!([{ "Name": "db", "Provider": "vault", "Path": "secret/data/db", "Config": { "engine": "kv_v2" } }]);
            let web =
                job("web", json!({})).task(|t| t["Secrets"] = secret).task(|t| t["Config"]["command"] = json!("/${secret.db.password}"));
            agent.api().put("/v1/jobs", &json!({ "Job": web.json() }));
            agent.api().wait("the start fails", "/v1/job/web/allocations", |allocs| {
                assert!(!allocs.to_string().contains("MarkedValue7"), "{allocs}");
                allocs.to_string().contains("[redacted]").then_some(())
            });
        });
    }

    #[test]
    fn a_restart_is_refused_while_vault_hangs() {
        isolated(|world| {
            let (server, agent) = start(world, "1h");
            let api = agent.api();
            let alloc = api.run_one(&job("web", json!({})));
            let restart = || world.floe(&["job", "restart", "-no-health-wait", "web"]);
            server.signal(Signal::SIGSTOP);
            let refused = restart();
            server.signal(Signal::SIGCONT);
            refused.fails(1, &["waits for Vault"]);
            assert!(!events(&api.alloc(&alloc), "t").contains(&"Restart Signaled".to_owned()));
            vault(world, "operator seal");
            restart().ok();
        });
    }

    #[test]
    fn a_secret_block_at_its_maximum_ttl_is_a_problem_until_a_restart() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            let api = agent.api();
            let management = api.put("/v1/acl/token", &json!({ "Name": "vault", "Type": "management" }));
            vault(world, "secrets enable nomad");
            vault(world, &format!("write nomad/config/access address=http://{} token={}", agent.http(), management["SecretID"]));
            vault(world, "write nomad/config/lease ttl=4s max_ttl=6s");
            vault(world, "write nomad/role/app type=management");
            let secret = json!([{ "Name": "db", "Provider": "vault", "Path": "nomad/creds/app" }]);
            let web = job("web", json!({})).task(|t| t["Secrets"] = secret);
            let alloc = api.run_one(&web.task(|t| t["Env"] = json!({ "PASSWORD": "${secret.db.secret_id}" })));
            assert!(wait_problems(&api, "renewal-failed", &["web"]).contains("restart the task"));

            // A new login drops the saved short lease, so the next process gets a long one.
            vault(world, "write nomad/config/lease ttl=1h max_ttl=1h");
            vault(world, &format!("token revoke {}", file(&agent, &alloc, "secrets/vault_token")));
            world.floe(&["alloc", "restart", &alloc]).ok();
            wait_problems(&api, "renewal-failed", &[]);
        });
    }

    #[test]
    fn leases_are_renewed_and_certificates_reissued() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            let api = agent.api();
            // Vault's Nomad engine issues floe ACL tokens with leases.
            let management = api.put("/v1/acl/token", &json!({ "Name": "vault", "Type": "management" }));
            for line in [
                "secrets enable nomad",
                &format!("write nomad/config/access address=http://{} token={}", agent.http(), management["SecretID"]),
                "write nomad/config/lease ttl=6s max_ttl=1h",
                "write nomad/role/app type=management",
                "secrets enable pki",
                "write pki/root/generate/internal common_name=ca key_type=ec ttl=24h",
                "write pki/roles/web allow_any_name=true key_type=ec",
            ] {
                vault(world, line);
            }
            let hidden = job("web", json!({ "Role": "web", "Env": false, "DisableFile": true }));
            let web = with_template(hidden, "{{ (secret `nomad/creds/app`).LeaseID }}", "local/lease");
            let web = with_template(
                web,
                "{{ with pkiCert `pki/issue/web` `common_name=a.test` `ttl=6s` }}{{ .Cert }}{{ .Key }}{{ end }}",
                "local/pem",
            );
            let alloc = api.run_one(&web);
            assert_eq!(
                (api.wait_output(&alloc, "t", "\n").as_str(), file(&agent, &alloc, "secrets/vault_token").as_str()),
                ("start\n", "")
            );
            let (lease, pem) = (file(&agent, &alloc, "local/lease"), file(&agent, &alloc, "local/pem"));
            assert!(pem.contains("-----END CERTIFICATE-----\n-----BEGIN EC PRIVATE KEY-----"));

            // Neither a task restart nor an agent restart creates new credentials.
            api.put(&format!("/v1/client/allocation/{alloc}/restart"), &json!({}));
            api.wait_output(&alloc, "t", "start\nstart\n");
            agent.kill();
            agent.start();
            wait_renewed(world, &format!("lease lookup -format=json {lease}"));
            eventually("the certificate is reissued", || (file(&agent, &alloc, "local/pem") != pem).then_some(()));
            assert_eq!(file(&agent, &alloc, "local/lease"), lease);
            vault(world, &format!("lease revoke -sync {lease}"));
            eventually("the secret is replaced", || (file(&agent, &alloc, "local/lease") != lease).then_some(()));
        });
    }

    #[test]
    fn a_token_is_replaced_at_its_maximum_ttl_and_an_unknown_role_fails_the_task() {
        isolated(|world| {
            let (_server, agent) = start(world, "1h");
            let api = agent.api();
            let expiring = api.run_one(&job("expiring", json!({ "Role": "short", "AllowTokenExpiration": true })));
            let first = file(&agent, &expiring, "secrets/vault_token");
            let alloc = api.run_one(&job("noop", json!({ "Role": "short", "ChangeMode": "noop" })));
            let token = file(&agent, &alloc, "secrets/vault_token");
            eventually("the token is replaced", || Some(file(&agent, &alloc, "secrets/vault_token")).filter(|new| *new != token));
            // On a busy machine, the token can expire before Vault's CLI has started.
            let path = agent.data().join(format!("alloc/{alloc}/t/secrets/vault_token"));
            retry(world, &format!("curl -fsS -H X-Vault-Token:$(cat {}) http://127.0.0.1:8200/v1/auth/token/lookup-self", path.display()));
            assert_eq!(api.logs(&alloc, "t", "stdout").lines().count(), 1);
            assert_eq!(file(&agent, &expiring, "secrets/vault_token"), first);

            let wrong = job("wrong", json!({ "Role": "none" }));
            api.submit(&wrong);
            let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id);
            let failed = api.alloc(&api.wait("an allocation fails", &wrong.path("/allocations"), failed)).to_string();
            assert!(failed.contains("log in at auth/jwt-nomad/login") && failed.contains("could not be found"), "{failed}");
        });
    }
}
