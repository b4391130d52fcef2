//! floe against the real `vault`, `consul`, `prometheus` and `minio`, which must be on PATH.

use super::programs::{isolated, mutual_tls, retry, secret, serve, shell};
use crate::{
    dynamic_templates::live_template,
    job::service,
    world::{HOST, eventually},
};
use floe_s3::{Config, CredentialFiles, Endpoint, Store, Tuning};
use serde_json::json;
use std::fs;

const PRINT: &str = "cat /local/out; exec sleep 10000";
const VAULT_SERVER: &str = r#"listener "tcp" {
  address = "127.0.0.1:8300"
  tls_cert_file = "cert.pem"
  tls_key_file = "key.pem"
  tls_client_ca_file = "cert.pem"
  tls_require_and_verify_client_cert = true
}"#;
const VAULT_AGENT: &str = r#"exit_after_auth = true
auto_auth { method "token_file" { config = { token_file_path = "token" } } }
template { source = "template", destination = "expected" }"#;
const SECRETS: &str = r#"{{ with secret "secret/default/s/db" }}{{ .Data.data | toJSON }} {{ .Data.data.none }} {{ .LeaseDuration }}{{ end }}
{{ (secret "secret/data/default/s/db").Data.metadata.version }} {{ (secret "secret/metadata/default/s/db").Data.current_version }}
{{ with secret "old/db" }}{{ .Data.password }} {{ .LeaseDuration }} {{ .Renewable }} [{{ .LeaseID }}]{{ end }}
{{ (secret "team/kv/db").Data.data.password }} end"#;

#[test]
fn vault_secrets_render_as_with_vault_agent() {
    isolated(|world| {
        world.file("server.hcl", VAULT_SERVER);
        world.file("agent.hcl", VAULT_AGENT);
        world.file("template", SECRETS);
        let (token, ca) = (secret(world, "token", "test-token"), world.dir().join("cert.pem"));
        let server = serve(world, 8300, "vault server -dev -dev-root-token-id=test-token -config=server.hcl");
        server.wait_for("Root Token");
        let vault = |line: &str| retry(world, &format!("VAULT_ADDR=http://127.0.0.1:8200 vault {line}"));
        ["-path=old kv", "-path=team/kv kv-v2", "transit"].iter().for_each(|engine| vault(&format!("secrets enable {engine}")));
        ["secret/default/s", "old", "team/kv"].iter().for_each(|path| vault(&format!("kv put {path}/db password=in-{path}")));
        vault("agent -config=agent.hcl");
        let paths = ["secret/data/{{namespace}}/{{job}}", "secret/metadata/{{namespace}}/{{job}}", "old", "team/kv/db"];
        let agent = world.agent("n1").set(|c| {
            c["vault"] = mutual_tls(world, "8300", json!({ "ca_file": ca, "token_file": token, "paths": paths, "poll_interval": "1s" }));
            c["keyring"] =
                json!({ "transit": mutual_tls(world, "8300", json!({ "ca_cert": ca, "token_file": token, "key_name": "floe" })) });
        });
        let api = agent.start().api();
        let alloc = api.run_one(&live_template(service("s", PRINT), SECRETS, "local/out", |t| t["ChangeMode"] = json!("restart")));
        assert_eq!(api.wait_output(&alloc, "t", " end"), fs::read_to_string(world.dir().join("expected")).unwrap());
        vault("kv put team/kv/db password=rotated");
        api.wait_output(&alloc, "t", "rotated end");
        api.put("/v1/var/a", &json!({ "Items": { "b": "c" } }));
        vault("read transit/keys/floe");
    });
}

#[test]
fn consul_with_verify_incoming_serves_a_large_tree_with_binary_values() {
    isolated(|world| {
        let config = json!({
            "disable_update_check": true, "ports": { "https": 8501 },
            "verify_incoming_https": true, "ca_file": "cert.pem", "cert_file": "cert.pem", "key_file": "key.pem",
        });
        world.file("consul.json", config.to_string());
        world.file("value", vec![0xfe; 400_000]);
        let _server = serve(world, 8501, "consul agent -dev -config-file consul.json");
        for key in ["a", "deep/b", "deep/c"] {
            retry(world, &format!("consul kv put default/s/{key} @value"));
        }
        let consul = mutual_tls(world, "8501", json!({ "ca_file": world.dir().join("cert.pem") }));
        let agent = world.agent("n1").set(|c| c["consul"] = consul).start();
        let job = service("s", "exec sleep 10000").template("{{ range ls `default/s` }}{{ .Value }}{{ end }}", "local/out");
        let alloc = agent.api().run_one(&job);
        assert!(fs::read(agent.data().join(format!("alloc/{alloc}/t/local/out"))).unwrap() == vec![0xfe; 400_000]);
    });
}

