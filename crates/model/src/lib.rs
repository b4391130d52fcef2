//! The cluster's data model: jobs, nodes, allocations, evaluations, services.
//!
//! Each type is both the wire format of Nomad's API (same JSON names) and the form that floe stores in its state.
//! This crate makes no placement decisions and never reads a clock, a file or the network.
//!
//! | module | contents |
//! |---|---|
//! | [`ids`] | newtypes for identifiers |
//! | [`time`] | [`time::Nanos`] (a duration) and [`time::Timestamp`] (a point in time), in their wire formats |
//! | [`wire`] | decoding of untrusted JSON: case-insensitive keys, paths in errors, unknown keys reported |
//! | [`job`], [`group`], [`task`], [`network`], [`resources`], [`service`], [`consul`], [`volume`] | the job model |
//! | [`node`], [`alloc`], [`eval`], [`deployment`] | the runtime objects that schedule and run jobs |
//! | [`network_policy`] | who may connect to an allocation |
//! | [`host_volume`] | dynamic host volumes and sticky volume claims |
//! | [`backup_policy`], [`volume_operation`] | backups, restores and moves of volumes |
//! | [`volume_mark`] | the identity of a volume's data |
//! | [`csi`] | CSI volumes, their attachments, and plugins |
//! | [`keyring`] | stored root keys, and the data that they encrypt |
//! | [`variable`] | variables, encrypted with root keys |
//! | [`acl`] | policies, tokens and permissions |
//! | [`artifact`] | artifact sources |
//! | [`disconnect`] | what happens to an allocation whose node is unreachable |
//! | [`upload`] | pushed images and Nix closures |
//! | [`canonical`] | fills in the defaults |
//! | [`validate`] | the limits of a job |
//! | [`support`] | rejects job features that floe does not support yet, by name |
//! | [`change`] | which updates need a new allocation |
//! | [`diff`] | the types of a job diff |
//! | [`scaling`] | autoscaling policies and scaling events |
//! | [`release`] | the deploys and rollbacks of an app's jobs |
//! | [`declared`] | jobs managed by a directory of job files, and the steps that reconcile a cluster with it |
#![forbid(unsafe_code)]

#[macro_use]
mod macros;
pub mod failover;
pub mod managed_database;
pub mod role;

pub mod acl;
pub mod alloc;
pub mod app;
pub mod artifact;
pub mod backup_policy;
pub mod bind_mount;
pub mod canonical;
pub mod change;
pub mod child_job;
mod compact_str;
pub mod condition;
pub mod console;
pub mod consul;
pub mod container;
pub mod container_network;
pub mod crash_loop;
pub mod csi;
pub mod data_directory;
pub mod data_step;
pub mod data_volume;
pub mod declared;
pub mod dependency;
pub mod deployment;
pub mod device;
pub mod diff;
pub mod disconnect;
pub mod endpoint;
pub mod eval;
#[doc(hidden)]
pub mod fields;
pub mod group;
pub mod health;
pub mod history;
pub mod host_network;
pub mod host_volume;
pub mod identity;
pub mod ids;
pub mod image_files;
pub mod job;
pub mod keyring;
pub mod msgpack;
pub mod multiregion;
pub mod network;
pub mod network_policy;
pub mod node;
pub mod node_features;
mod packed;
pub mod phrase;
pub mod problem;
pub mod release;
#[doc(hidden)]
pub mod report;
pub mod resources;
pub mod rollout;
pub mod scaling;
pub mod scheduler_config;
pub mod scratch;
pub mod secret;
pub mod service;
pub mod service_name;
pub mod single_writer;
pub mod sockaddr;
pub mod stage;
pub mod support;
pub mod survival;
pub mod task;
pub mod task_path;
pub mod tenancy;
mod text;
pub mod time;
pub mod traffic;
pub mod upload;
pub mod validate;
pub mod variable;
pub mod volume;
pub mod volume_backup;
pub mod volume_mark;
pub mod volume_operation;
pub mod wire;

#[doc(hidden)]
/// The cluster version from which every written volume is backed up, and a backup may choose a preset by itself.
pub const DATA_SAFETY_SINCE: u32 = 18;
/// The cluster version from which nodes refuse the connections that the [`network_policy`] forbids. Before it, they only report them.
pub const CLOSED_APPS_SINCE: u32 = 18;
/// The cluster version from which archives report their holes and writers, a restore compares an archive with a dump, and standbys can end
/// the session of a silent primary.
pub const RECOVERY_SINCE: u32 = 18;

pub use acl::pattern::matches_glob;
pub use alloc::{AllocClientStatus, AllocDesiredStatus, Allocation, TaskEvent, TaskState};
pub use deployment::Deployment;
pub use eval::{EvalStatus, EvalTrigger, Evaluation};
pub use group::TaskGroup;
pub use host_volume::HostVolume;
pub use ids::{AllocId, DeploymentId, EvalId, JobId, JobKey, Namespace, NodeId, VolumeId};
pub use job::{Job, JobStatus, JobType};
pub use keyring::{KeyId, Sealed, Wrapped};
pub use node::{Node, NodeStatus};
pub use packed::{Packable, Packed};
pub use service::ServiceRegistration;
pub use task::Task;
pub use time::{Nanos, Timestamp};
pub use variable::{Variable, VariableKey};

/// Free-form values, as in a driver's `config` block.
pub type Value = serde_json::Value;
/// A sorted string map, so that equal values encode to the same bytes.
pub type StringMap = std::collections::BTreeMap<String, String>;
