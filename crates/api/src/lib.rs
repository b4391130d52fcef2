//! The HTTP API: its routes, request and response types, and a client.
//!
//! | module | contents |
//! |---|---|
//! | [`route`] | [`route::Route`]: every supported action, parsed from the method and the escaped path |
//! | [`filter`] | parsing and evaluation of list filters |
//! | [`reason`] | machine-readable reasons for failed requests |
//! | [`query`] | query parameters shared by all routes |
//! | [`types`] | requests and responses, with Nomad's JSON names |
//! | [`node`] | the interface between the HTTP layer and the in-process node |
//! | [`rpc`] | RPC messages between nodes and servers |
//! | [`client`] | a typed client for the CLI and tests |
//!
//! # Code that keeps compiling
//!
//! A release never removes or changes a public item, but it may add fields and variants, here and in floe-model. So start a struct from
//! its default, end a struct pattern with `..`, and give a `match` a wildcard arm. Types added after 0.4.0 are `non_exhaustive`, so the
//! compiler enforces that for them.
//!
//! ```
//! use floe_api::{ApiError, packages::MissingPackagesRequest};
//!
//! let mut request = MissingPackagesRequest::default();
//! request.jobs.push(floe_model::Job::default());
//!
//! fn status(error: &ApiError) -> Option<u16> {
//!     match error {
//!         ApiError::Refused { status, .. } => Some(*status),
//!         _ => None,
//!     }
//! }
//! ```
#![forbid(unsafe_code)]

pub mod apps;
pub mod client;
pub mod console;
pub mod events;
pub mod filter;
pub mod history;
pub mod nixos;
pub mod node;
pub mod packages;
pub mod problems;
pub mod query;
pub mod reason;
pub mod recovery;
pub mod regions;
pub mod releases;
pub mod route;
pub mod rpc;
pub mod search;
pub mod snapshot_status;
pub mod statuses;
pub mod types;
pub mod upgrade;
pub mod uploads;
pub mod variable_keys;

pub use client::{ApiClient, ApiError, Rows};
pub use filter::{Filter, FilterError};
pub use node::NodeApi;
pub use query::Query;
pub use reason::{REASON_HEADER, Reason};
pub use route::{FileAction, Method, Route, RouteError};

use std::path::{Path, PathBuf};

/// The port of the HTTP API.
pub const HTTP_PORT: u16 = 4646;
/// The port of the RPC protocol.
pub const RPC_PORT: u16 = 4647;

/// Path of the operator token of the local agent whose HTTP API listens on `port`. The token authenticates root; only root and the agent
/// can read it.
pub fn operator_token_file(port: u16) -> PathBuf {
    Path::new("/run/floe/tokens").join(port.to_string())
}

/// Node attribute with the agent's RPC address, as `host:port`.
pub const RPC_ADDRESS_ATTRIBUTE: &str = floe_model::node::RPC_ADDRESS_ATTRIBUTE;
/// Node attribute set when a client's configured name differs from the name it joined with.
pub const REQUESTED_NAME_ATTRIBUTE: &str = "unique.floe.requested_name";
/// The member tag with a server's warnings about ingress nodes. Each line is a problem and its fix, separated by `; `.
pub const INGRESS_WARNINGS_TAG: &str = "ingress_warnings";
/// The member tag with a server's clock, in nanoseconds since 1970.
pub const CLOCK_TAG: &str = "clock";
/// The member tag with the time of the last scheduled snapshot, in nanoseconds since 1970. With several snapshot destinations, it is the
/// time for the one that is furthest behind. The value is 0 if there is no snapshot or the server is not the leader; the tag is absent if
/// the server schedules no snapshots.
pub const SNAPSHOT_TAG: &str = "last_snapshot";

/// Maximum request body size in bytes.
pub const MAX_BODY_BYTES: usize = 1 << 20;
/// Maximum size in bytes of a request body that contains a job.
pub const MAX_JOB_BODY_BYTES: usize = 4 << 20;
/// Maximum size in bytes of a request body that contains a snapshot.
pub const MAX_SNAPSHOT_BODY_BYTES: usize = 512 << 20;
/// Maximum RPC frame size in bytes.
pub const MAX_RPC_FRAME_BYTES: usize = 8 << 20;

/// The state index that the response reflects.
pub const INDEX_HEADER: &str = "x-nomad-index";
/// Whether the cluster has a leader.
pub const KNOWN_LEADER_HEADER: &str = "x-nomad-knownleader";
/// Milliseconds since this server's last contact with the leader.
pub const LAST_CONTACT_HEADER: &str = "x-nomad-lastcontact";
/// The SHA-256 of a snapshot as transferred: `sha-256=` followed by the base64 digest.
pub const DIGEST_HEADER: &str = "digest";
/// The caller's ACL token.
pub const TOKEN_HEADER: &str = "x-nomad-token";
/// Pagination token for the next page.
pub const NEXT_TOKEN_HEADER: &str = "x-nomad-nexttoken";
