//! A client node: it registers with the servers, runs the allocations that they assign, and reports their status.
//!
//! | background task | input | output |
//! |---|---|---|
//! | heartbeat loop (`floe_node::link`) | heartbeat leases, node updates | registrations, heartbeats |
//! | allocation watcher (`floe_node::link`) | the stream of desired allocations | updates for the allocation table |
//! | allocation table ([`alloc_table`]) | desired allocations, finished runners | runners started, updated, stopped and purged |
//! | runner ([`runner`]), one per allocation | its allocation, task exits, timers | calls to the [`steps`], processes, statuses |
//! | reporter (`floe_node::report`) | statuses | reports, retried until a server accepts them |
//! | device monitor ([`devices`]) | CDI directories, every ten seconds | node updates |
//! | driver monitor ([`drivers`]) | the host's executables and external drivers, every ten seconds | node updates |
//! | network monitor ([`networking`]) | nftables and the bridge, every two seconds; addresses | network repairs, node updates |
//! | disk monitors ([`disk_monitor`]) | free space, the allocations' usage | directories removed, allocations stopped, node health |
//! | sweeper ([`gc`]) | finished allocations, every second | small records in their place; directories over the limit removed |
//! | status resender ([`gc`]) | registrations, recoveries of the servers | the stored statuses of archived allocations, as reports |
//! | recorder ([`history`]) | cgroups, the host and request counts, every ten seconds | the usage history; node updates |
//! | image collector ([`node`]) | a timer | unused images removed |
//! | log forwarder (`floe-forward`), one per configured destination | the tasks' log files | log lines, sent to the destination |
//! | probe ([`runner`]), one per service check | the service's responses | check results, for the runner |
//! | template watcher ([`steps`]), one per running task | the data that its templates read | files; restarts and signals, for the runner |
//! | token renewer ([`task`]), one per task with tokens | timers; the Vault requests of its templates | token files, Vault responses |
//! | task API listener ([`task_api`]), one per running task | connections to its socket | connections, passed to the agent's HTTP API |
//! | `client-state` thread ([`db`]) | changes to the local database | one transaction per batch of changes |
//!
//! The client also starts the background tasks of `floe-services`, `floe-storage` and `floe-inputs`. An agent that exits or is killed
//! leaves its allocations' tasks running; the next agent finds them through the database and the records of their shims (per-task
//! supervisor processes). This crate does not depend on Raft or the scheduler.
#![forbid(unsafe_code)]

mod alloc_table;
mod archive_store;
mod closures;
mod cni;
mod components;
mod config;
mod container_policy;
mod cores;
mod db;
mod devices;
mod disk_monitor;
mod drivers;
mod events;
mod exec;
mod fingerprint;
mod forward;
mod fs;
mod gc;
mod history;
mod host;
mod host_networks;
mod interfaces;
mod log_files;
mod logs;
mod metadata;
mod metrics;
mod networking;
mod node;
mod packages;
mod place;
mod reconcile;
pub mod recovery;
mod redactor;
mod registry;
mod revocation;
mod rolling;
mod runner;
mod secrets;
mod steps;
#[cfg(test)]
#[path = "../../runtime/tests/it/support/swap.rs"]
mod swap;
mod task;
mod task_api;
mod usage;
mod volume_commands;
mod writers;

pub use archive_store::{ArchiveSettings, ArchiveStore};
pub use cni::config::CniSettings;
pub use config::{ArtifactSettings, ClientConfig, ImageSettings, ReloadableConfig, Reserve, ResourceOverrides};
pub use container_policy::ContainerPolicy;
pub use devices::DEFAULT_CDI_DIRS;
pub use drivers::filter::DriverFilter;
pub use floe_artifacts::Limits as ArtifactLimits;
pub use floe_catalog::caddy::Settings as ProxySettings;
pub use floe_forward::{
    Config as LogForwarder, Credentials as LogCredentials, Http as LogServer, MAX_LINE_BYTES, RESERVED_LABELS, Sink as LogSink,
};
pub use floe_images::DockerAuth;
pub use floe_images::{Credentials, RegistrySettings, Retention, Settings as PullSettings};
pub use floe_inputs::{
    settings::{JOB_PLACEHOLDER, NAMESPACE_PLACEHOLDER, StoreSettings},
    values::stores::address as store_address,
    vault::VaultLogin,
};
pub use floe_services::{
    DnsSettings, IngressSettings,
    dns::{STANDBY_COMMAND as DNS_STANDBY_COMMAND, standby_main as dns_standby_main},
};
pub use floe_storage::volumes::HostVolume;
pub use floe_template::Store;
pub use host_networks::{HostInterface, HostNetwork, HostNetworks};
pub use interfaces::default_interface;
pub use node::{Client, StartError};
pub use recovery::kill_leftovers;
pub use task_api::TaskConnection;
