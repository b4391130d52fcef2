//! The replicated state machine: everything that the servers agree on.
//!
//! ```text
//! Entry { stamp, command }  --apply-->  State', Outcome (for the proposer), Effects (for the watchers)
//! ```
//!
//! Every server applies the same entries in the same order and must come to the same state, so nothing here reads a clock, draws a
//! random number or iterates a hash map: the leader puts the time and a seed into the entry's [`Stamp`], and ids are drawn from
//! that seed. [`State`] is made of persistent maps: a clone is a snapshot and costs a few pointers.
//!
//! | module | holds |
//! |---|---|
//! | [`command`] | what can be asked of the state: [`Command`], and what comes back: [`Outcome`] |
//! | `tables`, `declare` | the declaration of each table, and the macro behind it |
//! | [`state`] | reads of the [`State`] |
//! | [`apply`] | the one way to change it |
//! | [`plan`] | what a scheduler proposes |
//! | `index` | which rows belong to a node or a job, and the sums over them; kept in step with every row |
//! | [`fit`] | what is used of a node and whether more fits; the scheduler and apply ask the same question |
//! | [`encode`] | snapshots as bytes |
//! | `pack`, `unpack` | MessagePack, for what there is a lot of |
//! | [`content`] | what of the state a backup holds, its digest and its sizes |
//! | [`archive`] | a backup as a file |
//! | [`restore`] | what a restore keeps, and which backups are refused |
//! | `table`, [`digest`] | rows with the sum of their hashes; what a state amounts to, to compare servers by |
//! | `topic` | [`Topic`]: what watchers wait for |
//! | [`ids`] | ids from a seed |
//! | [`keyring`] | root keys, and what is sealed with them |
//! | [`variables`] | variables: small secrets under paths |
//! | [`host_volumes`] | folders of nodes that are made through the API, and which allocation may have which |
//! | [`csi`] | CSI volumes, their claims and attachments |
//! | [`drain`] | nodes that take no new work, and whose work goes elsewhere |
//! | [`disconnect`] | allocations of nodes that miss their heartbeats |
//! | [`succession`] | what goes on until its successor has what it runs |
//! | [`tokens`] | join tokens |
//! | [`acl`] | policies and tokens of access control |
//! | [`auth`] | roles, auth methods, binding rules and one-time tokens |
//! | [`locks`] | locks on variables |
//! | [`scaling`] | the counts of groups, changed by whoever scales them |
//! | [`machines`] | machines that the autoscaler created for node pools |
//! | [`authorities`] | which authorities are trusted, and how far a change of them has come |
//! | [`requests`] | what became of writes that carry an id |
#![forbid(unsafe_code)]

pub mod acl;
pub mod apply;
pub mod archive;
pub mod auth;
pub mod authorities;
pub mod children;
pub mod clock;
pub mod command;
pub mod content;
pub mod csi;
mod declare;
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
pub mod keyring;
pub mod locks;
pub mod machines;
mod node_trust;
mod pack;
pub mod plan;
pub mod requests;
pub mod restore;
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
pub mod variables;
pub mod volume_claims;

pub use apply::{Applied, Change, Effects};
pub use command::{Command, Entry, Outcome, Stamp};
pub use digest::Digest;
pub use plan::Plan;
pub use state::{State, Table};
pub use topic::Topic;
