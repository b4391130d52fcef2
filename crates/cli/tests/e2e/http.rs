//! A minimal HTTP/1.1 client, so that tests control and see the exact bytes on the wire.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// Timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The ACL token header.
pub(crate) const TOKEN_HEADER: &str = "X-Nomad-Token";

/// An HTTP request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    method: String,
    target: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    pub(crate) fn new(method: &str, target: &str) -> Self {
        Request { method: method.to_owned(), target: target.to_owned(), headers: Vec::new(), body: Vec::new() }
    }
    pub(crate) fn get(target: &str) -> Self {
        Self::new("GET", target)
    }
    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
    pub(crate) fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// The headers, plus root's local token unless the test has set a token.
    fn headers_with_token(&self, host: SocketAddr) -> Vec<(String, String)> {
        let mut headers = self.headers.clone();
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(TOKEN_HEADER)) {
            let token = std::fs::read_to_string(format!("/run/floe/tokens/{}", host.port()));
            headers.extend(token.map(|token| (TOKEN_HEADER.to_owned(), token)));
        }
        headers
    }

    fn head(&self, host: SocketAddr) -> String {
        let mut head = format!("{} {} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n", self.method, self.target);
        if !self.body.is_empty() || self.method != "GET" {
            head.push_str(&format!("Content-Length: {}\r\n", self.body.len()));
        }
        for (name, value) in &self.headers_with_token(host) {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head + "\r\n"
    }

    /// Sends the request and reads the response head. The body can then be streamed.
    pub(crate) fn open(&self, address: SocketAddr) -> io::Result<(Head, Body)> {
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.write_all(self.head(address).as_bytes())?;
        // The server may respond and close the connection before it has read an oversized body.
        let sent = stream.write_all(&self.body);
        let mut reader = BufReader::new(stream);
        let head = Head::read(&mut reader).map_err(|e| sent.err().unwrap_or(e))?;
        let length = head.header("content-length").and_then(|l| l.parse().ok());
        let chunked = head.header("transfer-encoding").is_some_and(|t| t.eq_ignore_ascii_case("chunked"));
        let framing = match (chunked, length) {
            _ if self.method == "HEAD" || head.status == 204 => Framing::Remaining(0),
            (true, _) => Framing::Chunked { remaining: 0, finished: false },
            (false, Some(length)) => Framing::Remaining(length),
            (false, None) => Framing::Remaining(u64::MAX),
        };
        Ok((head, Body { reader, framing }))
    }

    /// Sends the request and reads the whole response.
    pub(crate) fn send(&self, address: SocketAddr) -> io::Result<Response> {
        let (head, mut rest) = self.open(address)?;
        let mut body = Vec::new();
        rest.read_to_end(&mut body)?;
        Ok(Response { head, body })
    }
}

/// Status and headers.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
}

impl Head {
    fn read(reader: &mut impl BufRead) -> io::Result<Self> {
        let invalid = |line: &str| io::Error::new(io::ErrorKind::InvalidData, format!("invalid response: {line:?}"));
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let status = line.split(' ').nth(1).and_then(|s| s.parse().ok()).ok_or_else(|| invalid(&line))?;
        let mut headers = Vec::new();
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            match line.trim_end() {
                "" => return Ok(Head { status, headers }),
                header => {
                    let (name, value) = header.split_once(':').ok_or_else(|| invalid(header))?;
                    headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
                }
            }
        }
    }

    /// A header's value. `name` must be in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }
}

/// A complete response.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) head: Head,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn status(&self) -> u16 {
        self.head.status
    }
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.header(name)
    }
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e} in {}: {}", self.status(), self.text()))
    }
    /// The `X-Nomad-Index` header.
    pub(crate) fn index(&self) -> u64 {
        self.header("x-nomad-index").and_then(|i| i.parse().ok()).unwrap_or_else(|| panic!("no index in {:?}", self.head))
    }
}

enum Framing {
    Remaining(u64),
    Chunked { remaining: u64, finished: bool },
}

/// A streaming response body.
pub(crate) struct Body {
    reader: BufReader<TcpStream>,
    framing: Framing,
}

impl Body {
    fn next_chunk(&mut self) -> io::Result<u64> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        if line.trim().is_empty() {
            // Skip the CRLF that ends the previous chunk.
            line.clear();
            self.reader.read_line(&mut line)?;
        }
        u64::from_str_radix(line.trim(), 16).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("chunk {line:?}: {e}")))
    }
}

impl Read for Body {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if let Framing::Chunked { remaining: 0, finished: false } = self.framing {
            let remaining = self.next_chunk()?;
            self.framing = Framing::Chunked { remaining, finished: remaining == 0 };
        }
        let (Framing::Remaining(remaining) | Framing::Chunked { remaining, .. }) = &mut self.framing;
        let read = self.reader.by_ref().take(*remaining).read(buf)?;
        *remaining -= read as u64;
        Ok(read)
    }
}
