//! The federation port: identifies each caller's region by its CA, and routes the request.

use crate::{
    core::{
        Server,
        federation::{
            PeerRegion, exchange, join, multiregion,
            protocol::{self, MAX_MESSAGE_BYTES, REFUSED_HEADER, VERSION_HEADER},
            replication,
        },
    },
    http::Agent,
    serve::{Activity, region::Connection},
};
use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Request, State as Shared},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_pki::{CertificateDer, PeerError, Role};
use floe_state::{Table, Topic, regions::RegionLink};
use std::{sync::Arc, time::Duration};
use tokio_util::task::AbortOnDropHandle;

/// The maximum size of a linked region's request to a path under `/federation/`.
const MAX_REQUEST_BYTES: usize = 8 << 20;
/// How long the body of such a request may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often an open connection's certificate is checked for expiry.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Connection {
    /// Identifies the caller. The signature is verified again only when its link has changed.
    fn authenticate(&self, server: &Server, activity: &Arc<Activity>) -> Result<PeerRegion, String> {
        let (state, mut verified) = (server.view(), self.verified.lock());
        let is_current = |link: &RegionLink| state.region_link(&link.name).is_some_and(|stored| stored.modify_index == link.modify_index);
        if let Some((link, _)) = verified.as_ref().filter(|(link, _)| is_current(link)) {
            return Ok(PeerRegion { name: link.name.clone() });
        }
        let not_linked =
            || format!("region {:?} has no link with the caller's cluster: if this lasts, leave it and join again", server.config().region);
        let link = find_link(server, &self.chain)?.ok_or_else(not_linked)?;
        activity.authenticate();
        let watcher = tokio::spawn(close_when_revoked(server.clone(), self.chain.clone(), activity.clone()));
        *verified = Some((link.clone(), AbortOnDropHandle::new(watcher)));
        Ok(PeerRegion { name: link.name.clone() })
    }
}

/// The link whose CA signed this server certificate; `None` if its cluster has no link.
fn find_link(server: &Server, chain: &[CertificateDer<'_>]) -> Result<Option<Arc<RegionLink>>, String> {
    let (state, region) = (server.view(), &server.config().region);
    for link in state.region_links() {
        match protocol::trust(&link.cas)?.verify_role(chain, Role::Server, server.now()) {
            Ok(_) => return Ok(Some(link.clone())),
            Err(PeerError::WrongCluster { .. }) => {}
            Err(PeerError::UnknownCa { .. }) => {
                return Err(format!(
                    "region {region:?} does not know the caller's CA: remove the link there (floe region leave), and join again"
                ));
            }
            Err(error) => return Err(format!("region {region:?} rejects the caller's certificate: {error}")),
        }
    }
    Ok(None)
}

async fn close_when_revoked(server: Server, chain: Vec<CertificateDer<'static>>, activity: Arc<Activity>) {
    let mut links = server.consensus().subscribe(vec![Topic::Table(Table::RegionLinks)]);
    while matches!(find_link(&server, &chain), Ok(Some(_))) {
        if let Ok(Err(_)) = tokio::time::timeout(RECHECK_INTERVAL, links.changed()).await {
            break;
        }
    }
    activity.close();
}

pub(crate) fn router(server: Server, agent: Agent) -> Router {
    Router::new().fallback(handle).with_state((server, agent))
}

async fn handle(Shared((server, agent)): Shared<(Server, Agent)>, request: Request) -> Response {
    route(&server, agent, request)
        .await
        .unwrap_or_else(|reason| (StatusCode::FORBIDDEN, [(REFUSED_HEADER, "true")], reason).into_response())
}

/// An error means that no handler has seen the request.
async fn route(server: &Server, agent: Agent, mut request: Request) -> Result<Response, String> {
    let version = request.headers_mut().remove(VERSION_HEADER);
    protocol::check_version(&server.config().region, version.as_ref().and_then(|version| version.to_str().ok()))?;
    let (connection, activity) =
        (request.extensions_mut().remove::<Arc<Connection>>(), request.extensions().get::<Arc<Activity>>().cloned());
    let (connection, activity) = connection.zip(activity).ok_or("this is not the federation port")?;
    let path = request.uri().path().to_owned();
    if matches!(path.as_str(), protocol::HELLO | protocol::JOIN | protocol::LEAVE) {
        let busy = |_| format!("region {:?} is handling too many requests to join: try again", server.config().region);
        let _permit = server.federation().unlinked_requests.try_acquire().map_err(busy)?;
        let body = read(request.into_body(), MAX_MESSAGE_BYTES).await?;
        return Ok(respond(serve_unlinked(server, &agent, &connection.chain, (&path, &body)).await));
    }
    let peer = connection.authenticate(server, &activity)?;
    if !path.starts_with(protocol::PREFIX) {
        return Ok(super::serve(agent, peer, request).await);
    }
    let body = read(request.into_body(), MAX_REQUEST_BYTES).await?;
    Ok(respond(match path.as_str() {
        protocol::EXCHANGE => exchange::serve(server, &peer, &body).await.and_then(|response| protocol::encode(&response)),
        protocol::REPLICATE => replication::serve(server, &peer, &body).await.map(Bytes::from),
        protocol::ROLLOUT => multiregion::serve(server, &peer, &body).await.map(Bytes::from),
        _ => Err(format!("floe {} has no path {path}: upgrade region {:?}", server.config().version, server.config().region)),
    }))
}

/// Serves the requests that begin and end a link. No watcher closes their connection, so the response to a leave request arrives.
async fn serve_unlinked(
    server: &Server,
    agent: &Agent,
    chain: &[CertificateDer<'_>],
    (path, body): (&str, &[u8]),
) -> Result<Bytes, String> {
    match path {
        protocol::JOIN => protocol::encode(&join::admit(server, agent, chain, protocol::decode(body)?).await?),
        protocol::LEAVE => {
            if let Some(link) = find_link(server, chain)? {
                join::accept_leave(server, &link.name).await?;
            }
            protocol::encode(&())
        }
        _ => {
            let protocol::Description { name, cas, .. } = server.federation().describe(&server.view())?;
            protocol::encode(&protocol::Description { name, cas, ..Default::default() })
        }
    }
}

async fn read(body: Body, limit: usize) -> Result<Bytes, String> {
    let body = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, limit)).await;
    body.map_err(|_| "the request's body took too long".to_owned())?
        .map_err(|error| format!("read a body of at most {limit} bytes: {error}"))
}

fn respond(result: Result<Bytes, String>) -> Response {
    result.map_err(|reason| (StatusCode::CONFLICT, reason)).into_response()
}
