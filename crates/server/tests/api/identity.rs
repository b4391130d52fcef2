//! Workload identities: which nodes may request one, what it allows, and how long it is valid.

use crate::{
    access::OPERATOR,
    values::{client_caller, value_query, values_request},
    world::{TestResponse, World, job},
};
use axum::{body::Body, http::Request};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_api::rpc::{self, SignIdentity, SignedIdentity, VARIABLE, VARIABLES};
use floe_control::keyring::{Config, LocalKeys, Step, steps};
use floe_model::{AllocClientStatus, AllocId, Timestamp};
use floe_pki::{AgentId, Keypair};
use floe_state::{Command, command::AllocUpdate};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::{Value, json};

struct Cluster {
    world: World,
    node: AgentId,
    alloc: AllocId,
}

fn job_with_identities() -> Value {
    let mut job = job("j", "service", 1);
    job["TaskGroups"][0]["Tasks"][0]["Identity"] = json!({ "Env": true });
    job["TaskGroups"][0]["Tasks"][0]["Identities"] = json!([{ "Name": "aws", "Audience": ["sts"], "TTL": "1h", "File": true }]);
    job
}

impl Cluster {
    /// A server with ACLs, three variables, and job `j` on one node.
    async fn start() -> Cluster {
        let (world, node) = (World::with_acl(OPERATOR).await, Keypair::generate().id());
        world.add_node(&node.to_string()).await;
        for path in ["nomad/jobs/j", "nomad/jobs/other", "shared/db"] {
            world.as_operator("PUT", &format!("/v1/var/{path}"), &json!({ "Items": { "at": path } })).await;
        }
        let eval = world.as_operator("PUT", "/v1/jobs", &json!({ "Job": job_with_identities() })).await;
        let path = format!("/v1/evaluation/{}?index={}", eval["EvalID"].as_str().unwrap(), eval["EvalCreateIndex"]);
        assert_eq!(world.as_operator("GET", &path, &Value::Null).await["Status"], "complete");
        // Rotate the root key to wait for a signing key: a rotation returns once the new key can sign.
        world.as_operator("PUT", "/v1/operator/keyring/rotate", &Value::Null).await;
        Cluster { alloc: world.alloc_of("j").0, world, node }
    }

    async fn sign_as(&self, node: &AgentId, name: &str) -> Result<String, u16> {
        let payload = SignIdentity { node_id: node.to_string().into(), alloc: self.alloc.clone(), task: "task".into(), name: name.into() };
        let request = Request::post(rpc::SIGN_IDENTITY).body(Body::from(rmp_serde::to_vec_named(&payload).unwrap())).unwrap();
        let (status, body) = self.world.rpc(client_caller(node), request).await;
        if status == 200 { Ok(rmp_serde::from_slice::<SignedIdentity>(&body).unwrap().token) } else { Err(status.as_u16()) }
    }

    async fn sign(&self, name: &str) -> String {
        self.sign_as(&self.node, name).await.unwrap()
    }

    async fn get(&self, path: &str, token: &str) -> TestResponse {
        self.world.send_as("GET", path, token, &Value::Null).await
    }

    async fn complete_alloc(&self) {
        let (id, node_id) = (self.alloc.clone(), self.node.to_string().into());
        let update = AllocUpdate { id, node_id, client_status: AllocClientStatus::Complete, ..AllocUpdate::default() };
        self.world.server.propose(Command::UpdateAllocs { updates: vec![update] }).await.unwrap();
    }
}

