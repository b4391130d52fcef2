//! Opens the underlying connection for a request, either directly or through a proxy.

use crate::proxy::{Proxies, is_https, port};
use hyper::{
    Uri,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::{
            Connected, Connection, HttpConnector,
            proxy::{SocksV5, Tunnel},
        },
        proxy::matcher::Intercept,
    },
    rt::TokioIo,
};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::net::TcpStream;
use tower::{BoxError, Service, ServiceExt};

type Socket = MaybeHttpsStream<TokioIo<TcpStream>>;

#[derive(Clone)]
pub(crate) struct Connector {
    tcp: HttpConnector,
    proxies: Proxies,
    timeout: Duration,
}

impl Connector {
    pub(crate) fn new(proxies: Proxies, timeout: Duration) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(timeout));
        Self { tcp, proxies, timeout }
    }

    async fn connect(self, target: Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxies.select(&target)? else {
            return Ok(Stream { socket: Socket::Http(self.tcp.oneshot(target).await?), is_forwarded: false });
        };
        let stream = tokio::time::timeout(self.timeout, connect_via_proxy(self.tcp, &proxy, target)).await;
        let stream = stream.unwrap_or_else(|_| Err("timed out".into()));
        stream.map_err(|error| {
            format!("proxy {} (list the host in NO_PROXY to bypass it): {}", proxy.uri(), floe_errors::chain(&*error)).into()
        })
    }
}

async fn connect_via_proxy(tcp: HttpConnector, proxy: &Intercept, target: Uri) -> Result<Stream, BoxError> {
    let address = proxy.uri().clone();
    if matches!(address.scheme_str(), Some("socks5" | "socks5h")) {
        let mut socks = SocksV5::new(with_port(&address)?, tcp);
        if let Some((user, password)) = proxy.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        let target = with_port(&target)?;
        return Ok(Stream { socket: Socket::Http(socks.oneshot(target).await?), is_forwarded: false });
    }
    let socket = if is_https(&address) {
        // Verify the proxy against the system trust store: the configured CA file and client certificate apply only to the target.
        let tls = tokio::task::spawn_blocking(|| crate::client_config(None)).await??;
        HttpsConnector::from((tcp, tls)).call(address.clone()).await?
    } else {
        Socket::Http(tcp.oneshot(address.clone()).await?)
    };
    if !is_https(&target) {
        return Ok(Stream { socket, is_forwarded: true });
    }
    let mut tunnel = Tunnel::new(address, OpenSocket(Some(socket)));
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    Ok(Stream { socket: tunnel.call(target).await?, is_forwarded: false })
}

fn with_port(uri: &Uri) -> Result<Uri, hyper::http::uri::InvalidUri> {
    format!("tcp://{}:{}", uri.host().unwrap_or_default(), port(uri)).parse()
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

/// Hands an open socket to [`Tunnel`], which expects a connector.
struct OpenSocket(Option<Socket>);

impl Service<Uri> for OpenSocket {
    type Response = Socket;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Socket>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        std::future::ready(self.0.take().ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

pub(crate) struct Stream {
    socket: Socket,
    /// The peer is a proxy that forwards plain HTTP, so requests must carry absolute URLs.
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buffer)
    }

    // Without vectored writes hyper copies every request body into its own buffer.
    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffers: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, buffers)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
