//! CSI routes: reading volumes and plugins, and snapshots.

mod volumes;

pub(super) use volumes::{delete, deregister, detach, put};

use super::{
    Ctx,
    blocking::linearizable,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
};
use crate::core::csi::{call, with_secrets};
use axum::{extract::Request, http::StatusCode};
use floe_api::{
    Query, Route,
    rpc::{CsiError, CsiOperation},
    types::{AllocationListStub, CsiPlugin, CsiSnapshots, CsiVolumeDetails, CsiVolumeStatus},
};
use floe_model::{
    Job, NodeStatus, StringMap,
    acl::{Area, Capability, Level},
    csi::{CSI, CsiSnapshot, CsiVolume},
};
use floe_state::{State, Table};
use std::{collections::BTreeMap, sync::Arc};

/// The object name in "not found" errors, which clients match on.
const OBJECT: &str = "volume";
const TABLES: &[Table] = &[Table::CsiVolumes, Table::Nodes];

impl Row for Arc<CsiVolume> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: self.namespace.as_str(), id: &self.id }
    }
}

impl Row for CsiPlugin {
    fn key(&self) -> Key<'_> {
        Key { created: 0, namespace: "", id: &self.id }
    }
}

impl From<CsiError> for Failure {
    fn from(error: CsiError) -> Self {
        Failure::text(if error.in_doubt { StatusCode::BAD_GATEWAY } else { StatusCode::BAD_REQUEST }, error.message)
    }
}

/// Selects the actual route: Nomad lists both volume types under one path, with different permissions.
pub(super) fn refine_route(route: Route, request: &Request) -> Result<Route, Failure> {
    if request.headers().get("x-nomad-csi-secrets").is_some_and(|secrets| !secrets.is_empty()) {
        let message = "not supported yet: X-Nomad-CSI-Secrets; set secrets in the volume specification";
        return Err(Failure::text(StatusCode::NOT_IMPLEMENTED, message));
    }
    let is_csi = || Query::parse(request.uri().query().unwrap_or_default()).is_ok_and(|query| query.get("type") == Some(CSI));
    Ok(if route == Route::Volumes && is_csi() { Route::CsiVolumes } else { route })
}

/// Refuses a job that mounts CSI volumes or runs a plugin without the capability.
pub(super) fn check_job(ctx: &Ctx, job: &Job) -> Result<(), Failure> {
    if job.task_groups.iter().any(|group| group.has_csi_volumes()) {
        ctx.check_capability(&job.namespace, Capability::CsiMountVolume)?;
    }
    if job.has_task(|task| task.csi_plugin_config.is_some()) {
        ctx.check_capability(&job.namespace, Capability::CsiRegisterPlugin)?;
    }
    Ok(())
}

/// Collects the plugins that nodes report. Plugins on an unreachable node are unhealthy.
pub(super) fn all_plugins(state: &State) -> BTreeMap<String, CsiPlugin> {
    let mut all = BTreeMap::<String, CsiPlugin>::new();
    for node in state.nodes() {
        let controllers = node.csi_controller_plugins.values().map(|info| (true, info));
        for (is_controller, info) in controllers.chain(node.csi_node_plugins.values().map(|info| (false, info))) {
            let (plugin, mut info) = (all.entry(info.plugin_id.clone()).or_default(), info.clone());
            plugin.id.clone_from(&info.plugin_id);
            if node.status != NodeStatus::Ready {
                (info.healthy, info.health_description) = (false, format!("the node is {}", node.status));
            }
            if !info.provider.is_empty() {
                (plugin.provider, plugin.version) = (info.provider.clone(), info.provider_version.clone());
            }
            plugin.controller_required |= is_controller;
            let (tasks, healthy, expected) = match is_controller {
                true => (&mut plugin.controllers, &mut plugin.controllers_healthy, &mut plugin.controllers_expected),
                false => (&mut plugin.nodes, &mut plugin.nodes_healthy, &mut plugin.nodes_expected),
            };
            *healthy += usize::from(info.healthy);
            *expected += 1;
            tasks.insert(node.id.clone(), info);
        }
    }
    all
}

fn details(volume: &CsiVolume, plugins: &BTreeMap<String, CsiPlugin>) -> CsiVolumeDetails {
    let none = CsiPlugin::default();
    let plugin = plugins.get(&volume.plugin_id).unwrap_or(&none);
    let claims =
        |writes: bool| volume.attachments.values().flat_map(|attachment| attachment.claims.values()).filter(|w| **w == writes).count();
    let modes = volume.attachments.values().next().map(|attachment| attachment.capability);
    let status = CsiVolumeStatus {
        schedulable: volume.is_ready() && plugin.nodes_healthy > 0 && (!volume.controller_required || plugin.controllers_healthy > 0),
        access_mode: modes.map(|modes| modes.access_mode.to_string()).unwrap_or_default(),
        attachment_mode: modes.map(|modes| modes.attachment_mode.to_string()).unwrap_or_default(),
        readers: claims(false),
        writers: claims(true),
        allocations: Vec::new(),
        provider: plugin.provider.clone(),
        provider_version: plugin.version.clone(),
        controllers_healthy: plugin.controllers_healthy,
        controllers_expected: plugin.controllers_expected,
        nodes_healthy: plugin.nodes_healthy,
        nodes_expected: plugin.nodes_expected,
    };
    let mut volume = volume.clone();
    volume.redact();
    CsiVolumeDetails { volume, status }
}

