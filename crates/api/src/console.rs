//! The request and response of the route that opens a console.

use floe_model::{EvalId, JobId, wire};

wire! {
    /// Selects the task. Neither name is needed if the job has one main task.
    pub struct ConsoleRequest {
        "JobID" job_id: JobId,
        "Group" group: String,
        "Task" task: String,
    }

    /// A new console.
    pub struct ConsoleResponse {
        /// The ID of the console's own job.
        "ID" id: JobId,
        "EvalID" eval_id: EvalId,
    }
}
