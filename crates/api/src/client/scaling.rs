//! Task group scaling.

use super::{ApiClient, ApiError, escape};
use crate::types::{JobRegisterResponse, JobScaleRequest, JobScaleStatus, ScalingPolicyListStub};
use floe_model::job::ScalingPolicy;

impl ApiClient {
    /// Changes a task group's count.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn scale_job(&self, id: &str, request: &JobScaleRequest) -> Result<JobRegisterResponse, ApiError> {
        Ok(self.put_idempotent(&format!("/v1/job/{}/scale", escape(id)), request).await?.value)
    }

    /// Reads the counts and scaling events of a job's task groups.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_scaling(&self, id: &str) -> Result<JobScaleStatus, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/scale", escape(id)), &[]).await?.value)
    }

    /// Lists scaling policies by ID prefix, optionally for one job.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn scaling_policies(&self, prefix: &str, job: Option<&str>) -> Result<Vec<ScalingPolicyListStub>, ApiError> {
        let query = [("prefix", prefix.to_owned()), ("job", job.unwrap_or_default().to_owned())];
        Ok(self.get("/v1/scaling/policies", &query).await?.value)
    }

    /// Reads a scaling policy.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn scaling_policy(&self, id: &str) -> Result<ScalingPolicy, ApiError> {
        Ok(self.get(&format!("/v1/scaling/policy/{}", escape(id)), &[]).await?.value)
    }
}
