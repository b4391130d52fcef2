//! A node's service networking: its copy of the catalog, DNS, service addresses, `connect` and ingress.
//!
//! | background task | input | output |
//! |---|---|---|
//! | catalog follower | the servers' feed of service instances | the node's catalog, its journal, service addresses |
//! | peer prober | pings and connection attempts | hosts to avoid |
//! | Consul registrar, if Consul is configured | this node's instances in the catalog | registrations in Consul |
//! | DNS server ([`dns`]) | queries, the catalog | responses; a standby process that responds while no agent runs |
//! | ingress, on an ingress node | the catalog, certificates | Caddy's configuration; problems, reported in the node's status |
//! | request counter and instance prober ([`Traffic`]), on an ingress node | Caddy's log; connection attempts | reports for the leader |
//! | upstream listener ([`connect`]), one per upstream | connections from an allocation | tunnels to an instance |
//!
//! The decision logic is in `floe-catalog`. This crate does not start or stop a job's tasks.
#![forbid(unsafe_code)]

mod catalog;
pub mod connect;
pub mod dns;
mod ingress;
mod journal;
mod services;
mod settings;

pub use ingress::Traffic;
pub use services::{Background, Services};
pub use settings::{DnsSettings, IngressSettings, Settings};
