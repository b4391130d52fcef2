//! The data that a node's templates and `secret` blocks read: variables and services from the servers, Vault and Consul.
//!
//! | task | in | out |
//! |---|---|---|
//! | server query ([`values`]) | the dependencies of all templates | one blocking query; its results |
//! | store poller ([`values::stores`]), one per configured store | the dependencies on that store, time | values from Vault or Consul |
//!
//! It renders nothing and knows no task's files.
#![forbid(unsafe_code)]

pub mod settings;
pub mod values;
pub mod vault;
