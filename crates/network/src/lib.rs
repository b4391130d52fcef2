//! Allocation networking, programmed through netlink only: no `ip`, `nft` or CNI binaries.
//!
//! Each allocation has a named network namespace whose `eth0` is attached to a single bridge on the host. One nftables table forwards
//! published ports to allocations and masquerades their outgoing traffic. [`Network::open`] reconciles the kernel to exactly that, from any
//! state; [`Network::attach`] and [`Network::detach`] change one allocation at a cost independent of the number of allocations.
//! Another table [filters](Network::set_filter) connections. [`Network::maintain`] repairs damage done by other programs in the meantime.
//!
//! # Threads
//!
//! | thread | input | output |
//! |---|---|---|
//! | `floe-network`, which owns all state | commands on a bounded channel | replies; cleanup jobs for the next thread |
//! | `floe-net-janitor`, for background cleanup | links to delete, conntrack entries to flush | confirmation that links are deleted |
//! | `floe-netns`, short-lived, one per operation | a namespace to create or enter | its file and a socket inside it |
//!
//! None of them is an async worker. The threads run in the host network namespace: that of the process, or a configured one, which lets
//! tests run without touching the machine's network.
//!
//! # Logic and I/O
//!
//! [`config`], [`attachment`], `balance`, `pool`, `ports`, `names`, `plan`, `nft`, `rtnl`, `conntrack` and `attributes` are pure and send
//! nothing. `kernel`, `netns`, `netlink`, `route_channel` and `host` do the I/O and make no decisions.
//!
//! # Limitations
//!
//! The crate knows nothing about jobs and runs no CNI plugins; the client does. It enables `ip_forward`, which makes the host a router, and
//! modifies only its own tables: firewalls that drop forwarded packets are reported, not changed. A published port does not prevent a host
//! process from binding the same port later; packets then go to the allocation. A namespace that a process or another mount namespace still
//! holds survives, without a link, until it is released.
#![deny(unsafe_code)]

mod actor;
pub mod alloc_netns;
pub mod attachment;
mod attributes;
mod balance;
pub mod config;
mod conntrack;
mod dns;
pub mod error;
mod filter;
mod firewall;
mod handle;
mod host;
pub mod inventory;
mod ipv6;
mod janitor;
mod kernel;
pub mod local_listener;
mod maintain;
mod mtu;
mod names;
mod netlink;
mod netns;
mod nft;
mod open;
mod plan;
mod pool;
mod ports;
pub mod probe;
mod route_channel;
mod rtnl;
mod services;
pub mod sockets;
pub mod subnet;

pub use attachment::{AttachRequest, Attachment, Link, PortMap, Protocol};
pub use config::{NetworkConfig, Subnet};
pub use dns::{DNS_PORT, DnsRules};
pub use error::{AttachError, KernelError, NetworkError, OpenError, PortHolder, Unavailable};
pub use filter::{Attempt, FilterGaps};
pub use handle::Network;
pub use inventory::{Audit, Inventory};
pub use open::{OpenReport, Repaired};
pub use plan::{Broken, BrokenReason};
pub use services::{Backend, ServiceError};
