//! Inventories declare the machines of a cluster. This crate reads and validates one without Nix, compares it with the running cluster, and
//! plans the changes.
//!
//! | module | contents |
//! |---|---|
//! | [`read`] | evaluates an inventory file with floe's Nix evaluator and the same rules as `lib.mkCluster` (`nix/lib/inventory.nix`) |
//! | [`declared`] | the validated inventory |
//! | [`running`] | the state that the cluster reports |
//! | [`diff`] | the differences between the two |
//! | [`plan`] | the steps that remove the differences, in an order that keeps quorum |
//! | [`deploy`] | the steps of `floe cluster apply`, which also considers the machines and their generations |
//! | [`machine`] | whether a machine fits its configuration, and the entry for a new one |
//! | [`edit`] | adds a host to the text of an inventory |
//!
//! The CLI queries the cluster, reads files and prints. This crate uses no clock, file system or network.
#![forbid(unsafe_code)]

pub mod declared;
pub mod deploy;
pub mod diff;
pub mod edit;
pub mod machine;
mod matching;
pub mod plan;
pub mod read;
pub mod running;

pub use declared::{Backup, BackupAccess, Cluster, DeclaredCluster, Host, Role, SecretDelivery, Tunnel};
pub use diff::{Difference, diff};
pub use plan::{Plan, PlanError, Step, bootstrap_plan, plan};
pub use read::{FileKind, ReadError, Validation, check_data, check_file, file_kind};
pub use running::{Node, RunningCluster, Server};
