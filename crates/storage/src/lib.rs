//! A node's storage: host volumes, CSI volumes and ephemeral disks.
//!
//! | background task | input | output |
//! |---|---|---|
//! | volume monitor ([`volumes`]) | the volumes' directories, every ten seconds | a node update, when they change |
//! | ledger monitor ([`volumes`]) | task starts, and the volumes' marks every ten seconds | marks, the ledger's file, a node update |
//! | CSI releaser ([`csi`]) | finished allocations, the servers' claims | unmounts and claim releases |
//! | CSI prober ([`csi`]), one per plugin task | the plugin's socket | a node update, when the plugin's health changes |
//! | step ([`operations`]), one per backup, restore or move | the leader's request | a result that the leader polls |
//! | restic monitor ([`operations`]) | the `backup` block, `PATH` | a node update, when the node can or cannot back up |
//!
//! This crate never stops an allocation: the caller decides what to do about disk usage.
#![forbid(unsafe_code)]

pub mod csi;
pub mod disk;
pub mod operations;
pub mod transfer;
pub mod volumes;
