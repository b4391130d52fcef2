//! Minimal HTTP/1.1 client over a Unix socket: one request per connection, with a response size limit and a deadline. It blocks because a
//! shim has one thread and no async runtime.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use httparse::{EMPTY_HEADER, Response, Status};

/// Maximum response size, including headers.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Maximum number of response headers.
const MAX_HEADERS: usize = 64;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct HttpResponse {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

/// Failure to receive a valid response.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("no response before the timeout")]
    TimedOut,
    #[error("it returned more than {most} bytes", most = MAX_RESPONSE_BYTES)]
    TooLarge,
    #[error("its response is not HTTP: {0}")]
    Malformed(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A sent request whose response has not been read yet.
pub(super) struct PendingRequest {
    stream: UnixStream,
}

/// Sends a request. The write is bounded by the stream's send timeout.
pub(super) fn send(mut stream: UnixStream, method: &str, path: &str, body: Option<&[u8]>) -> io::Result<PendingRequest> {
    let mut request = format!("{method} {path} HTTP/1.1\r\nHost: driver\r\nConnection: close\r\nAccept: application/json\r\n");
    if let Some(body) = body {
        request.push_str(&format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len()));
    }
    request.push_str("\r\n");
    // A single write, because simple servers read the request only once.
    stream.write_all(&[request.as_bytes(), body.unwrap_or_default()].concat())?;
    Ok(PendingRequest { stream })
}

impl PendingRequest {
    /// Becomes readable when the response starts or the peer disconnects.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    /// Waits for the complete response.
    pub(super) fn response(mut self, timeout: Duration) -> Result<HttpResponse, HttpError> {
        let deadline = Instant::now() + timeout;
        let (mut received, mut buffer) = (Vec::new(), [0; 8192]);
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(HttpError::TimedOut);
            }
            self.stream.set_read_timeout(Some(remaining))?;
            let length = match self.stream.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(HttpError::TimedOut),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // This is how the connection ends if the peer did not read the whole request.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
                result => result?,
            };
            received.extend_from_slice(buffer.get(..length).unwrap_or_default());
            if received.len() > MAX_RESPONSE_BYTES {
                return Err(HttpError::TooLarge);
            }
            match parse(&received, length == 0)? {
                Some(response) => return Ok(response),
                None if length == 0 => return Err(HttpError::Malformed("it ends too early")),
                None => {}
            }
        }
    }
}

/// Parses the response, or returns `None` if it is incomplete. `at_end` means that no more data will arrive.
fn parse(received: &[u8], at_end: bool) -> Result<Option<HttpResponse>, HttpError> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut response = Response::new(&mut headers);
    let head = match response.parse(received) {
        Ok(Status::Complete(head)) => head,
        Ok(Status::Partial) => return Ok(None),
        Err(_) => return Err(HttpError::Malformed("its headers cannot be read")),
    };
    let status = response.code.unwrap_or_default();
    let rest = received.get(head..).unwrap_or_default();
    if (100..200).contains(&status) {
        return parse(rest, at_end);
    }
    let header = |name: &str| response.headers.iter().find(|h| h.name.eq_ignore_ascii_case(name)).map(|h| h.value);
    let complete = |body: &[u8]| Some(HttpResponse { status, body: body.to_vec() });
    if status == 204 {
        return Ok(complete(&[]));
    }
    if header("transfer-encoding").is_some_and(|coding| coding.eq_ignore_ascii_case(b"chunked")) {
        return Ok(decode_chunked(rest)?.map(|body| HttpResponse { status, body }));
    }
    let length = header("content-length").map(|value| std::str::from_utf8(value).ok().and_then(|text| text.trim().parse::<usize>().ok()));
    match length {
        Some(Some(length)) => Ok(rest.get(..length).and_then(complete)),
        Some(None) => Err(HttpError::Malformed("its length is not a number")),
        None => Ok(complete(rest).filter(|_| at_end)),
    }
}

/// Decodes a chunked body, or returns `None` if the last chunk is still missing.
fn decode_chunked(mut rest: &[u8]) -> Result<Option<Vec<u8>>, HttpError> {
    let mut body = Vec::new();
    loop {
        let (start, length) = match httparse::parse_chunk_size(rest) {
            Ok(Status::Complete((start, length))) => (start, usize::try_from(length).unwrap_or(usize::MAX)),
            Ok(Status::Partial) => return Ok(None),
            Err(_) => return Err(HttpError::Malformed("the size of a chunk cannot be read")),
        };
        if length == 0 {
            return Ok(Some(body));
        }
        let end = start.saturating_add(length);
        // Each chunk is followed by CRLF.
        let (Some(chunk), Some(after)) = (rest.get(start..end), rest.get(end.saturating_add(2)..)) else { return Ok(None) };
        body.extend_from_slice(chunk);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn exchange(response: &[u8], stays_open: bool) -> Result<HttpResponse, HttpError> {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let pending = send(ours, "GET", "/", Some(b"{}")).unwrap();
        theirs.write_all(response).unwrap();
        let _open = stays_open.then_some(theirs);
        pending.response(Duration::from_millis(200))
    }

    #[test]
    fn body_ends_by_length_chunking_or_eof() {
        let check = |text: &str, stays_open| {
            let response = exchange(text.as_bytes(), stays_open).unwrap();
            assert_eq!((response.status, response.body.as_slice()), (200, b"hello".as_slice()), "{text}");
        };
        check("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", true);
        check("HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", true);
        check("HTTP/1.0 200 OK\r\n\r\nhello", false);
        check("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello", true);
        assert_eq!(exchange(b"HTTP/1.1 204 No Content\r\n\r\n", true).unwrap().status, 204);
    }

    #[test]
    fn late_truncated_oversized_and_malformed_responses_differ() {
        let late = exchange(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel", true);
        assert!(matches!(late, Err(HttpError::TimedOut)), "{late:?}");
        let truncated = exchange(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel", false);
        assert!(matches!(truncated, Err(HttpError::Malformed("it ends too early"))), "{truncated:?}");
        for malformed in ["SSH-2.0-OpenSSH\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n"] {
            assert!(matches!(exchange(malformed.as_bytes(), true), Err(HttpError::Malformed(_))), "{malformed}");
        }
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let pending = send(ours, "GET", "/", None).unwrap();
        let endless = std::thread::spawn(move || {
            theirs.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            while theirs.write_all(&[b'x'; 4096]).is_ok() {}
        });
        assert!(matches!(pending.response(Duration::from_secs(60)), Err(HttpError::TooLarge)));
        endless.join().unwrap();
    }
}
