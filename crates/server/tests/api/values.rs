//! The RPC with which nodes fetch variables and services for task templates.

use crate::world::{World, job, web};
use axum::{
    Extension,
    body::Body,
    http::{Request, StatusCode},
};
use floe_api::rpc::{self, AskValues, MAX_WANTS, SERVICE, SERVICES, VARIABLE, Value, Values, Want};
use floe_model::{AllocClientStatus, AllocId, NodeId};
use floe_pki::{AgentId, ClusterId, Keypair, Peer, Role};
use floe_rpc::{Caller, Channels, Security, Servers};
use floe_server::{
    Reloads,
    http::{AccessControl, Agent},
    peers::Peers,
    rpc::router,
};
use floe_state::{Command, command::AllocUpdate};
use serde_json::json;
use std::sync::Arc;
use tower::ServiceExt;

/// An authenticated client with this ID.
pub fn client_caller(id: &AgentId) -> Caller {
    let cluster = ClusterId::generate();
    let not_after = floe_model::Timestamp(0);
    Caller::Member(Arc::new(Peer { id: *id, role: Role::Client, cluster, name: "x".parse().unwrap(), not_after }))
}

impl World {
    async fn call_values(&self, caller: Caller, request: &AskValues) -> (StatusCode, Vec<u8>) {
        self.rpc(caller, Request::post(rpc::VALUES).body(Body::from(rmp_serde::to_vec_named(request).unwrap())).unwrap()).await
    }

    /// Calls the RPC port of a server with ACLs.
    pub async fn rpc(&self, caller: Caller, request: Request<Body>) -> (StatusCode, Vec<u8>) {
        let channels = Channels::new(Security::Plain);
        let servers = Servers::new(channels.clone(), Vec::new());
        let server = Some(self.server.clone());
        let agent = Agent {
            server,
            node: Arc::default(),
            servers,
            security: Security::Plain,
            config: Arc::default(),
            reloads: Reloads::default(),
            access: AccessControl::with_operator(crate::access::OPERATOR),
            version: "0",
        };
        let rpc_router = router(self.server.clone(), Peers::new(channels, "one.test:4647"), agent);
        let response = rpc_router.layer(Extension(caller)).oneshot(request).await.unwrap();
        (response.status(), axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec())
    }

    pub async fn values(&self, caller: Caller, request: &AskValues) -> Values {
        let (status, body) = self.call_values(caller, request).await;
        assert_eq!(status, StatusCode::OK, "{}", String::from_utf8_lossy(&body));
        rmp_serde::from_slice(&body).unwrap()
    }

    pub fn alloc_of(&self, job: &str) -> (AllocId, NodeId) {
        let view = self.server.view();
        let alloc = view.allocs().find(|a| a.job_id.as_str() == job).unwrap();
        (alloc.id.clone(), alloc.node_id.clone())
    }
}

pub fn value_query(alloc: &AllocId, kind: &str, name: &str) -> Want {
    Want { alloc: alloc.clone(), task: "task".to_owned(), kind: kind.to_owned(), name: name.to_owned(), known: 0 }
}

fn items(value: &Value) -> Vec<(&str, &str)> {
    value.variable.iter().flat_map(|v| &v.items).map(|(k, v)| (k.as_str(), v.as_str())).collect()
}

/// Starts a server with a keyring, and a registered node that runs an allocation of job `j`.
async fn start_cluster() -> (World, AgentId, AllocId) {
    let world = World::with_keyring().await;
    let node = Keypair::generate().id();
    world.add_node(&node.to_string()).await;
    world.run_job(&job("j", "service", 1)).await;
    let (alloc, _) = world.alloc_of("j");
    (world, node, alloc)
}

pub fn values_request(node: &AgentId, wants: Vec<Want>) -> AskValues {
    AskValues { node_id: node.to_string().into(), wants, ..AskValues::default() }
}

#[tokio::test]
async fn a_node_reads_the_variables_of_its_own_jobs_and_no_others() {
    let (world, node, alloc) = start_cluster().await;
    for path in ["nomad/jobs", "nomad/jobs/j", "nomad/jobs/j/g/task", "nomad/jobs/other", "nomad/jobs/j/g/else", "app/db"] {
        world.put(&format!("/v1/var/{}", path.replace('/', "%2F")), &json!({"Items": {"at": path}})).await.ok();
    }
    let own = ["nomad/jobs", "nomad/jobs/j", "nomad/jobs/j/g", "nomad/jobs/j/g/task"];
    let found =
        world.values(client_caller(&node), &values_request(&node, own.map(|path| value_query(&alloc, VARIABLE, path)).to_vec())).await;
    let found: Vec<_> = found.values.iter().map(|v| (v.want, items(v), v.trouble.as_str())).collect();
    let expected = |path| vec![("at", path)];
    assert_eq!(found, [(0, expected(own[0]), ""), (1, expected(own[1]), ""), (2, vec![], ""), (3, expected(own[3]), "")]);
    for path in ["nomad/jobs/other", "nomad/jobs/j/g/else", "app/db", "nomad/jobs/", "nomad/jobs/j/../other", ""] {
        let response = world.values(client_caller(&node), &values_request(&node, vec![value_query(&alloc, VARIABLE, path)])).await;
        let error = &response.values[0].trouble;
        assert!(response.values[0].variable.is_none() && own.iter().all(|p| error.contains(p)), "{path}: {error}");
    }
    world.stop().await;
}

