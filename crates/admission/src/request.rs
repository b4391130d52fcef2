//! The input and the errors of admission.

use floe_model::{Job, JobKey, Namespace, Timestamp, Variable, identity::Issuer, ids::DEFAULT_NAMESPACE};
use floe_state::State;
use std::collections::BTreeSet;

/// Maximum number of warnings that one stage adds about the groups and tasks of a job.
pub(crate) const MAX_WARNINGS: usize = 100;

/// The job operation to admit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Storing a submitted job.
    Register,
    /// A dry run of registration.
    Plan,
    /// Checking a job. A cluster is optional, and only adds warnings.
    Validate,
    /// Storing an earlier version again.
    Revert,
    /// Launching a child of a parameterized or periodic job.
    Dispatch,
    /// Changing a group's count.
    Scale,
}

/// One operation to admit.
pub struct Request<'a> {
    /// The operation, which selects the pipeline stages.
    pub operation: Operation,
    /// The job, whose defaults are filled in place. `None` for dispatch and scale, which store no job specification.
    pub job: Option<&'a mut Job>,
    /// The paths of the request's unknown fields.
    pub unknown_fields: &'a [String],
    /// The cluster context; optional for validation.
    pub cluster: Option<&'a Cluster<'a>>,
}

/// The inputs that admission needs from the cluster and from the server that received the request.
pub struct Cluster<'a> {
    /// The cluster state. Must come from a linearizable read if [`crate::needs_current_state`] returns true for the job.
    pub state: &'a State,
    /// The server's clock.
    pub now: Timestamp,
    /// The cluster's region.
    pub region: &'a str,
    /// Workload identity settings.
    pub issuer: &'a Issuer,
    /// Why the server cannot create a root key, if it cannot.
    pub keyring_problem: Option<&'a str>,
    /// Whether the request has a management token, which is exempt from `RejectJobRegistration`.
    pub is_management: bool,
    /// Whether the server has a backup repository.
    pub has_backup_repository: bool,
    /// Access to the variables that tasks read.
    pub variables: VariableAccess<'a>,
    /// Returns warnings about ingress nodes. Called only for jobs with host names.
    pub ingress_warnings: &'a dyn Fn() -> Vec<String>,
    /// Returns where this server's HTTP API listens.
    pub server_api: &'a dyn Fn() -> ServerApi,
}

/// Where a server's HTTP API listens. The state does not record this, so admission assumes that all servers are alike.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServerApi {
    /// The API's port.
    pub port: u16,
    /// Whether it listens on the server's address, besides loopback.
    pub is_remote: bool,
    /// Whether it accepts plain HTTP from other machines. Clients are assumed to do the same.
    pub is_plaintext: bool,
    /// Whether the service `nomad` lists a loopback address, as on a single machine.
    pub is_listed_on_loopback: bool,
}

/// Lists a variable's keys; `None` if the server cannot decrypt it.
type KeyLister<'a> = &'a dyn Fn(&Variable) -> Option<BTreeSet<String>>;

/// What admission can know about variables.
#[derive(Clone, Copy, Default)]
pub struct VariableAccess<'a> {
    /// Whether ACLs limit what tasks read.
    pub has_acls: bool,
    /// `None` if the caller may not learn which variables and keys exist.
    pub keys: Option<KeyLister<'a>>,
    /// The app that a release is about to put the job into.
    pub app: Option<&'a str>,
}

impl<'a> Cluster<'a> {
    /// Returns the currently stored version of the job.
    pub(crate) fn stored(&self, job: &Job) -> Option<&'a Job> {
        self.state.job(&key_of(job)).map(|stored| &**stored)
    }
}

/// Why an operation was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The job is invalid on any cluster. Holds every problem found.
    #[error("{} problem{} in the job:\n{}", .0.len(), if .0.len() == 1 { "" } else { "s" }, bullet_list(.0))]
    Invalid(Vec<String>),
    /// This cluster cannot accept the job.
    #[error("{0}")]
    Refused(String),
    /// The scheduler configuration rejects job registration, dispatch and scaling.
    #[error("the scheduler configuration rejects job registration, dispatch and scaling: see floe operator scheduler get-config")]
    Closed,
}

impl From<String> for Rejection {
    fn from(message: String) -> Self {
        Rejection::Refused(message)
    }
}

fn bullet_list(lines: &[String]) -> String {
    lines.iter().map(|l| format!("  * {l}")).collect::<Vec<_>>().join("\n")
}

/// The key of a job that may not be canonical yet.
pub(crate) fn key_of(job: &Job) -> JobKey {
    let namespace = if job.namespace.is_empty() { Namespace::new(DEFAULT_NAMESPACE) } else { job.namespace.clone() };
    JobKey { namespace, id: job.id.clone() }
}
