//! Connections to `connect` services: the route on which a node accepts them, and their authorization by the servers. Also the
//! route on which a node accepts a server's `floe proxy` connections.

use super::{Failure, RpcCtx, decode, encode, unavailable};
use crate::http::Agent;
use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{Path, State as Shared},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};
use floe_api::{
    node::NodeError,
    rpc::{self, MayConnect},
};
use floe_model::{
    Allocation,
    service::{
        connect::upstreams,
        proxy::{ProxyNetwork, ProxyTarget},
    },
};
use floe_rpc::Caller;
use floe_state::State;
use futures::{StreamExt, TryStreamExt};
use std::net::SocketAddr;

/// Builds the route that accepts `connect` tunnels. It is the only route of a node that other clients may call.
pub(super) fn router<S: Clone + Send + Sync + 'static>(agent: &Agent) -> Router<S> {
    Router::new().route(&format!("{}{{alloc}}/{{service}}", rpc::CONNECT), post(accept)).layer(Extension(agent.clone()))
}

async fn accept(
    Extension(agent): Extension<Agent>,
    Extension(caller): Extension<Caller>,
    Path((alloc, service)): Path<(String, String)>,
    body: Body,
) -> Result<Response, Failure> {
    let node = agent.node.get().ok_or_else(|| unavailable("this agent runs no tasks yet"))?;
    let caller = match caller {
        Caller::Member(peer) => Some(peer.id.to_string().into()),
        Caller::Trusted => None,
        Caller::Anonymous => return Err((StatusCode::UNAUTHORIZED, "only members of the cluster may connect".to_owned())),
    };
    let input = body.into_data_stream().map_err(std::io::Error::other).boxed();
    match node.connect(caller, alloc.into(), service, input).await {
        Ok(output) => Ok(Body::from_stream(output).into_response()),
        Err(error @ NodeError::Forbidden(_)) => Err((StatusCode::FORBIDDEN, error.to_string())),
        Err(error) => Err(unavailable(error)),
    }
}

/// Accepts a `floe proxy` tunnel. Only servers may call this, because the caller has authorized the user and chosen the target.
pub(super) async fn accept_proxy(
    Extension(agent): Extension<Agent>,
    Path((alloc, network, address)): Path<(String, ProxyNetwork, SocketAddr)>,
    body: Body,
) -> Result<Response, Failure> {
    let node = agent.node.get().ok_or_else(|| unavailable("this agent runs no tasks yet"))?;
    let input = body.into_data_stream().map_err(std::io::Error::other).boxed();
    let output = node.proxy(alloc.into(), ProxyTarget { network, address }, input).await.map_err(unavailable)?;
    Ok(Body::from_stream(output).into_response())
}

pub(super) async fn may_connect(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Response, Failure> {
    let request: MayConnect = decode(&body)?;
    // Retry with a linearizable read, because this server may not know the caller's allocation yet.
    let is_allowed = has_upstream(&ctx.server.view(), &request)
        || has_upstream(&ctx.server.consensus().linearizable().await.map_err(unavailable)?, &request);
    Ok(encode(&is_allowed)?.into_response())
}

fn has_upstream(state: &State, request: &MayConnect) -> bool {
    let declares = |alloc: &Allocation| {
        let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
        group.into_iter().flat_map(upstreams).any(|upstream| upstream.destination_name.eq_ignore_ascii_case(&request.service))
    };
    let mut live = state.allocs_of_node(&request.caller).filter(|alloc| !alloc.client_status.is_terminal());
    !state.is_agent_revoked(request.caller.as_str()) && live.any(|alloc| alloc.namespace == request.namespace && declares(alloc))
}
