//! A node's storage: host volumes, CSI volumes and ephemeral disks.
//!
//! | task | in | out |
//! |---|---|---|
//! | volume monitor ([`volumes`]) | the volumes' directories, every ten seconds | the node, when they change |
//! | CSI releaser ([`csi`]) | finished allocations, the servers' claims | unmounts and releases |
//! | CSI prober ([`csi`]), one per plugin task | the plugin's socket | the node, when the plugin's health changes |
//!
//! It stops no allocation: its caller decides what to do about usage.
#![forbid(unsafe_code)]

pub mod csi;
pub mod disk;
pub mod volumes;
