//! An agent's scheduler workers, autopilot settings and log.

use floe_model::{acl::TextDuration, wire};

wire! {
    /// The size of a server's worker pool, and the job types that it schedules.
    pub struct WorkerConfig {
        "server_id" server_id: String,
        "num_schedulers" count: i64,
        "enabled_schedulers" schedulers: Vec<String>,
    }

    /// A server's scheduler workers.
    pub struct Workers {
        "server_id" server_id: String,
        "schedulers" workers: Vec<Worker>,
    }

    /// One scheduler worker.
    pub struct Worker {
        "id" id: String,
        "enabled_schedulers" schedulers: Vec<String>,
        "started" started: String,
        "status" status: String,
        "workload_status" workload_status: String,
    }

    /// A server's autopilot settings.
    pub struct AutopilotConfig {
        "CleanupDeadServers" cleanup_dead_servers: bool,
        "LastContactThreshold" last_contact_threshold: TextDuration,
        "MaxTrailingLogs" max_trailing_logs: u64,
        "MinQuorum" min_quorum: u64,
        "ServerStabilizationTime" server_stabilization_time: TextDuration,
        "DeadServerTimeout" dead_server_timeout: TextDuration,
    }

    /// A chunk of an agent's log. A frame without data is a heartbeat.
    pub struct MonitorFrame {
        /// In base64.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Data" data: String,
    }
}
