//! Predicts what the loss of each machine would cost.

use super::{
    Ctx,
    page::run_blocking,
    reply::{Failure, Reply},
};
use floe_control::survival::{self, Setup};
use floe_model::{Namespace, NodeId, acl::Capability};
use std::{cmp::Reverse, collections::BTreeMap};

/// Each prediction schedules all jobs of its node again.
const MAX_NODES: usize = 20;

pub(super) async fn losses(ctx: &Ctx) -> Result<Reply, Failure> {
    let (server, state) = (ctx.server()?, ctx.current_state().await?);
    let voters = server.consensus().members().into_iter().filter(|member| member.is_voter);
    let mut machines: BTreeMap<NodeId, String> = voters.map(|member| (member.id.to_string().into(), member.address.name)).collect();
    let floating_ip_holders = server.observed().floating_ip.lock().holders.clone();
    let (voters, heartbeat) = (machines.keys().cloned().collect(), server.config().heartbeat);
    let setup = Setup { voters, floating_ip_holders, heartbeat, ..Setup::default() };
    let now = server.now();
    let mut losses: Vec<_> = run_blocking(|| {
        let mut nodes: Vec<_> = state.nodes().filter(|node| !node.status.is_unreachable()).collect();
        nodes.sort_by_cached_key(|node| Reverse(state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_terminal()).count()));
        machines.extend(nodes.iter().take(MAX_NODES).map(|node| (node.id.clone(), node.name.clone())));
        machines.retain(|id, _| state.node(id).is_none_or(|node| !node.status.is_unreachable()));
        machines.iter().map(|(id, name)| survival::loss(&state, &setup, (id, name), now)).collect()
    });
    let is_visible = |namespace: &Namespace| ctx.check_capability(namespace, Capability::ReadJob).is_ok();
    for loss in &mut losses {
        loss.sites.retain(|site| is_visible(&site.namespace));
        loss.volumes.retain(|volume| is_visible(&volume.namespace));
    }
    losses.sort_by(|a, b| a.node_name.cmp(&b.node_name));
    Reply::plain(&losses)
}
