//! An HTTP client connection that is established on demand.

use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

/// The protocol that a server's usual clients use.
#[derive(Clone, Copy)]
pub(crate) enum Protocol {
    /// Nomad's clients and curl, without TLS.
    Http1,
    /// gRPC.
    Http2,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

pub(crate) struct Connection {
    address: String,
    protocol: Protocol,
    sender: Option<Sender>,
    /// The local token that authenticates root to a floe agent.
    token: Option<String>,
}

/// A fully read response.
pub(crate) struct Reply {
    /// Whether the request succeeded, by HTTP status and, if present, the `grpc-status` header or trailer.
    pub(crate) is_ok: bool,
    pub(crate) body: Bytes,
}

impl Sender {
    async fn connect(address: &str, protocol: Protocol) -> Option<Self> {
        let stream = TcpStream::connect(address).await.ok()?;
        stream.set_nodelay(true).ok()?;
        let stream = TokioIo::new(stream);
        Some(match protocol {
            Protocol::Http1 => {
                let (sender, connection) = http1::handshake(stream).await.ok()?;
                tokio::spawn(connection);
                Self::Http1(sender)
            }
            Protocol::Http2 => {
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.ok()?;
                tokio::spawn(connection);
                Self::Http2(sender)
            }
        })
    }

    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
            Self::Http2(sender) => sender.send_request(request).await,
        }
    }
}

impl Connection {
    pub(crate) fn new(address: String, protocol: Protocol) -> Self {
        Self { address, protocol, sender: None, token: None }
    }

    /// Sends a request. Returns `None` if the connection broke or could not be established.
    pub(crate) async fn send(&mut self, method: &str, path: &str, content_type: &str, body: Vec<u8>) -> Option<Reply> {
        let (sender, response) = self.start(method, path, content_type, body).await?;
        let reply = Self::read(response).await?;
        self.sender = Some(sender);
        Some(reply)
    }

    /// Sends a GET request and discards the body as it arrives. Returns its size in bytes, or `None` if the request failed.
    #[allow(dead_code, reason = "not every benchmark has large responses")]
    pub(crate) async fn download(&mut self, path: &str) -> Option<u64> {
        let (sender, response) = self.start("GET", path, "application/json", Vec::new()).await?;
        let (mut body, mut bytes) = (response.status().is_success().then(|| response.into_body())?, 0);
        while let Some(frame) = body.frame().await {
            bytes += frame.ok()?.data_ref().map_or(0, Bytes::len) as u64;
        }
        self.sender = Some(sender);
        Some(bytes)
    }

    async fn start(&mut self, method: &str, path: &str, content_type: &str, body: Vec<u8>) -> Option<(Sender, Response<Incoming>)> {
        // Take the sender out, so that a request cancelled mid-response does not leave an unusable connection behind.
        let mut sender = match self.sender.take().filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => {
                let sender = Sender::connect(&self.address, self.protocol).await?;
                let port = self.address.rsplit(':').next().unwrap_or_default();
                self.token = std::fs::read_to_string(format!("/run/floe/tokens/{port}")).ok();
                sender
            }
        };
        let request = Request::builder().method(method).header("content-type", content_type);
        let request = match &self.token {
            Some(token) => request.header("x-nomad-token", token),
            None => request,
        };
        let request = match self.protocol {
            Protocol::Http1 => request.uri(path).header("host", &self.address),
            Protocol::Http2 => request.uri(format!("http://{}{path}", self.address)).header("te", "trailers"),
        };
        let response = sender.send(request.body(Full::new(body.into())).ok()?).await.ok()?;
        Some((sender, response))
    }

    async fn read(response: Response<Incoming>) -> Option<Reply> {
        let is_http_ok = response.status() == hyper::StatusCode::OK;
        let text = |v: &hyper::header::HeaderValue| v.to_str().ok().map(str::to_owned);
        let header_status = response.headers().get("grpc-status").and_then(text);
        let body = response.into_body().collect().await.ok()?;
        let grpc = body.trailers().and_then(|t| t.get("grpc-status")).and_then(text).or(header_status);
        Some(Reply { is_ok: is_http_ok && grpc.is_none_or(|status| status == "0"), body: body.to_bytes() })
    }
}
