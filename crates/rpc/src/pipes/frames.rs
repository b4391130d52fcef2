//! The wire format of a pipe: frames with a call ID, a tag and a body.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | length of the rest of the frame, big endian |
//! | 8 | call ID, big endian |
//! | 1 | length of the tag |
//! | | the tag: the call's name, or the outcome in a response |
//! | | the body |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame as BodyFrame};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::sync::mpsc;

/// Maximum body size of a piped call, in bytes. A larger one would delay the calls behind it.
pub const MAX_PIPED_BYTES: usize = 64 << 10;
/// Reserved call ID with which the serving agent announces that it is shutting down and wants no more calls.
pub(super) const GOODBYE: u64 = 0;
/// Maximum accepted frame size. Responses may be larger than requests.
const MAX_FRAME_BYTES: usize = 64 << 20;
/// Size at which batching of queued frames stops.
const BATCH_BYTES: usize = 64 << 10;
/// Sizes of the length prefix, and of the header after it (call ID and tag length).
const LENGTH_BYTES: usize = 4;
const HEADER_BYTES: usize = 9;

/// A received frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) id: u64,
    pub(super) tag: Bytes,
    pub(super) body: Bytes,
}

/// Encodes a frame. Tags are short internal constants, and the sender limits the body size.
pub(super) fn encode(id: u64, tag: &str, body: &[u8]) -> Bytes {
    let length = HEADER_BYTES + tag.len() + body.len();
    let mut frame = BytesMut::with_capacity(LENGTH_BYTES + length);
    frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    frame.put_u64(id);
    frame.put_u8(u8::try_from(tag.len()).unwrap_or(u8::MAX));
    frame.put_slice(tag.as_bytes());
    frame.put_slice(body);
    frame.freeze()
}

/// Removes and returns the first frame, if it is complete.
fn decode(buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "invalid RPC pipe frame");
    let Some((length, _)) = buffer.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    if !(HEADER_BYTES..=MAX_FRAME_BYTES).contains(&length) {
        return Err(malformed());
    }
    if buffer.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    let mut frame = buffer.split_to(LENGTH_BYTES + length).freeze();
    frame.advance(LENGTH_BYTES);
    let (id, tag) = (frame.get_u64(), usize::from(frame.get_u8()));
    if frame.len() < tag {
        return Err(malformed());
    }
    let tag = frame.split_to(tag);
    Ok(Some(Frame { id, tag, body: frame }))
}

/// Decodes a streaming body into frames.
pub(super) struct Frames<B> {
    body: B,
    buffer: BytesMut,
}

impl<B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin> Frames<B> {
    pub(super) fn new(body: B) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// Returns the next frame, or `None` at the end of the body. Cancel-safe: received bytes stay buffered.
    pub(super) async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = decode(&mut self.buffer)? {
                return Ok(Some(frame));
            }
            match self.body.frame().await {
                Some(received) => {
                    if let Ok(data) = received.map_err(io::Error::other)?.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
    }
}

/// A body that streams the frames in a queue. It ends when all senders are dropped.
pub struct Outgoing(mpsc::Receiver<Bytes>);

impl Outgoing {
    pub(super) fn new(queue: mpsc::Receiver<Bytes>) -> Self {
        Self(queue)
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<BodyFrame<Bytes>>>> {
        let Some(first) = ready!(self.0.poll_recv(context)) else { return Poll::Ready(None) };
        let Ok(second) = self.0.try_recv() else { return Poll::Ready(Some(Ok(BodyFrame::data(first)))) };
        let mut batch = BytesMut::with_capacity(2 * (first.len() + second.len()));
        batch.extend_from_slice(&first);
        batch.extend_from_slice(&second);
        while batch.len() < BATCH_BYTES
            && let Ok(next) = self.0.try_recv()
        {
            batch.extend_from_slice(&next);
        }
        Poll::Ready(Some(Ok(BodyFrame::data(batch.freeze()))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn frames_round_trip_with_any_chunking() {
        let sent = [(1, "append", &b"abc"[..]), (u64::MAX, "", b""), (7, "done", &[0; 300])];
        let bytes: Vec<u8> = sent.iter().flat_map(|(id, tag, body)| encode(*id, tag, body)).collect();
        for size in [1, 2, 13, 14, bytes.len()] {
            let (mut buffer, mut received) = (BytesMut::new(), Vec::new());
            for chunk in bytes.chunks(size) {
                buffer.extend_from_slice(chunk);
                while let Some(frame) = decode(&mut buffer).unwrap() {
                    received.push(frame);
                }
            }
            let expected =
                sent.map(|(id, tag, body)| Frame { id, tag: Bytes::from_static(tag.as_bytes()), body: Bytes::copy_from_slice(body) });
            assert_eq!((received.as_slice(), buffer.len()), (&expected[..], 0), "in chunks of {size}");
        }
    }

    #[test]
    fn malformed_frames_are_errors() {
        let too_long = u32::try_from(MAX_FRAME_BYTES + 1).unwrap().to_be_bytes();
        let tag_past_end = [&9_u32.to_be_bytes()[..], &[0; 8], &[1]].concat();
        for bytes in [&[0; 4][..], &8_u32.to_be_bytes(), &too_long, &tag_past_end] {
            assert!(decode(&mut BytesMut::from(bytes)).is_err(), "{bytes:?}");
        }
    }
}
