//! A node's copy of the service catalog, and the DNS responses that follow from it.
//!
//! | module | holds |
//! |---|---|
//! | `table` | [`Catalog`], which the servers' feed updates one instance at a time |
//! | `name` | what a DNS name asks for |
//! | [`dns`] | from a query packet to a response packet, or to the decision to forward it |
#![forbid(unsafe_code)]

pub mod dns;
mod name;
mod table;
#[cfg(test)]
mod tests;

pub use table::Catalog;
