//! A node's copy of the service catalog, and the addresses, DNS responses and proxy configuration that follow from it.
//!
//! | module | holds |
//! |---|---|
//! | `table` | [`Catalog`], which the servers' feed updates one instance at a time |
//! | `address` | the choice of a service's address |
//! | [`caddy`] | the configuration of an ingress node's proxy |
//! | [`ingress`] | its routes, and the instances behind each |
//! | `name` | what a DNS name asks for |
//! | [`peers`] | which of the other nodes this one can reach |
//! | [`dns`] | from a query packet to a response packet, or to the decision to forward it |
#![forbid(unsafe_code)]

mod address;
pub mod caddy;
pub mod dns;
pub mod ingress;
mod name;
pub mod peers;
mod table;
#[cfg(test)]
mod tests;

pub use address::AddressRange;
pub use table::{Catalog, ServiceKey};
