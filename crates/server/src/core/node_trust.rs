//! Decisions that a client cannot make for itself: its name, and whether it is an ingress node and so gets the certificate keys.
//!
//! A client keeps the name under which it joined. `server.ingress_nodes` lists names, and each refers to the oldest node with that name, so
//! a machine gains nothing by joining under another's name. Servers are fully trusted, as is every agent of a cluster without TLS.

use super::Server;
use floe_api::REQUESTED_NAME_ATTRIBUTE;
use floe_model::{Node, endpoint::node_address, service::ingress::INGRESS_PORT};
use floe_pki::Role;
use floe_rpc::Caller;
use floe_state::State;
use parking_lot::RwLock;
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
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
    /// The nodes that serve ingress and may do so, in any status.
    pub(crate) fn ingress_nodes(&self, state: &State) -> Vec<std::sync::Arc<Node>> {
        let declared = state.nodes().filter(|node| node.attributes.contains_key(INGRESS_PORT));
        declared.filter(|node| self.check_ingress_node(state, node).is_ok()).cloned().collect()
    }

    /// Replaces the names of the clients that may be ingress nodes. With `None`, no client may be one, except in a cluster from before
    /// version 14, where all may.
    pub fn declare_ingress_nodes(&self, names: Option<Vec<String>>) {
        if let Some(handler) = self.join_handler() {
            *handler.ingress_nodes.names.write() = names;
        }
    }

    /// The clients that may be ingress nodes; `None` if clients are trusted.
    fn ingress_names(&self, state: &State) -> Option<Vec<String>> {
        let declared = self.join_handler()?.ingress_nodes.names.read().clone();
        declared.or_else(|| (!state.trusts_nodes_by_default()).then(Vec::new))
    }

    fn is_server_node(&self, node: &Node) -> bool {
        self.consensus().members().iter().any(|member| member.id.as_str() == node.id.as_str())
    }

    /// Resets a registering client's name to the one that the servers know. Returns whether the client requested a different name.
    pub(crate) fn enforce_client_name(&self, caller: &Caller, node: &mut Node) -> bool {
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

    /// The warning of a cluster from before version 14 that has not set `server.ingress_nodes`.
    pub(crate) fn warning_of_trusted_clients(&self, state: &State) -> Option<String> {
        (self.join_handler().is_some() && self.ingress_names(state).is_none()).then(|| self.trust_warning(state))
    }

    fn trust_warning(&self, state: &State) -> String {
        let clients = state.nodes().filter(|node| node.attributes.contains_key(INGRESS_PORT) && !self.is_server_node(node));
        let names: Vec<&str> = clients.map(|node| node.name.as_str()).collect();
        format!(
            "{TRUSTED_CLIENTS_WARNING}; set server.ingress_nodes = {names:?} on all servers (NixOS: services.floe.server.ingressNodes) and run floe \
             config reload there"
        )
    }

    pub(crate) fn warn_once_if_clients_are_trusted(&self, state: &State) {
        let Some(handler) = self.join_handler().filter(|_| self.ingress_names(state).is_none()) else { return };
        if !handler.ingress_nodes.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("{}", self.trust_warning(state));
        }
    }
}

/// Where an ingress node's proxy accepts plain HTTP.
pub(crate) fn proxy_address(node: &floe_model::Node) -> Option<SocketAddr> {
    Some(SocketAddr::new(node_address(node).parse().ok()?, node.attributes.get(INGRESS_PORT)?.parse().ok()?))
}
