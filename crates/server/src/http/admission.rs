//! Gathers the inputs of `floe-admission` for a request, and turns its rejections into responses.

use super::{Ctx, reply::Failure, volumes};
use axum::http::StatusCode;
use floe_admission::{Cluster, Operation, Rejection, Request, VariableAccess};
use floe_model::{Job, Variable, acl::Capability, ids::DEFAULT_NAMESPACE, variable};
use floe_state::State;

impl crate::core::Server {
    /// The names of a variable's items; `None` if this server cannot decrypt it.
    pub(crate) fn variable_keys(&self, row: &Variable) -> Option<std::collections::BTreeSet<String>> {
        let plaintext = self.root_keys().get(&row.items.key)?.decrypt(&row.key.context(), &row.items).ok()?;
        Some(variable::unpack(&plaintext)?.into_keys().collect())
    }
}

impl Ctx {
    /// Admits an operation against `state`. Returns warnings.
    pub(super) fn admit(
        &self,
        operation: Operation,
        job: Option<&mut Job>,
        unknown_fields: &[String],
        state: &State,
    ) -> Result<Vec<String>, Failure> {
        // Only a caller who can run the job could also learn its variables' keys from a task.
        let sees_keys = operation != Operation::Plan || job.as_deref().is_some_and(|job| self.may_submit(job));
        let admitted = self.with_cluster(state, sees_keys, |cluster| {
            floe_admission::admit(Request { operation, job, unknown_fields, cluster: Some(cluster) })
        })?;
        admitted.map_err(|rejection| match rejection {
            Rejection::Closed => Failure::text(StatusCode::FORBIDDEN, rejection.to_string()),
            _ => Failure::bad(rejection),
        })
    }

    /// Validates a job. Warnings that reveal the cluster's nodes and services are only for callers who could submit it.
    pub(super) fn validate_job(&self, job: &mut Job, unknown_fields: &[String]) -> Result<Result<Vec<String>, Rejection>, Failure> {
        let state = self.server()?.view();
        if job.namespace.is_empty() {
            let requested = Some(self.query.namespace()).filter(|name| state.namespace(name).is_some());
            job.namespace = requested.unwrap_or_else(|| DEFAULT_NAMESPACE.into());
        }
        let may_submit = self.may_submit(job);
        self.with_cluster(&state, may_submit, |cluster| floe_admission::validate_with(job, unknown_fields, may_submit.then_some(cluster)))
    }

    fn may_submit(&self, job: &Job) -> bool {
        self.check_capability(&job.namespace, Capability::SubmitJob).is_ok()
    }

    fn with_cluster<T>(&self, state: &State, sees_keys: bool, run: impl FnOnce(&Cluster<'_>) -> T) -> Result<T, Failure> {
        let server = self.server()?;
        // A variable that cannot be decrypted is left to the node, which reports the reason.
        let keys = |row: &Variable| server.variable_keys(row);
        let cluster = Cluster {
            state,
            now: server.now(),
            region: &server.config().region,
            issuer: &server.config().issuer,
            keyring_problem: server.keks().is_none().then_some(crate::core::keyring::NO_KEK),
            is_management: self.agent.access.is_enabled() && self.principal.is_operator(),
            has_backup_repository: server.backups().repository().is_some(),
            variables: VariableAccess {
                has_acls: self.agent.access.is_enabled(),
                keys: if sees_keys { Some(&keys) } else { None },
                app: self.app.as_deref(),
            },
            ingress_warnings: &|| server.ingress_warnings(state),
            server_api: &|| crate::core::agent_services::server_api(server),
        };
        Ok(run(&cluster))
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
