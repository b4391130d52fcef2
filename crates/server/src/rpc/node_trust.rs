//! Decisions that a client cannot make for itself: its name, and whether it is an ingress node and so gets the certificate keys.
//!
//! A client keeps the name under which it joined. `server.ingress_nodes` lists names, and each refers to the oldest node with that name, so
//! a machine gains nothing by joining under another's name. Servers are fully trusted, as is every agent of a cluster without TLS.

use crate::Server;
use floe_api::REQUESTED_NAME_ATTRIBUTE;
use floe_model::{Node, service::ingress::INGRESS_PORT};
use floe_pki::Role;
use floe_rpc::Caller;
use floe_state::State;
use std::sync::{
    PoisonError, RwLock,
    atomic::{AtomicBool, Ordering},
};

const TRUSTED_CLIENTS_WARNING: &str = "any client can choose its name, declare itself an ingress node and read the certificate keys";

/// The `server.ingress_nodes` setting.
#[derive(Default)]
pub(super) struct IngressNodes {
    names: RwLock<Option<Vec<String>>>,
    /// Whether the warning about trusted clients has been logged.
    has_warned: AtomicBool,
}

impl Server {
    /// Replaces the names of the clients that may be ingress nodes. With `None`, no client may be one, except in a cluster from before
    /// version 14, where all may.
    pub fn declare_ingress_nodes(&self, names: Option<Vec<String>>) {
        if let Some(handler) = self.join_handler() {
            *handler.ingress_nodes.names.write().unwrap_or_else(PoisonError::into_inner) = names;
        }
    }

    /// The clients that may be ingress nodes; `None` if clients are trusted.
    fn ingress_names(&self, state: &State) -> Option<Vec<String>> {
        let declared = self.join_handler()?.ingress_nodes.names.read().unwrap_or_else(PoisonError::into_inner).clone();
        declared.or_else(|| (!state.trusts_nodes_by_default()).then(Vec::new))
    }

    fn is_server_node(&self, node: &Node) -> bool {
        self.consensus().members().iter().any(|member| member.id.as_str() == node.id.as_str())
    }

    /// Resets a registering client's name to the one that the servers know. Returns whether the client requested a different name.
    pub(super) fn enforce_client_name(&self, caller: &Caller, node: &mut Node) -> bool {
        let peer = match caller {
            Caller::Member(peer) if peer.role == Role::Client => peer,
            _ => return false,
        };
        let state = self.view();
        if self.ingress_names(&state).is_none() {
            self.warn_once_if_clients_are_trusted(&state);
            return false;
        }
        // Prefer the stored name to the certificate's: in an upgraded cluster, a node may have been renamed since it got its certificate.
        let name = state.node(&node.id).map_or(peer.name.as_str(), |known| known.name.as_str());
        if node.name == name {
            return false;
        }
        let requested = std::mem::replace(&mut node.name, name.to_owned());
        if state.node(&node.id).and_then(|known| known.attributes.get(REQUESTED_NAME_ATTRIBUTE)) != Some(&requested) {
            tracing::warn!(node = %node.id, name, ?requested, "a client keeps the name under which it joined; reset and rejoin it to rename it");
        }
        node.attributes.insert(REQUESTED_NAME_ATTRIBUTE.to_owned(), requested);
        true
    }

    /// Refuses a node that is configured for ingress but not authorized for it. The error is a problem and its fix, separated by `; `.
    pub(crate) fn check_ingress_node(&self, state: &State, node: &Node) -> Result<(), String> {
        let Some(names) = self.ingress_names(state).filter(|_| !self.is_server_node(node)) else { return Ok(()) };
        let name = &node.name;
        if !names.contains(name) {
            return Err(format!(
                "node {name:?} is not allowed to be an ingress node, so it gets no certificates; add it to server.ingress_nodes on all servers \
                 (NixOS: ingress = true in the inventory) and run floe config reload there"
            ));
        }
        let same_name = state.nodes().filter(|other| other.name == *name && !state.is_agent_revoked(other.id.as_str()));
        match same_name.min_by_key(|other| other.create_index) {
            Some(oldest) if oldest.id == node.id => Ok(()),
            oldest => Err(format!(
                "node {} gets no certificates, because the ingress node {name:?} is another machine; if that one is gone, run floe node revoke {}",
                node.id,
                oldest.map_or("ID", |oldest| oldest.id.as_str())
            )),
        }
    }

    /// Warnings about the ingress nodes. Each is a problem and its fix, separated by `; `.
    pub(crate) fn ingress_warnings(&self, state: &State) -> Vec<String> {
        let current = || state.nodes().filter(|node| !state.is_agent_revoked(node.id.as_str()));
        let ingress = || current().filter(|node| node.attributes.contains_key(INGRESS_PORT));
        if self.ingress_names(state).is_some() {
            return ingress().filter_map(|node| self.check_ingress_node(state, node).err()).collect();
        }
        let is_at_risk = self.join_handler().is_some() && ingress().next().is_some() && current().any(|node| !self.is_server_node(node));
        is_at_risk.then(|| self.trust_warning(state)).into_iter().collect()
    }

    fn trust_warning(&self, state: &State) -> String {
        let clients = state.nodes().filter(|node| node.attributes.contains_key(INGRESS_PORT) && !self.is_server_node(node));
        let names: Vec<&str> = clients.map(|node| node.name.as_str()).collect();
        format!(
            "{TRUSTED_CLIENTS_WARNING}; set server.ingress_nodes = {names:?} on all servers (NixOS: services.floe.server.ingressNodes) and run floe \
             config reload there"
        )
    }

    pub(super) fn warn_once_if_clients_are_trusted(&self, state: &State) {
        let Some(handler) = self.join_handler().filter(|_| self.ingress_names(state).is_none()) else { return };
        if !handler.ingress_nodes.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("{}", self.trust_warning(state));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{
        super::{decode, encode, tests::start_server_at_version},
        *,
    };
    use axum::{Extension, Router, body::Body, extract::Request, http::StatusCode};
    use floe_api::rpc::{self, IngressState, RegisterNode, SyncIngress};
    use floe_model::{NodeId, Timestamp};
    use floe_pki::{ClusterId, Keypair, Peer};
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
        let (server, app) = start(directory.path(), &key, 13).await;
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
}
