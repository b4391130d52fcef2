//! Refuses the jobs that a stage with production's data would not serve or launch.

use floe_model::{Job, service::routes::services, stage::filled};
use floe_state::State;

/// Ingress and the scheduler hold back a version from before the stage was filled. A rollback to it must not report success.
pub(crate) fn check(job: &Job, state: &State) -> Result<(), String> {
    if job.stop || !state.is_filled_stage(&job.namespace) {
        return Ok(());
    }
    let mut routed = services(job).filter(|service| service.all_hostnames().next().is_some());
    let lack = if routed.any(|service| service.ingress.as_deref().is_none_or(filled::is_open)) {
        "has a site without a password"
    } else if job.periodic.as_ref().is_some_and(|periodic| periodic.enabled != Some(false)) && !filled::may_launch(job) {
        "is a periodic job that is not suspended"
    } else {
        return Ok(());
    };
    Err(format!("the stage has production's data, and this version {lack}: deploy its file with -stage, which adds the stage's guards"))
}
