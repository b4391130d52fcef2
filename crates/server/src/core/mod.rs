//! The server handle, and what controllers and endpoints share. It knows neither of them.

pub(crate) mod agent_services;
pub(crate) mod backup;
pub(crate) mod csi;
pub(crate) mod environment;
pub(crate) mod events;
pub(crate) mod failure;
pub(crate) mod federation;
pub(crate) mod host_volumes;
pub(crate) mod join;
pub(crate) mod keyring;
pub(crate) mod leader;
pub(crate) mod node_trust;
pub(crate) mod nodes;
pub(crate) mod problems;
pub(crate) mod reports;
pub(crate) mod server;
pub(crate) mod sso;
pub(crate) mod supervisor;
pub(crate) mod uploads;
pub(crate) mod variables;
pub(crate) mod volume_operations;
pub(crate) mod worker;

pub use environment::Environment;
pub use server::{Server, ServerConfig, ServerError};
