//! Tests that a client cannot choose its name, or make itself an ingress node.
#![allow(clippy::unwrap_used)]
use super::{decode, encode, tests::start_server_at_version};
use crate::core::Server;
use axum::{Extension, Router, body::Body, extract::Request, http::StatusCode};
use floe_api::rpc::{self, IngressState, RegisterNode, SyncIngress};
use floe_model::{Node, service::ingress::INGRESS_PORT};
use floe_model::{NodeId, Timestamp};
use floe_pki::Role;
use floe_pki::{ClusterId, Keypair, Peer};
use floe_rpc::Caller;
use floe_state::Command;
use std::sync::Arc;
use tower::ServiceExt;

/// An agent that is configured for ingress.
struct Machine {
    id: NodeId,
    app: Router,
}

impl Machine {
    async fn join(app: &Router, key: &Keypair, role: Role, name: &str) -> Self {
        let peer = Peer { id: key.id(), role, cluster: ClusterId::generate(), name: name.parse().unwrap(), not_after: Timestamp(0) };
        let machine = Self { id: key.id().to_string().into(), app: app.clone().layer(Extension(Caller::Member(Arc::new(peer)))) };
        machine.register(name).await;
        machine
    }

    async fn call(&self, path: &str, body: Vec<u8>) -> (StatusCode, bytes::Bytes) {
        let response = self.app.clone().oneshot(Request::post(path).body(Body::from(body)).unwrap()).await.unwrap();
        (response.status(), axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap())
    }

    async fn register(&self, name: &str) {
        let attributes = [(INGRESS_PORT, "80"), ("unique.network.ip-address", "10.0.0.1")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        let (id, name, datacenter) = (self.id.clone(), name.to_owned(), "dc1".to_owned());
        let node = Node { id, name, datacenter, attributes: attributes.into(), ..Node::default() };
        let (status, body) = self.call(rpc::REGISTER, encode(&RegisterNode { node }).unwrap()).await;
        assert_eq!(status, StatusCode::OK, "{body:?}");
    }

    /// Returns the issuer if the node receives a certificate update; otherwise the reported problem.
    async fn sync(&self) -> Result<NodeId, String> {
        let request = SyncIngress { node_id: self.id.clone(), known: vec![("a.test".to_owned(), 1)], obtained: Vec::new() };
        let state: IngressState = decode(&self.call(rpc::INGRESS, encode(&request).unwrap()).await.1).unwrap();
        if state.changed.is_empty() { Err(state.problem) } else { Ok(state.issuer) }
    }
}

async fn start(directory: &std::path::Path, key: &Keypair, version: u32) -> (Server, Router) {
    let (server, _, app) = start_server_at_version(directory, key, version).await;
    server.propose(Command::UpdateEvals { evals: Vec::new() }).await.unwrap();
    (server, app)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_oldest_client_with_a_listed_name_gets_certificates() {
    let (directory, key) = (tempfile::tempdir().unwrap(), Keypair::generate());
    let (server, app) = start(directory.path(), &key, floe_state::command::CLUSTER_VERSION).await;
    let client = async |name| Machine::join(&app, &Keypair::generate(), Role::Client, name).await;
    let (worker, edge, duplicate) = (client("worker").await, client("edge").await, client("edge").await);
    assert!(edge.sync().await.unwrap_err().contains("add it to server.ingress_nodes"));

    server.declare_ingress_nodes(Some(vec!["edge".to_owned()]));
    worker.register("edge").await;
    assert_eq!(server.view().node(&worker.id).unwrap().name, "worker");
    assert!(worker.sync().await.unwrap_err().contains("\"worker\" is not allowed"));
    assert!(duplicate.sync().await.unwrap_err().contains(&format!("floe node revoke {}", edge.id)));
    assert_eq!(edge.sync().await, Ok(edge.id.clone()));
    assert_eq!(server.ingress_warnings(&server.view()).len(), 2);

    server.propose(Command::RefuseClient { id: edge.id.to_string() }).await.unwrap();
    assert_eq!(duplicate.sync().await, Ok(duplicate.id.clone()));
    assert!(Machine::join(&app, &key, Role::Server, "s1").await.sync().await.is_ok());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_cluster_trusts_its_clients_until_the_list_is_set() {
    let (directory, key) = (tempfile::tempdir().unwrap(), Keypair::generate());
    let (server, _, app) = start_server_at_version(directory.path(), &key, 13).await;
    server.stop().await;
    drop((server, app));
    let (server, app) = start(directory.path(), &key, floe_state::command::CLUSTER_VERSION).await;
    server.consensus().watch().wait_for(|state| state.cluster_version() > 13).await.unwrap();
    let edge = Machine::join(&app, &Keypair::generate(), Role::Client, "first-name").await;
    edge.register("edge").await;
    assert_eq!(edge.sync().await, Ok(edge.id.clone()));
    assert!(server.ingress_warnings(&server.view()).concat().contains("set server.ingress_nodes = [\"edge\"]"));

    server.declare_ingress_nodes(Some(vec!["edge".to_owned()]));
    edge.register("edge").await;
    assert_eq!((edge.sync().await, server.ingress_warnings(&server.view())), (Ok(edge.id.clone()), Vec::new()));
    assert!(Machine::join(&app, &Keypair::generate(), Role::Client, "worker").await.sync().await.is_err());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_keeps_its_name() {
    let (directory, key) = (tempfile::tempdir().unwrap(), Keypair::generate());
    let (server, app) = start(directory.path(), &Keypair::generate(), floe_state::command::CLUSTER_VERSION).await;
    let worker = Machine::join(&app, &key, Role::Client, "worker").await;
    for (name, status) in [("worker", StatusCode::OK), ("edge", StatusCode::FORBIDDEN)] {
        let renew = rpc::Renew { request: key.request(&name.parse().unwrap()) };
        assert_eq!(worker.call(rpc::RENEW, encode(&renew).unwrap()).await.0, status);
    }
    server.stop().await;
}
