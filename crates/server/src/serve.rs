//! TCP listeners: HTTP/1 and HTTP/2 on one port, in plaintext or over TLS, with header limits and graceful shutdown.

mod activity;
pub(crate) mod region;
mod slots;
mod socket;
mod upload;

use crate::client_runtime;
pub(crate) use activity::Activity;
use activity::WatchedBody;
use axum::{
    Router,
    body::{Body, HttpBody},
    extract::Request,
    http::Version,
    response::Response,
};
use floe_os::Work;
use floe_rpc::{
    Acceptor, Caller, Stream,
    channels::{REGION_CONNECTION_WINDOW, REGION_STREAM_WINDOW},
};
use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use slots::{Limits, Slots};
use socket::Socket;
use std::{
    convert::Infallible,
    net::SocketAddr,
    os::fd::AsFd,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;

/// Maximum size of a request head.
pub(crate) const MAX_HEADER_BYTES: usize = 16 * 1024;
/// Maximum number of HTTP/2 streams that a member may reset before they are accepted. Server RPCs have short timeouts, so hundreds are
/// reset while a machine is stalled, and closing the connection would make that worse. Other callers get the default (20).
const MAX_MEMBER_RESETS: usize = 10_000;
/// With the default of 16 KiB, a proxied upload takes eight times the writes.
const MAX_MEMBER_FRAME_BYTES: u32 = 128 << 10;
/// Maximum number of concurrent requests on a connection from another region, which carries those of all users of one server.
const MAX_REGION_STREAMS: u32 = 4_096;
/// How long a client may take to send a request head.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long in-flight requests may take after shutdown starts.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// An error while binding a port.
#[derive(Debug, thiserror::Error)]
#[error("listen on {address} for {purpose}: {source}{}", hint(.source))]
pub struct ListenError {
    address: SocketAddr,
    purpose: &'static str,
    #[source]
    source: std::io::Error,
}

fn hint(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "; another process is using it (a second agent?): stop that one, or choose other ports in the configuration"
        }
        std::io::ErrorKind::AddrNotAvailable => "; this machine does not have that address",
        std::io::ErrorKind::PermissionDenied => "; ports below 1024 need root",
        _ => "",
    }
}

/// The remote address of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub(crate) SocketAddr);

/// Cancelled when the agent stops listening. Long-running streams should end then.
#[derive(Clone)]
pub(crate) struct Stopping(pub(crate) CancellationToken);

/// A bound TCP listener.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    /// The bound address, including the assigned port if port zero was requested.
    pub address: SocketAddr,
}

impl Listener {
    /// Duplicates the listener, so that the copy can be served before this one is. Connections wait in the backlog while neither is served.
    ///
    /// # Errors
    /// If the socket cannot be duplicated.
    pub fn share(&self) -> std::io::Result<Listener> {
        let socket = self.listener.as_fd().try_clone_to_owned()?;
        Ok(Listener { listener: TcpListener::from_std(socket.into())?, address: self.address })
    }
}

/// Binds `address`.
///
/// # Errors
/// If binding fails. The error suggests a fix.
pub async fn listen(address: SocketAddr, purpose: &'static str) -> Result<Listener, ListenError> {
    let fail = |source| ListenError { address, purpose, source };
    let listener = TcpListener::bind(address).await.map_err(fail)?;
    let address = listener.local_addr().map_err(fail)?;
    Ok(Listener { listener, address })
}

/// Handle to a service that runs on a port until it is stopped.
#[derive(Clone, Debug)]
pub struct Serving {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Serving {
    /// Stops accepting connections, and waits up to two seconds for in-flight requests.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::debug!("aborted requests that outlasted the shutdown timeout");
        }
    }
}

/// Serves `router` on a port. Each request carries its [`Caller`] as an extension.
pub fn serve(listener: Listener, router: Router, acceptor: Acceptor) -> Serving {
    serve_on(listener, router, acceptor, None)
}

/// As [`serve`], for a server's RPC port. While there are other servers, new connections from clients get a runtime of their own. A single
/// server has no Raft heartbeats to protect, and under load the second runtime gets too little CPU time for the nodes' heartbeats.
pub fn serve_rpc(listener: Listener, router: Router, acceptor: Acceptor, consensus: floe_consensus::Consensus) -> Serving {
    serve_on(listener, router, acceptor, Some(consensus))
}

