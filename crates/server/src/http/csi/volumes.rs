//! Creating, registering, expanding, detaching and deleting CSI volumes.
//!
//! A row is written before the provider creates its volume and removed after the provider has deleted it. So an interrupted request leaves
//! a row, and repeating it finishes the work.

use super::{Ctx, Failure, OBJECT, Reply, all_plugins, details, linearizable, required_param};
use crate::{
    core::{
        Server,
        csi::{call, call_node, controller, with_secrets},
        variables::encrypt,
    },
    http::{Agent, volumes::run_detached},
};
use floe_api::{
    rpc::CsiOperation,
    types::{CsiVolumeStatus, CsiVolumes},
};
use floe_model::{
    StringMap,
    csi::{CsiKey, CsiVolume},
    fields::Fields,
    host_volume::VolumeOperation,
};
use floe_state::{
    State,
    csi::{CsiAction, secrets_key},
};
use std::collections::BTreeMap;

/// Fields that Nomad's clients send but that are irrelevant to a new volume.
const IGNORED: &[&str] =
    &["Region", "Namespace", "SecretID", "Headers", "PolicyOverride", "ReadAllocs", "WriteAllocs", "ResourceExhausted", "ExtraKeysHCL"];

pub(in crate::http) async fn put(ctx: &Ctx, id: String, operation: VolumeOperation) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<CsiVolumes>()?;
    let is_known =
        |path: &String| path.rsplit('.').next().is_some_and(|name| IGNORED.contains(&name) || CsiVolumeStatus::FIELDS.contains(&name));
    let mut warnings: Vec<String> =
        decoded.unknown.iter().filter(|path| !is_known(path)).map(|path| format!("unknown field {path} was ignored")).collect();
    let Ok([mut volume]) = <[CsiVolume; 1]>::try_from(decoded.value.volumes) else {
        return Err(Failure::bad("Volumes must have exactly one entry"));
    };
    let (namespace, conflict) = crate::http::write_namespace::for_volume(ctx, volume.namespace.as_str());
    volume.namespace = namespace;
    warnings.extend(conflict);
    ctx.check_namespace(&volume.namespace)?;
    if volume.name.is_empty() {
        volume.name.clone_from(&volume.id);
    }
    volume.check().map_err(Failure::bad)?;
    if volume.id != id {
        return Err(Failure::bad(format!("the ID {:?} in the body does not match the request path {id:?}", volume.id)));
    }
    check_clone_source(ctx, &volume).await?;
    let (server, agent) = (ctx.server()?.clone(), ctx.agent.clone());
    let (index, mut volume) = run_detached(async move { apply(&server, &agent, volume, operation).await }).await?;
    volume.secrets.clear();
    Reply::written(&CsiVolumes { volumes: vec![details(&volume, &BTreeMap::new()).volume], warnings: warnings.join("\n") }, index)
}

/// Checks that the caller also has the route's permission in the namespace of the clone source, whose data the clone receives.
async fn check_clone_source(ctx: &Ctx, volume: &CsiVolume) -> Result<(), Failure> {
    if volume.clone_id.is_empty() {
        return Ok(());
    }
    let state = linearizable(ctx.server()?).await?;
    // Skip the check when updating an existing clone, which copies nothing.
    if state.csi_volume(&volume.key()).is_some_and(|old| !old.external_id.is_empty() && old.clone_id == volume.clone_id) {
        return Ok(());
    }
    let mut sources = state.csi_volumes().filter(|source| source.plugin_id == volume.plugin_id && source.external_id == volume.clone_id);
    sources.try_for_each(|source| ctx.check_namespace(&source.namespace))
}

async fn store(server: &Server, volume: &CsiVolume) -> Result<u64, Failure> {
    let secrets = match volume.secrets.is_empty() {
        true => None,
        false => Some(
            encrypt(server, &secrets_key(&volume.key()), &volume.secrets)
                .await
                .map_err(|error| Failure::bad(format!("secrets: {error}")))?,
        ),
    };
    let row = Box::new(CsiVolume { secrets: StringMap::new(), ..volume.clone() });
    Ok(server.propose(CsiAction::Put { volume: row, secrets }.into_command(volume.key())).await?.0)
}

