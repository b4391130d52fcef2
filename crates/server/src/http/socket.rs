//! The message stream of an exec session or a proxied connection: a WebSocket, or its messages tunnelled from another region.

use super::{regions::RegionCaller, reply::Failure};
use axum::{
    body::{Body, Bytes},
    extract::{
        FromRequestParts, Request,
        ws::{CloseFrame, Message, WebSocketUpgrade, close_code},
    },
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::{Buf, BytesMut};
use floe_api::node::MAX_EXEC_FRAME_BYTES;
use futures::{Sink, SinkExt, Stream, StreamExt, TryStreamExt};
use std::{io, pin::Pin, time::Duration};
use tokio::io::DuplexStream;
use tokio_util::{
    codec::{Decoder, Encoder, Framed, LengthDelimitedCodec},
    io::{ReaderStream, StreamReader},
};

/// Marks a request or response between regions whose body carries WebSocket messages.
pub(super) const TUNNEL_HEADER: &str = "x-floe-tunnel";
/// How many outgoing bytes a tunnel buffers. The sender waits while the buffer is full.
const TUNNEL_BUFFER_BYTES: usize = 128 << 10;
/// Maximum size of a tunnelled message. Base64 makes exec output larger than its payload.
const MAX_TUNNEL_MESSAGE_BYTES: usize = 2 * MAX_EXEC_FRAME_BYTES;
/// How long to wait for a refused user to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a WebSocket close reason.
const MAX_REASON_BYTES: usize = 120;

pub(super) trait Messages: Stream<Item = Result<Message, axum::Error>> + Sink<Message, Error = axum::Error> + Send {}

impl<T: Stream<Item = Result<Message, axum::Error>> + Sink<Message, Error = axum::Error> + Send> Messages for T {}

pub(super) type Socket = Pin<Box<dyn Messages>>;

/// A request that can become a [`Socket`].
pub(super) enum Upgrade {
    WebSocket(WebSocketUpgrade),
    Tunnel(Body),
}

impl Upgrade {
    /// `command` is the CLI command that the error suggests.
    pub(super) async fn from_request(request: Request, command: &str) -> Result<Self, Failure> {
        let (mut parts, body) = request.into_parts();
        if parts.extensions.get::<RegionCaller>().is_some() && parts.headers.contains_key(TUNNEL_HEADER) {
            return Ok(Self::Tunnel(body));
        }
        let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await.map_err(|refusal| {
            Failure::text(refusal.status(), format!("this endpoint requires a websocket (use {command}): {}", refusal.body_text()))
        })?;
        Ok(Self::WebSocket(upgrade.max_message_size(MAX_EXEC_FRAME_BYTES).max_frame_size(MAX_EXEC_FRAME_BYTES)))
    }

    /// Accepts the request, and runs `session` in its own task.
    pub(super) fn accept<F: Future<Output = ()> + Send + 'static>(self, session: impl FnOnce(Socket) -> F + Send + 'static) -> Response {
        match self {
            Self::WebSocket(upgrade) => upgrade.on_upgrade(move |socket| session(Box::pin(socket))),
            Self::Tunnel(incoming) => {
                let (writer, outgoing) = pipe();
                tokio::spawn(session(tunnel(incoming, writer)));
                // The router exempts this content type from compression, which would buffer the stream.
                (StatusCode::SWITCHING_PROTOCOLS, [(header::CONTENT_TYPE, "application/octet-stream")], outgoing).into_response()
            }
        }
    }
}

/// Creates a body that streams what is written to the returned writer.
pub(super) fn pipe() -> (DuplexStream, Body) {
    let (writer, reader) = tokio::io::duplex(TUNNEL_BUFFER_BYTES);
    (writer, Body::from_stream(ReaderStream::with_capacity(reader, TUNNEL_BUFFER_BYTES)))
}

