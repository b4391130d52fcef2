//! The client node: registers with the servers, runs the allocations assigned to it, and reports their status.
//!
//! | task | in | out |
//! |---|---|---|
//! | heartbeat loop ([`link`]) | leases, node changes | registrations, heartbeats |
//! | allocation watcher ([`link`]) | the stream of desired allocations | frames for the allocation table |
//! | allocation table ([`alloc_table`]) | desired allocations, finished runners | starts, updates, stops and purges runners |
//! | runner ([`runner`]), one per allocation | its allocation, task exits, timers | processes, networks, statuses |
//! | reporter ([`report`]) | statuses | reports, retried until a server accepts them |
//! | device monitor ([`devices`]) | the CDI directories, every ten seconds | node updates for the heartbeat loop |
//! | volume monitor ([`volumes`]) | the volume directories, every ten seconds | node updates |
//! | driver monitor ([`drivers`]) | host executables and external driver services, every ten seconds | node updates |
//! | network monitor ([`networking`]) | nftables and the bridge, every two seconds; addresses | repairs; node updates when its addresses or problems change |
//! | disk GC ([`disk_monitor`]) | disk usage, every ten seconds | removes the directories of terminal allocations |
//! | disk limit monitor ([`disk_monitor`]) | allocation directories, free disk space | stops allocations that use too much |
//! | image GC ([`node`]) | a timer | removes unused images |
//! | template data query ([`values`]) | template dependencies | one blocking query for all of them; its results |
//! | store poller ([`values`]), one per configured store | template dependencies, a timer | data from Vault or Consul |
//! | log forwarder (`floe-forward`), one per configured forwarder | task log files | log lines for its destination |
//! | catalog follower ([`catalog`]) | the servers' feed of service instances | the node's catalog, and its journal |
//! | Consul registrar ([`catalog`]), if Consul is configured | this node's instances in the catalog | registrations in Consul |
//! | DNS server ([`dns`]) | queries, the catalog | responses; a standby process that responds while no agent runs |
//! | probe ([`runner`]), one per service check | the service's responses | results, for the runner |
//! | template watcher ([`runner`]), one per running task | template data | files; restarts and signals, for the runner |
//! | renewer ([`runner`]), one per task with tokens | time; the Vault requests of its templates | token files, Vault responses |
//! | task API listener ([`task_api`]), one per running task | connections to its socket | the same, for the agent's HTTP API |
//! | CSI releaser ([`csi`]), and a prober per plugin task | terminal allocations, the servers' claims; the plugin's socket | unmounts and releases; node updates when a plugin's health changes |
//! | `client-state` thread ([`db`]) | changes to the local database | one transaction per batch of queued changes |
//!
//! Tasks keep running when the agent exits, cleanly or by `kill -9`. The next agent reattaches to them from the database and the shims'
//! records. This crate does not depend on Raft or the scheduler.
#![forbid(unsafe_code)]

mod alloc_table;
mod catalog;
mod clock;
mod config;
mod connect;
mod container_policy;
mod cores;
mod crash;
mod csi;
mod db;
mod devices;
mod disk;
mod disk_monitor;
mod dns;
mod drivers;
mod exec;
mod files;
mod fingerprint;
mod forward;
mod fs;
mod gc;
mod ingress;
mod link;
mod logs;
mod metadata;
mod metrics;
mod networking;
mod node;
mod packages;
mod paths;
mod place;
mod reconcile;
pub mod recovery;
mod report;
mod runner;
mod secrets;
mod subprocess;
#[cfg(test)]
#[path = "../../runtime/tests/it/support/swap.rs"]
mod swap;
mod task_api;
mod usage;
mod values;
mod vault;
mod volumes;

pub use config::{
    ArtifactSettings, ClientConfig, HostVolume, ImageSettings, JOB_PLACEHOLDER, NAMESPACE_PLACEHOLDER, ReloadableConfig, Reserve,
    ResourceOverrides, StoreSettings,
};
pub use devices::DEFAULT_CDI_DIRS;
pub use dns::{DnsSettings, STANDBY_COMMAND as DNS_STANDBY_COMMAND, standby_main as dns_standby_main};
pub use fingerprint::network::default_interface;
pub use floe_artifacts::Limits as ArtifactLimits;
pub use floe_catalog::caddy::Settings as ProxySettings;
pub use floe_forward::{
    Config as LogForwarder, Credentials as LogCredentials, Http as LogServer, MAX_LINE_BYTES, RESERVED_LABELS, Sink as LogSink,
};
pub use floe_images::{Credentials, RegistrySettings, Retention, Settings as PullSettings};
pub use floe_template::Store;
pub use ingress::IngressSettings;
pub use networking::{HostInterface, HostNetwork, HostNetworks};
pub use node::{Client, StartError, kill_leftovers};
pub use task_api::TaskConnection;
pub use values::stores::address as store_address;
pub use vault::VaultLogin;
pub use {container_policy::ContainerPolicy, floe_images::DockerAuth, networking::cni::CniSettings};
