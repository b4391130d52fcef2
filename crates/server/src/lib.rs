//! A server: the endpoints that users and nodes talk to, and the tasks that run the leader's loops and the scheduler.
//!
//! It decides little itself: admission is the model's rules, what to look at next is `control`'s, where to place is `scheduler`'s, and
//! every change is a command through `consensus`. It never runs a task and knows nothing of containers.
//!
//! | task | in | out |
//! |---|---|---|
//! | leader ([`leader`]) | effects of applied entries, workers' requests, heartbeats, time | deliveries, commands |
//! | proposer ([`leader`]) | the leader's commands, one after the other | entries |
//! | worker ([`worker`]), one per core | deliveries | plans |
//! | autopilot ([`autopilot`]) | the members' health, every second | promotions, removals of dead servers |
//! | autoscaler ([`autoscaler`]) | scaling policies, what their checks ask for | on the leader, other counts for groups; machines for node pools |
//! | snapshot agent ([`backup`]), one for each folder or bucket that is configured | time, what is kept there | backups, on the leader |
//! | attacher ([`csi`]) | attachments of CSI volumes | on the leader, calls of controller plugins and their results |
//! | keyring ([`keyring`]) | root keys in the state, every second | keys that are opened; on the leader, what is to be done about them |
//! | rotation ([`rotation`]) | who goes by which authority, every second | the next step of its replacement |
//! | event log ([`server::events`]) | effects of applied entries | recent events, for the event stream |
//! | reporter ([`reports`]) | nodes' reports | one entry for all that arrived meanwhile |
//! | HTTP ([`http`]) | requests | answers |
//! | RPC ([`rpc`]) | nodes', servers' and joining machines' requests | answers, streams of desired sets |
#![forbid(unsafe_code)]

pub mod admission;
mod audit;
mod autopilot;
mod autoscaler;
mod backup;
mod csi;
pub mod floating_ip;
mod hcloud;
pub mod http;
pub mod https;
mod job_ingress;
mod job_network;
mod job_scope;
mod keyring;
mod leader;
pub mod monitor;
mod nodes;
pub mod peers;
mod reload;
mod reports;
mod rotation;
pub mod rpc;
mod serve;
mod server;
mod signers;
mod sso;
mod worker;

pub use audit::{AuditConfig, AuditLog};
pub use autoscaler::{AutoscalerConfig, HcloudConfig, PrometheusConfig};
pub use backup::{RestoreError, SnapshotConfig, Target, restore, restore_by_pieces, restored_tokens_warning};
pub use nodes::Told;
pub use reload::{ReloadRequest, Reloads};
pub use reports::ReportError;
pub use serve::{ListenError, Listener, Serving, listen, serve};
pub use server::{Server, ServerConfig, ServerError};
pub use signers::Signers;
