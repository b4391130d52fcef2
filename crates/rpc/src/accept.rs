//! The server side: TLS handshakes and caller identification.

use crate::{Security, channels::log_clock_lag};
use floe_pki::{CertificateDer, Credentials, Peer};
use rustls::ServerConfig;
use std::{
    io,
    net::IpAddr,
    os::fd::AsFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};

/// The first byte of a TLS connection: the handshake record type.
const TLS_HANDSHAKE: u8 = 22;
/// The response to plaintext HTTP from another machine, which would expose the caller's token on the network.
const HTTPS_REQUIRED_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n\
    this port speaks HTTPS with other machines: write https:// in place of http://\n";
/// Timeout for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The identity of the other end of a connection.
#[derive(Clone, Debug, PartialEq)]
pub enum Caller {
    /// Not authenticated by the connection. With plaintext RPC on loopback, anyone who can reach the port is trusted; on the API port, ACL
    /// tokens authenticate users.
    Trusted,
    /// A member of the cluster.
    Member(Arc<Peer>),
    /// A caller without a certificate, which can only request to join.
    Anonymous,
}

/// A plaintext or TLS connection.
pub enum Stream {
    /// Plaintext.
    Plain(TcpStream),
    /// Encrypted.
    Tls(Box<TlsStream<TcpStream>>),
}

/// Selects the TLS configuration for an API client, given its SNI host name (if any) and the local address that it connected to.
pub type TlsSelector = Arc<dyn Fn(Option<&str>, IpAddr) -> io::Result<Arc<ServerConfig>> + Send + Sync>;

/// Accepts connections from agents, API clients or other regions.
#[derive(Clone)]
pub struct Acceptor(Mode);

#[derive(Clone)]
enum Mode {
    Agents(Security),
    Users { tls: Option<TlsSelector>, allow_plaintext: bool },
    Regions(Arc<ServerConfig>),
}

impl Acceptor {
    /// Accepts agent connections with the given transport security.
    pub fn new(security: Security) -> Self {
        Self(Mode::Agents(security))
    }

    /// Accepts API clients: plaintext from loopback, and TLS from elsewhere. With `allow_plaintext`, remote clients may use plaintext too.
    pub fn for_users(tls: Option<TlsSelector>, allow_plaintext: bool) -> Self {
        Self(Mode::Users { tls, allow_plaintext })
    }

    /// Accepts the servers of other regions. Every caller is [`Caller::Anonymous`] until a handler has verified
    /// [`Stream::peer_certificates`].
    pub fn for_regions(credentials: &Credentials) -> Self {
        Self(Mode::Regions(credentials.federation_server_config()))
    }

    /// Whether this accepts the servers of other regions.
    pub fn is_for_regions(&self) -> bool {
        matches!(self.0, Mode::Regions(_))
    }

    /// Whether this accepts API clients rather than agents.
    pub fn is_for_users(&self) -> bool {
        matches!(self.0, Mode::Users { .. })
    }

    /// Performs the handshake and identifies the caller.
    ///
    /// # Errors
    /// If the handshake fails or takes longer than ten seconds.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Caller)> {
        let credentials = match &self.0 {
            Mode::Agents(Security::Tls(credentials)) => credentials,
            Mode::Agents(Security::Plain) => return Ok((Stream::Plain(stream), Caller::Trusted)),
            Mode::Regions(config) => {
                let accepted = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config.clone()).accept(stream)).await;
                return Ok((Stream::Tls(Box::new(accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??)), Caller::Anonymous));
            }
            Mode::Users { tls, allow_plaintext } => {
                let accepted = timeout(HANDSHAKE_TIMEOUT, accept_user(stream, tls.as_ref(), *allow_plaintext)).await;
                return Ok((accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??, Caller::Trusted));
            }
        };
        let handshake = TlsAcceptor::from(credentials.server_config()).accept(stream);
        let result = timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
        let stream = result.inspect_err(|_| log_clock_lag(credentials))?;
        let caller = match credentials.peer(stream.get_ref().1.peer_certificates()) {
            Ok(Some(peer)) => Caller::Member(Arc::new(peer)),
            Ok(None) => Caller::Anonymous,
            Err(error) => return Err(io::Error::other(error)),
        };
        Ok((Stream::Tls(Box::new(stream)), caller))
    }
}

/// Accepts an API client. The first byte distinguishes TLS from plain HTTP, so both share one port.
async fn accept_user(mut stream: TcpStream, tls: Option<&TlsSelector>, allow_plaintext: bool) -> io::Result<Stream> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first == [TLS_HANDSHAKE]
        && let Some(select) = tls
    {
        let local_ip = stream.local_addr()?.ip().to_canonical();
        let started = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let config = select(started.client_hello().server_name(), local_ip)?;
        return Ok(Stream::Tls(Box::new(started.into_stream(config).await?)));
    }
    if allow_plaintext || stream.peer_addr()?.ip().to_canonical().is_loopback() {
        return Ok(Stream::Plain(stream));
    }
    stream.write_all(HTTPS_REQUIRED_RESPONSE).await?;
    stream.shutdown().await?;
    Err(io::Error::other("a remote caller sent plaintext HTTP to the HTTPS port"))
}

impl Stream {
    /// Registers the socket with the current runtime, instead of the one that accepted it.
    ///
    /// # Errors
    /// If the socket cannot be duplicated or registered.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let socket = match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream.get_mut().0,
        };
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    /// The certificate chain that the peer presented. The handshake proved that the peer has the key of the first certificate.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        match self {
            Stream::Plain(_) => &[],
            Stream::Tls(stream) => stream.get_ref().1.peer_certificates().unwrap_or_default(),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_read(cx, buf),
            Stream::Tls(s) => Pin::new(s).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_write(cx, buf),
            Stream::Tls(s) => Pin::new(s).poll_write(cx, buf),
        }
    }
    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_write_vectored(cx, bufs),
            Stream::Tls(s) => Pin::new(s).poll_write_vectored(cx, bufs),
        }
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_flush(cx),
            Stream::Tls(s) => Pin::new(s).poll_flush(cx),
        }
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_shutdown(cx),
            Stream::Tls(s) => Pin::new(s).poll_shutdown(cx),
        }
    }
}
