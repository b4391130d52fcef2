//! The route table: one file per section, and one [`Endpoint`] type per route.
//!
//! ```text
//! /// Summary.
//! Name(parameters): Method "path", Permission, ServedBy,
//!     Request => Response, [options], handler(arguments).await;
//! ```
//!
//! See [`Permission`](super::Permission), [`ServedBy`](super::ServedBy) and [`Options`](super::Options). The handler is a function under
//! floe-server's `http` module, and receives the request context before its arguments.

use super::{Endpoint, FileAction, RouteSpec, spec::Constructor};

#[macro_use]
mod jobs;
#[macro_use]
mod job_versions;
#[macro_use]
mod apps;
#[macro_use]
mod releases;
#[macro_use]
mod consoles;
#[macro_use]
mod scaling;
#[macro_use]
mod allocs;
#[macro_use]
mod files;
#[macro_use]
mod evals;
#[macro_use]
mod events;
#[macro_use]
mod problems;
#[macro_use]
mod deployments;
#[macro_use]
mod nodes;
#[macro_use]
mod services;
#[macro_use]
mod consul;
#[macro_use]
mod variables;
#[macro_use]
mod volumes;
#[macro_use]
mod volume_backups;
#[macro_use]
mod uploads;
#[macro_use]
mod csi;
#[macro_use]
mod children;
#[macro_use]
mod tenancy;
#[macro_use]
mod acl;
#[macro_use]
mod auth;
#[macro_use]
mod identity;
#[macro_use]
mod agent;
#[macro_use]
mod raft;
#[macro_use]
mod region_links;
#[macro_use]
mod operator;

// In the order of the API reference.
collect! {[
    jobs
    job_versions
    scaling
    apps
    releases
    consoles
    allocs
    files
    evals
    deployments
    nodes
    services
    consul
    events
    problems
    variables
    volumes
    volume_backups
    csi
    uploads
    children
    tenancy
    acl
    auth
    identity
    agent
    raft
    region_links
    operator
] []}
