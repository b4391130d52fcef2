//! Building blocks for running one task of an allocation: its spec, credentials, files and process. The steps and the runner use them.

pub(crate) mod config;
pub(crate) mod confinement;
pub(crate) mod credentials;
pub(crate) mod dirs;
pub(crate) mod error;
pub(crate) mod exit_cause;
pub(crate) mod oom;
pub(crate) mod permit;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod render;
pub(crate) mod setuid;
pub(crate) mod spec;
