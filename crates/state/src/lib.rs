//! The Raft-replicated state machine.
//!
//! ```text
//! Entry { stamp, command }  --apply-->  State', Outcome (for the proposer), Effects (for the watchers)
//! ```
//!
//! Every server applies the same entries in the same order and must reach the same state, so this crate never reads a clock, generates a
//! random number or iterates a hash map. The leader puts the time and a seed into the entry's [`Stamp`], and IDs are derived from that
//! seed. [`State`] consists of persistent maps: a clone is a snapshot and costs a few pointers.
//!
//! | module | contents |
//! |---|---|
//! | [`command`] | the state machine's input, [`Command`], and its result, [`Outcome`] |
//! | `tables`, `declare` | table declarations, and the macro behind them |
//! | [`state`] | queries on the [`State`] |
//! | [`apply`] | applies log entries; the only way to change the state |
//! | [`plan`] | scheduler plans |
//! | `index` | secondary indexes and aggregates per node and job, updated with every row |
//! | [`fit`] | node resource usage and fit checks, shared by the scheduler and apply |
//! | [`encode`] | snapshot encoding |
//! | `unpack` | splits a snapshot into batches of rows, which are decoded in parallel |
//! | [`content`] | the part of the state that a backup holds, its digest and its sizes |
//! | [`archive`] | the backup file format |
//! | [`restore`] | backup validation, staging and restore |
//! | `table`, [`digest`] | tables with a running hash sum; state digests for comparing servers |
//! | `topic` | [`Topic`]: the parts of the state that can be watched |
//! | [`ids`] | deterministic ID generation |
//! | [`keyring`] | root keys and encrypted CA keys |
//! | [`variables`] | variables: small secrets stored by path |
//! | [`host_volumes`] | dynamic host volumes and their placement rules |
//! | [`volume_operations`], [`volume_holds`], [`known_volumes`] | backups, restores and moves of volumes |
//! | [`csi`] | CSI volumes, their claims and attachments |
//! | [`drain`] | node eligibility and drains |
//! | [`disconnect`] | allocations of nodes that miss their heartbeats |
//! | [`succession`] | keeps an allocation running while its replacement fetches images and artifacts |
//! | [`tokens`] | join tokens |
//! | [`acl`] | ACL policies and tokens |
//! | [`auth`] | roles, auth methods, binding rules and one-time tokens |
//! | [`locks`] | locks on variables |
//! | [`problems`] | problems, silences and queued notifications |
//! | [`regions`] | links with other regions, and federation tokens |
//! | [`replication`] | copies of the authoritative region's ACL objects, namespaces and node pools |
//! | [`uploads`] | pushed images and Nix closures |
//! | [`releases`] | the deploys and rollbacks of apps |
//! | [`scaling`] | task group scaling |
//! | [`machines`] | machines that the autoscaler created for node pools |
//! | [`ca`] | trusted CAs and CA rotation progress |
//! | [`requests`] | outcomes of writes that carry an idempotency token |
#![forbid(unsafe_code)]

pub mod acl;
pub mod apply;
pub mod apps;
pub mod archive;
pub mod auth;
pub mod ca;
pub mod children;
pub mod clock;
pub mod command;
pub mod content;
pub mod csi;
mod csi_data;
pub mod databases;
mod declare;
mod default_backups;
mod dependencies;
pub mod digest;
pub mod disconnect;
pub mod drain;
pub mod encode;
pub mod fit;
pub mod host_volumes;
mod identity;
pub mod ids;
mod index;
pub mod key_store;
pub mod keyring;
pub mod known_volumes;
pub mod locks;
pub mod machines;
pub mod multiregion;
mod node_trust;
mod origin;
pub mod plan;
pub mod problems;
pub mod regions;
pub mod releases;
pub mod replication;
mod repository_writers;
pub mod requests;
pub mod restore;
pub mod retained;
pub mod rollout;
mod rows;
pub mod scaling;
pub mod service_feed;
mod service_lookup;
pub mod state;
pub mod succession;
mod table;
mod tables;
pub mod tenancy;
pub mod tokens;
mod topic;
mod unpack;
pub mod uploads;
pub mod variables;
pub mod versions;
pub mod volume_claims;
pub mod volume_holds;
mod volume_marks;
pub mod volume_operations;

pub use apply::{Applied, Change, Effects};
pub use command::{Command, Entry, Outcome, Stamp};
pub use digest::Digest;
pub use plan::Plan;
pub use state::{State, Table};
pub use topic::Topic;
