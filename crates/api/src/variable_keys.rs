//! The requests and responses of the routes for single keys of a variable.

use floe_model::{EvalId, JobId, Namespace, StringMap, wire};

wire! {
    /// Changes some keys of a variable, and keeps the others.
    pub struct VariableEdit {
        "Set" set: StringMap,
        "Unset" unset: Vec<String>,
        /// Also removes keys that jobs use.
        "Force" force: bool,
    }

    /// Keys of a variable, and the jobs that read it.
    pub struct VariableKeys {
        /// All keys; after an edit, those that it changed.
        "Keys" keys: Vec<String>,
        /// Only the jobs that the caller may read.
        "Readers" readers: Vec<VariableReader>,
    }

    /// A job that reads a variable.
    pub struct VariableReader {
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        /// The keys that it names.
        "Keys" keys: Vec<String>,
        /// Whether a template reads the variable, and so applies changes by its `change_mode`.
        "Template" has_template: bool,
        /// After an edit, the evaluation that rolls the job, if any.
        "EvalID" eval_id: EvalId,
        /// After an edit, whether the job is not rolled because its last deployment failed.
        "Held" is_held: bool,
    }
}