fn serve_on(listener: Listener, router: Router, acceptor: Acceptor, consensus: Option<floe_consensus::Consensus>) -> Serving {
    let serving = Serving { stop: CancellationToken::new(), tasks: TaskTracker::new() };
    let (stop, tasks) = (serving.stop.clone(), serving.tasks.clone());
    serving.tasks.spawn(Work::Essential("listener").supervise(async move {
        let slots = Slots::new(if acceptor.is_for_users() { Limits::http() } else { Limits::rpc() });
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = listener.listener.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok((stream, address)) => (stream, Peer(address)),
                Err(error) => {
                    // Most likely out of file descriptors. Wait for other connections to close.
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(slot) = slots.admit(peer.0.ip()) else {
                tracing::debug!(peer = %peer.0, "refused a connection: the port is at its connection limit");
                continue;
            };
            // Do not delay small responses.
            let _ = stream.set_nodelay(true);
            let (router, stop, acceptor) = (router.clone(), stop.clone(), acceptor.clone());
            let isolates_clients = consensus.as_ref().is_some_and(|consensus| consensus.members().len() != 1);
            tasks.spawn(async move {
                let activity = Activity::new(slot, stop.child_token());
                let serve = async {
                    let accepted = stop.run_until_cancelled(handshake(stream, &acceptor, &activity)).await.flatten();
                    let Some((stream, caller)) = accepted else { return };
                    let region = acceptor.is_for_regions().then(|| Arc::new(region::Connection::new(stream.peer_certificates())));
                    let is_client = matches!(&caller, Caller::Member(member) if member.role == floe_pki::Role::Client);
                    let (stopping, activity) = (Stopping(stop.clone()), activity.clone());
                    let run = move |stream| connection(stream, (caller, peer, region), router, stopping, activity);
                    if isolates_clients && is_client { client_runtime::run(stream, run).await } else { run(stream).await }
                };
                tokio::select! {
                    () = serve => {}
                    () = activity.watch() => tracing::debug!(peer = %peer.0, "closed a stalled or excess connection"),
                }
            });
            // Yield, because an evicted connection releases its file descriptor only when its task runs.
            tokio::task::yield_now().await;
        }
    }));
    serving
}

async fn handshake(stream: TcpStream, acceptor: &Acceptor, activity: &Activity) -> Option<(Stream, Caller)> {
    let (stream, caller) = acceptor.accept(stream).await.inspect_err(|error| tracing::debug!(%error, "a handshake failed")).ok()?;
    // On the RPC port, the handshake authenticates the connection. API users authenticate later, with a token.
    if !acceptor.is_for_users() && caller != Caller::Anonymous {
        activity.authenticate();
    }
    activity.note_progress();
    Some((stream, caller))
}

async fn respond(router: Router, request: Request<Incoming>, activity: Arc<Activity>) -> Result<Response, Infallible> {
    activity.note_request();
    let has_body = !request.body().is_end_stream();
    // Pause the stall timer while the request is handled, except for RPC callers without a certificate, who can make only short calls.
    let _pause = (request.extensions().get::<Caller>() != Some(&Caller::Anonymous)).then(|| activity.pause_timer());
    let is_http2 = request.version() == Version::HTTP_2;
    let response = if has_body && is_http2 && request.extensions().get::<Caller>() == Some(&Caller::Trusted) {
        upload::route(router, request.map(Body::new)).await?
    } else {
        router.oneshot(request).await?
    };
    activity.has_unread_body.store(has_body && !is_http2 && !response.status().is_success(), Ordering::Relaxed);
    Ok(if activity.slot.is_authenticated() { response } else { response.map(|body| WatchedBody::wrap(body, activity)) })
}

/// Who is at the other end of a connection. The last part is set on the federation port.
type Origin = (Caller, Peer, Option<Arc<region::Connection>>);

async fn connection(stream: Stream, (caller, peer, region): Origin, router: Router, stopping: Stopping, activity: Arc<Activity>) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(MAX_HEADER_BYTES.max(8192) * 4);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(MAX_HEADER_BYTES).unwrap_or(u32::MAX))
        .keep_alive_interval(Duration::from_secs(15));
    if matches!(caller, Caller::Member(_)) {
        builder.http2().max_pending_accept_reset_streams(MAX_MEMBER_RESETS).max_frame_size(MAX_MEMBER_FRAME_BYTES);
    }
    if region.is_some() {
        builder
            .http2()
            .max_concurrent_streams(MAX_REGION_STREAMS)
            .max_pending_accept_reset_streams(MAX_REGION_STREAMS as usize)
            .initial_stream_window_size(REGION_STREAM_WINDOW)
            .initial_connection_window_size(REGION_CONNECTION_WINDOW);
    }
    let (socket, draining) = (Socket::new(stream, activity.clone()), activity.draining.clone());
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller.clone());
        request.extensions_mut().insert(stopping.clone());
        request.extensions_mut().insert(peer);
        if let Some(region) = &region {
            request.extensions_mut().insert(region.clone());
        }
        request.extensions_mut().insert(activity.clone());
        respond(router.clone(), request, activity.clone())
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(socket), service);
    tokio::pin!(connection);
    tokio::select! {
        result = connection.as_mut() => {
            if let Err(error) = result {
                tracing::debug!(%error, "connection closed with an error");
            }
            return;
        }
        () = draining.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}
