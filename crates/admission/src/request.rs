//! The input and the errors of admission.

use floe_model::{Job, JobKey, Namespace, Timestamp, identity::Issuer, ids::DEFAULT_NAMESPACE};
use floe_state::State;

/// What is being done with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Storing a submitted job.
    Register,
    /// A dry run of that.
    Plan,
    /// Checking a job without a cluster.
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
    /// It selects the stages.
    pub operation: Operation,
    /// The job, which admission completes in place. `None` for dispatch and scale, which store no specification.
    pub job: Option<&'a mut Job>,
    /// The paths of the request's unknown fields.
    pub unknown_fields: &'a [String],
    /// `None` for validation.
    pub cluster: Option<&'a Cluster<'a>>,
}

/// What admission reads of the cluster and of the server that received the request.
pub struct Cluster<'a> {
    /// It must be linearizable if [`crate::needs_current_state`] says so.
    pub state: &'a State,
    /// The server's clock.
    pub now: Timestamp,
    /// The cluster's region.
    pub region: &'a str,
    /// The settings of workload identities.
    pub issuer: &'a Issuer,
    /// Why the server cannot create a root key, if it cannot.
    pub keyring_problem: Option<&'a str>,
    /// Whether the request has a management token, which `RejectJobRegistration` does not apply to.
    pub is_management: bool,
    /// Describes the problems of ingress nodes. It is called only for jobs with host names.
    pub ingress_warnings: &'a dyn Fn() -> Vec<String>,
}

impl<'a> Cluster<'a> {
    /// The current version of the job.
    pub(crate) fn stored(&self, job: &Job) -> Option<&'a Job> {
        self.state.job(&key_of(job)).map(|stored| &**stored)
    }
}

/// Why an operation was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The job is invalid on any cluster. It lists every problem.
    #[error("{} problem{} in the job:\n{}", .0.len(), if .0.len() == 1 { "" } else { "s" }, list(.0))]
    Invalid(Vec<String>),
    /// This cluster cannot take the job.
    #[error("{0}")]
    Refused(String),
    /// The cluster takes no new work.
    #[error("the scheduler configuration rejects job registration, dispatch and scaling: see floe operator scheduler get-config")]
    Closed,
}

impl From<String> for Rejection {
    fn from(message: String) -> Self {
        Rejection::Refused(message)
    }
}

fn list(lines: &[String]) -> String {
    lines.iter().map(|l| format!("  * {l}")).collect::<Vec<_>>().join("\n")
}

/// The key of a job that may not be canonical yet.
pub(crate) fn key_of(job: &Job) -> JobKey {
    let namespace = if job.namespace.is_empty() { Namespace::new(DEFAULT_NAMESPACE) } else { job.namespace.clone() };
    JobKey { namespace, id: job.id.clone() }
}
