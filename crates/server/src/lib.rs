//! The server: HTTP and RPC endpoints, and the tasks that run the leader's control loops and the scheduler.
//!
//! This crate holds little logic of its own: admission rules come from the model, control decisions from `control`, placements from
//! `scheduler`, and every state change is a command proposed through `consensus`. It never runs a job's tasks and knows nothing about
//! containers.
//!
//! It has three layers. `core` is below both the `controllers` and the endpoints (`http`, `rpc`), which do not know each other.
//!
//! | task | input | output |
//! |---|---|---|
//! | each of the [`controllers`] | its topics, time | commands, calls to nodes and outside services |
//! | worker (`core::worker`), one per core | evaluation deliveries | plans |
//! | event log (`core::events`) | effects of applied entries | recent events, for the event stream |
//! | allocation feed ([`rpc`]) | effects of applied entries | the changed allocations of each node, for its stream |
//! | reporter (`core::reports`) | node reports | one log entry per batch |
//! | HTTP ([`http`]) | requests | responses |
//! | RPC ([`rpc`]) | requests from nodes, servers and joining machines | responses, streams of desired allocation sets |
#![forbid(unsafe_code)]

mod audit;
mod client_runtime;
mod controllers;
mod core;
pub mod http;
pub mod https;
pub mod monitor;
pub mod peers;
mod reload;
pub mod rpc;
mod serve;
mod signers;
#[doc(hidden)]
pub mod simulation;

pub use crate::core::backup::{RestoreError, RestoreOptions, SnapshotConfig, Target, restore, restore_in_chunks, restored_tokens_warning};
pub use crate::core::federation::{DeclaredPeer, FederationAddress};
pub use crate::core::nodes::SentAllocs;
pub use crate::core::problems::{HEARTBEAT as HEARTBEAT_RECEIVER, NotificationConfig, Receiver};
pub use crate::core::reports::ReportError;
pub use crate::core::{Environment, Server, ServerConfig, ServerError};
pub use audit::{AuditConfig, AuditLog};
pub use controllers::autoscaler::{AutoscalerConfig, HcloudConfig, PrometheusConfig};
pub use controllers::floating_ip;
pub use reload::{ReloadRequest, Reloads};
pub use serve::{ListenError, Listener, Serving, listen, serve, serve_rpc};
pub use signers::Signers;
