//! Job admission: one ordered pipeline of defaults and checks, shared by every operation that stores or starts a job.
//!
//! [`admit`] runs the stages that apply to the request's [`Operation`]. It reads no clock and does no I/O: the caller supplies the
//! [`Cluster`], and has already checked the submitter's permissions.
#![forbid(unsafe_code)]

mod backups;
mod consul_port;
mod cron;
mod default_disk;
mod dependencies;
mod docker_engine;
mod group_defaults;
mod ingress;
mod keys;
mod legacy_ports;
mod network;
mod node_features;
mod pipeline;
mod preserve;
mod propagation;
mod request;
mod scope;
mod spec;
mod uploads;

pub use pipeline::{admit, needs_current_state, validate};
pub use preserve::{preserve_counts, preserve_resources};
pub use request::{Cluster, Operation, Rejection, Request};
