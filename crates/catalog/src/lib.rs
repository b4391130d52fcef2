//! A node's copy of the service catalog, and the addresses, DNS responses and proxy configuration derived from it.
//!
//! | module | contents |
//! |---|---|
//! | `table` | [`Catalog`], which the servers' feed updates one instance at a time |
//! | `address` | service address allocation |
//! | [`caddy`] | proxy configuration for an ingress node |
//! | [`filter`] | the packet filter that follows from the network policy |
//! | [`ingress`] | ingress routes and their backend instances |
//! | `name` | DNS name parsing |
//! | [`peers`] | reachability of the other nodes from this one |
//! | [`dns`] | DNS query handling: build a response or decide to forward |
#![forbid(unsafe_code)]

mod address;
pub mod caddy;
pub mod dns;
pub mod filter;
pub mod ingress;
mod name;
pub mod peers;
pub mod primaries;
mod table;
#[cfg(test)]
mod tests;

pub use address::AddressRange;
pub use table::{Catalog, ServiceKey};
