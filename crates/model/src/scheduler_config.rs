//! Cluster-wide scheduler settings.

use crate::JobType;

string_enum! {
    /// Whether placement prefers the fullest or the emptiest node.
    pub enum SchedulerAlgorithm { Binpack = "binpack", Spread = "spread" }
}

wire! {
    /// The scheduler's settings.
    pub struct SchedulerConfig {
        "SchedulerAlgorithm" algorithm: SchedulerAlgorithm,
        "PreemptionConfig" preemption: PreemptionConfig,
        /// Whether `memory_max` applies.
        "MemoryOversubscriptionEnabled" memory_oversubscription: bool,
        "RejectJobRegistration" reject_job_registration: bool,
        "PauseEvalBroker" pause_eval_broker: bool,
        /// How many nodes are scored for a group with a spread or an affinity; 0 selects the default limit.
        "NodeLimitForFeasibilityChecks" node_limit: usize,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// The job types that may evict allocations of lower priority.
    pub struct PreemptionConfig {
        "SystemSchedulerEnabled" system: bool,
        "SysBatchSchedulerEnabled" sysbatch: bool,
        "BatchSchedulerEnabled" batch: bool,
        "ServiceSchedulerEnabled" service: bool,
    }
}

impl PreemptionConfig {
    /// Whether jobs of this type may preempt.
    pub fn allows(&self, job_type: JobType) -> bool {
        match job_type {
            JobType::Service => self.service,
            JobType::Batch => self.batch,
            JobType::System => self.system,
            JobType::Sysbatch => self.sysbatch,
        }
    }
}