async fn apply(server: &Server, agent: &Agent, requested: CsiVolume, operation: VolumeOperation) -> Result<(u64, CsiVolume), Failure> {
    let state = linearizable(server).await?;
    if all_plugins(&state).get(&requested.plugin_id).is_none_or(|plugin| plugin.nodes_healthy + plugin.controllers_healthy == 0) {
        return Err(Failure::bad(format!(
            "plugin {:?} has no healthy task: run its job first, and see floe plugin status",
            requested.plugin_id
        )));
    }
    let mut volume = CsiVolume {
        topologies: requested.requested_topologies.as_ref().map(|request| request.required.clone()).unwrap_or_default(),
        capacity_bytes: 0,
        controller_required: state.csi_plugin_attaches(&requested.plugin_id),
        attachments: BTreeMap::new(),
        deleting: false,
        expand_on_node: false,
        ..requested
    };
    let old = state.csi_volume(&volume.key());
    let index = match (old.filter(|old| !old.external_id.is_empty()), operation) {
        (Some(old), _) => update(server, agent, &state, old, &mut volume).await?,
        (None, VolumeOperation::Create) => create(server, agent, &state, &mut volume).await?,
        (None, VolumeOperation::Register) if volume.external_id.is_empty() => {
            return Err(Failure::bad("external_id is missing: set the provider's ID of the volume, or use floe volume create"));
        }
        (None, VolumeOperation::Register) => {
            validate(agent, &state, &volume).await?;
            store(server, &volume).await?
        }
    };
    Ok((index, volume))
}

/// Asks the controller, if the plugin has one, to validate the capabilities.
async fn validate(agent: &Agent, state: &State, volume: &CsiVolume) -> Result<(), Failure> {
    if state.nodes().any(|node| node.csi_controller_plugins.contains_key(&volume.plugin_id)) {
        call(agent, state, volume, CsiOperation::Validate).await?;
    }
    Ok(())
}

async fn create(server: &Server, agent: &Agent, state: &State, volume: &mut CsiVolume) -> Result<u64, Failure> {
    // Ignore the external ID, which a specification shared with register may have. On create, the provider assigns it.
    volume.external_id.clear();
    let (node, pending) = (controller(state, volume)?, state.csi_volume(&volume.key()));
    if pending.is_some_and(|pending| pending.name != volume.name) {
        return Err(Failure::bad("name cannot change while the volume is pending: delete it first"));
    }
    store(server, volume).await?;
    let created = match call_node(agent, node, volume, CsiOperation::Create).await {
        Ok(created) => created,
        Err(error) if !error.in_doubt && pending.is_none() => {
            server.propose(CsiAction::Remove { force: false }.into_command(volume.key())).await?;
            return Err(error.into());
        }
        Err(mut error) => {
            error.message.push_str("; the volume may exist at the provider, and stays pending: create it again, or delete it");
            return Err(error.into());
        }
    };
    (volume.external_id, volume.capacity_bytes) = (created.external_id, created.capacity_bytes);
    volume.context.extend(created.context);
    if !created.topologies.is_empty() {
        volume.topologies = created.topologies;
    }
    store(server, volume).await
}

