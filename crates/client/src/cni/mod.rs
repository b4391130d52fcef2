//! CNI networks: configuration files and plugin calls.

pub(crate) mod config;
pub(crate) mod interface;
