//! The data that a node's templates and `secret` blocks read: variables and services from the servers, Vault and Consul.
//!
//! | background task | input | output |
//! |---|---|---|
//! | server query ([`values`]) | the dependencies of all templates | the results of one blocking query |
//! | store poller ([`values::stores`]), one per configured store | the dependencies on that store, time | values from Vault or Consul |
//!
//! This crate does not render templates or access task files.
#![forbid(unsafe_code)]

pub mod settings;
pub mod values;
pub mod vault;
