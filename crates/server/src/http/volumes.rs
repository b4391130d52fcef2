//! Host volume endpoints.

use super::{
    Agent, Ctx,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    volume_reports,
};
use crate::core::{
    Server,
    host_volumes::{OBJECT, change, make, remove},
};
use floe_api::types::{AllocationListStub, HostVolumeDetails, HostVolumeRequest, HostVolumeResponse, HostVolumeStub};
use floe_consensus::executor;
use floe_model::{
    HostVolume, Job, Node, VolumeId,
    data_volume::DataVolume,
    host_volume::{MKDIR, VolumeClaim, VolumeOperation},
    volume::HOST_VOLUME,
};
use floe_scheduler::volumes::choose_node;
use floe_state::{State, Table, host_volumes::HostVolumeChange};
use std::sync::Arc;

/// The tables that a volume's state is derived from.
const TABLES: &[Table] = &[Table::HostVolumes, Table::Nodes];

impl Row for Arc<HostVolume> {
    fn whole(&self, _: &Ctx, _: &floe_api::Filter) -> serde_json::Value {
        serde_json::json!(self)
    }

    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: self.id.as_str() }
    }
}

impl Row for Arc<VolumeClaim> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.id }
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_host = ctx.query.get("type").is_none_or(|kind| kind.is_empty() || kind == HOST_VOLUME);
    let param_matches = |name: &str, value: &str| ctx.query.get(name).is_none_or(|matches| matches.is_empty() || matches == value);
    let matches = |v: &&Arc<HostVolume>| {
        let node_matches = param_matches("node_id", v.node_id.as_str())
            && param_matches("node_pool", &v.node_pool)
            && param_matches("plugin_id", &v.plugin_id);
        is_host && node_matches && ctx.selects_namespace(&v.namespace) && ctx.matches_prefix(v.id.as_str())
    };
    let rows = |state: &State| Ok(state.host_volumes().filter(matches).cloned().collect());
    let to_stub = |state: &State, volume: &Arc<HostVolume>| HostVolumeStub {
        state: state.effective_volume_state(volume),
        ..HostVolumeStub::from(&**volume)
    };
    ctx.list(TABLES, Order::Id, rows, to_stub).await
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = VolumeId::from(id);
    check_volume_namespace(ctx, &id).await?;
    ctx.read_across(TABLES, OBJECT, |state| {
        let row = state.host_volume(&id)?;
        let volume = HostVolume { state: state.effective_volume_state(row), ..(**row).clone() };
        let allocations = state.users_of_volume(row).map(|a| AllocationListStub::from(&**a)).collect();
        Some((row.modify_index.max(state.table_index(Table::Nodes)), HostVolumeDetails { volume, allocations }))
    })
    .await
}

pub(super) async fn claims(ctx: &Ctx) -> Result<Reply, Failure> {
    let param_matches = |name: &str, value: &str| ctx.query.get(name).is_none_or(|matches| matches.is_empty() || matches == value);
    let matches = |c: &&Arc<VolumeClaim>| {
        let named = param_matches("job_id", c.job_id.as_str())
            && param_matches("task_group", &c.task_group)
            && param_matches("volume_name", &c.volume_name);
        named && !c.released && ctx.selects_namespace(&c.namespace) && ctx.matches_prefix(&c.id)
    };
    let rows = |state: &State| Ok(state.volume_claims().filter(matches).cloned().collect());
    ctx.list(&[Table::VolumeClaims], Order::Id, rows, |_, claim: &Arc<VolumeClaim>| claim.clone()).await
}

/// Checks the caller's permission in the volume's own namespace, rather than the one in the query.
async fn check_volume_namespace(ctx: &Ctx, id: &VolumeId) -> Result<(), Failure> {
    ctx.current_state().await?.host_volume(id).map_or(Ok(()), |volume| ctx.check_namespace(&volume.namespace))
}

pub(super) async fn delete_claim(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    if let Some(claim) = ctx.server()?.view().volume_claims().find(|claim| claim.id == id) {
        ctx.check_namespace(&claim.namespace)?;
    }
    let (index, _) = change(ctx.server()?, HostVolumeChange::DeleteClaim { id }).await?;
    Reply::written(&serde_json::json!({}), index)
}

/// Creates or registers a volume.
pub(super) async fn put(ctx: &Ctx, operation: VolumeOperation) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<HostVolumeRequest>()?;
    let mut volume = decoded.value.volume.ok_or_else(|| Failure::bad("Volume is missing: provide a volume specification"))?;
    let (namespace, conflict) = crate::http::write_namespace::for_volume(ctx, volume.namespace.as_str());
    volume.namespace = namespace;
    ctx.check_namespace(&volume.namespace)?;
    volume.canonicalize(operation);
    volume.check(operation).map_err(Failure::bad)?;
    let mut warnings: Vec<String> =
        decoded.unknown.iter().map(|path| format!("unknown field {path} was ignored")).chain(conflict).collect();
    if volume.plugin_id == MKDIR && (volume.min_bytes > 0 || volume.max_bytes > 0) {
        warnings.push("the mkdir plugin does not enforce capacity: the volume is limited only by its disk".to_owned());
    }
    let (agent, is_new) = (ctx.agent.clone(), volume.id.is_empty());
    let (index, volume) = run_detached(async move { create(&agent, volume).await }).await?;
    warnings.extend(duplicate_name_warning(&ctx.server()?.view(), &volume).filter(|_| is_new));
    Reply::written(&HostVolumeResponse { volume, warnings: warnings.join("\n") }, index)
}

