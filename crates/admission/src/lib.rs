//! Job admission: one ordered pipeline of defaults and checks, shared by every operation that stores or starts a job.
//!
//! [`admit`] runs the stages that apply to the request's [`Operation`]. It reads no clock and does no I/O: the caller supplies the
//! [`Cluster`], and has already checked the submitter's permissions.
#![forbid(unsafe_code)]

mod agent_api;
mod backups;
mod connect_ports;
mod consul_names;
mod consul_port;
mod consul_provider;
mod cron;
mod default_disk;
mod dependencies;
mod docker_engine;
mod failover;
mod filled_stage;
mod host_mode;
mod ingress;
mod keys;
mod legacy_ports;
mod mentions;
pub mod migration;
mod mount_targets;
mod network;
mod node_features;
mod node_values;
mod pending;
mod pipeline;
pub mod placement;
mod prefill;
mod preserve;
mod propagation;
mod request;
pub mod rules;
mod scope;
mod secrets;
mod spec;
mod update_order;
mod uploads;

pub use backups::database_volumes;
pub use pending::Pending;
pub use pipeline::{admit, needs_current_state, validate, validate_with};
pub use prefill::{clear_unstated, prefill};
pub use preserve::{preserve_counts, preserve_resources};
pub use request::{Cluster, Operation, Rejection, Request, ServerApi, VariableAccess};
pub use secrets::{VariableUse, database_passwords, unusable_secrets, used_keys, variable_use};
pub use uploads::pushed_image;
