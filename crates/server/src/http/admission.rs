//! Gathers the inputs of `floe-admission` for a request, and turns its rejections into responses.

use super::{Ctx, reply::Failure, volumes};
use axum::http::StatusCode;
use floe_admission::{Cluster, Operation, Rejection, Request};
use floe_model::Job;
use floe_state::State;

impl Ctx {
    /// Admits an operation against `state`. Returns warnings.
    pub(super) fn admit(
        &self,
        operation: Operation,
        job: Option<&mut Job>,
        unknown_fields: &[String],
        state: &State,
    ) -> Result<Vec<String>, Failure> {
        let server = self.server()?;
        let cluster = Cluster {
            state,
            now: server.now(),
            region: &server.config().region,
            issuer: &server.config().issuer,
            keyring_problem: server.keks().is_none().then_some(crate::keyring::NO_KEK),
            is_management: self.agent.access.is_enabled() && self.principal.is_operator(),
            has_backup_repository: server.backups().repository().is_some(),
            ingress_warnings: &|| server.ingress_warnings(state),
        };
        floe_admission::admit(Request { operation, job, unknown_fields, cluster: Some(&cluster) }).map_err(|rejection| match rejection {
            Rejection::Closed => Failure::text(StatusCode::FORBIDDEN, rejection.to_string()),
            _ => Failure::bad(rejection),
        })
    }

    /// Admits a submitted job. Also dry-runs the scheduler, to warn about data that the job would leave behind.
    pub(super) async fn admit_submitted(
        &self,
        operation: Operation,
        job: &mut Job,
        unknown_fields: &[String],
    ) -> Result<Vec<String>, Failure> {
        let state = if floe_admission::needs_current_state(job) { self.current_state().await? } else { self.server()?.view() };
        let mut warnings = Vec::from_iter(self.override_job_region(job));
        warnings.extend(self.admit(operation, Some(job), unknown_fields, &state)?);
        warnings.extend(volumes::data_left_behind(self, job).await?);
        warnings.extend(volumes::second_writers(self, job).await?);
        Ok(warnings)
    }
}
