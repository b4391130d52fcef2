//! The server: HTTP and RPC endpoints, and the tasks that run the leader's control loops and the scheduler.
//!
//! This crate holds little logic of its own: admission rules come from the model, control decisions from `control`, placements from
//! `scheduler`, and every state change is a command proposed through `consensus`. It never runs a job's tasks and knows nothing about
//! containers.
//!
//! | task | input | output |
//! |---|---|---|
//! | each of the [`controllers`] | its topics, time | commands, calls to nodes and outside services |
//! | proposer ([`leader`]) | the leader's commands, in order | log entries |
//! | worker ([`worker`]), one per core | evaluation deliveries | plans |
//! | event log ([`server::events`]) | effects of applied entries | recent events, for the event stream |
//! | allocation feed ([`rpc`]) | effects of applied entries | the changed allocations of each node, for its stream |
//! | reporter ([`reports`]) | node reports | one log entry per batch |
//! | HTTP ([`http`]) | requests | responses |
//! | RPC ([`rpc`]) | requests from nodes, servers and joining machines | responses, streams of desired allocation sets |
#![forbid(unsafe_code)]

mod agent_services;
mod audit;
mod autopilot;
mod autoscaler;
mod backup;
mod client_runtime;
mod controller;
mod controllers;
mod csi;
mod federation;
pub mod floating_ip;
mod hcloud;
pub mod http;
pub mod https;

mod keyring;
mod leader;
pub mod monitor;
mod nodes;
pub mod peers;
mod problems;
mod reload;
mod reports;
mod rotation;
pub mod rpc;
mod serve;
mod server;
mod signers;
mod sso;
mod term;
mod uploads;
mod volume_operations;
mod worker;

pub use audit::{AuditConfig, AuditLog};
pub use autoscaler::{AutoscalerConfig, HcloudConfig, PrometheusConfig};
pub use backup::{RestoreError, SnapshotConfig, Target, restore, restore_in_chunks, restored_tokens_warning};
pub use federation::{DeclaredPeer, FederationAddress};
pub use nodes::SentAllocs;
pub use problems::{HEARTBEAT as HEARTBEAT_RECEIVER, NotificationConfig, Receiver};
pub use reload::{ReloadRequest, Reloads};
pub use reports::ReportError;
pub use serve::{ListenError, Listener, Serving, listen, serve, serve_rpc};
pub use server::{Server, ServerConfig, ServerError};
pub use signers::Signers;
