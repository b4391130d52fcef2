//! Selects the ingress node that orders TLS certificates (the issuer), and distributes the certificates to the other ingress nodes.
//! Certificates are stored as variables, and so are encrypted.

use super::{Failure, RpcCtx, decode, encode, nodes::authorize_node};
use crate::core::{
    Server,
    node_trust::proxy_address,
    problems::hostnames::ITEMS,
    variables::{read_items, store_items},
};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{IngressCertificate, IngressState, SyncIngress};
use floe_model::{
    NodeId, NodeStatus, StringMap, Variable,
    service::ingress::{INGRESS_PORT, INGRESS_PROBLEM, certificate_key, claimed_hostnames, is_hostname},
};
use floe_rpc::Caller;
use floe_state::State;

/// Maximum number of certificates per response. The node requests the rest later.
const MAX_CERTIFICATES: usize = 50;

pub(super) async fn sync(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let SyncIngress { node_id, known, obtained } = decode(&body)?;
    authorize_node(&caller, &node_id)?;
    let server = &ctx.server;
    let view = server.view();
    let Some(node) = view.node(&node_id).filter(|node| node.attributes.contains_key(INGRESS_PORT)) else {
        return Err((StatusCode::CONFLICT, format!("node {node_id} is not registered as an ingress node")));
    };
    server.warn_once_if_clients_are_trusted(&view);
    if let Err(problem) = server.check_ingress_node(&view, node) {
        // Return the error in `problem`, which nodes of every version report in their status.
        return Ok(encode(&IngressState { problem, ..IngressState::default() })?.into_response());
    }
    let (issuer, issuer_address) = issuer(server, &view).unwrap_or_default();
    let mut state = IngressState { issuer, issuer_address, logs_requests: true, ..IngressState::default() };
    for certificate in obtained {
        if let Err(problem) = store(server, certificate).await {
            state.problem = problem;
            break;
        }
    }
    let view = server.view();
    for (host, version) in known.into_iter().filter(|(host, _)| is_hostname(host)) {
        let row = view.variable(&certificate_key(&host));
        if row.map_or(0, |row| row.modify_index) == version || state.changed.len() == MAX_CERTIFICATES {
            continue;
        }
        match read(server, host, row.map(|row| &**row)).await {
            Ok(certificate) => state.changed.push(certificate),
            Err(problem) => {
                state.problem = problem;
                break;
            }
        }
    }
    Ok(encode(&state)?.into_response())
}

/// Selects the issuer: the first ready ingress node whose proxy is running.
fn issuer(server: &Server, state: &State) -> Option<(NodeId, String)> {
    let mut running = state.nodes().filter(|node| node.status == NodeStatus::Ready && !node.attributes.contains_key(INGRESS_PROBLEM));
    running.find_map(|node| {
        let address = proxy_address(node)?;
        server.check_ingress_node(state, node).ok()?;
        Some((node.id.clone(), address.to_string()))
    })
}

async fn store(
    server: &Server,
    IngressCertificate { host, certificate, key, directory, version }: IngressCertificate,
) -> Result<(), String> {
    // Ignore the certificate if the stored one has changed since the node last saw it, or if no job claims the host name any more.
    let view = server.view();
    if view.variable(&certificate_key(&host)).map_or(0, |row| row.modify_index) != version
        || !view.jobs().any(|job| claimed_hostnames(job).any(|(claimed, _)| claimed == host))
    {
        return Ok(());
    }
    let items: StringMap = ITEMS.map(str::to_owned).into_iter().zip([certificate, key, directory]).collect();
    store_items(server, certificate_key(&host), &items, version).await.map_err(|error| format!("store the certificate of {host}: {error}"))
}

async fn read(server: &Server, host: String, row: Option<&Variable>) -> Result<IngressCertificate, String> {
    let Some(row) = row else { return Ok(IngressCertificate { host, ..IngressCertificate::default() }) };
    let mut items = read_items(server, row).await.map_err(|error| format!("read the certificate of {host}: {error}"))?;
    let [certificate, key, directory] = ITEMS.map(|name| items.remove(name).unwrap_or_default());
    Ok(IngressCertificate { host, certificate, key, directory, version: row.modify_index })
}
