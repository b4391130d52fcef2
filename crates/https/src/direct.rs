//! One request over a stream that the caller has opened, such as a Unix socket. Dropping the future cancels the request.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, Response, body::Incoming, client::conn, header, http::request::Builder};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{convert::Infallible, error::Error};
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends an HTTP/1.1 request. The connection lasts until `read` has handled the response.
pub async fn http1<F: Future>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> hyper::Result<F::Output> {
    let (mut sender, connection) = conn::http1::handshake(TokioIo::new(stream)).await?;
    drive(connection, async { Ok(read(sender.send_request(request).await?).await) }).await
}

/// Makes a unary gRPC call. The response's body is still framed. Its trailers are merged into its headers, which is where a call that fails
/// immediately has its status.
pub async fn grpc(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Builder,
    message: &[u8],
    max_response_bytes: usize,
) -> Result<Response<Bytes>, Box<dyn Error + Send + Sync>> {
    let frame = Bytes::from([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat());
    let request = request.header(header::CONTENT_TYPE, "application/grpc").header(header::TE, "trailers").body(Full::new(frame))?;
    let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let exchange = async {
        let (mut head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, max_response_bytes).collect().await?;
        head.headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    drive(connection, exchange).await
}

/// Drives `connection` until `exchange` completes. The end of the connection is ignored here, so that the exchange can read the remaining
/// data before it notices the end itself.
async fn drive<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    let connection = async {
        drop(connection.await);
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        result = exchange => result,
        never = connection => match never {},
    }
}
