//! Jobs with their allocations and latest deployment, for overview pages.

use super::{
    Ctx,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    viewer::{READ_JOB, Viewer},
};
use floe_api::statuses::{AllocHealth, AllocOverview, DeploymentOverview, JobOverview, JobStatusesRequest};
use floe_model::{Allocation, Deployment, Job, JobStatus, deployment::DeploymentStatus, ids::DEFAULT_NAMESPACE};
use floe_state::{State, Table};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

struct JobRow {
    job: Arc<Job>,
    /// The pagination ID. Includes the namespace, because one log entry can modify jobs with the same ID in several namespaces.
    id: String,
    children: Vec<JobStatus>,
}

impl Row for JobRow {
    fn key(&self) -> Key<'_> {
        Key { created: self.job.modify_index, namespace: "", id: &self.id }
    }

    fn whole(&self, ctx: &Ctx, filter: &floe_api::Filter) -> serde_json::Value {
        self.job.whole(ctx, filter)
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = if ctx.body.is_empty() { JobStatusesRequest::default() } else { ctx.decode::<JobStatusesRequest>()?.value };
    if request.jobs.is_empty() && !ctx.body.is_empty() {
        return Err(Failure::bad("no jobs in request: list them in Jobs, or send no body"));
    }
    let include_children = request.include_children || ctx.query.flag("include_children").map_err(Failure::bad)?;
    let named =
        request.jobs.iter().map(|job| (if job.namespace.is_empty() { DEFAULT_NAMESPACE } else { job.namespace.as_str() }, job.id.as_str()));
    let (named, viewer, namespace) = (named.collect::<BTreeSet<_>>(), Viewer::new(ctx), ctx.query.namespace());
    viewer.check(READ_JOB, if named.is_empty() { namespace.as_str() } else { "*" })?;
    let rows = |state: &State| {
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for job in state.jobs().filter(|job| !job.parent_id.is_empty() && !job.is_console()) {
            children.entry((job.namespace.as_str(), job.parent_id.as_str())).or_default().push(job.status);
        }
        let mut rows = Vec::new();
        for job in state.jobs().filter(|job| include_children || job.parent_id.is_empty()) {
            let key @ (namespace, id) = (job.namespace.as_str(), job.id.as_str());
            let is_selected = if named.is_empty() { ctx.matches_namespace(&job.namespace) } else { named.contains(&key) };
            if is_selected && ctx.matches_prefix(id) && viewer.can_see(READ_JOB, namespace, id) {
                rows.push(JobRow {
                    job: job.clone(),
                    id: format!("{namespace}/{id}"),
                    children: children.remove(&key).unwrap_or_default(),
                });
            }
        }
        Ok(rows)
    };
    ctx.list(&[Table::Jobs, Table::Allocs, Table::Deployments], Order::Newest, rows, overview).await
}

fn overview(state: &State, JobRow { job, children, .. }: &JobRow) -> JobOverview {
    let key = Job::key(job);
    JobOverview {
        id: job.id.clone(),
        namespace: job.namespace.clone(),
        name: job.name.clone(),
        job_type: job.job_type,
        node_pool: job.node_pool.clone(),
        datacenters: job.datacenters.clone(),
        priority: job.priority.unwrap_or_default(),
        version: job.version,
        submit_time: job.submit_time,
        modify_index: job.modify_index,
        allocs: state.allocs_of_job(&key).map(|alloc| alloc_overview(alloc)).collect(),
        group_count_sum: job.task_groups.iter().filter_map(|group| group.count).sum(),
        child_statuses: (job.periodic.is_some() || job.parameterized_job.is_some() && !job.dispatched).then(|| children.clone()),
        parent_id: job.parent_id.clone(),
        latest_deployment: state.latest_deployment(&key).map(|deployment| deployment_overview(deployment)),
        stop: job.stop,
        is_pack: job.meta.contains_key("pack.name"),
        status: job.status,
        verdict: (!job.job_type.is_batch()).then(|| floe_control::apps::health::verdict(state, job)),
    }
}

fn alloc_overview(alloc: &Allocation) -> AllocOverview {
    let health = alloc.deployment_status.as_ref().map(|status| AllocHealth { canary: status.canary, healthy: status.healthy });
    AllocOverview {
        id: alloc.id.clone(),
        group: alloc.task_group.clone(),
        client_status: alloc.client_status,
        node_id: alloc.node_id.clone(),
        deployment_status: health.unwrap_or_default(),
        job_version: alloc.job.as_ref().map_or(0, |job| job.version),
        followup_eval_id: alloc.followup_eval_id.clone(),
    }
}

fn deployment_overview(deployment: &Deployment) -> DeploymentOverview {
    let is_running = deployment.status == DeploymentStatus::Running;
    let with_canaries = || deployment.task_groups.values().filter(|group| group.desired_canaries > 0);
    DeploymentOverview {
        id: deployment.id.clone(),
        is_active: deployment.is_active(),
        job_version: deployment.job_version,
        status: deployment.status,
        status_description: deployment.status_description.clone(),
        all_auto_promote: is_running && with_canaries().all(|group| group.auto_promote),
        requires_promotion: is_running && with_canaries().any(|group| !group.promoted),
    }
}
