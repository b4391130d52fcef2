//! CSI on servers: calls to a plugin's controller.

use super::{Environment, Server, variables::read_items};
use floe_api::rpc::{AskVolume, CsiCall, CsiError, CsiOperation, CsiReply, VolumeAnswer};
use floe_model::{Node, NodeStatus, csi::CsiVolume};
use floe_state::{State, csi::secrets_key};

/// Returns the volume with its secrets decrypted.
pub(crate) async fn with_secrets(server: &Server, state: &State, volume: &CsiVolume) -> Result<CsiVolume, CsiError> {
    let mut volume = volume.clone();
    if let Some(row) = state.variable(&secrets_key(&volume.key())) {
        volume.secrets = read_items(server, row).await.map_err(CsiError::refused)?;
    }
    Ok(volume)
}

/// Selects the node whose controller plugin handles a volume. The choice is stable, so that one node orders the volume's calls. A node in
/// the volume's topology is preferred, because a plugin for local storage knows only its own volumes.
pub(crate) fn controller<'s>(state: &'s State, volume: &CsiVolume) -> Result<&'s Node, CsiError> {
    let id = &volume.plugin_id;
    let is_healthy =
        |node: &&Node| node.status == NodeStatus::Ready && node.csi_controller_plugins.get(id).is_some_and(|info| info.healthy);
    let is_in_topology = |node: &Node| node.healthy_csi_plugin(id).is_some_and(|plugin| volume.is_accessible_from(plugin));
    let found = state.nodes().map(|node| &**node).filter(is_healthy).min_by_key(|node| (node.restarting, !is_in_topology(node)));
    found.ok_or_else(|| CsiError::refused(format!("plugin {id:?} has no healthy controller: see floe plugin status")))
}

/// Calls the volume's controller.
pub(crate) async fn call(env: &dyn Environment, state: &State, volume: &CsiVolume, operation: CsiOperation) -> Result<CsiReply, CsiError> {
    call_node(env, controller(state, volume)?, volume, operation).await
}

/// Calls the volume's plugin on one node.
pub(crate) async fn call_node(
    env: &dyn Environment,
    node: &Node,
    volume: &CsiVolume,
    operation: CsiOperation,
) -> Result<CsiReply, CsiError> {
    let call = AskVolume::Csi(Box::new(CsiCall { volume: volume.clone(), operation }));
    match env.call_node(node, call).await {
        Ok(VolumeAnswer::Csi(result)) => result,
        Ok(_) => Err(CsiError { message: format!("node {} returned an invalid response", node.name), in_doubt: true }),
        Err(message) => Err(CsiError { message, in_doubt: true }),
    }
}
