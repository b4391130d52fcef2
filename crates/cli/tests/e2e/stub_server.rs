//! A stub HTTP server for the external services that agents call.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// Serves requests one at a time until dropped.
pub(crate) struct StubServer {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl StubServer {
    /// Starts the server. `handler` maps a request's path and full text to a status and a body.
    pub(crate) fn start(handler: impl Fn(&str, &str) -> (u16, String) + Send + 'static) -> Self {
        let (listener, is_stopped) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<AtomicBool>::default());
        let (address, stop_flag) = (listener.local_addr().unwrap(), is_stopped.clone());
        thread::spawn(move || {
            for stream in listener.incoming() {
                if stop_flag.load(Ordering::Relaxed) {
                    return;
                }
                // Ignore errors: the client may have cancelled the request.
                let _ = serve(stream.unwrap(), &handler);
            }
        });
        Self { address, is_stopped }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for StubServer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

fn is_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
    body.len() >= length.unwrap_or(0)
}

fn serve(mut stream: TcpStream, handler: &impl Fn(&str, &str) -> (u16, String)) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !is_complete(&String::from_utf8_lossy(&request)) {
        let mut chunk = [0; 4096];
        match stream.read(&mut chunk)? {
            0 => return Ok(()),
            read => request.extend_from_slice(&chunk[..read]),
        }
    }
    let head = String::from_utf8(request).unwrap();
    let (status, body) = handler(head.split(' ').nth(1).unwrap_or_default(), &head);
    write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
}