async fn update(server: &Server, agent: &Agent, state: &State, old: &CsiVolume, volume: &mut CsiVolume) -> Result<u64, Failure> {
    let immutable = [
        ("name", volume.name == old.name),
        ("plugin_id", volume.plugin_id == old.plugin_id),
        ("external_id", volume.external_id.is_empty() || volume.external_id == old.external_id),
        ("parameters", volume.parameters == old.parameters),
        ("topology_request", volume.requested_topologies == old.requested_topologies),
        ("clone_id", volume.clone_id == old.clone_id),
        ("snapshot_id", volume.snapshot_id == old.snapshot_id),
    ];
    if let Some((field, _)) = immutable.iter().find(|(_, is_same)| !is_same) {
        return Err(Failure::bad(format!("{field} of volume {:?} cannot change: deregister it first, or create another", old.id)));
    }
    if volume.max_bytes > 0 && volume.max_bytes < old.capacity_bytes {
        return Err(Failure::bad(format!("capacity_max is below the volume's {} bytes, and volumes cannot shrink", old.capacity_bytes)));
    }
    (volume.external_id, volume.topologies) = (old.external_id.clone(), old.topologies.clone());
    (volume.capacity_bytes, volume.expand_on_node) = (old.capacity_bytes, old.expand_on_node);
    volume.context = old.context.clone().into_iter().chain(std::mem::take(&mut volume.context)).collect();
    volume.controller_required |= old.controller_required;
    if volume.capabilities != old.capabilities || old.deleting {
        validate(agent, state, volume).await?;
    }
    // Also compare with the previous minimum, because the capacity of a registered volume is unknown.
    if volume.min_bytes > old.capacity_bytes.max(old.min_bytes) {
        let expanded = call(agent, state, volume, CsiOperation::Expand).await?;
        volume.capacity_bytes = expanded.capacity_bytes;
        volume.expand_on_node |= expanded.expand_on_node;
    }
    let index = store(server, volume).await?;
    if volume.expand_on_node {
        let view = server.view();
        volume.attachments = view.csi_volume(&volume.key()).map(|row| row.attachments.clone()).unwrap_or_default();
        for node in volume.attachments.keys().filter_map(|id| view.node(id)) {
            call_node(agent, node, volume, CsiOperation::ExpandOnNode).await.map_err(|mut error| {
                error.message = format!("the volume has grown, but not its file system on node {}: {error}; repeat the request", node.name);
                error
            })?;
        }
    }
    Ok(index)
}

async fn propose_action(ctx: &Ctx, id: String, action: CsiAction) -> Result<Reply, Failure> {
    let (index, _) = ctx.server()?.propose(action.into_command((ctx.query.namespace(), id))).await?;
    Reply::written(&serde_json::json!({}), index)
}

pub(in crate::http) async fn deregister(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    propose_action(ctx, id, CsiAction::Remove { force: ctx.query.flag("force").map_err(Failure::bad)? }).await
}

pub(in crate::http) async fn detach(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    propose_action(ctx, id, CsiAction::Revoke { node: required_param(ctx, "node")?.into(), force: true }).await
}

pub(in crate::http) async fn delete(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let (server, agent, key) = (ctx.server()?.clone(), ctx.agent.clone(), (ctx.query.namespace(), id));
    let index = run_detached(async move { destroy(&server, &agent, key).await }).await?;
    Reply::written(&serde_json::json!({}), index)
}

async fn destroy(server: &Server, agent: &Agent, key: CsiKey) -> Result<u64, Failure> {
    let state = linearizable(server).await?;
    let row = state.csi_volume(&key).ok_or_else(|| Failure::not_found(OBJECT))?;
    let (node, mut volume) = (controller(&state, row)?, with_secrets(server, &state, row).await?);
    if volume.external_id.is_empty() {
        // A pending volume has no external ID, and repeating the create call is the only way to learn it. `store` then rejects an ID that
        // belongs to another volume.
        volume.external_id = call_node(agent, node, &volume, CsiOperation::Create)
            .await
            .map_err(|mut error| {
                error.message.push_str("; if the provider does not have the volume, deregister it");
                error
            })?
            .external_id;
        store(server, &volume).await?;
    }
    server.propose(CsiAction::Close.into_command(key.clone())).await?;
    if let Err(error) = call_node(agent, node, &volume, CsiOperation::Delete).await {
        if !error.in_doubt && !row.deleting {
            store(server, &volume).await?;
        }
        return Err(error.into());
    }
    Ok(server.propose(CsiAction::Remove { force: false }.into_command(key)).await?.0)
}
