//! A node's service networking: its copy of the catalog, DNS, service addresses, `connect` and ingress.
//!
//! | task | in | out |
//! |---|---|---|
//! | catalog follower | the servers' feed of service instances | the node's catalog, its journal, service addresses |
//! | peer prober | pings and connection attempts | machines to avoid |
//! | Consul registrar, if Consul is configured | this node's instances in the catalog | registrations in Consul |
//! | DNS server ([`dns`]) | queries, the catalog | responses; a standby process that responds while no agent runs |
//! | ingress, on an ingress node | the catalog, certificates | Caddy's configuration; problems, in the node |
//! | upstream listener ([`connect`]), one per upstream | connections from an allocation | tunnels to an instance |
//!
//! `floe-catalog` makes the decisions. Nothing here starts or stops a task.
#![forbid(unsafe_code)]

mod catalog;
pub mod connect;
pub mod dns;
mod ingress;
mod journal;
mod services;
mod settings;

pub use services::{Background, Services};
pub use settings::{DnsSettings, IngressSettings, Settings};