fn stubs<'a>(ctx: &Ctx, state: &State, ids: impl Iterator<Item = &'a floe_model::AllocId>) -> Vec<AllocationListStub> {
    let allocs = ids.collect::<std::collections::BTreeSet<_>>().into_iter().filter_map(|id| state.alloc(id));
    allocs.filter(|alloc| ctx.check_capability(&alloc.namespace, Capability::ReadJob).is_ok()).map(|alloc| (&**alloc).into()).collect()
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let filter = |name: &str| ctx.query.get(name).filter(|value| !value.is_empty());
    let matches = |v: &&Arc<CsiVolume>| {
        filter("plugin_id").is_none_or(|id| id == v.plugin_id)
            && filter("node_id").is_none_or(|id| v.attachments.contains_key(id))
            && ctx.selects_namespace(&v.namespace)
            && ctx.matches_prefix(&v.id)
    };
    let plugins = std::sync::OnceLock::new();
    // Omit parameters and context, because listing needs less permission than reading.
    let to_stub = move |state: &State, volume: &Arc<CsiVolume>| {
        let volume = CsiVolume { parameters: StringMap::new(), context: StringMap::new(), ..(**volume).clone() };
        details(&volume, plugins.get_or_init(|| all_plugins(state)))
    };
    ctx.list(TABLES, Order::Id, |state| Ok(state.csi_volumes().filter(matches).cloned().collect()), to_stub).await
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = (ctx.query.namespace(), id);
    ctx.read_across(TABLES, OBJECT, |state| {
        let volume = state.csi_volume(&key)?;
        let mut found = details(volume, &all_plugins(state));
        found.status.allocations = stubs(ctx, state, volume.attachments.values().flat_map(|attachment| attachment.claims.keys()));
        Some((volume.modify_index.max(state.table_index(Table::Nodes)), found))
    })
    .await
}

pub(super) async fn plugins(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_csi = ctx.query.get("type").is_none_or(|kind| kind.is_empty() || kind == CSI);
    let rows = |state: &State| Ok(all_plugins(state).into_values().filter(|plugin| is_csi && ctx.matches_prefix(&plugin.id)).collect());
    let to_stub = |_: &State, plugin: &CsiPlugin| CsiPlugin { controllers: BTreeMap::new(), nodes: BTreeMap::new(), ..plugin.clone() };
    ctx.list(&[Table::Nodes], Order::Id, rows, to_stub).await
}

pub(super) async fn plugin(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    ctx.read_across(&[Table::Nodes], "plugin", |state| {
        let mut plugin = all_plugins(state).remove(&id)?;
        plugin.allocations = stubs(ctx, state, plugin.controllers.values().chain(plugin.nodes.values()).map(|info| &info.alloc_id));
        Some((state.table_index(Table::Nodes), plugin))
    })
    .await
}

fn required_param<'c>(ctx: &'c Ctx, name: &str) -> Result<&'c str, Failure> {
    ctx.query.get(name).filter(|value| !value.is_empty()).ok_or_else(|| Failure::bad(format!("query parameter {name} is missing")))
}

pub(super) async fn create_snapshot(ctx: &Ctx) -> Result<Reply, Failure> {
    let Ok([request]) = <[CsiSnapshot; 1]>::try_from(ctx.decode::<CsiSnapshots>()?.value.snapshots) else {
        return Err(Failure::bad("Snapshots must have exactly one entry"));
    };
    let (server, key) = (ctx.server()?, (ctx.query.namespace(), request.source_volume_id));
    let state = linearizable(server).await?;
    let volume = state.csi_volume(&key).filter(|volume| volume.is_ready()).ok_or_else(|| Failure::not_found(OBJECT))?;
    let mut volume = with_secrets(server, &state, volume).await?;
    volume.secrets.extend(request.secrets);
    let name = if request.name.is_empty() { format!("{}-{}", volume.name, uuid::Uuid::new_v4()) } else { request.name };
    let mut reply =
        call(&*ctx.agent, &state, &volume, CsiOperation::CreateSnapshot { name: name.clone(), parameters: request.parameters }).await?;
    reply.snapshots.iter_mut().for_each(|snapshot| snapshot.name.clone_from(&name));
    Reply::read(&CsiSnapshots { snapshots: reply.snapshots, next_token: String::new() }, ctx.meta(state.index())?)
}

pub(super) async fn snapshots(ctx: &Ctx) -> Result<Reply, Failure> {
    let per_page = ctx.query.number("per_page").map_err(Failure::bad)?.map_or(0, |n| i32::try_from(n).unwrap_or(i32::MAX));
    call_snapshot_operation(
        ctx,
        CsiOperation::ListSnapshots { per_page, next_token: ctx.query.get("next_token").unwrap_or_default().to_owned() },
    )
    .await
}

pub(super) async fn delete_snapshot(ctx: &Ctx) -> Result<Reply, Failure> {
    call_snapshot_operation(ctx, CsiOperation::DeleteSnapshot { id: required_param(ctx, "snapshot_id")?.to_owned() }).await
}

/// Runs a snapshot operation on the plugin's controller. Requires `plugin:read`, because snapshots belong to a plugin, not to a namespace.
async fn call_snapshot_operation(ctx: &Ctx, operation: CsiOperation) -> Result<Reply, Failure> {
    if !ctx.principal.has_permission(|permissions| permissions.allows_area(Area::Plugin, Level::Read)) {
        return Err(ctx.principal.denied("plugin:read"));
    }
    let state = linearizable(ctx.server()?).await?;
    let volume = CsiVolume { plugin_id: required_param(ctx, "plugin_id")?.to_owned(), ..CsiVolume::default() };
    let reply = call(&*ctx.agent, &state, &volume, operation).await?;
    Reply::read(&CsiSnapshots { snapshots: reply.snapshots, next_token: reply.next_token }, ctx.meta(state.index())?)
}
