//! CNI networks: their configuration files, and the calls of their plugins.

pub(crate) mod config;
pub(crate) mod interface;
