//! Whether nodes have the Nix packages of jobs that are not submitted yet.

use floe_model::{Job, JobId, Namespace, wire};

/// The node attribute with the directory of the Nix store. Older nodes lack it.
pub const STORE_ATTRIBUTE: &str = "driver.nix.store";

wire! {
    /// The jobs to check.
    #[non_exhaustive]
    pub struct MissingPackagesRequest {
        "Jobs" jobs: Vec<Job>,
    }

    /// A store path of a job that a node neither has nor can fetch.
    #[non_exhaustive]
    pub struct MissingPackage {
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "NodeName" node_name: String,
        "Path" path: String,
        /// Why the node could not tell, if it could not.
        "Error" error: String,
        /// Whether the job can do without this node: it does not run there, and another node has the packages.
        "Spare" is_spare: bool,
    }
}
