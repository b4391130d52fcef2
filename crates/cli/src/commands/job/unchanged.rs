//! Explains why submitting an unchanged job does not deploy a new image that has the old tag.

use floe_api::{ApiClient, ApiError, types::JobRegisterResponse};
use floe_model::{AllocClientStatus, Job, Nanos, Task, Value, ids::DEFAULT_NAMESPACE};
use std::collections::BTreeSet;

/// One hint for each of the job's images whose content can change while its name stays the same.
pub(crate) fn image_hints(client: &ApiClient, job: &Job) -> BTreeSet<String> {
    let is_default = job.namespace.is_empty() || job.namespace.as_str() == DEFAULT_NAMESPACE;
    let target = if is_default { job.id.to_string() } else { format!("-namespace {} {}", job.namespace, job.id) };
    let hint = |task: &Task| {
        let image = task.config.get("image")?.as_str().filter(|image| !image.contains('@') && !image.contains(":/nix/store/"))?;
        // A pushed image is pinned at each submission, so a new one would have changed the job.
        if image.split_once('/').is_some_and(|(registry, _)| registry == floe_model::upload::IMAGE_REGISTRY) {
            return None;
        }
        let tag = image.rsplit('/').next()?.split_once(':').map_or("latest", |(_, tag)| tag);
        let is_checked_at_start = tag == "latest" || task.config.get("force_pull") == Some(&Value::Bool(true));
        let advice = if is_checked_at_start {
            format!("run `floe job restart{} {target}`", crate::output::region_flag(client.region()))
        } else {
            "use a new tag, or set force_pull = true".to_owned()
        };
        Some(format!("image {image:?} was not pulled again; to deploy a new image with this name, {advice}"))
    };
    job.task_groups.iter().flat_map(|group| &group.tasks).filter_map(hint).collect()
}

/// Whether the job has running allocations, and the submission placed or updated none.
pub(super) async fn kept_all_allocations(client: &ApiClient, job: &str, submitted: &JobRegisterResponse) -> Result<bool, ApiError> {
    let allocs = client.job_allocations(job, 0, Nanos::ZERO).await?.value;
    Ok(allocs.iter().any(|alloc| alloc.client_status == AllocClientStatus::Running)
        && allocs.iter().all(|alloc| alloc.create_index < submitted.eval_create_index && alloc.eval_id != submitted.eval_id))
}