/// A warning if other nodes have a volume that jobs request by the same name.
fn duplicate_name_warning(view: &State, volume: &HostVolume) -> Option<String> {
    let dynamic = view.host_volumes().filter(|v| v.name == volume.name && v.namespace == volume.namespace && v.id != volume.id);
    let is_static = |node: &&Arc<Node>| node.host_volumes.get(&volume.name).is_some_and(|info| info.id.is_empty());
    let ids = dynamic.map(|v| &v.node_id).chain(view.nodes().filter(is_static).map(|node| &node.id));
    let nodes: Vec<&str> = ids.map(|id| view.node(id).map_or(id.as_str(), |node| node.name.as_str())).collect();
    let more = if nodes.len() > 1 { format!(" and {} more", nodes.len() - 1) } else { String::new() };
    Some(format!(
        "a volume named {:?} already exists on node {}{more}. This is a separate volume without its data; allocations stay with the one \
         that they have written. To undo this, run `floe volume delete {}`; to update a volume, pass its ID with -id",
        volume.name,
        nodes.first()?,
        volume.id
    ))
}

/// Warnings about data that registering `job` would leave behind.
pub(super) async fn data_left_behind(ctx: &Ctx, job: &Job) -> Result<Vec<String>, Failure> {
    if job.task_groups.iter().all(|group| DataVolume::all(job, group, "").is_empty()) {
        return Ok(Vec::new());
    }
    let (state, job, consensus) = (ctx.current_state().await?, job.clone(), ctx.server()?.consensus());
    let (now, seed) = (consensus.now(), consensus.random());
    let work = executor::blocking_retryable(move || floe_scheduler::volumes::data_left_behind(&state, &job, now, seed));
    work.await.map_err(|error| Failure::internal(format!("check the job's volumes: {error}")))
}

/// Warnings about volumes of `job` that could get a second writer. Refuses a job that needs one where the node allows none.
pub(super) async fn second_writers(ctx: &Ctx, job: &Job) -> Result<Vec<String>, Failure> {
    if job.stop || job.task_groups.iter().all(|group| DataVolume::with_csi(group, "").is_empty()) {
        return Ok(Vec::new());
    }
    let (state, job) = (ctx.server()?.view(), job.clone());
    let work = executor::blocking_retryable(move || floe_scheduler::volumes::second_writers(&state, &job));
    work.await.map_err(|error| Failure::internal(format!("check the writers of the job's volumes: {error}")))?.map_err(Failure::bad)
}

/// Deletes a volume and its data.
pub(super) async fn delete(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let force = ctx.query.flag("force").map_err(Failure::bad)?;
    let (agent, id) = (ctx.agent.clone(), VolumeId::from(id));
    check_volume_namespace(ctx, &id).await?;
    let view = ctx.server()?.view();
    if let Some(row) = view.host_volume(&id) {
        super::volume_backups::start::check_live_copy(&view, &view.dynamic_volume(row), force)?;
    }
    let index = run_detached(async move { remove(server_of(&agent)?, &*agent, &id, force).await }).await?;
    Reply::written(&serde_json::json!({}), index)
}

/// Runs `work` to completion, even if the caller disconnects.
pub(super) async fn run_detached<T: Send + 'static>(work: impl Future<Output = Result<T, Failure>> + Send + 'static) -> Result<T, Failure> {
    tokio::spawn(work).await.unwrap_or_else(|error| Err(Failure::internal(error)))
}

fn server_of(agent: &Agent) -> Result<&Server, Failure> {
    agent.server.as_ref().ok_or_else(|| Failure::internal("this agent is not a server"))
}

async fn create(agent: &Agent, mut spec: HostVolume) -> Result<(u64, HostVolume), Failure> {
    let server = server_of(agent)?;
    let view = volume_reports::wait(server).await?;
    if !spec.id.is_empty() {
        let existing =
            view.host_volume(&spec.id).filter(|existing| existing.namespace == spec.namespace).ok_or_else(|| Failure::not_found(OBJECT))?;
        spec.node_id = if spec.node_id.is_empty() { existing.node_id.clone() } else { spec.node_id };
    }
    view.require_namespace(&spec.namespace).map_err(Failure::bad)?;
    let namespace = view.namespace(&spec.namespace).unwrap_or_default();
    if spec.node_id.is_empty() && spec.node_pool.is_empty() && namespace.node_pools.is_some() {
        namespace.default_pool().clone_into(&mut spec.node_pool);
    }
    spec.node_id = choose_node(&view, &spec).map_err(Failure::bad)?;
    if let Some(node) = view.node(&spec.node_id).filter(|node| !namespace.allows_pool(&node.node_pool)) {
        return Err(Failure::bad(format!("namespace {:?} does not allow node pool {:?}", spec.namespace, node.node_pool)));
    }
    volume_reports::require(&view, &spec.node_id)?;
    make(server, agent, spec).await
}
