//! The loopback proxy of `floe ui`, for agents that a browser cannot reach or verify.
//!
//! It adds no token: the page signs in like any other. Other local users must not get even a tokenless connection to the agent, which may
//! run without ACLs, so each request needs a cookie that only the first visitor of the printed link receives.

use anyhow::Context;
use bytes::Bytes;
use floe_api::ApiClient;
use futures::TryStreamExt;
use http_body_util::{BodyExt, Full, Limited, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    HeaderMap, Request, StatusCode,
    body::{Frame, Incoming},
    header::{self, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::net::TcpListener;
use uuid::Uuid;

/// Maximum size of a request body, which is above the API's limit for everything that the UI sends.
const MAX_BODY_BYTES: usize = 32 << 20;
/// Pause after a failed accept, as when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

type Response = hyper::Response<UnsyncBoxBody<Bytes, io::Error>>;

pub(super) struct UiProxy {
    listener: TcpListener,
    gate: Arc<Gate>,
}

struct Gate {
    client: ApiClient,
    address: SocketAddr,
    /// The path of the link, which works once.
    entry: String,
    is_entry_used: AtomicBool,
    /// `NAME=SECRET`.
    cookie: String,
    /// Where the link leads.
    page: HeaderValue,
}

impl UiProxy {
    /// Listens on a free loopback port. The link leads to `page`, a path with an optional query.
    pub(super) async fn bind(client: ApiClient, page: &str) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen on 127.0.0.1")?;
        let address = listener.local_addr()?;
        let entry = format!("/open/{}", Uuid::new_v4().simple());
        // Browsers share a host's cookies between its ports.
        let cookie = format!("floe-ui-{}={}", address.port(), Uuid::new_v4().simple());
        let gate = Gate { client, address, entry, is_entry_used: AtomicBool::new(false), cookie, page: page.try_into()? };
        Ok(Self { listener, gate: Arc::new(gate) })
    }

    pub(super) fn link(&self) -> String {
        format!("http://{}{}", self.gate.address, self.gate.entry)
    }

    pub(super) async fn serve(self) -> Infallible {
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let gate = self.gate.clone();
            let service = service_fn(move |request| {
                let gate = gate.clone();
                async move { Ok::<_, Infallible>(gate.respond(request).await) }
            });
            // The browser notices a failed connection itself.
            tokio::spawn(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).with_upgrades());
        }
    }
}

impl Gate {
    async fn respond(&self, request: Request<Incoming>) -> Response {
        let headers = request.headers();
        let is_own_host = headers.get(header::HOST).is_some_and(|host| *host == self.address.to_string());
        let is_own_origin = headers.get(header::ORIGIN).is_none_or(|origin| *origin == format!("http://{}", self.address));
        if !is_own_host || !is_own_origin {
            return text(StatusCode::FORBIDDEN, "requests from other sites are not allowed");
        }
        let is_entry = is_same_secret(request.uri().path(), &self.entry);
        let is_admitted = self.has_cookie(headers) || is_entry && !self.is_entry_used.swap(true, Ordering::Relaxed);
        if !is_admitted {
            return text(StatusCode::FORBIDDEN, "the link of floe ui works in one browser only: run floe ui again for a new link");
        }
        if is_entry || request.uri().path() == "/" {
            return self.redirect();
        }
        self.forward(request).await.unwrap_or_else(|error| text(StatusCode::BAD_GATEWAY, &error.to_string()))
    }

    fn has_cookie(&self, headers: &HeaderMap) -> bool {
        let lines = headers.get_all(header::COOKIE).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()).into_owned());
        lines.into_iter().any(|line| line.split(';').any(|cookie| is_same_secret(cookie.trim(), &self.cookie)))
    }

    /// Sets the cookie and leads to the page. The browser keeps the link's fragment, which has the one-time token.
    fn redirect(&self) -> Response {
        let mut response = text(StatusCode::SEE_OTHER, "");
        let cookie = HeaderValue::try_from(format!("{}; Path=/; HttpOnly; SameSite=Strict", self.cookie));
        response.headers_mut().insert(header::SET_COOKIE, cookie.expect("invariant: the cookie is ASCII"));
        response.headers_mut().insert(header::LOCATION, self.page.clone());
        response
    }

    async fn forward(&self, mut request: Request<Incoming>) -> anyhow::Result<Response> {
        let browser = hyper::upgrade::on(&mut request);
        let (mut head, body) = request.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(|error| anyhow::anyhow!("read the request: {error}"))?;
        remove_connection_headers(&mut head.headers);
        // The cookies of 127.0.0.1 also belong to other programs.
        head.headers.remove(header::COOKIE);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let upstream = self.client.forward(head.method, target, &head.headers, body.to_bytes()).await?;
        let mut response = text(upstream.status(), "");
        *response.headers_mut() = upstream.headers().clone();
        remove_connection_headers(response.headers_mut());
        response.headers_mut().remove(header::SET_COOKIE);
        if upstream.status() == StatusCode::SWITCHING_PROTOCOLS {
            let mut agent = upstream.upgrade().await?;
            tokio::spawn(async move {
                let mut browser = TokioIo::new(browser.await.map_err(io::Error::other)?);
                tokio::io::copy_bidirectional(&mut browser, &mut agent).await
            });
        } else {
            *response.body_mut() = StreamBody::new(upstream.bytes_stream().map_ok(Frame::data).map_err(io::Error::other)).boxed_unsync();
        }
        Ok(response)
    }
}

/// Removes the headers that describe one connection, except those of an upgrade.
fn remove_connection_headers(headers: &mut HeaderMap) {
    headers.remove(header::TRANSFER_ENCODING);
    if !headers.contains_key(header::UPGRADE) {
        headers.remove(header::CONNECTION);
    }
}

/// Compares in a time that does not depend on where the texts differ.
fn is_same_secret(given: &str, secret: &str) -> bool {
    given.len() == secret.len() && given.bytes().zip(secret.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

fn text(status: StatusCode, message: &str) -> Response {
    let mut response = Response::new(Full::new(Bytes::from(message.to_owned())).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
