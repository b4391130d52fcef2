//! An in-process fake S3 store. It verifies every signature with its own implementation, keeps objects in memory, returns small list pages,
//! and injects faults on request.
//!
//! Shared by the tests of several crates through `#[path]`; each uses only a part.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod handler;
mod signature;

use bytes::Bytes;
use handler::{Reply, S3Request, execute};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    net::{IpAddr, SocketAddr, TcpListener},
    sync::{Arc, Mutex, MutexGuard, mpsc},
    thread,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        self, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

pub const BUCKET: &str = "backups";
pub const REGION: &str = "fsn1";
pub const KEY_ID: &str = "AKIDTEST";
/// Includes characters that need care in encoding and parsing.
pub const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfi=YEXAMPLEKEY";
/// The CA that signed the fake's certificate.
pub const CA_CERT: &str = include_str!("tls/ca.pem");
const CERTIFICATE: &str = include_str!("tls/server.pem");
const PRIVATE_KEY: &str = include_str!("tls/server.key");
/// Maximum number of keys per page, regardless of the request.
const PAGE_SIZE: usize = 2;

/// A fault injected into one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Rejects the call with this status and code.
    Reject(u16, &'static str),
    /// Drops the connection before executing the call.
    DisconnectBefore,
    /// Executes the call, then drops the connection without responding.
    DisconnectAfter,
    /// Executes the call, but sends only half of the response body.
    PartialResponse,
    /// Stores only half of the data, and reports success.
    Truncate,
    /// Responds with status 200 and an error body.
    LateError,
}

/// A stored object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    pub bytes: Bytes,
    pub meta: BTreeMap<String, String>,
}

/// An incomplete multipart upload.
#[derive(Clone, Debug, Default)]
pub struct MultipartUpload {
    pub key: String,
    pub meta: BTreeMap<String, String>,
    pub parts: BTreeMap<u32, Bytes>,
}

/// The fake's state.
#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Stored>,
    pub uploads: BTreeMap<String, MultipartUpload>,
    /// Pending faults, each with the operation that it applies to: see [`S3Request::operation`].
    pub faults: VecDeque<(&'static str, Fault)>,
    /// How many seconds the store's clock is ahead.
    pub clock_ahead: i64,
    /// The requested operations, including those that failed.
    pub log: Vec<&'static str>,
    upload_counter: u32,
}

/// A running fake store. It runs until the test process exits.
pub struct Fake {
    pub address: SocketAddr,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

impl Fake {
    /// Starts a plain HTTP store on loopback.
    pub fn start() -> Fake {
        Self::run(IpAddr::from([127, 0, 0, 1]), None)
    }

    /// Starts an HTTPS store on `ip`, with a certificate signed by [`CA_CERT`].
    pub fn start_tls(ip: IpAddr) -> Fake {
        let chain = CertificateDer::pem_slice_iter(CERTIFICATE.as_bytes()).map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_slice(PRIVATE_KEY.as_bytes()).unwrap();
        #[expect(deprecated, reason = "the provider of floe-pki")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        Self::run(ip, Some(Arc::new(config.with_no_client_auth().with_single_cert(chain, key).unwrap()).into()))
    }

    fn run(ip: IpAddr, tls: Option<TlsAcceptor>) -> Fake {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::<Mutex<State>>::default();
        let (shared, scheme) = (state.clone(), if tls.is_some() { "https" } else { "http" });
        let (ready, is_ready) = mpsc::channel();
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                ready.send(()).unwrap();
                while let Ok((stream, _)) = listener.accept().await {
                    let (state, tls) = (shared.clone(), tls.clone());
                    tokio::spawn(async move {
                        match tls {
                            None => serve(stream, state).await,
                            Some(tls) => {
                                if let Ok(stream) = tls.accept(stream).await {
                                    serve(stream, state).await;
                                }
                            }
                        }
                    });
                }
            });
        });
        is_ready.recv().unwrap();
        Fake { address, scheme, state }
    }

    pub fn endpoint(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Injects a fault into the next call of this operation. `*` matches any.
    pub fn fail(&self, operation: &'static str, fault: Fault) {
        self.state().faults.push_back((operation, fault));
    }

    /// Injects the same fault `times` times.
    pub fn fail_times(&self, times: usize, operation: &'static str, fault: Fault) {
        (0..times).for_each(|_| self.fail(operation, fault));
    }

    /// The keys of all stored objects.
    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: Arc<Mutex<State>>) {
    let service = service_fn(move |request| handle(request, state.clone()));
    // Connection errors are expected when faults are injected.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Responds to a request, or drops the connection.
async fn handle(
    request: Request<Incoming>,
    state: Arc<Mutex<State>>,
) -> io::Result<Response<http_body_util::combinators::BoxBody<Bytes, io::Error>>> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let mut state = state.lock().unwrap();
    let call = S3Request::parse(&parts, &body);
    state.log.push(call.operation);
    let position = state.faults.iter().position(|(operation, _)| *operation == "*" || *operation == call.operation);
    let fault = position.and_then(|at| state.faults.remove(at)).map(|(_, fault)| fault);
    let verified = signature::verify(&parts, &body, state.clock_ahead);
    let is_head = parts.method == hyper::Method::HEAD;
    let disconnect = || io::Error::other("injected disconnect");
    let reply = match (verified, fault) {
        (Err(reply), _) => reply,
        (_, Some(Fault::Reject(status, code))) => Reply::error(status, code, "a test wants it so"),
        (_, Some(Fault::DisconnectBefore)) => return Err(disconnect()),
        (Ok(()), fault) => execute(&mut state, &call, fault == Some(Fault::Truncate)),
    };
    let date = signature::date(state.clock_ahead);
    match fault {
        Some(Fault::DisconnectAfter) => Err(disconnect()),
        // A HEAD response has no body to carry a late error.
        Some(Fault::LateError) if is_head => Ok(full_response(Reply::error(500, "InternalError", "a test wants it so"), &date, true)),
        Some(Fault::LateError) => Ok(full_response(Reply::late_error(), &date, is_head)),
        Some(Fault::PartialResponse) if !is_head => Ok(partial_response(reply, &date)),
        _ => Ok(full_response(reply, &date, is_head)),
    }
}

fn head(reply: &Reply, date: &str) -> hyper::http::response::Builder {
    let mut head = Response::builder().status(reply.status).header("date", date);
    for (name, value) in &reply.headers {
        head = head.header(name, value);
    }
    head
}

fn full_response(reply: Reply, date: &str, is_head: bool) -> Response<http_body_util::combinators::BoxBody<Bytes, io::Error>> {
    let head = head(&reply, date);
    let body = if is_head { Bytes::new() } else { reply.body };
    head.body(Full::new(body).map_err(|never| match never {}).boxed()).unwrap()
}

/// Declares the full content length, but sends only half of the body.
fn partial_response(reply: Reply, date: &str) -> Response<http_body_util::combinators::BoxBody<Bytes, io::Error>> {
    let head = head(&reply, date).header("content-length", reply.body.len().max(2));
    let body = reply.body.slice(..reply.body.len() / 2);
    head.body(Full::new(body).map_err(|never| match never {}).boxed()).unwrap()
}