#[test]
fn prometheus_is_queried_below_a_prefix_over_plain_http_or_with_a_password() {
    isolated(|world| {
        let tls = json!({ "cert_file": "cert.pem", "key_file": "key.pem", "client_ca_file": "cert.pem", "client_auth_type": "RequireAndVerifyClientCert" });
        let users = json!({ "floe": "$2b$04$kqlbadU7Ft7DpKxrsIjT5ucKK9h4nxNNEvYxmg52O0Vgd5Di9YjMq" });
        let login = json!({ "ca_file": world.dir().join("cert.pem"), "username": "floe", "password_file": secret(world, "password", "two words\n") });
        world.file("prometheus.yml", "");
        for (name, web, block) in [
            ("a", json!({}), json!({ "address": format!("http://{HOST}:9090/prom/") })),
            ("b", json!({ "tls_server_config": tls, "basic_auth_users": users }), mutual_tls(world, "9090/prom", login)),
        ] {
            world.file("web.yml", web.to_string());
            let server = serve(world, 9090, "prometheus --web.route-prefix=/prom --web.config.file=web.yml");
            server.wait_for("ready to receive");
            let api = world.agent(name).server_only().set(|c| c["autoscaler"] = json!({ "prometheus": block })).start().api();
            let check = json!({ "source": "prometheus", "query": "vector(3)", "query_window": "1s", "strategy": { "pass-through": {} } });
            let policy = json!({ "cooldown": "0s", "evaluation_interval": "1s", "check": { "three": check } });
            let job = service("s", "").group(|g| g["Scaling"] = json!({ "Min": 1, "Max": 5, "Enabled": true, "Policy": policy }));
            // Disable deployments, because the autoscaler would wait for one to finish.
            let job = job.group(|g| g["Update"] = json!({ "MaxParallel": 0 }));
            api.submit(&job);
            api.wait("the group is scaled", &job.path("/scale"), |status| (status["TaskGroups"]["g"]["Desired"] == 3).then_some(()));
            api.stop(&job);
        }
    });
}

#[test]
fn minio_accepts_encrypted_uploads_under_object_lock_and_lists_abandoned_ones() {
    isolated(|world| {
        shell(world, "mkdir certs; cp cert.pem certs/public.crt; cp key.pem certs/private.key");
        shell(world, "umask 077; openssl rand -base64 32 >sse; openssl rand 32 >other");
        let _server = serve(world, 9000, "MINIO_UPDATE=off MINIO_BROWSER=off minio server --certs-dir certs data");
        let (url, ca) = (format!("https://{HOST}:9000"), world.dir().join("cert.pem"));
        let curl =
            "curl -sS --cacert cert.pem --aws-sigv4 aws:amz:us-east-1:s3 -u minioadmin:minioadmin -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
        retry(world, &format!("{curl} -f -X PUT -H x-amz-bucket-object-lock-enabled:true {url}/backups"));
        let rule = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
        world.file(
            "lock",
            format!("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"),
        );
        shell(world, &format!("{curl} -f -X PUT -d @lock '{url}/backups?object-lock='"));
        shell(world, &format!("for key in floe/a-1 floe/b-1 a-2; do {curl} -f -X POST {url}/backups/$key?uploads=; done"));
        let keys = secret(world, "keys", "aws_access_key_id = minioadmin\naws_secret_access_key = minioadmin\n");
        let open = |sse: Option<&str>| {
            Store::open(Config {
                bucket: "backups".into(),
                region: "us-east-1".into(),
                endpoint: Endpoint::parse(&url).unwrap(),
                path_style: true,
                key_prefix: "floe/".into(),
                ca_cert: Some(ca.clone()),
                credentials: CredentialFiles::Combined(keys.clone()),
                sse_customer_key_file: sse.map(|name| world.dir().join(name)),
                tuning: Tuning { multipart_threshold: 5 << 20, part_bytes: 5 << 20, ..Tuning::default() },
            })
        };
        assert!(open(Some("keys")).unwrap_err().to_string().contains("must hold 32 bytes"));
        let [store, rotated, plain] = [Some("sse"), Some("other"), None].map(|sse| open(sse).unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let abandoned = store.incomplete_uploads("a-").await.unwrap();
            assert_eq!(abandoned.iter().map(|upload| upload.name.as_str()).collect::<Vec<_>>(), ["a-1"]);
            store.abort_upload(&abandoned[0]).await.unwrap();
            assert_eq!(store.incomplete_uploads("a-").await.unwrap(), []);
            store.put("large", bytes::Bytes::from(vec![7; 6 << 20])).await.unwrap();
            plain.put("plain", bytes::Bytes::from(vec![7])).await.unwrap();
            // Adding, changing or removing the SSE-C key must not cause existing objects to be deleted as partial.
            for (store, name) in [(&store, "plain"), (&rotated, "large"), (&plain, "large")] {
                assert!(!store.remove_if_partial(name).await.unwrap());
            }
        });
        let bucket = json!({
            "s3_bucket": "backups", "s3_region": "us-east-1", "s3_endpoint": url, "s3_key_prefix": "floe/agent",
            "credentials_file": keys, "ca_cert": ca, "sse_customer_key_file": world.dir().join("sse"),
        });
        world.agent("s1").server_only().set(|c| c["snapshot"] = json!({ "interval": "1s", "aws_storage": bucket })).start();
        let snapshot = eventually("a snapshot is stored", || runtime.block_on(store.list("agent/")).unwrap().pop());
        // Some curl releases sign SSE-C headers in the wrong order, so the download is anonymous.
        let read = json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::backups/*" });
        world.file("policy", json!({ "Version": "2012-10-17", "Statement": [read] }).to_string());
        shell(world, &format!("{curl} -f -X PUT -d @policy '{url}/backups?policy='"));
        let get = format!("curl -sS --cacert cert.pem -o latest.snap -w '%{{http_code}}' {url}/backups/floe/{}", snapshot.name);
        assert_eq!(shell(world, &get), "400", "the snapshot cannot be read without the key");
        let sse = "-H x-amz-server-side-encryption-customer";
        let with_key =
            format!("{get} {sse}-algorithm:AES256 {sse}-key:$(cat sse) {sse}-key-md5:$(base64 -d sse | openssl md5 -binary | base64)");
        assert_eq!(shell(world, &with_key), "200");
        world.floe(&["operator", "snapshot", "verify", world.dir().join("latest.snap").to_str().unwrap()]).ok();
    });
}
