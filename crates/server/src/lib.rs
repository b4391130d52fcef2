//! The server: HTTP and RPC endpoints, and the tasks that run the leader's control loops and the scheduler.
//!
//! This crate holds little logic of its own: admission rules come from the model, control decisions from `control`, placements from
//! `scheduler`, and every state change is a command proposed through `consensus`. It never runs a job's tasks and knows nothing about
//! containers.
//!
//! | task | input | output |
//! |---|---|---|
//! | leader ([`leader`]) | effects of applied entries, worker requests, heartbeats, time | evaluation deliveries, commands |
//! | proposer ([`leader`]) | the leader's commands, in order | log entries |
//! | worker ([`worker`]), one per core | evaluation deliveries | plans |
//! | autopilot ([`autopilot`]) | member health, every second | promotions, removal of dead servers |
//! | autoscaler ([`autoscaler`]) | scaling policies and their metrics | on the leader: new group counts, machines for node pools |
//! | snapshot agent ([`backup`]), one per configured directory or bucket | time, existing snapshots | on the leader: backups |
//! | problem monitor ([`problems`]) | the state, server health, probes of the machines | on the leader: problems, notifications |
//! | uploads ([`uploads`]) | the upload table, every minute | blobs copied from other servers or deleted; on the leader: garbage collection |
//! | attacher ([`csi`]) | CSI volume attachments | on the leader: controller plugin calls and their results |
//! | volume operations ([`volume_operations`]) | running operations, `backup` blocks, time | on the leader: steps on nodes, their results, repository maintenance |
//! | keyring ([`keyring`]) | root keys in the state, every second | decrypted keys; on the leader: key maintenance |
//! | rotation ([`rotation`]) | the CA that each agent uses, every second | the next step of a CA rotation |
//! | event log ([`server::events`]) | effects of applied entries | recent events, for the event stream |
//! | allocation feed ([`rpc`]) | effects of applied entries | the changed allocations of each node, for its stream |
//! | reporter ([`reports`]) | node reports | one log entry per batch |
//! | federation ([`federation`]) | links, declared peers, requests from other regions | the federation port, each region's health, replication, multiregion rollouts |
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
