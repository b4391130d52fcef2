//! Scaling endpoints: group counts and scaling policies. A policy is part of its job, and is not stored separately.

use super::{
    Ctx, jobs,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
};
use floe_admission::Operation;
use floe_api::types::{JobRegisterResponse, JobScaleRequest, JobScaleStatus, ScalingPolicyListStub, TARGET_GROUP, TaskGroupScaleStatus};
use floe_model::{
    AllocClientStatus, Job, JobKey, Namespace, StringMap, TaskGroup, acl::Capability, ids::DEFAULT_NAMESPACE, job::ScalingPolicy,
};
use floe_state::{Command, State, Table, scaling::ScaleJob};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Maximum combined size of a scaling event's message and metadata.
const MAX_EVENT_BYTES: usize = 4 << 10;
/// The tables that a job's scale status is derived from.
const STATUS_TABLES: &[Table] = &[Table::Jobs, Table::Allocs, Table::ScalingEvents];

/// A group's scaling policy.
struct GroupPolicy {
    id: String,
    job: Arc<Job>,
    policy: ScalingPolicy,
}

impl Row for GroupPolicy {
    fn key(&self) -> Key<'_> {
        Key { created: self.job.create_index, namespace: "", id: &self.id }
    }
}

impl GroupPolicy {
    fn new(job: &Arc<Job>, group: &TaskGroup) -> Option<Self> {
        let declared = group.scaling.clone()?;
        let id = policy_id(&Job::key(job), &group.name);
        let entry = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let target = [entry("Namespace", job.namespace.as_str()), entry("Job", job.id.as_str()), entry(TARGET_GROUP, &group.name)];
        let policy = ScalingPolicy {
            id: id.clone(),
            namespace: job.namespace.to_string(),
            target: StringMap::from(target),
            create_index: job.create_index,
            modify_index: job.job_modify_index,
            ..declared
        };
        Some(GroupPolicy { id, job: job.clone(), policy })
    }

    /// The policies of all jobs that are not stopped.
    fn all(state: &State) -> impl Iterator<Item = Self> {
        state.jobs().filter(|job| !job.stop).flat_map(|job| job.task_groups.iter().filter_map(|group| Self::new(job, group)))
    }

    fn stub(&self) -> ScalingPolicyListStub {
        let ScalingPolicy { id, enabled, policy_type, target, create_index, modify_index, .. } = self.policy.clone();
        ScalingPolicyListStub { id, enabled: enabled != Some(false), policy_type, target, create_index, modify_index }
    }
}

/// Returns the job with the IDs and targets of its scaling policies filled in. They are derived, not stored.
pub(super) fn with_policies(job: &Arc<Job>) -> Arc<Job> {
    let mut result = job.clone();
    for (position, row) in
        job.task_groups.iter().enumerate().filter_map(|(position, group)| Some((position, GroupPolicy::new(job, group)?)))
    {
        if let Some(group) = Arc::make_mut(&mut result).task_groups.get_mut(position) {
            group.scaling = Some(row.policy);
        }
    }
    result
}

/// Derives a policy's ID from its job and group, so that the ID is stable when the policy changes.
pub(super) fn policy_id(job: &JobKey, group: &str) -> String {
    let hash = Sha256::digest(format!("{}\0{}\0{group}", job.namespace, job.id));
    let mut bytes = [0; 16];
    bytes.iter_mut().zip(hash).for_each(|(to, from)| *to = from);
    uuid::Builder::from_custom_bytes(bytes).into_uuid().to_string()
}

pub(super) async fn policies(ctx: &Ctx) -> Result<Reply, Failure> {
    let param = |name: &str| ctx.query.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
    let (job, kind) = (param("job"), param("type"));
    let matches = |row: &GroupPolicy| {
        let job_matches = job.as_ref().is_none_or(|value| row.job.id == **value);
        let kind_matches = kind.as_ref().is_none_or(|value| row.policy.policy_type == *value);
        ctx.selects_namespace(&row.job.namespace) && ctx.matches_prefix(&row.id) && job_matches && kind_matches
    };
    let rows = |state: &State| Ok(GroupPolicy::all(state).filter(matches).collect());
    ctx.list(&[Table::Jobs], Order::Id, rows, |_, row: &GroupPolicy| row.stub()).await
}

pub(super) async fn policy(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let check = |namespace: &Namespace| ctx.check_capability(namespace, Capability::ReadScalingPolicy);
    let found = GroupPolicy::all(&ctx.server()?.view()).find(|row| row.id == id);
    check(&found.map_or_else(|| Namespace::from(DEFAULT_NAMESPACE), |row| row.job.namespace.clone()))?;
    // Recheck the permission on each lookup: during a blocking read, the policy may appear later, in another namespace.
    let find = |state: &State| GroupPolicy::all(state).find(|row| row.id == id && check(&row.job.namespace).is_ok());
    ctx.read_across(&[Table::Jobs], "scaling policy", |state| find(state).map(|row| (row.job.modify_index, row.policy))).await
}