fn jwt_part(token: &str, index: usize) -> Value {
    serde_json::from_slice(&BASE64.decode(token.split('.').nth(index).unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn a_token_verifies_with_the_published_keys_and_only_its_node_gets_one() {
    let cluster = Cluster::start().await;
    let token = cluster.sign("aws").await;
    let (header, claims) = (jwt_part(&token, 0), jwt_part(&token, 1));
    assert_eq!((&claims["sub"], &claims["aud"]), (&json!("global:default:j:g:task:aws"), &json!("sts")));
    assert_eq!(claims["exp"].as_i64().unwrap() - claims["iat"].as_i64().unwrap(), 3600);
    let keys = cluster.world.get("/.well-known/jwks.json").await.ok();
    let key = keys["keys"].as_array().unwrap().iter().find(|key| key["kid"] == header["kid"]).unwrap();
    let coordinate = |name: &str| BASE64.decode(key[name].as_str().unwrap()).unwrap();
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, [vec![4], coordinate("x"), coordinate("y")].concat());
    public.verify(signed.as_bytes(), &BASE64.decode(signature).unwrap()).unwrap();
    cluster.world.get("/.well-known/openid-configuration").await.fails_with(404, "server.oidc_issuer");

    let other = Keypair::generate().id();
    cluster.world.add_node(&other.to_string()).await;
    assert_eq!(cluster.sign_as(&other, "default").await, Err(403));
    assert_eq!(cluster.sign_as(&cluster.node, "vault_default").await, Err(403));
    cluster.complete_alloc().await;
    assert_eq!(cluster.sign_as(&cluster.node, "default").await, Err(403));
    cluster.world.stop().await;
}

#[tokio::test]
async fn the_default_identity_is_an_acl_token_until_its_allocation_ends() {
    let cluster = Cluster::start().await;
    let token = cluster.sign("default").await;
    assert_eq!(cluster.get("/v1/var/nomad/jobs/j", &token).await.ok()["Items"]["at"], "nomad/jobs/j");
    assert_eq!(cluster.get("/v1/vars", &token).await.column("Path"), ["nomad/jobs/j"]);
    cluster.get("/v1/services", &token).await.ok();
    for path in ["/v1/var/nomad/jobs/other", "/v1/var/shared/db", "/v1/jobs", "/v1/nodes", "/v1/acl/policies"] {
        cluster.get(path, &token).await.fails_with(403, "Permission denied");
    }
    cluster.world.send_as("PUT", "/v1/var/nomad/jobs/j", &token, &json!({ "Items": { "a": "b" } })).await.fails_with(403, "write");
    let named = cluster.sign("aws").await;
    cluster.get("/v1/services", &named).await.fails_with(403, "audience");
    let mixed = format!("{}.{}", token.rsplit_once('.').unwrap().0, named.rsplit_once('.').unwrap().1);
    cluster.get("/v1/services", &mixed).await.fails_with(403, "not a workload identity");

    // A client forwards variable requests for its own tasks only.
    for (node, token, status) in
        [(cluster.node, token.as_str(), 200), (Keypair::generate().id(), &token, 403), (cluster.node, OPERATOR, 403)]
    {
        let request = Request::get("/v1/var/nomad/jobs/j").header("X-Nomad-Token", token).body(Body::empty()).unwrap();
        assert_eq!(cluster.world.rpc(client_caller(&node), request).await.0, status);
    }
    cluster.complete_alloc().await;
    cluster.get("/v1/services", &token).await.fails_with(403, "terminal");
    cluster.world.stop().await;
}

#[tokio::test]
async fn an_attached_policy_applies_to_the_token_and_to_templates() {
    let cluster = Cluster::start().await;
    let (world, token) = (&cluster.world, cluster.sign("default").await);
    let wants = vec![value_query(&cluster.alloc, VARIABLE, "shared/db"), value_query(&cluster.alloc, VARIABLES, "")];
    let mut request = values_request(&cluster.node, wants);
    let rules =
        "namespace \"default\" {\n policy = \"read\"\n variables {\n path \"shared/*\" { capabilities = [\"read\", \"list\"] }\n }\n}";
    let attach = async |name: &str, acl: Value| {
        world.send_as("PUT", &format!("/v1/acl/policy/{name}"), OPERATOR, &json!({ "Rules": rules, "JobACL": acl })).await
    };
    attach("typo", json!({ "Namespace": "default", "Job": "j" })).await.fails_with(400, "unknown field");
    attach("elsewhere", json!({ "Namespace": "default", "JobID": "j", "Group": "other" })).await.ok();
    let before = world.values(client_caller(&cluster.node), &request).await.values;
    assert!(before[0].denied && before[0].variable.is_none());
    assert_eq!(before[1].variables.as_ref().unwrap().keys().collect::<Vec<_>>(), ["nomad/jobs/j"]);

    // The blocking call returns when the policy is created.
    request.wants.iter_mut().zip(&before).for_each(|(want, value)| want.known = value.version);
    request.wait_ms = 30_000;
    let (after, _) =
        tokio::join!(world.values(client_caller(&cluster.node), &request), attach("mine", json!({ "Namespace": "default", "JobID": "j" })));
    assert_eq!(after.values[0].variable.as_ref().unwrap().items["at"], "shared/db");
    assert!(after.values[1].variables.as_ref().unwrap()["shared/db"].items.is_empty());
    cluster.get("/v1/var/shared/db", &token).await.ok();
    assert_eq!(cluster.get("/v1/jobs", &token).await.column("ID"), ["j"]);
    assert_eq!(cluster.get("/v1/acl/policy/self", &token).await.column("Name"), ["mine"]);
    assert_eq!(cluster.get("/v1/acl/policy/mine", OPERATOR).await.ok()["JobACL"]["JobID"], "j");

    attach("self", Value::Null).await.ok();
    assert_eq!(cluster.get("/v1/acl/policy/self", OPERATOR).await.ok()["Name"], "self");
    world.as_operator("DELETE", "/v1/acl/policy/self", &Value::Null).await;
    assert_eq!(cluster.get("/v1/acl/policy/self", OPERATOR).await.column("Name"), ["elsewhere", "mine"]);
    cluster.world.stop().await;
}

#[tokio::test]
async fn old_root_key_is_kept_while_a_task_may_hold_its_token() {
    let cluster = Cluster::start().await;
    let (world, old) = (&cluster.world, cluster.sign("default").await);
    let old_key = jwt_part(&old, 0)["kid"].as_str().unwrap().to_owned();
    world.as_operator("PUT", "/v1/operator/keyring/rotate", &Value::Null).await;
    let new = cluster.sign("default").await;
    assert_ne!(jwt_part(&new, 0)["kid"], old_key);
    cluster.get("/v1/services", &old).await.ok();
    let collectable_keys = || {
        let local_keys = LocalKeys { keks: &[], unwrapped: &Default::default(), cas: &[] };
        steps(&world.server.view(), &local_keys, Timestamp(i64::MAX), Config::default())
            .iter()
            .filter(|step| matches!(step, Step::Delete(_)))
            .count()
    };
    assert_eq!(collectable_keys(), 0);
    let path = format!("/v1/operator/keyring/key/{old_key}");
    world.send_as("DELETE", &path, OPERATOR, &Value::Null).await.fails_with(400, cluster.alloc.as_str());
    world.as_operator("DELETE", &format!("{path}?force=true"), &Value::Null).await;
    cluster.get("/v1/services", &old).await.fails_with(403, "not a workload identity");
    cluster.get("/v1/services", &new).await.ok();

    world.as_operator("PUT", "/v1/operator/keyring/rotate", &Value::Null).await;
    assert_eq!(collectable_keys(), 0);
    world.as_operator("DELETE", "/v1/job/j", &Value::Null).await;
    cluster.complete_alloc().await;
    assert_eq!(collectable_keys(), 1);
    cluster.world.stop().await;
}

#[tokio::test]
async fn a_cluster_without_a_keyring_refuses_the_job() {
    let world = World::new().await;
    world.put("/v1/jobs", &json!({ "Job": job_with_identities() })).await.fails_with(400, "keyring block");
    assert_eq!(world.get("/.well-known/jwks.json").await.ok(), json!({ "keys": [] }));
    world.stop().await;
}
