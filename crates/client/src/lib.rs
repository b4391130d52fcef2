//! A node: it tells the servers what it has, runs what they want, and tells them what became of it.
//!
//! | task | in | out |
//! |---|---|---|
//! | registrar ([`link`]) | leases, the node when it changes | registrations, heartbeats |
//! | watcher ([`link`]) | the stream of desired sets | frames for the keeper |
//! | keeper ([`keeper`]) | desired sets, ended runners | runners started, told, forgotten |
//! | runner ([`runner`]), one per allocation | its allocation, its tasks' ends, time | processes, networks, statuses |
//! | reporter ([`report`]) | statuses | reports, each again until a server took it |
//! | looker ([`devices`]) | the folders of devices, every ten seconds | the node, for the registrar, when they changed |
//! | looker ([`volumes`]) | the folders of volumes, every ten seconds | the same |
//! | looker ([`drivers`]) | programs of the machine and services of the operator's, every ten seconds | the same |
//! | network monitor ([`networking`]) | nftables and the bridge, every two seconds; addresses | repairs; the node, when its addresses or problems change |
//! | room maker ([`disk_monitor`]) | how full the disk is, every ten seconds | folders of allocations that have ended, removed |
//! | disk watch ([`disk_monitor`]) | allocations' folders, what the disk has free | ends of allocations that take too much |
//! | image keeper ([`node`]) | time | images that nobody uses any more, removed |
//! | asker ([`values`]) | what templates want to read | one call for all of it, which waits; what came of it |
//! | looker ([`values`]), one for each store that is configured | what templates want of it, and time | what Vault or Consul has |
//! | forwarder (`floe-forward`), one for each that is configured | the tasks' log files | their lines, elsewhere |
//! | catalog follower ([`catalog`]) | the servers' feed of service instances | the node's catalog, and its journal |
//! | Consul registrar ([`catalog`]), if Consul is configured | this node's instances in the catalog | registrations in Consul |
//! | DNS server ([`dns`]) | queries, the catalog | responses; a standby process that responds while no agent runs |
//! | probe ([`runner`]), one per check of a service | what the service answers | results, for the runner |
//! | follower ([`runner`]), one per task that runs | what its templates read | files; restarts and signals, for the runner |
//! | renewer ([`runner`]), one per task with tokens | time; the Vault requests of its templates | token files, Vault responses |
//! | task API listener ([`task_api`]), one per task that runs | connections to its socket | the same, for the agent's HTTP API |
//! | CSI releaser ([`csi`]), and a prober per plugin task | ended allocations, the servers' claims; the plugin's socket | unmounts and releases; the node, when a plugin's health changes |
//! | `client-state` thread ([`db`]) | changes of the local database | one transaction for all that wait |
//!
//! An agent that ends (well or by kill -9) leaves its tasks running; the next one finds them by what the database and the shims remember.
//! Nothing here knows Raft or the scheduler.
#![forbid(unsafe_code)]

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
mod keeper;
mod link;
mod logs;
mod metadata;
mod metrics;
mod networking;
mod node;
mod packages;
mod paths;
mod place;
mod program;
mod reconcile;
pub mod recovery;
mod report;
mod runner;
mod secrets;
#[cfg(test)]
#[path = "../../runtime/tests/it/support/swap.rs"]
mod swap;
mod task_api;
mod usage;
mod values;
mod vault;
mod volumes;

pub use config::{
    ArtifactSettings, ClientConfig, Description, HostVolume, ImageSettings, JOB_PART, NAMESPACE_PART, Override, Reserve, StoreSettings,
};
pub use devices::DEFAULT_FOLDERS as DEFAULT_CDI_FOLDERS;
pub use dns::{DnsSettings, STANDBY_COMMAND as DNS_STANDBY_COMMAND, standby_main as dns_standby_main};
pub use fingerprint::network::default_interface;
pub use floe_artifacts::Limits as ArtifactLimits;
pub use floe_catalog::caddy::Settings as ProxySettings;
pub use floe_forward::{
    Config as LogForwarder, Credentials as LogCredentials, Http as LogServer, MAX_LINE_BYTES, RESERVED_LABELS, Sink as LogSink,
};
pub use floe_images::{Credentials, Keep, RegistrySettings, Settings as PullSettings};
pub use floe_template::Store;
pub use ingress::IngressSettings;
pub use networking::{HostInterface, HostNetwork, HostNetworks};
pub use node::{Client, StartError, end_leftovers};
pub use task_api::TaskConnection;
pub use values::stores::address as store_address;
pub use vault::VaultLogin;
pub use {container_policy::ContainerPolicy, floe_images::DockerAuth, networking::cni::CniSettings};
