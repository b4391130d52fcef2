//! How the core and the controllers reach other agents. The endpoints implement it, and so does the simulation.

use super::Server;
use axum::Router;
use bytes::Bytes;
use floe_api::{
    NodeApi,
    rpc::{AskVolume, ReadRecords, Records, VolumeAnswer},
};
use floe_consensus::{Peer, ServerId};
use floe_model::{Node, NodeId, StringMap};
use floe_notify::{Attempt, Delivery, Transport};
use floe_problems::message::Message;
use futures::future::BoxFuture;
use std::collections::BTreeMap;

/// The agent around a server.
pub trait Environment: Send + Sync {
    /// Sends a volume request to a node. After an error, the node may or may not have carried it out.
    fn call_node<'a>(&'a self, node: &'a Node, request: AskVolume) -> BoxFuture<'a, Result<VolumeAnswer, String>>;
    /// Reads a path of a node's API.
    fn read_node<'a>(&'a self, node: &'a Node, path: &'a str, max_bytes: usize) -> BoxFuture<'a, Result<Bytes, String>>;
    /// Reads a node's usage history, request counts or request log, within a few seconds.
    fn read_records<'a>(&'a self, node: &'a Node, _request: ReadRecords) -> BoxFuture<'a, Result<Records, String>> {
        Box::pin(std::future::ready(Err(format!("node {} keeps no records", node.name))))
    }
    /// The node, if it runs in this agent.
    fn local_node(&self, id: &NodeId) -> Option<&dyn NodeApi>;
    /// The member tags that each server reports about itself. Those that do not respond are left out.
    fn server_tags<'a>(&'a self, peers: &'a [Peer], own_id: &'a ServerId) -> BoxFuture<'a, BTreeMap<ServerId, StringMap>>;
    /// Whether the API enforces ACLs.
    fn has_acls(&self) -> bool;
    /// What the federation port serves.
    fn federation_router(&self, server: &Server) -> Router;
    /// Sends a notification.
    fn deliver<'a>(&'a self, transport: &'a Transport, message: &'a Message, attempt: &'a Attempt) -> BoxFuture<'a, Delivery> {
        Box::pin(transport.deliver(message, attempt))
    }
    /// A new machine's join token, and its hash.
    fn join_token(&self, server: &Server) -> Result<(String, String), String> {
        let handler = server.join_handler().ok_or("this cluster runs without TLS, so no machine can join it")?;
        handler.generate_token(&server.view()).map(|(token, hash)| (token.text().to_string(), hash)).map_err(|(_, reason)| reason)
    }
    /// In the simulation, replaces the program of an `exec` scaling target.
    fn simulate_target(&self, _operation: &str, _machine: &str, _input: &str) -> Option<BoxFuture<'static, Result<String, String>>> {
        None
    }
}
