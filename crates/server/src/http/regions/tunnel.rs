//! Relays a user's WebSocket to another region, message by message, in one full-duplex request.

use super::{Origin, relay::Payload};
use crate::{
    core::Server,
    http::{
        Agent,
        access::{Principal, RequestCredentials},
        audit::Record,
        browser::TokenRequired,
        exec,
        reply::Failure,
        socket::{self, Socket, TUNNEL_HEADER, Upgrade},
    },
};
use axum::{
    extract::{Request, ws::Message},
    http::{StatusCode, header, request::Parts},
    response::Response,
};
use floe_api::{Query, Route};
use futures::{SinkExt, StreamExt};
use std::time::Duration;

/// How long the user may take to read the last messages. Closing earlier could reset the connection and lose them.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the target may take to send the text of a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts the user's WebSocket and connects it to `region`.
pub(super) async fn open(origin: Origin<'_>, region: &str, request: Request, record: &mut Record) -> Result<Response, Failure> {
    let credentials = RequestCredentials::from_request(&request);
    let (mut parts, body) = request.into_parts();
    let upgrade = Upgrade::from_request(Request::from_parts(parts.clone(), body), "floe alloc exec or floe proxy").await?;
    // This server reads a refusal itself.
    parts.headers.remove(header::ACCEPT_ENCODING);
    if matches!(origin.route, Route::ExecAllocation(_)) && origin.query.flag("ws_handshake").map_err(Failure::bad)? {
        record.target_region(Some(region));
        let Origin { agent, server, route, query } = origin;
        let (agent, server, route, query) = (agent.clone(), server.clone(), route.clone(), query.clone());
        let session = Handshake { agent, server, route, query, region: region.to_owned(), parts, credentials };
        let record = record.fork();
        return Ok(upgrade.accept(move |user| session.run(user, record)));
    }
    if parts.extensions.get::<TokenRequired>().is_some() {
        return Err(Principal::Unknown.denied("an ACL token"));
    }
    // Connect before the upgrade, so that a failure is an ordinary HTTP error.
    let (target, region) = (connect(origin, region, (&parts, &credentials), record).await?, region.to_owned());
    Ok(upgrade.accept(move |user| relay(user, target, region)))
}

async fn connect(origin: Origin<'_>, region: &str, request: (&Parts, &RequestCredentials), record: &mut Record) -> Result<Socket, Failure> {
    let (writer, outgoing) = socket::pipe();
    let response = origin.send(region, request, Payload::Tunnel(outgoing), record).await?;
    if response.headers().contains_key(TUNNEL_HEADER) {
        return Ok(socket::tunnel(response.into_body(), writer));
    }
    let status = if response.status().is_success() { StatusCode::BAD_GATEWAY } else { response.status() };
    let text = tokio::time::timeout(REFUSAL_TIMEOUT, axum::body::to_bytes(response.into_body(), floe_api::MAX_BODY_BYTES)).await;
    Err(match text {
        Ok(Ok(text)) if !text.is_empty() => Failure::text(status, String::from_utf8_lossy(&text)),
        _ => Failure::text(status, format!("region {region:?} did not accept the websocket")),
    })
}

/// An exec request whose token is in the first message. This server reads that message, so that a token that is valid only here stays here.
struct Handshake {
    agent: Agent,
    server: Server,
    route: Route,
    query: Query,
    region: String,
    parts: Parts,
    credentials: RequestCredentials,
}

impl Handshake {
    async fn run(mut self, mut user: Socket, mut record: Record) {
        let connected = async {
            let token = exec::read_handshake(&mut user).await?;
            if self.parts.extensions.get::<TokenRequired>().is_some() {
                // The page may be another site's, so it needs a token that this region knows, as for any other request.
                let token = token.as_deref().ok_or_else(|| Principal::Unknown.denied("an ACL token"))?;
                Principal::from_token(&self.agent, Some(token)).await?;
            }
            let credentials = token.map_or_else(|| self.credentials.clone(), |token| self.credentials.with_token(&token));
            // The first value of a parameter wins.
            let uri = format!("{}?ws_handshake=false&{}", self.parts.uri.path(), self.parts.uri.query().unwrap_or_default());
            self.parts.uri = uri.parse().map_err(Failure::bad)?;
            let origin = Origin { agent: &self.agent, server: &self.server, route: &self.route, query: &self.query };
            connect(origin, &self.region, (&self.parts, &credentials), &mut record).await
        };
        let connected = connected.await;
        record.finish(connected.as_ref().map_or_else(Failure::status, |_| StatusCode::SWITCHING_PROTOCOLS));
        match connected {
            Ok(target) => relay(user, target, self.region).await,
            Err(failure) => socket::close(user, &failure.to_string()).await,
        }
    }
}

/// Relays messages until the user disconnects or the tunnel breaks. The target's pings reach the user, so it detects a vanished one.
async fn relay(user: Socket, target: Socket, region: String) {
    let ((mut to_user, mut from_user), (mut to_target, mut from_target)) = (user.split(), target.split());
    let upstream = async {
        while let Some(Ok(message)) = from_user.next().await {
            let is_last = matches!(message, Message::Close(_));
            // Ignore send errors: the other direction reports a broken tunnel, after the messages that are still in flight.
            let _ = to_target.send(message).await;
            if is_last {
                return;
            }
        }
    };
    // Yields whether the tunnel ended before the target closed the session.
    let downstream = async {
        while let Some(Ok(message)) = from_target.next().await {
            let is_last = matches!(message, Message::Close(_));
            if to_user.send(message).await.is_err() {
                return false;
            }
            if is_last {
                tokio::time::sleep(DRAIN_TIMEOUT).await;
                return false;
            }
        }
        true
    };
    let is_broken = tokio::select! {
        () = upstream => false,
        is_broken = downstream => is_broken,
    };
    if is_broken && let Ok(user) = to_user.reunite(from_user) {
        socket::close(user, &format!("the connection to region {region:?} was lost")).await;
    }
}