/// Combines the two directions of a tunnel.
pub(super) fn tunnel(incoming: Body, outgoing: DuplexStream) -> Socket {
    let incoming = StreamReader::new(incoming.into_data_stream().map_err(io::Error::other));
    let codec = MessageCodec(LengthDelimitedCodec::builder().max_frame_length(MAX_TUNNEL_MESSAGE_BYTES).new_codec());
    Box::pin(Framed::new(tokio::io::join(incoming, outgoing), codec).sink_map_err(axum::Error::new).map_err(axum::Error::new))
}

/// Closes a socket with an error message.
pub(super) async fn close(mut socket: Socket, message: &str) {
    let mut end = message.len().min(MAX_REASON_BYTES);
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    let reason = message.get(..end).unwrap_or_default().into();
    let closed = async {
        // The send fails if the user has already disconnected.
        let _ = socket.send(Message::Close(Some(CloseFrame { code: close_code::ERROR, reason }))).await;
        while let Some(Ok(_)) = socket.next().await {}
    };
    drop(tokio::time::timeout(CLOSE_TIMEOUT, closed).await);
}

/// Encodes a message as its length, its WebSocket opcode and its WebSocket payload.
struct MessageCodec(LengthDelimitedCodec);

const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

impl Encoder<Message> for MessageCodec {
    type Error = io::Error;

    fn encode(&mut self, message: Message, output: &mut BytesMut) -> io::Result<()> {
        let frame = match &message {
            Message::Text(text) => [&[TEXT], text.as_bytes()].concat(),
            Message::Binary(data) => [&[BINARY][..], data].concat(),
            Message::Close(None) => vec![CLOSE],
            Message::Close(Some(close)) => [&[CLOSE][..], &close.code.to_be_bytes(), close.reason.as_bytes()].concat(),
            Message::Ping(data) => [&[PING][..], data].concat(),
            Message::Pong(data) => [&[PONG][..], data].concat(),
        };
        self.0.encode(Bytes::from(frame), output)
    }
}

impl Decoder for MessageCodec {
    type Item = Message;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Message>> {
        let Some(mut frame) = self.0.decode(input)?.map(BytesMut::freeze) else { return Ok(None) };
        Ok(Some(match frame.try_get_u8()? {
            TEXT => Message::Text(frame.try_into().map_err(io::Error::other)?),
            BINARY => Message::Binary(frame),
            CLOSE if frame.is_empty() => Message::Close(None),
            CLOSE => Message::Close(Some(CloseFrame { code: frame.try_get_u16()?, reason: frame.try_into().map_err(io::Error::other)? })),
            PING => Message::Ping(frame),
            PONG => Message::Pong(frame),
            opcode => return Err(io::Error::other(format!("unknown message type {opcode}"))),
        }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn messages_pass_through_a_tunnel_unchanged() {
        let ((near_writer, to_far), (far_writer, to_near)) = (pipe(), pipe());
        let (mut near, far) = (tunnel(to_near, near_writer), tunnel(to_far, far_writer));
        let messages = vec![
            Message::text("é"),
            Message::binary(vec![0; MAX_TUNNEL_MESSAGE_BYTES - 1]),
            Message::binary(Vec::new()),
            Message::Ping("a".into()),
            Message::Pong(Bytes::new()),
            Message::Close(Some(CloseFrame { code: close_code::ERROR, reason: "why".into() })),
            Message::Close(None),
        ];
        let sent = messages.clone();
        tokio::spawn(async move { near.send_all(&mut futures::stream::iter(sent).map(Ok)).await });
        assert!(far.try_collect::<Vec<_>>().await.unwrap() == messages);
    }

    #[tokio::test]
    async fn malformed_messages_are_errors() {
        let too_long = u32::try_from(MAX_TUNNEL_MESSAGE_BYTES + 1).unwrap().to_be_bytes();
        for bytes in [&[0, 0, 0, 0][..], &[0, 0, 0, 1, 7], &[0, 0, 0, 2, TEXT, 0xff], &[0, 0, 0, 2, CLOSE, 3], &[0, 0, 0, 9, 1], &too_long]
        {
            assert!(tunnel(Body::from(bytes.to_vec()), pipe().0).next().await.unwrap().is_err(), "{bytes:?}");
        }
    }
}