pub(super) async fn status(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    ctx.read_across(STATUS_TABLES, "job", |state| {
        let job = state.job(&key)?;
        let index = STATUS_TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0);
        Some((index, status_of(state, job)))
    })
    .await
}

fn status_of(state: &State, job: &Job) -> JobScaleStatus {
    let (key, events) = (job.key(), state.scaling_events(&job.key()));
    let group_status = |group: &TaskGroup| {
        let mut status = TaskGroupScaleStatus { desired: i64::from(group.count()), ..TaskGroupScaleStatus::default() };
        for alloc in state.allocs_of_job(&key).filter(|a| a.task_group == group.name && !a.is_terminal()) {
            status.placed += 1;
            status.running += i64::from(alloc.client_status == AllocClientStatus::Running);
            status.healthy += i64::from(alloc.is_healthy());
            status.unhealthy += i64::from(alloc.is_unhealthy());
        }
        status.events = events.and_then(|events| events.groups.get(&group.name)).cloned().unwrap_or_default();
        (group.name.clone(), status)
    };
    JobScaleStatus {
        job_id: job.id.clone(),
        namespace: job.namespace.clone(),
        job_create_index: job.create_index,
        job_modify_index: job.job_modify_index,
        job_stopped: job.stop,
        task_groups: job.task_groups.iter().map(group_status).collect(),
    }
}

pub(super) async fn scale(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let mut warnings = ctx.admit(Operation::Scale, None, &[], &ctx.server()?.view())?;
    let JobScaleRequest { count, mut target, message, error, meta, policy_override, job_modify_index } = ctx.decode()?.value;
    if id.is_empty() {
        return Err(Failure::bad("missing job ID"));
    }
    if policy_override {
        return Err(Failure::bad("not supported yet: PolicyOverride"));
    }
    let group = target.remove(TARGET_GROUP).filter(|group| !group.is_empty());
    let group = group.ok_or_else(|| Failure::bad("missing task group name for scaling action: name it in Target, as Group"))?;
    if count.is_none() && message.is_empty() && !error {
        return Err(Failure::bad("Count is missing: set the desired number of allocations"));
    }
    if error && count.is_some() {
        return Err(Failure::bad("scaling action should not contain count if error is true"));
    }
    let bytes = message.len() + serde_json::to_vec(&meta).map_or(usize::MAX, |bytes| bytes.len());
    if bytes > MAX_EVENT_BYTES {
        return Err(Failure::bad(format!("Message and Meta must have at most {MAX_EVENT_BYTES} bytes together")));
    }
    let stored = ctx.server()?.view().job(&ctx.job_key(&id)).filter(|_| count.is_some()).map(|job| (**job).clone());
    if let Some(mut job) = stored {
        if job.group(&group).is_some_and(|own| own.is_replicated_database() && own.count != count) {
            return Err(Failure::bad(format!("group {group:?} is a replicated database: change its count in the job, or stop the job")));
        }
        job.task_groups.iter_mut().filter(|scaled| scaled.name == group).for_each(|scaled| scaled.count = count);
        warnings.extend(super::volumes::second_writers(ctx, &job).await?);
        let (state, key, kept) = (ctx.server()?.view(), job.key(), job.group(&group).map(|scaled| scaled.count()));
        let surplus = state.allocs_of_job(&key).filter(|alloc| alloc.task_group == group && alloc.index() >= kept);
        let surplus = surplus.map(|alloc| &**alloc).collect();
        super::image_files::check_replacement(ctx, &state, surplus, &[], "the lower count would lose files").await?;
    }
    let warnings = warnings.join("\n");
    let enforce_index = (job_modify_index > 0).then_some(job_modify_index);
    let request = ScaleJob { key: ctx.job_key(&id), group, count, message, error, meta, enforce_index };
    let (index, outcome) = ctx.write(Command::ScaleJob(Box::new(request))).await?;
    let (eval_id, job_modify_index) = jobs::job_outcome(outcome)?;
    let eval_create_index = if eval_id.is_empty() { 0 } else { index };
    let response = JobRegisterResponse { eval_id, eval_create_index, job_modify_index, warnings, index, regions: Vec::new() };
    Reply::written(&response, index)
}

/// The machines and decisions of autoscaled node pools.
pub(super) async fn pools(ctx: &Ctx) -> Result<Reply, Failure> {
    let redact = |pool: &std::sync::Arc<floe_model::scaling::PoolScaling>| {
        let mut pool = (**pool).clone();
        pool.machines.values_mut().for_each(|machine| machine.token_hash.clear());
        pool
    };
    let all = |state: &State| Some((state.table_index(Table::PoolScaling), state.scaled_pools().map(redact).collect::<Vec<_>>()));
    ctx.read_across(&[Table::PoolScaling], "node pool", all).await
}
