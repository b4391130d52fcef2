//! TCP connections to services, each over its own WebSocket.
//!
//! Binary messages carry the data, and an empty one ends its direction. The server closes the WebSocket when both have ended.

use super::{ApiClient, ApiError, RESPONSE_TIMEOUT};
use crate::{
    node::{PROXY_CHUNK_BYTES, PROXY_PING_INTERVAL},
    route::{Endpoint, endpoint::ProxyService},
};
use bytes::{Bytes, BytesMut};
use futures::{Sink, SinkExt, Stream, StreamExt};
use reqwest::Method;
use std::{convert::Infallible, io};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
};
use tokio_tungstenite::tungstenite::{self, Message, protocol::frame::coding::CloseCode};

/// The largest message of an upload. Each message wakes every process on its way.
const UPLOAD_BYTES: usize = 4 * PROXY_CHUNK_BYTES;

/// Why a proxied connection failed.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The connection to the service was not opened.
    #[error(transparent)]
    Open(#[from] ApiError),
    /// The server ended the connection, or the connection to the server broke.
    #[error("{0}")]
    Remote(String),
    /// The local program broke its connection.
    #[error("the local connection broke: {0}")]
    Local(#[from] io::Error),
}

fn port_query(port: Option<&str>) -> Vec<(&'static str, String)> {
    port.map(|port| ("port", port.to_owned())).into_iter().collect()
}

impl ApiClient {
    /// Checks, without connecting, that [`ApiClient::proxy`] is permitted and has an instance to try.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request.
    pub async fn check_proxy(&self, service: &str, port: Option<&str>) -> Result<(), ApiError> {
        let mut query = port_query(port);
        query.push(("check", "true".to_owned()));
        self.send(Method::GET, &ProxyService(service.to_owned()).path(), &query, None, Some(RESPONSE_TIMEOUT)).await.map(drop)
    }

    /// Connects `local` to a healthy instance of a service, until both directions have ended. `port` is a label or a number.
    ///
    /// # Errors
    /// If the connection cannot be opened, or breaks. `local` is then reset, so that truncated data does not look complete.
    pub async fn proxy(&self, service: &str, port: Option<&str>, mut local: TcpStream) -> Result<(), ProxyError> {
        let relay = async {
            local.set_nodelay(true)?;
            let query = port_query(port);
            let opened =
                tokio::time::timeout(RESPONSE_TIMEOUT, self.open_socket(ProxyService(service.to_owned()).path(), &query, true)).await;
            let socket = opened.map_err(|_| ProxyError::Remote("no response from the server before the timeout".to_owned()))??;
            let ((to_server, from_server), (from_local, to_local)) = (socket.split(), local.split());
            tokio::select! {
                sent = upload(from_local, to_server) => sent.map(|never| match never {}).map_err(ProxyError::Local),
                received = download(from_server, to_local) => received,
            }
        };
        let result = relay.await;
        if result.is_err() {
            // This fails only if the socket is already unusable.
            let _ = local.set_zero_linger();
        }
        result
    }
}

/// Sends the local program's data, and pings while there is none.
async fn upload(mut from_local: ReadHalf<'_>, mut to_server: impl Sink<Message> + Unpin) -> io::Result<Infallible> {
    let (mut buffer, mut is_open) = (BytesMut::new(), true);
    loop {
        if buffer.capacity() < PROXY_CHUNK_BYTES {
            buffer = BytesMut::with_capacity(UPLOAD_BYTES);
        }
        let message = tokio::select! {
            read = from_local.read_buf(&mut buffer), if is_open => {
                is_open = read? > 0;
                Message::Binary(buffer.split().freeze())
            }
            () = tokio::time::sleep(PROXY_PING_INTERVAL) => Message::Ping(Bytes::new()),
        };
        if to_server.send(message).await.is_err() {
            // Let the download deliver the data that has arrived, and report the cause.
            return std::future::pending().await;
        }
    }
}

/// Delivers the service's data until the server closes the WebSocket.
async fn download(
    mut from_server: impl Stream<Item = Result<Message, tungstenite::Error>> + Unpin,
    mut to_local: WriteHalf<'_>,
) -> Result<(), ProxyError> {
    loop {
        match from_server.next().await {
            Some(Ok(Message::Binary(data))) if data.is_empty() => to_local.shutdown().await?,
            Some(Ok(Message::Binary(data))) => to_local.write_all(&data).await?,
            Some(Ok(Message::Close(Some(close)))) if close.code == CloseCode::Normal => return Ok(()),
            Some(Ok(Message::Close(Some(close)))) => return Err(ProxyError::Remote(close.reason.to_string())),
            Some(Ok(Message::Close(None))) | None => return Err(ProxyError::Remote("the server closed the connection".to_owned())),
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(ProxyError::Remote(format!("lost the connection to the server: {error}"))),
        }
    }
}
