//! Writes an allocation as an [`AllocationListStub`](floe_api::types::AllocationListStub), without copying it into one.

use floe_model::{Allocation, StringMap};
use serde::{Serialize, Serializer, ser::SerializeStruct};
use std::sync::Arc;

pub(super) struct AllocStub {
    pub(super) alloc: Arc<Allocation>,
    pub(super) has_resources: bool,
    pub(super) has_task_states: bool,
}

impl Serialize for AllocStub {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let alloc = &*self.alloc;
        let len = 28 + usize::from(self.has_resources) + usize::from(!alloc.checks.is_empty());
        let mut stub = serializer.serialize_struct("AllocationListStub", len)?;
        macro_rules! fields {
            ($($name:literal $field:ident)*) => { $(stub.serialize_field($name, &alloc.$field)?;)* };
        }
        fields!("ID" id "EvalID" eval_id "Name" name "Namespace" namespace "NodeID" node_id "NodeName" node_name "JobID" job_id);
        stub.serialize_field("JobType", &alloc.job.as_ref().map(|job| job.job_type).unwrap_or_default())?;
        stub.serialize_field("JobVersion", &alloc.job_version())?;
        fields!("TaskGroup" task_group);
        if self.has_resources {
            fields!("AllocatedResources" allocated_resources);
        }
        fields!("DesiredStatus" desired_status "DesiredDescription" desired_description "DesiredTransition" desired_transition);
        fields!("ClientStatus" client_status "ClientDescription" client_description);
        if self.has_task_states {
            fields!("TaskStates" task_states);
        } else {
            stub.serialize_field("TaskStates", &StringMap::new())?;
        }
        if !alloc.checks.is_empty() {
            fields!("Checks" checks);
        }
        fields!("DeploymentID" deployment_id "DeploymentStatus" deployment_status "FollowupEvalID" followup_eval_id);
        fields!("NextAllocation" next_allocation "PreviousAllocation" previous_allocation "RescheduleTracker" reschedule_tracker);
        fields!("PreemptedAllocations" preempted_allocations "PreemptedByAllocation" preempted_by_allocation);
        fields!("CreateIndex" create_index "ModifyIndex" modify_index "CreateTime" create_time "ModifyTime" modify_time);
        stub.end()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_api::types::AllocationListStub;
    use serde_json::{json, to_string};

    #[test]
    fn output_equals_that_of_the_api_type() {
        let mut alloc: Allocation = serde_json::from_value(json!({
            "ID": "a", "EvalID": "b", "Name": "c", "Namespace": "d", "NodeID": "e", "NodeName": "f", "JobID": "g", "TaskGroup": "h",
            "Job": {"Type": "batch", "Version": 1}, "DesiredStatus": "stop", "DesiredDescription": "i", "ClientStatus": "lost",
            "ClientDescription": "j", "TaskStates": {"k": {"Restarts": 2}}, "DeploymentID": "l", "DeploymentStatus": {}, "FollowupEvalID": "m",
            "NextAllocation": "n", "PreviousAllocation": "o", "RescheduleTracker": {}, "PreemptedAllocations": ["p"],
            "PreemptedByAllocation": "q", "CreateIndex": 3, "ModifyIndex": 4, "CreateTime": 5, "ModifyTime": 6,
        }))
        .unwrap();
        let stub = |alloc: &Allocation, has_resources, has_task_states| {
            to_string(&AllocStub { alloc: Arc::new(alloc.clone()), has_resources, has_task_states }).unwrap()
        };
        assert_eq!(stub(&alloc, false, true), to_string(&AllocationListStub::from(&alloc)).unwrap());
        alloc.checks.insert(Default::default(), Default::default());
        let expected = AllocationListStub { allocated_resources: Some(Default::default()), task_states: [].into(), ..(&alloc).into() };
        assert_eq!(stub(&alloc, true, false), to_string(&expected).unwrap());
    }
}
