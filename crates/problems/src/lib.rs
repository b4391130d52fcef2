//! Finds what is broken in a cluster, and decides when to notify. Nothing here reads a clock or does I/O.
//!
//! ```text
//! State, Observations --find--> Findings --Tracker--> ProblemUpdate --apply--> problems, queued notifications --message--> text
//! ```
//!
//! | module | contents |
//! |---|---|
//! | [`find`] | the checks of jobs, nodes and the cluster |
//! | [`Kind`] | the kinds of problem |
//! | [`Observations`] | what the leader knows beyond the replicated state |
//! | [`Tracker`] | opens and ends problems, without flapping |
//! | [`Policy`] | groups problems into notifications, and routes them to receivers |
//! | [`message`] | the text of a notification, and the redaction of variable values |
//! | [`readiness`] | why problems might not be notified, although a test message arrives |
//! | [`runs`] | the outcomes of batch jobs |
#![forbid(unsafe_code)]

pub mod find;
mod finding;
mod incidents;
pub mod message;
mod observations;
pub mod readiness;
pub mod runs;
mod text;
mod tracker;

pub use finding::{Finding, Kind};
pub use incidents::{MAX_LISTED_PROBLEMS, Policy, Route};
pub use observations::{Disk, ExpiredClient, FloatingIpStatus, Machine, Observations, RepositoryComparison, ServerStatus, SnapshotTarget};
pub use text::one_line;
pub use tracker::{MAX_PROBLEMS, Tick, Tracker};