#[tokio::test]
async fn a_node_may_only_query_for_its_own_running_allocations() {
    let (world, node, alloc) = start_cluster().await;
    world.put("/v1/var/nomad%2Fjobs", &json!({"Items": {"a": "secret"}})).await.ok();
    let wants = vec![value_query(&alloc, VARIABLE, "nomad/jobs")];
    let other = Keypair::generate().id();
    world.add_node(&other.to_string()).await;
    assert_eq!(world.call_values(client_caller(&other), &values_request(&node, wants.clone())).await.0, StatusCode::FORBIDDEN);
    assert_eq!(world.call_values(Caller::Anonymous, &values_request(&node, wants.clone())).await.0, StatusCode::UNAUTHORIZED);
    let error = async |node: &AgentId, want: Want| {
        let mut response = world.values(client_caller(node), &values_request(node, vec![want])).await;
        let value = response.values.remove(0);
        assert!(value.variable.is_none() && value.service.is_none());
        value.trouble
    };
    assert!(error(&other, wants[0].clone()).await.contains("does not run on this node"));
    assert!(error(&other, value_query(&alloc, SERVICE, "www")).await.contains("does not run on this node"));
    assert!(error(&node, Want { alloc: "none".into(), ..wants[0].clone() }).await.contains("does not run on this node"));
    assert!(error(&node, Want { task: "none".to_owned(), ..wants[0].clone() }).await.contains("no task"));
    assert!(error(&node, value_query(&alloc, "lock", "x")).await.contains("not supported yet"));
    // A terminal allocation no longer has access to secrets.
    let update = AllocUpdate {
        id: alloc.clone(),
        node_id: node.to_string().into(),
        client_status: AllocClientStatus::Complete,
        ..AllocUpdate::default()
    };
    world.server.propose(Command::UpdateAllocs { updates: vec![update] }).await.unwrap();
    assert!(error(&node, wants[0].clone()).await.contains("does not run on this node"));
    let many = vec![wants[0].clone(); MAX_WANTS + 1];
    assert_eq!(world.call_values(client_caller(&node), &values_request(&node, many.clone())).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(world.call_values(client_caller(&node), &values_request(&node, many[1..].to_vec())).await.0, StatusCode::OK);
    world.stop().await;
}

#[tokio::test]
async fn a_call_blocks_until_a_value_changes() {
    let (world, node, alloc) = start_cluster().await;
    let wants = |known: &[u64]| -> Vec<Want> {
        let all = [value_query(&alloc, VARIABLE, "nomad/jobs/j"), value_query(&alloc, SERVICE, "www"), value_query(&alloc, SERVICES, "")];
        all.into_iter().zip(known).map(|(want, known)| Want { known: *known, ..want }).collect()
    };
    let first = world.values(client_caller(&node), &values_request(&node, wants(&[0; 3]))).await;
    let known: Vec<u64> = first.values.iter().map(|v| v.version).collect();
    assert!(known.len() == 3 && known.iter().all(|v| *v > 0) && first.index > 0);
    assert!(
        first.values[0].variable.is_none()
            && first.values[1].service.as_deref() == Some(&[])
            && first.values[2].services.as_deref() == Some(&[])
    );
    // All versions are known, so a call that does not block returns nothing.
    assert!(world.values(client_caller(&node), &values_request(&node, wants(&known))).await.values.is_empty());
    let blocking = AskValues { wait_ms: 30_000, ..values_request(&node, wants(&known)) };
    let put = json!({"Items": {"a": "one"}});
    let (response, _) = tokio::join!(world.values(client_caller(&node), &blocking), world.put("/v1/var/nomad%2Fjobs%2Fj", &put));
    assert_eq!((response.values.len(), items(&response.values[0])), (1, vec![("a", "one")]));
    let known = [response.values[0].version, known[1], known[2]];
    let blocking = AskValues { wait_ms: 30_000, ..values_request(&node, wants(&known)) };
    let web = web();
    let (response, _) = tokio::join!(world.values(client_caller(&node), &blocking), world.run_job(&web));
    assert!(!response.values.is_empty() && response.values.iter().all(|v| v.want > 0), "{response:?}");
    let now = world.values(client_caller(&node), &values_request(&node, wants(&[known[0], 0, 0]))).await;
    let services = now.values[0].service.as_deref().unwrap();
    assert!(services.len() == 2 && services.iter().all(|s| s.service_name == "www"));
    assert_eq!(now.values[1].services.as_ref().unwrap()[0].name, "www");
    // A lagging server reports itself unavailable, instead of rejecting the request based on stale state.
    let ahead = AskValues { index: u64::MAX, ..values_request(&node, wants(&[0; 3])) };
    assert_eq!(world.call_values(client_caller(&node), &ahead).await.0, StatusCode::SERVICE_UNAVAILABLE);
    world.stop().await;
}
